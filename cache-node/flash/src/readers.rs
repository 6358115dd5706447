//! A pool of threads that read from the drive, so that worker threads never block on it.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use crate::log::Excerpt;
use crate::record::{Charge, Record};

/// The deadline of a flash read, including its wait in the queue, in calls of `Flash::tick`. A record gets
/// one more tick for each whole MiB.
///
/// The deadline is half a second, which is half of a router's timeout for a server. Ticks stop while the
/// process is paused, so a pause does not count as a slow drive.
const DEADLINE_TICKS: u64 = 5;
/// While an overdue short read hangs, further short reads are refused for this many ticks. Otherwise their deadlines
/// would add up for a router that sends one request after the other.
const STALL_TICKS: u64 = 10;
/// The largest flash read whose timeout counts as a stalled drive. A larger read may be late just because the
/// drive is busy.
const SHORT_BYTES_MAX: usize = 128 << 10;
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
    due: u64,
    is_short: bool,
}

/// The bounded job queue shared by the flash reader threads.
pub(crate) struct Readers {
    queue: Mutex<Queue>,
    work: Condvar,
    waiting_max: usize,
    /// The memory used by flash records that are being read, or that a caller still holds, in bytes.
    held_bytes: Arc<AtomicUsize>,
    held_bytes_max: usize,
}

struct Queue {
    jobs: VecDeque<(Job, Waiter)>,
    /// What each thread is reading.
    running: Vec<Option<Waiter>>,
    ticks: u64,
    is_closed: bool,
}

impl Readers {
    pub(crate) fn new(threads: usize, waiting_max: usize, held_bytes_max: usize) -> Self {
        Self {
            queue: Mutex::new(Queue {
                jobs: VecDeque::new(),
                running: (0..threads).map(|_thread| None).collect(),
                ticks: 0,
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
        let mut queue = self.queue.lock();
        let now = queue.ticks;
        let is_short = job.excerpt.len <= SHORT_BYTES_MAX;
        let mut running = queue.running.iter().flatten();
        let is_stalled = is_short
            && running
                .any(|waiter| waiter.is_short && waiter.answer.is_none() && now < waiter.due + STALL_TICKS);
        if queue.is_closed || is_stalled || queue.jobs.len() >= self.waiting_max {
            return None;
        }
        let (answer, pending) = oneshot::channel();
        let due = now + DEADLINE_TICKS + (job.excerpt.len >> 20) as u64;
        queue.jobs.push_back((
            job,
            Waiter {
                answer: Some(answer),
                due,
                is_short,
            },
        ));
        drop(queue);
        self.work.notify_one();
        Some(Pending(pending))
    }

    /// Counts a tick. Ends the reads that are then overdue as misses, and returns their number.
    pub(crate) fn tick(&self) -> usize {
        let mut queue = self.queue.lock();
        queue.ticks += 1;
        let now = queue.ticks;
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

    /// Adds `bytes` to the memory in use by flash reads, until the returned guard is dropped.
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
