//! Takes a change of servers through its phases.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use coordination::records::{Cause, DesiredState, PoolRecord, SCATTERED, Seen};
use placement::transition::{FENCE_MAX, Phase, Progress, ResizeRecord, Server, addresses};

use crate::decision::{Job, Outcome};
use crate::replicas::{self, Copies};
use crate::round::Round;
use crate::{cleaning, vetting};

/// Maximum number of times that a server list change is aborted because requests in flight did not finish.
///
/// After that, a pool with one copy of each key changes without copying items, and so need not wait for those
/// requests. A pool with several replicas waits for them.
pub(crate) const FENCES_MAX: u32 = 3;
/// The delay before a failed copy of items to their new servers is retried.
const COPY_REST: Duration = Duration::from_secs(1);
/// How long copying items to their new servers may keep failing while another server list change waits.
const FAILING_MAX: Duration = Duration::from_secs(10);
/// How long the copy phase (`pull`) lasts if a server cannot give or take copies. Meanwhile, clients still find the
/// items at their old servers.
const STAYS_OPEN: Duration = Duration::from_secs(60);
const GO_ON_COLD: &str = r#"To go on without these items, send the same list with "how": "cold""#;

/// Whether the request `desired` would change the pool's key placement: its servers, hash scheme, copies or
/// zones.
pub fn differs(desired: &DesiredState, record: &PoolRecord) -> bool {
    desired.servers != record.new
        || desired.hash.as_ref().is_some_and(|hash| *hash != record.hash)
        || !desired.spread_after(record).places_like(&record.spread)
}

/// Whether the pool stores each key on several servers, now or once the request `desired` takes effect.
pub(crate) fn has_copies(record: &PoolRecord, desired: &DesiredState) -> bool {
    record.has_copies() || desired.spread_after(record).copies > 1
}

/// The progress of copying items to their new servers during a server list change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Copied {
    NotYet,
    /// Some items cannot be copied, for example because their server is dead. The change continues without them.
    Partly,
    /// A limit, an operator or the next change has ended the copying.
    CutShort,
    All,
}

/// Takes the next step of a server list change in progress. `is_watched` says whether the pool's record is up
/// to date on which servers hold all their replicas.
pub(crate) fn go_on(round: &mut Round<'_>, pool: &str, seen: &Seen<PoolRecord>, is_watched: bool) {
    let record = &seen.record;
    let view = round.view;
    let desired = view.wants.get(pool).map(|desired| &desired.record);
    if desired.is_some_and(|desired| desired.back && desired.servers == record.old)
        && let Some(back) = record.taken_back()
    {
        return enter(round, pool, seen, back, (record.withdrawn, Copied::NotYet));
    }
    if let Some(newer) = cleaning::after_rollback(round, pool, record) {
        return round.write(("ring", pool), seen.revision, &newer);
    }
    let began = round.since(format!("phase/{pool}/{}", record.epoch));
    let are_listed = !round.has_unlisted_router();
    let confirmed = are_listed && view.unconfirmed(seen.revision).next().is_none();
    let copied = match record.phase {
        Phase::Pull => copy(round, pool, record, desired, confirmed && is_watched),
        _ => Copied::NotYet,
    };
    let is_patient = record.has_copies() && record.withdrawn >= FENCES_MAX;
    let progress = Progress {
        // A pool with several replicas also waits for requests in flight. One of them could leave a stale value
        // that a read then copies to the key's new server.
        heard: are_listed && view.is_heard(seen.revision) && (confirmed || !record.has_copies()),
        confirmed,
        copied: copied != Copied::NotYet,
        lasted: match is_patient {
            true => Duration::ZERO,
            false => round.now.saturating_duration_since(began),
        },
    };
    if record.phase == Phase::Fence {
        round.has_come(began + FENCE_MAX);
    }
    let Some(next) = record.next(&progress) else {
        // In a pool with replicas, gets move items only if every router knows that they must.
        let is_on_demand = |old: &Server| round.copies_on_demand(pool, &old.address);
        let is_news = record.phase == Phase::Pull && record.has_copies() && !record.copies_on_demand();
        if is_news && record.old.iter().any(is_on_demand) {
            let mut next = record.clone();
            next.ring.copy_on_demand();
            round.write(("ring", pool), seen.revision, &next);
        }
        return;
    };
    let is_withdrawn = !confirmed && next.phase == Phase::Steady;
    let withdrawn = if is_withdrawn { record.withdrawn + 1 } else { 0 };
    enter(round, pool, seen, next, (withdrawn, copied));
}

fn enter(
    round: &mut Round<'_>,
    pool: &str,
    seen: &Seen<PoolRecord>,
    ring: ResizeRecord,
    (withdrawn, copied): (u32, Copied),
) {
    let mut next = seen.record.with(ring);
    next.withdrawn = withdrawn;
    if copied == Copied::CutShort {
        next.ring.cut_short();
    }
    if next.phase == Phase::Settle {
        // A replica that stays gets no further keys.
        let stays_full = seen.record.is_replicated() && seen.record.copies_on_demand();
        for contents in next.contents.values_mut() {
            contents.is_full =
                (copied == Copied::All || stays_full && contents.is_full) && !contents.is_silent;
        }
    }
    if next.phase == Phase::Steady {
        next.silent.clear();
        let goes_back = seen.record.phase == Phase::Fence;
        if let Some(hash) = next.old_hash.take()
            && goes_back
        {
            next.ring.hash = hash;
        }
        let old_spread = std::mem::take(&mut next.old_spread);
        if goes_back {
            next.spread = old_spread;
        }
        if goes_back {
            // The joining servers stay known. memcached counts flushed items, so they would seem to be strangers.
            let joining = &addresses(&seen.record.new) - &addresses(&next.new);
            next.ring.unclean.extend(joining);
        }
        if seen.record.has_copies() {
            // Drop the pool's earlier server lists. With several replicas per key, they do not show which keys
            // a server held.
            next.ring.former = None;
        }
        if !next.has_copies() {
            next.contents.clear();
        }
        if !round.deployment.records_list_clean_ups {
            // A single router tracks stale keys itself, also across changes of the hash and the routes. The
            // record need not list them.
            next.ring.unclean = BTreeSet::new();
            next.ring.former = None;
        }
    }
    round.write(("ring", pool), seen.revision, &next);
}

/// Schedules the jobs that copy items from the old servers to the new ones, and returns their progress. No
/// job runs unless `may_begin` is true.
fn copy(
    round: &mut Round<'_>,
    pool: &str,
    record: &PoolRecord,
    desired: Option<&DesiredState>,
    may_begin: bool,
) -> Copied {
    let timer = |what: &str| format!("{what}/{pool}/{}", record.epoch);
    let is_needed = leaving_with_the_only_copy(record);
    let targets = replicas::targets(record);
    // Items that are safe now must not come to depend on servers that are down.
    let is_stranded =
        had_replicas(record) && Copies::of(record, |_| true).full > 0 && !survives(record, &targets.silent);
    let may_give_up = is_needed.is_empty() && !is_stranded;
    let is_late = round.has_lasted(timer("pull"), round.settings.copy_timeout) && may_give_up;
    if is_late || desired.is_some_and(|desired| desired.cold) || record.hash == SCATTERED {
        return cut_short(record);
    }
    if !may_begin {
        return Copied::NotYet;
    }
    if round.is_unused(pool) {
        return Copied::Partly;
    }
    if record.is_replicated() && targets.filling.is_empty() && may_give_up {
        return Copied::All;
    }
    let is_awaited = desired.is_some_and(|desired| differs(desired, record));
    let mut done = BTreeSet::new();
    let mut is_over = true;
    let mut is_busy = false;
    let mut yields = false;
    let began = round.since(timer("pull"));
    for source in addresses(&record.old) {
        let job = Job::Copy {
            pool: pool.to_owned(),
            epoch: record.epoch,
            source: source.clone(),
            targets: targets.clone(),
        };
        let rest = |outcome: &Outcome| matches!(outcome, Outcome::Failed(_)).then_some(COPY_REST);
        // An old server that failed its probe counts as dead only if copying from it still fails after the
        // retry delay. It is probed again, because a copy also fails if a new server does not answer.
        let has_failed_again = |(_, ended): &(_, Instant)| *ended >= began + COPY_REST;
        let is_dead = record.silent.contains(&source)
            && vetting::is_silent(round, pool, &source)
            && round.seen.outcomes.get(&job).is_some_and(has_failed_again);
        let outcome = round.need(job, rest);
        let is_on_demand = round.copies_on_demand(pool, &source);
        is_busy |= outcome.is_none() && !is_on_demand;
        is_over &= match outcome {
            None if is_on_demand => {
                let gives_up = is_awaited && !is_needed.contains(&source);
                yields |= gives_up;
                gives_up
            }
            Some(Outcome::Refused(_)) if is_on_demand => true,
            None | Some(Outcome::Outdated) => false,
            Some(Outcome::Failed(why) | Outcome::Refused(why)) if is_needed.contains(&source) => {
                if round.has_lasted(timer(&source), FAILING_MAX) {
                    round.delay(
                        Cause::ItemsNotCopied,
                        format!("a server that leaves holds the only in-sync replica: {why}. {GO_ON_COLD}"),
                    );
                }
                false
            }
            Some(Outcome::Refused(_)) => round.has_lasted(timer("open"), STAYS_OPEN) || is_awaited,
            Some(Outcome::Failed(_)) if is_dead || host::without(host::Rule::CopyAgain) => true,
            Some(Outcome::Failed(why)) => {
                let gives_up = round.has_lasted(timer(&source), FAILING_MAX);
                if gives_up {
                    round.delay(
                        Cause::ItemsNotCopied,
                        format!("items have not migrated yet: {why}. {GO_ON_COLD}"),
                    );
                }
                let is_gone =
                    gives_up && has_moved(record, &source) && vetting::is_silent(round, pool, &source);
                yields |= gives_up && is_awaited && !is_gone;
                is_gone || gives_up && is_awaited
            }
            Some(_) => {
                done.insert(source);
                true
            }
        };
    }
    if is_stranded {
        round.delay(Cause::ItemsNotCopied, format!(
            "some keys would lose their only in-sync replica, because their new servers do not answer. {GO_ON_COLD}"
        ));
        Copied::NotYet
    } else if !is_busy && replicas::are_enough(record, &record.old, &done) {
        Copied::All
    } else if is_over && yields {
        cut_short(record)
    } else if is_over {
        Copied::Partly
    } else {
        Copied::NotYet
    }
}

/// The result of copying that ends early. It loses nothing if the servers that stay hold a full copy.
fn cut_short(record: &PoolRecord) -> Copied {
    let staying = addresses(&record.new);
    match had_replicas(record) && Copies::of(record, |server| staying.contains(&server.address)).full > 0 {
        true => Copied::Partly,
        false => Copied::CutShort,
    }
}

/// Whether the old server at `address` has another address in the new list. It is then not expected back.
fn has_moved(record: &PoolRecord, address: &str) -> bool {
    let mut names = record.old.iter().filter(|old| old.address == address);
    !addresses(&record.new).contains(address)
        && names.any(|old| record.new.iter().any(|new| new.name == old.name))
}

/// Whether the pool kept several replicas of each key before the change.
fn had_replicas(record: &PoolRecord) -> bool {
    record.is_replicated() || record.old_spread.copies > 1
}

/// Returns the leaving servers that hold all their items, if the remaining servers lack a copy of some key.
/// Empty for a pool with one copy per key.
fn leaving_with_the_only_copy(record: &PoolRecord) -> BTreeSet<String> {
    let staying = addresses(&record.new);
    if !had_replicas(record) || Copies::of(record, |server| staying.contains(&server.address)).full > 0 {
        return BTreeSet::new();
    }
    let leaving = &addresses(&record.old) - &staying;
    let full = leaving
        .into_iter()
        .filter(|address| replicas::is_full(record, address));
    full.collect()
}

/// Whether every key has at least one server in the new list that is not among the unresponsive servers
/// `silent`.
fn survives(record: &PoolRecord, silent: &BTreeSet<String>) -> bool {
    let mut filled = record.with(record.advanced());
    filled
        .contents
        .values_mut()
        .for_each(|contents| contents.is_full = true);
    Copies::of(&filled, |server| !silent.contains(&server.address)).full > 0
}
