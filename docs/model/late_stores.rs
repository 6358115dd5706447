//! Explores every order of misses, changes of a row, deletes and stores of one key.
//!
//! The marker is the router's own code. This program adds what surrounds it: the clients, the row, the key's item,
//! and the router's steps between them. Each change of the marker is one step, because it is a compare-and-swap.
//!
//! ```text
//! reader   miss ─▶ read the row ─▶ ask the marker ─▶ store ─▶ look for a delete ─▶ take back ─▶ echo
//! writer   change the row ─▶ mark ─▶ delete        by the router, by a client, or by a client and then the router
//! ```
//! A design fails if an old value **stays**, or if it can be **read** after its store and the delete have ended.
//! Where clients share connections, an old value may be read if it **expires** soon.
//!
//! In some designs the server loses the marker once. Each request then takes any router, and each router checks its
//! backup at any time. An old value that the next check deletes counts as one that expires.

#[allow(dead_code)]
#[path = "../../router/proxy/src/database/marker/mod.rs"]
mod marker;

use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};

use marker::lost::{Backup, Birth, Remedy};
use marker::{Connection, Event, Life, Marker, Terms, Verdict};

const NOW: u64 = 1;
const READERS: usize = 3;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Fill {
    Set,
    Add,
    /// An `add` and another get, as in Django.
    GetOrSet,
}

/// Who deletes the key of a changed row. A client uses connection 0, so its delete can look like a lock's release.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Deleter {
    Router,
    Both,
    /// The key has no rule, and passes a LeaseRoute. Its values have this life.
    Client(Life),
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Without {
    Nothing,
    /// The delete leaves no mark.
    Mark,
    /// The mark is set only after the delete.
    MarkFirst,
    /// A store does not look for a delete afterwards.
    SecondLook,
    /// Only the first of several readers is noted.
    EveryMiss,
    /// A value that is likely to be fresh keeps its time to live.
    BriefLife,
    /// Routers keep no backups of markers.
    Backups,
    /// Routers do not compare their backups with the server.
    Checks,
    /// A check does not delete the key of a marker that was restored before.
    DeleteAfterRestore,
}

#[derive(Clone, Copy, Debug)]
struct Design {
    fill: Fill,
    /// Whether each request may use any of two connections.
    is_pooled: bool,
    deleter: Deleter,
    without: Without,
    /// The number of routers, if the server may lose the marker. Otherwise 0, because routers then keep no state.
    routers: usize,
}

impl Design {
    fn terms(self) -> Terms {
        Terms { store_within: 60_000, refill_after: 0, has_rule: !matches!(self.deleter, Deleter::Client(_)) }
    }

    /// How often the row changes. A second change costs much time, so only the router's deletes get one.
    fn changes(self) -> u8 {
        if self.deleter == Deleter::Router && self.routers == 0 { 2 } else { 1 }
    }

    fn life(self) -> Life {
        if let Deleter::Client(life) = self.deleter { life } else { Life::Long }
    }
}

/// Connections that differ in the marker's set of 64 bits.
fn name(connection: usize) -> Connection {
    Connection(2 * connection as u32 + 1)
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Outcome {
    Safe,
    Expires,
    Read,
    Stays,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Reader {
    Idle,
    Missed,
    Has(u8),
    Allowed { row: u8, expires: bool, deletes: Option<(u32, u32)> },
    Stored { deletes: (u32, u32) },
    Deletes,
    Echoes,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct World {
    row: u8,
    /// How many steps the deletes for the last change still have to take. Each has two.
    delete_steps: u8,
    /// The row in the cache, and whether it expires soon.
    item: Option<(u8, bool)>,
    marker: Marker,
    /// `None` while the marker is lost.
    birth: Option<Birth>,
    backups: [Option<Backup>; 2],
    /// The router that takes the next step.
    router: usize,
    readers: [Reader; READERS],
    /// Whether the last request of each connection was an `add`.
    has_added: [bool; READERS],
    misses_left: u8,
}

impl World {
    /// Changes the marker, as `Notes::change` does.
    fn note(&mut self, event: Event, design: Design) -> Verdict {
        let (terms, known) = (design.terms(), self.backups[self.router].take());
        let lost = known.as_ref().filter(|known| !known.birth.survives(self.birth));
        if let Some(lost) = lost {
            self.marker.restore(&lost.marker, NOW, terms);
        }
        let verdict = self.marker.on(event, NOW, terms);
        if self.birth.is_none() && !self.marker.is_needed(terms) {
            self.marker = Marker::default();
            return verdict;
        }
        self.birth.get_or_insert(Birth(2));
        let was_restored = lost.is_some() || known.is_some_and(|known| known.was_restored);
        self.back_up(was_restored && design.without != Without::DeleteAfterRestore, design);
        verdict
    }

    fn back_up(&mut self, was_restored: bool, design: Design) {
        let is_kept = design.routers > 0 && design.without != Without::Backups;
        let birth = self.birth.filter(|_| is_kept && self.marker.matters_until(design.terms()) > NOW);
        self.backups[self.router] = birth.map(|birth| Backup { marker: self.marker.clone(), birth, was_restored });
    }

    fn remedy(&self, router: usize, design: Design) -> Option<Remedy> {
        let backup = self.backups[router].as_ref().filter(|_| design.without != Without::Checks)?;
        Some(backup.remedy(self.birth.map(|birth| (&self.marker, birth))))
    }

    /// Compares a backup with the server. Checks are seconds apart, so no store is under way during two of them.
    fn check(&mut self, design: Design) -> bool {
        let is_storing = self.readers.iter().any(|reader| matches!(reader, Reader::Allowed { deletes: None, .. }));
        let Some(remedy) = self.remedy(self.router, design).filter(|_| !is_storing) else { return false };
        if remedy == Remedy::Restore {
            self.note(Event::Change, design);
        } else if self.birth.is_some() {
            self.back_up(false, design);
        }
        self.item = self.item.filter(|_| remedy == Remedy::Renew);
        true
    }

    /// Changes when the key is deleted or the marker is lost.
    fn stamp(&self) -> (u32, u32) {
        (self.marker.deletes(), self.birth.map_or(0, |birth| birth.0))
    }

    fn get(&mut self, connection: usize, design: Design) -> bool {
        let (follows_add, id) = (std::mem::take(&mut self.has_added[connection]), name(connection));
        let is_skipped = design.without == Without::EveryMiss && self.readers.iter().any(|r| *r != Reader::Idle);
        if self.item.is_none() && !is_skipped {
            self.note(if follows_add { Event::MissAfterAdd(id) } else { Event::Miss(id) }, design);
        }
        self.item.is_none()
    }

    /// Takes the next step of a reader. Returns false if it has none.
    fn read(&mut self, reader: usize, connection: usize, design: Design) -> bool {
        let end = if design.fill == Fill::GetOrSet { Reader::Echoes } else { Reader::Idle };
        let before = self.readers[reader];
        self.readers[reader] = match before {
            Reader::Idle if self.misses_left == 0 => return false,
            Reader::Idle if self.get(connection, design) => {
                self.misses_left -= 1;
                Reader::Missed
            }
            Reader::Idle => Reader::Idle,
            Reader::Missed => Reader::Has(self.row),
            Reader::Has(row) => {
                let event = match design.fill {
                    Fill::Set => Event::Set(name(connection), row.into()),
                    _ => Event::Add(name(connection), row.into(), design.life()),
                };
                let verdict = self.note(event, design);
                let is_brief = verdict == Verdict::Likely && design.without != Without::BriefLife;
                let (expires, deletes) = (is_brief || design.life() == Life::Short, Some(self.stamp()));
                match verdict {
                    Verdict::Unrelated => Reader::Allowed { row, expires, deletes: None },
                    Verdict::Fresh | Verdict::Likely => Reader::Allowed { row, expires, deletes },
                    Verdict::Surplus if design.terms().has_rule => Reader::Deletes,
                    _ if design.fill == Fill::Set => Reader::Deletes,
                    _ => end,
                }
            }
            Reader::Allowed { .. } if design.fill != Fill::Set && self.item.is_some() => end,
            Reader::Allowed { row, expires, deletes } => {
                self.item = Some((row, expires));
                let deletes = deletes.filter(|_| design.without != Without::SecondLook);
                deletes.map_or(end, |deletes| Reader::Stored { deletes })
            }
            Reader::Stored { deletes } if deletes == self.stamp() => end,
            Reader::Stored { .. } => Reader::Deletes,
            Reader::Deletes => {
                self.item = None;
                end
            }
            Reader::Echoes => {
                self.get(connection, design);
                Reader::Idle
            }
        };
        let was_storing = before >= Reader::Has(0) && before != Reader::Echoes;
        self.has_added[connection] |= design.fill != Fill::Set && was_storing && self.readers[reader] == end;
        true
    }

    /// Takes the next step of the writer. Returns its name, or `None` if it has none.
    fn write(&mut self, design: Design) -> Option<&'static str> {
        if self.delete_steps == 0 {
            (self.row, self.delete_steps) = (self.row + 1, if design.deleter == Deleter::Both { 4 } else { 2 });
            return (self.row <= design.changes()).then_some("the row changes");
        }
        self.delete_steps -= 1;
        if (self.delete_steps % 2 == 1) == (design.without == Without::MarkFirst) {
            self.item = None;
            return Some("the key is deleted");
        }
        let is_of_client = self.delete_steps == 3 || !design.terms().has_rule;
        if design.without != Without::Mark {
            self.note(if is_of_client { Event::Delete(name(0)) } else { Event::Change }, design);
        }
        Some("the delete is marked")
    }

    fn outcome(&self, design: Design) -> Outcome {
        let is_storing = |reader: &Reader| matches!(reader, Reader::Stored { .. } | Reader::Deletes);
        match self.item.filter(|(row, _)| *row < self.row && self.delete_steps == 0) {
            None => Outcome::Safe,
            _ if self.readers.iter().any(is_storing) => Outcome::Safe,
            Some((_, true)) => Outcome::Expires,
            _ if (0..design.routers).any(|router| self.remedy(router, design).is_some_and(|remedy| remedy != Remedy::Renew)) => {
                Outcome::Expires
            }
            _ if self.readers == [Reader::Idle; READERS] => Outcome::Stays,
            _ => Outcome::Read,
        }
    }
}

/// Returns the worst outcome, and the shortest order of events that leads to it.
fn explore(design: Design, misses: u8, traces: bool) -> (Outcome, Vec<String>) {
    let mut start = World {
        row: 0,
        delete_steps: 0,
        item: None,
        marker: Marker::default(),
        birth: Some(Birth(1)),
        backups: [None, None],
        router: 0,
        readers: [Reader::Idle; READERS],
        has_added: [false; READERS],
        misses_left: misses,
    };
    // After a few fills over one connection, the marker follows the hints of connections. It then drops least.
    for event in [Event::Miss(name(0)), Event::Set(name(0), 0)].repeat(3) {
        start.marker.on(event, NOW, design.terms());
    }
    let hasher = RandomState::new();
    let (mut seen, mut queue) = (HashSet::from([hasher.hash_one(&start)]), VecDeque::from([(start, 0)]));
    let (mut steps, mut worst) = (vec![(0, String::new())], (Outcome::Safe, 0));
    while let Some((world, at)) = queue.pop_front().filter(|_| worst.0 != Outcome::Stays) {
        let mut visit = |mut next: World, what: &dyn Fn() -> String| {
            let router = std::mem::take(&mut next.router);
            if seen.insert(hasher.hash_one(&next)) {
                steps.push((at, if traces { format!("router {router}: {}", what()) } else { String::new() }));
                if next.outcome(design) > worst.0 {
                    worst = (next.outcome(design), steps.len() - 1);
                }
                queue.push_back((next, steps.len() - 1));
            }
        };
        if design.routers > 0 && world.birth == Some(Birth(1)) {
            visit(World { marker: Marker::default(), birth: None, ..world.clone() }, &|| "the marker is lost".to_owned());
        }
        let routers = 0..design.routers.max(1);
        for router in routers.clone() {
            let mut next = World { router, ..world.clone() };
            if let Some(what) = next.write(design) {
                visit(next, &|| what.to_owned());
            }
            let mut next = World { router, ..world.clone() };
            if next.check(design) {
                visit(next, &|| "the backup is checked".to_owned());
            }
        }
        for (reader, router) in (0..READERS).flat_map(|reader| routers.clone().map(move |router| (reader, router))) {
            for connection in if design.is_pooled { 0..2 } else { reader..reader + 1 } {
                let mut next = World { router, ..world.clone() };
                if next.read(reader, connection, design) {
                    let state = next.readers[reader];
                    if design.is_pooled {
                        next.readers.sort();
                    }
                    let before = world.readers[reader];
                    visit(next, &|| format!("connection {connection}: {before:?} -> {state:?}"));
                }
            }
            if world.readers[reader] == Reader::Missed {
                let mut next = world.clone();
                next.readers[reader] = Reader::Idle;
                visit(next, &|| "a reader gives up".to_owned());
            }
        }
    }
    let path = std::iter::successors(Some(worst.1), |at| Some(steps[*at].0)).take_while(|at| *at != 0);
    let mut trace: Vec<String> = path.map(|at| steps[at].1.clone()).collect();
    trace.reverse();
    (worst.0, trace)
}

fn main() {
    let words: Vec<String> = std::env::args().collect();
    let misses = words.iter().skip_while(|word| *word != "--ops").nth(1);
    let misses = misses.map_or(3, |misses| misses.parse().expect("--ops takes the number of misses"));
    let traces = words.iter().any(|word| word == "--trace");
    let (own, pool) = (false, true);
    let (router, short, long) = (Deleter::Router, Deleter::Client(Life::Short), Deleter::Client(Life::Long));
    let lasting = [
        (Fill::Set, own, router, Without::Nothing, Outcome::Safe),
        (Fill::Add, own, router, Without::Nothing, Outcome::Safe),
        (Fill::GetOrSet, own, router, Without::Nothing, Outcome::Safe),
        (Fill::Add, own, Deleter::Both, Without::Nothing, Outcome::Safe),
        (Fill::Add, own, short, Without::Nothing, Outcome::Safe),
        // On shared connections, the hints can be wrong.
        (Fill::Set, pool, router, Without::Nothing, Outcome::Expires),
        (Fill::Add, pool, router, Without::Nothing, Outcome::Expires),
        (Fill::GetOrSet, pool, router, Without::Nothing, Outcome::Expires),
        (Fill::Add, pool, Deleter::Both, Without::Nothing, Outcome::Expires),
        (Fill::Add, pool, long, Without::Nothing, Outcome::Safe),
        (Fill::Add, pool, router, Without::BriefLife, Outcome::Stays),
        (Fill::Set, own, router, Without::Mark, Outcome::Stays),
        (Fill::Set, own, router, Without::MarkFirst, Outcome::Stays),
        (Fill::Set, own, router, Without::SecondLook, Outcome::Stays),
        (Fill::Set, own, router, Without::EveryMiss, Outcome::Stays),
    ];
    let lost = [
        (Fill::Set, 1, router, Without::Nothing, Outcome::Safe),
        (Fill::Add, 1, router, Without::Nothing, Outcome::Safe),
        (Fill::GetOrSet, 1, router, Without::Nothing, Outcome::Safe),
        (Fill::Add, 1, long, Without::Checks, Outcome::Safe),
        // The store can take a router that has no backup.
        (Fill::Set, 2, router, Without::Nothing, Outcome::Expires),
        (Fill::Add, 2, router, Without::Nothing, Outcome::Expires),
        (Fill::Set, 1, router, Without::Backups, Outcome::Stays),
        (Fill::Set, 2, router, Without::Checks, Outcome::Stays),
        (Fill::Add, 2, router, Without::DeleteAfterRestore, Outcome::Stays),
    ];
    let lasting = lasting.map(|(fill, is_pooled, deleter, without, expected)| {
        (Design { fill, is_pooled, deleter, without, routers: 0 }, expected)
    });
    let lost = lost.map(|(fill, routers, deleter, without, expected)| {
        (Design { fill, is_pooled: own, deleter, without, routers }, expected)
    });
    for (design, expected) in lasting.into_iter().chain(lost) {
        // A loss multiplies the states.
        let misses = if design.routers > 0 { misses - 1 } else { misses };
        let (outcome, trace) = explore(design, misses, traces);
        let note = if outcome == expected { "" } else { " NOT AS EXPECTED" };
        println!("{design:?}: {outcome:?}{note}");
        if traces {
            trace.iter().for_each(|step| println!("    {step}"));
        }
    }
}
