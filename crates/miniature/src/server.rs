//! One miniature server. It stores sizes only, and evicts as the store of `cache-node` does.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use eviction::{Candidate, Exit, GHOST_AGES, Ghost, Policy, Queue, READS_MAX, Verdict};

use crate::mix;
use crate::replicas::Found;

/// What the store needs for each item beside its key and value: in its index, and in the item's header.
pub const INDEX_BYTES: u32 = 14;
const HEADER_BYTES: u32 = 10;
/// The expiry of an item without a TTL.
pub(crate) const NEVER: u32 = u32::MAX;

/// The memory that an item with `bytes` of key and value takes.
pub(crate) const fn footprint(bytes: u32) -> u32 {
    bytes.saturating_add(HEADER_BYTES + INDEX_BYTES)
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Absent,
    Held(Queue),
    /// The key is in the eviction history. It has missed since if the flag is set.
    Evicted(Exit, bool),
}

/// One replica of a key. The cluster owns all of them in one table, and a server refers to its own by their places.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Replica {
    state: State,
    reads: u8,
    was_fetched: bool,
    pub bytes: u32,
    pub expires: u32,
    /// Identifies its entry in the queue. After an eviction, it is the server's count of evictions at that time.
    stamp: u32,
}

impl Replica {
    pub(crate) const fn is_held(&self) -> bool {
        matches!(self.state, State::Held(_))
    }

    fn footprint(&self) -> u64 {
        footprint(self.bytes).into()
    }
}

#[derive(Debug)]
pub(crate) struct Server {
    capacity_bytes: u64,
    policy: Policy,
    /// The places and stamps of the small and the main queue, oldest first. An entry with another stamp is outdated.
    queues: [VecDeque<(u32, u32)>; 2],
    queue_bytes: [u64; 2],
    items: u64,
    stamps: u32,
    evictions: u32,
    /// Expiry times with their places, soonest first.
    expiries: BinaryHeap<Reverse<(u32, u32)>>,
}

impl Server {
    pub(crate) fn new(capacity_bytes: u64) -> Self {
        Self {
            capacity_bytes,
            policy: Policy::default(),
            queues: Default::default(),
            queue_bytes: [0; 2],
            items: 0,
            stamps: 0,
            evictions: 0,
            expiries: BinaryHeap::new(),
        }
    }

    const fn used_bytes(&self) -> u64 {
        self.queue_bytes[0] + self.queue_bytes[1]
    }

    /// Whether routers keep the replicas of its pool alive.
    pub(crate) const fn is_full(&self) -> bool {
        let used = self.used_bytes();
        self.evictions > 0 && used >= self.capacity_bytes / 2 || used >= self.capacity_bytes / 8 * 7
    }

    /// The eviction history has about as many keys as the server has items. The store keeps it in buckets, and a key ages
    /// with each eviction in its own. That count follows a Poisson distribution, so some keys stay far longer than others,
    /// and these let a server keep a part of a long loop.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "saturating"
    )]
    fn ghost(&self, replica: &Replica) -> Option<Ghost> {
        let State::Evicted(exit, _) = replica.state else {
            return None;
        };
        let mean =
            f64::from(self.evictions - replica.stamp) * f64::from(GHOST_AGES) / self.items.max(1) as f64;
        // The ones among 64 random bits have a mean of 32, and a standard deviation of 4.
        let deviation = (f64::from(mix(replica.stamp.into()).count_ones()) - 32.0) / 4.0;
        let age = (mean + deviation * mean.sqrt()).round() as u32;
        (age < GHOST_AGES).then_some(Ghost { exit, age })
    }

    pub(crate) fn read(&mut self, replica: &mut Replica) -> Found {
        if replica.is_held() {
            let is_first = replica.reads == 0;
            replica.reads = READS_MAX.min(replica.reads + 1);
            replica.was_fetched = true;
            return if is_first { Found::FirstHit } else { Found::Hit };
        }
        if let State::Evicted(exit, false) = replica.state
            && let Some(ghost) = self.ghost(replica)
        {
            self.policy.note_miss(ghost);
            replica.state = State::Evicted(exit, true);
        }
        Found::Nothing
    }

    pub(crate) fn store(&mut self, all: &mut [Replica], place: u32, bytes: u32, expires: u32) {
        let replica = &mut all[place as usize];
        if let State::Held(queue) = replica.state {
            // An overwrite counts as a use of a key that was read.
            if replica.was_fetched || replica.reads > 1 || replica.reads == 1 && queue == Queue::Small {
                replica.reads = READS_MAX.min(replica.reads + 1);
            }
            replica.was_fetched = false;
            self.queue_bytes[queue as usize] -= replica.footprint();
            replica.bytes = bytes;
            self.queue_bytes[queue as usize] += replica.footprint();
        } else {
            let (queue, reads) = self.policy.place(self.ghost(replica));
            self.insert(replica, place, (queue, reads), bytes);
        }
        self.set_expiry(replica, place, expires);
        self.make_room(all);
    }

    /// Adds an item from before the trace. It has reached the main queue, and has used up its read count.
    pub(crate) fn inherit(&mut self, all: &mut [Replica], place: u32, bytes: u32) {
        self.insert(&mut all[place as usize], place, (Queue::Main, 0), bytes);
        self.make_room(all);
    }

    fn insert(&mut self, replica: &mut Replica, place: u32, (queue, reads): (Queue, u8), bytes: u32) {
        *replica = Replica {
            reads,
            bytes,
            expires: NEVER,
            ..Replica::default()
        };
        self.items += 1;
        self.line_up(replica, place, queue);
    }

    fn line_up(&mut self, replica: &mut Replica, place: u32, queue: Queue) {
        self.stamps += 1;
        replica.state = State::Held(queue);
        replica.stamp = self.stamps;
        self.queues[queue as usize].push_back((place, self.stamps));
        self.queue_bytes[queue as usize] += replica.footprint();
    }

    pub(crate) fn set_expiry(&mut self, replica: &mut Replica, place: u32, expires: u32) {
        if replica.is_held()
            && std::mem::replace(&mut replica.expires, expires) != expires
            && expires != NEVER
        {
            self.expiries.push(Reverse((expires, place)));
        }
    }

    pub(crate) fn delete(&mut self, replica: &mut Replica) {
        if let State::Held(queue) = replica.state {
            self.queue_bytes[queue as usize] -= replica.footprint();
            self.items -= 1;
            replica.state = State::Absent;
        }
    }

    /// Removes the items that have expired by `now`.
    pub(crate) fn expire(&mut self, all: &mut [Replica], now: u32) {
        while let Some(&Reverse((expires, place))) = self.expiries.peek()
            && expires <= now
        {
            self.expiries.pop();
            if all[place as usize].expires == expires {
                self.delete(&mut all[place as usize]);
            }
        }
    }

    /// The queue that gives up an item next. It has one.
    #[expect(clippy::cast_possible_truncation, reason = "a share of 65,536")]
    fn victim(&self) -> Queue {
        match self.queue_bytes {
            [_, 0] => Queue::Small,
            [small, _] => (self.policy).victim(((small << 16) / self.used_bytes()) as u32, 1 << 16),
        }
    }

    #[expect(clippy::cast_possible_truncation, reason = "a random number")]
    fn make_room(&mut self, all: &mut [Replica]) {
        while self.used_bytes() > self.capacity_bytes {
            let queue = self.victim();
            let Some((place, stamp)) = self.queues[queue as usize].pop_front() else {
                return;
            };
            let replica = &mut all[place as usize];
            if !replica.is_held() || replica.stamp != stamp {
                continue;
            }
            let bytes = replica.footprint() - u64::from(INDEX_BYTES);
            let verdict = self.policy.verdict(Candidate {
                queue,
                reads: replica.reads,
                bytes: (bytes, self.used_bytes() / self.items - u64::from(INDEX_BYTES)),
                draw: mix(u64::from(place) << 32 | u64::from(stamp)) as u32,
            });
            if let Verdict::Keep { queue: next, reads } = verdict {
                self.queue_bytes[queue as usize] -= replica.footprint();
                replica.reads = reads;
                self.line_up(replica, place, next);
                continue;
            }
            let exit = Exit::of(queue, replica.reads);
            (self.policy).note_eviction(exit, bytes, (self.items, self.capacity_bytes));
            self.delete(replica);
            self.evictions += 1;
            replica.state = State::Evicted(exit, false);
            replica.stamp = self.evictions;
        }
    }
}
