//! A pool of threads that read from the drive, so that worker threads never block on it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use crate::device::Device;
use crate::log::Excerpt;
use crate::record::Record;

/// A request for a reader thread to read one record from the drive.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) excerpt: Excerpt,
    /// The id of the flash log. The record that is read must have this id and the expected `position`.
    pub(crate) log: u32,
    pub(crate) position: u64,
    pub(crate) key: Box<[u8]>,
    pub(crate) answer: oneshot::Sender<Option<Record>>,
}

/// The bounded job queue shared by the flash reader threads.
pub(crate) struct Readers {
    queue: Mutex<Queue>,
    work: Condvar,
    waiting_max: usize,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    is_closed: bool,
}

impl Readers {
    pub(crate) fn new(waiting_max: usize) -> Self {
        Self {
            queue: Mutex::new(Queue::default()),
            work: Condvar::new(),
            waiting_max,
        }
    }

    /// Queues a flash read. Returns `false` if the queue is full or closed.
    pub(crate) fn enqueue(&self, job: Job) -> bool {
        let mut queue = self.queue.lock();
        if queue.is_closed || queue.jobs.len() >= self.waiting_max {
            return false;
        }
        queue.jobs.push_back(job);
        drop(queue);
        self.work.notify_one();
        true
    }

    /// Returns the number of queued flash reads.
    pub(crate) fn waiting(&self) -> usize {
        self.queue.lock().jobs.len()
    }

    /// Stops the threads. Queued reads complete as misses.
    pub(crate) fn close(&self) {
        let mut queue = self.queue.lock();
        queue.is_closed = true;
        queue.jobs.clear();
        drop(queue);
        self.work.notify_all();
    }

    /// Starts a reader thread that serves queued reads until the queue is closed. `failed` is called with
    /// each I/O error.
    pub(crate) fn start(
        self: &Arc<Self>,
        device: Arc<dyn Device>,
        failed: impl Fn(&std::io::Error) + Send + 'static,
    ) -> std::io::Result<JoinHandle<()>> {
        let readers = Arc::clone(self);
        thread::Builder::new()
            .name("flash-read".to_owned())
            .spawn(move || {
                while let Some(job) = readers.next() {
                    // Skip the read if the client that requested it has disconnected.
                    if !job.answer.is_closed() {
                        let record = read(job.excerpt, &*device, job.log, job.position);
                        let record = record.unwrap_or_else(|error| {
                            failed(&error);
                            None
                        });
                        let record = record.filter(|record| record.key() == &*job.key);
                        let _has_left = job.answer.send(record);
                    }
                }
            })
    }

    fn next(&self) -> Option<Job> {
        let mut queue = self.queue.lock();
        loop {
            if let Some(job) = queue.jobs.pop_front() {
                return Some(job);
            }
            if queue.is_closed {
                return None;
            }
            self.work.wait(&mut queue);
        }
    }
}

/// Reads the missing parts of a record and verifies it.
fn read(
    mut excerpt: Excerpt,
    device: &dyn Device,
    log: u32,
    position: u64,
) -> std::io::Result<Option<Record>> {
    excerpt.fill(device)?;
    Ok(Record::verify(excerpt.bytes, log, position))
}
