//! Carries out the decisions of [`crate::delayed_flush`].

use std::sync::Arc;
use std::time::Instant;

use coordination::records::RouterState;
use futures_util::FutureExt as _;
use servers::clock;
use tracing::info;

use super::state::Driver;
use crate::delayed_flush::Step;
use proxy::shared::FlushOrder;

impl Driver {
    pub(super) fn learn_flushes_of_others(&mut self) {
        let alive = (self.view.routers.iter()).filter(|(_, seen)| self.view.is_alive(&seen.record));
        let due = alive.map(|(id, seen)| (id.as_str(), RouterState::from(&seen.record).flush_due_unix));
        self.flush.on_routers(&self.place.settings.id, &due.collect());
    }

    /// Flushes the servers if it is time. Returns when to call this again.
    pub(super) fn end_delayed_flush(&mut self) -> Option<Instant> {
        let config = self.shared.proxy.config.load();
        let ledger = &self.shared.proxy.invalidations;
        let is_covered = |flush: FlushOrder| {
            let migrates_items = config.pools.len() > 1
                || config.pools.iter().any(|view| view.replicas() > 1)
                || self.builder.all_moving().next().is_some();
            !migrates_items && flush.state == Some((config.epoch, ledger.enqueued()))
        };
        let saved = self.flush.due_unix();
        let mut pending = self.shared.proxy.delayed_flush.order.lock();
        let step = self.flush.poll(&mut pending, is_covered, clock::unix());
        self.file.is_unsaved |= self.flush.due_unix() != saved;
        match step {
            Step::Idle => None,
            Step::Wait(left) => Some(clock::now() + left),
            Step::Flush => {
                info!("the delay of a client's flush_all is over: emptying all servers");
                let ledger = Arc::clone(ledger);
                let mut flush = Box::pin(async move { _ = ledger.record_flush().await });
                // The first poll blocks the reads.
                if (&mut flush).now_or_never().is_none() {
                    host::spawn(flush);
                }
                None
            }
        }
    }
}
