//! Decides whether a running server keeps refusing its pending deletes. This module does no I/O.

use std::time::{Duration, Instant};

/// Refusals count as lasting after this many attempts in a row, which together take this long.
const ATTEMPTS: u32 = 3;
const LASTING: Duration = Duration::from_secs(2);
/// The longest text that is kept of a server's answer, in characters.
const WHY_LEN_MAX: usize = 300;

/// The failed attempts in a row of one task, each on a connection that the server had accepted.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// Their number, and the time of the first.
    run: Option<(u32, Instant)>,
    lasting: Option<String>,
}

impl Refusals {
    /// Notes a failed attempt. Returns whether the refusals have just begun to count as lasting.
    pub(crate) fn note(&mut self, why: &str, now: Instant) -> bool {
        let (attempts, since) = self.run.get_or_insert((0, now));
        *attempts = attempts.saturating_add(1);
        let kept = || why.chars().take(WHY_LEN_MAX).collect();
        *attempts >= ATTEMPTS && *since + LASTING <= now && self.lasting.replace(kept()).is_none()
    }

    /// Why the last attempt failed, if the refusals last.
    pub(crate) fn lasting(&self) -> Option<&str> {
        self.lasting.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_reported_once_when_they_are_many_and_old() {
        let reported_at = |millis: &[u64]| {
            let mut refusals = Refusals::default();
            let start = servers::clock::now();
            let is_news = |at: &u64| refusals.note(&"x".repeat(9999), start + Duration::from_millis(*at));
            let news = Vec::from_iter(millis.iter().copied().filter(is_news));
            assert_eq!(
                refusals.lasting().map(str::len),
                news.first().map(|_| WHY_LEN_MAX)
            );
            news
        };
        assert_eq!(reported_at(&[0, 20, 60, 140, 1900]), [0; 0]);
        assert_eq!(reported_at(&[0, 9000]), [0; 0]);
        assert_eq!(reported_at(&[0, 20, 60, 2000, 2400]), [2000]);
    }
}
