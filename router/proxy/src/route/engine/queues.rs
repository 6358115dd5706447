//! Lets the tasks that need the same key wait in line. The first one does the work of all that wait, so a popular key
//! costs the servers no more steps than a rare one. The tasks may belong to different workers.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Poll;

use ahash::AHashMap;
use bytes::Bytes;
use parking_lot::Mutex;

use super::task::{RemoteWaker, TaskContext};

/// A queue for each key, of jobs `J` with results `R`.
pub(crate) struct KeyQueues<J, R>(Mutex<AHashMap<Bytes, Line<J, R>>>);

type Line<J, R> = VecDeque<Arc<Waiter<J, R>>>;

pub(crate) struct Waiter<J, R> {
    pub job: J,
    /// It is read and written only while the queues are locked, so that no task misses both its result and its place.
    result: Mutex<Option<R>>,
    waker: RemoteWaker,
}

/// A task's place in its queue. Dropping the first one wakes the next task, also after a panic.
pub(crate) struct Place<'q, J, R> {
    queues: &'q KeyQueues<J, R>,
    key: &'q Bytes,
    own: Arc<Waiter<J, R>>,
    has_led: Cell<bool>,
}

impl<J, R> Default for KeyQueues<J, R> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<J, R> KeyQueues<J, R> {
    pub(crate) fn join<'q>(&'q self, key: &'q Bytes, job: J, cx: &TaskContext) -> Place<'q, J, R> {
        let result = Mutex::default();
        let waker = cx.remote_waker();
        let own = Arc::new(Waiter { job, result, waker });
        let mut queues = self.0.lock();
        queues.entry(key.clone()).or_default().push_back(Arc::clone(&own));
        Place {
            queues: self,
            key,
            own,
            has_led: Cell::new(false),
        }
    }
}

impl<J, R> Place<'_, J, R> {
    fn is_first_of(&self, line: &Line<J, R>) -> bool {
        line.front().is_some_and(|first| Arc::ptr_eq(first, &self.own))
    }

    /// Waits until another task has done the job, or returns `None` when this task is the first.
    pub(crate) async fn result(&self) -> Option<R> {
        std::future::poll_fn(|_| {
            let queues = self.queues.0.lock();
            self.has_led
                .set(queues.get(self.key).is_some_and(|line| self.is_first_of(line)));
            match self.own.result.lock().take() {
                None if !self.has_led.get() => Poll::Pending,
                result => Poll::Ready(result),
            }
        })
        .await
    }

    /// Whether other tasks wait behind this one, which is the first.
    pub(crate) fn has_followers(&self) -> bool {
        self.queues
            .0
            .lock()
            .get(self.key)
            .is_some_and(|line| line.len() > 1)
    }

    /// The first `most` jobs, beginning with this task's own.
    pub(crate) fn waiting(&self, most: usize) -> Vec<Arc<Waiter<J, R>>> {
        let queues = self.queues.0.lock();
        let line = queues.get(self.key).into_iter().flatten();
        line.take(most).cloned().collect()
    }

    /// Gives the first of `waiting` their results, and returns this task's own.
    pub(crate) fn answer(&self, waiting: &[Arc<Waiter<J, R>>], results: Vec<R>) -> Option<R> {
        let mut queues = self.queues.0.lock();
        let answered = results.len();
        for (waiter, result) in waiting.iter().zip(results) {
            *waiter.result.lock() = Some(result);
            if let Some(line) = queues.get_mut(self.key) {
                line.pop_front_if(|first| Arc::ptr_eq(first, waiter));
            }
        }
        let own = self.own.result.lock().take();
        drop(queues);
        for waiter in waiting.iter().take(answered).skip(1) {
            waiter.waker.clone().wake();
        }
        own
    }
}

impl<J, R> Drop for Place<'_, J, R> {
    fn drop(&mut self) {
        let mut queues = self.queues.0.lock();
        let Some(line) = queues.get_mut(self.key) else {
            return;
        };
        let was_first = self.has_led.get() || self.is_first_of(line);
        line.retain(|waiter| !Arc::ptr_eq(waiter, &self.own));
        match line.front() {
            Some(next) if was_first => next.waker.clone().wake(),
            Some(_) => {}
            None => drop(queues.remove(self.key)),
        }
    }
}
