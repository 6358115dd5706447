//! Builds the key space, request source and pacing from a scenario.

use std::path::Path;
use std::sync::Arc;

use super::RunError;
use crate::clock;
use crate::drive::lookaside::Pace;
use crate::drive::source::{Lone, Source};
use crate::number;
use crate::scenario::{Loop, Popularity as Wanted, Scenario};
use crate::workload::arrival::{Nanos, Schedule};
use crate::workload::keyspace::KeySpace;
use crate::workload::popularity::Popularity;
use crate::workload::seed::stream;
use crate::workload::trace::{Row, Trace};

/// Number of key numbers reserved for keys that are requested only once. It limits how many such requests can
/// be in flight.
const LONE_PLACES: u32 = 16_384;

/// Data that is expensive to build and shared by all runs of a scenario.
#[derive(Debug, Clone)]
pub struct Prepared {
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
}

/// Reads the scenario's trace, or generates its key space.
pub fn prepare(scenario: &Scenario) -> Result<Prepared, RunError> {
    let mut prepared = prepare_keys(scenario)?;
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

fn prepare_keys(scenario: &Scenario) -> Result<Prepared, RunError> {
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
            ..
        } => {
            let times = u32::try_from(*amplify).expect("at most 10,000");
            let trace = Trace::open(Path::new(file), *limit)?.amplified(times)?;
            let lens_fixed = trace
                .rows
                .iter()
                .all(|row| row.value_len == trace.keys.value_len(row.key));
            let describe = format!(
                "trace {}, {} requests, {} keys",
                trace.name,
                number::count(trace.rows.len() as u64),
                number::count(u64::from(trace.keys.len()))
            );
            let prepared = Prepared {
                lone_from: trace.keys.len(),
                keys: Arc::new(trace.keys),
                traced: None,
                rows: Some(trace.rows.into()),
                popularity: None,
                lens_fixed,
                describe,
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
    let count = u32::try_from(n).expect("a scenario has at most ten million keys");
    let lone = if workload.lone_get > 0.0 { LONE_PLACES } else { 0 };
    let keys = KeySpace::numbered(count + lone, &workload.key_size.0, &workload.value_size.0, seed);
    let name = match lone {
        0 => name,
        _ => format!(
            "{name}, {} % of gets for keys asked for once",
            workload.lone_get * 100.0
        ),
    };
    Ok(Prepared {
        keys: Arc::new(keys),
        lone_from: count,
        traced: None,
        rows: None,
        popularity,
        lens_fixed: true,
        describe: format!("{name} over {} keys", number::count(n)),
    })
}

impl Prepared {
    fn at_speed(mut self, speed: Option<f64>, seed: u64) -> Result<Self, RunError> {
        if let (Some(speed), Some(rows)) = (speed, &self.rows) {
            let traced = Schedule::traced(Arc::clone(rows), speed, stream(seed, "arrivals", 0));
            self.traced = Some(traced.ok_or(RunError::Timeless)?);
        }
        Ok(self)
    }

    /// Creates a request source, positioned at the first request.
    #[must_use]
    pub fn source(&self, scenario: &Scenario) -> Source {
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
pub(super) fn window_gets(scenario: &Scenario) -> u64 {
    const REPLAY_WINDOW: u64 = 5_000;
    const OPEN_WINDOW_MAX: u64 = 20_000;
    let replayed = matches!(scenario.workload.popularity, Wanted::Trace { .. });
    if replayed || scenario.load.mode == Loop::Closed {
        return REPLAY_WINDOW;
    }
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "clamped")]
    let thousands = (scenario.load.rate / 1000.0).round().clamp(1.0, 1e6) as u64;
    (thousands * 1000).min(OPEN_WINDOW_MAX)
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
