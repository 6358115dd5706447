//! Decides when a change of servers is complete, and draws its progress.

use std::time::{Duration, Instant};

use crate::answers::{Change, Pool, Server, Topology};
use crate::text::{WIDTH, several, shortened, time};

/// How long a router may be at rest with other servers than those requested. The request may still be on its way
/// through the coordinator.
const ASTRAY_MAX: Duration = Duration::from_secs(5);
const BAR_COLUMNS: usize = 30;

/// What a command has asked for. Other changes may happen at the same time, so it names only its own servers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Goal {
    /// The servers that must be in use, each with its pool.
    pub present: Vec<(String, Server)>,
    /// The names of the servers that must be in no pool.
    pub absent: Vec<String>,
}

impl Goal {
    fn is_reached(&self, topology: &Topology) -> bool {
        let servers = || {
            let pools = topology.pools.iter();
            pools.flat_map(|Pool { name, servers }| servers.iter().map(move |server| (name, server)))
        };
        let is_used = |(pool, server): &(String, Server)| servers().any(|used| used == (pool, server));
        self.present.iter().all(is_used) && !servers().any(|(_, server)| self.absent.contains(&server.name))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Runs,
    Complete,
    /// The change was aborted, or another list of servers has replaced it.
    Overtaken,
}

/// Follows one change.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    goal: Goal,
    astray_since: Option<Instant>,
    /// Whether the last look found the change complete.
    was_complete: bool,
}

impl Watch {
    pub(crate) fn new(goal: Goal) -> Self {
        Self {
            goal,
            ..Self::default()
        }
    }

    /// Whether only the second look is missing.
    pub(crate) const fn seems_complete(&self) -> bool {
        self.was_complete
    }

    /// Judges the router's answers. Two looks in a row must find the change complete, because the two answers are
    /// not from the same moment.
    pub(crate) fn look(&mut self, topology: &Topology, change: &Change, now: Instant) -> Verdict {
        // A router that has lost its coordinator may not know of a change.
        let is_informed = change
            .cluster
            .as_ref()
            .is_none_or(|cluster| cluster.trouble.is_none());
        let (is_over, is_reached) = (change.is_over() && is_informed, self.goal.is_reached(topology));
        self.astray_since = self.astray_since.or(Some(now)).filter(|_| is_over && !is_reached);
        let was_complete = std::mem::replace(&mut self.was_complete, is_over && is_reached);
        match self.astray_since {
            Some(since) if since + ASTRAY_MAX <= now => Verdict::Overtaken,
            _ if was_complete && self.was_complete => Verdict::Complete,
            _ => Verdict::Runs,
        }
    }
}

/// What the routers are doing, without numbers.
pub(crate) fn activity(change: &Change) -> String {
    let behind = change
        .cluster
        .as_ref()
        .map_or(0, |cluster| cluster.waiting_for.len());
    match change.phase.as_str() {
        "pull" => "copying items".to_owned(),
        _ if !change.delays.is_empty() => "waiting".to_owned(),
        "fence" if behind > 0 => format!("switching {}", several(behind, "router")),
        "fence" => "switching".to_owned(),
        "settle" => "finishing".to_owned(),
        _ => "checking the servers".to_owned(),
    }
}

/// One line with a bar and the time left.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    reason = "a drawing"
)]
pub(crate) fn bar(change: &Change) -> String {
    let done = match change.phase.as_str() {
        "pull" => change.copied.clamp(0.0, 1.0),
        "settle" => 1.0,
        _ => 0.0,
    };
    let filled = "#".repeat((done * BAR_COLUMNS as f64) as usize);
    // Before the first items are copied, the router's estimate is only its time limit.
    let left = change.left_s.filter(|_| done > 0.0 && change.delays.is_empty());
    let left = left.map(|seconds| format!(", {} left", time(seconds.max(1.0) as u64)));
    let (percent, what) = (
        (done * 100.0).floor(),
        activity(change) + &left.unwrap_or_default(),
    );
    shortened(
        &format!("[{filled:-<BAR_COLUMNS$}] {percent:3} %  {what}"),
        WIDTH - 1,
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, from_value, json};

    use super::{Goal, Verdict, Watch, bar};

    /// The verdict after ten seconds in which `b` is to be removed, and the router always answers the same.
    fn verdict(servers: &[&str], change: &Value) -> Verdict {
        let servers = Vec::from_iter(servers.iter().map(|name| json!({"name": name})));
        let topology = from_value(json!({"pools": [{"servers": servers}]})).unwrap();
        let (change, start) = (from_value(change.clone()).unwrap(), host::clock::now());
        let mut watch = Watch::new(Goal {
            absent: vec!["b".to_owned()],
            ..Goal::default()
        });
        assert_eq!(watch.look(&topology, &change, start), Verdict::Runs);
        watch.look(&topology, &change, start + Duration::from_secs(10))
    }

    #[test]
    fn a_change_is_complete_only_when_nothing_runs_or_waits() {
        let steady = json!({"phase": "steady", "cluster": {"wanted": {}}});
        assert_eq!(verdict(&["a"], &steady), Verdict::Complete);
        for change in [
            json!({"phase": "pull"}),
            json!({"phase": "cleaning"}),
            json!({"phase": "steady", "delays": [{"why": "c does not answer"}]}),
            json!({"phase": "steady", "cluster": {"wanted": {"main": {}}}}),
            json!({"phase": "steady", "cluster": {"trouble": "no coordinator"}}),
        ] {
            assert_eq!(verdict(&["a"], &change), Verdict::Runs, "{change}");
        }
    }

    #[test]
    fn a_server_that_is_still_in_use_may_not_be_switched_off() {
        assert_eq!(
            verdict(&["a", "b"], &json!({"phase": "steady"})),
            Verdict::Overtaken
        );
    }

    #[test]
    fn the_bar_has_the_time_left_once_it_is_known() {
        let bar =
            |copied| bar(&from_value(json!({"phase": "pull", "copied": copied, "left_s": 170})).unwrap());
        assert_eq!(
            bar(0.5),
            "[###############---------------]  50 %  copying items, 3 min left"
        );
        assert!(bar(0.0).ends_with(" 0 %  copying items"));
    }
}
