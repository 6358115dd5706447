//! Prometheus metrics, under Hearth's names and also under `memcached_exporter`'s, so that existing
//! dashboards and alerts work.

mod exporter;
mod gossip;
pub(crate) mod memory;
pub(crate) mod misses;
mod own;

use std::time::Duration;

use service::exposition::Exposition;

use crate::counters::Totals;
use crate::latency;
use crate::node::Node;
use crate::store::StoreCounters;
use crate::watch::WatchCounts;

/// A snapshot of the counters for one scrape.
struct Sample<'n> {
    node: &'n Node,
    totals: Totals,
    store: StoreCounters,
    watch: WatchCounts,
    user_cpu: Duration,
    system_cpu: Duration,
}

/// Key counts as (command, result, count). `cmd_set` includes cas attempts, which `memcached_exporter`
/// reports separately.
fn commands(s: &Sample<'_>) -> [(&'static str, &'static str, u64); 15] {
    let t = &s.totals;
    let cas = t.cas_hits + t.cas_misses + t.cas_badval;
    [
        ("get", "hit", t.get_hits),
        ("get", "miss", t.get_misses),
        ("touch", "hit", t.touch_hits),
        ("touch", "miss", t.touch_misses),
        ("delete", "hit", t.delete_hits),
        ("delete", "miss", t.delete_misses),
        ("incr", "hit", t.incr_hits),
        ("incr", "miss", t.incr_misses),
        ("decr", "hit", t.decr_hits),
        ("decr", "miss", t.decr_misses),
        ("cas", "hit", t.cas_hits),
        ("cas", "miss", t.cas_misses),
        ("cas", "badval", t.cas_badval),
        ("set", "hit", t.cmd_set.saturating_sub(cas)),
        ("flush", "hit", t.cmd_flush),
    ]
}

/// Builds the Prometheus metrics page for one scrape.
pub(crate) fn exposition(node: &Node) -> Exposition {
    let usage = service::system::own_usage().unwrap_or_default();
    let sample = Sample {
        node,
        totals: node.totals(),
        store: node.store.counters(),
        watch: node.watchers.counts(),
        user_cpu: usage.user,
        system_cpu: usage.system,
    };
    let mut page = Exposition::default();
    own::write(&mut page, &sample);
    gossip::write(&mut page, &sample);
    exporter::write(&mut page, &sample);
    latency::write(node.workers.iter().map(|worker| &worker.latency), &mut page);
    page
}

#[cfg(test)]
mod tests {
    use super::exposition;
    use crate::clock::Clock;
    use crate::config::Config;
    use crate::node::{Node, Secrets};
    use protocol::UnixSeconds;

    #[test]
    fn a_scrape_has_hearths_metric_names_and_memcached_exporters() {
        let node = Node::new(
            Config::embedded(),
            Secrets::default(),
            Clock::manual(UnixSeconds(1_700_000_000)),
        )
        .unwrap();
        node.workers[0].counters.get_hits.add(7);
        let page = exposition(&node);
        let text = page.text();
        for line in [
            "cache_node_commands_total{command=\"get\",result=\"hit\"} 7",
            "memcached_commands_total{command=\"get\",status=\"hit\"} 7",
            "memcached_version{version=\"1.6.40\"} 1",
            "memcached_up 1",
            "# TYPE cache_node_memory_bytes gauge",
        ] {
            assert!(
                text.lines().any(|written| written == line),
                "{line} is missing in\n{text}"
            );
        }
    }
}
