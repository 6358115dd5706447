//! One memory budget for the partial requests and unsent replies of all connections. A waiting connection
//! parks its buffers here, so they can be freed immediately when the budget is exceeded. Four steps keep the
//! budget:
//!
//! 1. Long requests and reads from flash wait for their share of it (`room.rs`).
//! 2. When memory gets short, connections buffer less (`replies.rs`).
//! 3. Clients that have stalled are closed if others wait for their memory, here or in the store.
//! 4. At the limit, the largest users are closed. Clients that read their replies are spared.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;

use super::long_buffers::LongBuffers;
use super::replies::LongReply;
use super::room::Room;
use super::socket_shares::SocketShares;
use super::{Client, Clients, CloseReason, OwnInput, State};
use crate::budget::Budget;
use crate::store::{Seconds, Waits};

/// The buffers that a connection keeps while it waits.
#[derive(Debug, Default)]
pub(crate) struct ParkedBuffers {
    /// Received input that has not been processed yet.
    pub(crate) rest: OwnInput,
    /// The bytes that the last request in `rest` lacks at least.
    pub(crate) missing_bytes: usize,
    /// Replies not yet sent.
    pub(crate) unsent: BytesMut,
    /// The allocated size of the reply buffer, including any part that was already sent.
    pub(crate) unsent_allocated: usize,
    /// Replies not yet sent, whose value is in the store.
    pub(crate) long: Option<Box<LongReply>>,
}

impl ParkedBuffers {
    /// The allocated size of all buffers.
    #[inline]
    pub(crate) fn allocated_bytes(&self) -> usize {
        let long = self.long.as_deref().map_or(0, LongReply::allocated_bytes);
        self.rest.allocated_bytes() + self.unsent_allocated + long
    }

    /// Moves the replies after the first `written` bytes out of `output`, leaving it empty.
    pub(crate) fn keep_unsent(&mut self, output: &mut BytesMut, written: usize) {
        let left = output.len() - written;
        if left < output.capacity() / 2 {
            self.unsent = BytesMut::from(&output[written..]);
            self.unsent_allocated = left;
            output.clear();
        } else {
            self.unsent_allocated = output.capacity();
            output.advance(written);
            self.unsent = std::mem::take(output);
        }
    }
}

/// The buffers of a waiting client connection, and the memory that is charged to the client for them.
#[derive(Debug, Default)]
pub(super) struct Holding {
    kept: Option<ParkedBuffers>,
    /// Bytes charged to the client, also while the connection is using the buffers.
    bytes: usize,
    /// When this client began to hold buffer memory or last reduced it, as a value of the node's counter of
    /// usage changes.
    since: u64,
    was_queued: bool,
}

impl Holding {
    /// Whether the client reads a value that the store keeps only for its readers.
    fn has_orphan(&self) -> bool {
        let long = self.kept.as_ref().and_then(|kept| kept.long.as_deref());
        long.is_some_and(LongReply::has_orphan)
    }
}

/// The node-wide memory budget for the buffers of client connections.
#[derive(Debug)]
pub(crate) struct ConnectionMemory {
    /// When it is overdrawn, clients must be closed to free memory.
    pub(crate) budget: Arc<Budget>,
    /// Memory is short when fewer bytes than this are left.
    short_below_bytes: isize,
    pub(crate) room: Room,
    pub(crate) long_buffers: Arc<LongBuffers>,
    pub(crate) sockets: SocketShares,
    /// By how much steady readers may exceed the limit before the clients are examined again.
    tolerated_bytes: AtomicUsize,
    /// Counts usage changes of all clients. This logical clock measures how long a client holds memory. Wall
    /// time would penalise clients that are only delayed by a busy machine.
    changes: AtomicU64,
    /// Held while closing clients, so that two threads do not free memory for the same shortage.
    making_room: Mutex<()>,
}

/// When the connection memory limit is exceeded, clients are closed until the limit divided by this number is
/// free, so that it is not hit again at once.
const FREED_SHARE: usize = 8;
/// Memory is short when the limit divided by this number is in use.
const SHORT_SHARE: usize = 4;
/// The eighths of the limit up to which the buffers of long requests are reused.
const REUSED_EIGHTHS: usize = 3;
/// A client has stalled if its socket transfers nothing for this long. The clock's whole seconds add up to one more.
const STALL: Duration = Duration::from_secs(5);
/// The same for a client that makes no other wait, but whose value takes the place of other items.
const LONG_STALL: Duration = Duration::from_secs(30);
/// The most that a reader keeps while memory is short: a read of requests, and one batch of replies.
const READER_BYTES: usize = 32 << 10;
/// The limit divided by this number is the budget for the kernel's socket buffers (`config/container.rs`).
const SOCKET_SHARE: usize = 2;

impl ConnectionMemory {
    pub(crate) fn new(limit_bytes: u64) -> Self {
        let budget = Arc::new(Budget::new(limit_bytes));
        let limit_bytes = budget.limit_bytes();
        Self {
            short_below_bytes: (limit_bytes - limit_bytes / SHORT_SHARE).cast_signed(),
            room: Room::new(limit_bytes),
            long_buffers: Arc::new(LongBuffers::new(limit_bytes / 8 * REUSED_EIGHTHS)),
            sockets: SocketShares::new(limit_bytes / SOCKET_SHARE),
            tolerated_bytes: AtomicUsize::new(0),
            budget,
            changes: AtomicU64::new(0),
            making_room: Mutex::default(),
        }
    }

    pub(crate) fn limit_bytes(&self) -> usize {
        self.budget.limit_bytes()
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.budget.used_bytes()
    }

    /// Whether connections should read and answer in small steps, so that they keep little while they wait.
    #[inline]
    pub(crate) fn is_short(&self) -> bool {
        self.budget.left_bytes() < self.short_below_bytes
    }

    /// Stores the buffers of a waiting connection and charges them to it. A closing connection passes `None`.
    /// Returns `true` if the connection memory limit is exceeded.
    pub(crate) fn hold(&self, client: &Client, kept: Option<ParkedBuffers>) -> bool {
        let bytes = kept.as_ref().map_or(0, ParkedBuffers::allocated_bytes);
        let mut holding = client.holding.lock();
        // The time in the queue for room is not the client's fault.
        if holding.bytes == 0 || bytes < holding.bytes || holding.was_queued {
            holding.since = self.changes.load(Ordering::Relaxed);
        }
        holding.was_queued = client.state() == State::Queued;
        self.changes.fetch_add(1, Ordering::Relaxed);
        let more = bytes.cast_signed() - holding.bytes.cast_signed();
        holding.bytes = bytes;
        holding.kept = kept;
        self.budget.draw(more) < -self.tolerated_bytes.load(Ordering::Relaxed).cast_signed()
    }

    /// Returns the buffers that a connection stored while it waited, or `None` if they were dropped to free
    /// memory.
    pub(crate) fn take_back(client: &Client) -> Option<ParkedBuffers> {
        client.holding.lock().kept.take()
    }

    /// Whether connections hold memory whose time [`Self::tick`] must count.
    pub(crate) fn is_busy(&self) -> bool {
        self.room.is_in_use()
            || self.long_buffers.has_any()
            || self.tolerated_bytes.load(Ordering::Relaxed) > 0
    }

    /// Lets waiting connections go on, and closes the stalled clients whose memory they need. Returns how many were
    /// closed. Call it ten times a second.
    pub(crate) fn tick<'c>(
        &self,
        clients: impl Iterator<Item = &'c Clients>,
        store: &Waits,
        now: Seconds,
    ) -> usize {
        self.long_buffers.tick();
        self.tolerated_bytes.store(0, Ordering::Relaxed);
        store.tick();
        let shortage = self.room.tick();
        let writers_wait = store.for_readers.lasts(now);
        let stall = |is_awaited: bool, is_crowded: bool| match (is_awaited, is_crowded) {
            (true, _) => Some(STALL),
            (false, true) => Some(LONG_STALL),
            (false, false) => None,
        };
        let of_readers = stall(writers_wait, store.many_orphans.lasts(now));
        let of_uploads = stall(writers_wait || shortage.is_some(), store.for_uploads.lasts(now));
        if of_readers.is_none() && of_uploads.is_none() {
            return 0;
        }
        let stalled = shortage.map(|shortage| shortage.stalled).unwrap_or_default();
        let is_in_the_way = |client: &Client| {
            let is_silent =
                |stall: Option<Duration>| stall.is_some_and(|time| client.is_silent_for(time, now));
            let has_stalled = stalled.contains(&client.number())
                || is_silent(of_uploads) && client.state() == State::Uploading
                || is_silent(of_readers) && client.holding.lock().has_orphan();
            has_stalled && client.close_reason() == CloseReason::Normal
        };
        self.close(clients, is_in_the_way)
    }

    /// Closes the clients that `wanted` selects, frees their buffers, and returns their number.
    fn close<'c>(
        &self,
        clients: impl Iterator<Item = &'c Clients>,
        wanted: impl Fn(&Client) -> bool,
    ) -> usize {
        let free_if_wanted = |client: &Client| {
            let is_wanted = wanted(client);
            if is_wanted {
                self.free(client);
            }
            is_wanted
        };
        clients
            .map(|clients| clients.end(CloseReason::Memory, free_if_wanted))
            .sum()
    }

    /// If the budget is exceeded, closes the clients that have held the most memory for the longest and frees
    /// their buffers. Returns how many were closed. `clients` covers all workers.
    ///
    /// Steady readers hold more than `READER_BYTES` only within the first quarter of the budget or by a reservation.
    /// So closing the others is enough, unless many readers each hold a little. They may exceed the limit.
    #[cold]
    pub(crate) fn make_room<'c>(
        &self,
        clients: impl Iterator<Item = &'c Clients> + Clone,
        now: Seconds,
    ) -> usize {
        let _others_wait = self.making_room.lock();
        let allowed = self.limit_bytes() - self.limit_bytes() / FREED_SHARE;
        let mut excess = self.held_bytes().saturating_sub(allowed);
        if self.held_bytes() <= self.limit_bytes() {
            return 0;
        }
        let changes = self.changes.load(Ordering::Relaxed);
        let mut holders = Vec::new();
        for clients in clients.clone() {
            clients.for_each(|_slot, client| {
                let holding = client.holding.lock();
                let since = if holding.was_queued {
                    changes
                } else {
                    holding.since
                };
                let held = holding.bytes;
                let is_reading = client.state() == State::Writing && !client.is_silent_for(STALL, now);
                if client.close_reason() != CloseReason::Normal || is_reading && held <= READER_BYTES {
                    // This client is already closing, or stays.
                    excess = excess.saturating_sub(held);
                } else if held > 0 {
                    let greed = (held as u64).saturating_mul(changes.saturating_sub(since));
                    holders.push(((!is_reading, greed), held, client.number()));
                }
            });
        }
        holders.sort_unstable_by(|one, other| other.cmp(one));
        let enough = holders.iter().position(|(_greed, held, _number)| {
            let is_enough = excess == 0;
            excess = excess.saturating_sub(*held);
            is_enough
        });
        holders.truncate(enough.unwrap_or(holders.len()));
        let closed = self.close(clients, |client| {
            holders.iter().any(|(_, _, number)| *number == client.number())
        });
        let tolerated = self.held_bytes().saturating_sub(allowed);
        self.tolerated_bytes.store(tolerated, Ordering::Relaxed);
        closed
    }

    /// Frees the buffers that a waiting client has stored. Buffers in use are freed when the connection closes.
    fn free(&self, client: &Client) {
        let mut holding = client.holding.lock();
        if holding.kept.take().is_some() {
            let bytes = std::mem::take(&mut holding.bytes);
            self.budget.draw(-bytes.cast_signed());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::{Input, Peer};

    fn client(number: i32) -> Arc<Client> {
        let path = Arc::new("/s".into());
        Arc::new(Client::new(Peer::Unix { path }, number, Seconds(0)))
    }

    fn kept(bytes: usize) -> Option<ParkedBuffers> {
        (bytes > 0).then(|| ParkedBuffers {
            rest: Input::with_room(bytes).into(),
            ..ParkedBuffers::default()
        })
    }

    /// Applies each (client, bytes held) step in order and returns the clients that were closed.
    fn closed(limit: u64, held: &[(i32, usize)]) -> Vec<i32> {
        let memory = ConnectionMemory::new(limit);
        let clients = Clients::default();
        let ended = Arc::new(Mutex::new(Vec::new()));
        let all: Vec<_> = (0..4).map(client).collect();
        for client in &all {
            let number = client.number();
            let ended = Arc::clone(&ended);
            clients.insert(Arc::clone(client), Box::new(move || ended.lock().push(number)));
        }
        let mut closed = 0;
        for &(number, bytes) in held {
            if memory.hold(&all[usize::try_from(number).unwrap()], kept(bytes)) {
                closed += memory.make_room([&clients].into_iter(), Seconds(0));
                assert!(
                    memory.held_bytes() <= memory.limit_bytes(),
                    "there is room at once"
                );
            }
        }
        let ended = std::mem::take(&mut *ended.lock());
        assert_eq!(closed, ended.len());
        for client in &all {
            let is_lost = ended.contains(&client.number());
            assert!(!is_lost || ConnectionMemory::take_back(client).is_none());
        }
        ended
    }

    #[test]
    fn the_clients_that_hold_most_for_longest_are_closed_until_an_eighth_is_free() {
        for (held, expected) in [
            (&[(0, 300), (1, 500)][..], &[][..]),
            (&[(0, 201), (1, 600)], &[1]),
            // All clients hold the same amount, so the one that has held it longest is closed.
            (&[(0, 300), (1, 300), (2, 300)], &[0]),
            // Client 0 released its memory in between.
            (&[(0, 300), (1, 300), (0, 0), (0, 300), (2, 300)], &[1]),
            (&[(0, 400), (1, 400), (2, 400), (3, 1)], &[0, 1]),
        ] {
            assert_eq!(closed(800, held), expected, "{held:?}");
        }
    }

    #[test]
    fn buffers_taken_back_stay_charged_until_the_connection_releases_them() {
        let memory = ConnectionMemory::new(100);
        let client = client(7);
        assert!(!memory.hold(&client, kept(60)));
        let taken = ConnectionMemory::take_back(&client).map(|kept| kept.allocated_bytes());
        assert_eq!((taken, memory.held_bytes()), (Some(60), 60));
        assert!(!memory.hold(&client, None));
        assert_eq!(memory.held_bytes(), 0);
    }
}
