//! How routers tell each other which servers have missed something: marks in the coordination store. Sans-io: shown the records
//! as they are, it says whom not to read, and one record to change.
//!
//! A router marks a server, and waits until all that read servers have heard of it. Only the first write of an outage waits: while the
//! mark stands there is nothing new to tell. A mark outlives its router: whoever is first of the others then has the server emptied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde::Serialize;

use super::records::{Mark, Reader, Seen, View};
use super::store::{Revision, SessionId, Swap};

/// How this router takes part.
#[derive(Debug, Clone)]
pub struct MarkConfig {
    /// What the keys of all the cluster's records begin with.
    pub prefix: String,
    /// Whose its marks are: the same after a restart if it then knows what was pending.
    pub router: String,
    /// Of this process, and of no other ever.
    pub reader: String,
    /// After so long without its reader a mark is taken over.
    pub lost_router_after: Duration,
}

/// What the marks say; servers by their addresses.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct MarkView {
    /// Other routers have invalidations pending for them; `None` before those wait for this one, and may know of more.
    pub closed: Option<BTreeSet<String>>,
    /// Every reader knows of our marks of them.
    pub announced: BTreeSet<String>,
    /// Whoever had invalidations pending for them is gone: they have to be emptied, and this router is to see to it.
    pub flush_when_back: BTreeSet<String>,
}

/// A mark of another router: its name, its server, and what it says.
type Theirs<'v> = (&'v String, &'v str, &'v Seen<Mark>);

#[derive(Debug)]
pub struct Marks {
    terms: MarkConfig,
    /// Marks without a reader, and since when.
    lost: BTreeMap<(String, Revision), Instant>,
}

impl Marks {
    pub const fn new(terms: MarkConfig) -> Self {
        let lost = BTreeMap::new();
        Self { terms, lost }
    }

    /// What the records say, and what to change of them; servers that are `behind` are to be marked. What is said has to be
    /// heeded before the change is made.
    pub fn look(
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
        // One that is not wanted may be gone at once.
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
            // Before it is known as a reader it knows nothing: a mark made now would not wait for it.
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

    /// The marks that this router is to take over, as theirs have been gone for too long.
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

    /// Of our mark of a server.
    fn name(&self, server: &str) -> String {
        format!("{}/{server}", self.terms.router)
    }

    /// Has nobody wait for this router any more.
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

        /// A process that has the spool of `router`.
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

        /// Ends a process, and its session.
        fn end(&mut self, number: u64) {
            self.store
                .open_session(SessionId(number), Duration::ZERO, self.now);
            self.store.expire(self.now);
        }

        /// Whether the router had something to change.
        fn look(&mut self, router: usize) -> bool {
            let view = View::read(PREFIX, &self.store.read(PREFIX)).expect("records");
            let Router {
                marks,
                session,
                behind,
                told,
            } = &mut self.routers[router];
            let (said, swap) = marks.look(&view, behind, *session, self.now);
            *told = said;
            let changes = swap.is_some();
            if let Some(swap) = swap {
                self.store.swap(swap).expect("the session stands");
            }
            changes
        }

        /// Has `of` look until they have nothing to change; `told` is as of their last look.
        fn settle(&mut self, of: &[usize]) {
            for _ in 0..50 {
                let mut changed = false;
                for router in of {
                    changed |= self.look(*router);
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
    fn who_begins_to_read_is_waited_for_before_it_knows_anything() {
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
        world.look(1);
        assert_eq!(world.told(1), ["x", "", "x"]);
        world.look(1);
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
