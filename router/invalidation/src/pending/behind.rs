//! What is known of a server that is itself one of Hearth's routers.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

/// The most processes that are remembered for one address, which may be that of a load balancer.
const RUNS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct RouterBehind {
    pub is_router: AtomicBool,
    /// Whether one of its processes is also a client of this router.
    pub leads_back: AtomicBool,
    /// The ids of the processes that have answered at the address, oldest first.
    runs: Mutex<VecDeque<String>>,
}

impl RouterBehind {
    /// Notes a process. Returns whether it is new.
    pub(crate) fn meet(&self, run: &str) -> bool {
        let mut runs = self.runs.lock();
        let is_new = runs.iter().all(|known| known != run);
        if is_new {
            runs.push_back(run.to_owned());
        }
        if runs.len() > RUNS_MAX {
            runs.pop_front();
        }
        is_new
    }

    /// Notes that the process `run` is a client. Returns whether it is also this server.
    pub(crate) fn note_client(&self, run: &str) -> bool {
        let is_it = self.runs.lock().iter().any(|known| known == run);
        self.leads_back.fetch_or(is_it, Ordering::AcqRel);
        is_it
    }

    pub(crate) fn set_is_router(&self, is_router: bool) {
        self.is_router.store(is_router, Ordering::Release);
        self.leads_back.fetch_and(is_router, Ordering::AcqRel);
    }
}
