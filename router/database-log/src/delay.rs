//! Measures how far the reader is behind the end of the database's log. It uses only the router's clock.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Maximum number of remembered ends of the log. Above it, the newest one grows, which overstates the delay.
const ENDS_MAX: usize = 4096;
/// If the database has not reported the end of its log for this long, the time counts as delay.
const CHECK_OVERDUE: Duration = Duration::from_secs(3);

/// The ends of the log that the reader has not reached yet.
#[derive(Debug, Default)]
pub(crate) struct Delay {
    /// Offsets in the log, each with the time since which it may have existed. Oldest first.
    ends: VecDeque<(u64, Instant)>,
    read: u64,
    /// When the database last reported the end of its log.
    checked: Option<Instant>,
    /// How far the server is behind its primary, if it is a replica.
    replica_lag: Duration,
    /// While that is unknown, the time up to which the router is known to have read the primary's changes.
    unknown_since: Option<Instant>,
}

impl Delay {
    pub(crate) fn log_ends_at(&mut self, offset: u64, now: Instant) {
        let since = self.overdue(now).unwrap_or(now);
        self.checked = Some(now);
        // After a failover, the log of the new server can be shorter.
        self.ends.iter_mut().for_each(|(end, _)| *end = offset.min(*end));
        let is_full = self.ends.len() >= ENDS_MAX;
        match self.ends.back_mut() {
            Some((end, _)) if is_full || *end == offset => *end = offset,
            _ => self.ends.push_back((offset, since)),
        }
        self.read_up_to(self.read);
    }

    /// Begins to read a log whose offsets may be unrelated to the earlier ones. The delay so far lasts until the
    /// reader has reached the next end of the log.
    pub(crate) fn begin_log(&mut self) {
        let since = self.ends.front().map(|(_, since)| *since).or(self.checked);
        self.ends = since.map(|since| (u64::MAX, since)).into_iter().collect();
        self.read = 0;
    }

    /// Records how far the server is behind its primary. `None` means that it is unknown.
    pub(crate) fn replica_lags(&mut self, lag: Option<Duration>, now: Instant) {
        match lag {
            Some(lag) => {
                self.replica_lag = lag;
                self.unknown_since = None;
            }
            None if self.unknown_since.is_some() => {}
            None => self.unknown_since = now.checked_sub(self.at(now)).or(Some(now)),
        }
    }

    /// Counts the time since `read` as delay, until the reader has reached the next end of the log.
    pub(crate) const fn was_last_read_at(&mut self, read: Option<Instant>) {
        self.checked = read;
    }

    pub(crate) fn read_up_to(&mut self, offset: u64) {
        self.read = offset;
        while self.ends.front().is_some_and(|(end, _)| *end <= offset) {
            self.ends.pop_front();
        }
    }

    fn overdue(&self, now: Instant) -> Option<Instant> {
        self.checked.filter(|checked| now >= *checked + CHECK_OVERDUE)
    }

    /// For how long the log may have contained a change that the reader has not read.
    pub(crate) fn at(&self, now: Instant) -> Duration {
        let since = self.ends.front().map(|(_, since)| *since);
        let age = |since: Option<Instant>| {
            since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
        };
        let own = age(since.or_else(|| self.overdue(now)));
        own.saturating_add(self.replica_lag).max(age(self.unknown_since))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use servers::clock;

    use super::Delay;

    #[test]
    fn the_delay_is_the_age_of_the_oldest_end_that_is_not_read() {
        let mut delay = Delay::default();
        let start = clock::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for second in 0..10 {
            delay.log_ends_at(100 + second, at(second));
        }
        assert_eq!(delay.at(at(10)).as_secs(), 10);
        delay.read_up_to(105);
        assert_eq!(delay.at(at(10)).as_secs(), 4);
        delay.read_up_to(109);
        assert_eq!(delay.at(at(10)).as_secs(), 0);
        assert_eq!(delay.at(at(29)).as_secs(), 20, "the database is silent");
        delay.log_ends_at(200, at(29));
        assert_eq!(delay.at(at(29)).as_secs(), 20, "it has changed meanwhile");
        delay.log_ends_at(50, at(30));
        delay.read_up_to(50);
        assert_eq!(delay.at(at(30)).as_secs(), 0, "another server has taken over");
    }

    #[test]
    fn the_offsets_of_a_former_server_do_not_end_the_delay() {
        let mut delay = Delay::default();
        let start = clock::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        delay.log_ends_at(900, at(0));
        delay.read_up_to(900);
        delay.begin_log();
        delay.log_ends_at(50, at(2));
        assert_eq!(delay.at(at(2)).as_secs(), 2);
        delay.read_up_to(50);
        assert_eq!(delay.at(at(2)).as_secs(), 0);
    }

    #[test]
    fn the_delay_includes_that_of_a_replica() {
        let mut delay = Delay::default();
        let start = clock::now();
        for (second, lag, expected) in [
            (100, Some(7), 7),
            (101, None, 7),
            (102, None, 8),
            (103, Some(0), 0),
        ] {
            let now = start + Duration::from_secs(second);
            delay.replica_lags(lag.map(Duration::from_secs), now);
            delay.log_ends_at(0, now);
            assert_eq!(delay.at(now).as_secs(), expected, "{second}");
        }
    }
}
