//! Orders the cleaning of servers that hold values of keys which they do not own.

use std::time::Duration;

use coordination::records::PoolRecord;

use crate::decision::{Cleaning, Items, Job, Outcome};
use crate::round::Round;

/// When a cleaning that failed is tried again, if a change waits for it.
const AWAITED_REST: Duration = Duration::from_secs(1);
/// The same for a server that is not proven yet, and for one that nothing waits for.
const UNPROVEN_REST: Duration = Duration::from_secs(5);
const UNHURRIED_REST: Duration = Duration::from_secs(10);
/// The same if the server answers, but is shared or does not list its keys.
const REFUSED_REST: Duration = Duration::from_secs(600);

/// The cleaning of a server that the record calls unclean.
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

/// Keeps a cleaning running until it is done, and returns its last outcome.
pub(crate) fn need<'r>(round: &mut Round<'r>, cleaning: Cleaning) -> Option<&'r Outcome> {
    let rest = match cleaning.of {
        Items::Unproven => UNPROVEN_REST,
        _ if cleaning.is_awaited => AWAITED_REST,
        _ => UNHURRIED_REST,
    };
    let is_awaited = cleaning.is_awaited;
    round.need(Job::Clean(cleaning), |outcome| match outcome {
        Outcome::Refused(_) if !is_awaited => Some(REFUSED_REST),
        Outcome::Refused(_) | Outcome::Failed(_) => Some(rest),
        _ => None,
    })
}

/// The same for a cleaning that a change waits for. It begins gently, and becomes awaited if that fails.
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
