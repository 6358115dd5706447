//! Decides when a client's `flush_all` with a delay must be repeated. This module does no I/O and reads no clock.
//!
//! Each server has got the command, and flushes by itself. That does not cover a server that joins or restarts later,
//! nor an item that is copied from a server which flushes later than another. If any of this is possible, the router
//! empties all servers again when the delay is over. If it leaves its cluster before that, the other routers do.

use std::collections::BTreeMap;
use std::time::Duration;

use proxy::shared::FlushOrder;

/// The system's clock can jump, so it is read again after this time.
const WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct FlushTimer {
    /// When the delays at other routers end, each with the id of its router.
    of_others: BTreeMap<u64, String>,
    /// The last of these whose router has left since the last poll.
    orphaned: Option<u64>,
    due_unix: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Idle,
    Wait(Duration),
    /// Empty all servers now.
    Flush,
}

impl FlushTimer {
    /// When the delay ends, as of the last poll. The state file and the router's record both keep it.
    pub(super) const fn due_unix(&self) -> Option<u64> {
        self.due_unix
    }

    /// Learns which routers have a session, by id, and when their delays end.
    pub(super) fn on_routers(&mut self, own_id: &str, alive: &BTreeMap<&str, Option<u64>>) {
        let others = alive.iter().filter(|(id, _)| **id != own_id);
        let due = others.filter_map(|(id, due_unix)| Some(((*due_unix)?, (*id).to_owned())));
        let mut before = std::mem::replace(&mut self.of_others, due.collect()).into_iter();
        let orphaned = before.rfind(|(_, owner)| !alive.contains_key(owner.as_str()));
        self.orphaned = orphaned.map(|(due_unix, _)| due_unix);
    }

    /// Takes the flush out of `pending` when its delay is over. `is_covered` says whether the servers' own flushes are enough.
    pub(super) fn poll(
        &mut self,
        pending: &mut Option<FlushOrder>,
        is_covered: impl FnOnce(FlushOrder) -> bool,
        now_unix: Duration,
    ) -> Step {
        let inherited = |due_unix| FlushOrder {
            due_unix,
            state: None,
        };
        *pending = pending.or(self.orphaned.take().map(inherited));
        let left = pending.map(|flush| Duration::from_secs(flush.due_unix).saturating_sub(now_unix));
        let due = pending.take_if(|_| left == Some(Duration::ZERO));
        self.due_unix = pending.map(|flush| flush.due_unix);
        match (due, left) {
            (Some(flush), _) if !is_covered(flush) => Step::Flush,
            (None, Some(left)) => Step::Wait(left.min(WAIT_MAX)),
            _ => Step::Idle,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1000);

    fn flush(due_unix: u64) -> FlushOrder {
        FlushOrder {
            due_unix,
            state: None,
        }
    }

    #[test]
    fn the_servers_are_emptied_once_the_delay_is_over_unless_they_have_done_it() {
        for (due_unix, is_covered, step, kept) in [
            (None, false, Step::Idle, None),
            (Some(1005), false, Step::Wait(Duration::from_secs(5)), Some(1005)),
            (Some(9000), true, Step::Wait(WAIT_MAX), Some(9000)),
            (Some(1000), false, Step::Flush, None),
            (Some(900), false, Step::Flush, None),
            (Some(1000), true, Step::Idle, None),
        ] {
            let mut timer = FlushTimer::default();
            let mut pending = due_unix.map(flush);
            assert_eq!(
                timer.poll(&mut pending, |_| is_covered, NOW),
                step,
                "{due_unix:?}"
            );
            assert_eq!(
                (timer.due_unix(), pending.map(|flush| flush.due_unix)),
                (kept, kept)
            );
        }
    }

    #[test]
    fn a_router_inherits_the_last_flush_of_those_that_leave() {
        let before = [("own", Some(1001)), ("a", Some(1010)), ("b", Some(1020))];
        for (alive, own, expected) in [
            (&before[..], None, None),
            (&[("own", None), ("a", None), ("b", None)], None, None),
            (&before[1..], None, None),
            (&[("own", None), ("b", Some(1020))], None, Some(1010)),
            (&before[..1], None, Some(1020)),
            (&before[..1], Some(1005), Some(1005)),
        ] {
            let mut timer = FlushTimer::default();
            timer.on_routers("own", &before.into());
            timer.on_routers("own", &alive.iter().copied().collect());
            timer.poll(&mut own.map(flush), |_| false, NOW);
            assert_eq!(timer.due_unix(), expected, "{alive:?}");
        }
    }
}
