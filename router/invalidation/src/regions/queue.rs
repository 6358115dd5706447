//! The deletes that one other region has yet to confirm. This module does no I/O.
//!
//! ```text
//! add ─▶ waiting ─next─▶ sent ─confirmed─▶ gone
//!           ▲             │ │
//!           └───broke─────┘ └─refused─▶ refused ─retry─▶ waiting
//! ```
//! A repeated or late delete costs a miss at worst. A `set` is therefore sent at most once, and only while it is new.
//! Otherwise its key is deleted.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::pending::ack::Ack;

/// The memory that an entry takes beside its name and its `set`.
const ENTRY_BYTES: u64 = 256;
/// The most requests that are on their way. Over a round trip of 100 ms, this allows 160,000 a second.
const SENT_MAX: usize = 16_384;
/// The most bytes of `set` requests that wait, and how long each may wait.
const SETS_MAX_BYTES: usize = 16 << 20;
const SET_AGE_MAX: Duration = Duration::from_secs(5);
/// The most refused deletes that one retry takes.
const RETRY_MAX: usize = 4096;

/// A pool, a routing prefix and a key, with a line feed between them. The file has the same form.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name(pub Arc<[u8]>);

impl Name {
    pub(super) fn new(pool: &str, prefix: &[u8], key: &[u8]) -> Self {
        Self([pool.as_bytes(), prefix, key].join(&b'\n').into())
    }

    /// The pool, the routing prefix and the key.
    pub(super) fn parts(&self) -> [&[u8]; 3] {
        let mut parts = self.0.splitn(3, |byte| *byte == b'\n');
        std::array::from_fn(|_| parts.next().unwrap_or_default())
    }

    pub(super) fn cost_bytes(&self) -> u64 {
        self.0.len() as u64 + ENTRY_BYTES
    }
}

#[derive(Debug)]
pub(super) struct Entry {
    pub name: Name,
    /// The encoded `set` that goes in place of the delete.
    pub set: Option<Bytes>,
    pub since: Instant,
    /// Releases the client's reply, in case the other region is faster than the disk.
    pub ack: Option<Ack>,
}

#[derive(Debug, Default)]
struct Uses {
    entries: usize,
    /// Whether the newest entry is a delete that has not been sent. It covers a further delete.
    ends_in_delete: bool,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: VecDeque<Entry>,
    sent: VecDeque<Entry>,
    refused: VecDeque<Entry>,
    /// A hash table would stall all requests when it grows.
    names: BTreeMap<Name, Uses>,
    bytes: u64,
    set_bytes: usize,
}

impl Queue {
    /// Whether a delete of `name` needs no entry of its own.
    pub(super) fn covers(&self, name: &Name) -> bool {
        self.names.get(name).is_some_and(|uses| uses.ends_in_delete)
    }

    pub(super) fn add(&mut self, mut entry: Entry) {
        entry
            .set
            .take_if(|set| self.set_bytes + set.len() > SETS_MAX_BYTES);
        if entry.set.is_none() && self.covers(&entry.name) {
            return;
        }
        let uses = self.names.entry(entry.name.clone()).or_default();
        uses.entries += 1;
        uses.ends_in_delete = entry.set.is_none();
        self.bytes += entry.name.cost_bytes();
        self.set_bytes += entry.set.as_ref().map_or(0, Bytes::len);
        self.waiting.push_back(entry);
    }

    /// The next request to send, with its `set` if that is still new.
    pub(super) fn next(&mut self, now: Instant) -> Option<(Name, Option<Bytes>)> {
        let mut entry = self.waiting.pop_front_if(|_| self.sent.len() < SENT_MAX)?;
        if let Some(uses) = self.names.get_mut(&entry.name) {
            uses.ends_in_delete = false;
        }
        let name = entry.name.clone();
        let set = entry.set.take();
        self.set_bytes -= set.as_ref().map_or(0, Bytes::len);
        let set = if now < entry.since + SET_AGE_MAX {
            set
        } else {
            None
        };
        self.sent.push_back(entry);
        Some((name, set))
    }

    /// Removes the oldest request that was sent. Also returns whether no other entry has its name.
    pub(super) fn confirmed(&mut self) -> Option<(Entry, bool)> {
        let entry = self.sent.pop_front()?;
        Some(self.forget(entry))
    }

    /// Like [`Self::confirmed`], for the request that [`Self::next`] has just returned.
    pub(super) fn withdraw(&mut self) -> Option<(Entry, bool)> {
        let entry = self.sent.pop_back()?;
        Some(self.forget(entry))
    }

    fn forget(&mut self, entry: Entry) -> (Entry, bool) {
        self.bytes -= entry.name.cost_bytes();
        let left = self.names.get_mut(&entry.name).map_or(0, |uses| {
            uses.entries -= 1;
            uses.entries
        });
        if left == 0 {
            self.names.remove(&entry.name);
        }
        (entry, left == 0)
    }

    /// Sets the oldest request that was sent aside, so that it does not hold up the others.
    pub(super) fn refused(&mut self) {
        self.refused.extend(self.sent.pop_front());
    }

    /// Queues some of the refused deletes again.
    pub(super) fn retry(&mut self) {
        let count = self.refused.len().min(RETRY_MAX);
        self.waiting.extend(self.refused.drain(..count));
    }

    /// Queues again what a broken connection has left without an answer.
    pub(super) fn broke(&mut self) {
        self.waiting.append(&mut self.refused);
        while let Some(entry) = self.sent.pop_back() {
            self.waiting.push_front(entry);
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Name> {
        self.names.keys()
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len() + self.sent.len() + self.refused.len()
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// When the oldest entry was added. Retries leave the entries in no order.
    pub(super) fn oldest(&self) -> Option<Instant> {
        let all = self.waiting.iter().chain(&self.sent).chain(&self.refused);
        all.map(|entry| entry.since).min()
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Duration, Entry, Instant, Name, Queue, SENT_MAX, SET_AGE_MAX};

    fn add(queue: &mut Queue, key: &str, set: Option<&'static str>, since: Instant) {
        queue.add(Entry {
            name: Name::new("there", b"/a/b/", key.as_bytes()),
            set: set.map(Bytes::from),
            since,
            ack: None,
        });
    }

    /// Sends all that waits. A delete shows as its key, and a `set` as its text.
    fn send(queue: &mut Queue, now: Instant) -> String {
        let shown = |(name, set): (Name, Option<Bytes>)| {
            String::from_utf8_lossy(set.as_deref().unwrap_or(name.parts()[2])).into_owned()
        };
        Vec::from_iter(std::iter::from_fn(|| queue.next(now)).map(shown)).join(" ")
    }

    #[test]
    fn a_delete_covers_another_only_until_it_is_sent_or_a_set_follows() {
        let mut queue = Queue::default();
        let now = servers::clock::now();
        for (key, set) in [
            ("a", None),
            ("b", None),
            ("a", None),
            ("b", Some("b=1")),
            ("b", None),
        ] {
            add(&mut queue, key, set, now);
        }
        assert_eq!(send(&mut queue, now), "a b b=1 b");
        add(&mut queue, "a", None, now);
        assert_eq!(send(&mut queue, now), "a");
        let are_last = std::iter::from_fn(|| queue.confirmed()).map(|(_, is_last)| is_last);
        assert_eq!(Vec::from_iter(are_last), [false, false, false, true, true]);
        assert_eq!((queue.len(), queue.bytes(), queue.oldest()), (0, 0, None));
    }

    #[test]
    fn a_set_becomes_a_delete_when_it_is_old_or_was_sent_before() {
        let mut queue = Queue::default();
        let start = servers::clock::now();
        let now = start + SET_AGE_MAX;
        add(&mut queue, "old", Some("old=1"), start);
        add(&mut queue, "new", Some("new=1"), now);
        assert_eq!(send(&mut queue, now), "old new=1");
        queue.broke();
        assert_eq!(send(&mut queue, now), "old new");
    }

    #[test]
    fn a_refused_delete_keeps_its_age_and_holds_up_no_other() {
        let mut queue = Queue::default();
        let start = servers::clock::now();
        let now = start + Duration::from_secs(9);
        add(&mut queue, "refused", None, start);
        send(&mut queue, start);
        queue.refused();
        add(&mut queue, "other", None, now);
        assert_eq!(send(&mut queue, now), "other");
        queue.retry();
        assert_eq!(send(&mut queue, now), "refused");
        assert_eq!(queue.oldest(), Some(start));
    }

    #[test]
    fn only_so_many_requests_are_on_their_way() {
        let mut queue = Queue::default();
        let now = servers::clock::now();
        (0..=SENT_MAX).for_each(|key| add(&mut queue, &key.to_string(), None, now));
        assert_eq!(std::iter::from_fn(|| queue.next(now)).count(), SENT_MAX);
        queue.confirmed();
        assert_eq!(send(&mut queue, now), SENT_MAX.to_string());
    }
}
