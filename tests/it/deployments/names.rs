//! Thanos finds its caches through the SRV records of a headless service. The router accepts the same
//! `dnssrv+` address syntax.

use crate::dns::{Dns, has_servers, pods};

#[test]
#[ignore = "needs dnsmasq"]
fn a_router_takes_the_address_that_thanos_has_in_its_configuration() {
    let (nodes, port) = pods(&["127.0.0.21", "127.0.0.22"]);
    let hosts = (1..=2).map(|number| format!("host-record=cache-{number}.svc.test,127.0.0.2{number}"));
    let members =
        (1..=2).map(|number| format!("srv-host=_memcached._tcp.svc.test,cache-{number}.svc.test,{port}"));
    let records: Vec<String> = hosts.chain(members).collect();
    let records: Vec<&str> = records.iter().map(String::as_str).collect();
    let Some(dns) = Dns::start(&records) else {
        return;
    };
    let router = dns.router_with("dnssrv+_memcached._tcp.svc.test", &[]);
    let names = (1..=nodes.len()).map(|number| format!("cache-{number}.svc.test:{port}"));
    has_servers(&router, names.collect());
}
