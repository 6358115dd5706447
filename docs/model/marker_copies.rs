//! Changes of a marker of which several servers hold copies, as `router/src/route/pool/copies/at_once.rs` makes them.
//!
//! Each writer adds one event. It first stores on all servers at once, on a guess of what they hold. If one refuses, it
//! takes the ordered steps that `writes.rs` checks. The leader may die at any moment, so every copy must be good. A
//! marker of another birth is good too, because the router's backup notices it. A design is
//!
//! - STALE if a server's marker lacks an acknowledged event of the same birth;
//! - SPLIT if everything has ended, and the servers differ or lack an event;
//! - HIDDEN if a single writer without a backup has replaced a marker that only a follower had.
//!
//! `rustc -O --edition 2021 marker_copies.rs && ./marker_copies [--ops 3] [--servers 3] [--trace]`

use std::collections::{HashSet, VecDeque};

/// What holds the design together. Each is left out once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    CompareAtFollowers,
    AcknowledgeLast,
    CatchUp,
    TakeBackAtLeader,
    ClaimInLastRound,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Marker {
    birth: u8,
    /// One bit for each writer.
    events: u8,
}

const FIRST: Marker = Marker { birth: 0, events: 0 };
const CLAIM: Marker = Marker {
    birth: u8::MAX,
    events: 0,
};
const LEADER: u8 = 1;
/// How often a writer tries to store the leader's marker at a follower.
const STORES: u8 = 3;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Step {
    AtOnce,
    TakeBack,
    /// Reads the leader's marker, after a copy from a follower if it has none.
    Find,
    Decide,
    Look,
    Read,
    Store,
    Ended,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Writer {
    step: Step,
    /// The marker that its event goes into, and the one that it stores.
    base: Option<Marker>,
    value: Option<Marker>,
    birth: u8,
    /// Sets of servers: those that the step has not reached, that took a store, and whose cas unique it knows.
    todo: u8,
    took: u8,
    unchanged: u8,
    stores: u8,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct State {
    markers: Vec<Option<Marker>>,
    writers: Vec<Writer>,
    acknowledged: u8,
}

impl State {
    fn copies(&self) -> impl Iterator<Item = Marker> + '_ {
        self.markers
            .iter()
            .flatten()
            .copied()
            .filter(|marker| *marker != CLAIM)
    }

    fn put(&mut self, server: usize, marker: Option<Marker>, by: usize) {
        self.markers[server] = marker;
        for writer in &mut self.writers {
            writer.unchanged &= !(1 << server);
        }
        self.writers[by].unchanged |= 1 << server;
    }

    /// Adds the writer's event on a server that still holds the base.
    fn add_event(&mut self, number: usize, server: usize, compares: bool) -> bool {
        let Writer { base, unchanged, .. } = self.writers[number];
        let is_same = base.map_or(self.markers[server].is_none(), |_| unchanged >> server & 1 != 0);
        let birth = base.map_or(number as u8 + 1, |base| base.birth);
        let events = base.map_or(0, |base| base.events) | 1 << number;
        self.writers[number].birth = birth;
        if is_same || !compares {
            self.put(server, Some(Marker { birth, events }), number);
        }
        is_same || !compares
    }
}

struct Design {
    servers: usize,
    without: Option<Rule>,
}

impl Design {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn all(&self) -> u8 {
        (1 << self.servers) - 1
    }

    /// Carries out a writer's step at one server.
    fn act(&self, state: &mut State, number: usize, server: usize) {
        let (writer, bit) = (state.writers[number], 1 << server);
        let is_unchanged = writer.unchanged & bit != 0;
        let mut took = false;
        match writer.step {
            Step::AtOnce => {
                took = state.add_event(number, server, server == 0 || self.has(Rule::CompareAtFollowers));
                if took && server == 0 && !self.has(Rule::AcknowledgeLast) {
                    state.acknowledged |= 1 << number;
                }
            }
            Step::TakeBack if is_unchanged => {
                state.put(server, None, number);
                state.writers[number].took &= !bit;
            }
            Step::Find => {
                let found = state.copies().next();
                if state.markers[0] != found {
                    state.put(0, found, number);
                }
                (state.writers[number].base, state.writers[number].unchanged) = (found, LEADER);
            }
            Step::Decide => took = state.add_event(number, 0, true),
            Step::Look if writer.stores == STORES - 1 && self.has(Rule::ClaimInLastRound) => {
                state.put(server, Some(CLAIM), number);
            }
            Step::Look => state.writers[number].unchanged |= bit,
            Step::Read => state.writers[number].value = state.markers[0],
            Step::Store if is_unchanged => {
                state.put(server, writer.value, number);
                took = true;
            }
            Step::TakeBack | Step::Store | Step::Ended => {}
        }
        let writer = &mut state.writers[number];
        writer.todo &= !bit;
        writer.took |= if took { bit } else { 0 };
        if writer.todo == 0 {
            self.advance(writer);
        }
        if writer.step == Step::Ended {
            (writer.base, writer.value, writer.unchanged, writer.stores) = (None, None, 0, 0);
            state.acknowledged |= 1 << number;
        }
    }

    /// Goes on when a step has reached all its servers.
    fn advance(&self, writer: &mut Writer) {
        let (lacking, leads) = (self.all() & !writer.took, writer.took & LEADER != 0);
        let may_hide = writer.base.is_none() && self.has(Rule::TakeBackAtLeader);
        writer.stores += u8::from(writer.step == Step::Store);
        (writer.step, writer.todo) = match writer.step {
            _ if lacking == 0 && writer.step != Step::TakeBack => (Step::Ended, 0),
            Step::AtOnce if writer.took != 0 && (!leads || may_hide) => (Step::TakeBack, writer.took),
            Step::AtOnce if leads && !self.has(Rule::CatchUp) => (Step::Ended, 0),
            Step::AtOnce | Step::TakeBack | Step::Decide if leads => {
                writer.took = LEADER;
                (Step::Look, self.all() & !LEADER)
            }
            Step::AtOnce | Step::TakeBack | Step::Decide => {
                writer.took = 0;
                (Step::Find, LEADER)
            }
            Step::Find => (Step::Decide, LEADER),
            Step::Look => (Step::Read, LEADER),
            Step::Read => (Step::Store, lacking),
            Step::Store if writer.stores < STORES => (Step::Look, lacking),
            Step::Store | Step::Ended => (Step::Ended, 0),
        };
    }

    fn judge(state: &State, must_keep: bool) -> Option<&'static str> {
        let is_stale = |marker: Marker| {
            let mut writers = state.writers.iter().enumerate();
            writers.any(|(number, writer)| {
                writer.birth == marker.birth && (state.acknowledged & !marker.events) >> number & 1 != 0
            })
        };
        if state.copies().any(is_stale) {
            return Some("STALE");
        }
        if state.writers.iter().any(|writer| writer.step != Step::Ended) {
            return None;
        }
        let whole = state.markers[0].filter(|marker| marker.events == state.acknowledged);
        if whole.is_none() || state.copies().any(|marker| Some(marker) != whole) {
            return Some("SPLIT");
        }
        let is_new = whole.is_some_and(|marker| marker.birth != FIRST.birth);
        (must_keep && is_new && state.writers.len() == 1).then_some("HIDDEN")
    }

    /// `holders` have the first marker. Writer 0 guesses it if it `knows` some of their cas uniques. All others guess
    /// that there is none.
    fn start(&self, writers: usize, holders: u8, knows: u8) -> State {
        let writer = |number: usize| Writer {
            step: Step::AtOnce,
            base: (knows != 0 && number == 0).then_some(FIRST),
            value: None,
            birth: 0,
            todo: self.all(),
            took: 0,
            unchanged: if number == 0 { holders & knows } else { 0 },
            stores: 0,
        };
        let marker = |server: usize| (holders >> server & 1 != 0).then_some(FIRST);
        State {
            markers: (0..self.servers).map(marker).collect(),
            writers: (0..writers).map(writer).collect(),
            acknowledged: 0,
        }
    }

    /// The number of states, and the first thing that is wrong with the shortest way there.
    fn explore(&self, first: State) -> (usize, Option<(&'static str, Vec<String>)>) {
        let must_keep = first.markers.contains(&Some(FIRST)) && first.writers[0].base.is_none();
        let mut seen = HashSet::from([first.clone()]);
        let mut queue = VecDeque::from([(first, Vec::<(usize, Step, usize)>::new())]);
        while let Some((state, way)) = queue.pop_front() {
            if let Some(wrong) = Self::judge(&state, must_keep) {
                let tell = |(number, step, server)| format!("{number}: {step:?} at {server}");
                return (seen.len(), Some((wrong, way.into_iter().map(tell).collect())));
            }
            for (number, writer) in state.writers.iter().enumerate() {
                for server in (0..self.servers).filter(|server| writer.todo >> server & 1 != 0) {
                    let mut after = state.clone();
                    self.act(&mut after, number, server);
                    if seen.insert(after.clone()) {
                        queue.push_back((after, [&way[..], &[(number, writer.step, server)]].concat()));
                    }
                }
            }
        }
        (seen.len(), None)
    }
}

fn main() {
    let args: Vec<String> = std::env::args().collect();
    let number = |name: &str, default: usize| {
        let at = args.iter().position(|arg| arg == name);
        at.map_or(default, |at| args[at + 1].parse().expect("a number"))
    };
    let (most, servers) = (number("--ops", 3), number("--servers", 2));
    let mut failed = false;
    for without in [
        None,
        Some(Rule::CompareAtFollowers),
        Some(Rule::AcknowledgeLast),
        Some(Rule::CatchUp),
        Some(Rule::TakeBackAtLeader),
        Some(Rule::ClaimInLastRound),
    ] {
        let (design, mut states) = (Design { servers, without }, 0);
        let all = design.all();
        let holders = (0..=all).flat_map(|holders| (0..=all).map(move |knows| (holders, knows)));
        let mut starts = (1..=most).flat_map(|writers| holders.clone().map(move |start| (writers, start)));
        let wrong = starts.find_map(|(writers, (holders, knows))| {
            let (more, wrong) = design.explore(design.start(writers, holders, knows));
            states += more;
            wrong
        });
        let name = without.map_or("all rules".to_owned(), |rule| format!("without {rule:?}"));
        let outcome = wrong.as_ref().map_or("holds", |(wrong, _)| wrong);
        let is_expected = wrong.is_some() == without.is_some();
        failed |= !is_expected;
        println!(
            "{name:<30} {outcome:<6} {states:>9} states{}",
            if is_expected { "" } else { "  NOT AS EXPECTED" }
        );
        if let Some((_, story)) = wrong.filter(|_| args.contains(&"--trace".to_owned())) {
            story.iter().for_each(|event| println!("    {event}"));
        }
    }
    std::process::exit(i32::from(failed));
}
