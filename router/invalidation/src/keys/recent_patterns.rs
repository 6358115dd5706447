//! The last deletes by pattern of all routers, until the router's page has marked them.

use std::time::Instant;

use crate::keys::scope::Pattern;

/// The most deletes that are kept.
const DELETES_MAX: usize = 32;

/// Different deletes by pattern, each with the last time at which it was recorded for a server.
#[derive(Debug, Default)]
pub(crate) struct RecentPatterns(Vec<(Vec<Pattern>, Instant)>);

impl RecentPatterns {
    pub(crate) fn note(&mut self, patterns: &[Pattern], now: Instant) {
        self.0.retain(|(known, _)| known != patterns);
        if self.0.len() == DELETES_MAX {
            self.0.remove(0);
        }
        self.0.push((patterns.to_vec(), now));
    }

    pub(crate) fn take(&mut self) -> Vec<(Vec<Pattern>, Instant)> {
        std::mem::take(&mut self.0)
    }
}
