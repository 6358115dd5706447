//! Learns after how long clients give up on a request, from those that close their connections. This module does no I/O.
//!
//! In a queue that is longer than their timeout, each get would be sent just before its client leaves. The server would be
//! busy, and no client would get a value. So a get that is near that timeout lets newer ones go first. If its client stays,
//! it has a longer timeout, and the get is next.

use std::ops::Range;
use std::time::Duration;

use servers::clock::Micros;

/// The estimate ends when no client has left for this long.
const MEMORY: Duration = Duration::from_secs(10);
/// The newest client has a weight of one over this number.
const SMOOTHING: u32 = 8;
/// The estimate, or the time of an answer, may be wrong by this part of the timeout.
const MARGIN_PART: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct ClientTimeout {
    /// The estimate, and when the last client left.
    known: Option<(Duration, Micros)>,
}

impl ClientTimeout {
    pub(super) fn get(&self, now: Micros) -> Option<Duration> {
        let (timeout, left_at) = self.known?;
        (now < left_at.after(MEMORY)).then_some(timeout)
    }

    /// Learns from a client that has `waited` in vain. A single one changes little, because the estimate starts at `usual`.
    pub(super) fn note(&mut self, waited: Duration, usual: Duration, now: Micros) {
        let before = self.get(now).unwrap_or(usual.max(waited));
        self.known = Some(((before * (SMOOTHING - 1) + waited) / SMOOTHING, now));
    }

    /// The times of arrival of the gets whose clients will probably leave before a reply, if the server needs `answer` for a
    /// get that is sent now. An earlier limit would make clients time out in a queue that they could have outlasted, and
    /// waste the parts of their multigets that other servers have answered.
    pub(super) fn hopeless(&self, answer: Duration, now: Micros) -> Range<Micros> {
        let ago = |span: Duration| {
            Micros(
                now.0
                    .saturating_sub(u64::try_from(span.as_micros()).unwrap_or(u64::MAX)),
            )
        };
        match self.get(now) {
            Some(timeout) => {
                let last_chance = timeout.saturating_sub(answer + timeout / MARGIN_PART);
                ago(timeout + timeout / 4)..ago(last_chance.max(timeout / 2))
            }
            None => now..now,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn only_gets_near_the_timeout_of_many_recent_clients_are_hopeless() {
        let now = Micros(100_000_000);
        let is_hopeless = |timeout: &ClientTimeout, age_ms: u64| {
            timeout
                .hopeless(SECOND / 100, now)
                .contains(&Micros(now.0 - age_ms * 1000))
        };
        let mut timeout = ClientTimeout::default();
        assert!(!is_hopeless(&timeout, 900));
        timeout.note(SECOND / 10, SECOND, now);
        assert!(!is_hopeless(&timeout, 100));
        for waited in [SECOND / 10, 5 * SECOND] {
            (0..50).for_each(|_| timeout.note(waited, SECOND, now));
            let tenth_ms = u64::try_from(waited.as_millis()).unwrap() / 10;
            assert_eq!(
                [7, 9, 11, 14].map(|tenths| is_hopeless(&timeout, tenths * tenth_ms)),
                [false, true, true, false]
            );
        }
        let at_slow_server = timeout.hopeless(4 * SECOND, now);
        assert!(at_slow_server.contains(&Micros(now.0 - 3_000_000)));
        assert!(!at_slow_server.contains(&Micros(now.0 - 2_000_000)));
        assert_eq!(timeout.get(now.after(MEMORY)), None);
    }
}
