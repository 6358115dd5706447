//! Batch delay: a busy worker sleeps briefly between iterations, like interrupt coalescing in a network card. More
//! requests then share one write to a server, all parts of a multiget arrive together, and the thread wakes
//! less often.
//!
//! The delay adds latency, so it is limited to `--batch-delay` and to half of the servers' response
//! time. A worker does not wait if it is lightly loaded, already has large batches, or has too few clients to
//! gain anything.

use std::time::Duration;

use servers::clock::Micros;

/// Length of the window over which the worker's load is measured.
const WINDOW_US: u64 = 10_000;
/// To measure its load, a worker times only one in this many event loop iterations.
const TIMED: u64 = 8;
/// The delay for batching requests is at most the servers' response time divided by this number.
const PART_OF_ROUND_TRIP: u64 = 2;
/// A batching delay below this length costs as much as it saves, so the worker skips it.
const WORTH_WAITING_US: u64 = 20;
/// If this many sockets are ready in one event loop iteration, the batch of requests is large enough without
/// a delay.
const PLENTY: usize = 24;
/// The fewest active clients for which a worker delays to batch requests. With fewer, all are waiting for
/// replies, so no request would arrive during the delay.
const CLIENTS_MIN: u32 = 32;
/// The newest response time has a weight of one over this number in the moving average.
const SMOOTHING: u64 = 16;

/// One worker's load measurements, from which it decides on a batch delay.
#[derive(Debug)]
pub(super) struct BatchDelay {
    /// The longest time that the worker may sleep to batch requests.
    limit_us: u64,
    /// The moving average of the servers' response time, in microseconds times [`SMOOTHING`].
    round_trip: u64,
    iterations: u64,
    window_began: Micros,
    /// The worker's estimated busy time in the current measurement window, extrapolated from the loop
    /// iterations that were timed.
    worked_us: u64,
    /// The sequence number of the current measurement window, and how many clients sent requests in it.
    window: u32,
    clients: u32,
    /// Whether the load in the last measurement window was high enough to delay and batch requests.
    pays: bool,
}

impl BatchDelay {
    pub(super) fn new(limit: Duration) -> Self {
        Self {
            limit_us: u64::try_from(limit.as_micros()).unwrap_or(u64::MAX),
            round_trip: 0,
            iterations: 0,
            window_began: Micros(0),
            worked_us: 0,
            window: 1,
            clients: 0,
            pays: false,
        }
    }

    /// Records a server's response time.
    pub(super) fn answered(&mut self, round_trip_us: u64) {
        self.round_trip = self.round_trip - self.round_trip / SMOOTHING + round_trip_us;
    }

    /// Counts a client as active in the current load measurement window. `seen` is the last window in which
    /// the client was counted.
    pub(super) fn sent(&mut self, seen: &mut u32) {
        if *seen != self.window {
            *seen = self.window;
            self.clients += 1;
        }
    }

    /// Counts an event loop iteration, and returns whether the worker should measure its duration.
    pub(super) fn should_time_iteration(&mut self) -> bool {
        self.iterations += 1;
        self.iterations.is_multiple_of(TIMED)
    }

    /// Returns how long the worker should sleep to batch requests, after a loop iteration that handled
    /// `sockets` sockets. `ended` is the iteration's end time, given only if [`Self::should_time_iteration`]
    /// returned true.
    pub(super) fn after_iteration(
        &mut self,
        sockets: usize,
        began: Micros,
        ended: Option<Micros>,
    ) -> Option<Duration> {
        if let Some(ended) = ended {
            self.end_trial(began, ended);
        }
        if !self.pays || sockets == 0 || sockets >= PLENTY {
            return None;
        }
        let wait_us = self.wait_us();
        (wait_us >= WORTH_WAITING_US).then(|| Duration::from_micros(wait_us))
    }

    fn wait_us(&self) -> u64 {
        (self.round_trip / SMOOTHING / PART_OF_ROUND_TRIP).min(self.limit_us)
    }

    fn end_trial(&mut self, began: Micros, ended: Micros) {
        self.worked_us += TIMED * ended.0.saturating_sub(began.0);
        let window_us = ended.0.saturating_sub(self.window_began.0);
        if window_us < WINDOW_US {
            return;
        }
        // The batching delay itself lowers the measured load. Once the delay is on, it therefore stays on
        // down to a lower load.
        let enough_us = if self.pays { window_us / 3 } else { window_us / 2 };
        self.pays = self.worked_us > enough_us && self.clients >= CLIENTS_MIN;
        self.window_began = ended;
        self.window = self.window.wrapping_add(1);
        self.worked_us = 0;
        self.clients = 0;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{BatchDelay, Micros, PLENTY};

    const MANY: usize = 50;

    /// A simulated worker with given busy and idle times per iteration, client count and server response time.
    struct Bench {
        batch_delay: BatchDelay,
        now: Micros,
    }

    impl Bench {
        fn new(limit_us: u64) -> Self {
            Self {
                batch_delay: BatchDelay::new(Duration::from_micros(limit_us)),
                now: Micros(0),
            }
        }

        fn settled(mut self, (work_us, idle_us): (u64, u64), clients: usize, round_trip_us: u64) -> Self {
            let mut clients = vec![0; clients];
            for iteration in 0..2_000 {
                let began = Micros(self.now.0 + idle_us);
                self.now = Micros(began.0 + work_us);
                let client = iteration % clients.len();
                self.batch_delay.sent(&mut clients[client]);
                self.batch_delay.answered(round_trip_us);
                let ended = self.batch_delay.should_time_iteration().then_some(self.now);
                self.batch_delay.after_iteration(2, began, ended);
            }
            self
        }

        fn next(&mut self, sockets: usize) -> Option<u64> {
            let wait = self.batch_delay.after_iteration(sockets, self.now, None)?;
            u64::try_from(wait.as_micros()).ok()
        }
    }

    #[test]
    fn a_busy_worker_waits_for_half_of_what_its_servers_take() {
        let wait = Bench::new(100).settled((30, 10), MANY, 100).next(1).unwrap();
        assert!((45..=50).contains(&wait), "{wait}");
    }

    #[test]
    fn the_delay_never_exceeds_its_limit() {
        assert_eq!(Bench::new(100).settled((30, 10), MANY, 20_000).next(1), Some(100));
        assert_eq!(Bench::new(0).settled((30, 10), MANY, 20_000).next(1), None);
    }

    #[test]
    fn no_delay_when_lightly_loaded() {
        assert_eq!(Bench::new(100).settled((10, 30), MANY, 400).next(1), None);
    }

    #[test]
    fn no_delay_when_servers_reply_quickly() {
        assert_eq!(Bench::new(100).settled((30, 10), MANY, 30).next(1), None);
    }

    #[test]
    fn no_delay_with_few_clients() {
        assert_eq!(Bench::new(100).settled((30, 10), 16, 400).next(1), None);
    }

    #[test]
    fn no_delay_with_many_or_no_ready_sockets() {
        let mut bench = Bench::new(100).settled((30, 10), MANY, 400);
        assert_eq!(bench.next(PLENTY), None);
        assert_eq!(bench.next(0), None);
        assert_eq!(bench.next(PLENTY - 1), Some(100));
    }

    #[test]
    fn the_delay_stays_on_until_the_load_falls_below_a_third() {
        let mut bench = Bench::new(100)
            .settled((30, 10), MANY, 400)
            .settled((20, 30), MANY, 400);
        assert!(bench.next(1).is_some());
        assert_eq!(bench.settled((10, 40), MANY, 400).next(1), None);
    }
}
