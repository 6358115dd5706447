//! Typed ids of a worker's clients, connections and requests. Code can hold an id without depending on the
//! object's type.

use super::arena::Id;

pub enum ClientTag {}
pub enum MultigetTag {}
pub enum FrameTag {}
pub enum TaskTag {}
pub enum CallTag {}
pub enum ServerTag {}

/// The id of a client connection.
pub(crate) type ClientId = Id<ClientTag>;
/// The id of a multiget.
pub(crate) type MultigetId = Id<MultigetTag>;
/// The id of a reply that a binary protocol client waits for.
pub(crate) type FrameId = Id<FrameTag>;
/// The id of a request that runs as a future.
pub(crate) type TaskId = Id<TaskTag>;
/// The id of a suspended request, whose handles wait for a reply.
pub(crate) type CallId = Id<CallTag>;
/// The id of a connection to a server.
pub(crate) type ServerId = Id<ServerTag>;

/// The recipient of a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplyTo {
    /// A slot in a text protocol client's reply queue.
    Client { id: ClientId, seq: u32 },
    /// A reply slot of a binary protocol client.
    Frame(FrameId),
    /// The part of a multiget that was sent to one server as one line.
    Line { id: MultigetId, part: u32 },
    /// One key of a multiget.
    Key { id: MultigetId, key: u32 },
    /// A task's subrequest.
    Task { id: TaskId, place: u32 },
    /// A suspended request, whose handles wait for the reply.
    Call(CallId),
    /// The reply is discarded.
    Discard,
    /// The same for a client's write with `noreply`. Later writes of its key may wait for that reply.
    Unread { id: ClientId, number: u32 },
    /// Nobody gets the reply: the get took too long, and another replica has been asked instead.
    Superseded,
    /// The health probe of a TKO server.
    Probe,
}

/// The id of a route handle that is notified when a get misses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Watcher(pub u8);

impl Watcher {
    /// The id for a request whose misses are reported to no route handle.
    pub(crate) const NONE: Self = Self(0);
}

/// A worker's id for a pool that stores each key on several servers. It stays the same when the configuration
/// changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PoolId(pub u8);

impl PoolId {
    pub(crate) const NONE: Self = Self(0);
}

/// The options of a get that another replica could answer too: how long to wait for this server, and which
/// pool handles a miss.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Attempt {
    /// The pool whose route looks for missed keys on other replicas. `NONE` if a suspended request waits for
    /// the reply instead.
    pub pool: PoolId,
    /// [`Self::timeout_ms`], which is even, plus 1 for [`Self::is_repeat`]. A third byte would make each get 2 % dearer.
    terms: u8,
}

impl Attempt {
    pub(crate) const NONE: Self = Self::new(PoolId::NONE, 0);
    pub(crate) const REPEAT: Self = Self::NONE.repeated();

    #[inline]
    pub(crate) const fn new(pool: PoolId, timeout_ms: u8) -> Self {
        let terms = timeout_ms & !1;
        Self { pool, terms }
    }

    #[inline]
    pub(crate) const fn repeated(self) -> Self {
        let terms = self.terms | 1;
        Self { terms, ..self }
    }

    pub(crate) const fn without_limit(self) -> Self {
        let terms = self.terms & 1;
        Self { terms, ..self }
    }

    /// How many milliseconds the router waits for the get's reply before it fails the get as late. 0 means no
    /// limit.
    #[inline]
    pub(crate) const fn timeout_ms(self) -> u8 {
        self.terms & !1
    }

    /// Whether a server has counted the key of this get already.
    #[inline]
    pub(crate) const fn is_repeat(self) -> bool {
        self.terms & 1 != 0
    }
}
