//! What the keys that a sample leaves out do to the limits that all keys share: the database, and the requests in flight.
//!
//! Each read of the sample stands for many. If these all came at the same moment, chance alone would overload the
//! database. So it keeps its full size, and gets a queue only while the sample has more reads than chance explains.

use crate::workload::arrival::Nanos;

const SECOND: Nanos = 1_000_000_000;
/// The logarithms of the odds against chance at which an overload counts: at any time, and right after an event. The
/// latter is one moment, and was not picked among thousands. From `SUSPECT` on, the run cannot rule one out there.
const OVERLOAD: (f64, f64) = (14.0, 5.0);
const SUSPECT: f64 = 2.5;
const AFTER_EVENT: Nanos = 2 * SECOND;
/// A shorter queue of the sample's reads is no evidence.
const BACKLOG_MIN: f64 = 5.0;
/// A limited queue takes this many further reads of the sample, which evens out their times. The overload is over
/// when the database has had time for `QUEUE_SLACK.1` more.
const QUEUE_SLACK: (f64, f64) = (8.0, 40.0);
/// So many reads measure a rate to 3 %.
const MANY: f64 = 1_000.0;
/// A sample that has seen no read may well have a mean of this many (the rule of three).
const UNSEEN: f64 = 3.0;

/// The limits of the whole database.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Limits {
    /// The nanoseconds between two reads at full load.
    pub(super) gap: f64,
    /// The length of the queue at which it refuses reads, and that at which reads fail in any way.
    pub(super) queue: f64,
    pub(super) harm: f64,
}

/// Reads of the sample, and those for which the database had time meanwhile.
#[derive(Debug, Clone, Copy, Default)]
struct Work {
    reads: f64,
    room: f64,
}

/// A time in which the sample has had more reads than its share of the database can answer.
#[derive(Debug, Clone, Copy, Default)]
struct Rush {
    work: Work,
    /// The work until the reads were furthest ahead.
    peak: Work,
    /// The reads that wait, and the same with some that were refused.
    waiting: f64,
    backlog: f64,
    evidence: f64,
    follows_event: bool,
}

impl Rush {
    fn is_overload(&self) -> bool {
        self.evidence
            > if self.follows_event {
                OVERLOAD.1
            } else {
                OVERLOAD.0
            }
    }
}

/// Estimates the queue of the site's database from the reads of a sample.
#[derive(Debug, Default)]
pub(super) struct SiteQueue {
    one_in: f64,
    limits: Limits,
    last: Option<Nanos>,
    event: Option<Nanos>,
    rush: Rush,
    /// The work outside overloads.
    calm: Work,
    /// The earlier reads at the time of the last one, and their recent mean. The misses of a multiget come together.
    together: (f64, f64),
    /// When the capacity got its value, and the sample's reads since then.
    period: (Nanos, f64),
    was_unsure: bool,
    pub(super) was_overloaded: bool,
}

impl SiteQueue {
    pub(super) fn new(one_in: f64) -> Self {
        Self {
            one_in,
            ..Self::default()
        }
    }

    pub(super) fn note_event(&mut self, now: Nanos) {
        self.event = Some(now);
        if self.calm.reads >= MANY {
            self.was_unsure |= self.is_calm_unsure();
            self.calm = Work::default();
        }
    }

    /// Ends the time in which the database had these limits.
    pub(super) fn end_period(&mut self, now: Nanos, limits: Option<Limits>) {
        self.was_unsure |= limits.is_some_and(|limits| self.has_too_few(now, limits));
        self.period = (now, 0.0);
    }

    /// Whether the sample has too few reads to rule out that the site's queue has reached its limit: in the whole time
    /// with these limits, or in the burst after an event.
    fn has_too_few(&self, now: Nanos, limits: Limits) -> bool {
        let (began, reads) = self.period;
        let bearable = |time: Nanos| (time as f64 / limits.gap + limits.harm) / self.one_in;
        let most = reads + self.chance(Work { reads, room: 0.0 }) + UNSEEN;
        let is_blind = self.event.is_some_and(|event| event >= began) && bearable(AFTER_EVENT) < BACKLOG_MIN;
        !self.was_overloaded && now > began && (is_blind || most > bearable(now - began))
    }

    /// The variance of a number of reads, divided by that of independent ones.
    fn dispersion(&self) -> f64 {
        1.0 + 2.0 * self.together.1
    }

    /// Counts a read of the sample, and returns the reads of the site that wait before it.
    pub(super) fn arrive(&mut self, now: Nanos, limits: Limits) -> f64 {
        let pause = self.last.replace(now).map_or(0, |last| now.saturating_sub(last));
        let room = pause as f64 / (limits.gap * self.one_in);
        self.period.1 += 1.0;
        self.together.0 = if pause == 0 { self.together.0 + 1.0 } else { 0.0 };
        if !self.rush.is_overload() {
            self.calm = Work {
                reads: self.calm.reads + 1.0,
                room: self.calm.room + room,
            };
            self.together.1 += (self.together.0 - self.together.1) / self.calm.reads.min(MANY);
        }
        if room >= self.rush.backlog {
            self.was_unsure |= self.is_rush_unsure();
            self.rush = Rush::default();
        } else {
            self.rush.work.room += room;
        }
        self.limits = limits;
        let dispersion = self.dispersion();
        let places = limits.queue / self.one_in;
        let rush = &mut self.rush;
        let waiting = (rush.waiting - room).max(0.0);
        let was_overload = rush.is_overload();
        let is_refused = waiting > places + QUEUE_SLACK.0 * dispersion;
        rush.waiting = waiting + f64::from(!is_refused);
        rush.backlog = (rush.backlog - room).clamp(0.0, places + QUEUE_SLACK.1 * dispersion) + 1.0;
        rush.work.reads += 1.0;
        rush.follows_event |= self.event.is_some_and(|event| now < event + AFTER_EVENT);
        let Work { reads, room } = rush.work;
        if reads - room > rush.peak.reads - rush.peak.room {
            rush.peak = rush.work;
        }
        if reads - room >= BACKLOG_MIN * dispersion {
            // The likelihood ratio of a Poisson count.
            let room = room.max(dispersion);
            rush.evidence = rush
                .evidence
                .max((reads * (reads / room).ln() - (reads - room)) / dispersion);
        }
        if !rush.is_overload() {
            return 0.0;
        }
        if !was_overload {
            self.calm = Work {
                reads: (self.calm.reads - reads).max(0.0),
                room: (self.calm.room - room).max(0.0),
            };
        }
        self.was_overloaded = true;
        match is_refused {
            true => limits.queue + 1.0,
            false => (waiting * self.one_in).min(limits.queue - 1.0),
        }
    }

    fn chance(&self, work: Work) -> f64 {
        2.0 * (work.reads * self.dispersion()).sqrt()
    }

    /// Whether the site's queue may have reached its limit in this rush, and may as well not have.
    fn is_rush_unsure(&self) -> bool {
        let rush = &self.rush;
        let chance = self.chance(self.rush.peak);
        let beyond = rush.peak.reads - rush.peak.room - self.limits.harm / self.one_in;
        let is_suspect =
            rush.work.reads > MANY * self.dispersion() || (rush.follows_event && rush.evidence > SUSPECT);
        match rush.is_overload() {
            true => beyond.abs() < chance,
            false => is_suspect && beyond > -chance,
        }
    }

    /// Whether the site's own chance may fill its queue. At the load `x`, it has `n` reads for about `x^2n` of the time.
    fn is_calm_unsure(&self) -> bool {
        let Work { reads, room } = self.calm;
        let load = (reads / room).min(0.99);
        let full = load.powf(2.0 * self.limits.harm / self.dispersion());
        let may_fall_behind = (reads + self.chance(self.calm) - room) * self.one_in > self.limits.harm;
        reads >= MANY / 10.0 && (may_fall_behind || reads * self.one_in * (1.0 - load) * full > 0.5)
    }

    /// Whether the database came so close to its limits that the sample cannot show if reads fail.
    pub(super) fn is_unsure(&self, now: Nanos, limits: Option<Limits>) -> bool {
        self.was_unsure
            || self.is_rush_unsure()
            || self.is_calm_unsure()
            || limits.is_some_and(|limits| self.has_too_few(now, limits))
    }
}

/// A sample's share of `max_in_flight`. It holds only once more requests are in flight than chance explains.
#[derive(Debug)]
pub(super) struct SiteInFlight {
    limit: f64,
    keys_per_get: f64,
    last_dropped: Option<Nanos>,
    was_reached: bool,
}

impl SiteInFlight {
    pub(super) fn new(limit: f64, keys_per_get: usize) -> Self {
        Self {
            limit,
            keys_per_get: keys_per_get as f64,
            last_dropped: None,
            was_reached: false,
        }
    }

    pub(super) fn admits(&mut self, in_flight: usize, now: Nanos) -> bool {
        let in_flight = in_flight as f64;
        let least = BACKLOG_MIN * self.keys_per_get;
        if in_flight < self.limit {
            return true;
        }
        self.was_reached |= in_flight > least;
        let is_full = self.last_dropped.is_some_and(|last| now < last + SECOND)
            || in_flight > self.limit + least + 3.0 * (self.limit * self.keys_per_get).sqrt();
        self.last_dropped = is_full.then_some(now).or(self.last_dropped);
        !is_full
    }

    pub(super) fn is_unsure(&self) -> bool {
        self.was_reached && self.last_dropped.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::{Limits, SiteQueue};
    use crate::workload::long_run::pause;
    use crate::workload::seed::stream;

    /// Whether a read fails and whether the sample is unsure, in 20 minutes of a database that answers 1,000 a second.
    #[expect(clippy::cast_possible_truncation, reason = "nanoseconds")]
    fn verdict(reads: f64, queue: f64, seed: u64) -> (bool, bool) {
        let limits = Limits {
            gap: 1e6,
            queue,
            harm: queue.min(1_000.0),
        };
        let mut site = SiteQueue::new(49.0);
        let mut random = stream(seed, "reads", 0);
        let mut now = 0.0;
        let mut fails = false;
        while now < 1_200.0 {
            now += pause(reads / 49.0, &mut random);
            fails |= site.arrive((now * 1e9) as u64, limits) >= limits.harm;
        }
        (fails, site.is_unsure((now * 1e9) as u64, Some(limits)))
    }

    #[test]
    fn a_small_sample_tells_a_busy_database_from_an_overloaded_one_or_says_that_it_cannot() {
        for seed in 0..20 {
            for queue in [100.0, f64::INFINITY] {
                assert_eq!(verdict(850.0, queue, seed), (false, false), "{seed} {queue}");
                assert_eq!(verdict(1_300.0, queue, seed), (true, false), "{seed} {queue}");
                assert!(verdict(1_000.0, queue, seed).1, "{seed} {queue}");
            }
        }
        assert!(verdict(850.0, 10.0, 0).1, "chance fills so short a queue");
    }

    #[test]
    fn a_few_reads_or_none_do_not_show_that_the_database_keeps_up() {
        let limits = Limits {
            gap: 1e9 / 70.0,
            queue: f64::INFINITY,
            harm: 70.0,
        };
        for (one_in, reads, is_unsure) in [
            (100.0, 30, true),
            (100.0, 15, true),
            (1e4, 0, true),
            (100.0, 3, false),
        ] {
            let mut site = SiteQueue::new(one_in);
            for read in 0..reads {
                site.arrive(read * 30 * super::SECOND / reads, limits);
            }
            assert_eq!(
                site.is_unsure(30 * super::SECOND, Some(limits)),
                is_unsure,
                "{reads} reads"
            );
        }
    }
}
