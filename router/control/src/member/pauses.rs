//! Detects pauses of this process, so that their time does not count as silence of the other members.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use servers::clock;

use crate::shared::Shared;

const TICK: Duration = Duration::from_millis(500);
const GAP_MAX: Duration = Duration::from_millis(1200);

/// The end of the last pause, and the last tick.
pub(super) struct Pauses(Mutex<(Instant, Instant)>);

impl Pauses {
    pub(super) fn new() -> Self {
        Self(Mutex::new((clock::now(), clock::now())))
    }

    /// Since when the process has run without a pause.
    pub(super) fn awake_since(&self) -> Instant {
        let now = clock::now();
        let (since, ticked) = &mut *self.0.lock();
        if *ticked + GAP_MAX < now {
            *since = now;
        }
        *ticked = now;
        *since
    }

    pub(super) async fn watch(&self, shared: &Shared) -> Infallible {
        loop {
            self.awake_since();
            shared.next_beat(TICK).await;
        }
    }
}
