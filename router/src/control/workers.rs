//! The threads that serve clients, as the control plane sees them.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use crate::route::tree::Config;
use crate::upstream::connection::AdminState;
use crate::wire::request::Op;
use crate::worker::{Control, WorkerHandle, config_barrier};

/// How long a worker may take to confirm: it does so within a turn unless its thread gets no time at all.
const CONFIRM_MAX: Duration = Duration::from_secs(10);
/// How often workers are asked to meet, before a change is given up because one of them gets no time at all.
const ATTEMPTS_MAX: usize = 20;
/// How long they are left alone in between.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(250);

/// Whether workers may go by another configuration than others for a moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SwitchMode {
    /// They meet, and hold up their clients for the slowest.
    Barrier,
    /// From one phase of a change to the next: they are made for that, and nobody waits.
    Independent,
}

pub(crate) struct Workers(Vec<WorkerHandle>);

impl Workers {
    pub(super) const fn new(handles: Vec<WorkerHandle>) -> Self {
        Self(handles)
    }

    /// Has all workers use `config`. False if one of them does not answer: then none does.
    pub(super) fn switch(&self, config: &Arc<Config>, mode: SwitchMode) -> bool {
        (0..ATTEMPTS_MAX).any(|_| self.try_switch(config, mode))
    }

    /// Tells every worker what an operator wants of a server.
    pub(crate) fn order(&self, server: &str, order: AdminState) {
        for worker in &self.0 {
            worker.send(Control::Server(server.to_owned(), order));
        }
    }

    /// The names of the servers that a request may reach, first choice first; waits for a worker to say.
    pub(crate) fn route(&self, op: Op, key: Vec<u8>) -> Option<Vec<String>> {
        let (tell, told) = mpsc::channel();
        self.0.first()?.send(Control::Route(op, key, tell));
        told.recv_timeout(CONFIRM_MAX).ok()
    }

    /// Whether all workers use `config` now; if not, none does.
    fn try_switch(&self, config: &Arc<Config>, mode: SwitchMode) -> bool {
        let (tell, told) = mpsc::channel();
        let slots = match mode {
            SwitchMode::Barrier => config_barrier::slots(self.0.len()),
            SwitchMode::Independent => self.0.iter().flat_map(|_| config_barrier::slots(1)).collect(),
        };
        for (worker, slot) in self.0.iter().zip(slots) {
            worker.send(Control::Configure(Arc::clone(config), slot, tell.clone()));
        }
        drop(tell);
        let used = told.iter().all(|uses_it| uses_it);
        if !used {
            std::thread::park_timeout(ATTEMPT_PAUSE);
        }
        used
    }

    /// Whether no request goes by an earlier configuration any more.
    pub(super) fn are_left(&self) -> bool {
        let (tell, told) = mpsc::channel();
        for worker in &self.0 {
            worker.send(Control::OldRequestsEnded(tell.clone()));
        }
        drop(tell);
        told.iter().all(|left| left)
    }
}
