//! Orders the cleaning of servers that hold values of keys which they do not own.

use std::time::Duration;

use coordination::records::{Cause, PoolRecord};
use placement::transition::ResizeRecord;

use crate::decision::{Cleaning, Items, Job, Outcome};
use crate::round::Round;

/// The delay before a failed cleanup of stale items is retried, if a server list change waits for it.
const AWAITED_REST: Duration = Duration::from_secs(1);
/// The retry delays of a failed cleanup: for a server that is not yet known to belong to this cluster, and for
/// a cleanup that no change waits for.
const UNPROVEN_REST: Duration = Duration::from_secs(5);
const UNHURRIED_REST: Duration = Duration::from_secs(10);
/// The retry delay of a cleanup if the server answers, but is shared with another program or does not list its
/// keys.
const REFUSED_REST: Duration = Duration::from_secs(600);

/// Returns the cleanup job for a server, if the pool's record says that the server may hold stale items.
pub(crate) fn of_record(pool: &str, record: &PoolRecord, address: &str) -> Option<Cleaning> {
    let of = match record.unproven.contains(address) {
        true => Items::Unproven,
        false => record.unclean.contains(address).then_some(Items::Moved)?,
    };
    Some(Cleaning {
        pool: pool.to_owned(),
        address: address.to_owned(),
        epoch: record.epoch,
        of,
        is_awaited: false,
    })
}

/// Schedules a job that deletes a server's stale items, retries it until it succeeds, and returns its last
/// outcome.
pub(crate) fn need<'r>(round: &mut Round<'r>, cleaning: Cleaning) -> Option<&'r Outcome> {
    let rest = match cleaning.of {
        Items::Unproven => UNPROVEN_REST,
        _ if cleaning.is_awaited => AWAITED_REST,
        _ => UNHURRIED_REST,
    };
    let is_awaited = cleaning.is_awaited;
    round.need(Job::Clean(cleaning), |outcome| match outcome {
        Outcome::Refused(_) if !is_awaited => Some(REFUSED_REST),
        Outcome::Refused(_) | Outcome::Outdated | Outcome::Failed(_) | Outcome::Items { .. } => Some(rest),
        _ => None,
    })
}

/// Names a failed cleanup of `server` as the reason why a change waits.
pub(crate) fn report(round: &mut Round<'_>, server: &str, outcome: &Outcome) {
    match outcome {
        Outcome::Items { count, .. } => round.delay_until_forced(Cause::ForeignItems, format!(
            "{count} items of {server}, which are more than 40 % of them, do not belong there: \
             it may be the server of another cluster. To delete them, send POST /topology with the same servers and \"force\": true"
        )),
        Outcome::Refused(why) => round.delay(Cause::CannotClean, why.clone()),
        Outcome::Failed(why) => round.delay(Cause::Other, why.clone()),
        _ => {}
    }
}

/// Runs a cleanup that a server list change waits for. Moved keys are first deleted one by one. If that fails,
/// the server may be emptied.
pub(crate) fn await_outcome<'r>(round: &mut Round<'r>, cleaning: Cleaning) -> Option<&'r Outcome> {
    if cleaning.of == Items::Unproven {
        return need(round, cleaning);
    }
    if cleaning.of == Items::Moved {
        let gentle = round.need(Job::Clean(cleaning.clone()), |_| None);
        if gentle.is_none_or(|outcome| *outcome == Outcome::Done) {
            return gentle;
        }
    }
    let is_awaited = true;
    need(
        round,
        Cleaning {
            is_awaited,
            ..cleaning
        },
    )
}

/// Returns the pool's record with a much newer epoch, if a server has refused the present one as too old.
///
/// Then either this router has not seen the latest record, and its write will fail. Or the store or a lone router's
/// directory has returned from a backup, and no server would take orders any more.
pub(crate) fn after_rollback(round: &mut Round<'_>, pool: &str, record: &PoolRecord) -> Option<PoolRecord> {
    let mut refused = round
        .seen
        .outcomes
        .iter()
        .filter(|(_, (outcome, _))| *outcome == Outcome::Outdated);
    let (job, _) = refused.find(|(job, _)| match job {
        Job::Clean(order) => order.pool == pool && order.epoch == record.epoch,
        Job::Copy { pool: of, epoch, .. } => of == pool && *epoch == record.epoch,
        _ => false,
    })?;
    // Another write may come first. The refusal must outlast it.
    round.decision.consulted.insert(job.clone());
    // A lone router tracks stale keys itself.
    let mut ring = match !round.deployment.records_list_clean_ups && matches!(job, Job::Clean(_)) {
        true => ResizeRecord {
            epoch: record.epoch + 1,
            ..record.ring.clone()
        },
        false => record.distrusted(),
    };
    ring.epoch = ring.epoch.max(round.seen.unix_ms / 1000);
    Some(record.with(ring))
}
