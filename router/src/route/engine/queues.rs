//! Lets the tasks of one worker that need the same key wait in line. The first one does the work of all that wait, so a
//! popular key costs the servers no more steps than a rare one.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Poll;

use ahash::AHashMap;
use bytes::Bytes;

use super::task::{TaskContext, TaskWaker};

/// A queue for each key, of jobs `J` with results `R`.
pub(crate) struct KeyQueues<J, R>(RefCell<AHashMap<Bytes, Line<J, R>>>);

type Line<J, R> = VecDeque<Rc<Waiter<J, R>>>;

pub(crate) struct Waiter<J, R> {
    pub job: J,
    result: Cell<Option<R>>,
    waker: TaskWaker,
}

/// A task's place in its queue. Dropping it wakes the next task, also after a panic.
pub(crate) struct Place<'q, J, R> {
    queues: &'q KeyQueues<J, R>,
    key: &'q Bytes,
    own: Rc<Waiter<J, R>>,
}

impl<J, R> Default for KeyQueues<J, R> {
    fn default() -> Self {
        Self(RefCell::default())
    }
}

impl<J, R> KeyQueues<J, R> {
    pub(crate) fn join<'q>(&'q self, key: &'q Bytes, job: J, cx: &TaskContext) -> Place<'q, J, R> {
        let (result, waker) = (Cell::default(), cx.waker());
        let own = Rc::new(Waiter { job, result, waker });
        let mut queues = self.0.borrow_mut();
        queues.entry(key.clone()).or_default().push_back(Rc::clone(&own));
        Place {
            queues: self,
            key,
            own,
        }
    }
}

impl<J, R> Place<'_, J, R> {
    /// Waits until another task has done the job, or returns `None` when this task is the first.
    pub(crate) async fn result(&self) -> Option<R> {
        let is_first = || {
            let queues = self.queues.0.borrow();
            let first = queues.get(self.key).and_then(VecDeque::front);
            first.is_none_or(|first| Rc::ptr_eq(first, &self.own))
        };
        std::future::poll_fn(|_| match self.own.result.take() {
            None if !is_first() => Poll::Pending,
            result => Poll::Ready(result),
        })
        .await
    }

    /// The first `most` jobs, beginning with this task's own.
    pub(crate) fn waiting(&self, most: usize) -> Vec<Rc<Waiter<J, R>>> {
        let queues = self.queues.0.borrow();
        queues
            .get(self.key)
            .into_iter()
            .flatten()
            .take(most)
            .cloned()
            .collect()
    }

    /// Gives the first of `waiting` their results, and returns this task's own.
    pub(crate) fn answer(&self, waiting: &[Rc<Waiter<J, R>>], results: Vec<R>) -> Option<R> {
        let mut queues = self.queues.0.borrow_mut();
        for (waiter, result) in waiting.iter().zip(results) {
            waiter.result.set(Some(result));
            if let Some(line) = queues.get_mut(self.key) {
                line.pop_front_if(|first| Rc::ptr_eq(first, waiter));
            }
            if !Rc::ptr_eq(waiter, &self.own) {
                waiter.waker.wake();
            }
        }
        self.own.result.take()
    }
}

impl<J, R> Drop for Place<'_, J, R> {
    fn drop(&mut self) {
        let mut queues = self.queues.0.borrow_mut();
        let Some(line) = queues.get_mut(self.key) else {
            return;
        };
        line.retain(|waiter| !Rc::ptr_eq(waiter, &self.own));
        match line.front() {
            Some(next) => next.waker.wake(),
            None => drop(queues.remove(self.key)),
        }
    }
}
