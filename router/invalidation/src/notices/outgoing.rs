//! Decides which pending deletes of a server this router announces to the others, and when the announcement
//! blocks the whole server. This module does no I/O.
//!
//! The announcement (notice) lists the oldest keys. This router or [another](super::foreign) deletes them, and the
//! next keys are listed. If that does not happen for [`STALLED_AFTER`], and this router's own deletes fail,
//! no router reaches the server, and the list grows. A server that is only slow is never blocked.
//!
//! When the list is full, the announcement blocks the whole server and so *covers* all pending deletes, also
//! later ones. Writes then no longer wait for the other routers. It stays `whole` until every covered delete
//! is applied or listed. That costs no hits while the server is down, but the server must be emptied if this
//! router disappears.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use crate::keys::backlog::Backlog;
use crate::notices::statement::Text;

pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(1);
/// The most keys that a router announces for one server. The limit applies separately to pending deletes and to
/// timed-out writes.
pub(crate) const KEYS_MAX: usize = 1000;
/// How many keys an announcement still lists when it blocks the whole server. By deleting them, another router
/// shows that it reaches the server.
const SAMPLE_KEYS: usize = 16;

/// The keys of a server's pending deletes that go into the announcement to other routers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Listing {
    pub keys: BTreeSet<Text>,
    pub upto: u64,
    pub whole: bool,
}

/// The inputs, other than the pending deletes themselves, that decide which keys are announced to other
/// routers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Terms {
    /// The version that this router's announcement gets if it changes.
    pub version: u64,
    /// The newest version of this router's announcement that all other routers have seen.
    pub known: u64,
    pub reaches: bool,
    pub room_bytes: usize,
    /// While no router reaches the server: the number of pending deletes above which the announcement blocks
    /// the whole server.
    pub stalled_max: usize,
    pub now: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    /// Other routers must not read the keys of the pending deletes up to this sequence number, because clients
    /// may already have their replies.
    promised: u64,
    /// For each recent version of the announcement, the sequence number of the last pending delete that it
    /// includes.
    listed: VecDeque<(u64, u64)>,
    /// The sequence number of the oldest pending delete, and since when the other routers know it.
    front: Option<(u64, Instant)>,
    /// The version since which the announcement blocks the whole server, and so covers all pending deletes,
    /// also future ones.
    covers_since: Option<u64>,
    /// The newest version that all other routers have seen at some time.
    seen: u64,
    was_whole: bool,
    is_long: bool,
}

impl Outgoing {
    /// Makes the next announcement block reads of the pending deletes up to `upto`, either by key or for the
    /// whole server.
    pub(crate) fn promise(&mut self, upto: u64) {
        self.promised = self.promised.max(upto);
    }

    pub(crate) const fn promised(&self) -> u64 {
        self.promised
    }

    /// Whether the list of keys takes more than four fifths of its room.
    pub(crate) const fn is_long(&self) -> bool {
        self.is_long
    }

    /// Whether the announcement already blocks the whole server, so that a new pending delete needs no new
    /// announcement.
    pub(crate) const fn covers_all(&self) -> bool {
        self.covers_since.is_some()
    }

    pub(crate) const fn covers_since(&self) -> Option<u64> {
        self.covers_since
    }

    /// Whether version `known` of the announcement stops other routers from reading the key of the pending
    /// delete `sequence`.
    pub(crate) fn is_known(&self, sequence: u64, known: u64) -> bool {
        self.covers_since.is_some_and(|since| since <= known)
            || self
                .listed
                .iter()
                .any(|(version, upto)| *version <= known && sequence <= *upto)
    }

    /// Whether the other routers have learned of the pending delete `sequence`, even if this one is out of touch now.
    pub(crate) fn was_known(&self, sequence: u64) -> bool {
        self.is_known(sequence, self.seen)
    }

    /// Whether some pending delete is first announced to the other routers in `version` of this router's
    /// announcement.
    pub(crate) fn awaits(&self, version: u64) -> bool {
        self.covers_since == Some(version) || self.listed.back().is_some_and(|(last, _)| *last == version)
    }

    /// Forgets the announcement versions that are superseded by `known`, the version that all routers have
    /// seen.
    pub(crate) fn prune(&mut self, known: u64) {
        self.seen = known;
        while self.listed.get(1).is_some_and(|(version, _)| *version <= known) {
            self.listed.pop_front();
        }
    }

    pub(crate) fn list(&mut self, backlog: &mut Backlog, terms: Terms) -> Listing {
        let Some(first) = backlog.first() else {
            *self = Self::default();
            return Listing {
                keys: BTreeSet::new(),
                upto: 0,
                whole: false,
            };
        };
        self.watch_progress(first, backlog, terms);
        if self.covers_all() {
            self.promise(backlog.last());
        }
        let keys_max = if self.covers_all() { SAMPLE_KEYS } else { KEYS_MAX };
        // Keep listing the keys that were already announced. Leaving one out would make other routers block the
        // whole server.
        let kept = match self.listed.back() {
            Some((_, upto)) if !self.was_whole && !self.covers_all() => first.max(*upto),
            _ => first,
        };
        let mut keys = BTreeSet::new();
        let mut bytes = 0;
        let mut next = None;
        for (sequence, key) in backlog.iter() {
            if !keys.contains(key) {
                bytes += Text::written_bytes(key);
                if sequence > kept && (keys.len() >= keys_max || bytes > terms.room_bytes) {
                    next = Some(sequence);
                    break;
                }
                keys.insert(Text(key.into()));
            }
        }
        let upto = next.map_or(backlog.last(), |next| next - 1);
        self.is_long = 5 * keys.len() > 4 * KEYS_MAX || 5 * bytes > 4 * terms.room_bytes;
        backlog.hand_out(upto);
        self.promise(upto);
        if self
            .listed
            .back()
            .is_none_or(|(_, before)| *before < self.promised)
            && !self.covers_all()
        {
            self.remember(terms.version);
        }
        self.was_whole = self.covers_all() || next.is_some_and(|next| next <= self.promised);
        Listing {
            keys,
            upto,
            whole: self.was_whole,
        }
    }

    /// Like [`Outgoing::list`], for a server that is set aside. The announcement blocks it at once, and lists no keys,
    /// so that no router applies them.
    pub(crate) fn cover(&mut self, backlog: &mut Backlog, terms: Terms) -> Listing {
        if backlog.is_empty() || backlog.is_everything() {
            return self.list(backlog, terms);
        }
        self.covers_since.get_or_insert(terms.version);
        self.promise(backlog.last());
        self.front = None;
        self.was_whole = true;
        Listing {
            keys: BTreeSet::new(),
            upto: 0,
            whole: true,
        }
    }

    fn remember(&mut self, version: u64) {
        // If no version is acknowledged for a long time, merge the newest ones to limit memory. Their pending
        // deletes then only count as known later.
        if self.listed.len() >= KEYS_MAX {
            self.listed.pop_back();
        }
        self.listed.push_back((version, self.promised));
    }

    fn watch_progress(&mut self, first: u64, backlog: &Backlog, terms: Terms) {
        let has_moved = self.front.take_if(|(front, _)| *front != first).is_some();
        // Another router has applied some deletes, so it reaches the server and should soon read there again.
        let is_helped = has_moved && !terms.reaches;
        let bytes = backlog.iter().map(|(_, key)| Text::written_bytes(key));
        let fits = backlog.len() <= terms.stalled_max as u64 && bytes.sum::<usize>() <= terms.room_bytes;
        if (is_helped || fits) && self.covers_since.take().is_some() {
            self.promise(backlog.last());
        }
        if self.front.is_none() && self.is_known(first, terms.known) {
            self.front = Some((first, terms.now));
        }
        let is_stalled = |(_, since): (u64, Instant)| since + STALLED_AFTER <= terms.now;
        if !fits && !terms.reaches && self.front.is_some_and(is_stalled) {
            self.covers_since.get_or_insert(terms.version);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{Outgoing, Terms};
    use crate::keys::backlog::Backlog;
    use crate::keys::backlog::tests::add;

    struct Router {
        backlog: Backlog,
        outgoing: Outgoing,
        terms: Terms,
        start: Instant,
        is_heard: bool,
    }

    impl Router {
        fn with_keys(count: u64) -> Self {
            let start = servers::clock::now();
            let terms = Terms {
                version: 0,
                known: 0,
                reaches: false,
                room_bytes: 1 << 16,
                stalled_max: 19,
                now: start,
            };
            let (backlog, outgoing) = Default::default();
            let mut router = Self {
                backlog,
                outgoing,
                terms,
                start,
                is_heard: true,
            };
            router.miss(count);
            router
        }

        fn miss(&mut self, count: u64) {
            for _ in 0..count {
                let key = format!("k{}", self.backlog.last());
                add(&mut self.backlog, &key);
            }
        }

        /// Builds the announcement at the time `millis`. Returns the number of listed keys, and whether it
        /// blocks the whole server.
        fn at(&mut self, millis: u64) -> (usize, bool) {
            self.terms.now = self.start + Duration::from_millis(millis);
            self.terms.known = if self.is_heard { self.terms.version } else { 0 };
            self.terms.version += 1;
            let listing = self.outgoing.list(&mut self.backlog, self.terms);
            (listing.keys.len(), listing.whole)
        }
    }

    #[test]
    fn a_server_that_another_router_reaches_is_never_closed() {
        let mut router = Router::with_keys(5000);
        for round in 0..10 {
            assert_eq!(router.at(round * 1000), (1000, false));
            assert_eq!(router.at(round * 1000 + 500), (1000, false));
            router.backlog.settle((round + 1) * 1000);
            router.miss(1000);
        }
    }

    #[test]
    fn a_full_notice_closes_a_server_that_nobody_reaches_and_later_writes_do_not_wait() {
        let mut router = Router::with_keys(20);
        assert_eq!(
            [0, 10, 1009, 1010].map(|at| router.at(at)),
            [(20, false), (20, false), (20, false), (16, true)]
        );
        router.miss(1);
        assert!(router.outgoing.is_known(20, 1) && !router.outgoing.is_known(21, 3));
        assert!(router.outgoing.is_known(21, 4));
    }

    #[test]
    fn a_server_that_nobody_reaches_stays_open_while_its_keys_fit_into_the_notice() {
        let mut router = Router::with_keys(4);
        assert_eq!([0, 10, 60_000].map(|at| router.at(at)), [(4, false); 3]);
        router.terms.room_bytes = 10;
        assert!(router.at(60_100).1, "long keys fill it too");
        router.terms.room_bytes = 1000;
        router.miss(2);
        assert_eq!(router.at(60_200), (6, false));
        router.miss(1);
        assert!(router.outgoing.is_known(6, 5) && !router.outgoing.is_known(7, 5));
    }

    #[test]
    fn a_server_that_answers_slowly_is_never_closed() {
        let mut router = Router::with_keys(5000);
        router.terms.reaches = true;
        assert_eq!([0, 10, 60_000].map(|at| router.at(at)), [(1000, false); 3]);
    }

    #[test]
    fn a_notice_that_nobody_can_see_closes_nothing() {
        let mut router = Router::with_keys(20);
        router.is_heard = false;
        assert_eq!([0, 10, 60_000].map(|at| router.at(at)), [(20, false); 3]);
    }

    #[test]
    fn a_server_opens_when_the_covered_entries_fit() {
        let mut router = Router::with_keys(20);
        let _ = [0, 10, 1010].map(|at| router.at(at));
        router.miss(1480);
        router.backlog.settle(16);
        assert_eq!(router.at(5000), (1000, true));
        router.miss(5000);
        assert!(
            !router.outgoing.is_known(1501, u64::MAX),
            "new entries are not covered"
        );
        router.backlog.settle(1016);
        assert_eq!(router.at(5100), (1000, false));
    }

    #[test]
    fn a_listed_key_stays_listed_when_the_room_shrinks() {
        let mut router = Router::with_keys(500);
        assert_eq!(router.at(0), (500, false));
        router.terms.room_bytes = 10;
        router.miss(10);
        assert_eq!(router.at(10), (500, false));
    }

    #[test]
    fn entries_of_an_earlier_process_that_do_not_fit_close_the_server() {
        let mut router = Router::with_keys(1001);
        router.outgoing.promise(1001);
        assert_eq!(router.at(0), (1000, true));
    }
}
