//! Records a run's measurements: totals, phases, one row per second of each phase, and steps of 1,000 gets that
//! restart at every event. The caller passes in the time.

mod amendments;

use std::collections::VecDeque;
use std::sync::Arc;

use super::chance::{self, Share};
use super::effect::Stretch;
use super::histogram::{Latencies, Micros};
use super::miss_reason::Reason;
use super::outcome::{After, MissCounts, Recovery, Row, Span, Totals, ratio};
use super::recovery::{self, Point, is_steady};
use crate::workload::arrival::Nanos;

const SECOND: Nanos = 1_000_000_000;
/// Maximum number of empty rows added after a gap in time, such as a suspended machine.
const EMPTY_ROWS_MAX: u64 = 3600;
/// A phase's last row joins the row before it, if it is shorter than this.
const STUB: Nanos = SECOND / 10;
/// Hits and misses are counted in steps of this many consecutive gets.
pub(crate) const STEP: u64 = 1000;
/// Number of recent gets that define the baseline hit rate if there is no baseline phase.
const BASELINE_GETS: u64 = 100_000;

/// The result of a get: a hit, a miss with its reason, or an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GetEnd {
    Hit,
    Miss(Reason),
    Error,
}

/// Whether the estimate of an event's cost includes the misses of expired items.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Expired {
    Counted,
    /// They are also left out of the baseline, which is the one from before the event with this number.
    LeftOut {
        baseline_of: usize,
    },
}

/// Counters for 1,000 consecutive gets.
#[derive(Debug, Clone, Copy, Default)]
struct Step {
    hits: u64,
    misses: u64,
    failed: u64,
    backend_reads: u64,
    reasons: MissCounts,
    ended_at: Nanos,
}

/// The counters for the gets between two consecutive events.
#[derive(Debug, Clone, Default)]
struct Epoch {
    /// The sequence number of the epoch's first get. `at` is the epoch's start time.
    base: u64,
    at: Nanos,
    steps: Vec<Step>,
}

/// The hit rate of every 1,000 gets, grouped by the event that they follow. Used to compare a simulation with
/// the real run.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Curves(Vec<Vec<f64>>);

impl Curves {
    /// Returns the hit rate at the point `since` gets after event number `epoch`. Epoch 0 is the start of the
    /// run.
    fn at(&self, epoch: usize, since: u64) -> Option<f64> {
        let steps = self.0.get(epoch)?;
        steps.get(usize::try_from(since / STEP).ok()?).copied()
    }
}

#[derive(Debug, Default)]
struct OpenSpan {
    span: Span,
    latencies: Latencies,
    /// The index of the first time series row of this phase or run. `first_get` is the number of its first get.
    first_row: usize,
    first_get: u64,
    /// The most database reads within any second.
    backend_peak: u64,
}

/// The time series row for the current, unfinished second.
#[derive(Debug, Default)]
struct OpenRow {
    row: Row,
    latency: Micros,
}

#[derive(Debug)]
pub(crate) struct Recorder {
    run: OpenSpan,
    phases: Vec<OpenSpan>,
    row: OpenRow,
    row_start: Nanos,
    series: Vec<Row>,
    epochs: Vec<Epoch>,
    /// The epoch and the step of the get that ended last. The next database read counts there.
    last_step: (usize, usize),
    /// Number of 1,000-get steps in one measurement window.
    window_steps: usize,
    /// Whether the run has only a part of the site's reads, so that chance moves its windows more.
    is_sample: bool,
    predicted: Option<Arc<Curves>>,
    /// The hits and the other gets since the last call of `take_recent`.
    recent: (u64, u64),
    /// The latest time that the caller has passed in, and the length of the database's queue at the last tick.
    now: Nanos,
    backend_queue: u64,
    /// The times of the database reads of the last second.
    last_second: VecDeque<Nanos>,
}

impl Recorder {
    /// Creates a recorder that measures hit rate dips and recovery in windows of `window_gets` gets, a
    /// multiple of 1,000.
    #[must_use]
    pub(crate) fn new(window_gets: u64) -> Self {
        Self {
            run: OpenSpan::default(),
            phases: Vec::new(),
            row: OpenRow::default(),
            row_start: 0,
            series: Vec::new(),
            epochs: vec![Epoch::default()],
            last_step: (0, 0),
            window_steps: usize::try_from((window_gets / STEP).max(1)).unwrap_or(1),
            is_sample: false,
            predicted: None,
            recent: (0, 0),
            now: 0,
            backend_queue: 0,
            last_second: VecDeque::new(),
        }
    }

    /// Like [`Recorder::new`], for a run that has one in `one_in` of the site's reads.
    pub(crate) fn of_site(window_gets: u64, one_in: f64) -> Self {
        Self {
            is_sample: one_in > 1.0,
            ..Self::new(window_gets)
        }
    }

    /// The highest share among the windows whose index `counts`. For a sample, it leaves out what chance explains.
    fn highest(&self, windows: impl Iterator<Item = Share>, counts: impl Fn(usize) -> bool) -> Option<f64> {
        if self.is_sample {
            return chance::highest(&Vec::from_iter(windows), counts);
        }
        let counted = windows.enumerate().filter(|(at, _)| counts(*at));
        counted
            .filter_map(|(_, window)| ratio(window.part, window.all))
            .reduce(f64::max)
    }

    /// Sets or replaces the predicted curves, and updates existing rows.
    pub(crate) fn predict(&mut self, curves: Arc<Curves>) {
        self.predicted = Some(curves);
        let mut series = std::mem::take(&mut self.series);
        for row in &mut series {
            row.predicted = self.predicted(row);
        }
        self.series = series;
    }

    /// The mean predicted hit rate for the row's gets.
    fn predicted(&self, row: &Row) -> Option<f64> {
        let curves = self.predicted.as_ref()?;
        let gets = row.first_get..row.first_get + row.hits + row.misses;
        let rates = gets.filter_map(|get| {
            let epoch = self.epochs.iter().rposition(|epoch| epoch.base <= get)?;
            curves.at(epoch, get - self.epochs[epoch].base)
        });
        let (sum, n) = rates.fold((0.0, 0), |(sum, n), rate| (sum + rate, n + 1));
        (n > 0).then(|| sum / f64::from(n))
    }

    // ---- recording ----

    /// Finishes a time series row for every full second that has passed by `now`. `backend_queue` is the
    /// backing store's current queue length.
    pub(crate) fn tick(&mut self, now: Nanos, backend_queue: u64) {
        self.now = self.now.max(now);
        self.backend_queue = backend_queue;
        if now < self.row_start + SECOND {
            return;
        }
        let behind = (now - self.row_start) / SECOND;
        for _ in 0..behind.min(EMPTY_ROWS_MAX) {
            self.close_row(self.row_start + SECOND, backend_queue);
        }
        self.row_start = now - (now - self.row_start) % SECOND;
    }

    /// Starts the first time series row at `now`.
    pub(crate) fn start(&mut self, now: Nanos) {
        // The time in which items were stored beforehand is no part of the run.
        self.series.clear();
        self.row_start = now;
        self.run.span.start_seconds = seconds(now);
        self.epochs[0].at = now;
    }

    /// Ends the recording, and adds a row for the final partial second.
    pub(crate) fn finish(&mut self, now: Nanos, backend_queue: u64) {
        self.tick(now, backend_queue);
        if now > self.row_start && self.row.row.offered + self.row.row.done + self.row.row.failed > 0 {
            self.close_row(now, backend_queue);
        }
        self.run.span.end_seconds = seconds(now);
        self.end_phase(now);
    }

    /// Updates the totals of the run and of the current phase.
    pub(crate) fn count(&mut self, change: impl Fn(&mut Totals)) {
        change(&mut self.run.span.totals);
        if let Some(open) = self.phases.last_mut() {
            change(&mut open.span.totals);
        }
    }

    pub(crate) fn offered(&mut self) {
        self.row.row.offered += 1;
        self.count(|totals| totals.offered += 1);
    }

    pub(crate) fn dropped(&mut self) {
        self.row.row.failed += 1;
        self.count(|totals| totals.dropped += 1);
    }

    /// Records the cache's result for get number `get`. A miss may still be waiting for the backing store.
    pub(crate) fn get(&mut self, get: u64, end: GetEnd, now: Nanos) {
        let step = self.step_of(get, now);
        match end {
            GetEnd::Error => {
                step.failed += 1;
                self.recent.1 += 1;
            }
            GetEnd::Hit => {
                step.hits += 1;
                self.row.row.hits += 1;
                self.recent.0 += 1;
                self.count(|totals| totals.hits += 1);
                self.done();
            }
            GetEnd::Miss(reason) => {
                step.reasons.count(reason);
                self.row.row.misses_by_reason.count(reason);
                self.count(|totals| totals.misses_by_reason.count(reason));
                self.unexplained(get, now);
            }
        }
    }

    /// Records a miss without a reason.
    pub(crate) fn unexplained(&mut self, get: u64, now: Nanos) {
        self.step_of(get, now).misses += 1;
        self.row.row.misses += 1;
        self.recent.1 += 1;
        self.count(|totals| totals.misses += 1);
        self.done();
    }

    /// Returns the step of a get that ends at `now`.
    fn step_of(&mut self, get: u64, now: Nanos) -> &mut Step {
        self.now = self.now.max(now);
        let newest = self.epochs.iter().rposition(|epoch| epoch.base <= get);
        let epoch = &mut self.epochs[newest.unwrap_or(0)];
        let since = get - epoch.base;
        let step_at = usize::try_from(since / STEP).unwrap_or(usize::MAX - 1);
        if epoch.steps.len() <= step_at {
            epoch.steps.resize(step_at + 1, Step::default());
        }
        self.last_step = (newest.unwrap_or(0), step_at);
        let step = &mut epoch.steps[step_at];
        step.ended_at = step.ended_at.max(now);
        step
    }

    /// Counts a completed set or delete of the workload.
    pub(crate) fn written(&mut self) {
        self.done();
    }

    fn done(&mut self) {
        self.row.row.done += 1;
        self.count(|totals| totals.done += 1);
    }

    /// Records the service time and generator lag of a request that the cache has replied to. `intended` is
    /// its scheduled start.
    pub(crate) fn served(&mut self, intended: Nanos, sent: Nanos, now: Nanos) {
        let spans = std::iter::once(&mut self.run).chain(self.phases.last_mut());
        for open in spans {
            open.latencies.service.record(now.saturating_sub(sent));
            open.latencies.lag.record(sent.saturating_sub(intended));
        }
    }

    /// Records the response time of a request that has completed or failed.
    pub(crate) fn answered(&mut self, intended: Nanos, now: Nanos) {
        let took = now.saturating_sub(intended);
        let spans = std::iter::once(&mut self.run).chain(self.phases.last_mut());
        for open in spans {
            open.latencies.response.record(took);
        }
        self.row.latency.record(took);
    }

    pub(crate) fn failed(&mut self, timeout: bool) {
        self.row.row.failed += 1;
        self.count(|totals| {
            *if timeout {
                &mut totals.timeouts
            } else {
                &mut totals.errors
            } += 1;
        });
    }

    pub(crate) fn backend_read(&mut self) {
        let (epoch, step) = self.last_step;
        if let Some(step) = self.epochs[epoch].steps.get_mut(step) {
            step.backend_reads += 1;
        }
        self.row.row.backend_reads += 1;
        self.count(|totals| totals.backend_reads += 1);
        // The busiest second may begin at any time. A row would show only a part of it.
        let now = self.now;
        while self.last_second.pop_front_if(|at| *at + SECOND <= now).is_some() {}
        self.last_second.push_back(now);
        for open in std::iter::once(&mut self.run).chain(self.phases.last_mut()) {
            let reads = open.span.totals.backend_reads.min(self.last_second.len() as u64);
            open.backend_peak = open.backend_peak.max(reads);
        }
    }

    /// Records a stale read. `deleted` means that the key's last change was a delete.
    pub(crate) fn stale(&mut self, deleted: bool) {
        self.row.row.stale += 1;
        self.count(|totals| {
            totals.stale_reads += 1;
            totals.lost_deletes += u64::from(deleted);
        });
    }

    /// Begins a phase, and with it a new row.
    pub(crate) fn begin_phase(&mut self, now: Nanos, name: &str, kind: &str) {
        self.cut_row(now);
        self.end_phase(now);
        self.phases.push(OpenSpan {
            span: Span {
                name: name.to_owned(),
                kind: kind.to_owned(),
                start_seconds: seconds(now),
                end_seconds: seconds(now),
                ..Span::default()
            },
            latencies: Latencies::default(),
            first_row: self.series.len(),
            first_get: self.totals().gets,
            backend_peak: 0,
        });
        name.clone_into(&mut self.row.row.phase);
    }

    /// Ends the current row before its second is over.
    fn cut_row(&mut self, now: Nanos) {
        if self.phases.is_empty() {
            return;
        }
        self.tick(now, self.backend_queue);
        let is_stub = now.saturating_sub(self.row_start) < STUB;
        self.close_row(now.max(self.row_start), self.backend_queue);
        if let [.., before, stub] = &mut self.series[..]
            && is_stub
            && before.phase == stub.phase
        {
            before.extend(stub);
            self.series.pop();
        }
    }

    fn end_phase(&mut self, now: Nanos) {
        if let Some(open) = self.phases.last_mut() {
            open.span.end_seconds = seconds(now);
        }
    }

    /// Starts a new measurement period (epoch) for an event, and returns its number for [`Recorder::after`].
    pub(crate) fn event(&mut self, now: Nanos) -> usize {
        self.epochs.push(Epoch {
            base: self.totals().gets,
            at: now,
            steps: Vec::new(),
        });
        self.epochs.len() - 1
    }

    /// Whether the gets since the last event are too few to fill a window.
    pub(crate) fn is_in_first_window(&self) -> bool {
        let since = self
            .epochs
            .last()
            .map_or(0, |epoch| self.totals().gets - epoch.base);
        since < self.window_steps as u64 * STEP
    }

    fn close_row(&mut self, end: Nanos, backend_queue: u64) {
        let OpenRow { mut row, mut latency } = std::mem::take(&mut self.row);
        row.t = seconds(self.row_start);
        row.seconds = seconds(end - self.row_start);
        row.first_get = self.totals().gets.saturating_sub(row.hits + row.misses);
        row.predicted = self.predicted(&row);
        row.backend_queue = backend_queue;
        row.p50_us = latency.quantile(0.5);
        row.p99_us = latency.quantile(0.99);
        latency.clear();
        self.row.latency = latency;
        if let Some(open) = self.phases.last() {
            self.row.row.phase.clone_from(&open.span.name);
        }
        self.series.push(row);
        self.row_start = end;
    }

    // ---- results ----

    #[must_use]
    pub(crate) fn totals(&self) -> &Totals {
        &self.run.span.totals
    }

    #[must_use]
    pub(crate) fn series(&self) -> &[Row] {
        &self.series
    }

    /// The hit rate since the previous call.
    pub(crate) fn take_recent(&mut self) -> Option<f64> {
        let (hits, misses) = std::mem::take(&mut self.recent);
        ratio(hits, hits + misses)
    }

    /// The hit rate of the current phase so far.
    pub(crate) fn hit_rate_of_phase(&self) -> Option<f64> {
        self.phases.last()?.span.totals.hit_rate()
    }

    /// The current phase's totals, plus its latency and generator lag at `quantile`, in µs.
    #[must_use]
    pub(crate) fn phase_so_far(&self, quantile: f64) -> (Totals, u64, u64) {
        self.phases.last().map_or_else(Default::default, |open| {
            let Latencies { response, lag, .. } = &open.latencies;
            (
                open.span.totals,
                response.quantile(quantile),
                lag.quantile(quantile),
            )
        })
    }

    /// Returns the baseline hit rate for an event that fires now. It comes from the latest baseline phase
    /// since the last event, or else from the last 100,000 gets since then. After an earlier event only the
    /// last third of the gets counts, because the first ones contain that event's dip.
    #[must_use]
    pub(crate) fn baseline(&self) -> Option<f64> {
        let epoch = self.epochs.len() - 1;
        if let Some(totals) = self.baseline_phase(epoch) {
            return totals.hit_rate();
        }
        let Point { hits, misses, .. } = point(self.baseline_steps(epoch));
        ratio(hits, hits + misses)
    }

    /// The totals of the latest baseline phase that lies within `epoch`.
    fn baseline_phase(&self, epoch: usize) -> Option<&Totals> {
        let end = self.epochs.get(epoch + 1).map_or(u64::MAX, |next| next.base);
        let open = self.phases.iter().rfind(|open| {
            let totals = &open.span.totals;
            let is_within = open.first_get >= self.epochs[epoch].base && open.first_get + totals.gets <= end;
            open.span.kind == "baseline" && is_within && totals.hits > 0
        })?;
        Some(&open.span.totals)
    }

    /// The steps at the end of `epoch` that stand in for a baseline phase.
    fn baseline_steps(&self, epoch: usize) -> &[Step] {
        let steps = &self.epochs[epoch].steps;
        let most = usize::try_from(BASELINE_GETS / STEP).unwrap_or(usize::MAX);
        let count = match epoch {
            0 => most,
            // Take one extra step, because the last step may have only a few gets.
            _ => most.min(steps.len() / 3 + 1),
        };
        &steps[steps.len().saturating_sub(count)..]
    }

    /// The share of the baseline's gets before `event` that have missed an expired item. It is found in hindsight,
    /// because a run can learn the reasons for misses late.
    fn expired_before(&self, event: usize) -> f64 {
        let epoch = event.saturating_sub(1);
        let share = if let Some(totals) = self.baseline_phase(epoch) {
            ratio(totals.misses_by_reason.expired, totals.gets)
        } else {
            let steps = self.baseline_steps(epoch);
            let Point { hits, misses, .. } = point(steps);
            ratio(expired(steps), hits + misses)
        };
        share.unwrap_or(0.0)
    }

    /// Analyzes the hit rate after an event: its dip, its recovery and the extra misses.
    #[must_use]
    pub(crate) fn after(
        &self,
        event: usize,
        baseline: Option<f64>,
        felt_after_seconds: f64,
        expiry: Expired,
    ) -> After {
        let epoch = &self.epochs[event];
        let (points, expired_misses): (Vec<Point>, Vec<u64>) = (1..)
            .zip(epoch.steps.chunks_exact(self.window_steps))
            .filter(|(_, steps)| {
                steps
                    .iter()
                    .all(|step| step.hits + step.misses + step.failed >= STEP)
            })
            .map(|(number, steps)| {
                let window = Point {
                    gets: number * self.window_steps as u64 * STEP,
                    seconds: seconds(ended_at(steps).saturating_sub(epoch.at)),
                    ..point(steps)
                };
                (window, expired(steps))
            })
            .collect();
        let mut after = recovery::after(&points, baseline, felt_after_seconds);
        if let Expired::LeftOut { baseline_of } = expiry {
            let as_hits = points.iter().zip(expired_misses).map(|(point, expired)| Point {
                hits: point.hits + expired,
                misses: point.misses.saturating_sub(expired),
                ..*point
            });
            let baseline = baseline.map(|rate| (rate + self.expired_before(baseline_of)).min(1.0));
            after = After {
                minimum: after.minimum,
                level: after.level,
                ..recovery::after(&Vec::from_iter(as_hits), baseline, felt_after_seconds)
            };
        }
        // Once the hit rate is back, only failed gets raise the database's load. Other peaks are chance, and a
        // longer run would have higher ones.
        let back = match after.recovery {
            Recovery::After { gets, .. } => gets / STEP,
            Recovery::Never | Recovery::Unknown => u64::MAX,
        };
        let windows = Vec::from_iter(epoch.steps.chunks_exact(self.window_steps));
        let counts = |at: usize| {
            ((at * self.window_steps) as u64) < back || windows[at].iter().any(|step| step.failed > 0)
        };
        let reads = windows.iter().map(|steps| Share {
            part: steps.iter().map(|step| step.backend_reads).sum(),
            all: steps.len() as u64 * STEP,
        });
        after.reads_max = after.minimum.and(self.highest(reads, counts));
        if self.is_sample {
            let misses = points.iter().map(|point| Share {
                part: point.misses,
                all: point.hits + point.misses,
            });
            let worst = self.highest(misses, |at| points[at].gets / STEP <= back);
            after.minimum = after.minimum.and(worst).map(|misses| 1.0 - misses);
        }
        // If the servers were already evicting, a moved key might have missed anyway. Its miss then cannot be
        // blamed on the event, so keep the estimate from the hit rate.
        let before = self.epochs[..event].iter().flat_map(|epoch| &epoch.steps);
        let (evicted, misses) = before.fold((0, 0), |sum, step| {
            (sum.0 + step.reasons.evicted, sum.1 + step.misses)
        });
        if evicted * 100 > misses {
            return after;
        }
        let caused = (1..).zip(&epoch.steps).map(|(number, step)| Point {
            hits: step.hits,
            misses: step.reasons.of_changes(),
            gets: number * STEP,
            seconds: seconds(step.ended_at.saturating_sub(epoch.at)),
        });
        let caused: Vec<Point> = caused.collect();
        recovery::with_caused(after, &caused)
    }

    /// All gets of the run, in order.
    #[must_use]
    pub(crate) fn stretches(&self) -> Vec<Stretch> {
        let of_epoch = |epoch: &Epoch| {
            let steps = (0_u64..).zip(&epoch.steps).map(|(number, step)| Stretch {
                first_get: epoch.base + number * STEP,
                gets: step.hits + step.misses + step.failed,
                hits: step.hits,
                failed: step.failed,
                backend_reads: step.backend_reads,
                of_changes: step.reasons.of_changes(),
                by_chance: step.reasons.evicted + step.reasons.expired,
                end_seconds: seconds(step.ended_at),
            });
            steps.collect::<Vec<_>>()
        };
        self.epochs.iter().flat_map(of_epoch).collect()
    }

    /// Returns the hit rate over the first `gets` gets after an event, or `None` if there were fewer.
    #[must_use]
    pub(crate) fn first(&self, event: usize, gets: u64) -> Option<f64> {
        let steps = self.epochs[event]
            .steps
            .get(..usize::try_from(gets / STEP).ok()?)?;
        let Point { hits, misses, .. } = point(steps);
        (hits + misses >= gets)
            .then(|| ratio(hits, hits + misses))
            .flatten()
    }

    /// The hit rate curves, for comparison with another run of the same requests.
    #[must_use]
    pub(crate) fn curves(&self) -> Curves {
        let rates = |epoch: &Epoch| {
            let rate =
                |step: &Step| ratio(step.hits, step.hits + step.misses + step.failed).unwrap_or_default();
            epoch.steps.iter().map(rate).collect()
        };
        Curves(self.epochs.iter().map(rates).collect())
    }

    /// Returns the results of the whole run and of each phase.
    #[must_use]
    pub(crate) fn spans(&self) -> (Span, Vec<Span>) {
        (
            self.span(&self.run),
            self.phases.iter().map(|open| self.span(open)).collect(),
        )
    }

    fn span(&self, open: &OpenSpan) -> Span {
        let mut span = open.span.clone();
        let to = open.first_get + span.totals.gets;
        let inside =
            |row: &&Row| row.first_get >= open.first_get && row.first_get + row.gets_of_window() <= to;
        let whole = |row: &&Row| row.gets_of_window() >= STEP;
        let windows = self.windows();
        let windows = windows.iter().filter(inside).filter(whole);
        let shares = |part: fn(&Row) -> u64| {
            windows.clone().map(move |row| Share {
                part: part(row),
                all: row.gets_of_window(),
            })
        };
        span.hit_rate_max = self.highest(shares(|row| row.hits), |_| true);
        span.hit_rate_min = match self.is_sample {
            true => self
                .highest(shares(|row| row.gets_of_window() - row.hits), |_| true)
                .map(|misses| 1.0 - misses),
            false => shares(|row| row.hits)
                .filter_map(|hits| ratio(hits.part, hits.all))
                .reduce(f64::min),
        };
        let name = &open.span.name;
        let seconds = self.series[open.first_row.min(self.series.len())..].iter();
        let seconds = seconds.filter(|row| row.phase == *name || name.is_empty());
        let seconds = seconds.filter(|row| row.seconds > 0.5);
        let points: Vec<Point> = seconds
            .clone()
            .map(|row| Point {
                hits: row.hits,
                misses: row.misses,
                ..Point::default()
            })
            .collect();
        span.is_steady = (points.len() >= 3).then(|| is_steady(&points).is_some());
        let of_site = self.is_sample.then(|| lasting_peak(seconds)).flatten();
        span.backend_peak = (span.totals.offered > 0).then(|| of_site.unwrap_or(open.backend_peak as f64));
        span.latency = open.latencies.response.percentiles();
        span.service = open.latencies.service.percentiles();
        span.lag = open.latencies.lag.percentiles();
        span
    }

    /// The run in windows with equal numbers of gets. Used for unthrottled replays, whose timing depends on
    /// the machine.
    #[must_use]
    pub(crate) fn windows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        for (number, epoch) in self.epochs.iter().enumerate() {
            let mut t = epoch.at;
            for (steps, window) in epoch.steps.chunks(self.window_steps).zip(0_u64..) {
                let since = window * self.window_steps as u64 * STEP;
                let sum = |of: fn(&Step) -> u64| steps.iter().map(of).sum::<u64>();
                let hits = sum(|step| step.hits);
                let misses = sum(|step| step.misses);
                let ended = ended_at(steps).max(t);
                let mut misses_by_reason = MissCounts::default();
                steps.iter().for_each(|step| misses_by_reason.add(&step.reasons));
                let predicted: Option<f64> = self.predicted.as_ref().and_then(|curves| {
                    let rates = (0..steps.len() as u64).map(|step| curves.at(number, since + step * STEP));
                    Some(rates.sum::<Option<f64>>()? / steps.len() as f64)
                });
                let phase = self
                    .phases
                    .iter()
                    .rfind(|open| open.first_get <= epoch.base + since);
                rows.push(Row {
                    t: seconds(t),
                    seconds: seconds(ended - t),
                    first_get: epoch.base + since,
                    phase: phase.map_or_else(String::new, |open| open.span.name.clone()),
                    done: hits + misses,
                    hits,
                    misses,
                    failed: sum(|step| step.failed),
                    misses_by_reason,
                    predicted,
                    ..Row::default()
                });
                t = ended;
            }
        }
        rows
    }
}

impl Row {
    /// Adds the row that follows this one. The latencies stay those of this row.
    fn extend(&mut self, next: &Self) {
        self.seconds += next.seconds;
        self.offered += next.offered;
        self.done += next.done;
        self.hits += next.hits;
        self.misses += next.misses;
        self.failed += next.failed;
        self.stale += next.stale;
        self.misses_by_reason.add(&next.misses_by_reason);
        self.backend_reads += next.backend_reads;
        self.backend_queue = next.backend_queue;
    }
}

impl MissCounts {
    pub(super) fn add(&mut self, other: &Self) {
        self.compulsory += other.compulsory;
        self.invalidated += other.invalidated;
        self.expired += other.expired;
        self.node_cold += other.node_cold;
        self.remapped += other.remapped;
        self.evicted += other.evicted;
    }
}

/// A failed get counts like a miss, because its client gets no value either.
fn point(steps: &[Step]) -> Point {
    steps.iter().fold(Point::default(), |sum, step| Point {
        hits: sum.hits + step.hits,
        misses: sum.misses + step.misses + step.failed,
        ..sum
    })
}

fn expired(steps: &[Step]) -> u64 {
    steps.iter().map(|step| step.reasons.expired).sum()
}

/// The most database reads a second that chance does not explain. `None` if the busiest second itself stands out: the
/// count of a second that may begin at any time is more exact then.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "about a second"
)]
fn lasting_peak<'r>(seconds: impl Iterator<Item = &'r Row>) -> Option<f64> {
    let reads = Vec::from_iter(seconds.map(|row| Share {
        part: row.backend_reads,
        all: (row.seconds * SECOND as f64) as u64,
    }));
    let peak = chance::highest(&reads, |_| true)?;
    let is_exceeded = reads
        .iter()
        .any(|second| ratio(second.part, second.all) > Some(peak));
    is_exceeded.then_some(peak * SECOND as f64)
}

fn ended_at(steps: &[Step]) -> Nanos {
    steps.iter().map(|step| step.ended_at).max().unwrap_or(0)
}

fn seconds(nanos: Nanos) -> f64 {
    nanos as f64 / 1e9
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{Expired, GetEnd, Recorder};
    use crate::measure::miss_reason::Reason;

    const MS: u64 = 1_000_000;

    /// Records `gets` gets, a millisecond apart, of which every `nth` misses.
    fn drive(recorder: &mut Recorder, gets: u64, nth: u64) {
        for _ in 0..gets {
            let get = recorder.totals().gets;
            let now = (get + 1) * MS;
            recorder.tick(now, 0);
            recorder.offered();
            recorder.count(|totals| totals.gets += 1);
            let end = if get.is_multiple_of(nth) {
                GetEnd::Miss(Reason::Evicted)
            } else {
                GetEnd::Hit
            };
            recorder.get(get, end, now);
            recorder.served(now - MS, now - MS, now);
            recorder.answered(now - MS, now + if end == GetEnd::Hit { 0 } else { 9 * MS });
        }
    }

    #[test]
    fn a_get_that_fails_lowers_every_hit_rate() {
        let mut recorder = Recorder::new(1000);
        recorder.begin_phase(0, "all", "measure");
        drive(&mut recorder, 2_000, 10);
        let event = recorder.event(2_000 * MS);
        for get in 2_000..3_000 {
            recorder.count(|totals| totals.gets += 1);
            let end = if get < 2_100 { GetEnd::Hit } else { GetEnd::Error };
            if end == GetEnd::Error {
                recorder.failed(true);
            }
            recorder.get(get, end, get * MS);
        }
        drive(&mut recorder, 2_000, 10);
        let (run, _) = recorder.spans();
        let after = recorder.after(event, Some(0.9), 0.0, Expired::Counted);
        assert_eq!(
            [run.hit_rate_min, after.minimum, recorder.first(event, 1_000)],
            [Some(0.1); 3]
        );
        assert_eq!((run.totals.hit_rate(), after.fell), (Some(0.74), true));
        let window = &recorder.windows()[2];
        assert_eq!([window.hits, window.misses, window.failed], [100, 0, 900]);
    }

    #[test]
    fn an_event_is_counted_from_its_first_get_on_and_held_beside_the_same_run_simulated() {
        let mut recorder = Recorder::new(1000);
        recorder.begin_phase(0, "steady", "baseline");
        drive(&mut recorder, 5_500, 10);
        recorder.begin_phase(5_500 * MS, "after", "measure");
        let event = recorder.event(5_500 * MS);
        let baseline = Some(0.9);
        drive(&mut recorder, 3_000, 2);
        drive(&mut recorder, 4_000, 10);
        recorder.finish(12_500 * MS, 0);
        assert_eq!(recorder.first(event, 1_000), Some(0.5));
        assert_eq!(recorder.first(event, 20_000), None);
        let after = recorder.after(event, baseline, 0.0, Expired::Counted);
        assert_eq!(after.minimum, Some(0.5));
        assert!((after.excess_misses.unwrap() - 1_200.0).abs() < 1.0, "{after:?}");
        assert_eq!(recorder.series().len(), 13);
        let (run, phases) = recorder.spans();
        assert_eq!((run.totals.gets, run.totals.misses), (12_500, 550 + 1_500 + 400));
        assert_eq!(
            (phases[0].totals.gets, phases[0].hit_rate_min),
            (5_500, Some(0.9))
        );

        let mut again = Recorder::new(1000);
        again.predict(Arc::new(recorder.curves()));
        drive(&mut again, 5_500, 10);
        again.event(5_500 * MS);
        drive(&mut again, 2_000, 3);
        assert!(again.windows()[6..8].iter().all(|row| row.predicted == Some(0.5)));
    }

    #[test]
    fn the_hit_rate_before_a_second_event_leaves_out_the_dip_of_the_first() {
        let mut recorder = Recorder::new(1000);
        recorder.event(0);
        drive(&mut recorder, 3_000, 2);
        drive(&mut recorder, 9_000, 10);
        assert_eq!(recorder.baseline(), Some(0.9));
    }

    #[test]
    fn miss_latency_includes_the_backing_store_read() {
        let mut recorder = Recorder::new(1000);
        drive(&mut recorder, 1_000, 20);
        let (run, _) = recorder.spans();
        assert_eq!(run.service.max_us / 100, 10);
        assert_eq!((run.latency.p50_us / 100, run.latency.p99_us / 1000), (10, 10));
    }

    #[test]
    fn the_busiest_second_counts_for_its_phase_wherever_it_begins() {
        for (phase_ms, burst_ms) in [(3_000, 3_000), (3_050, 3_050), (3_950, 3_950), (3_000, 4_500)] {
            let mut recorder = Recorder::new(1000);
            recorder.begin_phase(0, "before", "baseline");
            for ms in 0..8_000 {
                recorder.tick(ms * MS, 0);
                if ms == phase_ms {
                    recorder.begin_phase(ms * MS, "after", "measure");
                }
                recorder.offered();
                if (burst_ms..burst_ms + 1_000).contains(&ms) {
                    recorder.backend_read();
                }
            }
            recorder.finish(8_000 * MS, 0);
            let peaks: Vec<_> = recorder
                .spans()
                .1
                .iter()
                .map(|phase| phase.backend_peak)
                .collect();
            assert_eq!(peaks, [Some(0.0), Some(1_000.0)], "{phase_ms}, {burst_ms}");
            let before = recorder.series().iter().filter(|row| row.phase == "before");
            let sums = before.fold((0, 0), |sum, row| {
                (sum.0 + row.offered, sum.1 + row.backend_reads)
            });
            assert_eq!(sums, (phase_ms, 0));
            assert!(recorder.series().iter().all(|row| row.seconds > 0.04));
        }
    }

    #[test]
    fn a_change_is_not_charged_for_items_that_expire() {
        // Of 100 gets, 5 miss an evicted item, and 15 in the first 1,000 gets after the change.
        let play = |recorder: &mut Recorder, gets: u64, evicted: u64, expired: u64| {
            for number in 0..gets {
                let get = recorder.totals().gets;
                recorder.count(|totals| totals.gets += 1);
                let end = match number % 100 {
                    place if place < evicted => GetEnd::Miss(Reason::Evicted),
                    place if place < evicted + expired => GetEnd::Miss(Reason::Expired),
                    _ => GetEnd::Hit,
                };
                recorder.get(get, end, (get + 1) * MS);
            }
        };
        for (kind, expired_before, expired_after) in
            [("baseline", 0, 8), ("baseline", 8, 8), ("measure", 8, 0)]
        {
            let mut recorder = Recorder::new(1000);
            recorder.begin_phase(0, "before", kind);
            play(&mut recorder, 5_000, 5, expired_before);
            recorder.begin_phase(5_000 * MS, "after", "measure");
            let baseline = recorder.baseline();
            let event = recorder.event(5_000 * MS);
            play(&mut recorder, 1_000, 15, expired_after);
            play(&mut recorder, 5_000, 5, expired_after);
            let after = recorder.after(event, baseline, 0.0, Expired::LeftOut { baseline_of: event });
            assert_eq!(after.extra_reads.map(f64::round), Some(100.0), "{after:?}");
        }
    }
}
