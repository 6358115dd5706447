//! Writes to one key of which several servers hold copies, as `router/proxy/src/route/pool/replicas` makes them.
//!
//! Commands to different servers overlap in every order and take any time. Gets need no operations of their own: at
//! every moment a client may read any server that has no pending delete. A design is
//!
//! - STALE if such a server holds a value that a newer write has replaced;
//! - SPLIT if everything has ended, and two servers hold different values;
//! - TWICE if a lock gets a second holder, or two increments start from the same value;
//! - LOST if everything has ended, and no server holds the last value, although none was evicted;
//! - WRONG if a delete misreports whether there was an item, or a get has read the value of a refused add.
//!
//! An add that reads a value before it asks for the turn is refused at once. That read is a get, so STALE covers it. The
//! line in which routers wait only chooses one of the orders that are all tried here.
//!
//! A refused write repairs the servers that lack the item with a `Copy`. Its own turn is not enough for that: the turn
//! can expire unnoticed, and the repair would then bring back what a delete is removing.
//!
//! Each add either *reserves* its key, with placeholders behind its requests for the lease, or does not. Every run
//! includes both.
//!
//! `rustc -O --edition 2021 writes.rs && ./writes [--ops 3] [--servers 3] [--trace]`

use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, Hasher};

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Item {
    #[default]
    Nothing,
    /// An item without a value, whose cas unique only this operation knows.
    Claim(u8),
    Value(u8),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Set,
    Delete,
    Add,
    /// An `incr`, an `append` or another command that needs the item.
    Change,
    /// Copies the item to a server that lacks it.
    Copy,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Weather {
    Calm,
    /// Any server may evict a value, also the leader in the middle of a write.
    Evictions,
    /// The router of the first operation cannot reach server 0, so the routers disagree on the leader.
    Partition,
    /// Server 0 dies at some moment.
    Death,
    /// The router of the first operation dies at some step. What it has left then expires, in any order.
    Crash,
    /// A partition in which claims and turns vanish too, as after a long pause. A write then replaces the values
    /// before it only once it is acknowledged, and TWICE and LOST can happen.
    Storm,
}

/// What holds the design together. Each is left out once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    TakeTurns,
    ClaimFirst,
    AnnounceFirst,
    AnnounceAgain,
    DeleteOnce,
    YieldToClaims,
    FinishAtFollowers,
    DeleteWhereDisturbed,
    CopyAsksSource,
}

/// Ways to save a round trip that the router does not take. Each is tried once, and must break the design.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Shortcut {
    /// A delete sends its placeholders with its requests for the lease. It reports any item that it has replaced.
    DeleteHidesEarly,
    /// The same, but it reports only an item that it has read with the lease.
    DeleteHidesEarlyAndRereads,
    /// A delete is acknowledged once all its placeholders stand.
    DeleteAnswersEarly,
    /// An add stores at the followers while it runs at the leader.
    AddStoresAtOnce,
    /// So does a set that has found no item.
    SetStoresAtOnce,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Step {
    /// Takes the turn at a server and reads its item. A set may claim the followers in the same step.
    #[default]
    Take,
    /// An add asks for the lease. Whatever the answer is, it stores a placeholder if the key is missing.
    Reserve,
    /// It has not got everything, so it removes its placeholders.
    Unreserve,
    ReadAgain,
    Claim,
    Announce,
    Run,
    ReadResult,
    AnnounceAgain,
    Store,
    Release,
    Clean,
    CopyAskTarget,
    CopyAskSource,
    CopyRead,
    CopyStore,
    Ended,
}

const SERVERS_MAX: usize = 3;
const OPS_MAX: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Op {
    step: Step,
    has_begun: bool,
    /// Sets of servers: those that the step has yet to reach, and those that did not answer.
    todo: u8,
    missed: u8,
    /// Those that it has claimed, and those among them whose item had not changed since it was read.
    claimed: u8,
    trusted: u8,
    /// Those where its store was refused, and those among them that held another value then.
    refused: u8,
    foreign: u8,
    seen: [Item; SERVERS_MAX],
    /// Whether the pending deletes have changed while it read the servers.
    has_outdated_reads: bool,
    has_lost_turn: bool,
    /// The servers at which a set has found the turn taken, or expects that. It claims them only with the turn.
    waited: u8,
    /// The servers that have got the first half of `Reserve`.
    asked: u8,
    /// Whether `Run` goes to all servers.
    is_at_once: bool,
    /// The leader of a write, or the target of a copy. A copy also has a source.
    leader: u8,
    source: u8,
    value: Option<u8>,
    /// The values that were known when it began.
    knew: u8,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct State {
    items: [Item; SERVERS_MAX],
    turns: [Option<u8>; SERVERS_MAX],
    ops: [Op; OPS_MAX],
    /// Sets of servers.
    pending: u8,
    dead: u8,
    /// Sets of values.
    known: u8,
    replaced: u8,
    /// The value that one server would hold now.
    current: Option<u8>,
    is_given_twice: bool,
    is_misreported: bool,
    has_crashed: bool,
}

/// What an operation does at a server. Faults have no operation.
type Event = (Option<usize>, Step, &'static str, usize);

fn members(set: u8) -> impl Iterator<Item = usize> {
    (0..SERVERS_MAX).filter(move |server| set >> server & 1 != 0)
}

impl Step {
    fn is_survey(self) -> bool {
        matches!(self, Self::Take | Self::Reserve | Self::ReadAgain)
    }
}

impl State {
    fn set_pending(&mut self, servers: u8) {
        self.pending = servers;
        for op in &mut self.ops {
            op.has_outdated_reads |= op.has_begun && op.step.is_survey();
        }
    }

    fn readable_values(&self) -> u8 {
        let readable = self.items.iter().enumerate();
        let readable = readable.filter(|(server, _)| (self.pending | self.dead) >> server & 1 == 0);
        readable.fold(0, |all, (_, item)| match item {
            Item::Value(value) => all | 1 << value,
            Item::Nothing | Item::Claim(_) => all,
        })
    }
}

/// The search keeps 64 bits of each state, as TLC does. Whole states, or the standard hash, would take most of the time.
#[derive(Default)]
struct Fingerprint {
    sum: u64,
    fields: u8,
}

/// A pseudorandom odd factor for each field, from SplitMix64. The products of a sum do not wait for each other.
static FACTORS: [u64; 256] = {
    let (mut factors, mut at) = ([0; 256], 0);
    while at < factors.len() {
        let mixed = (at as u64 + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let mixed = (mixed ^ mixed >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        factors[at] = mixed ^ mixed >> 31 | 1;
        at += 1;
    }
    factors
};

impl Hasher for Fingerprint {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_isize(&mut self, number: isize) {
        self.write_u64(number as u64);
    }

    fn write_usize(&mut self, number: usize) {
        self.write_u64(number as u64);
    }

    fn write_u64(&mut self, number: u64) {
        self.sum = self
            .sum
            .wrapping_add(number.wrapping_mul(FACTORS[usize::from(self.fields)]));
        self.fields += 1;
    }

    fn finish(&self) -> u64 {
        self.sum ^ self.sum >> 32
    }
}

struct Design<'d> {
    servers: usize,
    weather: Weather,
    without: Option<Rule>,
    shortcut: Option<Shortcut>,
    mix: &'d [Kind],
    /// The value that all servers hold at the start.
    first: Option<u8>,
}

impl Design<'_> {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn takes(&self, shortcut: Shortcut) -> bool {
        self.shortcut == Some(shortcut)
    }

    /// Whether the operation replaces the item at `server` together with its request for the lease.
    fn hides_early(&self, number: usize, op: &Op, server: usize) -> bool {
        match self.mix[number] {
            Kind::Set => server != usize::from(op.leader),
            Kind::Delete => {
                self.takes(Shortcut::DeleteHidesEarly) || self.takes(Shortcut::DeleteHidesEarlyAndRereads)
            }
            _ => false,
        }
    }

    fn read(&self, state: &mut State, number: usize, server: usize) {
        let (kind, seen) = (self.mix[number], &mut state.ops[number].seen[server]);
        *seen = match (*seen, state.items[server]) {
            _ if kind == Kind::Set && !self.takes(Shortcut::SetStoresAtOnce) => Item::Nothing,
            (item @ Item::Value(_), _) if kind == Kind::Delete && self.takes(Shortcut::DeleteHidesEarly) => {
                item
            }
            (_, Item::Claim(_)) => Item::Claim(0),
            (_, item) => item,
        };
    }

    fn all(&self) -> u8 {
        (1 << self.servers) - 1
    }

    fn unreachable_for(&self, number: usize) -> u8 {
        u8::from(number == 0 && matches!(self.weather, Weather::Partition | Weather::Storm))
    }

    /// The write takes effect. `None` is a delete.
    fn take_effect(&self, state: &mut State, value: Option<u8>) {
        if self.weather != Weather::Storm && state.current != value {
            state.replaced |= state.current.map_or(0, |old| 1 << old);
            state.current = value;
        }
    }

    /// The value of operation `number` takes effect. `base` is the value that it was made from.
    fn apply(&self, state: &mut State, number: usize, base: Option<u8>) {
        let is_wrong_base = match self.mix[number] {
            Kind::Add => state.current.is_some() && self.weather != Weather::Evictions,
            Kind::Change => state.current != base,
            _ => false,
        };
        state.is_given_twice |= is_wrong_base && self.weather != Weather::Storm;
        state.ops[number].value = Some(number as u8 + 1);
        self.take_effect(state, Some(number as u8 + 1));
    }

    /// The leader has failed or lost the item. The router knows the result, and the followers get it.
    fn finish_at_followers(&self, state: &mut State, number: usize) {
        let op = &mut state.ops[number];
        if self.mix[number] == Kind::Change {
            op.claimed &= op.trusted;
        }
        let Op { seen, leader, .. } = *op;
        if op.claimed == 0 || !self.has(Rule::FinishAtFollowers) {
            op.value = None;
        } else if op.value.is_none() {
            let base = match seen[usize::from(leader)] {
                Item::Value(value) => Some(value),
                Item::Nothing | Item::Claim(_) => None,
            };
            // The value takes effect once the router has announced the failed leader.
            op.value = Some(number as u8 + 1);
            op.source = base.map_or(u8::MAX, |base| base + 1);
        }
    }

    /// Carries out the present step of a write at one server. Returns `None` if it must wait.
    fn write_at(&self, state: &mut State, number: usize, server: usize) -> Option<&'static str> {
        let (op, bit, own) = (state.ops[number], 1 << server, number as u8);
        let (item, kind) = (state.items[server], self.mix[number]);
        state.ops[number].todo &= !bit;
        if matches!(op.step, Step::Announce | Step::AnnounceAgain) {
            state.set_pending(state.pending | bit);
            return Some("is announced");
        }
        if (state.dead | self.unreachable_for(number)) & bit != 0 {
            state.ops[number].missed |= bit;
            if matches!(op.step, Step::Run | Step::ReadResult) {
                self.finish_at_followers(state, number);
            }
            return Some("fails");
        }
        let claim = |state: &mut State| {
            state.ops[number].claimed |= bit;
            if self.has(Rule::ClaimFirst) || kind != Kind::Set {
                state.items[server] = Item::Claim(own);
            }
        };
        match op.step {
            Step::Take if state.turns[server].is_some() => return None,
            Step::Take | Step::ReadAgain => {
                if op.step == Step::Take && self.has(Rule::TakeTurns) {
                    state.turns[server] = Some(own);
                }
                self.read(state, number, server);
                if self.hides_early(number, &op, server) && op.waited & bit == 0 {
                    claim(state);
                }
            }
            Step::Reserve if op.asked & bit == 0 => {
                state.ops[number].asked |= bit;
                state.ops[number].todo |= bit;
                if state.turns[server].is_some() {
                    state.ops[number].waited |= bit;
                    return Some("finds the lease taken");
                }
                state.turns[server] = self.has(Rule::TakeTurns).then_some(own);
                return Some("takes the lease");
            }
            Step::Reserve if item == Item::Nothing => claim(state),
            Step::Reserve => return Some("is refused"),
            Step::Unreserve if item != Item::Claim(own) => {}
            Step::Claim => {
                if matches!(item, Item::Value(_)) && item == op.seen[server] {
                    state.ops[number].trusted |= bit;
                }
                claim(state);
            }
            Step::Run if server != usize::from(op.leader) => match item == Item::Claim(own) {
                true => state.items[server] = Item::Value(own + 1),
                false => state.ops[number].refused |= bit,
            },
            Step::Run => match (kind, item) {
                (Kind::Add | Kind::Change, _) if state.pending & bit != 0 => return Some("gives up"),
                (Kind::Add, _) if item != Item::Claim(own) => {
                    state.is_misreported |=
                        matches!(item, Item::Value(_)) && state.known >> (own + 1) & 1 != 0;
                    return Some("is refused");
                }
                (Kind::Change, Item::Nothing | Item::Claim(_)) => {
                    // The claim may be that of a copy, which would bring the old value.
                    state.ops[number].refused |= bit;
                    self.finish_at_followers(state, number);
                }
                _ => {
                    let base = match item {
                        Item::Value(value) => Some(value),
                        Item::Nothing | Item::Claim(_) => None,
                    };
                    self.apply(state, number, base);
                    state.items[server] = Item::Value(own + 1);
                    state.ops[number].claimed &= !bit;
                }
            },
            Step::ReadResult => match item {
                Item::Value(value) => state.ops[number].value = Some(value),
                Item::Nothing | Item::Claim(_) => self.finish_at_followers(state, number),
            },
            Step::Store if item == Item::Claim(own) || kind == Kind::Set && !self.has(Rule::ClaimFirst) => {
                let value = op.value.filter(|_| op.claimed & bit != 0);
                if value.is_some() && op.source != 0 {
                    state.ops[number].source = 0;
                    self.apply(state, number, (op.source != u8::MAX).then(|| op.source - 1));
                }
                // A set that waits for its turn may have destroyed this copy. The claim makes others wait for that set.
                let has_lost_leader = kind != Kind::Delete && op.missed >> op.leader & 1 != 0;
                state.items[server] = match value {
                    None if has_lost_leader => item,
                    value => value.map_or(Item::Nothing, Item::Value),
                };
            }
            Step::Store => state.ops[number].refused |= bit,
            Step::Release => {
                if matches!(item, Item::Value(_)) {
                    state.ops[number].foreign |= op.refused & bit;
                }
                match state.turns[server] == Some(own) {
                    true => state.turns[server] = None,
                    false => state.ops[number].has_lost_turn = true,
                }
            }
            _ => state.items[server] = Item::Nothing,
        }
        Some("")
    }

    /// Chooses the leader from what the servers hold, and returns the next step.
    fn decide(&self, state: &mut State, number: usize) -> (Step, u8) {
        let (kind, op) = (self.mix[number], &mut state.ops[number]);
        let (reached, seen) = (self.all() & !op.missed, op.seen);
        let readable = reached & !state.pending;
        let holder = members(readable).find(|server| matches!(seen[*server], Item::Value(_)));
        let has_claim = members(readable).any(|server| matches!(seen[server], Item::Claim(_)));
        let is_missing = seen == [Item::Nothing; SERVERS_MAX];
        if kind == Kind::Set {
            if op.missed >> op.leader & 1 != 0 {
                op.leader = reached.trailing_zeros() as u8;
            }
            let followers = reached & !(1 << op.leader);
            op.is_at_once = self.takes(Shortcut::SetStoresAtOnce) && op.missed == 0 && is_missing;
            return (Step::Claim, if op.waited == 0 { 0 } else { followers });
        }
        if std::mem::take(&mut op.has_outdated_reads) {
            return (Step::ReadAgain, reached);
        }
        match (kind, holder) {
            (Kind::Delete, _) => {
                state.is_misreported |=
                    self.weather == Weather::Calm && holder.is_some() != state.current.is_some();
                (
                    Step::Claim,
                    if op.waited == 0 {
                        reached & !op.claimed
                    } else {
                        reached
                    },
                )
            }
            (Kind::Add, Some(_)) => (Step::Release, reached),
            (_, Some(leader)) => {
                op.leader = leader as u8;
                (Step::Claim, reached & !(1 << leader))
            }
            // A set that waits for its turn may have claimed the only copy.
            _ if readable == 0 || has_claim && self.has(Rule::YieldToClaims) => (Step::Release, reached),
            (Kind::Add, None) => {
                op.leader = readable.trailing_zeros() as u8;
                op.is_at_once = self.takes(Shortcut::AddStoresAtOnce) && op.missed == 0;
                (Step::Claim, reached & !op.claimed)
            }
            _ => (Step::Release, reached),
        }
    }

    /// Goes on when a step of a write has reached all its servers.
    fn advance(&self, state: &mut State, number: usize) {
        let kind = self.mix[number];
        while state.ops[number].todo == 0 && state.ops[number].step != Step::Ended {
            let op = state.ops[number];
            let (reached, leader) = (self.all() & !op.missed, 1 << op.leader);
            let only_if = |is_so: bool, servers: u8| if is_so { servers } else { 0 };
            let has_run = op.value.is_some() && op.source == 0;
            let is_reserved =
                op.claimed == self.all() && op.waited | state.pending == 0 && !op.has_outdated_reads;
            let next = match op.step {
                // It begins again. The router keeps some of its leases meanwhile, which only rules schedules out.
                Step::Reserve if !is_reserved => {
                    for turn in &mut state.turns {
                        turn.take_if(|owner| *owner == number as u8);
                    }
                    state.ops[number] = Op {
                        has_begun: true,
                        ..Op::default()
                    };
                    (Step::Unreserve, op.claimed)
                }
                Step::Unreserve => {
                    state.ops[number] = Op::default();
                    return;
                }
                Step::Take | Step::Reserve | Step::ReadAgain => self.decide(state, number),
                Step::Claim => (Step::Announce, only_if(self.has(Rule::AnnounceFirst), op.missed)),
                Step::Announce if kind == Kind::Delete => {
                    self.take_effect(state, None);
                    let is_answered = self.takes(Shortcut::DeleteAnswersEarly) && op.missed == 0;
                    state.replaced |= only_if(is_answered, op.knew);
                    (
                        Step::AnnounceAgain,
                        only_if(op.missed.count_ones() > 1, op.missed),
                    )
                }
                Step::Announce => (Step::Run, leader | only_if(op.is_at_once, reached)),
                Step::Run => (Step::ReadResult, only_if(kind == Kind::Change && has_run, leader)),
                Step::ReadResult => {
                    let is_needed = self.has(Rule::AnnounceAgain) || op.missed & leader != 0;
                    (Step::AnnounceAgain, only_if(is_needed, op.missed))
                }
                Step::AnnounceAgain => (
                    Step::Store,
                    only_if(!op.is_at_once, reached & (op.claimed | !leader)),
                ),
                Step::Store => (Step::Release, reached),
                Step::Release if kind == Kind::Delete && op.missed != 0 && !self.has(Rule::DeleteOnce) => {
                    (Step::Clean, reached)
                }
                Step::Release => {
                    let has_written = op.claimed != 0 || op.value.is_some();
                    let disturbed = op.foreign | only_if(op.has_lost_turn && has_written, reached & !leader);
                    let disturbed = disturbed | only_if(op.has_lost_turn, op.refused);
                    (
                        Step::Clean,
                        only_if(self.has(Rule::DeleteWhereDisturbed), disturbed),
                    )
                }
                _ => {
                    // A copy may then have come from a missed server, so the client gets an error.
                    let has_failed = op.has_lost_turn && op.missed != 0;
                    let is_done = (op.value.is_some() || kind == Kind::Delete) && !has_failed;
                    state.replaced |= only_if(is_done, op.knew);
                    state.ops[number] = Op::default();
                    (Step::Ended, 0)
                }
            };
            let op = &mut state.ops[number];
            (op.step, op.todo) = next;
            // States that differ only in what no later step reads count as one.
            op.asked = 0;
            if !op.step.is_survey() && (op.step != Step::Claim || kind != Kind::Change) {
                let has_base =
                    kind == Kind::Change && !matches!(op.step, Step::Store | Step::Release | Step::Clean);
                let base = |server| has_base && server == usize::from(op.leader);
                op.seen = std::array::from_fn(|server| {
                    if base(server) {
                        op.seen[server]
                    } else {
                        Item::Nothing
                    }
                });
                (op.waited, op.has_outdated_reads) = (0, false);
                op.trusted &= only_if(has_base, op.trusted);
            }
        }
    }

    fn write(&self, state: &State, number: usize, found: &mut Vec<(Event, State)>) {
        let mut begun = state.clone();
        if !state.ops[number].has_begun {
            begun.ops[number] = Op {
                has_begun: true,
                todo: self.all(),
                leader: self.unreachable_for(number),
                knew: if self.weather == Weather::Storm {
                    state.known
                } else {
                    0
                },
                ..Op::default()
            };
            if self.mix[number] == Kind::Add {
                let mut reserving = begun.clone();
                reserving.ops[number].step = Step::Reserve;
                self.go_on(&reserving, number, found);
            }
            if self.mix[number] == Kind::Set {
                let mut contested = begun.clone();
                contested.ops[number].waited = self.all();
                found.push(((Some(number), Step::Take, "expects rivals", 0), contested));
            }
        }
        self.go_on(&begun, number, found);
    }

    fn go_on(&self, begun: &State, number: usize, found: &mut Vec<(Event, State)>) {
        let op = begun.ops[number];
        let is_hasty = (0..self.servers).any(|server| self.hides_early(number, &op, server));
        for server in members(op.todo) {
            let mut after = begun.clone();
            let what = match self.write_at(&mut after, number, server) {
                Some(what) => what,
                // The claim of a set follows its request for the turn, whatever the answer is.
                None if is_hasty && op.waited >> server & 1 == 0 => {
                    after = begun.clone();
                    after.ops[number].waited |= 1 << server;
                    self.read(&mut after, number, server);
                    if self.hides_early(number, &op, server) {
                        after.items[server] = Item::Claim(number as u8);
                    }
                    // It keeps only the turns before the one that it waits for.
                    for later in server..self.servers {
                        if after.turns[later]
                            .take_if(|owner| *owner == number as u8)
                            .is_some()
                        {
                            after.ops[number].todo |= 1 << later;
                            after.ops[number].waited |= 1 << later;
                        }
                    }
                    "must wait"
                }
                None => continue,
            };
            self.advance(&mut after, number);
            found.push(((Some(number), op.step, what, server), after));
        }
    }

    /// A copy claims a missing key, makes sure that no write has its turn, reads another server, and stores.
    fn copy(&self, state: &State, number: usize, found: &mut Vec<(Event, State)>) {
        let (op, claim) = (state.ops[number], Item::Claim(number as u8));
        let (target, source) = (usize::from(op.leader), usize::from(op.source));
        for server in members(self.all() & !state.dead & !self.unreachable_for(number)) {
            let mut after = state.clone();
            let then = &mut after.ops[number];
            let is_busy = state.turns[server].is_some();
            then.step = match op.step {
                Step::Take if state.items[server] == Item::Nothing => {
                    (then.leader, after.items[server]) = (server as u8, claim);
                    Step::CopyAskTarget
                }
                Step::CopyAskTarget if server == target && is_busy => Step::CopyStore,
                Step::CopyAskTarget if server == target => Step::CopyAskSource,
                Step::CopyAskSource if server != target && state.pending >> server & 1 == 0 => {
                    then.source = server as u8;
                    match is_busy && self.has(Rule::CopyAsksSource) {
                        true => Step::CopyStore,
                        false => Step::CopyRead,
                    }
                }
                Step::CopyRead if server == source => {
                    if let Item::Value(value) = state.items[server] {
                        then.value = Some(value);
                    }
                    Step::CopyStore
                }
                Step::CopyStore if server == target => {
                    if state.items[server] == claim {
                        after.items[server] = op.value.map_or(Item::Nothing, Item::Value);
                    }
                    *then = Op::default();
                    Step::Ended
                }
                _ => continue,
            };
            found.push(((Some(number), op.step, "", server), after));
        }
    }

    fn faults(&self, state: &State, found: &mut Vec<(Event, State)>) {
        if self.weather == Weather::Crash && state.ops[0] != Op::default() && state.ops[0].step != Step::Ended
        {
            let mut after = state.clone();
            (after.ops[0], after.has_crashed) = (Op::default(), true);
            after.ops[0].step = Step::Ended;
            found.push(((None, Step::Ended, "the router dies", 0), after));
        }
        for server in members(self.all() & !state.dead) {
            let mut happen = |what, change: &dyn Fn(&mut State)| {
                let mut after = state.clone();
                change(&mut after);
                found.push(((None, Step::Ended, what, server), after));
            };
            let is_evicted = match state.items[server] {
                Item::Nothing => false,
                Item::Claim(owner) => self.weather == Weather::Storm || state.has_crashed && owner == 0,
                Item::Value(_) => matches!(self.weather, Weather::Evictions | Weather::Storm),
            };
            if is_evicted {
                happen("the item is evicted", &|state| {
                    state.items[server] = Item::Nothing
                });
            }
            if state.turns[server]
                .is_some_and(|owner| self.weather == Weather::Storm || state.has_crashed && owner == 0)
            {
                happen("the turn expires", &|state| state.turns[server] = None);
            }
            if self.weather == Weather::Death && server == 0 {
                happen("the server dies", &|state| state.dead = 1);
            }
            if state.pending >> server & 1 != 0 {
                happen("the pending delete is applied", &|state| {
                    state.items[server] = Item::Nothing;
                    state.set_pending(state.pending & !(1 << server));
                });
            }
        }
    }

    /// All that may happen next, and what it is called.
    fn successors(&self, state: &State, found: &mut Vec<(Event, State)>) {
        self.faults(state, found);
        for (number, kind) in self.mix.iter().enumerate() {
            match kind {
                _ if state.ops[number].step == Step::Ended => {}
                Kind::Copy => self.copy(state, number, found),
                _ => self.write(state, number, found),
            }
        }
    }

    /// What is wrong with a state.
    fn judge(&self, state: &State) -> Option<&'static str> {
        let held = state.readable_values();
        let has_ended = state.ops[..self.mix.len()]
            .iter()
            .all(|op| op.step == Step::Ended);
        // A delete whose router has died may count as done at any later time.
        let may_be_deleted = state.has_crashed && self.mix[0] == Kind::Delete;
        let may_lose = matches!(self.weather, Weather::Evictions | Weather::Storm) || may_be_deleted;
        let wrongs = [
            ("STALE", held & state.replaced != 0),
            ("SPLIT", has_ended && held.count_ones() > 1),
            ("TWICE", state.is_given_twice),
            ("WRONG", state.is_misreported),
            (
                "LOST",
                has_ended && held == 0 && state.current.is_some() && !may_lose,
            ),
        ];
        wrongs.into_iter().find_map(|(name, is_so)| is_so.then_some(name))
    }

    /// How many states there are, and the first thing that is wrong with the shortest way there.
    fn explore(&self) -> (usize, Option<(&'static str, Vec<String>)>) {
        let first = State {
            items: std::array::from_fn(|server| match server < self.servers {
                true => self.first.map_or(Item::Nothing, Item::Value),
                false => Item::Nothing,
            }),
            turns: [None; SERVERS_MAX],
            ops: [Op::default(); OPS_MAX],
            pending: 0,
            dead: 0,
            known: 1,
            replaced: 0,
            current: self.first,
            is_given_twice: false,
            is_misreported: false,
            has_crashed: false,
        };
        let hasher = BuildHasherDefault::<Fingerprint>::default();
        let (mut seen, mut found) = (HashSet::with_hasher(hasher.clone()), Vec::new());
        seen.insert(hasher.hash_one(&first));
        // For each state in the order of the search: the one before it, and the event between them.
        let mut ways: Vec<Option<(usize, Event)>> = vec![None];
        let mut queue = VecDeque::from([(0, first)]);
        while let Some((number, state)) = queue.pop_front() {
            if let Some(wrong) = self.judge(&state) {
                let way = std::iter::successors(ways[number], |(before, _)| ways[*before]);
                let mut story = Vec::from_iter(way.map(|(_, event)| self.tell(event)));
                story.push(format!(
                    "{:?}, {:?}, first value {:?}",
                    self.weather, self.mix, self.first
                ));
                story.reverse();
                return (seen.len(), Some((wrong, story)));
            }
            self.successors(&state, &mut found);
            for (event, mut after) in found.drain(..) {
                if self.weather == Weather::Storm {
                    after.known |= after.readable_values();
                }
                if seen.insert(hasher.hash_one(&after)) {
                    queue.push_back((ways.len(), after));
                    ways.push(Some((number, event)));
                }
            }
        }
        (seen.len(), None)
    }

    fn tell(&self, (number, step, what, server): Event) -> String {
        match number {
            Some(number) => format!("{number} {:?}: {step:?} at {server} {what}", self.mix[number]),
            None => format!("{what} at {server}"),
        }
    }
}

/// Every choice of up to `most` operations. Only the place of the first one matters.
fn mixes(most: usize) -> Vec<Vec<Kind>> {
    const KINDS: [Kind; 5] = [Kind::Set, Kind::Delete, Kind::Add, Kind::Change, Kind::Copy];
    let mut all = Vec::from_iter(KINDS.map(|kind| (0, vec![kind])));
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
    let (mixes, servers) = (
        mixes(number("--ops", OPS_MAX).min(OPS_MAX)),
        number("--servers", 2),
    );
    assert!((2..=SERVERS_MAX).contains(&servers), "--servers is 2 or 3");
    let weathers = [
        Weather::Calm,
        Weather::Evictions,
        Weather::Partition,
        Weather::Death,
        Weather::Crash,
        Weather::Storm,
    ];
    let mut failed = false;
    let rules = [
        Rule::TakeTurns,
        Rule::ClaimFirst,
        Rule::AnnounceFirst,
        Rule::AnnounceAgain,
        Rule::DeleteOnce,
        Rule::YieldToClaims,
        Rule::FinishAtFollowers,
        Rule::DeleteWhereDisturbed,
        Rule::CopyAsksSource,
    ];
    let shortcuts = [
        Shortcut::DeleteHidesEarly,
        Shortcut::DeleteHidesEarlyAndRereads,
        Shortcut::DeleteAnswersEarly,
        Shortcut::AddStoresAtOnce,
        Shortcut::SetStoresAtOnce,
    ];
    let mut designs = vec![("all rules".to_owned(), None, None)];
    designs.extend(rules.map(|rule| (format!("without {rule:?}"), Some(rule), None)));
    designs.extend(shortcuts.map(|shortcut| (format!("with {shortcut:?}"), None, Some(shortcut))));
    for (name, without, shortcut) in designs {
        let mut states = 0;
        let runs = mixes
            .iter()
            .flat_map(|mix| weathers.map(|weather| (mix, weather)));
        let mut runs = runs.flat_map(|run| [(run, Some(0)), (run, None)]);
        let wrong = runs.find_map(|((mix, weather), first)| {
            // Three writes in a storm have too many states.
            let writes = mix.iter().filter(|kind| **kind != Kind::Copy).count();
            let is_ordered = mix.is_sorted_by_key(|kind| *kind as u8);
            match weather {
                Weather::Storm if writes > 2 => return None,
                Weather::Calm | Weather::Evictions | Weather::Death if !is_ordered => return None,
                // Only an add needs a missing key at the start, and evictions lead there anyway.
                Weather::Evictions | Weather::Storm if first.is_none() => return None,
                _ if first.is_none() && !mix.contains(&Kind::Add) => return None,
                _ => {}
            }
            let design = Design {
                servers,
                weather,
                without,
                shortcut,
                mix,
                first,
            };
            let (more, wrong) = design.explore();
            states += more;
            wrong
        });
        let outcome = wrong.as_ref().map_or("holds", |(wrong, _)| wrong);
        let is_expected = wrong.is_some() == (without.is_some() || shortcut.is_some());
        failed |= !is_expected;
        println!(
            "{name:<32} {outcome:<6} {states:>9} states{}",
            if is_expected { "" } else { "  NOT AS EXPECTED" }
        );
        if let Some((_, story)) = wrong.filter(|_| args.contains(&"--trace".to_owned())) {
            story.iter().for_each(|event| println!("    {event}"));
        }
    }
    std::process::exit(i32::from(failed));
}
