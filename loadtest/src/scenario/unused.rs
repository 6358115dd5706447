//! Finds the settings that a user wrote and that have no effect beside the other settings.

use super::{Action, Fill, Loop, Mode, Popularity, Scenario};
use crate::document::tree::Node;

/// Names each setting without effect, with the reason. Settings of built-in scenarios and presets do not count.
pub(super) fn settings(root: &Node, scenario: &Scenario) -> Vec<String> {
    let cluster = &scenario.cluster;
    let workload = &scenario.workload;
    let is_attached = cluster.mode == Mode::Attach;
    let is_closed = scenario.load.mode == Loop::Closed;
    let popularity = &workload.popularity;
    let jitter = workload.ttl.as_ref().and_then(|ttl| ttl.jitter);
    let rules: [(bool, &str, &[&str]); 11] = [
        (is_attached, "the servers run already", &["cluster.node"]),
        (
            !is_attached,
            "only for mode = \"attach\"",
            &["cluster.spares", "cluster.admin", "cluster.admin_token"],
        ),
        (
            cluster.mode == Mode::Embedded,
            "the servers are threads",
            &["cluster.node.program"],
        ),
        (cluster.replicated, "each server has all keys", &["cluster.hash"]),
        (
            matches!(popularity, Popularity::Trace { .. }),
            "the trace decides",
            &[
                "workload.keys",
                "workload.key_size",
                "workload.value_size",
                "workload.mix",
                "workload.lone_get",
            ],
        ),
        (
            matches!(popularity, Popularity::Histogram { .. }),
            "the buckets decide",
            &["workload.keys"],
        ),
        (
            jitter.is_some_and(|jitter| jitter > 0.0 && jitter < 0.0005),
            "the smallest step is 0.1%",
            &["workload.ttl.jitter"],
        ),
        (
            is_closed,
            "the replies set the pace",
            &[
                "load.rate",
                "load.arrival",
                "load.max_in_flight",
                "workload.popularity.speed",
            ],
        ),
        (!is_closed, "only for mode = \"closed\"", &["load.pipeline"]),
        (
            !is_closed && matches!(popularity, Popularity::Trace { speed: Some(_), .. }),
            "the trace sets the pace",
            &["load.rate", "load.arrival"],
        ),
        (
            workload.fill == Fill::None,
            "nobody reads the database",
            &["backend", "load.retries"],
        ),
    ];
    let mut found = Vec::new();
    for (_, why, paths) in rules.into_iter().filter(|(applies, ..)| *applies) {
        let written = paths.iter().filter(|path| is_written(root, path));
        found.extend(written.map(|path| format!("{path} ({why})")));
    }
    if is_written(root, "event") {
        for event in &scenario.events {
            let idle = match &event.action {
                Action::Load { .. } if is_closed => "the event `load` (the replies set the pace)",
                Action::StopNode { each: false, gap, .. } if !gap.0.is_zero() => {
                    "`gap` of stop_node (only with `each`)"
                }
                _ => continue,
            };
            found.push(idle.to_owned());
        }
    }
    found.dedup();
    found
}

fn is_written(root: &Node, path: &str) -> bool {
    let node = path.split('.').try_fold(root, |node, key| node.get(key));
    node.is_some_and(|node| {
        let name = &node.origin.source.name;
        !name.starts_with("builtin:") && name != "presets.toml"
    })
}
