//! Backpressure: pauses clients that send faster than the servers accept, and resumes them.
//! [`crowding`](super::crowding) keeps the counts.

use super::core::Core;
use super::crowding::{SILENT_PART, UNSENT_MAX_BYTES};
use crate::route::engine::walk::TASKS_MAX;
use crate::wire::ids::ClientId;

impl Core {
    /// Pauses a client until the servers have caught up.
    #[cold]
    pub(crate) fn hold_up(&mut self, id: ClientId) {
        if let Some(client) = self.sessions.clients.get_mut(id)
            && !client.is_held_up
        {
            client.is_held_up = true;
            self.crowding.waiting.push(id);
        }
    }

    /// Whether so many requests are in flight that clients must pause their `noreply` requests.
    pub(crate) fn has_much_silent(&self) -> bool {
        let most = self.settings.upstream.max_inflight / SILENT_PART;
        self.crowding.silent > most || self.calls.under_way() > most.min(TASKS_MAX / 2)
    }

    /// Resumes paused clients once every send buffer is down to half its limit.
    pub(super) fn end_crowding(&mut self) {
        if !self.crowding.is_full && self.crowding.waiting.is_empty() {
            return;
        }
        let ids: Vec<_> = self.servers.iter().map(|(id, _)| id).collect();
        let takes = |id| {
            let upstream = self.servers.get_mut(id);
            upstream.is_none_or(|upstream| upstream.out().len() <= UNSENT_MAX_BYTES / 2)
        };
        if !ids.into_iter().all(takes) {
            return;
        }
        self.crowding.is_full = false;
        if !self.awaits_replies() {
            self.crowding.silent = 0;
        }
        if self.has_much_silent() {
            return;
        }
        for id in std::mem::take(&mut self.crowding.waiting) {
            if let Some(client) = self.sessions.clients.get_mut(id) {
                client.is_held_up = false;
                self.sessions.mark(id);
            }
        }
    }
}
