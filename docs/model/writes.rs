//! Writes to a replicated pool: one key of which several memcached servers hold copies, as `router/src/route/handles/replicated` writes it.
//!
//! Commands to different servers overlap in every order and take any time, and a server may evict the key at any moment. Gets need no
//! operations of their own: at every moment somebody may read any server. A design is
//!
//! - STALE if a server holds a value that was known (acknowledged, or readable) before a write began that has been acknowledged since;
//! - SPLIT if everything has ended and two servers hold different values.
//!
//! `rustc -O --edition 2021 writes.rs && ./writes [--ops 4] [--servers 3] [--trace]`

use std::collections::{HashMap, VecDeque};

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
}

/// What holds the design together. Each is left out once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    ClaimFirst,
    DeleteWhereRefused,
    AcknowledgeLast,
    DeleteAtLeaderFirst,
    CopyFromLeaderOnly,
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

enum Step {
    /// At all these servers, in any order.
    Do(Command, u8),
    Acknowledge,
    End,
}

const LEADER: u8 = 1;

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
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct State {
    items: Vec<Item>,
    ops: Vec<Op>,
    /// Sets of values.
    known: u8,
    dead: u8,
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
            Kind::Copy => &[],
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
                Step::End => {
                    *op = Op {
                        begun: true,
                        ended: true,
                        ..Op::default()
                    }
                }
            }
            state.ops[number].step += u8::from(!state.ops[number].ended);
        }
    }

    /// All that may happen next, and what it is called.
    fn successors(&self, state: &State) -> Vec<(String, State)> {
        let mut found = Vec::new();
        for server in 0..self.servers {
            if state.items[server] != Item::Nothing {
                let mut after = state.clone();
                after.items[server] = Item::Nothing;
                found.push((format!("server {server} evicts it"), after));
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
                        begun.items[0] = Item::Claim(number as u8);
                        found.push((format!("{number} Fill: its client misses"), begun));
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
                let (item, op) = (&mut after.items[server], &mut after.ops[number]);
                let (mine, bit) = (*item == Item::Claim(number as u8), 1 << server);
                op.todo &= !bit;
                match command {
                    Command::Set => *item = Item::Value(op.value),
                    Command::Claim => *item = Item::Claim(number as u8),
                    Command::Store if mine => *item = Item::Value(op.value),
                    // At the leader of a fill an item that is gone is a refusal, too; elsewhere there is nothing to delete then.
                    Command::Store => {
                        op.refused |= if *item != Item::Nothing || server == 0 {
                            bit
                        } else {
                            0
                        }
                    }
                    Command::GiveBack if !mine => {}
                    Command::GiveBack | Command::Delete => *item = Item::Nothing,
                }
                self.advance(&mut after, number);
                found.push((format!("{number} {kind:?}: {command:?} at {server}"), after));
            }
        }
        found
    }

    fn copy(&self, state: &State, number: usize, found: &mut Vec<(String, State)>) {
        let op = state.ops[number];
        let claim = Item::Claim(number as u8);
        for server in 0..self.servers {
            let mut after = state.clone();
            let then = &mut after.ops[number];
            let what = match op.step {
                0 if state.items[server] == Item::Nothing
                    && (server > 0 || !self.has(Rule::CopyFromLeaderOnly)) =>
                {
                    after.items[server] = claim;
                    *then = Op {
                        begun: true,
                        step: 1,
                        place: server as u8,
                        ..op
                    };
                    "claims"
                }
                1 if server != usize::from(op.place)
                    && (server == 0 || !self.has(Rule::CopyFromLeaderOnly)) =>
                {
                    match state.items[server] {
                        Item::Value(value) => *then = Op { step: 2, value, ..op },
                        _ => {
                            *then = Op {
                                begun: true,
                                ended: true,
                                ..Op::default()
                            }
                        }
                    }
                    "reads"
                }
                2 if server == usize::from(op.place) => {
                    if state.items[server] == claim {
                        after.items[server] = Item::Value(op.value);
                    }
                    after.ops[number] = Op {
                        begun: true,
                        ended: true,
                        ..Op::default()
                    };
                    "stores, if its claim is there,"
                }
                _ => continue,
            };
            found.push((format!("{number} Copy: {what} at {server}"), after));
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
        let mut seen: HashMap<State, Option<(State, String)>> = HashMap::from([(first.clone(), None)]);
        let mut queue = VecDeque::from([first]);
        while let Some(state) = queue.pop_front() {
            if let Some(wrong) = self.judge(&state) {
                let (mut story, mut at) = (Vec::new(), &state);
                while let Some((before, event)) = &seen[at] {
                    story.insert(0, event.clone());
                    at = before;
                }
                return (seen.len(), Some((wrong, story)));
            }
            for (event, mut after) in self.successors(&state) {
                after.known |= values(&after.items);
                if !seen.contains_key(&after) {
                    seen.insert(after.clone(), Some((state.clone(), event)));
                    queue.push_back(after);
                }
            }
        }
        (seen.len(), None)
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
    const KINDS: [Kind; 5] = [Kind::Set, Kind::Delete, Kind::Alone, Kind::Fill, Kind::Copy];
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
