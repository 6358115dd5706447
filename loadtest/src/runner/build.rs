//! Builds the key space, request source and pacing from a scenario.

use std::borrow::Cow;
use std::path::Path;
use std::sync::Arc;

use service::number;

use super::RunError;
use super::meter::Meter;
use super::recording::{Recording, Start};
use crate::clock;
use crate::cluster::Behaviour;
use crate::drive::lookaside::Pace;
use crate::drive::source::{Lone, Source};
use crate::measure::description;
use crate::measure::result::RunResult;
use crate::model::scale::{Purpose, Sample, Size};
use crate::model::site::CLOSED_LOOP_RATE;
use crate::record::file::Recorded;
use crate::scenario::{Length, Loop, Mode, Popularity as Wanted, Scenario};
use crate::workload::arrival::{Nanos, Schedule};
use crate::workload::keyspace::KeySpace;
use crate::workload::popularity::{Band, Popularity};
use crate::workload::seed::stream;
use crate::workload::trace::{Row, Trace, TraceError};

/// Number of key numbers reserved for keys that are requested only once. It limits how many such requests can
/// be in flight.
const LONE_PLACES: u32 = 16_384;

/// The most rows to which a looped trace is expanded with new keys in each round. After these rows, the
/// replay starts again with the same keys.
const LOOPED_ROWS_MAX: f64 = 5e6;
/// The largest item that a running cluster is taken to store.
const ATTACHED_ITEM_BYTES_MAX: u64 = 16 << 20;

/// Data that is expensive to build and shared by all runs of a scenario.
#[derive(Debug, Clone)]
pub(crate) struct Prepared {
    pub keys: Arc<KeySpace>,
    pub rows: Option<Arc<[Row]>>,
    pub popularity: Option<Popularity>,
    /// The arrival schedule, if the trace is replayed by its own timestamps.
    traced: Option<Schedule>,
    /// The first of the key numbers that are reserved for keys that are requested only once.
    pub lone_from: u32,
    /// Whether each key's value length stays the same throughout the run.
    pub lens_fixed: bool,
    /// A one-line description of the workload.
    pub describe: String,
    /// The number of rows in the trace before it is looped. 0 without a trace.
    round: usize,
    /// `None` unless the trace says which requests found their key.
    pub(super) recording: Option<Arc<Recording>>,
    /// `None` unless the keys are a sample of the site, or their values have another size.
    pub(super) sample: Option<Sample>,
    /// Whether the site can be simulated whole, if its sample cannot answer.
    pub(crate) can_be_whole: bool,
    /// The popularity of all keys of the site. Empty for a trace.
    pub(super) site_bands: Vec<Band>,
    /// The phase before which the run stores the items of a warm cache. Variants of the scenario keep it.
    pub(super) warm_phase: Option<usize>,
    /// The mean length of a generated key with its value.
    pub(super) item_len: f64,
    /// Whether the run simulates remedies for its report.
    pub(crate) advises: bool,
    pub(crate) meter: Option<Arc<Meter>>,
}

/// The keys from which the mean size of a site's items is estimated.
const SIZED_KEYS: u32 = 20_000;

/// Reads the scenario's trace, or generates its key space. A site that is too large to simulate gets a sample of its
/// keys.
pub(crate) fn prepare(scenario: &Scenario) -> Result<Prepared, RunError> {
    prepare_for(scenario, Purpose::Simulation)
}

pub(crate) fn prepare_for(scenario: &Scenario, purpose: Purpose) -> Result<Prepared, RunError> {
    let mut prepared = prepare_keys(scenario, purpose)?;
    if let Some(prefix) = scenario.own_prefix() {
        // A timestamp in the prefix keeps this run from hitting items of an earlier run.
        let prefix = format!("{prefix}{:x}:", clock::unix_now().as_micros());
        let keys = Arc::unwrap_or_clone(prepared.keys).behind(&prefix);
        prepared.keys = Arc::new(keys.ok_or_else(|| RunError::Outside {
            what: "the trace".to_owned(),
            why: format!("a key is too long to stand behind `{prefix}`, as it must on a cluster of others"),
        })?);
    }
    Ok(prepared)
}

fn prepare_keys(scenario: &Scenario, purpose: Purpose) -> Result<Prepared, RunError> {
    let workload = &scenario.workload;
    let seed = scenario.seed;
    let n = match &workload.popularity {
        Wanted::Histogram { buckets } => buckets.iter().map(|bucket| bucket.keys).sum(),
        _ => workload.keys,
    };
    let (popularity, name) = match &workload.popularity {
        Wanted::Trace {
            file,
            limit,
            speed,
            amplify,
            repeat,
        } => {
            let times = u32::try_from(*amplify).expect("at most 10,000");
            let mut recorded = Recorded::open(Path::new(file), *limit)?;
            let Trace { rows, keys, .. } = &recorded.trace;
            let lens_fixed = rows.iter().all(|row| row.value_len == keys.value_len(row.key));
            let value_len_max = limit_sizes(&mut recorded.trace, scenario)?;
            let start = Start::of(&mut recorded, value_len_max);
            let trace = recorded.trace.amplified(times)?;
            let start = start.map(|start| start.amplified(times));
            let describe =
                description::replay(&trace.name, trace.rows.len() as u64, u64::from(trace.keys.len()));
            let round = trace.rows.len();
            let rounds = repeat.then(|| rounds(scenario, &trace.rows));
            let mut trace = match (rounds, &start) {
                (Some(rounds), Some(start)) => trace.repeated_with(rounds, start.new_keys()),
                (Some(rounds), None) => trace.repeated(rounds),
                (None, _) => trace,
            };
            let prepared = Prepared {
                recording: start.map(|start| Arc::new(start.on(&scenario.cluster, &mut trace.keys))),
                round,
                lone_from: trace.keys.len(),
                keys: Arc::new(trace.keys),
                traced: None,
                rows: Some(trace.rows.into()),
                popularity: None,
                lens_fixed,
                describe,
                sample: None,
                can_be_whole: false,
                site_bands: Vec::new(),
                warm_phase: None,
                item_len: 0.0,
                advises: true,
                meter: None,
            };
            return prepared.at_speed(*speed, seed);
        }
        Wanted::Histogram { buckets } => {
            let buckets: Vec<(u64, f64)> = buckets.iter().map(|bucket| (bucket.keys, bucket.share)).collect();
            (Popularity::histogram(&buckets, seed), "histogram".to_owned())
        }
        Wanted::Uniform {} => (Some(Popularity::uniform(n, seed)), "uniform".to_owned()),
        Wanted::Zipf { alpha } => (Popularity::zipf(n, *alpha, seed), format!("Zipf {alpha}")),
        Wanted::Latest { alpha } => (
            Popularity::latest(n, *alpha, seed),
            format!("latest, Zipf {alpha}"),
        ),
    };
    let numbered = |count| KeySpace::numbered(count, &workload.key_size.0, &workload.value_size.0, seed);
    let item_len = |keys: &KeySpace| keys.footprint_bytes() as f64 / f64::from(keys.len());
    let size = popularity.as_ref().and_then(|popularity| {
        let sized = numbered(SIZED_KEYS.min(u32::try_from(n).unwrap_or(u32::MAX)));
        Size::choose(scenario, popularity, item_len(&sized), purpose)
    });
    let Size {
        sample,
        is_too_large_to_warm,
        can_be_whole,
    } = size.unwrap_or_default();
    let site_bands = popularity.as_ref().map_or_else(Vec::new, Popularity::bands);
    let popularity = popularity.map(|whole| match sample.filter(|sample| sample.one_in != 1.0) {
        Some(sample) => whole.sample(sample.one_in),
        None => whole,
    });
    let count = popularity.as_ref().map_or(n, Popularity::keys);
    let count = u32::try_from(count).expect("a scenario has at most a billion keys");
    let lone = if workload.lone_get > 0.0 { LONE_PLACES } else { 0 };
    let mut keys = numbered(count + lone);
    if let Some(sample) = &sample {
        sample.resize_values(scenario, &mut keys);
    }
    let name = match lone {
        0 => name,
        _ => format!(
            "{name}, {} % of gets for keys asked for once",
            workload.lone_get * 100.0
        ),
    };
    Ok(Prepared {
        sample,
        can_be_whole,
        site_bands,
        warm_phase: if is_too_large_to_warm {
            None
        } else {
            scenario.warm_start()
        },
        item_len: item_len(&keys),
        advises: true,
        meter: None,
        keys: Arc::new(keys),
        lone_from: count,
        traced: None,
        rows: None,
        popularity,
        lens_fixed: true,
        round: 0,
        recording: None,
        describe: format!("{name} over {} keys", number::count(n)),
    })
}

/// Cuts the values that no server stores to a size that the servers still refuse. Returns the size of their largest
/// item.
fn limit_sizes(trace: &mut Trace, scenario: &Scenario) -> Result<u32, TraceError> {
    let behaviour = if scenario.cluster.mode != Mode::Attach {
        Behaviour::of(scenario).ok()
    } else {
        None
    };
    let most = behaviour.map_or(ATTACHED_ITEM_BYTES_MAX, |behaviour| {
        behaviour.server.item_size_max_bytes
    });
    let most = u32::try_from(most).unwrap_or(u32::MAX - 1);
    let large = trace.rows.iter().filter(|row| row.value_len > most);
    if let Some(largest) = large.clone().map(|row| row.value_len).max()
        && 2 * large.count() > trace.rows.len()
    {
        return Err(TraceError::File {
            file: trace.name.clone(),
            why: format!(
                "most values are larger than the {} that a server stores, up to {}. Sizes must be in bytes",
                number::bytes(most.into()),
                number::bytes(largest.into())
            ),
        });
    }
    trace
        .rows
        .iter_mut()
        .for_each(|row| row.value_len = row.value_len.min(most + 1));
    Ok(most)
}

/// The requests per second of a trace, if it has times.
fn trace_rate(rows: &[Row]) -> Option<f64> {
    let length_ms = rows.last()?.at_ms;
    (length_ms > 0).then(|| rows.len() as f64 * 1e3 / f64::from(length_ms))
}

/// The requests per second at which a trace is replayed.
fn replay_rate(scenario: &Scenario, rows: &[Row]) -> f64 {
    match (
        scenario.load.mode,
        &scenario.workload.popularity,
        trace_rate(rows),
    ) {
        (Loop::Closed, ..) => CLOSED_LOOP_RATE,
        (
            Loop::Open,
            Wanted::Trace {
                speed: Some(speed), ..
            },
            Some(rate),
        ) => rate * speed,
        (Loop::Open, ..) => scenario.load.rate,
    }
}

/// The number of rounds of a looped trace that the scenario needs, with some to spare.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "limited")]
fn rounds(scenario: &Scenario, rows: &[Row]) -> u32 {
    let spare = if scenario.load.mode == Loop::Closed {
        10.0
    } else {
        1.5
    };
    let requests = scenario.phases.iter().map(|phase| match phase.length {
        Length::Requests(count) => count as f64 * scenario.workload.multiget as f64,
        Length::Time(length) | Length::Steady(length) => {
            spare * length.as_secs_f64() * replay_rate(scenario, rows) * scenario.workload.multiget as f64
        }
        Length::TraceEnd => LOOPED_ROWS_MAX,
    });
    (requests.sum::<f64>().min(LOOPED_ROWS_MAX) / rows.len() as f64).ceil() as u32
}

impl Prepared {
    /// The keys of the site that one key of the run stands for.
    pub(crate) fn one_in(&self) -> f64 {
        self.sample.map_or(1.0, |sample| sample.one_in)
    }

    /// The scenario as it runs: that of the site, or that of its sample.
    pub(super) fn sized<'a>(&self, site: &'a Scenario) -> Cow<'a, Scenario> {
        self.sample
            .map_or(Cow::Borrowed(site), |sample| Cow::Owned(sample.of(site)))
    }

    /// Turns the outcome of [`Prepared::sized`] into that of the site.
    pub(super) fn scale_back(&self, site: &Scenario, outcome: &mut RunResult) {
        if let Some(sample) = &self.sample {
            let sized = sample.of(site);
            let window =
                (sized.load.mode == Loop::Open).then(|| window_gets(&sized, self) as f64 / read_rate(&sized));
            sample.scale_back(site, window, outcome);
        }
    }

    /// The expected duration of a replay, divided by that of its trace. `None` unless a trace has times.
    pub(super) fn ttl_factor(&self, scenario: &Scenario) -> Option<f64> {
        let rows = self.rows.as_ref()?;
        Some(trace_rate(rows)? / replay_rate(scenario, rows))
    }

    /// Notes in `outcome` how a replay of `issued` requests differed from its trace.
    pub(super) fn add_caveats(&self, outcome: &mut RunResult, issued: u64) {
        let Some(rows) = &self.rows else {
            return;
        };
        outcome.add_caveats(
            self.recording
                .as_ref()
                .and_then(|recording| recording.difference(&outcome.measured)),
        );
        let rounds = (issued as f64 / self.round as f64).ceil();
        if rounds > 1.0 {
            outcome.add_caveats([format!(
                "The trace was repeated, in {} rounds. Each brought new keys at the rate at which the trace ends. A longer \
                 recording is more exact.",
                number::whole(rounds)
            )]);
        }
        if issued > rows.len() as u64 {
            outcome.hits_too_often = true;
            let rows = number::count(rows.len() as u64);
            outcome.add_caveats([format!(
                "After {rows} requests, all keys came again. From there on, the hit rate is too high."
            )]);
        }
    }

    fn at_speed(mut self, speed: Option<f64>, seed: u64) -> Result<Self, RunError> {
        if let (Some(speed), Some(rows)) = (speed, &self.rows) {
            let traced = Schedule::traced(Arc::clone(rows), speed, stream(seed, "arrivals", 0));
            self.traced = Some(traced.ok_or(RunError::Timeless)?);
        }
        Ok(self)
    }

    /// Creates a request source, positioned at the first request.
    #[must_use]
    pub(crate) fn source(&self, scenario: &Scenario) -> Source {
        let repeat = matches!(scenario.workload.popularity, Wanted::Trace { repeat: true, .. });
        match (&self.rows, &self.popularity) {
            (Some(rows), _) => Source::Replay {
                rows: Arc::clone(rows),
                position: 0,
                repeat,
            },
            (None, Some(popularity)) => Source::Drawn {
                popularity: popularity.clone(),
                mix: scenario.workload.mix,
                random: stream(scenario.seed, "requests", 0),
                keys: Arc::clone(&self.keys),
                lone: (self.lone_from < self.keys.len()).then(|| Lone {
                    share: scenario.workload.lone_get,
                    places: self.lone_from..self.keys.len(),
                    next: 0,
                }),
            },
            (None, None) => unreachable!("prepared with one of the two"),
        }
    }
}

/// Builds the scenario's request pacing (open or closed loop), starting at `now`.
pub(super) fn pace(scenario: &Scenario, prepared: &Prepared, now: Nanos) -> Pace {
    let load = &scenario.load;
    let whole = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
    match load.mode {
        Loop::Open => Pace::Open {
            schedule: Box::new(match &prepared.traced {
                Some(traced) => traced.clone().starting_at(now),
                None => Schedule::new(load.arrival, load.rate, now, stream(scenario.seed, "arrivals", 0)),
            }),
            max_in_flight: whole(load.max_in_flight),
        },
        Loop::Closed => Pace::Closed {
            window: whole(load.pipeline * load.connections),
        },
    }
}

/// Returns the number of gets per window for measuring hit rate dips and recovery: about one second's worth
/// in an open loop, and 5,000 in a replay or a closed loop.
pub(super) fn window_gets(scenario: &Scenario, prepared: &Prepared) -> u64 {
    const REPLAY_WINDOW: u64 = 5_000;
    /// A replay with fewer requests has windows of 1,000 gets, so that it has enough of them.
    const SHORT_REPLAY: u64 = 200_000;
    let replayed = matches!(scenario.workload.popularity, Wanted::Trace { .. });
    let requests = scenario
        .phases
        .iter()
        .try_fold(0, |sum: u64, phase| match phase.length {
            Length::Requests(count) => Some(sum.saturating_add(count)),
            Length::Time(_) | Length::Steady(_) | Length::TraceEnd => None,
        });
    let ends = matches!(
        scenario.workload.popularity,
        Wanted::Trace {
            repeat: false,
            amplify: 1,
            ..
        }
    );
    let rows = if ends {
        prepared.rows.as_ref().map(|rows| rows.len() as u64)
    } else {
        None
    };
    if replayed
        && requests
            .into_iter()
            .chain(rows)
            .any(|requests| requests < SHORT_REPLAY)
    {
        return 1_000;
    }
    if replayed || scenario.load.mode == Loop::Closed {
        return REPLAY_WINDOW;
    }
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "clamped")]
    let thousands = (read_rate(scenario) / 1000.0).round().clamp(1.0, 1e6) as u64;
    thousands * 1000
}

/// The keys that an open loop reads in a second.
fn read_rate(scenario: &Scenario) -> f64 {
    scenario.load.rate * scenario.workload.mix.get * scenario.workload.multiget as f64
}

#[cfg(test)]
mod tests {
    use super::prepare;
    use crate::scenario::{Overrides, from_text};

    #[test]
    fn runs_on_an_attached_cluster_use_distinct_keys() {
        let text = r#"
            name = "again"
            cluster = { mode = "attach", nodes = ["a=127.0.0.1:1"] }
            phase = [{ name = "only", kind = "measure", duration = "1s" }]
        "#;
        let overrides = Overrides {
            allow_writes: true,
            ..Overrides::default()
        };
        let scenario = from_text("again.toml", text, &overrides).unwrap();
        let a_key = || prepare(&scenario).unwrap().keys.text(0, &mut Vec::new()).to_vec();
        let earlier = a_key();
        assert!(earlier.starts_with(b"loadtest:"));
        assert_ne!(a_key(), earlier);
    }
}
