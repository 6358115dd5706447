//! The benchmark's load threads. Each has its own runtime, `Shell` and `Hammer`, and runs one job at a time.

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
use crate::drive::io_driver::{Shell, nanos};
use crate::drive::load_generator::{Hammer, Plan, Tally, Task, thread_seed};
use crate::workload::arrival::{Arrival, Schedule};
use crate::workload::seed::stream;

const CONNECT_PATIENCE: Duration = Duration::from_secs(5);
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

struct Order {
    target: usize,
    work: Work,
}

type Answer = Result<Tally, BenchError>;

/// The pool of load threads. Dropping it stops them.
pub(super) struct Crew {
    orders: Vec<tokio_mpsc::UnboundedSender<Order>>,
    answers: mpsc::Receiver<Answer>,
    threads: Vec<JoinHandle<()>>,
    /// How long to wait for a thread's result beyond the job's planned duration.
    patience: Duration,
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

impl Crew {
    pub(super) fn start(bench: &Bench, versions: Vec<Arc<[AtomicU32]>>) -> Result<Self, BenchError> {
        let epoch = clock::now();
        let (answer, answers) = mpsc::channel();
        let mut crew = Self {
            orders: Vec::new(),
            answers,
            threads: Vec::new(),
            patience: GRACE + bench.timeout * 16,
        };
        for number in 0..bench.threads as u64 {
            let (order, mut orders) = tokio_mpsc::unbounded_channel();
            let seat = ThreadConfig {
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
                            LocalSet::new().block_on(&runtime, run_thread(seat, &mut orders, &answer))
                        });
                    if let Err(error) = ended {
                        // The send fails only if the `Crew` was already dropped.
                        let _ = answer.send(Err(error.into()));
                    }
                })?;
            crew.orders.push(order);
            crew.threads.push(thread);
        }
        Ok(crew)
    }

    /// Runs `work` against `target` on all load threads and returns the sum of their counters.
    pub(super) fn work(&self, target: usize, work: Work) -> Result<Tally, BenchError> {
        for order in &self.orders {
            order
                .send(Order { target, work })
                .map_err(|_closed| BenchError::Gone)?;
        }
        let lasting = match work {
            Work::Closed { lasting } | Work::Open { lasting, .. } => lasting,
            // These benchmark jobs have no fixed duration. If the server freezes, request timeouts end them.
            Work::Connect | Work::Fill | Work::Requests { .. } => Duration::from_secs(86_400),
        };
        let mut total = Tally::default();
        for _ in &self.orders {
            let tally = self
                .answers
                .recv_timeout(lasting + self.patience)
                .map_err(|_late| BenchError::Gone)??;
            total.add(&tally);
        }
        Ok(total)
    }
}

impl Drop for Crew {
    fn drop(&mut self) {
        self.orders.clear();
        for thread in self.threads.drain(..) {
            // Ignore the join error, because a panicking thread has already printed its message to stderr.
            let _ = thread.join();
        }
    }
}

/// The main loop of a load thread.
async fn run_thread(
    seat: ThreadConfig,
    orders: &mut tokio_mpsc::UnboundedReceiver<Order>,
    answer: &mpsc::Sender<Answer>,
) -> std::io::Result<()> {
    let random = stream(thread_seed(seat.seed, seat.number), "bench keys", 0);
    let hammer = Hammer::new(seat.plan.clone(), random, seat.versions.clone());
    let shell = Shell::new(hammer, seat.epoch, seat.timeout)?;
    let mut lines: Vec<Option<Range<usize>>> = vec![None; seat.addresses.len()];
    let mut slices = 0;
    while let Some(order) = orders.recv().await {
        slices += 1;
        let target_lines = lines[order.target]
            .get_or_insert_with(|| shell.add_target(seat.addresses[order.target], seat.connections))
            .clone();
        let result = if matches!(order.work, Work::Connect) {
            let connected = shell.connected(target_lines, CONNECT_PATIENCE).await;
            connected.map(|()| Tally::default()).map_err(BenchError::from)
        } else {
            let task = task(&seat, order.work, shell.now(), slices);
            shell.with(|hammer, _| hammer.start(order.target, target_lines, task));
            shell.attention().await;
            Ok(shell.with(|hammer, _| std::mem::take(&mut hammer.tally)))
        };
        if answer.send(result).is_err() {
            break;
        }
    }
    Ok(())
}

/// Returns one load thread's share of the benchmark job.
fn task(seat: &ThreadConfig, work: Work, now: u64, slice: u64) -> Task {
    match work {
        Work::Connect => Task::Idle,
        Work::Fill => Task::Fill {
            next: seat.number,
            step: seat.threads,
        },
        Work::Closed { lasting } => Task::Closed {
            until: now + nanos(lasting),
            left: u64::MAX,
        },
        Work::Requests { per_connection } => Task::Closed {
            until: u64::MAX,
            left: per_connection.saturating_mul(seat.connections as u64),
        },
        Work::Open { lasting, rate } => {
            // Each thread runs a Poisson process at its share of the rate. Together they form one Poisson
            // process at the full rate.
            let random = stream(thread_seed(seat.seed, seat.number), "bench arrivals", slice);
            let schedule = Schedule::new(Arrival::Poisson, rate / seat.threads as f64, now, random);
            Task::Open {
                until: now + nanos(lasting),
                schedule: Box::new(schedule),
                max_in_flight: IN_FLIGHT_MAX,
            }
        }
    }
}
