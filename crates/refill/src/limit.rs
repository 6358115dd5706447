//! An adaptive limit for concurrent database reads.
//!
//! This is the Vegas limit of Netflix's concurrency-limits: response time above the unloaded response time is
//! queueing time. The limit grows while the queue is short, and shrinks while it is long. We changed two
//! things:
//!
//! - The queue is measured in time instead of requests. All routers in front of one database see the same
//!   queue, so the sum of their limits does not depend on their number.
//! - The limit shrinks by a share of itself and grows by a fixed step. Several routers then arrive at equal
//!   limits (Chiu and Jain, 1989).

use super::Micros;

/// The initial limit of concurrent database reads. An underused limit decays back to this value.
const INITIAL: f64 = 10.0;
const LIMIT_MAX: f64 = 10_000.0;
/// The minimum limit. With fewer concurrent reads, measuring the database would take too long.
const LIMIT_MIN: f64 = 4.0;
/// The target for the time that reads spend in the database's queue. It keeps the database busy without a
/// delay that clients notice.
const QUEUE_TARGET_US: f64 = 50_000.0;
/// Above this queueing time, the limit is cut at once to what the database can handle.
const QUEUE_LONG_US: f64 = 2.0 * QUEUE_TARGET_US;
/// The minimum number of database responses between two changes of the concurrency limit.
const RESPONSES_MIN: f64 = 8.0;
/// How slowly the estimate of the database's response time without a queue follows measurements under light
/// load, as a time constant.
const FOLLOW_US: f64 = 10_000_000.0;
/// How often the database's unloaded response time is measured while clients wait. It is measured sooner if
/// the database's queue is long.
const DRAIN_EVERY: Micros = 5_000_000;
const DRAIN_SOON: Micros = 1_000_000;
/// The limit on concurrent reads must be reached for this long before it is lowered briefly, to measure the
/// database's response time without a queue.
const DRAIN_AFTER: Micros = 2_000_000;
/// While the database's queue is drained for a measurement: the fraction of the concurrency limit that applies,
/// the responses needed, and the maximum duration beyond that many response times.
const DRAIN_SHARE: f64 = 0.25;
const DRAIN_RESPONSES: f64 = 4.0;
const DRAIN_MAX: Micros = 1_000_000;

/// Derives the limit of concurrent database reads from the database's response times.
#[derive(Debug, Clone)]
pub struct Limit {
    limit: f64,
    /// The database's response time when it has no queue, in microseconds.
    unloaded_us: Option<f64>,
    /// Moving average of the response time, in microseconds.
    recent_us: Option<f64>,
    responses: Responses,
    drain: Option<Drain>,
    drain_at: Micros,
    /// The database's last mean response time and its margin of error, in microseconds.
    measured_us: Option<(f64, f64)>,
    /// Since when the concurrent database reads have been at their limit.
    reached_since: Option<Micros>,
    is_overloaded: bool,
    /// The concurrency limit before it was reduced because the database's queue was long.
    uncut: Option<f64>,
}

/// Response time statistics of the database reads that began at `since` or later.
#[derive(Debug, Clone, Copy, Default)]
struct Responses {
    since: Micros,
    count: f64,
    sum_us: f64,
    squares: f64,
    in_flight_max: usize,
}

/// A short period with a low limit, which empties the database's queue to measure the unloaded response time.
#[derive(Debug, Clone, Copy)]
struct Drain {
    until: Micros,
    limit_before: f64,
    before_us: f64,
}

impl Default for Limit {
    fn default() -> Self {
        Self {
            limit: INITIAL,
            unloaded_us: None,
            recent_us: None,
            responses: Responses::default(),
            drain: None,
            drain_at: 0,
            measured_us: None,
            reached_since: None,
            is_overloaded: false,
            uncut: None,
        }
    }
}

impl Responses {
    fn mean_us(&self) -> f64 {
        self.sum_us / self.count
    }

    /// Returns the margin of error of the mean response time, which is two standard errors.
    fn chance_us(&self) -> f64 {
        let mean = self.mean_us();
        2.0 * ((self.squares / self.count - mean * mean).max(0.0) / self.count).sqrt()
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "times and limits are positive, and far below the largest number"
)]
impl Limit {
    /// Creates the limit for a database whose answers take `took_us` instead of `unloaded_us`. It starts with
    /// the reads that keep the database busy at its present rate, and soon measures the unloaded time again.
    pub(super) fn for_queue(now: Micros, answers_per_us: f64, unloaded_us: f64, took_us: f64) -> Self {
        let reads = |time_us: f64| (answers_per_us * time_us).clamp(LIMIT_MIN, LIMIT_MAX);
        let mut limit = Self {
            limit: reads(unloaded_us + QUEUE_TARGET_US),
            unloaded_us: Some(unloaded_us),
            recent_us: Some(took_us),
            drain_at: now,
            measured_us: Some((took_us, 0.0)),
            is_overloaded: true,
            uncut: Some(reads(took_us)),
            ..Self::default()
        };
        limit.begin(now);
        limit
    }

    /// Returns how many database reads may be in progress at the same time. The limit is at least 1.
    #[must_use]
    pub fn get(&self) -> usize {
        self.limit as usize
    }

    /// Returns the database's recent response time in microseconds, if it is known.
    #[must_use]
    pub fn response_time_us(&self) -> Option<f64> {
        self.recent_us
    }

    /// Whether the database is saturated, so that more concurrent reads would only lengthen its queue.
    #[must_use]
    pub fn is_overloaded(&self) -> bool {
        self.is_overloaded
    }

    /// Records that a database read that began at `began` finished at `now`, while `in_flight` reads were in
    /// progress.
    pub fn answered(&mut self, began: Micros, now: Micros, in_flight: usize) {
        let took_us = now.saturating_sub(began) as f64;
        let recent_us = self.recent_us.get_or_insert(took_us);
        *recent_us += (took_us - *recent_us) / RESPONSES_MIN;
        let recent_us = *recent_us;
        let responses = &mut self.responses;
        responses.in_flight_max = responses.in_flight_max.max(in_flight);
        // Ignore database reads that began before the concurrency limit last changed.
        if began >= responses.since {
            responses.count += 1.0;
            responses.sum_us += took_us;
            responses.squares += took_us * took_us;
        }
        let count = responses.count;
        // Sample for at least three mean response times, because the first responses are the fastest ones.
        let is_long_enough = now.saturating_sub(responses.since) as f64 * count >= 3.0 * responses.sum_us;
        if let Some(drain) = self.drain {
            if count >= DRAIN_RESPONSES && is_long_enough || now >= drain.until {
                self.end_drain(now, drain);
            }
        } else if now >= self.drain_at
            && (self.uncut.is_some() || self.reached_since.is_some_and(|since| now >= since + DRAIN_AFTER))
        {
            self.drain = Some(Drain {
                until: now + (DRAIN_RESPONSES * recent_us) as Micros + DRAIN_MAX,
                limit_before: self.limit,
                before_us: self
                    .measured_us
                    .map_or(recent_us, |(mean_us, chance_us)| mean_us - chance_us),
            });
            self.limit = (self.limit * DRAIN_SHARE).max(LIMIT_MIN);
            // Start measuring only after the reads that are already queued have finished.
            self.begin(now + recent_us as Micros);
        } else if count >= self.limit.max(RESPONSES_MIN) && is_long_enough {
            self.adapt(now);
        }
    }

    /// Records that a database read is still unanswered after the time `waited`. This raises the response
    /// time estimate.
    pub(crate) fn not_answered(&mut self, waited: Micros) {
        if let Some(recent_us) = &mut self.recent_us {
            *recent_us += (2.0 * waited as f64 - *recent_us) / RESPONSES_MIN;
        }
    }

    /// Halves the limit, because clients are waiting and no read has finished for a long time.
    pub fn unanswered(&mut self, now: Micros) {
        self.limit = (self.limit / 2.0).max(1.0);
        self.is_overloaded = true;
        self.begin(now);
    }

    fn begin(&mut self, since: Micros) {
        self.responses = Responses {
            since,
            ..Responses::default()
        };
    }

    /// Ends the period with a low limit, and records the database's response time without a queue. If the
    /// queue was long before, lowers the limit to shorten it.
    fn end_drain(&mut self, now: Micros, drain: Drain) {
        self.drain = None;
        self.drain_at = (now + 1).next_multiple_of(DRAIN_EVERY);
        self.limit = drain.limit_before;
        let uncut = self.uncut.take();
        if self.responses.count > 0.0 {
            let unloaded_us = self.responses.mean_us();
            self.unloaded_us = Some(unloaded_us);
            let factor =
                (unloaded_us + self.responses.chance_us() + QUEUE_TARGET_US) / drain.before_us.max(1.0);
            self.is_overloaded = factor < 1.0;
            if factor < 1.0 {
                self.limit = (self.limit * factor).max(LIMIT_MIN);
            } else if let Some(uncut) = uncut {
                // The database is slow but not overloaded, so restore the concurrency limit from before it
                // was cut.
                self.limit = self.limit.max(uncut);
            }
        }
        self.begin(now);
    }

    fn adapt(&mut self, now: Micros) {
        let responses = self.responses;
        self.begin(now);
        let is_reached = responses.in_flight_max >= self.get();
        self.reached_since = if is_reached {
            self.reached_since.or(Some(now))
        } else {
            None
        };
        let mean_us = responses.mean_us();
        let unloaded_us = *self.unloaded_us.get_or_insert(mean_us);
        if (responses.in_flight_max as f64) < self.limit / 2.0 {
            self.is_overloaded = false;
            // Under light load, the mean is the database's unloaded response time.
            let weight = 1.0 - (-((now - responses.since) as f64) / FOLLOW_US).exp();
            self.unloaded_us = Some(unloaded_us + (mean_us - unloaded_us) * weight);
            self.limit -= (self.limit - INITIAL).max(0.0) * weight;
            return;
        }
        self.measured_us = Some((mean_us, responses.chance_us()));
        let queue_us = mean_us - responses.chance_us() - unloaded_us;
        self.is_overloaded |= queue_us > QUEUE_TARGET_US;
        if queue_us > QUEUE_LONG_US {
            self.uncut.get_or_insert(self.limit);
            self.limit *= ((unloaded_us + QUEUE_TARGET_US) / mean_us).max(0.5);
            self.drain_at = self.drain_at.min(now.next_multiple_of(DRAIN_SOON));
            self.begin(now + mean_us as Micros);
        } else if queue_us > QUEUE_TARGET_US {
            self.limit *= 0.9;
        } else if queue_us < QUEUE_TARGET_US / 4.0 {
            // The queue is short, so double the limit, or raise it to the concurrency that the database has
            // just handled.
            self.limit = (self.limit * 2.0).max(responses.in_flight_max as f64);
            self.is_overloaded = false;
        } else {
            self.limit += 1.0;
        }
        self.limit = self.limit.clamp(LIMIT_MIN, LIMIT_MAX);
    }
}
