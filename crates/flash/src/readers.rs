//! A pool of threads that read from the drive, so that worker threads never block on it.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use crate::clock;
use crate::log::Excerpt;
use crate::record::{Charge, Record};

/// The time for a read, its wait in the queue included. A router gives a server one second.
const DEADLINE: Duration = Duration::from_millis(400);
/// A large record gets this much longer for each MiB.
const DEADLINE_PER_MIB: Duration = Duration::from_millis(50);
/// While an overdue read hangs, new reads are refused for this long. Otherwise their deadlines would add up for a
/// client that sends one request after the other.
const STALL: Duration = Duration::from_secs(1);
/// How often a reader looks whether memory for its record has become free.
const MEMORY_POLL: Duration = Duration::from_millis(1);

type Answer = oneshot::Sender<Option<Record>>;

/// A future for a record that a reader thread is reading from the drive. `None` if the read failed or was late.
#[derive(Debug)]
pub struct Pending(oneshot::Receiver<Option<Record>>);

impl Future for Pending {
    type Output = Option<Record>;

    fn poll(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0)
            .poll(task)
            .map(|answer| answer.ok().flatten())
    }
}

impl Pending {
    /// Blocks this thread until the flash read completes, and returns the record.
    #[must_use]
    pub fn wait(self) -> Option<Record> {
        self.0.blocking_recv().ok().flatten()
    }
}

/// One record to read.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) excerpt: Excerpt,
    pub(crate) key: Box<[u8]>,
}

/// A client that waits for a read. `answer` is `None` once the read is overdue.
struct Waiter {
    answer: Option<Answer>,
    due: Instant,
}

/// The bounded job queue shared by the flash reader threads.
pub(crate) struct Readers {
    queue: Mutex<Queue>,
    work: Condvar,
    waiting_max: usize,
    /// The bytes of all records that are being read or were not dropped yet.
    held_bytes: Arc<AtomicUsize>,
    held_bytes_max: usize,
}

struct Queue {
    jobs: VecDeque<(Job, Waiter)>,
    /// What each thread is reading.
    running: Vec<Option<Waiter>>,
    is_closed: bool,
}

impl Readers {
    pub(crate) fn new(threads: usize, waiting_max: usize, held_bytes_max: usize) -> Self {
        Self {
            queue: Mutex::new(Queue {
                jobs: VecDeque::new(),
                running: (0..threads).map(|_thread| None).collect(),
                is_closed: false,
            }),
            work: Condvar::new(),
            waiting_max,
            held_bytes: Arc::default(),
            held_bytes_max,
        }
    }

    /// Queues a flash read. Returns `None` if the queue is full or closed, or the drive has stalled.
    pub(crate) fn enqueue(&self, job: Job) -> Option<Pending> {
        let now = clock::now();
        let mut queue = self.queue.lock();
        let mut running = queue.running.iter().flatten();
        let is_stalled = running.any(|waiter| waiter.answer.is_none() && now < waiter.due + STALL);
        if queue.is_closed || is_stalled || queue.jobs.len() >= self.waiting_max {
            return None;
        }
        let (answer, pending) = oneshot::channel();
        let due = now + DEADLINE + DEADLINE_PER_MIB * u32::try_from(job.excerpt.len >> 20).unwrap_or(0);
        queue.jobs.push_back((
            job,
            Waiter {
                answer: Some(answer),
                due,
            },
        ));
        drop(queue);
        self.work.notify_one();
        Some(Pending(pending))
    }

    /// Ends the reads that are overdue at `now` as misses, and returns their number.
    pub(crate) fn end_overdue(&self, now: Instant) -> usize {
        let mut queue = self.queue.lock();
        let queued = queue.jobs.len();
        queue.jobs.retain(|(_job, waiter)| now < waiter.due);
        let late = queue
            .running
            .iter_mut()
            .flatten()
            .filter(|waiter| now >= waiter.due);
        late.filter_map(|waiter| waiter.answer.take()).count() + queued - queue.jobs.len()
    }

    /// Returns the number of queued flash reads.
    pub(crate) fn waiting(&self) -> usize {
        self.queue.lock().jobs.len()
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// Counts `bytes` as held until the result is dropped.
    pub(crate) fn charge(&self, bytes: usize) -> Charge {
        Charge::new(&self.held_bytes, bytes)
    }

    /// Stops the threads. Queued reads complete as misses.
    pub(crate) fn close(&self) {
        let mut queue = self.queue.lock();
        queue.is_closed = true;
        queue.jobs.clear();
        drop(queue);
        self.work.notify_all();
    }

    /// Runs reader thread number `thread` until the queue is closed.
    pub(crate) fn run(&self, thread: usize, read: impl Fn(Job, Charge) -> Option<Record>) {
        while let Some((job, charge)) = self.next(thread) {
            let record = read(job, charge);
            let waiter = self.queue.lock().running[thread].take();
            if let Some(answer) = waiter.and_then(|waiter| waiter.answer) {
                let _has_left = answer.send(record);
            }
        }
    }

    fn next(&self, thread: usize) -> Option<(Job, Charge)> {
        let mut queue = self.queue.lock();
        while !queue.is_closed {
            if queue.jobs.is_empty() {
                self.work.wait(&mut queue);
            } else if self.held_bytes() >= self.held_bytes_max {
                self.work.wait_for(&mut queue, MEMORY_POLL);
            } else if let Some((job, waiter)) = queue.jobs.pop_front()
                // Skip the read if the client that requested it has disconnected.
                && waiter.answer.as_ref().is_some_and(|answer| !answer.is_closed())
            {
                queue.running[thread] = Some(waiter);
                let charge = self.charge(job.excerpt.len);
                return Some((job, charge));
            }
        }
        None
    }
}
