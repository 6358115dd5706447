//! The names of what a worker has. Who holds a name can give it back to the worker, and needs to know nothing of the thing.

use super::arena::Id;

pub(crate) enum ClientTag {}
pub(crate) enum MultigetTag {}
pub(crate) enum FrameTag {}
pub(crate) enum TaskTag {}
pub(crate) enum CallTag {}
pub(crate) enum ServerTag {}

/// A client.
pub(crate) type ClientId = Id<ClientTag>;
/// A retrieval of several keys.
pub(crate) type MultigetId = Id<MultigetTag>;
/// A reply that a client of the binary protocol waits for.
pub(crate) type FrameId = Id<FrameTag>;
/// A future that a route has left a request to.
pub(crate) type TaskId = Id<TaskTag>;
/// Handles that wait for a reply.
pub(crate) type CallId = Id<CallTag>;
/// A connection to a server.
pub(crate) type ServerId = Id<ServerTag>;

/// Whom a reply is for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ReplyTo {
    /// A place in a client's queue.
    Client {
        id: ClientId,
        seq: u32,
    },
    /// The same for a client of the binary protocol.
    Frame(FrameId),
    /// A retrieval of several keys: all that one line asked for.
    Line {
        id: MultigetId,
        part: u32,
    },
    /// The same: one of its keys.
    Key {
        id: MultigetId,
        key: u32,
    },
    /// A task that asked for it.
    Task {
        id: TaskId,
        place: u32,
    },
    /// Handles that wait for it.
    Call(CallId),
    Nobody,
    /// The probe.
    Probe,
}

/// A route handle that wants to know of misses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Watcher(pub u8);

impl Watcher {
    pub(crate) const NOBODY: Self = Self(0);
}
