//! Describes the generated traffic of a scenario, and what its servers hold of it in the long run.

use std::time::Duration;

use cache_node::embedded::Jitter;
use protocol::Exptime;

use super::item::item_bytes;
use super::jitter::client_jitter;
use crate::cluster::Behaviour;
use crate::scenario::{Action, Fill, Loop, Nodes, Scenario, Ttl};
use crate::workload::long_run::{Group, Life, NEVER, Rates, Traffic};
use crate::workload::popularity::Popularity;

/// The request rate that a closed loop is taken to have until it is measured.
pub(crate) const CLOSED_LOOP_RATE: f64 = 50_000.0;

/// Servers count as full if this share of their room would cost this share of the reads. Keys are not spread evenly.
const FULL: (f64, f64) = (0.8, 1e-4);
/// Servers that are only just full are planned as if they held this share of all items.
const NEARLY_ALL: f64 = 0.98;

/// The traffic of a scenario, and its items.
#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) traffic: Traffic,
    /// The time after which full servers evict an item without requests. `None` if evictions cost no hits, not even
    /// after servers have left.
    pub(crate) idle_limit: Option<f64>,
    /// The mean factor by which jitter changes a time to live.
    pub(crate) jitter_factor: f64,
}

/// The requests per second that a scenario is planned with.
pub(crate) fn planned_rate(scenario: &Scenario) -> f64 {
    match scenario.load.mode {
        Loop::Open => scenario.load.rate,
        Loop::Closed => CLOSED_LOOP_RATE,
    }
}

/// The servers of a scenario: at the start, at the fewest, and at the most. `None` if it does not start them.
pub(crate) fn servers(scenario: &Scenario) -> Option<[f64; 3]> {
    let Nodes::Started(first) = scenario.cluster.nodes else {
        return None;
    };
    let [first, mut fewest, mut most] = [first as f64; 3];
    for event in &scenario.events {
        match event.action {
            Action::AddNode { count } => most += count as f64,
            Action::RemoveNode { .. } => fewest = (fewest - 1.0).max(1.0),
            Action::ReplaceNode { .. } => most += 1.0,
            Action::WarmupRoute { on: true } => most += first,
            _ => {}
        }
    }
    Some([first, fewest, most])
}

/// The replicas of each item among this many servers.
pub(crate) fn replicas(scenario: &Scenario, servers: f64) -> f64 {
    match scenario.cluster.replicated {
        true => servers,
        false => scenario.cluster.copies as f64,
    }
}

/// The mean seconds for which an item lives that gets this time to live. Servers count whole seconds.
pub(crate) fn mean_life(seconds: f64, jitter: Jitter) -> f64 {
    #[expect(clippy::cast_possible_truncation, reason = "at most 30 days")]
    let exptime = Exptime((seconds.round() as i64).max(1));
    let [least, most] = [0, u32::MAX].map(|draw| jitter.apply(exptime, draw).0 as f64);
    (least + most) / 2.0 - 0.5
}

fn lives(ttl: &Ttl, jitter: Jitter) -> Vec<Life> {
    let base = ttl.base.map(|base| (base.0, 1.0));
    let times = base
        .into_iter()
        .chain(ttl.mix.iter().map(|one| (one.ttl, one.share)));
    // The last time to live gets the share that the others leave.
    let mut left = 1.0_f64;
    let last = ttl.mix.len().saturating_sub(1);
    let life = |(place, (time, share)): (usize, (Duration, f64))| {
        let share = if place == last { left } else { share.min(left) };
        left -= share;
        Life {
            seconds: mean_life(time.as_secs_f64(), jitter),
            share,
        }
    };
    times.enumerate().map(life).collect()
}

impl Site {
    /// `item_len` is the mean length of a key with its value, and `rate` the requests per second.
    pub(crate) fn of(
        scenario: &Scenario,
        behaviour: &Behaviour,
        popularity: &Popularity,
        item_len: f64,
        rate: f64,
    ) -> Self {
        let workload = &scenario.workload;
        let rates = Rates {
            reads: rate * workload.mix.get * workload.multiget as f64,
            sets: rate * workload.mix.set,
            deletes: rate * workload.mix.delete,
        };
        let mut traffic = Traffic::new(&popularity.bands(), rates, workload.lone_get, workload.multiget);
        traffic.fills = workload.fill != Fill::None;
        let jitter = client_jitter(scenario).unwrap_or(behaviour.server.ttl_jitter);
        if let Some(ttl) = &workload.ttl {
            traffic.lives = lives(ttl, jitter);
        }
        let item_bytes = item_bytes(item_len, scenario.cluster.node.program.is_none());
        let memory = behaviour.server.memory_limit_bytes as f64;
        let room = |servers: f64| servers * memory / replicas(scenario, servers) / item_bytes;
        let idle_limit = servers(scenario).and_then(|[first, fewest, _]| {
            let tight = traffic.idle_limit(FULL.0 * room(fewest));
            let is_full = traffic.miss_rate(tight) - traffic.miss_rate(NEVER) > FULL.1;
            is_full.then(|| traffic.idle_limit(room(first).min(NEARLY_ALL * traffic.items(NEVER))))
        });
        Self {
            traffic,
            idle_limit,
            jitter_factor: mean_life(1e6, jitter) / 1e6,
        }
    }

    /// The items that a warm start stores, without their replicas.
    pub(crate) fn items(&self) -> f64 {
        match self.idle_limit {
            Some(limit) => self.traffic.items(limit),
            None => self.traffic.items(NEVER) - self.traffic.lone_items(NEVER),
        }
    }

    /// The share of the reads that miss `seconds` after the cache was empty, and that a warm cache hits. Their items
    /// were stored longer ago.
    pub(crate) fn lacking(&self, seconds: f64) -> f64 {
        let traffic = &self.traffic;
        let limit = self.idle_limit.unwrap_or(NEVER);
        let of_group = |group: &Group| {
            let older = traffic.idle(group.rates, seconds) - traffic.idle(group.rates, limit);
            group.keys as f64 * group.rates.reads * older.max(0.0)
        };
        traffic.groups.iter().map(of_group).sum::<f64>() / traffic.reads()
    }

    /// The share of the reads that miss in the long run.
    pub(crate) fn miss_rate(&self) -> f64 {
        self.traffic.miss_rate(self.idle_limit.unwrap_or(NEVER))
    }
}
