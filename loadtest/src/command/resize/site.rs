//! Decides which example `resize` runs for a site of which the user knows only some figures.

use std::sync::Arc;

use cache_node::embedded::{Config, Jitter};
use service::amount::time_text;
use service::number::{count, percent, short_count, whole};

use super::ResizeArgs;
use super::calculation::Calculation;
use super::dashboard::KEY_LEN;
use super::way::Way;
use crate::model::item::item_bytes;
use crate::model::limits::Dashboard;
use crate::model::scale::Purpose;
use crate::model::site::mean_life;
use crate::record::replicas::Layout;
use crate::runner::{self, Meter, Prepared};
use crate::scenario::{KEYS_MAX, NODES_MAX, Scenario};
use crate::workload::fit::{ALPHA, Cause, Fit, Numbers};

const MEBIBYTE: f64 = (1 << 20) as f64;
const READS_MAX: f64 = 5e7;
const VALUE_LEN_MAX: f64 = 1e6;
/// The least memory of a server that the user has not sized.
const SERVER_BYTES_MIN: f64 = 4.0 * MEBIBYTE;
/// The reads per second of the sample that is run: with real servers, and in a simulation.
const READS: (f64, f64) = (2_500.0, 2_000.0);
/// A real run needs a sample with so many reads a second.
const REAL_READS: std::ops::RangeInclusive<f64> = 800.0..=20_000.0;
/// The most items of full servers that a real run can store in time.
const REAL_EVICTING_ITEMS: f64 = 80_000.0;
/// The seconds of a real run: before the change at the least and at the most, and after the change.
const REAL_BEFORE_SECONDS: (f64, f64) = (8.0, 20.0);
const REAL_AFTER_SECONDS: f64 = 15.0;
/// A simulation follows the change for this multiple of the slowest recovery, or for a minute, within so many reads.
const SIMULATED_AFTER: (f64, f64, f64) = (0.5, 60.0, 1.5e6);
/// The standard error with which the hit rate before the change should be measured.
const ERROR: f64 = 0.0013;
/// The workload is corrected up to this many times, until its simulation is this close to the given hit rate.
const CORRECTIONS: (usize, f64) = (6, 0.002);
/// Numbers that differ by less than this share need no explanation.
const CLOSE: f64 = 0.1;

/// The workload and the servers of all runs.
pub(super) struct Site<'a> {
    args: &'a ResizeArgs,
    numbers: Numbers,
    fit: Fit,
    replicas: u64,
    pub(super) memory_bytes: u64,
    /// The size of a value in the runs. On full servers, it is that with which the items fill the memory.
    value_len: f64,
    pub(super) is_simulated: bool,
    before_seconds: f64,
    pub(super) after_seconds: f64,
    meter: Arc<Meter>,
}

impl<'a> Site<'a> {
    /// Returns the reason if no run can stand for the site.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "bytes")]
    pub(super) fn new(
        args: &'a ResizeArgs,
        calculation: &Calculation<'_>,
        meter: Arc<Meter>,
    ) -> Result<Self, String> {
        let given = &args.dashboard;
        let replicas = calculation.replicas;
        let Dashboard {
            items,
            reads,
            hit_rate,
            evictions,
            ..
        } = calculation.site;
        if args.from.max(args.to) > NODES_MAX as u64 {
            return Err(format!("a run has at most {NODES_MAX} servers"));
        }
        if items > KEYS_MAX as f64 || !(1.0..=READS_MAX).contains(&reads) {
            return Err("the site is too large or too quiet".to_owned());
        }
        let per_server = |servers: u64| items * replicas as f64 / servers as f64;
        let is_cache_node = args.program.is_none();
        let memory = args.memory.map(|memory| memory.0 as f64);
        let value_len = (given.item_len(items * replicas as f64, is_cache_node) - KEY_LEN).max(0.0);
        let each = item_bytes(KEY_LEN + value_len, is_cache_node);
        let jitter = if is_cache_node {
            Config::default().ttl_jitter
        } else {
            Jitter::NONE
        };
        let ttl = given.ttl.filter(|ttl| !ttl.is_zero());
        let numbers = Numbers {
            items,
            reads,
            miss_rate: 1.0 - hit_rate,
            life: ttl.map(|ttl| mean_life(ttl.as_secs_f64(), jitter)),
            is_full: evictions
                .map(|evictions| evictions > 0.0)
                .or(memory.map(|memory| per_server(args.from) * each >= memory)),
        };
        let fit = numbers.fit(numbers.miss_rate);
        let usual = match fit.cause {
            Cause::Evictions => per_server(args.from) * each,
            Cause::Sets | Cause::Deletes => 2.0 * per_server(args.from.min(args.to)) * each,
        };
        let memory = (memory.unwrap_or(usual.max(SERVER_BYTES_MIN)) / MEBIBYTE).ceil() * MEBIBYTE;
        let overhead = item_bytes(KEY_LEN, is_cache_node);
        let filling =
            (memory / per_server(args.from) - overhead) * value_len.max(1.0) / (each - overhead).max(1.0);
        let mut site = Self {
            args,
            numbers,
            fit,
            replicas,
            memory_bytes: memory as u64,
            value_len: match fit.cause {
                Cause::Evictions => filling,
                Cause::Sets | Cause::Deletes => value_len.min(filling),
            }
            .clamp(0.0, VALUE_LEN_MAX),
            is_simulated: args.dry_run,
            before_seconds: 1.0,
            after_seconds: REAL_AFTER_SECONDS,
            meter,
        };
        site.choose_lengths(calculation.site.back_seconds(calculation.lost()))?;
        site.correct()?;
        Ok(site)
    }

    /// Makes the phases long enough for the reads of the sample, or decides that only a simulation can.
    fn choose_lengths(&mut self, slowest: f64) -> Result<(), String> {
        let miss_rate = self.numbers.miss_rate;
        let needed = miss_rate * (1.0 - miss_rate) / (ERROR * ERROR);
        let reads = self.sample_reads()?;
        // A quarter of the reads have twice the error, which the correction removes.
        let has_time = needed / 4.0 <= reads * REAL_BEFORE_SECONDS.1;
        let items = self.numbers.items * self.replicas as f64 * reads / self.numbers.reads;
        let can_store = self.fit.cause != Cause::Evictions || items <= REAL_EVICTING_ITEMS;
        if !self.is_simulated && REAL_READS.contains(&reads) && has_time && can_store {
            self.before_seconds = (needed / reads)
                .clamp(REAL_BEFORE_SECONDS.0, REAL_BEFORE_SECONDS.1)
                .ceil();
            return Ok(());
        }
        self.is_simulated = true;
        let reads = self.sample_reads()?;

        let (multiple, least, reads_max) = SIMULATED_AFTER;
        self.after_seconds = (multiple * slowest).max(least).min(reads_max / reads).ceil();
        self.before_seconds = (needed / reads).max(self.after_seconds / 10.0).ceil();
        Ok(())
    }

    fn sample_reads(&self) -> Result<f64, String> {
        Ok(self.numbers.reads / self.prepared(&self.before_change()?)?.one_in())
    }

    /// Corrects the workload until its simulation has the given hit rate. Servers evict more cleverly than the
    /// calculation assumes.
    fn correct(&mut self) -> Result<(), String> {
        let wanted = self.numbers.miss_rate;
        let mut aim = wanted;
        let mut best = (f64::INFINITY, self.fit);
        for _ in 0..CORRECTIONS.0 {
            self.fit = self.numbers.fit(aim);
            let scenario = self.before_change()?;
            let prepared = self.prepared(&scenario)?;
            let outcome = runner::simulate(&scenario, &prepared)?;
            let missed = 1.0 - outcome.measured.measured_totals().hit_rate().unwrap_or(0.0);
            if (missed - wanted).abs() < best.0 {
                best = ((missed - wanted).abs(), self.fit);
            }
            if best.0 <= CORRECTIONS.1 {
                break;
            }
            // The odds of a miss are corrected, so that the aim stays between 0 and 1.
            let odds = |share: f64| share.max(1e-6) / (1.0 - share).max(1e-6);
            let next = odds(aim) * (odds(wanted) / odds(missed)).clamp(0.25, 4.0);
            aim = next / (1.0 + next);
        }
        self.fit = best.1;
        Ok(())
    }

    /// The scenario of a run, with a change that comes after its end.
    fn before_change(&self) -> Result<Scenario, String> {
        let mut scenario = self.scenario(&Way::warm(placement::HashKind::Rendezvous))?;
        scenario.phases.pop();
        Ok(scenario)
    }

    pub(super) fn prepared(&self, scenario: &Scenario) -> Result<Prepared, String> {
        let reads = if self.is_simulated { READS.1 } else { READS.0 };
        let mut prepared =
            runner::prepare_for(scenario, Purpose::Reads(reads)).map_err(|why| why.to_string())?;
        prepared.advises = false;
        prepared.meter = Some(Arc::clone(&self.meter));
        Ok(prepared)
    }

    pub(super) fn scenario(&self, way: &Way) -> Result<Scenario, String> {
        let Fit {
            keys,
            lone,
            writes,
            cause,
            ..
        } = self.fit;
        let write = if cause == Cause::Sets { "set" } else { "delete" };
        let ttl = self.args.dashboard.ttl.filter(|ttl| !ttl.is_zero());
        let settings = format!(
            r#"phase = [
                {{ name = "fill", kind = "warmup", until = "steady", max = "1m" }},
                {{ name = "steady", kind = "baseline", duration = "{before}s" }},
                {{ name = "after", kind = "measure", duration = "{after}s" }},
            ]
            load = {{ rate = {rate:.3}, timeout = "5s", max_in_flight = 100_000 }}
            [workload]
            keys = {keys}
            popularity = {{ dist = "zipf", alpha = {ALPHA} }}
            lone_get = {lone:.8}
            mix = {{ get = {gets:.8}, {write} = {others:.8} }}
            value_size = {value_len:.0}
            {ttl}"#,
            before = self.before_seconds,
            after = self.after_seconds.min(30.0 * 86_400.0),
            rate = self.numbers.reads * (1.0 + writes),
            gets = 1.0 / (1.0 + writes),
            others = writes / (1.0 + writes),
            value_len = self.value_len,
            ttl = ttl.map_or_else(String::new, |ttl| format!("ttl = \"{}s\"", ttl.as_secs())),
        );
        let program = self.args.program.as_deref();
        way.scenario(
            self.args,
            &settings,
            (self.replicas, Layout::Apart),
            self.memory_bytes,
            program,
        )
    }

    /// Says what the workload has that the user did not give.
    pub(super) fn assumptions(&self) -> Vec<String> {
        let numbers = self.numbers;
        let fit = self.fit;
        let items = short_count(numbers.items);
        let writes = short_count(fit.writes * numbers.reads);
        let stored = numbers.stored_by_misses().map(|stored| {
            let ttl = time_text(self.args.dashboard.ttl.unwrap_or_default());
            let is_close = (numbers.items / stored - 1.0).abs() < CLOSE;
            let and = if is_close {
                "and the cache holds"
            } else {
                "but the cache holds"
            };
            format!(
                "Within {ttl}, the misses store {} items, {and} {items}.",
                short_count(stored)
            )
        });
        let stored = stored.unwrap_or_else(|| "Without --ttl, no item expires.".to_owned());
        let unread = numbers.items - fit.items();
        let cause = match fit.cause {
            Cause::Sets if unread > CLOSE * numbers.items => format!(
                "The example has {writes} sets a second, and {} items that nobody reads. If items live longer, raise --ttl.",
                short_count(unread)
            ),
            Cause::Sets => format!("The example has {writes} sets a second that store the others."),
            Cause::Deletes => format!("The example has {writes} deletes a second, and no evictions."),

            Cause::Evictions => {
                "The example has full servers. If yours have room, give --evictions 0.".to_owned()
            }
        };
        let lone = (fit.lone >= 0.001)
            .then(|| format!(" {} of the reads ask for new keys.", percent(Some(fit.lone))));
        let popularity = format!(
            "The example has {} keys, whose popularity is Zipf {ALPHA}.{}",
            count(fit.keys),
            lone.unwrap_or_default()
        );
        let given = format!(
            "Your numbers: {items} items, {} reads a second in all, {} hits.",
            whole(numbers.reads),
            percent(Some(1.0 - numbers.miss_rate))
        );
        vec![given, format!("{stored} {cause}"), popularity]
    }
}
