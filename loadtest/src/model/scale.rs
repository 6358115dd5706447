//! Makes a site that is too large run as a sample of its keys, with that share of the requests and of the memory.
//!
//! A key of the sample gets as many requests as one of the site, and its item lives as long. So the sample has the
//! site's hit rates at the site's times, and only counts need to be scaled back. Each metric has its
//! [`Scaling`](crate::measure::metrics::Scaling). The database keeps its size: see `drive::other_keys`.

use service::number::{count, percent, seconds, whole};

use super::item;
use super::site::{self, Site};
use crate::cluster::{Behaviour, Cluster};
use crate::measure::caveat::{Caveat, Remark};
use crate::measure::outcome::{EventSummary, Figures, MissCounts, Outcome, Recovery, Span};
use crate::measure::result::{RunResult, Scale};
use crate::scenario::{Action, Length, Loop, Offset, Scenario, UNSAMPLED_KEYS_MAX, UNSAMPLED_RATE_MAX};
use crate::workload::keyspace::KeySpace;
use crate::workload::popularity::Popularity;

const MEBIBYTE: f64 = (1 << 20) as f64;
/// The most keys of a sample, and the most requests of a simulation.
const KEYS_MAX: f64 = 2e6;
const REQUESTS_MAX: f64 = 2e6;
/// The most requests of a site that is simulated whole because its sample cannot answer.
const WHOLE_REQUESTS_MAX: f64 = 1e7;
/// The most items of a warm start with real servers, and the most of one with full servers.
const STORED_ITEMS_MAX: f64 = 1e6;
const EVICTING_ITEMS_MAX: f64 = 2e5;
/// A sample may exceed these limits by this factor, if it would otherwise have less than `READS_MIN` reads a second.
const STRETCH: f64 = 2.0;
const READS_MIN: f64 = 1_000.0;
/// A simulation is not made smaller than this many reads a second, and this many items, only to save time.
const PRECISE: (f64, f64) = (2_000.0, 5_000.0);
/// A small site is repeated only until it has this share of the most items.
const REPEATED: f64 = 0.15;
/// The reads per second of a real run that is a sample.
const REAL_READS: f64 = 5_000.0;
/// The memory of all servers above which values are made smaller: where only hits matter, and in a real run.
const BYTES_MAX: (f64, f64) = (256.0 * MEBIBYTE, 1024.0 * MEBIBYTE);
/// Values are not made smaller than this on average, so that they keep different sizes.
const VALUE_LEN_MIN: f64 = 64.0;
/// The least memory with which a server uses its memory like a large one: a cache-node, and memcached.
const SERVER_BYTES_MIN: (f64, f64) = (4.0 * MEBIBYTE, 32.0 * MEBIBYTE);
/// Values keep their size if rounding the memory to whole MiB changes it by less than this share.
const ROUNDING: f64 = 0.015;

/// What a scenario is prepared for.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Purpose {
    Simulation,
    /// A real run sends the load that its scenario asks for, if at all possible.
    RealRun,
    /// A run that should have this many reads a second. A smaller site is repeated, with other keys.
    Reads(f64),
    /// A simulation that has one in so many keys, whatever that costs.
    OneIn(f64),
}

/// How a run differs in size from its site.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Sample {
    /// The keys of the site that one key of the run stands for: a whole number, or one divided by a whole number.
    pub(crate) one_in: f64,
    /// The factor by which the memory of each item is changed.
    size_factor: f64,
    memory_bytes: u64,
    purpose: Purpose,
}

/// The size in which a site runs.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Size {
    /// `None` if the site runs as it is.
    pub(crate) sample: Option<Sample>,
    /// Whether a real run has the whole load, but cannot store the items of a warm start.
    pub(crate) is_too_large_to_warm: bool,
    /// Whether a simulation is a sample only to save less than a minute.
    pub(crate) can_be_whole: bool,
}

impl Size {
    /// Returns `None` if the scenario cannot be a sample. `item_len` is the mean length of a key with its value.
    pub(crate) fn choose(
        scenario: &Scenario,
        popularity: &Popularity,
        item_len: f64,
        purpose: Purpose,
    ) -> Option<Self> {
        if scenario.search.is_some() {
            return None;
        }
        let [_, _, servers] = site::servers(scenario)?;
        let behaviour = Behaviour::of(scenario).ok()?;
        let rate = site::planned_rate(scenario);
        let site = Site::of(scenario, &behaviour, popularity, item_len, rate);
        let keys = popularity.keys() as f64;
        let reads = site.traffic.reads();
        let seconds = planned_seconds(scenario, rate);
        let is_warm = scenario.warm_start().is_some();
        let items = if is_warm { site.items() } else { 0.0 };
        let stores = seconds * (rate * scenario.workload.mix.set + site.traffic.lone_reads);
        let stored = items + stores + site.items().min(seconds * reads);
        let item_bytes = item::item_bytes(item_len, scenario.cluster.node.program.is_none());
        let memory = behaviour.server.memory_limit_bytes as f64;
        let bytes = (stored * item_bytes * site::replicas(scenario, servers)).min(servers * memory);

        let items_max = match (purpose, site.idle_limit) {
            (_, Some(_)) => EVICTING_ITEMS_MAX,
            (Purpose::Simulation | Purpose::OneIn(_), None) => f64::INFINITY,
            (_, None) => STORED_ITEMS_MAX,
        };
        let bytes_max = if purpose == Purpose::RealRun {
            BYTES_MAX.1
        } else {
            BYTES_MAX.0
        };
        let fits = keys <= UNSAMPLED_KEYS_MAX as f64 && rate <= UNSAMPLED_RATE_MAX;
        let can_warm = !is_warm || (items <= STRETCH * items_max && bytes <= STRETCH * bytes_max);
        if purpose == Purpose::RealRun && fits {
            return Some(Self {
                is_too_large_to_warm: !can_warm,
                ..Self::default()
            });
        }
        let for_size = (keys / KEYS_MAX).max(items / items_max);
        let for_size = (reads / READS_MIN).clamp(for_size / STRETCH, for_size);
        let for_time = match purpose {
            Purpose::OneIn(one_in) => one_in,
            _ if scenario.load.mode == Loop::Closed => 1.0,
            Purpose::Simulation => {
                let precise = (reads / PRECISE.0).min(site.items() / PRECISE.1);
                (seconds * reads.max(rate) / REQUESTS_MAX)
                    .min(precise)
                    .floor()
                    .max(1.0)
            }
            Purpose::RealRun => (reads.max(rate) / REAL_READS).max(1.0),
            Purpose::Reads(wanted) => {
                let part = (reads / wanted).min((site.items() / PRECISE.1).max(1.0));
                part.max((items / (REPEATED * items_max)).min(1.0))
            }
        };
        let one_in = match for_size.max(for_time) {
            _ if matches!(purpose, Purpose::OneIn(_)) => for_time,
            one_in @ 1.0.. => one_in.round(),
            part => 1.0 / (1.0 / part).floor(),
        };
        if one_in == 1.0 && bytes <= STRETCH * bytes_max {
            return Some(Self::default());
        }
        let smallest = (VALUE_LEN_MIN + 2.0 * item::overhead_bytes(scenario)) / item_bytes;
        let wanted = (bytes_max * one_in / bytes).max(smallest).min(1.0);
        Some(Self {
            sample: Some(Sample::with_sizes(
                scenario,
                purpose,
                one_in,
                memory / one_in,
                wanted,
            )),
            is_too_large_to_warm: false,
            can_be_whole: fits
                && one_in > 1.0
                && items <= STRETCH * items_max
                && seconds * reads.max(rate) <= WHOLE_REQUESTS_MAX,
        })
    }
}

impl Sample {
    /// The sample's share of the requests in flight. A real run keeps the whole limit, which a pause of its machine needs.
    pub(crate) fn in_flight(&self, scenario: &Scenario) -> Option<f64> {
        matches!(self.purpose, Purpose::Simulation | Purpose::OneIn(_))
            .then(|| scenario.load.max_in_flight as f64 / self.one_in)
    }

    /// Chooses a whole number of MiB for each server, and sizes with which it holds the same items as `memory` would.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "bytes")]
    fn with_sizes(scenario: &Scenario, purpose: Purpose, one_in: f64, memory: f64, size_factor: f64) -> Self {
        let least = match scenario.cluster.node.program {
            None => SERVER_BYTES_MIN.0,
            Some(_) => SERVER_BYTES_MIN.1,
        };
        let bytes = ((memory * size_factor).max(least) / MEBIBYTE).round() * MEBIBYTE;
        Self {
            one_in,
            size_factor: Some(bytes / memory)
                .filter(|factor| (factor - 1.0).abs() > ROUNDING)
                .unwrap_or(1.0),
            memory_bytes: bytes as u64,
            purpose,
        }
    }

    /// Changes the size of each value by as much as the memory. A value that the servers refuse stays as it is.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "saturating"
    )]
    pub(crate) fn resize_values(&self, scenario: &Scenario, keys: &mut KeySpace) {
        let most = Behaviour::of(scenario).map_or(u64::MAX, |behaviour| behaviour.server.item_size_max_bytes);
        keys.resize_values(|key_len, value_len| {
            let beside = f64::from(key_len) + item::overhead_bytes(scenario);
            match u64::from(key_len + value_len) > most {
                true => value_len,
                false => ((f64::from(value_len) + beside) * self.size_factor - beside).round() as u32,
            }
        });
    }

    /// The scenario of the sample.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "counts")]
    pub(crate) fn of(&self, site: &Scenario) -> Scenario {
        let mut sample = site.clone();
        let part = |count: &mut u64| *count = (*count as f64 / self.one_in).ceil() as u64;
        let node = &mut sample.cluster.node;
        if Behaviour::of(site)
            .is_ok_and(|has| has.server.memory_limit_bytes.abs_diff(node.memory.0) >= 1 << 20)
        {
            // The memory stands in `args`, where the last option wins.
            node.args.push(format!("-m{}", self.memory_bytes >> 20));
        }
        node.memory.0 = self.memory_bytes;
        sample.load.rate /= self.one_in;
        // A site that is repeated has a database for each repetition.
        sample.backend.capacity /= self.one_in.min(1.0);
        for phase in &mut sample.phases {
            if let Length::Requests(count) = &mut phase.length {
                part(count);
            }
        }
        for event in &mut sample.events {
            if let Offset::Requests(count) = &mut event.offset {
                part(count);
            }
            match &mut event.action {
                Action::Load { rate, .. } => *rate /= self.one_in,
                Action::Popularity { rotate: Some(ranks) } => part(ranks),
                _ => {}
            }
        }
        sample
    }

    /// Turns the outcome of the sample into that of its site, and says so.
    pub(crate) fn scale_back(&self, site: &Scenario, window_seconds: Option<f64>, outcome: &mut RunResult) {
        outcome.scale(self.one_in, 1.0 / self.size_factor);
        let long_window = window_seconds.filter(|window| *window >= 2.0 && self.one_in > 1.0);
        outcome.facts.scale = Some(Scale {
            one_in: self.one_in,
            size_factor: self.size_factor,
            has_long_windows: long_window.is_some(),
        });
        outcome.cluster = Cluster::describe(&site.cluster);
        let mut text = match self.one_in {
            1.0 => String::new(),
            ..1.0 => format!(
                "The run repeats the site {} times with other keys, to see enough reads. Counts are those of one site.",
                whole(1.0 / self.one_in)
            ),
            one_in => format!(
                "{} of the keys, with that share of the requests and of the memory. Counts are scaled back to \
                 the whole site.",
                whole(one_in)
            ),
        };
        if self.size_factor != 1.0 && !outcome.simulated {
            let size = percent(Some(self.size_factor));
            text += &format!(" Items and memory have {size} of their size in the run.");
        }
        if let Some(window) = long_window {
            text += &format!(
                " With so few requests, the worst moment is a mean over {} ({} reads). The first second is worse.",
                seconds(window),
                count(outcome.windows.iter().map(|row| row.done).max().unwrap_or(0))
            );
        }
        let kind = if self.one_in > 1.0 {
            Caveat::Sample
        } else {
            Caveat::Other
        };
        outcome.add_caveats((!text.is_empty()).then(|| kind.with(text.trim())));
        if !outcome.simulated {
            outcome.generator.late = Some("the run did not have the size of the site".to_owned());
        }
    }
}

/// Says so if a sample cannot stand for its site. `seen` is the reason that its clients have found.
pub(crate) fn doubt(sample: &Scenario, seen: Option<&'static str>) -> Option<Remark> {
    let by_requests = sample
        .phases
        .iter()
        .all(|phase| !matches!(phase.length, Length::Time(_)));
    let has_clock = !by_requests || sample.workload.ttl.is_some() || sample.backend.capacity > 0.0;
    let is_hasty = sample.load.mode == Loop::Closed && has_clock;
    let why = is_hasty
        .then_some("its closed loop reads each key more often than the site does")
        .or(seen)?;
    Some(Caveat::Unsure.with(&format!(", because {why}.")))
}

/// The longest time that the phases of a scenario can take at this request rate.
fn planned_seconds(scenario: &Scenario, rate: f64) -> f64 {
    let lengths = (0..scenario.phases.len()).map(|number| match scenario.length_of(number) {
        Length::Time(length) | Length::Steady(length) => length.as_secs_f64(),
        Length::Requests(count) => count as f64 / rate,
        Length::TraceEnd => 0.0,
    });
    lengths.sum()
}

#[derive(Clone, Copy)]
struct Factor(f64);

impl Factor {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "counts")]
    fn counts<'a>(self, counts: impl IntoIterator<Item = &'a mut u64>) {
        for count in counts {
            *count = (*count as f64 * self.0).round() as u64;
        }
    }

    fn amounts<'a>(self, amounts: impl IntoIterator<Item = &'a mut f64>) {
        amounts.into_iter().for_each(|amount| *amount *= self.0);
    }

    fn reasons(self, of: &mut MissCounts) {
        self.counts([&mut of.compulsory, &mut of.invalidated, &mut of.expired]);
        self.counts([&mut of.node_cold, &mut of.remapped, &mut of.evicted]);
    }

    /// Wrong and outdated values stay as they were read.
    fn span(self, span: &mut Span) {
        let of = &mut span.totals;
        self.counts([
            &mut of.offered,
            &mut of.done,
            &mut of.gets,
            &mut of.hits,
            &mut of.misses,
        ]);
        self.counts([&mut of.sets, &mut of.deletes, &mut of.fills]);
        self.counts([&mut of.backend_reads, &mut of.backend_failed]);
        // A failure must not be rounded away.
        for failed in [
            &mut of.fill_errors,
            &mut of.errors,
            &mut of.timeouts,
            &mut of.abandoned_writes,
            &mut of.dropped,
        ] {
            let least = (*failed).min(1);
            self.counts([&mut *failed]);
            *failed = least.max(*failed);
        }
        self.reasons(&mut of.misses_by_reason);
        self.amounts(&mut span.backend_peak);
    }

    fn event(self, event: &mut EventSummary) {
        self.counts([&mut event.at_get]);
        let after = &mut event.after;
        self.amounts(after.excess_misses.iter_mut().chain(&mut after.extra_reads));
        for recovery in [
            &mut after.recovery,
            &mut after.recovery_95,
            &mut after.extra_reads_within,
        ] {
            if let Recovery::After { gets, .. } = recovery {
                self.counts([gets]);
            }
        }
        if let Some(effect) = &mut after.effect {
            self.amounts([&mut effect.lost, &mut effect.spared, &mut effect.passing]);
        }
    }

    fn figures(self, figures: &mut Figures) {
        let spans = figures.phases.iter_mut().chain([&mut figures.run]);
        spans.for_each(|span| self.span(span));
        figures.events.iter_mut().for_each(|event| self.event(event));
        // Routers find this limit from the load that they see.
        figures.miss_limit = None;
    }
}

impl Outcome {
    /// Multiplies the counts by `factor`, and the size of each item by `size_factor`.
    pub(crate) fn scale(&mut self, factor: f64, size_factor: f64) {
        let by = Factor(factor);
        let others = self.predicted.iter_mut().chain(&mut self.protected);
        others
            .chain([&mut self.measured])
            .for_each(|figures| by.figures(figures));
        for remedy in self.remedies.iter_mut().flatten() {
            by.amounts([&mut remedy.before, &mut remedy.after]);
        }
        for row in self.series.iter_mut().chain(&mut self.windows) {
            by.counts([&mut row.first_get, &mut row.offered, &mut row.done]);
            by.counts([&mut row.hits, &mut row.misses, &mut row.failed]);
            by.counts([&mut row.backend_reads]);
            by.reasons(&mut row.misses_by_reason);
        }
        for row in &mut self.nodes {
            by.counts([&mut row.gets, &mut row.hits, &mut row.evictions, &mut row.items]);
            Factor(factor * size_factor).counts([&mut row.bytes]);
            // These belong to the processes of the sample.
            row.rss_bytes = None;
            row.cpu_seconds = None;
        }
    }
}
