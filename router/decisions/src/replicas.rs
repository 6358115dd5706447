//! Keeps the replicas of a pool full: notices servers that have lost their items, and refills them from the others.
//!
//! ```text
//! unknown ─▶ filling ──all sources are copied──▶ full
//!               ▲                                  │
//!               └── restart, flush, or more missed writes than a router remembers
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordination::contents::Contents;
use coordination::records::{PoolRecord, Seen};
use placement::Owners;
use placement::transition::{Phase, Server, addresses};

use crate::decision::{Action, Job, Outcome, Targets};
use crate::round::Round;

/// The delays before a refill is tried again, if a server did not answer and if it refused.
const FAILED_REST: Duration = Duration::from_secs(2);
const REFUSED_REST: Duration = Duration::from_secs(600);

/// How many replicas a pool should have, and how many it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Copies {
    pub wanted: usize,
    /// The lowest number of replicas that any key has, counting only servers that respond and need no refill.
    pub full: usize,
}

impl Copies {
    /// Counts a pool's replicas per key on the servers that need no refill and that `counts` accepts. During a
    /// resize it uses the old server list until the items are copied.
    pub fn of(record: &PoolRecord, counts: impl Fn(&Server) -> bool) -> Self {
        let (servers, spread) = match record.phase {
            Phase::Fence | Phase::Pull => (&record.old, &record.old_spread),
            Phase::Steady | Phase::Settle => (&record.new, &record.spread),
        };
        let is_good = |server: &Server| is_full(record, &server.address) && counts(server);
        if record.is_replicated() {
            let full = servers.iter().filter(|server| is_good(server)).count();
            let wanted = servers.len();
            return Self { wanted, full };
        }
        let weighted = |server: &Server| placement::Server::weighted(server.name.clone(), server.weight);
        let zones = servers.iter().map(|server| spread.zone(&server.name));
        let owners = Owners::new(
            &Vec::from_iter(servers.iter().map(weighted)),
            &Vec::from_iter(zones),
            spread.copies,
        );
        Self {
            wanted: spread.copies,
            full: owners.copies_on(|place| is_good(&servers[place])),
        }
    }
}

/// Whether the server answers and has the replicas of all its keys.
pub(crate) fn is_full(record: &PoolRecord, address: &str) -> bool {
    let contents = record.contents.get(address);
    contents.is_some_and(|contents| contents.is_full && !contents.is_silent)
}

/// Polls a pool's servers for restarts, flushes and outages, and writes any change to the pool's record.
/// Returns whether the record is up to date.
pub(crate) fn watch(round: &mut Round<'_>, pool: &str, seen: &Seen<PoolRecord>) -> bool {
    let record = &seen.record;
    let mut contents = BTreeMap::new();
    let mut are_all_seen = true;
    for address in &addresses(&record.old) | &addresses(&record.new) {
        let known = record.contents.get(&address).cloned();
        let job = Job::Watch {
            pool: pool.to_owned(),
            address: address.clone(),
            epoch: (record.phase == Phase::Pull).then_some(record.epoch),
        };
        let now = match round.need(job, |_| Some(Duration::ZERO)) {
            Some(Outcome::Runs(run)) => {
                let same = known.filter(|known| known.run.is_same(run) || host::without(host::Rule::Refill));
                Some(Contents {
                    is_full: same.as_ref().is_some_and(|same| same.is_full),
                    run: same.map_or_else(|| run.clone(), |same| same.run),
                    is_silent: false,
                })
            }
            Some(_) => known.map(|known| Contents {
                is_silent: true,
                ..known
            }),
            None => {
                are_all_seen = false;
                known
            }
        };
        contents.extend(now.map(|now| (address, now)));
    }
    // Do not write the pool's record during `fence` or `settle`. All routers must confirm each write, which
    // would prolong these short phases.
    let may_write = are_all_seen && matches!(record.phase, Phase::Steady | Phase::Pull);
    if may_write && contents != record.contents {
        let next = PoolRecord {
            contents,
            ..record.clone()
        };
        round.write(("ring", pool), seen.revision, &next);
        return false;
    }
    are_all_seen
}

/// Returns the pool's servers that need a refill, and those that cannot take copies because they do not
/// respond.
pub(crate) fn targets(record: &PoolRecord) -> Targets {
    let mut targets = Targets::default();
    if record.has_copies() {
        for address in addresses(&record.new) {
            match record.contents.get(&address).filter(|known| !known.is_silent) {
                None => drop(targets.silent.insert(address)),
                Some(known) if known.is_full => {}
                Some(known) => drop(targets.filling.insert(address, known.run.clone())),
            }
        }
    }
    targets
}

/// Refills the servers of a pool that has no change in progress.
pub(crate) fn refill(round: &mut Round<'_>, pool: &str, seen: &Seen<PoolRecord>) {
    let record = &seen.record;
    let filling = targets(record).filling;
    if filling.is_empty() || round.seen.heard < seen.revision {
        return;
    }
    let mut done = BTreeSet::new();
    let mut is_busy = false;
    for source in addresses(&record.new) {
        if filling.keys().eq([&source]) {
            done.insert(source);
            continue;
        }
        if record.contents.get(&source).is_none_or(|known| known.is_silent) {
            continue;
        }
        let job = Job::Fill {
            pool: pool.to_owned(),
            source: source.clone(),
            filling: filling.clone(),
        };
        match round.need(job, rest) {
            None => is_busy = true,
            Some(Outcome::Done) => drop(done.insert(source)),
            Some(_) => {}
        }
    }
    if !is_busy && are_enough(record, &record.new, &done) {
        let mut next = record.clone();
        let filled = next
            .contents
            .iter_mut()
            .filter(|(address, _)| filling.contains_key(*address));
        filled.for_each(|(_, contents)| contents.is_full = true);
        round.write(("ring", pool), seen.revision, &next);
    }
}

/// Whether copying from the servers in `done` has covered every item: they include all `sources`, or together
/// hold a replica of every key.
pub(crate) fn are_enough(record: &PoolRecord, sources: &[Server], done: &BTreeSet<String>) -> bool {
    addresses(sources).is_subset(done) || Copies::of(record, |server| done.contains(&server.address)).full > 0
}

fn rest(outcome: &Outcome) -> Option<Duration> {
    match outcome {
        Outcome::Failed(_) => Some(FAILED_REST),
        Outcome::Refused(_) => Some(REFUSED_REST),
        _ => None,
    }
}

/// Repairs servers that missed writes from this router by copying those keys to them. If the router no longer
/// knows which keys they were, the whole server is refilled.
pub(crate) fn mend(round: &mut Round<'_>) {
    let view = round.view;
    let seen = round.seen;
    for ((pool, address), &is_listed) in &seen.gaps {
        let Some(ring) = view.rings.get(pool) else {
            continue;
        };
        let pool = pool.clone();
        let address = address.clone();
        if !is_listed {
            let mut next = ring.record.clone();
            let was_recorded = next.contents.remove(&address).is_some();
            if was_recorded && ring.record.phase == Phase::Steady {
                let swap = round.swap(("ring", &pool), ring.revision, &next);
                round.act(Action::Refill { pool, address, swap });
            }
        } else if ring.record.phase == Phase::Steady && seen.heard >= ring.revision {
            round.need(Job::Mend { pool, address }, rest);
        }
    }
}
