//! Decides in which rounds the dashboard visits the servers. This module does no I/O.
//!
//! It pauses as long as the observer would. News ends the pause, so events stay prompt.

use control::observer::pause_seconds;

/// The misses of a round are news if they exceed twice their recent peak by this many.
const JUMP_MIN: u64 = 10;
/// In each round, the peak falls by this part.
const PEAK_FALL_PART: u64 = 32;

/// What the router knows at the start of a round.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outlook {
    /// The time since the last round, and its misses.
    pub seconds: u64,
    pub misses: u64,
    pub routers: u64,
    /// Whether this router or another one may have requests.
    pub is_active: bool,
    pub has_news: bool,
}

#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// `None` before the first visit.
    paused_seconds: Option<u64>,
    peak_misses: u64,
}

impl Schedule {
    /// Whether this round visits the servers.
    pub(super) fn visits(&mut self, outlook: Outlook) -> bool {
        let pause = pause_seconds(outlook.routers, outlook.is_active);
        let has_jumped = outlook.misses >= 2 * self.peak_misses + JUMP_MIN;
        self.peak_misses = (self.peak_misses - self.peak_misses.div_ceil(PEAK_FALL_PART)).max(outlook.misses);
        let goes_on = (self.paused_seconds.map(|paused| paused + outlook.seconds))
            .filter(|paused| *paused < pause && !has_jumped && !outlook.has_news);
        self.paused_seconds = goes_on.or(Some(0));
        goes_on.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::{Outlook, Schedule};

    const FLEET: Outlook = Outlook {
        seconds: 1,
        misses: 100,
        routers: 30,
        is_active: true,
        has_news: false,
    };

    fn visits_in_a_minute(outlook: Outlook) -> usize {
        let mut schedule = Schedule::default();
        (0..60).filter(|_| schedule.visits(outlook)).count()
    }

    #[test]
    fn more_routers_visit_less_often() {
        let visits = [1, 3, 4, 10, 30, 100].map(|routers| visits_in_a_minute(Outlook { routers, ..FLEET }));
        assert_eq!(visits, [60, 60, 30, 12, 6, 6]);
    }

    #[test]
    fn news_or_a_jump_of_the_misses_ends_a_pause() {
        let mut schedule = Schedule::default();
        let rounds = [
            (100, false),
            (150, false),
            (400, false),
            (400, false),
            (400, true),
        ];
        let visits = rounds.map(|(misses, has_news)| {
            schedule.visits(Outlook {
                misses,
                has_news,
                ..FLEET
            })
        });
        assert_eq!(visits, [true, false, true, false, true]);
    }
}
