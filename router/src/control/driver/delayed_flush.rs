//! Ends a client's `flush_all` with a delay.
//!
//! Each server has got the command, and flushes by itself. That does not cover a server that joins or restarts later,
//! nor an item that is copied from a server which flushes later than another. If any of this is possible, the router
//! empties all servers again when the delay is over. If it leaves its cluster before that, the other routers do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordination::records::internal::RouterState;
use futures_util::FutureExt as _;
use servers::clock;
use tracing::info;

use super::state::Driver;
use crate::shared::FlushOrder;

impl Driver {
    /// The order of a router that has left the cluster since the last call.
    fn orphaned_flush(&mut self) -> Option<FlushOrder> {
        let view = &self.view;
        let alive = || {
            view.routers
                .iter()
                .filter(|(_, seen)| view.is_alive(&seen.record))
        };
        let others = alive().filter(|(id, _)| **id != self.place.terms.id);
        let told = others
            .filter_map(|(id, seen)| Some((RouterState::from(&seen.record).flush_due_unix?, id.clone())));
        let told = BTreeMap::from_iter(told);
        let mut before = std::mem::replace(&mut self.flushes_of_others, told).into_iter();
        let (due_unix, _) = before.rfind(|(_, owner)| alive().all(|(id, _)| id != owner))?;
        let state = None;
        Some(FlushOrder { due_unix, state })
    }

    /// Flushes the servers if it is time. Returns when to call this again.
    pub(super) fn end_delayed_flush(&mut self) -> Option<Instant> {
        let orphaned = self.orphaned_flush();
        let (config, ledger) = (self.shared.config.load(), &self.shared.invalidations);
        let mut order = self.shared.delayed_flush.order.lock();
        *order = order.or(orphaned);
        let left = order.map(|order| Duration::from_secs(order.due_unix).saturating_sub(clock::unix()));
        if let Some(order) = order.take_if(|_| left == Some(Duration::ZERO)) {
            let copies_items = config.pools.len() > 1
                || config.pools.iter().any(|view| view.copies() > 1)
                || self.builder.all_moving().next().is_some();
            if copies_items || order.state != Some((config.epoch, ledger.enqueued())) {
                info!("the delay of a client's flush_all is over: emptying all servers");
                let ledger = Arc::clone(ledger);
                let mut flush = Box::pin(async move { _ = ledger.record_flush().await });
                // The first poll blocks the reads.
                if (&mut flush).now_or_never().is_none() {
                    host::spawn(flush);
                }
            }
        }
        let due_unix = order.map(|order| order.due_unix);
        self.file.is_unsaved |= std::mem::replace(&mut self.file.flush_unix, due_unix) != due_unix;
        left.filter(|left| !left.is_zero())
            .map(|left| clock::now() + left.min(Duration::from_secs(60)))
    }
}
