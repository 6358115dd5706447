//! `watch` clients: their subscriptions, bounded event buffers and counts of dropped events. Event sources
//! check [`Watchers::wants`] first, so nothing is formatted without a subscriber. This module does no I/O: a
//! watcher is woken and drains its buffer.

mod event;

use std::sync::Arc;
use std::task::Waker;

use bytes::BytesMut;

pub(crate) use event::{Event, percent_encode};

use crate::clock::Clock;
use crate::store::{EvictionListener, Item, Seconds};
use crate::sync::Mutex;
use crate::sync::atomic::{AtomicU32, AtomicU64, Ordering};

/// Maximum number of concurrent `watch` clients, as in memcached.
const WATCHERS_MAX: usize = 20;

/// A bit set of `watch` event kinds (protocol.txt, "Watchers").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EventKinds(u32);

impl EventKinds {
    /// The `watch` events for item lookups.
    pub(crate) const FETCHERS: Self = Self(1);
    /// The `watch` events for attempts to store an item.
    pub(crate) const MUTATIONS: Self = Self(2);
    /// The `watch` events for evicted items.
    pub(crate) const EVICTIONS: Self = Self(4);
    /// The `watch` events for clients that connect or disconnect.
    pub(crate) const CONNEVENTS: Self = Self(8);
    /// The `watch` events for items that a client deleted.
    pub(crate) const DELETIONS: Self = Self(16);
    /// memcached event kinds that never occur here, such as proxy events.
    const NONE: Self = Self(0);
    /// The `watch` event kinds that report single requests: fetches, mutations and deletions.
    const OF_REQUESTS: Self = Self(1 | 2 | 16);

    /// Parses the event kinds of a `watch` command. Returns `None` if one is unknown. Without arguments it
    /// selects `fetchers`.
    pub(crate) fn parse(args: &[u8]) -> Option<Self> {
        let words = args.split(|byte| *byte == b' ').filter(|word| !word.is_empty());
        let mut classes = None;
        for word in words {
            let class = match word {
                b"fetchers" => Self::FETCHERS,
                b"mutations" => Self::MUTATIONS,
                b"evictions" => Self::EVICTIONS,
                b"connevents" => Self::CONNEVENTS,
                b"deletions" => Self::DELETIONS,
                b"sysevents" | b"rawcmds" | b"proxyreqs" | b"proxyevents" | b"proxyuser" => Self::NONE,
                _unknown => return None,
            };
            classes = Some(Self(classes.map_or(0, |Self(bits)| bits) | class.0));
        }
        Some(classes.unwrap_or(Self::FETCHERS))
    }

    fn has(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

/// The registry of a node's `watch` clients, which delivers events to their buffers.
#[derive(Debug)]
pub(crate) struct Watchers {
    /// The union of all subscribed event kinds.
    wanted: AtomicU32,
    list: Mutex<Vec<Arc<Watcher>>>,
    /// The count of events so far. It supplies each event line's `gid` sequence number.
    events: AtomicU64,
    /// Number of event lines buffered for watchers. `skipped` counts those dropped because a buffer was full.
    sent: AtomicU64,
    skipped: AtomicU64,
    buffer_bytes_max: usize,
    clock: Clock,
}

/// One `watch` client's subscribed event kinds and its buffer of unsent lines.
#[derive(Debug)]
struct Watcher {
    classes: EventKinds,
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    text: BytesMut,
    /// Number of event lines dropped because the watcher's buffer was full, since the last line that fitted.
    skipped: u64,
    waker: Option<Waker>,
}

/// The handle through which a `watch` connection reads its events. Dropping it unsubscribes.
#[derive(Debug)]
pub(crate) struct Subscription<'w> {
    watchers: &'w Watchers,
    watcher: Arc<Watcher>,
}

/// The counters of [`Watchers`], for `stats`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WatchCounts {
    pub(crate) watchers: usize,
    pub(crate) events: u64,
    pub(crate) sent: u64,
    pub(crate) skipped: u64,
}

impl Watchers {
    pub(crate) fn new(buffer_bytes_max: usize, clock: Clock) -> Self {
        Self {
            wanted: AtomicU32::new(0),
            list: Mutex::default(),
            events: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            skipped: AtomicU64::new(0),
            buffer_bytes_max,
            clock,
        }
    }

    /// Whether any watcher subscribes to one of these event kinds.
    #[inline]
    pub(crate) fn wants(&self, classes: EventKinds) -> bool {
        EventKinds(self.wanted.load(Ordering::Relaxed)).has(classes)
    }

    /// Whether any watcher subscribes to fetches, mutations or deletions.
    #[inline]
    pub(crate) fn want_requests(&self) -> bool {
        self.wants(EventKinds::OF_REQUESTS)
    }

    /// Adds a watcher. Returns `None` if the limit of watchers is reached.
    pub(crate) fn subscribe(&self, classes: EventKinds) -> Option<Subscription<'_>> {
        let mut list = self.list.lock();
        if list.len() >= WATCHERS_MAX {
            return None;
        }
        let watcher = Arc::new(Watcher {
            classes,
            queue: Mutex::default(),
        });
        list.push(Arc::clone(&watcher));
        self.note_wanted(&list);
        Some(Subscription {
            watchers: self,
            watcher,
        })
    }

    fn note_wanted(&self, list: &[Arc<Watcher>]) {
        let wanted = list.iter().fold(0, |wanted, watcher| wanted | watcher.classes.0);
        self.wanted.store(wanted, Ordering::Relaxed);
    }

    /// Appends an event to the buffers of its subscribers.
    pub(crate) fn publish(&self, event: &Event<'_>) {
        let class = event.class();
        if !self.wants(class) {
            return;
        }
        let number = self.events.fetch_add(1, Ordering::Relaxed) + 1;
        let line = event.line(self.clock.since_epoch(), number);
        for watcher in self
            .list
            .lock()
            .iter()
            .filter(|watcher| watcher.classes.has(class))
        {
            let counter = if watcher.queue.lock().push(&line, self.buffer_bytes_max) {
                &self.sent
            } else {
                &self.skipped
            };
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn counts(&self) -> WatchCounts {
        WatchCounts {
            watchers: self.list.lock().len(),
            events: self.events.load(Ordering::Relaxed),
            sent: self.sent.load(Ordering::Relaxed),
            skipped: self.skipped.load(Ordering::Relaxed),
        }
    }
}

impl EvictionListener for Watchers {
    fn wants_evictions(&self) -> bool {
        self.wants(EventKinds::EVICTIONS)
    }

    fn evicted(&self, key: &[u8], item: &Item<'_>, now: Seconds) {
        self.publish(&Event::Evicted {
            key,
            fetched: item.fetched,
            ttl: item.expires.map(|expires| expires.0.saturating_sub(now.0)),
            idle: now.0.saturating_sub(item.last_access.0),
            len: item.value.len(),
        });
    }
}

impl Queue {
    /// Appends a line, preceded by `skipped=N` if lines were dropped. Returns `false` if the buffer is full.
    fn push(&mut self, line: &[u8], bytes_max: usize) -> bool {
        let lost = if self.skipped > 0 {
            format!("skipped={}\n", self.skipped)
        } else {
            String::new()
        };
        if self.text.len() + lost.len() + line.len() > bytes_max {
            self.skipped += 1;
            return false;
        }
        self.skipped = 0;
        self.text.extend_from_slice(lost.as_bytes());
        self.text.extend_from_slice(line);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
        true
    }
}

impl Subscription<'_> {
    /// Moves the buffered events to `out`. If there are none, registers `waker` and returns `false`.
    pub(crate) fn take(&self, out: &mut BytesMut, waker: &Waker) -> bool {
        let mut queue = self.watcher.queue.lock();
        if queue.text.is_empty() {
            queue.waker = Some(waker.clone());
            return false;
        }
        out.extend_from_slice(&queue.text);
        queue.text.clear();
        true
    }
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        let mut list = self.watchers.list.lock();
        list.retain(|watcher| !Arc::ptr_eq(watcher, &self.watcher));
        self.watchers.note_wanted(&list);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use bytes::BytesMut;
    use protocol::UnixSeconds;

    use super::{Event, EventKinds, Subscription, Watchers};
    use crate::clock::Clock;

    fn watchers(buffer_bytes_max: usize) -> Watchers {
        Watchers::new(buffer_bytes_max, Clock::manual(UnixSeconds(1_700_000_000)))
    }

    fn deleted(key: &[u8]) -> Event<'_> {
        Event::Deleted {
            key,
            command: "delete",
            len: 3,
        }
    }

    fn taken(subscription: &Subscription<'_>) -> String {
        let mut out = BytesMut::new();
        subscription.take(&mut out, Waker::noop());
        String::from_utf8(out.to_vec()).unwrap()
    }

    #[test]
    fn an_event_reaches_only_its_subscribers() {
        let watchers = watchers(1 << 10);
        let deletions = watchers
            .subscribe(EventKinds::parse(b"deletions").unwrap())
            .unwrap();
        let others = watchers
            .subscribe(EventKinds::parse(b"fetchers  evictions").unwrap())
            .unwrap();
        watchers.publish(&deleted(b"k 1"));
        let expected = "ts=1700000000.0 gid=1 type=deleted key=k%201 cmd=delete clsid=1 size=3\n";
        assert_eq!(taken(&deletions), expected);
        assert_eq!(taken(&others), "");
        assert!(watchers.want_requests());
        drop((deletions, others));
        assert!(!watchers.want_requests());
        assert_eq!(watchers.counts().watchers, 0);
    }

    #[test]
    fn a_watcher_that_does_not_read_gets_the_number_of_lost_lines() {
        let watchers = watchers(100);
        let slow = watchers.subscribe(EventKinds::DELETIONS).unwrap();
        for _ in 0..4 {
            watchers.publish(&deleted(b"k"));
        }
        assert_eq!(taken(&slow).lines().count(), 1);
        watchers.publish(&deleted(b"k"));
        let text = taken(&slow);
        assert!(text.starts_with("skipped=3\nts="), "{text}");
        assert_eq!((watchers.counts().sent, watchers.counts().skipped), (2, 3));
    }

    #[test]
    fn watchers_are_limited_and_event_kinds_are_parsed() {
        let watchers = watchers(100);
        let all: Vec<_> = (0..20)
            .map(|_| watchers.subscribe(EventKinds::FETCHERS))
            .collect();
        assert!(all.iter().all(Option::is_some));
        assert!(watchers.subscribe(EventKinds::FETCHERS).is_none());
        assert_eq!(EventKinds::parse(b""), Some(EventKinds::FETCHERS));
        assert_eq!(EventKinds::parse(b"proxyreqs"), Some(EventKinds::NONE));
        assert_eq!(EventKinds::parse(b"fetchers nonsense"), None);
    }
}
