//! Executable specification of how routers agree: every schedule of a small cluster is explored.
//!
//! One key, two cache servers (0 and 1), two routers, one coordination store, one or two drivers. The key's owner changes from
//! server 0 to server 1 (and back, with `--changes 2`). Messages take any time. Faults are drawn from a budget.
//!
//! ```text
//! rustc -O --edition 2021 coordination.rs && ./coordination      all designs, all mixes of 3 operations
//!     --ops 2 | 4          mixes of up to so many operations
//!     --all                of 3 also where two faults make that tens of millions of states (long)
//!     --changes 2          the key moves, and moves back
//!     --only TEXT          designs whose name contains TEXT
//!     --threads 1          instead of one per core
//!     --trace              also the shortest schedule that breaks a design
//! ```
//! What must hold (STALE): a get never returns a value although a later write had been acknowledged before the get began.
//! With `--on-partition serve` this is demanded only while no router is astray, that is: expelled from the store and not yet
//! back. What it left behind must not be visible after it has returned.
//!
//! The rules, by the names they have below:
//! - *hear*: a router takes the published phase and the marks into use for requests that begin from now on
//! - *confirm*: it says so in the store, once all its requests that began in an earlier phase have ended
//! - *decide*, *publish*: a driver sees that every registered router has confirmed the published phase, and that the server
//!   which gains the key is clean; then it publishes the next one by compare-and-swap on the record it has seen
//! - *expel*: a router that cannot reach the store loses its place, after its own clock has told it that it will
//! - *return*: it registers first, then reads the ring, has the keys deleted that moved meanwhile, then serves
//! - *mark*: a write that cannot reach a server leaves a mark in the store, and goes on when every registered router has heard
//!   of it; nobody reads a marked server; whose invalidation it is deletes the key there and takes the mark away
//!
//! `docs/how-it-works/moving-keys.md` describes what a get, set and delete do in each phase.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::Mutex;

/// How far a change is: the low two bits of an [`Epoch`].
const STEADY: u8 = 0;
const FENCE: u8 = 1;
const PULL: u8 = 2;
const SETTLE: u8 = 3;
const PHASES: [&str; 4] = ["steady", "fence", "pull", "settle"];

/// A published phase: its number, which only grows; whether the change is being taken back; the owner before the change; the phase.
type Epoch = u8;
const BACK: u8 = 8;

fn epoch(number: u8, back: bool, old: usize, phase: u8) -> Epoch {
    number << 4 | u8::from(back) * BACK | (old as u8) << 2 | phase
}

fn number(epoch: Epoch) -> u8 {
    epoch >> 4
}

fn name(epoch: Epoch) -> String {
    let back = if epoch & BACK == 0 { "" } else { " (taken back)" };
    format!("{}{back} {}", PHASES[usize::from(epoch & 3)], number(epoch))
}

/// What may follow a published phase: the next one, and what an operator or a fence that takes too long can bring about.
fn following(at: Epoch, design: &Design) -> Vec<Epoch> {
    let (phase, old, new) = roles(at);
    let next = number(at) + 1;
    let mut after = match phase {
        STEADY => vec![epoch(next, false, old, FENCE)],
        FENCE if at & BACK != 0 => vec![epoch(next, false, old, STEADY)],
        FENCE if design.change == Change::Cold => vec![],
        FENCE => vec![epoch(next, false, old, PULL)],
        PULL => vec![epoch(next, false, old, SETTLE)],
        _ => vec![epoch(next, false, new, STEADY)],
    };
    match (design.change, phase) {
        // Epochs count as if there had been a `pull`, so that they say how far a router has fallen behind.
        (Change::Cold, FENCE) => after.push(epoch(next + 1, false, old, SETTLE)),
        (Change::TakenBack, FENCE) if at & BACK == 0 => after.push(epoch(next, false, old, STEADY)),
        (Change::TakenBack, PULL) => after.push(epoch(next, true, old, FENCE)),
        _ => {}
    }
    after
}

/// What a server holds: nothing, a value, or the lease of an operation.
type Item = u8;
const NOTHING: Item = 0;
const JUNK: Item = 1;
const FIRST: Item = 2; // the value at the beginning; operation i sets FIRST + 1 + i
const LEASE: Item = 16; // + operation

/// Marks and values are sets of small numbers.
type Set = u16;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Kind {
    Get,
    Set,
    Delete,
}
use Kind::{Delete, Get};

#[derive(Clone, Copy, PartialEq)]
enum Partition {
    Serve,
    Miss,
}

#[derive(Clone, Copy, PartialEq)]
enum Mark {
    Barrier,
    /// Nobody is waited for.
    AtOnce,
    /// Marks die with their router's session.
    Session,
}

/// What is wanted of a change.
#[derive(Clone, Copy, PartialEq)]
enum Change {
    /// The key's value is copied.
    Warm,
    /// It is not: `pull` is left out, and `settle` begins when all have heard of `fence`, whatever is still under way.
    Cold,
    /// The same, but `steady` begins in that way, too.
    Hasty,
    /// It may be taken back as long as no router has left `pull`.
    TakenBack,
}

#[derive(Clone, Copy)]
struct Design {
    name: &'static str,
    /// What is expected.
    holds: bool,
    change: Change,
    /// What a router does that can reach servers but not the store.
    on_partition: Partition,
    /// How often router 0 loses the store; router 0 loses a server; a server is lost to all and keeps its content; router 0 is killed.
    faults: [u8; 4],
    drivers: usize,
    /// Mixes of so many operations at most, but with `--all`.
    most: usize,
    // What can be left out, to see why it is there:
    /// Drivers publish by compare-and-swap.
    cas: bool,
    /// A router stops before the store lets its session expire.
    own_clock: bool,
    /// Who returns has the keys deleted that moved meanwhile, whether it wrote them or not.
    forgets: bool,
    register_first: bool,
    /// A router is removed only by a compare-and-swap on what was read before its session was seen gone.
    careful_expel: bool,
    /// A server is cleaned before it gains keys.
    clean: bool,
    mark: Mark,
}

const PROPOSED: Design = Design {
    name: "",
    holds: true,
    change: Change::Warm,
    on_partition: Partition::Miss,
    faults: [0; 4],
    drivers: 1,
    most: 4,
    cas: true,
    own_clock: true,
    forgets: true,
    register_first: true,
    careful_expel: true,
    clean: true,
    mark: Mark::Barrier,
};

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Router {
    phase: Epoch,
    confirmed: Option<Epoch>,
    heard: Set,
    /// Reaches the store; has a session by its own clock; is registered in the store.
    linked: bool,
    session: bool,
    member: bool,
    /// Has to have the key deleted before it serves again.
    forgets: bool,
    life: Life,
    /// A driver has seen its session gone (only without `careful_expel`).
    noted: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Life {
    Serves,
    /// On its way back: not registered yet (only without `register_first`), deletes at one server, at the other.
    Late,
    First,
    Second,
    Dead,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Op {
    at: At,
    phase: Epoch,
    step: u8,
    memory: Item,
    marked: bool,
    /// A get: values overwritten before it began. A write: values acknowledged before it began.
    knew: Set,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum At {
    Idle,
    Run,
    Done,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    published: Epoch,
    routers: [Router; 2],
    servers: [Item; 2],
    ops: [Op; 4],
    /// The phase each driver has decided to leave, and for which one.
    drivers: [Option<(Epoch, Epoch)>; 2],
    unclean: [bool; 2],
    marks: Set,
    /// By router and server.
    reach: [[bool; 2]; 2],
    faults: [u8; 4],
    overwritten: Set,
    acknowledged: Set,
}

/// Phase, old owner, new owner.
fn roles(epoch: Epoch) -> (u8, usize, usize) {
    let old = usize::from(epoch >> 2 & 1);
    (epoch & 3, old, 1 - old)
}

/// A mark says for which server a delete is pending, and at whom: of operation `id` (0 to 3), or of the return of router `id - 4`.
fn mark(server: usize, id: usize) -> Set {
    1 << (server * 6 + id)
}

fn marks_of(server: usize) -> Set {
    0b11_1111 << (server * 6)
}

type Workload = [(usize, Kind)];

fn marks_by(router: usize, workload: &Workload) -> Set {
    let ids = workload.iter().enumerate().filter(|(_, w)| w.0 == router).map(|(i, _)| i).chain([4 + router]);
    ids.map(|id| mark(0, id) | mark(1, id)).fold(0, |all, one| all | one)
}

/// What a write does, server by server: the old owner first.
fn program(kind: Kind, phase: Epoch, value: Item) -> ([(usize, Item); 2], usize) {
    let item = if kind == Delete { NOTHING } else { value };
    match roles(phase) {
        (STEADY, old, _) => ([(old, item); 2], 1),
        (FENCE, old, new) => ([(old, NOTHING), (new, NOTHING)], 2),
        (_, old, new) => ([(old, NOTHING), (new, item)], 2),
    }
}

struct Stale(String);

/// Calls `next` with all that can happen, and the state after it.
fn successors(s: &State, design: &Design, workload: &Workload, last: u8, tell: bool, next: &mut dyn FnMut(String, State)) -> Result<(), Stale> {
    macro_rules! go { ($after:expr, $($line:tt)*) => { next(if tell { format!($($line)*) } else { String::new() }, $after) } }
    macro_rules! with { ($base:expr, $($($field:ident)? $([$index:expr])* $(.$sub:ident)* = $value:expr),*) => {{
        #[allow(unused_mut)] let mut after: State = $base; $(after.$($field)? $([$index])* $(.$sub)* = $value;)* after }} }
    let all_heard = |marks: Set| s.routers.iter().all(|r| !r.member || r.heard & marks == marks);
    let astray = s.routers.iter().any(|r| r.life != Life::Dead && (!r.member || r.life != Life::Serves));
    let serve = design.on_partition == Partition::Serve;

    for (i, r) in s.routers.iter().enumerate() {
        let running = || workload.iter().zip(&s.ops).filter(|(w, op)| w.0 == i && op.at == At::Run);
        let copying = || running().any(|(w, op)| w.1 == Get && op.step > 0);
        let active = r.life == Life::Serves && r.linked && r.member;
        if active && (r.phase != s.published || r.heard != s.marks) {
            go!(with!(*s, routers[i].phase = s.published, routers[i].heard = s.marks), "router {i} hears: {}, marks {:b}", name(s.published), s.marks);
        }
        if active && r.confirmed != Some(r.phase) && running().all(|(_, op)| op.phase == r.phase) {
            go!(with!(*s, routers[i].confirmed = Some(r.phase)), "router {i} confirms {}", name(r.phase));
        }
        // The store is lost, and found again.
        if i == 0 && r.linked && r.life == Life::Serves && s.faults[0] > 0 {
            go!(with!(*s, routers[i].linked = false, faults[0] = s.faults[0] - 1), "router {i} loses the store");
        }
        if !r.linked && r.life == Life::Serves {
            if r.session {
                go!(with!(*s, routers[i].session = false), "router {i}: its session is over by its own clock");
            }
            let busy = if serve { copying() } else { running().count() > 0 };
            if r.member && (!design.own_clock || !r.session && !busy) {
                go!(with!(*s, routers[i].member = false, routers[i].session = r.session && !design.own_clock, unclean = if serve { [true; 2] } else { s.unclean }), "router {i} is expelled");
            }
            if r.member {
                go!(with!(*s, routers[i].linked = true, routers[i].session = true), "router {i} finds the store in time");
            } else if running().count() == 0 {
                let back = Router {
                    linked: true,
                    session: true,
                    member: design.register_first,
                    confirmed: None,
                    phase: s.published,
                    heard: s.marks,
                    life: if design.register_first { Life::First } else { Life::Late },
                    // Nothing to delete if the ring has moved by one phase at most: after an outage of the store, for one.
                    forgets: design.forgets && r.confirmed.is_none_or(|confirmed| number(s.published) > number(confirmed) + 1),
                    ..*r
                };
                go!(with!(*s, routers[i] = back), "router {i} finds the store, and that it was expelled; reads the ring");
            }
        }
        match r.life {
            Life::Late => go!(with!(*s, routers[i].member = true, routers[i].life = Life::First), "router {i} registers late"),
            Life::First | Life::Second if !r.forgets => go!(with!(*s, routers[i].life = Life::Serves), "router {i} serves again"),
            Life::First | Life::Second => {
                let (phase, old, new) = roles(r.phase);
                // In `steady` the former owner is the one that does not own the key now.
                let former = if phase == STEADY { new } else { old };
                let server = if r.life == Life::First { former } else { 1 - former };
                let further = if r.life == Life::First { Router { life: Life::Second, ..*r } } else { Router { forgets: false, ..*r } };
                let own = mark(server, 4 + i);
                if s.reach[i][server] {
                    go!(with!(*s, servers[server] = NOTHING, routers[i] = further), "router {i} deletes the key at server {server}");
                } else if s.marks & own == 0 {
                    go!(with!(*s, marks = s.marks | own, routers[i].heard = r.heard | own), "router {i} marks server {server}, where it cannot delete the key");
                } else if all_heard(own) {
                    go!(with!(*s, routers[i] = further), "router {i}: all know that it has marked server {server}");
                }
            }
            Life::Serves | Life::Dead => {}
        }
        // It is killed.
        if i == 0 && r.life == Life::Serves && s.faults[3] > 0 {
            let mut after = with!(*s, routers[i].life = Life::Dead, routers[i].linked = false, routers[i].session = false, faults[3] = s.faults[3] - 1);
            for (op, w) in after.ops.iter_mut().zip(workload) {
                if w.0 == i {
                    *op = Op { at: At::Done, ..NO_OP };
                }
            }
            go!(after, "router {i} is killed");
        }
        if r.life == Life::Dead && r.member {
            let left = if design.mark == Mark::Session { s.marks & !marks_by(i, workload) } else { s.marks };
            go!(with!(*s, routers[i].member = false, marks = left), "router {i} is expelled, being dead");
        }
        if !design.careful_expel {
            if !r.noted && !r.member {
                go!(with!(*s, routers[i].noted = true), "a driver notes that router {i} is gone");
            }
            if r.noted && r.member {
                go!(with!(*s, routers[i].member = false, routers[i].noted = false), "a driver removes router {i}, which is back");
            }
        }
        // Pending invalidations are replayed: one's own, and by emptying the server those of routers that are gone.
        for server in [0, 1] {
            if !active || !s.reach[i][server] {
                continue;
            }
            let gone = (0..2).filter(|q| !s.routers[*q].member).map(|q| marks_by(q, workload)).fold(0, |all, one| all | one);
            for (whose, line) in [(marks_by(i, workload), "replays what is pending for"), (gone, "empties, for a router that is gone,")] {
                if s.marks & marks_of(server) & whose != 0 {
                    go!(with!(*s, servers[server] = NOTHING, marks = s.marks & !(marks_of(server) & whose)), "router {i} {line} server {server}");
                }
            }
        }
    }

    // Drivers.
    let (phase, _, new) = roles(s.published);
    for d in 0..design.drivers {
        match s.drivers[d] {
            None => {
                let confirmed = s.routers.iter().all(|r| !r.member || r.confirmed == Some(s.published));
                let heard = s.routers.iter().all(|r| !r.member || r.phase == s.published);
                for next in following(s.published, design) {
                    let ready = match (design.change, phase) {
                        (Change::Cold | Change::Hasty, FENCE) | (Change::Hasty, SETTLE) => heard,
                        // Taking a change back from `fence` waits for nobody, as it is done when somebody does not confirm.
                        (Change::TakenBack, FENCE) if roles(next).0 == STEADY && s.published & BACK == 0 => true,
                        // Nor does it from `pull`.
                        (Change::TakenBack, PULL) if roles(next).0 == FENCE => true,
                        _ => confirmed,
                    };
                    if (phase != STEADY || number(s.published) < last) && ready && (phase != STEADY || !design.clean || !s.unclean[new]) {
                        go!(with!(*s, drivers[d] = Some((s.published, next))), "driver {d} decides to leave {}", name(s.published));
                    }
                }
            }
            Some((decided, next)) if decided == s.published || !design.cas => {
                let ((from, old, new), to) = (roles(decided), roles(next));
                let mut after = with!(*s, drivers[d] = None, published = next);
                if to.0 == STEADY && from != STEADY {
                    // Who gave keys away may have old values of them; so may who was to get them, from `pull` on.
                    after.unclean[if to.1 == old { new } else { old }] |= from == SETTLE || decided & BACK != 0;
                }
                go!(after, "driver {d} publishes {}", name(next));
            }
            Some(_) => go!(with!(*s, drivers[d] = None), "driver {d} is refused"),
        }
    }
    if phase == STEADY && s.unclean[new] {
        go!(with!(*s, servers[new] = NOTHING, unclean[new] = false), "server {new} is cleaned");
    }

    // Servers are lost and found.
    for server in [0, 1] {
        if s.faults[1] > 0 && s.reach[0][server] {
            go!(with!(*s, reach[0][server] = false, faults[1] = s.faults[1] - 1), "router 0 loses server {server}");
        }
        if s.faults[2] > 0 && s.reach[0][server] && s.reach[1][server] {
            go!(with!(*s, reach[0][server] = false, reach[1][server] = false, faults[2] = s.faults[2] - 1), "server {server} is gone");
        }
        if !s.reach[0][server] {
            go!(with!(*s, reach[0][server] = true, reach[1][server] = true), "server {server} is back, with what it had");
        }
    }

    // Operations.
    for (i, &(at, kind)) in workload.iter().enumerate() {
        let (op, r) = (s.ops[i], s.routers[at]);
        let value = FIRST + 1 + i as Item;
        let done = Op { at: At::Done, ..NO_OP };
        let stopped = !r.session && !serve && design.own_clock;
        if op.at == At::Idle && r.life == Life::Serves && !stopped {
            let judged = !astray || !serve;
            let knew = if kind != Get { s.acknowledged } else if judged { s.overwritten } else { 0 };
            go!(with!(*s, ops[i] = Op { at: At::Run, phase: r.phase, knew, ..NO_OP }), "{kind:?} {i} by router {at} begins in {}", name(r.phase));
        }
        if op.at != At::Run {
            continue;
        }
        if stopped {
            go!(with!(*s, ops[i] = done), "{kind:?} {i} is cut off");
            continue;
        }
        if kind != Get {
            let (steps, count) = program(kind, op.phase, value);
            let (server, item) = steps[usize::from(op.step)];
            let own = mark(server, i);
            let mut after = *s;
            if op.marked {
                if !r.linked {
                    go!(with!(*s, ops[i] = done), "{kind:?} {i} fails: cannot tell others of its mark");
                    continue;
                }
                if s.marks & own != 0 && !all_heard(own) && design.mark != Mark::AtOnce {
                    continue;
                }
            } else if s.reach[at][server] {
                after.servers[server] = item;
            } else if r.linked && r.member {
                go!(with!(*s, marks = s.marks | own, ops[i].marked = true, routers[at].heard = r.heard | own), "{kind:?} {i}: marks server {server}");
                continue;
            } else {
                go!(with!(*s, ops[i] = done), "{kind:?} {i} fails: no server {server}, no store");
                continue;
            }
            if usize::from(op.step) + 1 < count {
                after.ops[i] = Op { step: op.step + 1, marked: false, ..op };
                go!(after, "{kind:?} {i}: server {server} done");
            } else {
                after.ops[i] = done;
                after.overwritten |= op.knew;
                after.acknowledged |= if kind == Delete { 0 } else { 1 << value };
                go!(after, "{kind:?} {i}: server {server} done, acknowledged");
            }
            continue;
        }

        let (phase, old, new) = roles(op.phase);
        let readable = |server: usize| s.reach[at][server] && r.heard & marks_of(server) == 0;
        let ask = |server: usize| if readable(server) && s.servers[server] < LEASE { s.servers[server] } else { NOTHING };
        let judge = |server: usize| {
            let got = ask(server);
            if got != NOTHING && op.knew >> got & 1 == 1 {
                return Err(Stale(format!("Get {i} by router {at} asks server {server} and answers value {got}: STALE")));
            }
            Ok(got)
        };
        let owner = if phase <= FENCE { old } else { new };
        if phase != 2 {
            let got = judge(owner)?;
            go!(with!(*s, ops[i] = done), "Get {i}: server {owner} answers {got}");
        } else if op.step == 0 && ask(new) != NOTHING {
            let got = judge(new)?;
            go!(with!(*s, ops[i] = done), "Get {i}: server {new} answers {got}");
        } else if op.step == 0 && readable(new) && s.servers[new] == NOTHING && r.session {
            go!(with!(*s, servers[new] = LEASE + i as Item, ops[i].step = 1), "Get {i}: server {new} has nothing, lease taken");
        } else if op.step == 0 {
            go!(with!(*s, ops[i].step = 2), "Get {i}: nothing from server {new}, no lease");
        } else if op.step == 3 {
            let mine = s.servers[new] == LEASE + i as Item && s.reach[at][new];
            let after = with!(*s, ops[i] = done);
            go!(if mine { with!(after, servers[new] = op.memory) } else { after }, "Get {i}: copy {}", if mine { "stored" } else { "refused" });
            if !r.session {
                go!(after, "Get {i}: copy given up");
            }
        } else {
            let got = judge(old)?;
            let then = if op.step == 1 { Op { step: 3, memory: got, knew: 0, ..op } } else { done };
            go!(with!(*s, ops[i] = then), "Get {i}: server {old} answers {got}");
        }
    }
    Ok(())
}

const NO_OP: Op = Op { at: At::Idle, phase: 0, step: 0, memory: NOTHING, marked: false, knew: 0 };

/// States are many and small: a fast hash is most of the speed.
#[derive(Default)]
struct Fast(u64);

impl Hasher for Fast {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }
    fn write_u8(&mut self, n: u8) {
        self.write_u64(u64::from(n));
    }
    fn write_u64(&mut self, n: u64) {
        self.0 = (self.0.rotate_left(5) ^ n).wrapping_mul(0x517c_c1b7_2722_0a95);
    }
    fn finish(&self) -> u64 {
        self.0 ^ self.0 >> 32
    }
}

/// How many states there are, and the shortest schedule that ends with something stale.
fn explore(design: &Design, workload: &Workload, changes: u8) -> (usize, Option<Vec<String>>) {
    let router = Router { phase: 0, confirmed: Some(0), heard: 0, linked: true, session: true, member: true, forgets: false, life: Life::Serves, noted: false };
    let start = State {
        published: 0,
        routers: [router; 2],
        servers: [FIRST, JUNK],
        ops: [NO_OP; 4],
        drivers: [None; 2],
        unclean: [false, true],
        marks: 0,
        reach: [[true; 2]; 2],
        faults: design.faults,
        overwritten: 1 << JUNK,
        acknowledged: 1 << FIRST,
    };
    let mut states = vec![(start, 0_usize)];
    let mut seen: HashMap<State, (), BuildHasherDefault<Fast>> = HashMap::default();
    seen.insert(start, ());
    let mut at = 0;
    while at < states.len() {
        let state = states[at].0;
        // Nobody is left to see anything stale?
        if workload.iter().zip(&state.ops).any(|(w, op)| w.1 == Get && op.at != At::Done) {
            let found = successors(&state, design, workload, 4 * (changes - 1) + 1, false, &mut |_, after| {
                if seen.insert(after, ()).is_none() {
                    states.push((after, at));
                }
            });
            if let Err(Stale(line)) = found {
                let mut lines = vec![line];
                let mut here = at;
                while here != 0 {
                    let (target, parent) = states[here];
                    let mut how = String::new();
                    let _ = successors(&states[parent].0, design, workload, 4 * (changes - 1) + 1, true, &mut |line, after| {
                        if after == target {
                            how = line;
                        }
                    });
                    lines.push(how);
                    here = parent;
                }
                lines.reverse();
                return (states.len(), Some(lines));
            }
        }
        at += 1;
    }
    (states.len(), None)
}

/// Every mix of operations over two routers that has something to read and something to write.
fn workloads(size: usize) -> Vec<Vec<(usize, Kind)>> {
    let kinds: Vec<(usize, Kind)> = [0, 1].into_iter().flat_map(|r| [(r, Get), (r, Kind::Set), (r, Delete)]).collect();
    let mut all: Vec<Vec<usize>> = vec![vec![]];
    for _ in 0..size {
        all = all.iter().flat_map(|mix| (mix.last().copied().unwrap_or(0)..kinds.len()).map(|k| [&mix[..], &[k]].concat())).collect();
    }
    let mixes = all.into_iter().map(|mix| mix.into_iter().map(|k| kinds[k]).collect::<Vec<_>>());
    mixes.filter(|mix| mix.iter().any(|w| w.1 == Get) && mix.iter().any(|w| w.1 != Get)).collect()
}

fn main() {
    let args: Vec<String> = std::env::args().collect();
    let value = |name: &str| args.iter().position(|a| a == name).and_then(|at| args.get(at + 1)).cloned();
    let number = |name: &str, default: usize| value(name).map_or(default, |text| text.parse().expect("a number"));
    let (ops, changes, only) = (number("--ops", 3), number("--changes", 1) as u8, value("--only").unwrap_or_default());
    let serve = Design { on_partition: Partition::Serve, ..PROPOSED };
    let broken = Design { holds: false, ..PROPOSED };
    let designs = [
        Design { name: "no faults, two drivers", drivers: 2, ..PROPOSED },
        Design { name: "keys are not copied", change: Change::Cold, drivers: 2, ..PROPOSED },
        Design { name: "keys are not copied, and a router loses the store", change: Change::Cold, faults: [1, 0, 0, 0], ..PROPOSED },
        Design { name: "serve: the same", change: Change::Cold, faults: [1, 0, 0, 0], ..serve },
        Design { name: "a change is taken back", change: Change::TakenBack, drivers: 2, ..PROPOSED },
        Design { name: "a change is taken back, and a router loses the store", change: Change::TakenBack, faults: [1, 0, 0, 0], ..PROPOSED },
        Design { name: "serve: so it is, and a router loses the store", change: Change::TakenBack, faults: [1, 0, 0, 0], ..serve },
        Design { name: "miss: a router loses the store", faults: [1, 0, 0, 0], ..PROPOSED },
        Design { name: "serve: a router loses the store", faults: [1, 0, 0, 0], ..serve },
        Design { name: "a router is killed", faults: [0, 0, 0, 1], ..PROPOSED },
        Design { name: "a router loses a server", faults: [0, 1, 0, 0], ..PROPOSED },
        Design { name: "a server is lost, and back with its content", faults: [0, 0, 1, 0], ..PROPOSED },
        Design { name: "the same, and the router that has it pending is killed", faults: [0, 0, 1, 1], ..PROPOSED },
        Design { name: "miss: the store is lost, and so is a server", faults: [1, 0, 1, 0], most: 2, ..PROPOSED },
        Design { name: "serve: the store is lost, and so is a server", faults: [1, 0, 1, 0], most: 2, ..serve },
        Design { name: "drivers publish without compare-and-swap", drivers: 2, cas: false, ..broken },
        Design { name: "miss, but the router does not stop in time", faults: [1, 0, 0, 0], own_clock: false, ..broken },
        Design { name: "serve, and nothing is deleted on return", faults: [1, 0, 0, 0], forgets: false, on_partition: Partition::Serve, ..broken },
        Design { name: "a returning router reads the ring, then registers", faults: [1, 0, 0, 0], register_first: false, ..broken },
        Design { name: "expelled without looking whether it is back", faults: [1, 0, 0, 0], careful_expel: false, ..broken },
        Design { name: "servers are not cleaned before they gain keys", clean: false, ..broken },
        Design { name: "the next phase begins whatever is under way", change: Change::Hasty, ..broken },
        Design { name: "marks that nobody is waited for", faults: [0, 1, 0, 0], mark: Mark::AtOnce, ..broken },
        Design { name: "marks that die with their router's session", faults: [0, 0, 1, 1], mark: Mark::Session, ..broken },
    ];
    let threads = number("--threads", std::thread::available_parallelism().map_or(1, usize::from));
    let mut surprises = 0;
    for design in designs.iter().filter(|design| design.name.contains(&only)) {
        let began = std::time::Instant::now();
        // Few operations first: the shortest schedule is the clearest.
        let most = if args.iter().any(|a| a == "--all") { ops } else { ops.min(design.most) };
        let mixes: Vec<_> = (2..=most).flat_map(workloads).collect();
        let (next, states, found) = (AtomicUsize::new(0), AtomicUsize::new(0), Mutex::new(None::<(usize, Vec<String>)>));
        let work = || loop {
            let at = next.fetch_add(1, Relaxed);
            let earlier = found.lock().unwrap().as_ref().is_some_and(|(first, _)| *first < at);
            let Some(workload) = mixes.get(at).filter(|_| !earlier) else { break };
            let (count, schedule) = explore(design, workload, changes);
            states.fetch_add(count, Relaxed);
            let mut found = found.lock().unwrap();
            if let Some(lines) = schedule.filter(|_| found.as_ref().is_none_or(|(first, _)| at < *first)) {
                *found = Some((at, lines));
            }
        };
        std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
        let (found, states) = (found.into_inner().unwrap(), states.into_inner());
        let explored = found.as_ref().map_or(mixes.len(), |(at, _)| at + 1);
        // Two operations are too few to show what some of the rules are for.
        let surprise = if found.is_some() { design.holds } else { !design.holds && ops > 2 };
        surprises += i32::from(surprise);
        let verdict = if found.is_some() { "STALE" } else { "holds" };
        let note = if surprise { "   <-- NOT AS EXPECTED" } else { "" };
        println!("{:50} {verdict} {explored:4} mixes {states:12} states {:5.0} s{note}", design.name, began.elapsed().as_secs_f64());
        if let Some((_, lines)) = found.filter(|_| surprise || args.iter().any(|a| a == "--trace")) {
            println!("      {}", lines.join("\n      "));
        }
    }
    std::process::exit(surprises);
}
