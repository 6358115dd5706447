//! `loadtest bench`: measures a server's speed and CPU cost per request. It stores all keys first, then sends
//! load and verifies every value.
//!
//! Several servers take turns in short slices and are compared by CPU time per request. On a shared machine,
//! CPU time is less noisy than wall time.

mod drive;
mod result;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use self::drive::{LoadThreads, Work};
use self::result::{BenchResult, Slice};
use super::output::{self, Content};
use crate::drive::load_generator::Plan;
use crate::exit::Exit;
use crate::{program, quantity};

/// Key limit. The benchmark keeps a 4-byte version per key in memory.
const KEYS_MAX: u64 = 100_000_000;
/// The server that is measured without `--target`.
const DEFAULT_TARGET: &str = "server=127.0.0.1:11211";
/// Minimum number of rounds when servers are compared without `--rounds`.
const ROUNDS_MIN: usize = 13;

/// The arguments of `loadtest bench`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct BenchArgs {
    /// Server to measure, with the ids of its processes. Repeat it to compare others with the first. Example: --target
    /// memcached=127.0.0.1:11211,4711
    #[arg(long, value_name = "NAME=HOST:PORT[,PID]…", value_parser = target)]
    target: Vec<Target>,
    /// Threads of the load generator. Example: --threads 2
    #[arg(short = 'T', long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    threads: u16,
    /// Connections per thread. Example: --clients 100
    #[arg(short, long, value_name = "N", default_value_t = 50, value_parser = quantity::count::<u16, 1, 65_535>)]
    clients: u16,
    /// Requests that are sent together. The next ones follow after all replies. Example: --pipeline 16
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = quantity::count::<u16, 1, 10_000>)]
    pipeline: u16,
    /// Number of sets to number of gets. Example: --ratio 1:1
    #[arg(long, value_name = "SET:GET", default_value = "1:10", value_parser = set_share)]
    ratio: SetShare,
    /// Keys per get. Example: --multi-key-get 50
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = quantity::count::<u16, 1, 1_000>)]
    multi_key_get: u16,
    /// Length of keys. Shorter ones are filled with zeros. Example: --key-size 32
    #[arg(short = 'K', long, value_name = "BYTES", default_value = "0", value_parser = quantity::length::<u32, 250>)]
    key_size: u32,
    /// Length of values. Example: --data-size 100
    #[arg(short, long, value_name = "BYTES", default_value = "32", value_parser = quantity::length::<u32, { 1 << 27 }>)]
    data_size: u32,
    /// Beginning of every key. Example: --key-prefix test:
    #[arg(long, value_name = "TEXT", default_value = "bench-")]
    key_prefix: String,
    /// Highest key number. Keys are chosen uniformly. Example: --key-maximum 1000000
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = quantity::count::<u64, 0, { KEYS_MAX - 1 }>)]
    key_maximum: u64,
    /// Requests per second of all connections together. Example: --qps 10000 [default: as many as possible]
    #[arg(short, long, value_name = "N", value_parser = quantity::rate)]
    qps: Option<f64>,
    /// Requests per connection, instead of --test-time. Example: --requests 5000
    #[arg(short = 'n', long, value_name = "N", conflicts_with = "qps", value_parser = quantity::any_count::<u64>)]
    requests: Option<u64>,
    /// Duration for each server, in seconds. Example: --test-time 30
    #[arg(long, value_name = "SECONDS", default_value_t = 10.0, value_parser = quantity::seconds)]
    test_time: f64,
    /// Rounds for each server. Servers take turns. Example: --rounds 20 [default: as many as fit into the time, at least 13]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rounds: Option<u32>,
    /// Duration of a round, in seconds. Example: --slice 1
    #[arg(long, value_name = "SECONDS", default_value_t = 0.5, value_parser = quantity::seconds)]
    slice: f64,
    /// Longest wait for a reply, in seconds. Example: --timeout 10
    #[arg(long, value_name = "SECONDS", default_value_t = 5.0, value_parser = quantity::seconds)]
    timeout: f64,
    /// Seed of the random numbers. Example: --seed 7
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Write the figures to this file as JSON. `-` prints them. Example: --json figures.json
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Do not store the keys first
    #[arg(long, hide = true)]
    noload: bool,
}

/// A server to benchmark, and the processes whose CPU time is charged to it.
#[derive(Debug, Clone)]
struct Target {
    name: String,
    address: SocketAddr,
    pids: Vec<u32>,
}

fn target(text: &str) -> Result<Target, String> {
    let expected = || "expected NAME=HOST:PORT[,PID]…".to_owned();
    let (name, rest) = text.split_once('=').ok_or_else(expected)?;
    let mut parts = rest.split(',');
    let address = parts.next().ok_or_else(expected)?;
    let found = service::look_up(address).map_err(|error| format!("{address}: {error}"))?;
    Ok(Target {
        name: name.to_owned(),
        address: *found.first().ok_or_else(expected)?,
        pids: parts
            .map(|pid| pid.parse().map_err(|_no_number| expected()))
            .collect::<Result<_, _>>()?,
    })
}

/// The fraction of requests that are sets.
#[derive(Debug, Clone, Copy)]
struct SetShare(f64);

fn set_share(text: &str) -> Result<SetShare, String> {
    let numbers = text.split_once(':').and_then(|(sets, gets)| {
        let sets = sets.parse::<u32>().ok()?;
        let gets = gets.parse::<u32>().ok()?;
        Some((f64::from(sets), f64::from(gets)))
    });
    numbers
        .filter(|(sets, gets)| sets + gets > 0.0)
        .map(|(sets, gets)| SetShare(sets / (sets + gets)))
        .ok_or_else(|| "expected SET:GET, like 1:10".to_owned())
}

fn seconds(name: &str, seconds: f64) -> Result<Duration, String> {
    Duration::try_from_secs_f64(seconds)
        .ok()
        .filter(|time| !time.is_zero())
        .ok_or_else(|| format!("--{name} {seconds}: expected seconds above 0"))
}

/// An error that prevented the benchmark from running.
#[derive(Debug, thiserror::Error)]
enum BenchError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("{source}: {cause}", cause = source.source)]
    Connect {
        #[from]
        source: crate::drive::io_driver::ConnectError,
    },
    #[error("{target}: {errors} of {keys} keys could not be stored before the test")]
    Load { target: String, errors: u64, keys: u64 },
    #[error("an internal thread failed")]
    Gone,
}

/// The benchmark's settings, validated from `BenchArgs`.
#[derive(Debug, Clone)]
struct Bench {
    targets: Vec<Target>,
    plan: Plan,
    threads: usize,
    connections: usize,
    work: Work,
    rounds: usize,
    seed: u64,
    timeout: Duration,
    /// Whether the benchmark first stores all keys.
    fills: bool,
}

impl BenchArgs {
    fn check(&self) -> Result<Bench, String> {
        let mut targets = self.target.clone();
        if targets.is_empty() {
            targets.push(target(DEFAULT_TARGET)?);
        }
        let test_time = seconds("test-time", self.test_time)?;
        let slice = seconds("slice", self.slice)?;
        let qps = self.qps.filter(|qps| *qps != 0.0);
        if let Some(qps) = qps.filter(|qps| !(*qps > 0.0 && *qps <= 1e8)) {
            return Err(format!(
                "--qps {qps}: expected a number above 0 and up to 100,000,000"
            ));
        }
        let (lasting, rounds) = match (targets.len(), self.rounds) {
            (_, Some(rounds)) => (slice, rounds as usize),
            (1, None) => (test_time, 1),
            (_, None) => {
                let fit = test_time.as_nanos() / slice.as_nanos();
                (slice, usize::try_from(fit).unwrap_or(usize::MAX).max(ROUNDS_MIN))
            }
        };
        Ok(Bench {
            targets,
            plan: Plan {
                key_prefix: self.key_prefix.clone().into_bytes(),
                key_len: self.key_size as usize,
                keys: self.key_maximum + 1,
                value_len: self.data_size as usize,
                set_share: self.ratio.0,
                multiget: self.multi_key_get.into(),
                pipeline: self.pipeline.into(),
            },
            threads: self.threads.into(),
            connections: self.clients.into(),
            work: match (qps, self.requests) {
                (Some(rate), _) => Work::Open { lasting, rate },
                (None, Some(per_connection)) => Work::Requests { per_connection },
                (None, None) => Work::Closed { lasting },
            },
            rounds,
            seed: self.seed,
            timeout: seconds("timeout", self.timeout)?,
            fills: !self.noload,
        })
    }
}

/// Runs the benchmark.
#[must_use]
pub(crate) fn main(args: &BenchArgs) -> Exit {
    let refuse = |error: &dyn std::fmt::Display, exit| {
        eprintln!("{} bench: {error}", program::name());
        exit
    };
    let bench = match args.check() {
        Ok(bench) => bench,
        Err(problem) => return refuse(&problem, Exit::BadInput),
    };
    if let Some(path) = args.json.as_deref().filter(|path| *path != Path::new("-"))
        && let Err(exit) = output::check("--json", path, Content::Json, &[])
    {
        return exit;
    }
    let result = match measure(&bench) {
        Ok(result) => result,
        Err(error) => return refuse(&error, Exit::RunError),
    };
    if args.json.as_deref() == Some(Path::new("-")) {
        return match super::print(&(result.json() + "\n")) {
            Exit::Pass => result.exit(),
            failed => failed,
        };
    }
    if let Some(path) = &args.json
        && let Err(error) = std::fs::write(path, result.json())
    {
        return refuse(&format!("{}: {error}", path.display()), Exit::RunError);
    }
    match super::print(&result.text()) {
        Exit::Pass => result.exit(),
        failed => failed,
    }
}

fn measure(bench: &Bench) -> Result<BenchResult, BenchError> {
    let keys = bench.plan.keys;
    // The benchmarked servers may share their items, as a server and its proxy do. So they all use the same
    // table of key versions.
    let versions: Arc<[AtomicU32]> = (0..keys).map(|_| AtomicU32::new(0)).collect();
    let load_threads = LoadThreads::start(bench, vec![versions; bench.targets.len()])?;
    for (number, target) in bench.targets.iter().enumerate() {
        load_threads.work(number, Work::Connect)?;
        let errors = if bench.fills {
            load_threads.work(number, Work::Fill)?.errors
        } else {
            0
        };
        if errors > 0 {
            let target = target.name.clone();
            return Err(BenchError::Load { target, errors, keys });
        }
    }
    let mut result = BenchResult::new(bench);
    if bench.rounds > 1 {
        // Run one unmeasured round to warm up connections, caches and branch predictors.
        for number in 0..bench.targets.len() {
            load_threads.work(number, bench.work)?;
        }
    }
    for round in 0..bench.rounds {
        for position in 0..bench.targets.len() {
            // Rotate the order of the servers in each round.
            let number = (position + round) % bench.targets.len();
            result.add(number, slice(bench, &load_threads, number, bench.work)?);
        }
    }
    Ok(result)
}

/// Runs the load against one server for one timed measurement, and records server and client CPU time.
fn slice(bench: &Bench, load_threads: &LoadThreads, number: usize, work: Work) -> Result<Slice, BenchError> {
    let pids = &bench.targets[number].pids;
    let of_all = |of: fn(u32) -> Option<u64>| {
        let sum = pids.iter().map(|pid| of(*pid)).sum::<Option<u64>>();
        if pids.is_empty() { None } else { sum }
    };
    let own = || service::system::cpu_nanos(std::process::id());
    let server_before = of_all(service::system::cpu_nanos);
    let own_before = own();
    let start = crate::clock::now();
    let tally = load_threads.work(number, work)?;
    let elapsed = start.elapsed();
    let spent = |after: Option<u64>, before: Option<u64>| Some(after?.saturating_sub(before?));
    Ok(Slice {
        tally,
        elapsed,
        server_cpu_nanos: spent(of_all(service::system::cpu_nanos), server_before),
        client_cpu_nanos: spent(own(), own_before),
        rss_bytes: of_all(service::system::resident_bytes),
    })
}
