//! Marks are notices in the coordination store that a server has missed writes. This module does no I/O.
//! Given the records, it returns the servers not to read and at most one record to change.
//!
//! A router marks a server and waits until all reading routers have acknowledged the mark. Only the first
//! write of an outage waits, because the mark also covers later ones. If a router disappears, its marks
//! remain, and the first remaining router flushes those servers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde::Serialize;

use super::records::{Mark, Reader, Seen, View};
use super::store::{Revision, SessionId, Swap};

/// This router's identity and timeout for marks.
#[derive(Debug, Clone)]
pub struct MarkConfig {
    /// The common key prefix of the cluster's records in the coordination store.
    pub prefix: String,
    /// The owner ID of this router's marks. It stays the same after a restart if the pending deletes were
    /// saved.
    pub router: String,
    /// An ID that is unique to this process.
    pub reader: String,
    /// Another router takes over a mark after the process that made it has been gone this long.
    pub lost_router_after: Duration,
}

/// The state derived from the marks. Servers are identified by address.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct MarkView {
    /// Servers for which other routers have pending deletes. `None` until this router is registered as a
    /// reader, because the set may be incomplete before.
    pub closed: Option<BTreeSet<String>>,
    /// Servers that we have marked, and whose mark every reader has acknowledged.
    pub announced: BTreeSet<String>,
    /// Servers that this router must flush, because the router with their pending deletes is gone.
    pub flush_when_back: BTreeSet<String>,
}

/// Another router's mark: its key, its server, and its record.
type Theirs<'v> = (&'v String, &'v str, &'v Seen<Mark>);

#[derive(Debug)]
pub struct Marks {
    terms: MarkConfig,
    /// Marks whose process is gone, and when we first noticed.
    lost: BTreeMap<(String, Revision), Instant>,
}

impl Marks {
    pub const fn new(terms: MarkConfig) -> Self {
        let lost = BTreeMap::new();
        Self { terms, lost }
    }

    /// Evaluates the records and returns the next change to write. Servers in `behind` get marked. The caller
    /// must apply the returned view before it writes the change.
    pub fn evaluate(
        &mut self,
        view: &View,
        behind: &BTreeSet<String>,
        session: SessionId,
        now: Instant,
    ) -> (MarkView, Option<Swap>) {
        let (mut ours, mut theirs) = (BTreeMap::new(), Vec::new());
        for (key, mark) in &view.pending {
            match key.split_once('/') {
                Some((router, server)) if router == self.terms.router => {
                    ours.insert(server, mark);
                }
                Some((_, server)) => theirs.push((key, server, mark)),
                None => {}
            }
        }
        let overdue = self.overdue(view, &theirs, now);
        let flush_when_back: BTreeSet<String> = overdue
            .iter()
            .map(|(_, server, _)| (*server).to_owned())
            .collect();
        let wanted: BTreeSet<&String> = behind.union(&flush_when_back).collect();
        let others = view.readers.iter().filter(|(id, _)| **id != self.terms.reader);
        let heard = others.map(|(_, reader)| reader.record.heard).min();
        let mark = Mark {
            by: self.terms.reader.clone(),
        };
        // Skip marks that are no longer wanted, because they may be deleted at any moment.
        let announced = ours.iter().filter(|(server, known)| {
            let is_heard = heard.is_none_or(|heard| known.revision <= heard);
            is_heard && known.record == mark && wanted.iter().any(|wanted| wanted == *server)
        });
        let announced: BTreeSet<String> = announced.map(|(server, _)| (*server).to_owned()).collect();

        let last = theirs.iter().map(|(_, _, mark)| mark.revision).max().unwrap_or(0);
        let own = view.readers.get(&self.terms.reader);
        let unmarked = wanted
            .iter()
            .find(|server| ours.get(server.as_str()).is_none_or(|known| known.record != mark));
        let replaced = overdue.iter().find(|(_, server, _)| announced.contains(*server));
        let done = ours
            .iter()
            .find(|(server, _)| wanted.iter().all(|wanted| wanted != *server));
        let change = if own.is_none_or(|own| own.record.heard < last) {
            // Register with revision 0 first. Until we are a reader, new marks do not wait for us, so we
            // could miss one.
            let heard = own.map_or(0, |_| view.revision);
            let revision = own.map_or(0, |own| own.revision);
            let reader = Reader { heard };
            Some(self.swap(
                "reader",
                &self.terms.reader,
                revision,
                Some(&reader),
                Some(session),
            ))
        } else if let Some(server) = unmarked {
            let revision = ours.get(server.as_str()).map_or(0, |known| known.revision);
            Some(self.swap("pending", &self.name(server), revision, Some(&mark), None))
        } else if let Some((key, _, lost)) = replaced {
            Some(self.swap("pending", key, lost.revision, None::<&Mark>, None))
        } else {
            done.map(|(server, known)| {
                self.swap("pending", &self.name(server), known.revision, None::<&Mark>, None)
            })
        };
        let closed = own.map(|_| theirs.iter().map(|(_, server, _)| (*server).to_owned()).collect());
        let told = MarkView {
            closed,
            announced,
            flush_when_back,
        };
        (told, change)
    }

    /// The marks that this router must take over, because their routers have been gone too long.
    fn overdue<'v>(&mut self, view: &View, theirs: &[Theirs<'v>], now: Instant) -> Vec<Theirs<'v>> {
        let is_first = view.readers.keys().next() == Some(&self.terms.reader);
        let is_lost = |mark: &Seen<Mark>| is_first && !view.readers.contains_key(&mark.record.by);
        let lost = theirs.iter().filter(|(_, _, mark)| is_lost(mark));
        let lost: Vec<_> = lost
            .map(|theirs| {
                let known = (theirs.0.clone(), theirs.2.revision);
                let since = self.lost.get(&known).copied().unwrap_or(now);
                (known, since, *theirs)
            })
            .collect();
        self.lost = lost
            .iter()
            .map(|(known, since, _)| (known.clone(), *since))
            .collect();
        let patience = self.terms.lost_router_after;
        let overdue = lost.into_iter().filter(|(_, since, _)| now >= *since + patience);
        overdue.map(|(_, _, theirs)| theirs).collect()
    }

    /// The record name of our mark for `server`.
    fn name(&self, server: &str) -> String {
        format!("{}/{server}", self.terms.router)
    }

    /// Deletes this router's reader record, so that other routers stop waiting for it.
    pub fn leave(&self, view: &View) -> Option<Swap> {
        let own = view.readers.get(&self.terms.reader)?;
        Some(self.swap("reader", &self.terms.reader, own.revision, None::<&Reader>, None))
    }

    fn swap(
        &self,
        kind: &str,
        name: &str,
        expected: Revision,
        record: Option<&impl Serialize>,
        session: Option<SessionId>,
    ) -> Swap {
        let json = |record| serde_json::to_string(record).expect("records have nothing that JSON has not");
        Swap {
            key: format!("{}{kind}/{name}", self.terms.prefix),
            expected,
            value: record.map(json),
            session,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::{Duration, Instant};

    use servers::clock;

    use super::super::own::table::Table;
    use super::super::records::View;
    use super::super::store::SessionId;
    use super::{MarkConfig, MarkView, Marks};

    const PREFIX: &str = "/hearth/test/";
    const LOST_AFTER: Duration = Duration::from_secs(60);

    struct Router {
        marks: Marks,
        session: SessionId,
        behind: BTreeSet<String>,
        told: MarkView,
    }

    struct World {
        store: Table,
        now: Instant,
        routers: Vec<Router>,
    }

    impl World {
        fn new(routers: u64) -> Self {
            let mut world = Self {
                store: Table::new(100),
                now: clock::now(),
                routers: Vec::new(),
            };
            for number in 0..routers {
                world.start(number, &format!("r{number}"));
            }
            world
        }

        /// Starts a process that uses the state folder of `router`.
        fn start(&mut self, number: u64, router: &str) {
            let session = SessionId(number);
            self.store.open_session(session, LOST_AFTER * 100, self.now);
            let terms = MarkConfig {
                prefix: PREFIX.to_owned(),
                router: router.to_owned(),
                reader: format!("p{number}"),
                lost_router_after: LOST_AFTER,
            };
            self.routers.push(Router {
                marks: Marks::new(terms),
                session,
                behind: BTreeSet::new(),
                told: MarkView::default(),
            });
        }

        /// Simulates the exit of a router process, which expires its session in the store.
        fn end(&mut self, number: u64) {
            self.store
                .open_session(SessionId(number), Duration::ZERO, self.now);
            self.store.expire(self.now);
        }

        /// Runs one step of a router, and returns whether it changed a record.
        fn evaluate(&mut self, router: usize) -> bool {
            let view = View::read(PREFIX, &self.store.read(PREFIX)).expect("records");
            let Router {
                marks,
                session,
                behind,
                told,
            } = &mut self.routers[router];
            let (said, swap) = marks.evaluate(&view, behind, *session, self.now);
            *told = said;
            let changes = swap.is_some();
            if let Some(swap) = swap {
                self.store.swap(swap).expect("the session stands");
            }
            changes
        }

        /// Steps the routers `of` until none changes a record. `told` then holds each one's last view.
        fn settle(&mut self, of: &[usize]) {
            for _ in 0..50 {
                let mut changed = false;
                for router in of {
                    changed |= self.evaluate(*router);
                }
                if !changed {
                    return;
                }
            }
            panic!("they never come to rest");
        }

        fn misses(&mut self, router: usize, servers: &[&str]) {
            self.routers[router].behind = servers.iter().map(|server| (*server).to_owned()).collect();
        }

        fn told(&self, router: usize) -> [String; 3] {
            let told = &self.routers[router].told;
            let closed = told.closed.as_ref().expect("a reader");
            [closed, &told.announced, &told.flush_when_back]
                .map(|servers| servers.iter().cloned().collect::<Vec<_>>().join(" "))
        }
    }

    #[test]
    fn a_mark_is_announced_when_all_readers_have_heard_and_not_before() {
        let mut world = World::new(3);
        world.settle(&[0, 1, 2]);
        world.misses(0, &["x"]);
        world.settle(&[0, 1]);
        assert_eq!(world.told(0), ["", "", ""], "one reader has not looked");
        assert_eq!(world.told(1), ["x", "", ""]);
        world.settle(&[0, 1, 2]);
        assert_eq!(world.told(0), ["", "x", ""]);
        world.misses(0, &[]);
        world.settle(&[0, 1, 2]);
        assert_eq!(world.told(1), ["", "", ""], "it has caught up");
    }

    #[test]
    fn a_new_reader_registers_before_it_uses_the_marks() {
        let mut world = World::new(1);
        world.misses(0, &["x"]);
        world.settle(&[0]);
        assert_eq!(world.told(0), ["", "x", ""]);
        world.start(1, "r1");
        world.settle(&[1]);
        assert_eq!(world.told(1), ["x", "", ""]);
        world.settle(&[0]);
        assert_eq!(world.told(0), ["", "x", ""]);
    }

    #[test]
    fn what_a_lost_router_had_pending_is_forfeit_and_taken_over() {
        let mut world = World::new(2);
        world.misses(0, &["x"]);
        world.settle(&[0, 1]);
        world.end(0);
        world.settle(&[1]);
        assert_eq!(world.told(1), ["x", "", ""], "it may be back");
        world.now += LOST_AFTER;
        world.evaluate(1);
        assert_eq!(world.told(1), ["x", "", "x"]);
        world.evaluate(1);
        assert_eq!(world.told(1), ["x", "x", "x"], "its own mark stands for it");
        world.settle(&[1]);
        assert_eq!(world.told(1), ["", "", ""], "and goes when the server is empty");
    }

    #[test]
    fn a_router_that_is_back_with_its_spool_goes_on_with_its_marks() {
        let mut world = World::new(2);
        world.misses(0, &["x"]);
        world.settle(&[0, 1]);
        world.end(0);
        world.start(2, "r0");
        world.misses(2, &["x"]);
        world.now += LOST_AFTER * 2;
        world.settle(&[1, 2]);
        assert_eq!(world.told(1), ["x", "", ""]);
        assert_eq!(world.told(2), ["", "x", ""]);
    }
}
