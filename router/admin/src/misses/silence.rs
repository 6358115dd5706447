//! Decides when a server that no longer answers the visits counts as down. This module does no I/O.
//!
//! The workers mark a server down when their requests fail. Without clients they may send none, so only the visits show
//! that a machine has lost its power or its network.

use std::time::Duration;

use miss_reason::Tick;

/// A visit that begins this long after the first failed one must fail too, so that a pause of the router is no outage.
const SILENCE_SECONDS_MIN: u32 = 2;

/// The visits to one server that have failed in a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Silence {
    /// When the first of them began, and the last.
    pub began: Tick,
    last: Tick,
    /// The server's replies to the workers up to the first.
    replies: u64,
}

impl Silence {
    /// The silence after a failed visit that began at `at`, when the workers had got `replies`.
    pub(super) fn after_failure(before: Option<Self>, at: Tick, replies: u64) -> Self {
        let began = match before {
            Some(before) if before.replies == replies => before.began,
            _ => at,
        };
        Self {
            began,
            last: at,
            replies,
        }
    }

    /// Whether the server is down. It is not if it has answered the workers meanwhile, or if they would still wait for it.
    pub(super) fn is_outage(self, replies: u64, server_timeout: Duration) -> bool {
        let seconds = u32::try_from(server_timeout.as_secs()).unwrap_or(u32::MAX);
        replies == self.replies && self.last >= self.began.plus(seconds.max(SILENCE_SECONDS_MIN))
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Silence, Tick};

    #[test]
    fn a_server_is_down_once_it_has_answered_nobody_for_its_timeout() {
        // Each failed visit has its second, and the replies to the workers up to then.
        for (failures, replies_now, timeout_ms, is_down) in [
            (&[(0, 7)][..], 7, 200, false),
            (&[(0, 7), (1, 7)], 7, 200, false),
            (&[(0, 7), (3, 7)], 7, 200, true),
            (&[(0, 7), (3, 7)], 8, 200, false),
            (&[(0, 7), (3, 8)], 8, 200, false),
            (&[(0, 7), (3, 8), (6, 8)], 8, 200, true),
            (&[(0, 7), (9, 7)], 7, 10_000, false),
            (&[(0, 7), (10, 7)], 7, 10_000, true),
        ] {
            let mut silence = None;
            for (second, replies) in failures {
                let at = Tick::START.plus(*second);
                silence = Some(Silence::after_failure(silence, at, *replies));
            }
            let timeout = Duration::from_millis(timeout_ms);
            let found = silence.unwrap().is_outage(replies_now, timeout);
            assert_eq!(found, is_down, "{failures:?} {replies_now} {timeout_ms}");
        }
    }
}
