//! The registry of one worker's clients, used by `stats conns`, the idle timeout and shutdown. This module
//! must not depend on tasks: each client has a plain callback that closes it.

mod input;
mod long_buffers;
mod memory;
mod replies;
mod room;
mod socket_shares;

use std::fmt;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

pub(crate) use self::input::{Input, OwnInput};
use self::memory::Holding;
pub(crate) use self::memory::{ConnectionMemory, ParkedBuffers};
pub(crate) use self::replies::{LongReply, PartSize, REPLIES_HIGH_BYTES, REPLIES_LOW_BYTES, ReplyLimit};
pub(crate) use self::room::Ticket;
pub(crate) use self::socket_shares::{Demand, SOCKET_BYTES_MIN, SocketShare};
use crate::store::Seconds;

/// The shortest idle timeout for a client whose replies wait. The kernel buffers some megabytes, so the node
/// sees the progress of a slow reader only at long intervals.
const STALLED_READER: Duration = Duration::from_secs(300);

/// The registry of the client connections that one worker thread serves.
#[derive(Default)]
pub(crate) struct Clients(Mutex<Slots>);

#[derive(Default)]
struct Slots {
    entries: Vec<Option<Entry>>,
    free: Vec<usize>,
}

struct Entry {
    client: Arc<Client>,
    end: Box<dyn Fn() + Send>,
}

/// The state of one client connection that other threads can read.
#[derive(Debug)]
pub(crate) struct Client {
    peer: Peer,
    pub(crate) rights: Rights,
    state: AtomicU8,
    last_request_at: AtomicU32,
    /// When the last part of a long request or reply was transferred.
    last_progress_at: AtomicU32,
    /// This client's stored buffers, and the bytes that they count towards the limit of [`ConnectionMemory`].
    holding: Mutex<Holding>,
    /// The client id shown to operators: its file descriptor, or a negative number if it has none.
    number: i32,
    /// The [`CloseReason`] to report when the connection closes.
    close_reason: AtomicU8,
    /// The client's index in its worker's registry.
    slot: AtomicUsize,
}

/// What a client may do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Rights {
    #[default]
    All,
    /// A write to a member's server would bypass the routers, so that the replicas of its key would differ.
    Read,
}

/// The address that a client connected from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Peer {
    /// A TCP client and the local address that it connected to.
    Tcp { remote: SocketAddr, local: SocketAddr },
    /// A client on the Unix socket.
    Unix { path: Arc<PathBuf> },
    /// A thread of this process.
    Local,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { remote, .. } => remote.fmt(f),
            Self::Unix { path } => write!(f, "unix:{}", path.display()),
            Self::Local => f.write_str("local"),
        }
    }
}

/// The current activity of a client connection, as shown by `stats conns`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum State {
    /// Waiting for a request, with no buffered input or output.
    Idle = 0,
    /// The connection is receiving or executing a request.
    Reading = 1,
    /// Waiting for the client to read its replies.
    Writing = 2,
    /// The connection is in its TLS handshake.
    Greeting = 3,
    /// Streaming `watch` events. The client is not expected to send requests.
    Watching = 4,
    /// Waiting for memory: to receive a long request, to read items from flash, or to store an item.
    Queued = 5,
    /// Waiting for more of a value that goes straight into the store.
    Uploading = 6,
}

/// Why a client connection was closed. The names follow memcached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum CloseReason {
    /// The client disconnected or sent `quit`.
    Normal = 0,
    /// A socket error, or input that could not be parsed.
    Error = 1,
    /// The idle timeout expired.
    Idle = 2,
    /// The node is shutting down.
    Shutdown = 3,
    /// The connection memory limit was exceeded, and this connection was among the largest users.
    Memory = 4,
}

impl CloseReason {
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Normal => "normal",
            Self::Error => "error",
            Self::Idle => "idle_timeout",
            Self::Shutdown => "shutdown",
            Self::Memory => "out_of_memory",
        }
    }
}

impl Client {
    pub(crate) fn new(peer: Peer, number: i32, now: Seconds) -> Self {
        Self {
            peer,
            rights: Rights::All,
            state: AtomicU8::new(State::Idle as u8),
            last_request_at: AtomicU32::new(now.0),
            last_progress_at: AtomicU32::new(now.0),
            holding: Mutex::default(),
            number,
            close_reason: AtomicU8::new(CloseReason::Normal as u8),
            slot: AtomicUsize::new(usize::MAX),
        }
    }

    #[inline]
    pub(crate) fn set_state(&self, state: State) {
        self.state.store(state as u8, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn requested_at(&self, now: Seconds) {
        self.last_request_at.store(now.0, Ordering::Relaxed);
    }

    /// Records that a part of a request has arrived, or that a part of a reply was sent.
    pub(crate) fn progressed_at(&self, now: Seconds) {
        self.last_progress_at.store(now.0, Ordering::Relaxed);
    }

    /// Whether the client has neither sent nor read anything for `timeout`.
    pub(crate) fn is_idle_for(&self, timeout: Duration, now: Seconds) -> bool {
        let timeout = match self.state() {
            State::Watching | State::Queued => return false,
            State::Writing => timeout.max(STALLED_READER),
            State::Idle | State::Reading | State::Uploading | State::Greeting => timeout,
        };
        self.is_silent_for(timeout, now)
    }

    /// Whether no request and no part of a long request or reply was transferred for `time`.
    fn is_silent_for(&self, time: Duration, now: Seconds) -> bool {
        let since_progress = now
            .0
            .saturating_sub(self.last_progress_at.load(Ordering::Relaxed));
        // The clock counts whole seconds, so up to a second less may have passed.
        let seconds = self.silence(now).min(since_progress).saturating_sub(1);
        Duration::from_secs(seconds.into()) >= time
    }

    /// Records the client's index in its worker's registry, which [`Clients::insert`] returned.
    pub(crate) fn set_slot(&self, slot: usize) {
        self.slot.store(slot, Ordering::Relaxed);
    }

    pub(crate) fn slot(&self) -> usize {
        self.slot.load(Ordering::Relaxed)
    }

    pub(crate) fn state(&self) -> State {
        match self.state.load(Ordering::Relaxed) {
            0 => State::Idle,
            1 => State::Reading,
            2 => State::Writing,
            3 => State::Greeting,
            4 => State::Watching,
            5 => State::Queued,
            _ => State::Uploading,
        }
    }

    /// Seconds since the client's last complete request.
    pub(crate) fn silence(&self, now: Seconds) -> u32 {
        now.0.saturating_sub(self.last_request_at.load(Ordering::Relaxed))
    }

    pub(crate) fn peer(&self) -> &Peer {
        &self.peer
    }

    pub(crate) fn number(&self) -> i32 {
        self.number
    }

    /// Records the close reason, unless one is already set.
    pub(crate) fn set_close_reason(&self, reason: CloseReason) {
        if self.close_reason() == CloseReason::Normal {
            self.close_reason.store(reason as u8, Ordering::Relaxed);
        }
    }

    pub(crate) fn close_reason(&self) -> CloseReason {
        match self.close_reason.load(Ordering::Relaxed) {
            0 => CloseReason::Normal,
            1 => CloseReason::Error,
            2 => CloseReason::Idle,
            3 => CloseReason::Shutdown,
            _ => CloseReason::Memory,
        }
    }
}

impl Clients {
    /// Registers a client. `end` closes its connection at its next wait. Returns the slot to pass to
    /// [`remove`](Self::remove).
    pub(crate) fn insert(&self, client: Arc<Client>, end: Box<dyn Fn() + Send>) -> usize {
        let mut slots = self.0.lock();
        let entry = Some(Entry { client, end });
        match slots.free.pop() {
            Some(slot) => {
                slots.entries[slot] = entry;
                slot
            }
            None => {
                slots.entries.push(entry);
                slots.entries.len() - 1
            }
        }
    }

    pub(crate) fn remove(&self, slot: usize) {
        let mut slots = self.0.lock();
        if slots.entries.get_mut(slot).and_then(Option::take).is_some() {
            slots.free.push(slot);
        }
    }

    /// Closes every client that `wanted` selects and returns their number.
    pub(crate) fn end(&self, reason: CloseReason, mut wanted: impl FnMut(&Client) -> bool) -> usize {
        let slots = self.0.lock();
        let picked = slots
            .entries
            .iter()
            .flatten()
            .filter(|entry| wanted(&entry.client));
        picked
            .map(|entry| {
                entry.client.set_close_reason(reason);
                (entry.end)();
            })
            .count()
    }

    /// Calls `visit` with every client and its slot.
    pub(crate) fn for_each(&self, visit: impl FnMut(usize, &Client)) {
        self.for_each_in(0..usize::MAX, visit);
    }

    /// The same for the clients in some slots. Returns whether there are slots after them.
    pub(crate) fn for_each_in(&self, wanted: Range<usize>, mut visit: impl FnMut(usize, &Client)) -> bool {
        let slots = self.0.lock();
        let taken = slots
            .entries
            .iter()
            .enumerate()
            .take(wanted.end)
            .skip(wanted.start);
        taken
            .filter_map(|(slot, entry)| Some((slot, entry.as_ref()?)))
            .for_each(|(slot, entry)| visit(slot, &entry.client));
        wanted.end < slots.entries.len()
    }

    pub(crate) fn len(&self) -> usize {
        let slots = self.0.lock();
        slots.entries.len() - slots.free.len()
    }
}

impl fmt::Display for State {
    /// Writes memcached's name for the connection state (its `state_text`).
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Idle => "conn_read",
            Self::Reading | Self::Uploading => "conn_nread",
            Self::Writing => "conn_mwrite",
            Self::Greeting => "conn_new_cmd",
            Self::Watching => "conn_watch",
            Self::Queued => "conn_waiting",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Client, Clients, CloseReason, Peer, State};
    use crate::store::Seconds;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    fn client(at: u32) -> Arc<Client> {
        Arc::new(Client::new(
            Peer::Unix {
                path: Arc::new("/s".into()),
            },
            9,
            Seconds(at),
        ))
    }

    #[test]
    fn only_the_clients_picked_are_ended_and_slots_are_used_again() {
        let clients = Clients::default();
        let ended = Arc::new(AtomicUsize::new(0));
        let end = || {
            let ended = Arc::clone(&ended);
            Box::new(move || {
                ended.fetch_add(1, Ordering::Relaxed);
            })
        };
        let first = clients.insert(client(10), end());
        let second = clients.insert(client(50), end());
        assert_eq!(
            clients.end(CloseReason::Idle, |client| client.silence(Seconds(60)) > 30),
            1
        );
        assert_eq!(ended.load(Ordering::Relaxed), 1);
        clients.remove(first);
        clients.remove(first);
        assert_eq!(clients.len(), 1);
        assert_eq!(clients.insert(client(0), end()), first);
        let mut seen = Vec::new();
        clients.for_each(|slot, client| seen.push((slot, client.state())));
        assert_eq!(seen, [(first, State::Idle), (second, State::Idle)]);
    }
}
