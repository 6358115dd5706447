//! Writes to one key of which several servers hold copies, as `router/src/route/pool/copies` makes them.
//!
//! Commands to different servers overlap in every order and take any time, and a server may evict the key at any moment. Gets need no
//! operations of their own: at every moment somebody may read any server. A design is
//!
//! - STALE if a server holds a value that was known (acknowledged, or readable) before a write began that has been acknowledged since;
//! - SPLIT if everything has ended and two servers hold different values.
//!
//! `rustc -O --edition 2021 writes.rs && ./writes [--ops 4] [--servers 3] [--trace]`

use std::collections::{HashSet, VecDeque};

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Item {
    Nothing,
    /// An item without a value, whose cas unique only this operation knows.
    Claim(u8),
    Value(u8),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Set,
    Delete,
    /// A store that the leader seemed to refuse, so that it was asked alone; and it did not.
    Alone,
    /// A set that stores only if nobody has written since its client missed the key.
    Fill,
    /// A get that finds nothing at another server than the leader, and copies what the leader has.
    Copy,
    /// An `incr` or `replace`. The other servers keep their items, and get the result by compare-and-swap.
    Change,
}

/// What holds the design together. Each is left out once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    ClaimFirst,
    DeleteWhereRefused,
    AcknowledgeLast,
    DeleteAtLeaderFirst,
    CopyFromLeaderOnly,
    CompareAndSwap,
    ReadLeaderAgain,
    TryAgain,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Command {
    Set,
    Claim,
    /// On condition that the claim is still there.
    Store,
    GiveBack,
    Delete,
}

impl Command {
    fn name(self) -> &'static str {
        match self {
            Self::Set => "sets",
            Self::Claim => "claims",
            Self::Store => "stores, if its claim is there,",
            Self::GiveBack => "gives back its claim",
            Self::Delete => "deletes",
        }
    }
}

enum Step {
    /// At all these servers, in any order.
    Do(Command, u8),
    Acknowledge,
    End,
}

const LEADER: u8 = 1;
/// How often a change tries to store its result at another server.
const STORES: u8 = 3;

/// The steps of a change.
const LOOK: u8 = 0;
const DECIDE: u8 = 1;
const READ: u8 = 2;
const STORE: u8 = 3;
/// The value of a change that found none at the leader.
const NO_VALUE: u8 = u8::MAX;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Op {
    begun: bool,
    ended: bool,
    step: u8,
    command: Option<Command>,
    /// Servers that have yet to carry it out, and those that found something else than the claim.
    todo: u8,
    refused: u8,
    /// What was known when it began.
    knew: u8,
    value: u8,
    /// The server that a copy is for.
    place: u8,
    /// The servers whose cas unique is still the one that a change has seen.
    unchanged: u8,
    stores: u8,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct State {
    items: Vec<Item>,
    ops: Vec<Op>,
    /// Sets of values.
    known: u8,
    dead: u8,
}

/// What an operation does at a server. An eviction has no operation.
type Event = (Option<usize>, &'static str, usize);

impl State {
    fn put(&mut self, server: usize, item: Item) {
        self.items[server] = item;
        self.ops.iter_mut().for_each(|op| op.unchanged &= !(1 << server));
    }

    fn end(&mut self, number: usize) {
        self.ops[number] = Op {
            begun: true,
            ended: true,
            ..Op::default()
        };
    }
}

struct Design<'d> {
    servers: usize,
    without: Option<Rule>,
    mix: &'d [Kind],
}

impl Design<'_> {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn next(&self, kind: Kind, op: &Op) -> Step {
        use Command::{Claim, Delete, GiveBack, Set, Store};
        let all = (1 << self.servers) - 1;
        let others = all & !LEADER;
        let steps: &[(Option<Command>, u8)] = match kind {
            Kind::Delete if self.has(Rule::DeleteAtLeaderFirst) => {
                &[(Some(Delete), LEADER), (Some(Delete), others), (None, 0)]
            }
            Kind::Delete => &[(Some(Delete), all), (None, 0)],
            Kind::Alone => &[(Some(Set), LEADER), (Some(Delete), others), (None, 0)],
            Kind::Fill if op.step >= 2 && op.refused & LEADER != 0 => {
                &[(None, 0), (None, 0), (Some(GiveBack), others)]
            }
            Kind::Set if !self.has(Rule::ClaimFirst) => &[(Some(Set), all), (None, 0)],
            Kind::Set if !self.has(Rule::AcknowledgeLast) => &[
                (Some(Claim), others),
                (Some(Set), LEADER),
                (None, 0),
                (Some(Store), others),
                (Some(Delete), op.refused),
            ],
            Kind::Set | Kind::Fill => &[
                (Some(Claim), others),
                (Some(if kind == Kind::Fill { Store } else { Set }), LEADER),
                (Some(Store), others),
                (Some(Delete), op.refused),
                (None, 0),
            ],
            Kind::Copy | Kind::Change => &[],
        };
        match steps.get(usize::from(op.step)) {
            Some((Some(Delete), servers))
                if *servers == op.refused && !self.has(Rule::DeleteWhereRefused) =>
            {
                Step::Do(Delete, 0)
            }
            Some((Some(command), servers)) => Step::Do(*command, *servers),
            Some((None, _)) => Step::Acknowledge,
            None => Step::End,
        }
    }

    /// Goes on to the next commands once all of a step are carried out.
    fn advance(&self, state: &mut State, number: usize) {
        let kind = self.mix[number];
        while state.ops[number].todo == 0 && !state.ops[number].ended {
            let op = &mut state.ops[number];
            match self.next(kind, op) {
                Step::Do(command, servers) => {
                    (op.command, op.todo) = (Some(command), servers);
                    if command == Command::Store {
                        op.refused = 0;
                    }
                }
                Step::Acknowledge => {
                    let value = if kind == Kind::Delete { 0 } else { 1 << op.value };
                    state.dead |= op.knew & !value;
                    state.known |= value;
                    op.knew = 0;
                }
                Step::End => state.end(number),
            }
            state.ops[number].step += u8::from(!state.ops[number].ended);
        }
    }

    /// All that may happen next, and what it is called.
    fn successors(&self, state: &State) -> Vec<(Event, State)> {
        let mut found = Vec::new();
        for server in 0..self.servers {
            if state.items[server] != Item::Nothing {
                let mut after = state.clone();
                after.put(server, Item::Nothing);
                found.push(((None, "the item is evicted", server), after));
            }
        }
        for (number, kind) in self.mix.iter().enumerate() {
            if state.ops[number].ended {
                continue;
            }
            if *kind == Kind::Copy {
                self.copy(state, number, &mut found);
                continue;
            }
            if *kind == Kind::Change {
                self.change(state, number, &mut found);
                continue;
            }
            let mut begun = state.clone();
            if !begun.ops[number].begun {
                begun.ops[number] = Op {
                    begun: true,
                    knew: state.known,
                    value: number as u8 + 1,
                    ..Op::default()
                };
                if *kind == Kind::Fill {
                    if state.items[0] == Item::Nothing {
                        begun.put(0, Item::Claim(number as u8));
                        found.push(((Some(number), "its client misses", 0), begun));
                    }
                    continue;
                }
            }
            self.advance(&mut begun, number);
            let Some(command) = begun.ops[number].command else {
                continue;
            };
            for server in (0..self.servers).filter(|server| begun.ops[number].todo >> server & 1 != 0) {
                let mut after = begun.clone();
                let (item, value) = (after.items[server], after.ops[number].value);
                let (mine, bit) = (item == Item::Claim(number as u8), 1 << server);
                after.ops[number].todo &= !bit;
                match command {
                    Command::Set => after.put(server, Item::Value(value)),
                    Command::Claim => after.put(server, Item::Claim(number as u8)),
                    Command::Store if mine => after.put(server, Item::Value(value)),
                    // At the leader of a fill an item that is gone is a refusal, too; elsewhere there is nothing to delete then.
                    Command::Store if item != Item::Nothing || server == 0 => {
                        after.ops[number].refused |= bit
                    }
                    Command::Store => {}
                    Command::GiveBack if !mine => {}
                    Command::GiveBack | Command::Delete => after.put(server, Item::Nothing),
                }
                self.advance(&mut after, number);
                found.push(((Some(number), command.name(), server), after));
            }
        }
        found
    }

    fn copy(&self, state: &State, number: usize, found: &mut Vec<(Event, State)>) {
        let op = state.ops[number];
        let claim = Item::Claim(number as u8);
        for server in 0..self.servers {
            let mut after = state.clone();
            let then = &mut after.ops[number];
            let what = match op.step {
                0 if state.items[server] == Item::Nothing
                    && (server > 0 || !self.has(Rule::CopyFromLeaderOnly)) =>
                {
                    *then = Op {
                        begun: true,
                        step: 1,
                        place: server as u8,
                        ..op
                    };
                    after.put(server, claim);
                    "claims"
                }
                1 if server != usize::from(op.place)
                    && (server == 0 || !self.has(Rule::CopyFromLeaderOnly)) =>
                {
                    match state.items[server] {
                        Item::Value(value) => *then = Op { step: 2, value, ..op },
                        _ => after.end(number),
                    }
                    "reads"
                }
                2 if server == usize::from(op.place) => {
                    if state.items[server] == claim {
                        after.put(server, Item::Value(op.value));
                    }
                    after.end(number);
                    "stores, if its claim is there,"
                }
                _ => continue,
            };
            found.push(((Some(number), what, server), after));
        }
    }

    /// A change looks at the other servers, runs at the leader, reads the result there, and stores it at the others.
    fn change(&self, state: &State, number: usize, found: &mut Vec<(Event, State)>) {
        let mut begun = state.clone();
        if !state.ops[number].begun {
            begun.ops[number] = Op {
                begun: true,
                knew: state.known,
                todo: ((1 << self.servers) - 1) & !LEADER,
                ..Op::default()
            };
        }
        let op = begun.ops[number];
        let servers = if op.todo == 0 { LEADER } else { op.todo };
        for server in (0..self.servers).filter(|server| servers >> server & 1 != 0) {
            let mut after = begun.clone();
            let what = match op.step {
                LOOK => self.look(&mut after, number, server),
                DECIDE => self.decide(&mut after, number),
                READ => {
                    let then = &mut after.ops[number];
                    then.value = match state.items[0] {
                        _ if op.stores > 0 && !self.has(Rule::ReadLeaderAgain) => op.value,
                        Item::Value(value) => value,
                        Item::Nothing | Item::Claim(_) => NO_VALUE,
                    };
                    (then.step, then.todo, then.refused) = (STORE, op.refused, 0);
                    "reads"
                }
                _ => self.store(&mut after, number, server),
            };
            found.push(((Some(number), what, server), after));
        }
    }

    /// Notes the cas unique of another server. A missing key has none, so it is claimed.
    fn look(&self, state: &mut State, number: usize, server: usize) -> &'static str {
        if state.items[server] == Item::Nothing {
            state.put(server, Item::Claim(number as u8));
        }
        let op = &mut state.ops[number];
        op.unchanged |= 1 << server;
        op.refused |= 1 << server;
        op.todo &= !(1 << server);
        if op.todo == 0 {
            op.step = if op.stores == 0 { DECIDE } else { READ };
        }
        "looks"
    }

    fn decide(&self, state: &mut State, number: usize) -> &'static str {
        if !matches!(state.items[0], Item::Value(_)) {
            state.end(number);
            return "is refused";
        }
        state.put(0, Item::Value(number as u8 + 1));
        state.ops[number].step = READ;
        "runs"
    }

    fn store(&self, state: &mut State, number: usize, server: usize) -> &'static str {
        let Op { value, unchanged, .. } = state.ops[number];
        let wins = unchanged >> server & 1 != 0 || !self.has(Rule::CompareAndSwap);
        match (wins, value) {
            (true, NO_VALUE) => state.put(server, Item::Nothing),
            (true, value) => state.put(server, Item::Value(value)),
            (false, _) => state.ops[number].refused |= 1 << server,
        }
        let op = &mut state.ops[number];
        op.todo &= !(1 << server);
        if op.todo == 0 {
            op.stores += 1;
            if op.refused != 0 && op.stores < STORES && self.has(Rule::TryAgain) {
                (op.step, op.todo, op.refused) = (LOOK, op.refused, 0);
            } else {
                state.dead |= op.knew;
                state.end(number);
            }
        }
        if wins {
            "stores"
        } else {
            "finds another item"
        }
    }

    /// What is wrong with a state.
    fn judge(&self, state: &State) -> Option<&'static str> {
        let held = values(&state.items);
        if held & state.dead != 0 {
            return Some("STALE");
        }
        let ended = state.ops.iter().all(|op| op.ended);
        (ended && held.count_ones() > 1).then_some("SPLIT")
    }

    /// The first thing that is wrong, and the shortest way there; and how many states there are.
    fn explore(&self) -> (usize, Option<(&'static str, Vec<String>)>) {
        let first = State {
            items: vec![Item::Value(0); self.servers],
            ops: vec![Op::default(); self.mix.len()],
            known: 1,
            dead: 0,
        };
        let mut seen = HashSet::from([first.clone()]);
        // For each state in the order of the search: the one before it, and the event between them.
        let mut ways: Vec<Option<(usize, Event)>> = vec![None];
        let mut queue = VecDeque::from([(0, first)]);
        while let Some((number, state)) = queue.pop_front() {
            if let Some(wrong) = self.judge(&state) {
                let way = std::iter::successors(ways[number], |(before, _)| ways[*before]);
                let mut story = Vec::from_iter(way.map(|(_, event)| self.tell(event)));
                story.reverse();
                return (seen.len(), Some((wrong, story)));
            }
            for (event, mut after) in self.successors(&state) {
                after.known |= values(&after.items);
                if !seen.contains(&after) {
                    seen.insert(after.clone());
                    queue.push_back((ways.len(), after));
                    ways.push(Some((number, event)));
                }
            }
        }
        (seen.len(), None)
    }

    fn tell(&self, (number, what, server): Event) -> String {
        let who = number.map_or(String::new(), |number| {
            format!("{number} {:?}: ", self.mix[number])
        });
        format!("{who}{what} at {server}")
    }
}

fn values(items: &[Item]) -> u8 {
    let held = items.iter().map(|item| match item {
        Item::Value(value) => 1 << value,
        Item::Nothing | Item::Claim(_) => 0,
    });
    held.fold(0, |all, one| all | one)
}

/// Every choice of up to `most` operations.
fn mixes(most: usize) -> Vec<Vec<Kind>> {
    const KINDS: [Kind; 6] = [
        Kind::Set,
        Kind::Delete,
        Kind::Alone,
        Kind::Fill,
        Kind::Copy,
        Kind::Change,
    ];
    let mut all = vec![(0, Vec::new())];
    let mut at = 0;
    while let Some((from, mix)) = all.get(at).cloned() {
        if mix.len() < most {
            all.extend((from..KINDS.len()).map(|kind| (kind, [&mix[..], &[KINDS[kind]]].concat())));
        }
        at += 1;
    }
    all.into_iter().map(|(_, mix)| mix).collect()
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
        Some(Rule::ClaimFirst),
        Some(Rule::DeleteWhereRefused),
        Some(Rule::AcknowledgeLast),
        Some(Rule::DeleteAtLeaderFirst),
        Some(Rule::CopyFromLeaderOnly),
        Some(Rule::CompareAndSwap),
        Some(Rule::ReadLeaderAgain),
        Some(Rule::TryAgain),
    ] {
        let (mut states, mut wrong) = (0, None);
        for mix in &mixes(most) {
            let (more, found) = Design {
                servers,
                without,
                mix,
            }
            .explore();
            states += more;
            wrong = found;
            if wrong.is_some() {
                break;
            }
        }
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
