//! The deadline of every task. Each wait of a handle has a limit of its own, so only a bug can reach this one. Its
//! client then gets an error, and the requests behind it go on. A request may wait for any time at a server that answers,
//! so the deadline counts from the end of the last backlog.

use std::time::Duration;

use servers::clock::Micros;
use tracing::error;

use super::task::WorkerContext;
use crate::timeouts::TASK_MAX;
use crate::wire::ids::TaskId;

/// A task that lasts longer than this is polled at least this often, also without a timer of its own.
pub(crate) const CHECK_EVERY: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(super) struct Deadlines {
    next_check: Option<Micros>,
}

/// The result of one check.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Due {
    pub lasting: Vec<TaskId>,
    /// The oldest comes first, so that a task fails before those that it has started.
    pub overdue: Vec<TaskId>,
}

impl Deadlines {
    pub(super) const fn next_check(&self) -> Option<Micros> {
        self.next_check
    }

    #[inline]
    pub(super) fn task_began(&mut self, now: Micros) {
        self.next_check.get_or_insert_with(|| now.after(CHECK_EVERY));
    }

    /// Sorts the running tasks by when they began. Returns `None` before the check is due.
    pub(super) fn check(
        &mut self,
        tasks: impl Iterator<Item = (TaskId, Micros)>,
        worker: &WorkerContext,
    ) -> Option<Due> {
        let now = worker.now.get();
        self.next_check.take_if(|at| *at <= now)?;
        let limit = TASK_MAX.saturating_add(worker.allowed_wait.get());
        let mut tasks = Vec::from_iter(tasks);
        self.next_check = (!tasks.is_empty()).then(|| now.after(CHECK_EVERY));
        tasks.retain(|(_, began)| began.after(CHECK_EVERY) <= now);
        tasks.sort_by_key(|(_, began)| *began);
        let mut due = Due::default();
        for (id, began) in tasks {
            match began.after(limit) <= now && !worker.has_seen_backlog(limit) {
                true => due.overdue.push(id),
                false => due.lasting.push(id),
            }
        }
        if !due.overdue.is_empty() {
            error!(
                requests = due.overdue.len(),
                ?limit,
                "requests have waited too long inside the router, and fail. Please report this, unless the router was paused"
            );
        }
        Some(due)
    }
}
