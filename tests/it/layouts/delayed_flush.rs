//! A `flush_all` with a delay, while the servers change.

use rustix::process::Signal;
use serde_json::json;
use tests::eventually;

use super::{Site, TIMEOUT, read_all};

/// A site whose second router has taken the command. A server has joined afterwards.
fn grown_during_the_delay(route: &str) -> Site {
    let mut site = Site::start(&json!(route), &["--flush-all-policy", "broadcast"]);
    let joining = site.spare();
    site.store_all(0, "flushed");
    site.client(1).exchange("flush_all 15\r\n", "OK\r\n");
    site.change(&format!("add a2={joining} --pool A"));
    site
}

fn expect_no_values(site: &Site) {
    eventually(TIMEOUT, "all servers are empty", || {
        let held = (site.servers.iter())
            .flat_map(|server| read_all(&mut tests::client::Client::connect(server.addr())));
        match held.flatten().count() {
            0 => Ok(()),
            left => Err(format!("{left} values are left")),
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_delayed_flush_covers_a_replica_that_joins() {
    expect_no_values(&grown_during_the_delay("ReplicatedPoolRoute|A"));
}

#[test]
#[ignore = "slow"]
fn another_router_ends_the_delayed_flush_of_one_that_leaves() {
    let mut site = grown_during_the_delay("PoolRoute|A");
    site.routers[1].signal(Signal::TERM);
    site.routers[1].wait(TIMEOUT);
    expect_no_values(&site);
}
