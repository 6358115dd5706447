//! Decides from pings whether a server with replicas is so slow or unsteady that writes should go on without it. This
//! module does no I/O.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A server is slow after this many late pings in a row, which together take this long.
const LATE_PINGS: u32 = 3;
const LATE_FOR: Duration = Duration::from_secs(1);
/// A late ping that takes this long counts as an outage, like one without an answer.
const STALL: Duration = Duration::from_millis(200);
/// A server is unsteady after this many separate outages within [`REMEMBERED_FOR`].
const OUTAGES: usize = 3;
pub(crate) const REMEMBERED_FOR: Duration = Duration::from_secs(30);
/// How long a server must answer well before it is used again. The time doubles when it soon fails again.
const PROBATION_MIN: Duration = Duration::from_secs(5);
const PROBATION_MAX: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ping {
    Quick,
    Late(Duration),
    Unanswered,
}

impl Ping {
    /// `took` is `None` without an answer. Up to `limit` is usual for this server.
    pub(crate) fn of(took: Option<Duration>, limit: Duration) -> Self {
        match took {
            Some(took) if took <= limit => Self::Quick,
            Some(took) => Self::Late(took),
            None => Self::Unanswered,
        }
    }

    fn is_outage(self) -> bool {
        matches!(self, Self::Late(took) if took >= STALL) || self == Self::Unanswered
    }
}

/// How one server has answered its pings.
#[derive(Debug, Default)]
pub(crate) struct Conduct {
    /// The number of late pings in a row, and when the first one was sent.
    late: Option<(u32, Instant)>,
    /// When the latest outages began.
    outages: VecDeque<Instant>,
    is_out: bool,
    /// When the server last did badly, and how long it must do well from then on.
    probation: Option<(Instant, Duration)>,
}

impl Conduct {
    /// Notes a ping while all other servers were quick. Returns whether the server should be set aside.
    pub(crate) fn note(&mut self, ping: Ping, now: Instant) -> bool {
        self.late = match (ping, self.late) {
            (Ping::Late(_), Some((count, since))) => Some((count.saturating_add(1), since)),
            (Ping::Late(took), None) => Some((1, now.checked_sub(took).unwrap_or(now))),
            _ => None,
        };
        self.outages.retain(|began| now < *began + REMEMBERED_FOR);
        let is_new_outage = !std::mem::replace(&mut self.is_out, ping.is_outage()) && self.is_out;
        self.outages.extend(is_new_outage.then_some(now));
        let is_slow = |(count, since): (u32, Instant)| count >= LATE_PINGS && since + LATE_FOR <= now;
        self.late.is_some_and(is_slow) || is_new_outage && self.outages.len() >= OUTAGES
    }

    /// Resets the count of late pings in a row. The router does that when other servers were late too, and when it
    /// stops pinging.
    pub(crate) const fn excuse(&mut self) {
        self.late = None;
    }

    /// Whether the last ping had no answer, or a very late one.
    pub(crate) const fn is_out(&self) -> bool {
        self.is_out
    }

    pub(crate) fn begin_probation(&mut self, now: Instant) {
        let again = self
            .probation
            .filter(|(bad, time)| now < *bad + *time + REMEMBERED_FOR);
        let time = again.map_or(PROBATION_MIN, |(_, time)| (time * 2).min(PROBATION_MAX));
        self.probation = Some((now, time));
    }

    /// Notes a ping of a server that is set aside. Returns whether it has done well for long enough.
    pub(crate) fn has_recovered(&mut self, ping: Ping, now: Instant) -> bool {
        self.note(ping, now);
        let is_bad = self.is_out || self.late.is_some_and(|(count, _)| count >= LATE_PINGS);
        let Some((bad, time)) = &mut self.probation else {
            return true;
        };
        if is_bad {
            *bad = now;
        }
        *bad + *time <= now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pings every 100 ms: `.` is quick, `l` takes 30 ms, `s` 400 ms, and `x` has no answer. Returns the time of the
    /// first ping that `verdict` accepts.
    fn first(
        conduct: &mut Conduct,
        start: Instant,
        pings: &str,
        verdict: fn(&mut Conduct, Ping, Instant) -> bool,
    ) -> Option<u64> {
        let mut millis = 0;
        pings.chars().find_map(|letter| {
            let took = match letter {
                '.' => Some(1),
                'l' => Some(30),
                's' => Some(400),
                _ => None,
            };
            millis += took.unwrap_or(0).max(100);
            let ping = Ping::of(took.map(Duration::from_millis), Duration::from_millis(5));
            verdict(conduct, ping, start + Duration::from_millis(millis)).then_some(millis)
        })
    }

    fn set_aside_after(pings: &str) -> Option<u64> {
        first(
            &mut Conduct::default(),
            servers::clock::now(),
            pings,
            Conduct::note,
        )
    }

    #[test]
    fn a_server_is_set_aside_after_a_second_of_late_answers_or_three_outages() {
        assert_eq!(set_aside_after(&"l".repeat(20)), Some(1100));
        assert_eq!(set_aside_after("sssss"), Some(1200));
        assert_eq!(set_aside_after("xx..s..xx.."), Some(1100));
    }

    #[test]
    fn hiccups_and_single_outages_are_forgiven() {
        assert_eq!(set_aside_after(&"llll.".repeat(100)), None);
        assert_eq!(set_aside_after(&format!("{}s....", "x".repeat(100))), None);
        assert_eq!(set_aside_after(&format!("xx{}", ".".repeat(160)).repeat(5)), None);
    }

    #[test]
    fn a_server_returns_after_its_probation_which_grows_when_it_fails_again() {
        let mut conduct = Conduct::default();
        let mut now = servers::clock::now();
        let pings = format!("lllll.x{}", "ll.".repeat(100));
        for probation in [5000, 10_000, 20_000, 20_000] {
            conduct.begin_probation(now);
            let returns = first(&mut conduct, now, &pings, Conduct::has_recovered);
            assert_eq!(returns, Some(700 + probation));
            now += Duration::from_millis(700 + probation);
        }
    }
}
