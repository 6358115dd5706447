//! Decides how long a change of servers may copy items. This module does no I/O.

use std::time::{Duration, Instant};

/// `--migration-timeout off`, which is the default.
const OFF: Duration = Duration::MAX;
/// Without a limit of the operator, the copying ends when it has made no progress for this long.
const STALL_MAX: Duration = Duration::from_secs(30 * 60);

#[derive(Debug)]
pub struct CopyLimit {
    /// `--migration-timeout`
    of_operator: Duration,
    /// When the copying began, and when it last made progress.
    copying: Option<(Instant, Instant)>,
}

impl CopyLimit {
    pub const fn new(of_operator: Duration) -> Self {
        Self {
            of_operator,
            copying: None,
        }
    }

    pub(crate) fn on_rest(&mut self) {
        self.copying = None;
    }

    /// Notes that a pool is copying items, and when a copy last made progress.
    pub(crate) fn on_copying(&mut self, advanced: Option<Instant>, now: Instant) {
        let (_, last) = self.copying.get_or_insert((now, now));
        *last = advanced.unwrap_or(*last).max(*last);
    }

    /// The time from the beginning of the copying after which it must end.
    pub fn allowed(&self) -> Duration {
        match self.of_operator {
            OFF => STALL_MAX + self.copying.map_or(Duration::ZERO, |(began, last)| last - began),
            limit => limit,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CopyLimit, OFF, STALL_MAX};

    #[test]
    fn only_a_limit_of_the_operator_ends_a_copy_that_makes_progress() {
        let began = servers::clock::now();
        for (limit, after_progress) in [(OFF, STALL_MAX * 11), (STALL_MAX / 2, STALL_MAX / 2)] {
            let mut copy = CopyLimit::new(limit);
            copy.on_copying(None, began);
            copy.on_copying(Some(began + STALL_MAX * 10), began + STALL_MAX * 10);
            // A new attempt has made no progress yet.
            copy.on_copying(None, began + STALL_MAX * 12);
            assert_eq!(copy.allowed(), after_progress);
            copy.on_rest();
            assert_eq!(copy.allowed(), limit.min(STALL_MAX));
        }
    }
}
