//! Real applications that use memcached keep working when only the image or the address changes. Each is
//! tested with its real client, against a node and through a router. The `clients` module covers Rails, Dalli
//! and the plain client libraries.

mod agents;
mod containers;
mod exporters;
mod kubernetes;
mod names;
mod statistics;

use tests::{
    cluster::{Cluster, Layout},
    process::{Process, Program},
};

use crate::clients::check;

/// Runs a client's script at a node and through a router with two nodes.
#[track_caller]
fn works(client: &str) {
    let node = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
    check(client, node.addr(), &[&node.admin().to_string()], "a node");
    let cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 2, &[]);
    let admin = cluster.router().admin().to_string();
    check(client, cluster.addr(), &[&admin], "a router");
}

macro_rules! works {
    ($($name:ident),+ $(,)?) => {
        $(#[test]
        #[ignore = "needs the application"]
        fn $name() {
            works(stringify!($name));
        })+
    };
}

works!(
    django, openstack, wordpress, mediawiki, nginx, haproxy, varnish, sccache
);

#[test]
#[ignore = "needs client libraries"]
fn clients_that_ask_elasticache_for_its_servers_find_the_router_or_the_node() {
    let cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 3, &[]);
    check(
        "elasticache",
        cluster.addr(),
        &[&cluster.addr().to_string()],
        "a router",
    );
    let node = &cluster.servers[0];
    check("elasticache", node.addr(), &[&node.addr().to_string()], "a node");
}
