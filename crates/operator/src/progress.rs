//! Decides when a change of servers is complete, and draws its progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use admin_api::change::{Change, Move, Phase};
use admin_api::topology::{Pool, Server, Topology};
use service::number::count;
use service::text::shortened;

use crate::text::{WIDTH, percent, several, time};

/// How long a router may be at rest with other servers than those requested. The request may still be on its way
/// through the coordinator.
const ASTRAY_MAX: Duration = Duration::from_secs(5);
/// The bar is full only when the change is complete.
const DONE_MAX: f64 = 0.99;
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
            pools.flat_map(|Pool { name, servers, .. }| servers.iter().map(move |server| (name, server)))
        };
        let is_used =
            |(pool, server): &(String, Server)| servers().any(|(of, used)| of == pool && used.is(server));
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
        let is_informed = change.doubt().is_none();
        let is_over = change.is_over() && is_informed;
        let is_reached = self.goal.is_reached(topology);
        self.astray_since = if is_over && !is_reached {
            self.astray_since.or(Some(now))
        } else {
            None
        };
        let was_complete = std::mem::replace(&mut self.was_complete, is_over && is_reached);
        match self.astray_since {
            Some(since) if since + ASTRAY_MAX <= now => Verdict::Overtaken,
            _ if was_complete && self.was_complete => Verdict::Complete,
            _ => Verdict::Runs,
        }
    }
}

/// The items that the changes which a command has followed did not copy.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    /// The pools that the command has changed, or has seen changing. Others may show the losses of a past change.
    pools: BTreeSet<String>,
    left: BTreeMap<String, Option<u64>>,
}

impl Losses {
    pub(crate) fn in_pools(pools: impl Iterator<Item = String>) -> Self {
        Self {
            pools: pools.collect(),
            left: BTreeMap::new(),
        }
    }

    /// Takes an answer of the router while a change may still wait to begin.
    pub(crate) fn look(&mut self, change: &Change) {
        self.pools.extend(change.pools.keys().cloned());
        self.add(change, &change.pools.keys().cloned().collect());
    }

    pub(crate) fn look_at_end(&mut self, change: &Change) {
        self.add(change, &self.pools.clone());
    }

    fn add(&mut self, change: &Change, pools: &BTreeSet<String>) {
        for (pool, cut_short) in change.cut_short.iter().filter(|(pool, _)| pools.contains(*pool)) {
            let left = self.left.entry(pool.clone()).or_default();
            *left = cut_short.items_left.max(*left);
        }
    }

    /// An upper bound, if the routers know it.
    pub(crate) fn items(&self) -> Option<u64> {
        self.left.values().copied().sum()
    }

    pub(crate) fn text(&self) -> Option<String> {
        let items = self
            .items()
            .map_or_else(|| "some".to_owned(), |items| format!("up to {}", count(items)));
        (!self.left.is_empty()).then(|| {
            format!(
                "the migration ended early, and {items} items were left on their old servers. The new list is in use, and clients miss \
                 each of these keys once. --migration-timeout, `hearth confirm --cold` or a later change can end a migration"
            )
        })
    }
}

/// The progress bar of a change. It does not go back when a router restarts and counts from zero, but follows the
/// share of the hits if reads move the items.
#[derive(Debug, Default)]
pub(crate) struct Bar {
    /// The old and new servers of the pools that the change was last seen in.
    moves: Vec<(Vec<Server>, Vec<Server>)>,
    done: f64,
    is_copied: bool,
}

impl Bar {
    /// Takes the router's newest answer. Returns true if another change has begun, which gets a new bar.
    pub(crate) fn advance(&mut self, change: &Change) -> bool {
        let moves = Vec::from_iter(
            change
                .pools
                .values()
                .map(|lists| (lists.old.clone(), lists.new.clone())),
        );
        let is_next =
            !moves.is_empty() && !self.moves.is_empty() && moves.iter().all(|one| !self.moves.contains(one));
        if is_next {
            *self = Self::default();
        }
        if !moves.is_empty() {
            self.moves = moves;
        }
        self.is_copied |= change.phase == Phase::Settle;
        let done = if self.is_copied {
            1.0
        } else {
            change.copied.unwrap_or(0.0)
        };
        let least = if change.on_demand.is_some() {
            0.0
        } else {
            self.done
        };
        self.done = least.max(done).min(DONE_MAX);
        is_next
    }

    /// What the routers are doing, without numbers.
    pub(crate) fn activity(&self, change: &Change) -> String {
        let behind = change
            .cluster
            .as_ref()
            .map_or(0, |cluster| cluster.waiting_for.len());
        match change.phase {
            _ if !change.delays.is_empty() => "waiting".to_owned(),
            Phase::Pull if change.on_demand.is_some() => "waiting for reads".to_owned(),
            Phase::Pull => "migrating items".to_owned(),
            _ if self.is_copied || self.done > 0.0 => "finishing".to_owned(),
            Phase::Fence if behind > 0 => format!("switching {}", several(behind, "router")),
            Phase::Fence => "switching".to_owned(),
            _ => "checking the servers".to_owned(),
        }
    }

    /// One line with the bar and the time left.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_precision_loss,
        reason = "a drawing"
    )]
    pub(crate) fn line(&self, change: &Change) -> String {
        let filled = "#".repeat((self.done * BAR_COLUMNS as f64) as usize);
        // The router has no estimate before the first items are copied, nor while it looks for late ones.
        let is_known =
            change.copied.is_some_and(|share| 0.0 < share && share < 1.0) && change.delays.is_empty();
        let left = match change.left_s {
            Some(seconds) if is_known => Some(format!(", {} left", time(seconds.max(1.0) as u64))),
            _ => None,
        };
        let on_demand = if change.delays.is_empty() {
            change.on_demand.as_ref()
        } else {
            None
        };
        let what = match on_demand.and_then(|on_demand| on_demand.old_share) {
            Some(share) => format!("old servers give {} of the hits", percent(share)),
            None => self.activity(change) + &left.unwrap_or_default(),
        };
        let percent = (self.done * 100.0).floor();
        shortened(
            &format!("[{filled:-<BAR_COLUMNS$}] {percent:3} %  {what}"),
            WIDTH - 1,
        )
    }
}

/// Which servers join, leave or are replaced. Empty if the change has not begun.
pub(crate) fn steps(change: &Change) -> String {
    let has = |list: &[Server], server: &Server| list.iter().any(|one| one.name == server.name);
    let mut steps = Vec::new();
    for Move { old, new, .. } in change.pools.values() {
        for server in new.iter().filter(|server| !old.iter().any(|old| old.is(server))) {
            let step = if has(old, server) { "is replaced" } else { "joins" };
            steps.push(format!("{} {step}", server.name));
        }
        let leaving = old.iter().filter(|server| !has(new, server));
        steps.extend(leaving.map(|server| format!("{} leaves", server.name)));
    }
    steps.join(", ")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, from_value, json};

    use super::{Bar, Goal, Verdict, Watch};

    /// The verdict after ten seconds in which `b` is to be removed, and the router always answers the same.
    fn verdict(servers: &[&str], change: &Value) -> Verdict {
        let servers = Vec::from_iter(servers.iter().map(|name| json!({"name": name})));
        let topology = from_value(json!({"pools": [{"servers": servers}]})).unwrap();
        let change = from_value(change.clone()).unwrap();
        let start = host::clock::now();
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
            json!({"phase": "steady", "uninformed": true}),
            json!({"phase": "steady", "delays": [{"why": "c is down"}]}),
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

    /// The lines of one bar for these answers, without the drawing.
    fn lines<const N: usize>(answers: [Value; N]) -> [String; N] {
        let mut bar = Bar::default();
        answers.map(|answer| {
            let change = from_value(answer).unwrap();
            bar.advance(&change);
            bar.line(&change).split_once(']').unwrap().1.trim().to_owned()
        })
    }

    #[test]
    fn the_bar_has_the_time_left_once_it_is_known() {
        assert_eq!(
            lines([0.0, 0.5, 1.0].map(|copied| json!({"phase": "pull", "copied": copied, "left_s": 170}))),
            [
                "0 %  migrating items",
                "50 %  migrating items, 2 min 50 s left",
                "99 %  migrating items"
            ]
        );
    }

    #[test]
    fn without_a_key_list_the_bar_has_the_share_of_the_old_servers() {
        let answer = |copied, share: Value| json!({"phase": "pull", "copied": copied, "on_demand": {"old_share": share}});
        assert_eq!(
            lines([answer(0.1, Value::Null), answer(0.75, json!(0.25))]),
            [
                "10 %  waiting for reads",
                "75 %  old servers give 25.0 % of the hits"
            ]
        );
    }

    #[test]
    fn the_bar_goes_back_only_for_another_change() {
        let answer = |phase, copied, new| json!({"phase": phase, "copied": copied, "pools": {"main": {"new": [{"name": new}]}}});
        assert_eq!(
            lines([
                answer("pull", 0.5, "a"),
                answer("pull", 0.0, "a"),
                answer("settle", 0.0, "a"),
                json!({"phase": "cleaning"}),
                answer("pull", 0.25, "b"),
            ]),
            [
                "50 %  migrating items",
                "50 %  migrating items",
                "99 %  finishing",
                "99 %  finishing",
                "25 %  migrating items"
            ]
        );
    }
}
