//! Changes of a marker of which several servers hold copies, as `router/proxy/src/route/pool/replicas/at_once.rs` makes them.
//!
//! Each writer adds one event. It first stores on all servers at once, on a guess of what they hold. If one refuses, it
//! takes a turn, as in `writes.rs`. The leader may die at any moment, so every copy must be good. A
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
    GuardFirstOwner,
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
const FIRST_OWNER: u8 = 1;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Step {
    AtOnce,
    TakeBack,
    Take,
    /// Reads every server. The first one with a marker is the leader.
    Find,
    Claim,
    Decide,
    Read,
    Store,
    Release,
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
    leader: usize,
    /// Whether its event is in the leader's marker, and whether this turn has met a marker that it had not read.
    has_added: bool,
    is_overtaken: bool,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct State {
    markers: Vec<Option<Marker>>,
    writers: Vec<Writer>,
    acknowledged: u8,
    is_turn_taken: bool,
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
        let is_guess = base.is_none() && self.writers[number].step == Step::AtOnce;
        let is_same = if is_guess {
            self.markers[server].is_none()
        } else {
            unchanged >> server & 1 != 0
        };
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
            Step::Take if state.is_turn_taken => return,
            Step::Take | Step::Release => state.is_turn_taken = writer.step == Step::Take,
            Step::Find => {
                let (found, writer) = (state.markers[server], &mut state.writers[number]);
                writer.unchanged |= bit;
                if found.is_some() && (writer.base.is_none() || server < writer.leader) {
                    (writer.base, writer.leader) = (found, server);
                }
            }
            Step::Claim if server == 0 && state.markers[0].is_some() && self.has(Rule::GuardFirstOwner) => {
                state.writers[number].is_overtaken = true;
            }
            Step::Claim => {
                state.put(server, Some(CLAIM), number);
                took = true;
            }
            Step::Decide => {
                state.writers[number].has_added = state.add_event(number, server, true);
                state.writers[number].took &= !bit;
            }
            Step::Read => state.writers[number].value = state.markers[server].filter(|found| *found != CLAIM),
            Step::Store if is_unchanged => state.put(server, writer.value, number),
            Step::TakeBack | Step::Store | Step::Ended => {}
        }
        let writer = &mut state.writers[number];
        writer.todo &= !bit;
        writer.took |= if took { bit } else { 0 };
        if writer.todo == 0 {
            self.advance(writer);
        }
        if matches!(writer.step, Step::Take | Step::Ended) {
            (writer.base, writer.value, writer.unchanged, writer.took) = (None, None, 0, 0);
            (writer.leader, writer.is_overtaken) = (0, false);
        }
        if writer.step == Step::Ended {
            state.acknowledged |= 1 << number;
        }
    }

    /// Goes on when a step has reached all its servers.
    fn advance(&self, writer: &mut Writer) {
        let (leads, leader) = (writer.took & FIRST_OWNER != 0, 1 << writer.leader);
        let may_hide = writer.base.is_none() && self.has(Rule::TakeBackAtLeader);
        (writer.step, writer.todo) = match writer.step {
            Step::AtOnce if writer.took == self.all() => (Step::Ended, 0),
            Step::AtOnce if writer.took != 0 && (!leads || may_hide) => (Step::TakeBack, writer.took),
            Step::AtOnce if leads && !self.has(Rule::CatchUp) => (Step::Ended, 0),
            Step::AtOnce | Step::TakeBack => {
                writer.has_added = leads;
                (Step::Take, FIRST_OWNER)
            }
            Step::Take => (Step::Find, self.all()),
            Step::Find if writer.base.is_none() && !writer.has_added => (Step::Claim, self.all()),
            Step::Find => (Step::Claim, self.all() & !leader),
            Step::Claim if !writer.has_added && !writer.is_overtaken => (Step::Decide, leader),
            Step::Claim | Step::Decide => (Step::Read, leader),
            Step::Read if writer.took != 0 => (Step::Store, writer.took),
            Step::Read | Step::Store => (Step::Release, FIRST_OWNER),
            Step::Release if !writer.has_added || writer.is_overtaken => (Step::Take, FIRST_OWNER),
            Step::Release | Step::Ended => (Step::Ended, 0),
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
            leader: 0,
            has_added: false,
            is_overtaken: false,
        };
        let marker = |server: usize| (holders >> server & 1 != 0).then_some(FIRST);
        State {
            markers: (0..self.servers).map(marker).collect(),
            writers: (0..writers).map(writer).collect(),
            acknowledged: 0,
            is_turn_taken: false,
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
        Some(Rule::GuardFirstOwner),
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
