//! How long a server takes to reply, as all workers of a router measure it. This module reads no clock.

use parking_lot::Mutex;

/// The latest samples. Times are the microseconds of the process.
#[derive(Debug, Default)]
pub struct ReplyTimes(Mutex<Samples>);

#[derive(Debug, Default)]
struct Samples {
    /// The round trips of two requests that did not overlap, so that one stall lengthens only one of them.
    took_us: [u64; 2],
    newest_at_us: u64,
    replied_at_us: u64,
}

impl ReplyTimes {
    /// Notes a reply that has taken `took_us`.
    pub fn note(&self, took_us: u64, now_us: u64) {
        let mut samples = self.0.lock();
        samples.replied_at_us = now_us;
        if samples.newest_at_us + took_us <= now_us {
            samples.took_us = [samples.took_us[1], took_us];
            samples.newest_at_us = now_us;
        }
    }

    /// The usual round-trip time.
    pub fn usual_us(&self) -> u64 {
        let [earlier, newest] = self.0.lock().took_us;
        earlier.min(newest)
    }

    /// When a worker last noted a reply.
    pub fn replied_at_us(&self) -> u64 {
        self.0.lock().replied_at_us
    }
}

#[test]
fn a_stall_leaves_the_usual_round_trip_and_a_slow_server_changes_it() {
    let times = ReplyTimes::default();
    times.note(100, 1000);
    // All requests that have waited for one stall overlap.
    (0..10).for_each(|number| times.note(900_000 - 50_000 * number, 1_000_000 + number));
    assert_eq!((times.usual_us(), times.replied_at_us()), (100, 1_000_009));
    times.note(600_000, 2_000_000);
    assert_eq!(times.usual_us(), 600_000);
}
