//! The benchmark's load threads. Each has its own runtime, `IoDriver` and `LoadGenerator`, and runs one job at a time.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::sync::mpsc as tokio_mpsc;
use tokio::task::LocalSet;

use super::{Bench, BenchError};
use crate::clock;
use crate::drive::io_driver::{IoDriver, nanos};
use crate::drive::load_generator::{LoadGenerator, Plan, Tally, Task, thread_seed};
use crate::workload::arrival::{Arrival, Schedule};
use crate::workload::seed::stream;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Limit on in-flight requests per thread. Further arrivals are dropped and counted.
const IN_FLIGHT_MAX: usize = 4096;
/// Extra time, on top of request timeouts, to wait for a load thread's result after a timed measurement. After
/// that, the thread is considered stuck.
const GRACE: Duration = Duration::from_secs(60);

/// A task that a load thread runs against one server.
#[derive(Debug, Clone, Copy)]
pub(super) enum Work {
    Connect,
    /// Store all keys once.
    Fill,
    Closed {
        lasting: Duration,
    },
    Requests {
        per_connection: u64,
    },
    Open {
        lasting: Duration,
        /// The request rate to generate, in requests per second summed over all threads.
        rate: f64,
    },
}

struct Job {
    target: usize,
    work: Work,
}

type Answer = Result<Tally, BenchError>;

/// The pool of load threads. Dropping it stops them.
pub(super) struct LoadThreads {
    jobs: Vec<tokio_mpsc::UnboundedSender<Job>>,
    answers: mpsc::Receiver<Answer>,
    threads: Vec<JoinHandle<()>>,
    /// How long to wait for a thread's result beyond the job's planned duration.
    timeout: Duration,
}

/// The configuration of one load thread.
struct ThreadConfig {
    number: u64,
    threads: u64,
    connections: usize,
    addresses: Vec<SocketAddr>,
    versions: Vec<Arc<[AtomicU32]>>,
    plan: Plan,
    seed: u64,
    timeout: Duration,
    epoch: Instant,
}

impl LoadThreads {
    pub(super) fn start(bench: &Bench, versions: Vec<Arc<[AtomicU32]>>) -> Result<Self, BenchError> {
        let epoch = clock::now();
        let (answer, answers) = mpsc::channel();
        let mut load_threads = Self {
            jobs: Vec::new(),
            answers,
            threads: Vec::new(),
            timeout: GRACE + bench.timeout * 16,
        };
        for number in 0..bench.threads as u64 {
            let (sender, mut jobs) = tokio_mpsc::unbounded_channel();
            let config = ThreadConfig {
                number,
                threads: bench.threads as u64,
                connections: bench.connections,
                addresses: bench.targets.iter().map(|target| target.address).collect(),
                versions: versions.clone(),
                plan: bench.plan.clone(),
                seed: bench.seed,
                timeout: bench.timeout,
                epoch,
            };
            let answer = answer.clone();
            let thread = std::thread::Builder::new()
                .name(format!("bench-{number}"))
                .spawn(move || {
                    let ended = tokio::runtime::Builder::new_current_thread()
                        .enable_all()
                        .build()
                        .and_then(|runtime| {
                            LocalSet::new().block_on(&runtime, run_thread(config, &mut jobs, &answer))
                        });
                    if let Err(error) = ended {
                        // The send fails only if the `LoadThreads` was already dropped.
                        let _ = answer.send(Err(error.into()));
                    }
                })?;
            load_threads.jobs.push(sender);
            load_threads.threads.push(thread);
        }
        Ok(load_threads)
    }

    /// Runs `work` against `target` on all load threads and returns the sum of their counters.
    pub(super) fn work(&self, target: usize, work: Work) -> Result<Tally, BenchError> {
        for sender in &self.jobs {
            sender
                .send(Job { target, work })
                .map_err(|_closed| BenchError::Gone)?;
        }
        let lasting = match work {
            Work::Closed { lasting } | Work::Open { lasting, .. } => lasting,
            // These benchmark jobs have no fixed duration. If the server freezes, request timeouts end them.
            Work::Connect | Work::Fill | Work::Requests { .. } => Duration::from_secs(86_400),
        };
        let mut total = Tally::default();
        for _ in &self.jobs {
            let tally = self
                .answers
                .recv_timeout(lasting + self.timeout)
                .map_err(|_late| BenchError::Gone)??;
            total.add(&tally);
        }
        Ok(total)
    }
}

impl Drop for LoadThreads {
    fn drop(&mut self) {
        self.jobs.clear();
        for thread in self.threads.drain(..) {
            // Ignore the join error, because a panicking thread has already printed its message to stderr.
            let _ = thread.join();
        }
    }
}

/// The main loop of a load thread.
async fn run_thread(
    config: ThreadConfig,
    jobs: &mut tokio_mpsc::UnboundedReceiver<Job>,
    answer: &mpsc::Sender<Answer>,
) -> std::io::Result<()> {
    let random = stream(thread_seed(config.seed, config.number), "bench keys", 0);
    let generator = LoadGenerator::new(config.plan.clone(), random, config.versions.clone());
    let driver = IoDriver::new(generator, config.epoch, config.timeout)?;
    let mut lines: Vec<Option<Range<usize>>> = vec![None; config.addresses.len()];
    let mut slices = 0;
    while let Some(job) = jobs.recv().await {
        slices += 1;
        let target_lines = lines[job.target]
            .get_or_insert_with(|| driver.add_target(config.addresses[job.target], config.connections))
            .clone();
        let result = if matches!(job.work, Work::Connect) {
            let connected = driver.connected(target_lines, CONNECT_TIMEOUT).await;
            connected.map(|()| Tally::default()).map_err(BenchError::from)
        } else {
            let task = task(&config, job.work, driver.now(), slices);
            driver.with(|generator, _| generator.start(job.target, target_lines, task));
            driver.attention().await;
            Ok(driver.with(|generator, _| std::mem::take(&mut generator.tally)))
        };
        if answer.send(result).is_err() {
            break;
        }
    }
    Ok(())
}

/// Returns one load thread's share of the benchmark job.
fn task(config: &ThreadConfig, work: Work, now: u64, slice: u64) -> Task {
    match work {
        Work::Connect => Task::Idle,
        Work::Fill => Task::Fill {
            next: config.number,
            step: config.threads,
        },
        Work::Closed { lasting } => Task::Closed {
            until: now + nanos(lasting),
            left: u64::MAX,
        },
        Work::Requests { per_connection } => Task::Closed {
            until: u64::MAX,
            left: per_connection.saturating_mul(config.connections as u64),
        },
        Work::Open { lasting, rate } => {
            // Each thread runs a Poisson process at its share of the rate. Together they form one Poisson
            // process at the full rate.
            let random = stream(thread_seed(config.seed, config.number), "bench arrivals", slice);
            let schedule = Schedule::new(Arrival::Poisson, rate / config.threads as f64, now, random);
            Task::Open {
                until: now + nanos(lasting),
                schedule: Box::new(schedule),
                max_in_flight: IN_FLIGHT_MAX,
            }
        }
    }
}
