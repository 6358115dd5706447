//! Benchmark results, as text and JSON.

use std::fmt::Write;
use std::time::Duration;

use serde::Serialize;

use super::{Bench, Work};
use crate::drive::load_generator::Tally;
use crate::exit::Exit;
use crate::measure::histogram::Latencies;
use crate::measure::outcome::{Percentiles, ratio};

/// The load generator was the bottleneck if it dropped more than this fraction of its scheduled requests, or if
/// its p99 send delay exceeds `LAG_P99_MAX_US`.
const DROPPED_MAX: f64 = 0.001;
const LAG_P99_MAX_US: u64 = 10_000;

/// The results of one timed period of load against one server.
#[derive(Debug)]
pub(super) struct Slice {
    pub tally: Tally,
    pub elapsed: Duration,
    pub server_cpu_nanos: Option<u64>,
    pub client_cpu_nanos: Option<u64>,
    pub rss_bytes: Option<u64>,
}

/// The benchmark's results, accumulated over all measurement periods and servers.
pub(super) struct BenchResult {
    open: bool,
    multiget: usize,
    targets: Vec<TargetResult>,
}

struct TargetResult {
    name: String,
    total: Tally,
    elapsed: Duration,
    /// Throughput in each round. The two CPU time lists below also have one entry per round.
    requests_per_second: Vec<f64>,
    server_cpu_us: Vec<f64>,
    client_cpu_us: Vec<f64>,
    rss_bytes: Option<u64>,
}

#[derive(Debug, Serialize)]
struct Json<'a> {
    targets: Vec<JsonTarget<'a>>,
    ratios: Vec<Ratio>,
}

#[derive(Debug, Serialize)]
struct JsonTarget<'a> {
    name: &'a str,
    requests: u64,
    seconds: f64,
    requests_per_second: f64,
    keys_per_request: usize,
    gets: u64,
    hits: u64,
    hit_rate: Option<f64>,
    sets: u64,
    errors: u64,
    timeouts: u64,
    dropped: u64,
    mismatches: u64,
    server_cpu_us_per_request: Option<f64>,
    client_cpu_us_per_request: Option<f64>,
    server_rss_bytes: Option<u64>,
    get: Option<Latency>,
    set: Option<Latency>,
}

#[derive(Debug, Serialize)]
struct Latency {
    response: Percentiles,
    service: Percentiles,
    lag: Percentiles,
}

/// The first server's performance relative to another server's.
#[derive(Debug, Serialize)]
struct Ratio {
    target: String,
    against: String,
    rounds: usize,
    /// Median of the per-round ratios of server CPU per request.
    cpu: Option<f64>,
    /// Ratio of the lower quartiles of CPU time per request. It approximates the result on an idle machine.
    cpu_q1: Option<f64>,
    /// Median of the per-round ratios of requests per second.
    throughput: Option<f64>,
}

impl TargetResult {
    fn new(name: String) -> Self {
        Self {
            name,
            total: Tally::default(),
            elapsed: Duration::ZERO,
            requests_per_second: Vec::new(),
            server_cpu_us: Vec::new(),
            client_cpu_us: Vec::new(),
            rss_bytes: None,
        }
    }
}

impl BenchResult {
    pub(super) fn new(bench: &Bench) -> Self {
        Self {
            open: matches!(bench.work, Work::Open { .. }),
            multiget: bench.plan.multiget,
            targets: bench
                .targets
                .iter()
                .map(|target| TargetResult::new(target.name.clone()))
                .collect(),
        }
    }

    pub(super) fn add(&mut self, number: usize, slice: Slice) {
        let target = &mut self.targets[number];
        let requests = slice.tally.requests.max(1) as f64;
        target.total.add(&slice.tally);
        target.elapsed += slice.elapsed;
        target
            .requests_per_second
            .push(slice.tally.requests as f64 / slice.elapsed.as_secs_f64());
        target
            .server_cpu_us
            .extend(slice.server_cpu_nanos.map(|nanos| nanos as f64 / 1e3 / requests));
        target
            .client_cpu_us
            .extend(slice.client_cpu_nanos.map(|nanos| nanos as f64 / 1e3 / requests));
        target.rss_bytes = target.rss_bytes.max(slice.rss_bytes);
    }

    /// Returns `RunError` for wrong values or no replies, and `Invalid` if the generator lagged.
    pub(super) fn exit(&self) -> Exit {
        if self
            .targets
            .iter()
            .any(|target| target.total.mismatches > 0 || target.total.requests == 0)
        {
            Exit::RunError
        } else if self.targets.iter().any(|target| self.lagged(target).is_some()) {
            Exit::Invalid
        } else {
            Exit::Pass
        }
    }

    fn lagged(&self, target: &TargetResult) -> Option<String> {
        let total = &target.total;
        let dropped = ratio(total.dropped, total.dropped + total.requests + total.errors).unwrap_or(0.0);
        let lag = total
            .get_latency
            .lag
            .quantile(0.99)
            .max(total.set_latency.lag.quantile(0.99));
        if !self.open || (dropped <= DROPPED_MAX && lag <= LAG_P99_MAX_US) {
            return None;
        }
        Some(format!(
            "{:.2} % of the arrivals dropped, schedule late by {lag} µs at p99",
            dropped * 100.0
        ))
    }

    pub(super) fn text(&self) -> String {
        let mut out = String::new();
        let _ = writeln!(
            out,
            "{:<16} {:>11} {:>9} {:>10} {:>10} {:>9} {:>8} {:>8} {:>8} {:>8}",
            "target", "req/s", "hit rate", "cpu µs/req", "client", "rss MiB", "p50 µs", "p99", "p99.9", "max"
        );
        for target in &self.targets {
            let total = &target.total;
            let mut response = total.get_latency.response.clone();
            response.add(&total.set_latency.response);
            let _ = writeln!(
                out,
                "{:<16} {:>11.0} {:>9} {:>10} {:>10} {:>9} {:>8} {:>8} {:>8} {:>8}",
                target.name,
                total.requests as f64 / target.elapsed.as_secs_f64(),
                or_dash(ratio(total.hits, total.gets), 4),
                or_dash(median(&target.server_cpu_us), 2),
                or_dash(median(&target.client_cpu_us), 2),
                or_dash(target.rss_bytes.map(|bytes| bytes as f64 / f64::from(1 << 20)), 1),
                response.quantile(0.5),
                response.quantile(0.99),
                response.quantile(0.999),
                response.max(),
            );
        }
        for target in &self.targets {
            let total = &target.total;
            let _ = writeln!(
                out,
                "{}: {} requests, {} hits, every value checked, {} mismatches, {} errors ({} timeouts)",
                target.name, total.requests, total.hits, total.mismatches, total.errors, total.timeouts
            );
            if let Some(mismatch) = &total.first_mismatch {
                let _ = writeln!(out, "{}: first mismatch: {mismatch}", target.name);
            }
            if self.open {
                let mut lag = total.get_latency.lag.clone();
                lag.add(&total.set_latency.lag);
                let mut service = total.get_latency.service.clone();
                service.add(&total.set_latency.service);
                let _ = writeln!(
                    out,
                    "{}: latency is from the intended start; service p99 {} µs, schedule lag p99 {} µs, {} dropped",
                    target.name,
                    service.quantile(0.99),
                    lag.quantile(0.99),
                    total.dropped
                );
            }
            if let Some(why) = self.lagged(target) {
                let _ = writeln!(
                    out,
                    "{}: INVALID: the generator could not keep its schedule: {why}",
                    target.name
                );
            }
        }
        for ratio in self.ratios() {
            let _ = writeln!(
                out,
                "{} / {}: cpu per request {}x (quiet quartile {}x), throughput {}x, {} rounds",
                ratio.target,
                ratio.against,
                or_dash(ratio.cpu, 3),
                or_dash(ratio.cpu_q1, 3),
                or_dash(ratio.throughput, 3),
                ratio.rounds
            );
        }
        out
    }

    pub(super) fn json(&self) -> String {
        let targets = self.targets.iter().map(|target| {
            let total = &target.total;
            let told = |latencies: &Latencies| {
                (latencies.response.count() > 0).then(|| Latency {
                    response: latencies.response.percentiles(),
                    service: latencies.service.percentiles(),
                    lag: latencies.lag.percentiles(),
                })
            };
            JsonTarget {
                name: &target.name,
                requests: total.requests,
                seconds: target.elapsed.as_secs_f64(),
                requests_per_second: total.requests as f64 / target.elapsed.as_secs_f64(),
                keys_per_request: self.multiget,
                gets: total.gets,
                hits: total.hits,
                hit_rate: ratio(total.hits, total.gets),
                sets: total.sets,
                errors: total.errors,
                timeouts: total.timeouts,
                dropped: total.dropped,
                mismatches: total.mismatches,
                server_cpu_us_per_request: median(&target.server_cpu_us),
                client_cpu_us_per_request: median(&target.client_cpu_us),
                server_rss_bytes: target.rss_bytes,
                get: told(&total.get_latency),
                set: told(&total.set_latency),
            }
        });
        let json = Json {
            targets: targets.collect(),
            ratios: self.ratios(),
        };
        serde_json::to_string_pretty(&json).expect("plain numbers and text always serialise")
    }

    fn ratios(&self) -> Vec<Ratio> {
        let Some((first, others)) = self.targets.split_first() else {
            return Vec::new();
        };
        others
            .iter()
            .map(|other| Ratio {
                target: first.name.clone(),
                against: other.name.clone(),
                rounds: first.requests_per_second.len(),
                cpu: pairwise(&first.server_cpu_us, &other.server_cpu_us),
                cpu_q1: quantile(&first.server_cpu_us, 0.25)
                    .zip(quantile(&other.server_cpu_us, 0.25))
                    .map(|(ours, theirs)| ours / theirs),
                throughput: pairwise(&first.requests_per_second, &other.requests_per_second),
            })
            .collect()
    }
}

/// Divides the two series round by round and returns the median ratio.
fn pairwise(ours: &[f64], theirs: &[f64]) -> Option<f64> {
    let ratios: Vec<f64> = ours
        .iter()
        .zip(theirs)
        .map(|(ours, theirs)| ours / theirs)
        .collect();
    median(&ratios)
}

fn median(values: &[f64]) -> Option<f64> {
    quantile(values, 0.5)
}

/// Interpolates linearly between the two nearest values.
fn quantile(values: &[f64], quantile: f64) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let place = quantile * sorted.len().checked_sub(1)? as f64;
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "inside the list"
    )]
    let below = place.floor() as usize;
    let above = sorted.get(below + 1).unwrap_or(&sorted[below]);
    Some(sorted[below] + (above - sorted[below]) * place.fract())
}

fn or_dash(value: Option<f64>, decimals: usize) -> String {
    value.map_or_else(|| "-".into(), |value| format!("{value:.decimals$}"))
}

#[cfg(test)]
mod tests {
    use super::{median, pairwise, quantile};

    #[test]
    fn medians_and_quartiles_lie_between_neighbours() {
        assert_eq!(median(&[]), None);
        assert_eq!(median(&[3.0]), Some(3.0));
        assert_eq!(median(&[4.0, 1.0, 3.0, 2.0]), Some(2.5));
        assert_eq!(quantile(&[1.0, 2.0, 3.0, 4.0, 5.0], 0.25), Some(2.0));
        // A single outlier round does not affect the result.
        assert_eq!(pairwise(&[1.0, 1.0, 90.0], &[2.0, 2.0, 2.0]), Some(0.5));
    }
}
