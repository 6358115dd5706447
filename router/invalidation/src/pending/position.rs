//! Shows whether a state directory has gone back in time, as after a restore from a backup. This module does no I/O.
//!
//! A router that blocks a whole server does not announce the keys, so only its directory has them. It therefore saves a
//! number behind its new pending deletes, and announces the number once it is on the disk. A successor that finds a
//! lower number lacks deletes. No crash can cause that, because the disk has each number before any other router does.

use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(crate) struct Position {
    /// The number that the directory had at the start.
    pub found: u64,
    /// The number that the next write saves.
    pub latest: u64,
    /// The number that is on the disk.
    pub saved: u64,
    /// How many pending deletes this process had added at the last advance, and when that was.
    covered: u64,
    advanced_at: Option<Instant>,
}

impl Position {
    pub(crate) fn of_directory(found: u64) -> Self {
        Self {
            found,
            latest: found,
            saved: found,
            ..Self::default()
        }
    }

    /// Takes the next number, if deletes were `enqueued` since the last one, and that is older than `pause`. Returns
    /// whether it must be saved.
    pub(crate) fn advance(&mut self, enqueued: u64, pause: Duration, now: Instant) -> bool {
        let is_due = self.covered < enqueued && self.advanced_at.is_none_or(|at| at + pause <= now);
        if is_due {
            self.latest = self.latest.saturating_add(1);
            self.covered = enqueued;
            self.advanced_at = Some(now);
        }
        is_due
    }
}
