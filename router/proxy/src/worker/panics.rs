//! Contains panics, so that a panic closes only the connection of the client whose request caused it.
//!
//! `route::walk` catches most panics and fails the request. This module catches the rest. A panic can
//! interrupt a walk through the route tree, the routing of a multiget, or the writing of a request to a
//! server.

use std::panic::{AssertUnwindSafe, catch_unwind};

use tracing::error;

use super::core::Core;
use crate::route::engine::walk::RequestSink as _;
use crate::wire::ids::{ClientId, MultigetId, ServerId};
use crate::worker::dispatch::multiget_send;

/// The error for work that panicked. Its partial state has been cleaned up.
#[derive(Debug, Clone, Copy)]
pub(super) struct Panicked;

impl Core {
    /// Runs `work`, and cleans up if it panics.
    pub(super) fn contain<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> Result<T, Panicked> {
        match catch_unwind(AssertUnwindSafe(|| work(self))) {
            Ok(done) => Ok(done),
            // The panic hook has already logged the panic's message.
            Err(_) => {
                self.clean_up_after_panic();
                Err(Panicked)
            }
        }
    }

    /// Cleans up the work that a panic interrupted.
    #[cold]
    pub(super) fn clean_up_after_panic(&mut self) {
        self.serving = None;
        self.calls().forget_walk();
        self.forget_writes();
        if let Some(batch) = self.batch.take() {
            multiget_send::abandon(self, batch);
        }
        if let Some(id) = self.writing.take() {
            self.give_up_connection(id);
        }
    }

    /// Cleans up after a panic that escaped to the event loop. It also rebuilds the lists of connections to
    /// flush, which may have been lost.
    #[cold]
    pub(super) fn recover(&mut self) {
        self.clean_up_after_panic();
        let servers = self.servers.iter();
        self.dirty_servers = servers
            .filter_map(|(id, upstream)| upstream.dirty.then_some(id))
            .collect();
        let clients = self.sessions.clients.iter();
        self.sessions.dirty = clients
            .filter_map(|(id, client)| client.dirty.then_some(id))
            .collect();
    }

    /// Closes a server connection that can no longer be written to, and fails its other requests.
    pub(super) fn give_up_connection(&mut self, id: ServerId) {
        if let Some(upstream) = self.servers.get_mut(id) {
            upstream.give_up_connection(self.now);
        }
        self.report_failures(id);
    }

    pub(super) fn close_client_for_bug(&mut self, id: ClientId) {
        if let Some(client) = self.sessions.clients.get(id) {
            let client = client.socket.peer();
            error!(
                ?client,
                "a request caused an internal error: its client's connection is closed. Please report this"
            );
            self.disconnect(id);
        }
    }

    /// Abandons a multiget that cannot complete after a panic, and closes its client.
    pub(crate) fn abandon_retrieval(&mut self, id: MultigetId) {
        let Some(retrieval) = self.sessions.multigets.get_mut(id) else {
            return;
        };
        retrieval.abandon();
        let client = retrieval.client;
        self.close_client_for_bug(client);
        self.sessions.finish_multiget(id);
    }
}
