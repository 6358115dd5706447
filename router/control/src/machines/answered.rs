//! Remembers when the machine of each host name has last answered. This module does no I/O and reads no clock.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The name of a server without requests is looked up this often, whatever its time to live.
const IDLE_MAX: Duration = Duration::from_secs(20);

/// When the machine of each name has last answered a request.
#[derive(Debug, Default)]
pub(super) struct Answered(BTreeMap<String, Replies>);

#[derive(Debug, Clone, Copy)]
struct Replies {
    count: u64,
    counted_at: Instant,
    /// A time before the last reply.
    last_after: Option<Instant>,
    /// When the server last answered, or its name was looked up for lack of answers.
    idle_since: Instant,
}

impl Answered {
    /// Takes the number of replies so far for each address in use. Returns the addresses to look up again because
    /// they get no requests. No connection would fail if their names moved.
    pub(super) fn count(&mut self, counts: impl Iterator<Item = (String, u64)>, now: Instant) -> Vec<String> {
        let before = std::mem::take(&mut self.0);
        let mut idle = Vec::new();
        for (address, count) in counts {
            let mut replies = Replies {
                count,
                counted_at: now,
                last_after: None,
                idle_since: now,
            };
            match before.get(&address) {
                Some(known) if count > known.count => replies.last_after = Some(known.counted_at),
                Some(known) if now < known.idle_since + IDLE_MAX => {
                    replies.last_after = known.last_after;
                    replies.idle_since = known.idle_since;
                }
                Some(known) => {
                    replies.last_after = known.last_after;
                    idle.push(address.clone());
                }
                None => {}
            }
            self.0.insert(address, replies);
        }
        idle
    }

    /// The machine at `address` has answered within this time.
    pub(super) fn within(&self, address: &str, now: Instant) -> Option<Duration> {
        Some(now.saturating_duration_since(self.0.get(address)?.last_after?))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_idle_name_is_looked_up_again_and_the_last_reply_is_remembered() {
        let mut answered = super::Answered::default();
        let start = servers::clock::now();
        let at = |second| start + std::time::Duration::from_secs(second);
        let mut is_idle = |second: u64| {
            let counts = [("a:1".to_owned(), second.min(5))].into_iter();
            !answered.count(counts, at(second)).is_empty()
        };
        assert_eq!(
            Vec::from_iter((0..50).filter(|second| is_idle(*second))),
            [25, 45]
        );
        assert_eq!(answered.within("a:1", at(50)), Some(at(50) - at(4)));
        assert_eq!(answered.within("b:1", at(50)), None);
    }
}
