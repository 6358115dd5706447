//! Simulates the database behind the cache, with one queue, a capacity and a service time. Under overload,
//! replies are late. A read that the client has timed out on stays in the queue and still uses capacity.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::time::Duration;

use rand::RngExt;

use super::io_driver::nanos;
use super::other_keys::{Limits, SiteQueue};
use crate::scenario::{Backend, Latency, Time};
use crate::workload::arrival::Nanos;
use crate::workload::seed::Random;
use crate::workload::sizes::{self, Distribution};

/// The result of a backing store read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answer {
    Found,
    /// The read timed out.
    GaveUp,
    /// The read failed, or was rejected because the queue was full.
    Failed,
}

/// A simulated backing store. `T` identifies the caller of a read.
#[derive(Debug)]
pub(crate) struct BackingStore<T> {
    /// Minimum nanoseconds between the starts of two reads. 0 means unlimited capacity.
    gap: f64,
    latency: Distribution,
    queue_max: u64,
    timeout: Nanos,
    fail: f64,
    random: Random,
    /// The earliest time at which the backing store can start another read. The further it is in the future,
    /// the longer the queue.
    free_at: f64,
    /// Results of pending reads, ordered by completion time.
    answers: BinaryHeap<Reverse<Coming<T>>>,
    asked: u64,
    /// `None` unless the reads are those of a sample.
    pub(super) site: Option<SiteQueue>,
    /// Each capacity, after the second from which it holds. 0 is no limit.
    pub(super) capacities: Vec<(f64, f64)>,
    /// Whether a read has found the queue full, or has timed out because of its wait.
    pub(super) was_overloaded: bool,
    /// Whether reads could fail at random, and whether one did.
    may_fail: bool,
    has_failed: bool,
}

#[derive(Debug)]
struct Coming<T> {
    at: Nanos,
    number: u64,
    answer: Answer,
    asker: T,
}

impl<T> Ord for Coming<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}

impl<T> PartialOrd for Coming<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> PartialEq for Coming<T> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T> Eq for Coming<T> {}

impl<T> BackingStore<T> {
    #[must_use]
    pub(crate) fn new(spec: &Backend, random: Random) -> Self {
        Self {
            gap: gap(spec.capacity),
            latency: spec.latency.0.clone(),
            queue_max: spec.queue,
            timeout: nanos(spec.timeout.0),
            fail: spec.fail,
            random,
            free_at: 0.0,
            answers: BinaryHeap::new(),
            asked: 0,
            site: None,
            capacities: vec![(0.0, spec.capacity)],
            was_overloaded: false,
            may_fail: spec.fail > 0.0,
            has_failed: false,
        }
    }

    /// The settings as events have left them.
    pub(super) fn spec(&self) -> Backend {
        Backend {
            capacity: self.capacity().unwrap_or(0.0),
            latency: Latency(self.latency.clone()),
            queue: self.queue_max,
            timeout: Time(Duration::from_nanos(self.timeout)),
            fail: self.fail,
        }
    }

    /// Changes the capacity, service time or failure rate for reads that arrive from `now` on.
    pub(crate) fn change(
        &mut self,
        now: Nanos,
        capacity: Option<f64>,
        latency: Option<&Distribution>,
        fail: Option<f64>,
    ) {
        if let Some(capacity) = capacity {
            let waiting = self.queue(now);
            let limits = self.limits();
            self.site.iter_mut().for_each(|site| site.end_period(now, limits));
            self.capacities.push((now as f64 / 1e9, capacity));
            self.gap = gap(capacity);
            self.free_at = now as f64 + waiting as f64 * self.gap;
        }
        if let Some(latency) = latency {
            self.latency.clone_from(latency);
        }
        self.fail = fail.unwrap_or(self.fail);
        self.may_fail |= self.fail > 0.0;
    }

    /// `None` if the capacity is unlimited.
    pub(super) fn limits(&self) -> Option<Limits> {
        let queue = match self.queue_max {
            0 => f64::INFINITY,
            most => most as f64,
        };
        (self.gap > 0.0).then(|| Limits {
            gap: self.gap,
            queue,
            harm: queue.min(self.timeout as f64 / self.gap),
        })
    }

    /// Whether reads fail at random, and none of those so far happened to.
    pub(super) fn hides_failures(&self) -> bool {
        self.may_fail && !self.has_failed
    }

    /// Queues a read that arrives at `now`, and schedules its result.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "floats saturate; times are positive"
    )]
    pub(crate) fn ask(&mut self, now: Nanos, asker: T) {
        self.asked += 1;
        if let (Some(limits), Some(site)) = (self.limits(), &mut self.site) {
            self.free_at = now as f64 + site.arrive(now, limits) * self.gap;
        }
        let deadline = now.saturating_add(self.timeout);
        let (at, answer) = if self.queue_max > 0 && self.queue(now) >= self.queue_max {
            self.was_overloaded = true;
            (now, Answer::Failed)
        } else {
            let start = self.free_at.max(now as f64);
            self.free_at = start + self.gap;
            let service = sizes::draw(&self.latency, &mut self.random).max(0.0) * 1e9;
            match (start + service).ceil() as Nanos {
                done if done > deadline => {
                    self.was_overloaded |= start - now as f64 > service;
                    (deadline, Answer::GaveUp)
                }
                done if self.fail > 0.0 && self.random.random_bool(self.fail) => {
                    self.has_failed = true;
                    (done, Answer::Failed)
                }
                done => (done, Answer::Found),
            }
        };
        self.answers.push(Reverse(Coming {
            at,
            number: self.asked,
            answer,
            asker,
        }));
    }

    /// Removes and returns the next read that has completed by `now`.
    pub(crate) fn answered(&mut self, now: Nanos) -> Option<(T, Answer)> {
        self.next_at().filter(|at| *at <= now)?;
        self.answers
            .pop()
            .map(|Reverse(coming)| (coming.asker, coming.answer))
    }

    /// Returns the time at which the next read completes.
    #[must_use]
    pub(crate) fn next_at(&self) -> Option<Nanos> {
        self.answers.peek().map(|Reverse(coming)| coming.at)
    }

    /// Returns the number of reads waiting in the queue.
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a queue, saturating"
    )]
    pub(crate) fn queue(&self, now: Nanos) -> u64 {
        if self.gap > 0.0 {
            ((self.free_at - now as f64) / self.gap).max(0.0) as u64
        } else {
            0
        }
    }

    /// Returns the store's capacity in reads per second, or `None` if it is unlimited.
    #[must_use]
    pub(crate) fn capacity(&self) -> Option<f64> {
        (self.gap > 0.0).then(|| 1e9 / self.gap)
    }
}

/// Converts reads per second to nanoseconds between reads. 0 means unlimited.
fn gap(capacity: f64) -> f64 {
    if capacity > 0.0 { 1e9 / capacity } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Answer, BackingStore};
    use crate::scenario::{Backend, Latency, Time};
    use crate::workload::seed::stream;
    use crate::workload::sizes::Distribution;

    const MS: u64 = 1_000_000;

    fn store(capacity: f64, queue: u64) -> BackingStore<u64> {
        let spec = Backend {
            capacity,
            latency: Latency(Distribution::Fixed(0.005)),
            queue,
            timeout: Time(Duration::from_millis(100)),
            fail: 0.0,
        };
        BackingStore::new(&spec, stream(1, "backing store", 0))
    }

    fn all(store: &mut BackingStore<u64>) -> Vec<(u64, u64, Answer)> {
        std::iter::from_fn(|| {
            let at = store.next_at()?;
            let (asker, answer) = store.answered(at)?;
            Some((at / MS, asker, answer))
        })
        .collect()
    }

    #[test]
    fn reads_beyond_capacity_queue_and_then_time_out() {
        let mut store = store(100.0, 0);
        (0..20).for_each(|asker| store.ask(0, asker));
        assert_eq!(store.queue(0), 20);
        let answers = all(&mut store);
        assert_eq!(answers[1], (15, 1, Answer::Found));
        let in_vain = answers.iter().filter(|answer| answer.2 == Answer::GaveUp).count();
        assert_eq!(in_vain, 10, "who would wait for longer than 100 ms: {answers:?}");
        // Reads that have timed out still use capacity.
        store.ask(100 * MS, 99);
        assert_eq!(all(&mut store), [(200, 99, Answer::GaveUp)]);
    }

    #[test]
    fn a_full_queue_refuses_and_a_larger_capacity_empties_it() {
        let mut store = store(100.0, 5);
        (0..8).for_each(|asker| store.ask(0, asker));
        let refused = all(&mut store)
            .iter()
            .filter(|answer| answer.2 == Answer::Failed)
            .count();
        assert_eq!(refused, 3);
        store.change(0, Some(1_000.0), None, None);
        assert_eq!((store.queue(0), store.queue(4 * MS)), (5, 1));
    }
}
