//! The budget for gets that go to another server although their own is alive. Without it, an overload would multiply
//! its own work, and outlast its cause. This module does no I/O.

use std::time::Duration;

use servers::clock::Micros;

/// This many replies to gets earn one second try.
const PRICE: u64 = 10;
/// Replies count for about this long.
const MEMORY: Duration = Duration::from_secs(10);
/// A quiet connection earns this many second tries in that time.
const RESERVE: u64 = 10;

#[derive(Debug)]
pub(super) struct SecondTries {
    /// In thousandths of a reply.
    balance: u64,
    replies: u64,
    settled_at: Micros,
}

impl Default for SecondTries {
    fn default() -> Self {
        Self {
            balance: RESERVE * PRICE * 1000,
            replies: 0,
            settled_at: Micros(0),
        }
    }
}

impl SecondTries {
    #[inline]
    pub(super) const fn answered(&mut self, keys: u16) {
        self.replies += keys as u64;
    }

    /// Spends a second try for each of `keys` keys. A long line needs no more than the reserve.
    pub(super) fn take(&mut self, keys: u16, now: Micros) -> bool {
        let memory_ms = MEMORY.as_secs() * 1000;
        let passed_ms = now.0.saturating_sub(self.settled_at.0) / 1000;
        self.settled_at.0 += passed_ms * 1000;
        let earned = std::mem::take(&mut self.replies) * 1000 * memory_ms / passed_ms.max(memory_ms);
        let passed_ms = passed_ms.min(memory_ms);
        self.balance = (self.balance * (memory_ms - passed_ms) + RESERVE * PRICE * 1000 * passed_ms)
            / memory_ms
            + earned;
        let price = u64::from(keys.max(1)) * PRICE * 1000;
        let is_granted = self.balance >= price.min(RESERVE * PRICE * 1000);
        self.balance -= if is_granted { price.min(self.balance) } else { 0 };
        is_granted || host::without(host::Rule::SecondTriesHaveABudget)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenth_of_the_recent_replies_may_be_tried_again() {
        let mut tries = SecondTries::default();
        let granted = (0..10_000).filter(|millis| {
            tries.answered(1);
            tries.take(1, Micros(millis * 1000))
        });
        assert!((990..=1030).contains(&granted.count()));
        (0..1000).for_each(|_| tries.answered(1));
        let an_hour_later = (0..100).filter(|_| tries.take(1, Micros(3_600_000_000)));
        assert_eq!(an_hour_later.count(), 10);
    }
}
