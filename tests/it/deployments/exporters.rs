//! The router provides the `stats` that prometheus/memcached_exporter and mcrouter_exporter read. The
//! `dashboards` module tests the dashboards made for these exporters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tests::cluster::{Cluster, Layout};
use tests::process::Program;
use tests::{eventually, scrape};

use crate::cli_and_metrics::EXPORTER_STATS;

/// The names that mcrouter_exporter requires in `stats all`. It treats other missing counters as 0.
const MCROUTER_STATS: &str = "version cmd_get_count cmd_set_count cmd_delete_count dev_null_requests duration_us \
    proxy_reqs_processing proxy_reqs_waiting config_failures config_last_attempt config_last_success num_servers_up \
    num_servers_down num_servers_new num_servers_closed ps_rss ps_vsize ps_user_time_sec ps_system_time_sec start_time num_clients \
    asynclog_requests request_sent request_error_count result_tko \
    result_tko_count result_data_timeout_all_count";

#[track_caller]
fn all_numbers(stats: &BTreeMap<String, String>, names: &str) {
    for name in names.split_whitespace() {
        let value = stats.get(name).unwrap_or_else(|| panic!("stats has no {name}"));
        assert!(
            name == "version" || value.parse::<f64>().is_ok(),
            "{name}: {value}"
        );
    }
}

#[test]
fn exporters_of_memcached_and_mcrouter_read_a_router() {
    let cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 2, &[]);
    let mut client = cluster.client();
    client.set("k", "v");
    client.get("k");
    all_numbers(&client.stats(""), EXPORTER_STATS);
    let (all, settings) = (client.stats("all"), client.stats("settings"));
    all_numbers(&all, MCROUTER_STATS);
    assert_eq!(client.stats("")["max_connections"], settings["maxconns"]);
    let virtual_bytes = all["ps_vsize"].parse::<u64>().expect("a number");
    assert!(virtual_bytes.abs_diff(cluster.router().memory("VmSize")) < virtual_bytes / 2);
    assert!(
        settings
            .get("maxconns")
            .is_some_and(|value| value.parse::<u64>().is_ok())
    );
    // Each line of `stats servers` has the form `SERVER NAME:VALUE …; RESULT:COUNT …`.
    let servers = client.stats("servers");
    assert_eq!(servers.len(), 2, "{servers:?}");
    for (server, found) in &servers {
        let states = found.split(';').next().unwrap_or_default();
        for name in ["avg_latency_us", "pending_reqs", "inflight_reqs"] {
            assert!(
                states.contains(&format!("{name}:")),
                "{server}: no {name} in {found}"
            );
        }
    }
}

/// memcached_exporter 0.16 reports nothing if a series exists twice, and reports the server as down if a class lacks
/// the counts from which it computes the sets.
#[test]
fn memcached_exporter_finds_each_series_of_a_class_once() {
    let routed = Cluster::routed(Layout::Sharded, Program::CacheNode, 2, &[]);
    for cluster in [Cluster::single(Program::CacheNode, &[]), routed] {
        let mut client = cluster.client();
        client.set("k", "v");
        let (items, slabs) = eventually(Duration::from_secs(30), "the class is listed", || {
            let (items, slabs) = (client.stats("items"), client.stats("slabs"));
            let is_listed = !items.is_empty() && slabs.len() > 2;
            is_listed.then_some((items, slabs)).ok_or_else(String::new)
        });
        all_numbers(&items, "items:1:number items:1:age items:1:mem_requested");
        all_numbers(&slabs, "1:cmd_set 1:cas_hits 1:cas_badval total_malloced");
        let names = items.keys().chain(slabs.keys());
        let series = Vec::from_iter(names.map(|name| name.trim_start_matches("items:")));
        assert_eq!(BTreeSet::from_iter(&series).len(), series.len(), "{series:?}");
    }
}

#[test]
fn failed_requests_show_in_the_series_of_mcrouter_exporter() {
    let mut cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 2, &[]);
    let mut client = cluster.client();
    cluster.servers[0].kill();
    let replies = (0..100).map(|key| client.try_set(&format!("k{key}"), 0, b"v").expect("a reply"));
    let failed = replies.filter(|reply| !reply.starts_with("STORED")).count() as f64;
    let metrics = scrape::metrics(cluster.router().admin());
    let result = |reply: &str| metrics[&format!("mcrouter_result_count{{reply=\"{reply}\"}}")];
    let requests = ["sent", "replied", "success", "error"];
    let requests = requests.map(|kind| metrics[&format!("mcrouter_request_count{{type=\"{kind}\"}}")]);
    assert!(failed > 0.0);
    assert_eq!(
        (result("error"), result("tko") + result("connect_error")),
        (failed, failed)
    );
    assert_eq!(requests, [100.0, 100.0, 100.0 - failed, failed]);
}
