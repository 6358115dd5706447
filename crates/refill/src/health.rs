//! Decides whether the database is slow, and how many reads it gets at a time.
//!
//! ```text
//!           only late answers for a while, or an outage
//! healthy ───────────────────────────────────────────────▶ slow
//!         ◀───────────────────────────────────────────────
//!           the limit has not been reached for 3 s
//! ```
//!
//! A queue delays every read, so one timely answer shows that there is none (as in CoDel). While the database is
//! healthy, only a wide ceiling applies. It bounds the surge that passes before the first late answers arrive.
//! While the database is slow, a [`Limit`] applies.
//!
//! A queue also answers roughly in order. Clients that are slow themselves, such as sessions, overtake each other.
//! So the evidence must come from leading answers: those before which no later read of their kind was answered.

use super::Micros;
use super::limit::Limit;
use super::reads::Answer;
use super::request::{KINDS, Kind};

/// An answer is late if it takes this much longer than is usual for its kind.
const LATE_US: f64 = 100_000.0;
/// A router that starts during an overload may never see the usual time. For `SUSPECT_FOR` after the first
/// answer of a kind, an answer is therefore also late if it takes `SUSPECT_US`.
const SUSPECT_US: f64 = 1_200_000.0;
const SUSPECT_FOR: Micros = 60_000_000;
/// The router has not started during an overload if this many answers took less than `QUICK_US`.
const QUICK_ANSWERS: u32 = 8;
const QUICK_US: f64 = SUSPECT_US / 2.0;
/// An answer is out of order if a read of its kind that began later by this share of its time was answered before.
const OUT_OF_ORDER: f64 = 0.25;
/// The database is slow after this many late answers in a row. They must span the usual response time plus
/// `LATE_SPAN_US`, because a pause of the clients or of the router also delays all reads in flight.
const LATE_ANSWERS: u32 = 8;
const LATE_SPAN_US: f64 = 50_000.0;
/// This many of them must be leading answers. Reads that began within `LEADING_US` count as simultaneous.
const LEADING_ANSWERS: u32 = 5;
const LEADING_US: Micros = 50_000;
/// Some kinds often have late answers, such as sessions that are stored at any time. A run must therefore last
/// this many times as long as the longest that a timely answer has ended. That record fades with the time
/// constant `FALSE_ALARM_US`.
const FALSE_ALARM_FACTOR: f64 = 4.0;
const FALSE_ALARM_US: f64 = 60_000_000.0;
/// With fewer late reads at a time, a limit would change nothing.
const LATE_READS_MIN: f64 = 6.0;
/// After this many late answers in a row, a kind counts as affected by the slow database.
const AFFECTED_ANSWERS: u32 = 3;
/// The usual time starts as the mean of this many reads that had fewer than `CALM_READS` of their kind ahead.
const CALM_ANSWERS: u32 = 32;
const CALM_READS: usize = 8;
/// The time constant with which the usual time then follows all answers.
const FOLLOW_US: f64 = 120_000_000.0;
/// The lowest ceiling, and its ratio to the most reads at a time that the database has answered in time.
const CEILING_MIN: usize = 64;
const CEILING_FACTOR: usize = 3;
/// The database is healthy again when the limit has not been reached for this long.
const RELIEF: Micros = 3_000_000;
/// If the affected kinds have had no answer for this long, the answers of other kinds steer the limit.
const AFFECTED_GONE: Micros = 10_000_000;
/// A miss stops counting as a read in flight after this many response times, because its client may never
/// store a value.
const HOLD_RESPONSES: f64 = 4.0;
const HOLD_MIN_US: f64 = 20_000.0;
/// The maximum for that time, unless answers take more than half of it.
const HOLD_MAX_US: f64 = 1_000_000.0;
/// That time while the response time is unknown.
const HOLD_UNKNOWN: Micros = 200_000;
/// The number of answers over which the recent response time is averaged.
const RECENT_ANSWERS: f64 = 8.0;

/// Late answers without a timely one in between.
#[derive(Debug, Clone, Copy, Default)]
struct LateRun {
    since: Micros,
    last: Micros,
    count: u32,
    leading: u32,
    sum_us: f64,
    /// The length of the longest earlier run that a timely answer has ended, and when it was updated.
    false_alarm: (f64, Micros),
}

impl LateRun {
    fn add(&mut self, now: Micros, took_us: f64, overtaken_by: Micros) {
        if self.count == 0 {
            self.since = now;
            self.leading = 0;
        }
        self.leading = self.leading.saturating_add(u32::from(overtaken_by <= LEADING_US));
        self.count = self.count.saturating_add(1);
        self.sum_us += took_us;
        self.last = now;
    }

    /// Ends the run, because an answer was timely.
    fn end(&mut self, now: Micros) {
        if self.count > 0 {
            self.false_alarm = (self.false_alarm_us(now).max(self.span_us(self.last)), now);
            self.count = 0;
            self.sum_us = 0.0;
        }
    }

    fn false_alarm_us(&self, now: Micros) -> f64 {
        let (span_us, at) = self.false_alarm;
        span_us * (-(now.saturating_sub(at) as f64) / FALSE_ALARM_US).exp()
    }

    fn span_us(&self, now: Micros) -> f64 {
        now.saturating_sub(self.since) as f64
    }

    /// Whether the answers show a queue. By Little's law, `sum_us / span` reads were in progress at a time.
    fn shows_a_queue(&self, now: Micros, usual_us: f64) -> bool {
        self.count >= LATE_ANSWERS
            && self.leading >= LEADING_ANSWERS
            && self.span_us(now) >= usual_us + LATE_SPAN_US
            && self.span_us(now) >= FALSE_ALARM_FACTOR * self.false_alarm_us(now)
            && self.sum_us >= LATE_READS_MIN * self.span_us(now)
    }

    /// Starts again if the answers have been too sparse for too long, so that they do not dilute later ones.
    fn forget_sparse(&mut self, now: Micros) {
        if self.count >= LATE_ANSWERS && self.sum_us < LATE_READS_MIN * self.span_us(now) {
            self.count = 0;
            self.sum_us = 0.0;
        }
    }
}

/// The response times of one kind of keys.
#[derive(Debug, Clone, Copy, Default)]
struct Times {
    mean_us: f64,
    /// The mean distance from `mean_us`.
    deviation_us: f64,
    answers: u32,
    learned_at: Micros,
    /// When the newest read that has been answered began.
    newest: Micros,
    /// Until when the usual time may include a queue. Trying a limit settles that earlier.
    suspect_until: Micros,
    late: LateRun,
    is_affected: bool,
}

impl Times {
    /// The time that most answers stay below.
    fn usual_us(&self) -> f64 {
        self.mean_us + 2.0 * self.deviation_us
    }

    fn is_suspect(&self, now: Micros, took_us: f64) -> bool {
        took_us >= SUSPECT_US && now < self.suspect_until
    }

    fn learn(&mut self, now: Micros, took_us: f64, ahead: usize) {
        if self.answers == 0 {
            self.suspect_until = now + SUSPECT_FOR;
        }
        let weight = if self.answers < CALM_ANSWERS && ahead < CALM_READS || self.answers < LATE_ANSWERS {
            self.answers += 1;
            1.0 / f64::from(self.answers)
        } else {
            (now.saturating_sub(self.learned_at) as f64 / FOLLOW_US).min(1.0 / f64::from(CALM_ANSWERS))
        };
        self.learned_at = now;
        self.mean_us += (took_us - self.mean_us) * weight;
        self.deviation_us += ((took_us - self.mean_us).abs() - self.deviation_us) * weight;
    }
}

#[derive(Debug)]
struct Slow {
    limit: Limit,
    since: Micros,
    reached_at: Micros,
    /// When the limit last got an answer.
    answered_at: Micros,
    is_outage: bool,
    is_new: bool,
}

#[derive(Debug, Default)]
pub(super) struct Health {
    kinds: [Times; KINDS],
    /// The late answers of all kinds together.
    late: LateRun,
    /// Moving average of all response times.
    recent_us: Option<f64>,
    /// The most reads at a time that the database has answered in time.
    handled: usize,
    /// The number of answers that took less than `QUICK_US`.
    quick: u32,
    slow: Option<Slow>,
}

impl Health {
    pub(super) const fn is_slow(&self) -> bool {
        self.slow.is_some()
    }

    /// Returns how many reads may be in flight.
    pub(super) fn limit(&self) -> usize {
        match &self.slow {
            Some(slow) => slow.limit.get(),
            None => (self.handled * CEILING_FACTOR).max(CEILING_MIN),
        }
    }

    pub(super) fn response_time_us(&self) -> Option<f64> {
        let slow = self.slow.as_ref().and_then(|slow| slow.limit.response_time_us());
        slow.or(self.recent_us)
    }

    /// Returns how long a miss counts as a read in flight.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "microseconds, clamped"
    )]
    pub(super) fn hold(&self) -> Micros {
        let longest_us = HOLD_MAX_US.max(2.0 * self.recent_us.unwrap_or(0.0));
        self.response_time_us().map_or(HOLD_UNKNOWN, |us| {
            (us * HOLD_RESPONSES).clamp(HOLD_MIN_US, longest_us) as Micros
        })
    }

    /// Records that a read was answered while `in_flight` reads were in progress.
    pub(super) fn answered(&mut self, now: Micros, Answer { read, earliest }: Answer, in_flight: usize) {
        let took_us = now.saturating_sub(read.began) as f64;
        let longest_us = now.saturating_sub(earliest) as f64;
        let recent_us = self.recent_us.get_or_insert(took_us);
        *recent_us += (took_us - *recent_us) / RECENT_ANSWERS;

        let times = &mut self.kinds[read.kind.index()];
        let usual_us = if times.answers == 0 {
            took_us
        } else {
            times.usual_us()
        };
        // If several reads could have sent the store, it is evidence only if that makes no difference.
        let is_late = took_us > usual_us + LATE_US;
        let is_timely = longest_us <= usual_us + LATE_US;
        let overtaken_by = times.newest.saturating_sub(read.began);
        times.newest = times.newest.max(earliest);
        self.quick = self.quick.saturating_add(u32::from(longest_us < QUICK_US));
        let is_suspect = self.quick < QUICK_ANSWERS
            && overtaken_by as f64 <= OUT_OF_ORDER * took_us
            && times.is_suspect(now, took_us);
        if is_late {
            times.late.add(now, took_us, overtaken_by);
        } else if is_timely {
            times.late.end(now);
        }
        if is_late || is_suspect {
            self.late.add(now, took_us, overtaken_by);
        } else if is_timely {
            self.late.end(now);
        }
        if self.slow.is_none() && earliest == read.began {
            times.learn(now, took_us, read.ahead_of_kind);
        }
        if longest_us <= usual_us + LATE_SPAN_US / 2.0 {
            self.handled = self.handled.max(read.ahead + 1);
        }

        match &mut self.slow {
            None => self.check(now, read.kind),
            Some(slow) if slow.is_outage && is_timely => self.recover(),
            Some(slow) => {
                times.is_affected |= times.late.count >= AFFECTED_ANSWERS
                    || self.late.count >= AFFECTED_ANSWERS
                    || std::mem::take(&mut slow.is_outage)
                    || now >= slow.answered_at + AFFECTED_GONE;
                if times.is_affected {
                    slow.answered_at = now;
                    slow.limit.answered(read.began, now, in_flight);
                }
            }
        }
    }

    /// Starts the limit if the late answers show a queue. Call this for misses too, because answers end when
    /// clients time out.
    pub(super) fn check(&mut self, now: Micros, kind: Kind) {
        let times = &mut self.kinds[kind.index()];
        if self.slow.is_some() || times.answers == 0 {
            return;
        }
        let usual_us = times.usual_us();
        let runs = [times.late, self.late];
        let Some(run) = runs.iter().find(|run| run.shows_a_queue(now, usual_us)) else {
            times.late.forget_sparse(now);
            return self.late.forget_sparse(now);
        };
        times.is_affected = true;
        let unloaded_us = match times.is_suspect(now, times.mean_us) {
            true => SUSPECT_US / 4.0,
            false => times.mean_us,
        };
        let answers_per_us = f64::from(run.count) / run.span_us(now);
        let took_us = run.sum_us / f64::from(run.count);
        self.begin(now, Limit::for_queue(now, answers_per_us, unloaded_us, took_us));
    }

    /// Starts the limit, because the database does not answer at all.
    pub(super) fn outage(&mut self, now: Micros) {
        if self.slow.is_none() {
            let recent_us = self.recent_us.unwrap_or(0.0);
            self.begin(now, Limit::for_queue(now, 0.0, recent_us, recent_us));
        }
        if let Some(slow) = &mut self.slow {
            slow.is_outage = true;
            slow.reached_at = now;
        }
    }

    fn begin(&mut self, now: Micros, limit: Limit) {
        self.slow = Some(Slow {
            limit,
            since: now,
            reached_at: now,
            answered_at: now,
            is_outage: false,
            is_new: true,
        });
    }

    fn recover(&mut self) {
        self.handled = self.limit() / CEILING_FACTOR;
        self.slow = None;
        self.late = LateRun::default();
        for times in &mut self.kinds {
            let is_affected = std::mem::take(&mut times.is_affected);
            let late = std::mem::take(&mut times.late);
            if is_affected {
                times.suspect_until = 0;
            }
            // These reads are still late although the limit has room, so their usual time has changed.
            if is_affected && late.count >= AFFECTED_ANSWERS {
                times.mean_us = late.sum_us / f64::from(late.count);
            }
        }
    }

    /// Records that a read waits for the limit.
    pub(super) fn reached(&mut self, now: Micros) {
        if let Some(slow) = &mut self.slow {
            slow.reached_at = now;
        }
    }

    /// Returns true once, after the database has become slow.
    pub(super) fn take_onset(&mut self) -> bool {
        let slow = self.slow.as_mut();
        slow.is_some_and(|slow| std::mem::take(&mut slow.is_new))
    }

    /// Whether a read that began at this time is part of the surge that has made the database slow.
    pub(super) fn is_surge(&self, began: Micros) -> bool {
        self.slow.as_ref().is_some_and(|slow| began <= slow.since)
    }

    /// The limit that applies while the database is slow.
    pub(super) fn slow_limit(&mut self) -> Option<&mut Limit> {
        self.slow.as_mut().map(|slow| &mut slow.limit)
    }

    pub(super) fn on_time(&mut self, now: Micros) {
        if let Some(slow) = &self.slow
            && now >= slow.reached_at + RELIEF.max(self.hold())
        {
            self.recover();
        }
    }
}
