//! Finds the children whose counter has fallen behind.
//!
//! Overlapping increments reach the children in different orders, so different numbers alone prove nothing. A child
//! that only waits for another client's increment catches up. One that has missed an increment does not.

use std::rc::Rc;
use std::time::Duration;

use crate::route::engine::task::join_all;
use crate::route::engine::{Handle, TaskContext};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest};

/// How long another client's increment may take from one child to the next. Most clients wait a second for a reply.
const CATCHES_UP_WITHIN: Duration = Duration::from_millis(750);
/// The pauses between the reads of a counter double from the first to the second.
const PAUSES: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(50));

fn parse(digits: &[u8]) -> Option<u64> {
    str::from_utf8(digits.trim_ascii()).ok()?.parse().ok()
}

/// The number in a reply to `incr`, `decr` or `ma`.
pub(super) fn number(reply: &Reply) -> Option<u64> {
    if reply.kind() != Kind::Number {
        return None;
    }
    let bytes = reply.bytes()?;
    parse(reply.as_ref().value().unwrap_or(bytes))
}

/// Whether the counter `one` has seen fewer commands `op` than `other`.
const fn lags(op: Op, one: u64, other: u64) -> bool {
    match op {
        Op::Decr => one > other,
        _ => one < other,
    }
}

/// Returns the places of the children that have answered with a number, and do not reach that of the leading child.
pub(super) async fn behind(
    children: &[Handle],
    replies: &[Reply],
    request: &OwnedRequest,
    cx: &TaskContext,
) -> Vec<usize> {
    let numbers = replies.iter().filter_map(number);
    let Some(goal) = numbers.reduce(|best, next| if lags(request.op, best, next) { next } else { best })
    else {
        return Vec::new();
    };
    let counted = Vec::from_iter((0..replies.len()).filter(|place| number(&replies[*place]).is_some()));
    let mut behind = counted.clone();
    behind.retain(|place| number(&replies[*place]).is_some_and(|own| lags(request.op, own, goal)));
    let read = (!behind.is_empty()).then(|| request.get().or_else(|| request.read_item()));
    let Some(read) = read.flatten() else {
        return behind;
    };
    let read = Rc::new(OwnedRequest {
        needs_server: true,
        ..read
    });
    let until = cx.now().after(CATCHES_UP_WITHIN);
    let mut pause = PAUSES.0;
    loop {
        let found = join_all(cx.ask_all(counted.iter().map(|place| &children[*place]), &read)).await;
        let value = |reply: &Reply| reply.as_ref().value().and_then(parse);
        // With increments and decrements at once, a child may never reach the goal.
        if found
            .iter()
            .all(|reply| value(reply).is_some() && value(reply) == value(&found[0]))
        {
            return Vec::new();
        }
        for (place, reply) in counted.iter().zip(&found) {
            if reply.is_miss() || value(reply).is_some_and(|own| !lags(request.op, own, goal)) {
                behind.retain(|other| other != place);
            }
        }
        if behind.is_empty() || cx.now() >= until {
            return behind;
        }
        cx.sleep(pause).await;
        pause = PAUSES.1.min(2 * pause);
    }
}
