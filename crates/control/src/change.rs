//! Takes a change of servers through its phases.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use cluster::transition::{FENCE_MAX, Phase, Progress, ResizeRecord, addresses};
use coordination::records::{PoolRecord, Seen, Want};

use crate::decision::{Job, Outcome};
use crate::round::Round;

/// The delay before a failed copy of items to their new servers is retried.
const COPY_REST: Duration = Duration::from_secs(1);
/// How long a copy may keep failing while another change waits.
const FAILING_MAX: Duration = Duration::from_secs(10);
/// How long the copy phase (`pull`) lasts if a server cannot list its keys or accept copies. Meanwhile, items
/// are copied when clients read them.
const STAYS_OPEN: Duration = Duration::from_secs(60);

/// Whether the request `want` has another server list or hash than the pool's record.
pub fn differs(want: &Want, record: &PoolRecord) -> bool {
    want.servers != record.new || want.hash.as_ref().is_some_and(|hash| *hash != record.hash)
}

pub(crate) fn go_on(round: &mut Round<'_>, pool: &str, seen: &Seen<PoolRecord>) {
    let (record, view) = (&seen.record, round.view);
    let want = view.wants.get(pool).map(|want| &want.record);
    if want.is_some_and(|want| want.back && want.servers == record.old)
        && let Some(back) = record.taken_back()
    {
        return enter(round, pool, seen, back, record.withdrawn);
    }
    let began = round.since(format!("phase/{pool}/{}", record.epoch));
    let are_listed = !round.has_unlisted_router();
    let confirmed = are_listed && view.unconfirmed(seen.revision).next().is_none();
    let progress = Progress {
        heard: are_listed && view.is_heard(seen.revision),
        confirmed,
        copied: record.phase == Phase::Pull && copy(round, pool, record, want, confirmed),
        lasted: round.now.saturating_duration_since(began),
    };
    if record.phase == Phase::Fence {
        round.has_come(began + FENCE_MAX);
    }
    let Some(next) = record.next(&progress) else {
        return;
    };
    let is_withdrawn = !confirmed && next.phase == Phase::Steady;
    let withdrawn = if is_withdrawn { record.withdrawn + 1 } else { 0 };
    enter(round, pool, seen, next, withdrawn);
}

fn enter(round: &mut Round<'_>, pool: &str, seen: &Seen<PoolRecord>, ring: ResizeRecord, withdrawn: u32) {
    let mut next = seen.record.with(ring);
    next.withdrawn = withdrawn;
    if next.phase == Phase::Steady {
        next.silent.clear();
        let goes_back = seen.record.phase == Phase::Fence;
        if let Some(hash) = next.old_hash.take().filter(|_| goes_back) {
            next.ring.hash = hash;
        }
        if round.is_alone() {
            // A single router tracks stale keys itself, also across changes of the hash and the routes. The
            // record need not list them.
            (next.ring.unclean, next.ring.former) = (BTreeSet::new(), None);
        }
    }
    round.write(("ring", pool), seen.revision, &next);
}

/// Keeps copying items from the old servers. Returns whether each copy has finished or has been given up.
fn copy(
    round: &mut Round<'_>,
    pool: &str,
    record: &PoolRecord,
    want: Option<&Want>,
    confirmed: bool,
) -> bool {
    let timer = |what: &str| format!("{what}/{pool}/{}", record.epoch);
    if round.has_lasted(timer("pull"), round.terms.copy_timeout) || want.is_some_and(|want| want.cold) {
        return true;
    }
    if !confirmed {
        return false;
    }
    if round.is_unused(pool) {
        return true;
    }
    let is_awaited = want.is_some_and(|want| differs(want, record));
    let (mut is_complete, began) = (true, round.since(timer("pull")));
    for source in addresses(&record.old) {
        let job = Job::Copy {
            pool: pool.to_owned(),
            epoch: record.epoch,
            source: source.clone(),
        };
        let rest = |outcome: &Outcome| matches!(outcome, Outcome::Failed(_)).then_some(COPY_REST);
        // A source that missed its probe is taken for dead only if it still fails a moment later.
        let has_failed_again = |(_, ended): &(_, Instant)| *ended >= began + COPY_REST;
        let is_dead =
            record.silent.contains(&source) && round.seen.outcomes.get(&job).is_some_and(has_failed_again);
        is_complete &= match round.need(job, rest) {
            None => false,
            Some(Outcome::Refused(_)) => round.has_lasted(timer("open"), STAYS_OPEN) || is_awaited,
            Some(Outcome::Failed(_)) if is_dead || host::without("copy again") => true,
            Some(Outcome::Failed(why)) => {
                let gives_up = round.has_lasted(timer(&source), FAILING_MAX);
                if gives_up {
                    round.delay(format!(
                        "items are still to be copied: {why}. To go on without them, send the same list with \"how\": \"cold\""
                    ));
                }
                gives_up && is_awaited
            }
            Some(_) => true,
        };
    }
    is_complete
}
