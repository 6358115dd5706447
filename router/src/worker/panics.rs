//! What a panic costs: the connection of the client whose request it met, and nobody else anything.
//!
//! Most panics are caught where a request is carried out, in `route::walk`, which then fails that request. The rest is caught
//! here. A panic can leave half done: the walk through the route tree, the retrieval whose keys are being sent on their ways,
//! and a request that was being written to a server.

use std::panic::{AssertUnwindSafe, catch_unwind};

use tracing::error;

use super::core::Core;
use crate::route::engine::walk::RequestSink as _;
use crate::wire::ids::{ClientId, MultigetId, ServerId};
use crate::worker::sessions::multiget_send;

/// A piece of work has panicked. What it left half done has been put in order.
#[derive(Debug, Clone, Copy)]
pub(super) struct Panicked;

impl Core {
    /// Does a piece of work that may hit a bug.
    pub(super) fn contain<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> Result<T, Panicked> {
        match catch_unwind(AssertUnwindSafe(|| work(self))) {
            Ok(done) => Ok(done),
            // The panic hook has logged its message.
            Err(_) => {
                self.put_in_order();
                Err(Panicked)
            }
        }
    }

    /// Ends what a panic has left half done.
    #[cold]
    pub(super) fn put_in_order(&mut self) {
        self.serving = None;
        self.calls().forget_walk();
        if let Some(batch) = self.batch.take() {
            multiget_send::abandon(self, batch);
        }
        if let Some(id) = self.writing.take() {
            self.give_up_connection(id);
        }
    }

    /// The same after a panic that nothing contained: the lists of what is to be sent may be lost, too.
    #[cold]
    pub(super) fn recover(&mut self) {
        self.put_in_order();
        let servers = self.servers.iter();
        self.dirty_servers = servers
            .filter_map(|(id, upstream)| upstream.dirty.then_some(id))
            .collect();
        let clients = self.sessions.clients.iter();
        self.sessions.dirty = clients
            .filter_map(|(id, client)| client.dirty.then_some(id))
            .collect();
    }

    /// Closes a connection to a server on which nothing more can be sent. Its other requests fail.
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

    /// A retrieval that will never be complete.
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
