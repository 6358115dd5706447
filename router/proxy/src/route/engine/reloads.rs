//! Tracks whether all in-flight requests of a router use the same configuration.
//!
//! A handle that shares a value between clients must see every write of its key. After a reload, writes that
//! started under the former configuration are still in flight, and other workers may not have switched yet.
//! The handle does not see those writes, so it shares no value until they have ended.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

/// Tracks which configuration each worker uses, to detect whether a reload is still in progress.
#[derive(Debug, Default)]
pub struct Reloads {
    is_under_way: AtomicBool,
    /// Each worker's configuration, or `None` while the worker still has requests from an earlier one.
    workers: Mutex<Vec<Option<ConfigId>>>,
}

/// An identifier that distinguishes the configurations that are in use at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConfigId(usize);

impl ConfigId {
    pub(crate) fn of<C>(config: &Arc<C>) -> Self {
        Self(Arc::as_ptr(config).addr())
    }
}

impl Reloads {
    pub(crate) fn is_under_way(&self) -> bool {
        self.is_under_way.load(Ordering::Acquire)
    }

    /// Records that `worker` may have requests in two configurations. Call this before it starts a request in
    /// a new one.
    pub(crate) fn begin(&self, worker: usize) {
        self.set(worker, None);
    }

    /// Records that all in-flight requests of `worker` now use `config`.
    pub(crate) fn end(&self, worker: usize, config: ConfigId) {
        self.set(worker, Some(config));
    }

    fn set(&self, worker: usize, config: Option<ConfigId>) {
        let mut workers = self.workers.lock();
        if workers.len() <= worker {
            workers.resize(worker + 1, None);
        }
        workers[worker] = config;
        let agree = config.is_some() && workers.iter().all(|other| *other == config);
        self.is_under_way.store(!agree, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::{ConfigId, Reloads};

    #[test]
    fn a_reload_lasts_from_the_first_switch_to_the_end_of_the_last_old_request() {
        let reloads = Reloads::default();
        reloads.end(0, ConfigId(1));
        reloads.end(1, ConfigId(1));
        assert!(!reloads.is_under_way());
        reloads.begin(0);
        assert!(reloads.is_under_way());
        reloads.end(0, ConfigId(2));
        assert!(reloads.is_under_way(), "the other worker has not switched");
        reloads.begin(1);
        assert!(reloads.is_under_way());
        reloads.end(1, ConfigId(2));
        assert!(!reloads.is_under_way());
    }
}
