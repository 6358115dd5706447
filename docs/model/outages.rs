//! Writes to one key while one of three members loses its network. The steps of a write are those of `writes.rs`.
//!
//! Machines 0 and 1 hold the replicas, and each of the three routers runs at most one write. One machine, the *victim*,
//! is partitioned at any moment. After its return, polls work, but the commands of a write's first attempt may still
//! time out, executed or not. A router learns of the others' holds and pending deletes only when it polls. After every
//! step, clients read each replica that some router may read. A design is
//!
//! - STALE if no order of the writes explains a read;
//! - LOCK or COUNT if none explains the reply to an `add` or an `incr`;
//! - LOST if everything has ended, and none explains what the replicas hold;
//! - OLD if they then hold a value from before a failed `delete`, or from before a healthy router's failed `set`.
//!
//! A write that misses a replica publishes a *hold*, which stops the other routers' reads there and deletes nothing:
//!
//! ```text
//! miss ─▶ hold ─▶ known to all ─▶ validate ─▶ pending delete ─▶ step 3 ─▶ pending delete again ─▶ end of the hold
//!                                    └─ fails ─▶ withdraw the hold, and start again or fail
//! ```
//!
//! A failed write may take effect once, and a failed `set` or `delete` may also remove the item. The victim forgets its
//! failed `set`, which may do neither once a healthy router has confirmed a later `set` or `add`. The item of a failed
//! `add` may vanish.
//!
//! The model assumes that a healthy router's hold becomes known in time, and that a command times out before the key's
//! lease expires. Both replicas begin equal. It has no crashes, pauses, evictions, marks on whole servers, or `cas`.
//!
//! `rustc -O --edition 2021 outages.rs && ./outages [--ops 3] [--only PART_OF_A_NAME] [--trace]`

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, Hasher};

/// The digits are the writes that have made a value: 9 at the start, 92 after router 1 has incremented it, and 1 after
/// router 0 has set it.
type Value = u16;
const NO_ITEM: Value = 0;
const FIRST_VALUE: Value = 9;

/// The reply to an `incr` is the new value.
type Reply = u16;
const REFUSED: Reply = 0;
const DONE: Reply = 1;

/// A set of replicas, or of routers.
type Mask = u8;
const BOTH: Mask = 0b11;
const ROUTERS: usize = 3;

const fn bit(index: usize) -> Mask {
    1 << index
}

const fn contains(mask: Mask, index: usize) -> bool {
    mask & bit(index) != 0
}

fn members(mask: Mask) -> impl Iterator<Item = usize> {
    (0..ROUTERS).filter(move |index| contains(mask, *index))
}

fn mask(members: impl Iterator<Item = usize>) -> Mask {
    members.map(bit).sum()
}

/// What holds the design together. Each is left out once.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Rule {
    /// A partitioned router's read lease ends before the others' holds count as known.
    LeaseNeedsHalf,
    /// A router without a read lease applies no pending delete.
    DeletesNeedLease,
    /// A hold becomes a pending delete only once it is known and validated.
    Holds,
    /// The replica that a write relies on must have been readable ever since step 1.
    Validate,
    /// A `set` or `add` validates its leader also if it has missed no replica.
    StoresValidate,
    /// Any other write starts again before step 3 if one router has held both replicas since step 1. That router has
    /// reached no replica, so it lacks the key's lease, and only its holds can stop its rivals. The router has this
    /// effect from its conditional placeholders: a follower that has lost its item since step 1 does not get it back.
    YieldIfBothAreHeld,
    /// A `delete` that has sent a placeholder does not start again, because it could remove a newer item too.
    DeleteOnce,
    /// While one replica is unread, the other's miss does not count after a gap in the read lease.
    GapsHideItems,
    /// Nor does it count if it is a placeholder.
    PlaceholdersHideItems,
    /// Nor does it count if another router has a hold on the key.
    HoldsHideItems,
    /// A failed `delete`, and a healthy router's failed `set`, are repeated as an ordinary `delete`.
    RepeatDeletes,
    /// Of two equal replicas, the one on another machine leads.
    RemoteLeader,
    /// A timeout resets the connection, so that its command cannot arrive later.
    ResetConnections,
}

/// Each rule, and two writes that break the design without it.
const RULES: [(Rule, [Kind; 2]); 13] = [
    (Rule::LeaseNeedsHalf, [Kind::Incr, Kind::Repair]),
    (Rule::DeletesNeedLease, [Kind::Set, Kind::Repair]),
    (Rule::Holds, [Kind::Add, Kind::Add]),
    (Rule::Validate, [Kind::Incr, Kind::Incr]),
    (Rule::StoresValidate, [Kind::Set, Kind::Add]),
    (Rule::YieldIfBothAreHeld, [Kind::Incr, Kind::Delete]),
    (Rule::DeleteOnce, [Kind::Add, Kind::Delete]),
    (Rule::GapsHideItems, [Kind::Incr, Kind::Repair]),
    (Rule::PlaceholdersHideItems, [Kind::Incr, Kind::Incr]),
    (Rule::HoldsHideItems, [Kind::Incr, Kind::Incr]),
    (Rule::RepeatDeletes, [Kind::Delete, Kind::Repair]),
    (Rule::RemoteLeader, [Kind::Incr, Kind::Incr]),
    (Rule::ResetConnections, [Kind::Incr, Kind::Repair]),
];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
enum Kind {
    Set,
    Add,
    Incr,
    Delete,
    /// A read repair or a refill.
    #[default]
    Repair,
}

impl Kind {
    /// Whether the outcome is the same for every item.
    fn is_blind(self) -> bool {
        matches!(self, Self::Set | Self::Delete)
    }

    /// What a single server does: the new value, and the reply.
    fn effect(self, router: usize, base: Value) -> (Value, Reply) {
        let own = own_value(router);
        match self {
            Self::Set => (own, DONE),
            Self::Delete => (NO_ITEM, DONE),
            Self::Add if base == NO_ITEM => (own, DONE),
            Self::Incr if base != NO_ITEM => (base * 10 + own, base * 10 + own),
            _ => (base, REFUSED),
        }
    }
}

fn own_value(router: usize) -> Value {
    router as Value + 1
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Item {
    #[default]
    Nothing,
    /// It names the router whose current attempt knows its cas unique.
    Placeholder(Option<u8>),
    Value(Value),
}

impl Item {
    fn of(value: Value) -> Self {
        if value == NO_ITEM {
            Self::Nothing
        } else {
            Self::Value(value)
        }
    }

    fn value(self) -> Value {
        match self {
            Self::Value(value) => value,
            _ => NO_ITEM,
        }
    }
}

#[derive(Clone, Copy, Hash, Default)]
struct Replica {
    item: Item,
    /// The router that has the key's lease.
    lease: Option<u8>,
}

impl Replica {
    /// Returns whether the server has done as asked.
    fn execute(&mut self, router: usize, command: Command) -> bool {
        let own_placeholder = Item::Placeholder(Some(router as u8));
        let new = match (command.step, self.item) {
            (Step::Survey, item) => {
                self.lease = Some(router as u8);
                Some(item)
            }
            (Step::Claim, _) => Some(own_placeholder),
            (Step::Run, _) if command.job == Kind::Set => Some(Item::of(command.result)),
            (Step::Run, Item::Value(value)) if command.job != Kind::Add => {
                Some(Item::of(command.job.effect(router, value).0))
            }
            (_, item) if item == own_placeholder => Some(Item::of(command.result)),
            _ => None,
        };
        if command.step == Step::Store {
            self.release(router);
        }
        self.item = new.unwrap_or(self.item);
        new.is_some()
    }

    fn release(&mut self, router: usize) {
        if self.lease == Some(router as u8) {
            self.lease = None;
        }
    }
}

#[derive(Clone, Copy, PartialEq, Hash, Debug, Default)]
enum Step {
    #[default]
    Idle,
    Start,
    /// Step 1 takes the key's lease, and reads the replicas.
    Survey,
    /// Step 2 stores placeholders.
    Claim,
    /// The write waits until its holds are known.
    Hold(AfterHold),
    /// Step 3 runs the command at the leader.
    Run,
    /// Step 4 stores the result, and releases the lease.
    Store,
    Done,
}

#[derive(Clone, Copy, PartialEq, Hash, Debug)]
enum AfterHold {
    Run,
    Store,
    Reply,
    /// Step 1 has reached no replica.
    ReplyUnreached,
}

#[derive(Clone, Copy, Hash)]
struct Command {
    step: Step,
    job: Kind,
    result: Value,
}

#[derive(Clone, Copy, PartialEq)]
enum Answer {
    Done,
    Refused,
    Timeout,
}

#[derive(Clone, Copy, Hash, Default)]
struct Write {
    step: Step,
    /// What this attempt does, which can differ from the client's command.
    job: Kind,
    leader: u8,
    seen: [Item; 2],
    result: Value,
    reply: Option<Reply>,
    /// The replicas that are still to answer.
    todo: Mask,
    /// The replicas that have timed out.
    missed: Mask,
    /// The replicas at which the key's lease has expired.
    lapsed: Mask,
    /// The replicas that the router could not read at some time since step 1.
    unread: Mask,
    has_met_hold: bool,
    has_met_hold_on_both: bool,
    has_met_gap: bool,
    has_missed_store: bool,
    /// It may have had an effect, so it must not start again.
    is_final: bool,
    /// The leader has failed, and the follower gets the only replica.
    takes_over: bool,
    is_retry: bool,
    /// The client has got an error, and the router repeats the write as a `delete`.
    is_repeated_delete: bool,
    /// It has begun after the partition, and after the victim's unconfirmed `set`.
    follows_victims_set: bool,
}

#[derive(Clone, Copy, PartialEq, Hash, Default)]
struct Router {
    holds: Mask,
    deletes: Mask,
    /// The same two as the servers show them.
    published_holds: Mask,
    published_deletes: Mask,
    /// The published deletes that another router has applied.
    helped: Mask,
    /// The routers that have not polled since this one last published more.
    unaware: Mask,
    /// What each other router had published at the last poll.
    polled: [Mask; ROUTERS],
    has_polled_hold: bool,
    lacks_read_lease: bool,
    /// The replicas that may lack items, as in `may_need_refill`. The model ends before those 10 s do.
    may_lack_items: Mask,
}

impl Router {
    fn published(&self) -> Mask {
        self.published_holds | (self.published_deletes & !self.helped)
    }

    /// The replicas that it may not read for this key. Its own holds do not count.
    fn barred(&self) -> Mask {
        self.polled.iter().fold(self.deletes, |all, one| all | one)
    }
}

#[derive(Clone, Copy, PartialEq, Hash, Default)]
enum Network {
    #[default]
    Whole,
    Partitioned,
    /// The victim has returned, but commands may still time out.
    Shaky,
}

#[derive(Clone, Copy, PartialEq, Hash, Debug)]
enum Fault {
    Stale,
    Lock,
    Count,
    Lost,
    Old,
}

#[derive(Clone, Copy, Hash, Default)]
struct State {
    replicas: [Replica; 2],
    routers: [Router; ROUTERS],
    writes: [Write; ROUTERS],
    /// For each router, a command that has timed out and can still arrive, and its replica.
    late: [Option<(u8, Command)>; ROUTERS],
    network: Network,
    partitions: u8,
    /// The rest is for the checker. This is an index into [`Checker::histories`].
    history: u32,
    failed: Mask,
    is_victims_set_superseded: bool,
    fault: Option<Fault>,
}

/// One order of the writes on a single server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
struct Order {
    value: Value,
    /// The reply of each write that has taken effect.
    replies: [Option<Reply>; ROUTERS],
    /// The writes that have removed the item without a reply.
    removed: Mask,
}

/// All orders that explain what clients have seen so far.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
struct History {
    orders: BTreeSet<Order>,
    /// The writes that may still take effect.
    open: Mask,
    failed: Mask,
    may_vanish: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Event {
    Begin(usize),
    Reply(usize, Reply),
    Fail(usize),
    /// The failed write may have no further effect.
    Close(usize),
    Read(Value),
    /// The item may be lost from now on.
    MayVanish,
}

impl History {
    fn after(&self, event: Event, kinds: [Kind; ROUTERS]) -> Self {
        let mut next = self.clone();
        match event {
            Event::Begin(router) => next.open |= bit(router),
            Event::Fail(router) => next.failed |= bit(router),
            Event::Close(router) => next.open &= !bit(router),
            Event::Read(value) => next.orders.retain(|order| order.value == value),
            Event::MayVanish => next.may_vanish = true,
            Event::Reply(router, reply) => {
                next.open &= !bit(router);
                next.orders.clear();
                for order in self
                    .orders
                    .iter()
                    .filter(|order| order.replies[router] == Some(reply))
                {
                    let removed = order.removed & !bit(router);
                    next.orders.insert(Order { removed, ..*order });
                }
            }
        }
        let mut unextended = Vec::from_iter(next.orders.iter().copied());
        while let Some(order) = unextended.pop() {
            for longer in next.extensions(order, kinds) {
                if next.orders.insert(longer) {
                    unextended.push(longer);
                }
            }
        }
        next
    }

    /// The orders in which one more open write takes effect.
    fn extensions(&self, order: Order, kinds: [Kind; ROUTERS]) -> Vec<Order> {
        let mut longer = Vec::new();
        let emptied = Order {
            value: NO_ITEM,
            ..order
        };
        if self.may_vanish {
            longer.push(emptied);
        }
        for router in members(self.open) {
            let kind = kinds[router];
            let has_run = order.replies[router].is_some();
            if !has_run {
                let (value, reply) = kind.effect(router, order.value);
                let mut replies = order.replies;
                replies[router] = Some(reply);
                longer.push(Order {
                    value,
                    replies,
                    ..order
                });
            }
            let has_own_item = kind == Kind::Add && order.value == own_value(router);
            let removes_by_failing = contains(self.failed, router) && (kind.is_blind() || has_own_item);
            // A set may hide the item before it stores its own.
            if removes_by_failing || (kind == Kind::Set && !has_run) {
                let removed = order.removed | bit(router);
                longer.push(Order { removed, ..emptied });
            }
        }
        longer
    }
}

/// Numbers the histories, so that a state needs only one number for its own.
#[derive(Default)]
struct Checker {
    kinds: [Kind; ROUTERS],
    histories: Vec<History>,
    numbers: HashMap<History, u32>,
    successors: HashMap<(u32, Event), u32, FastHash>,
}

impl Checker {
    /// Returns whether some order is left.
    fn note(&mut self, state: &mut State, event: Event) -> bool {
        let before = state.history;
        if let Some(after) = self.successors.get(&(before, event)) {
            state.history = *after;
        } else {
            let history = self.histories[before as usize].after(event, self.kinds);
            state.history = *self.numbers.entry(history.clone()).or_insert_with(|| {
                self.histories.push(history);
                self.histories.len() as u32 - 1
            });
            self.successors.insert((before, event), state.history);
        }
        !self.orders(state).is_empty()
    }

    fn orders(&self, state: &State) -> &BTreeSet<Order> {
        &self.histories[state.history as usize].orders
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Weather {
    /// One partition at any moment. Commands of first attempts may time out after it.
    Shaky,
    /// One partition at any moment, after which the network is whole.
    Clean,
    /// The same, but it begins before the writes.
    PartitionFirst,
    /// Two partitions.
    Flaps,
}

#[derive(Clone, Copy, Debug)]
struct Setup {
    without: Option<Rule>,
    weather: Weather,
    /// The write of each router.
    mix: [Option<Kind>; ROUTERS],
    first: Value,
    victim: usize,
}

/// One line of a trace.
#[derive(Clone, Copy, Default)]
struct Label {
    router: u8,
    command: Option<Step>,
    action: &'static str,
    replica: Option<u8>,
}

impl Label {
    fn new(router: usize, action: &'static str) -> Self {
        let router = router as u8;
        Self {
            router,
            action,
            ..Self::default()
        }
    }

    fn at(self, replica: usize) -> Self {
        let replica = Some(replica as u8);
        Self { replica, ..self }
    }

    fn text(self) -> String {
        let command = self.command.map_or(String::new(), |step| format!("{step:?} "));
        let place = self.replica.map_or(String::new(), |at| format!(" at {at}"));
        format!("{}: {command}{}{place}", self.router, self.action)
    }
}

struct Model {
    setup: Setup,
    checker: Checker,
    /// The action that is being tried.
    label: Label,
    successors: Vec<(State, Label)>,
    /// How often a write that has missed a replica was confirmed during a partition. A design must not pass by refusing
    /// all of those.
    confirmed_in_partition: usize,
}

/// The cluster and its checks.
impl Model {
    fn has(&self, rule: Rule) -> bool {
        self.setup.without != Some(rule)
    }

    fn kind(&self, router: usize) -> Kind {
        self.checker.kinds[router]
    }

    fn link(&self, state: &State, router: usize, replica: usize) -> Network {
        let victim = self.setup.victim;
        let is_affected = router != replica && (router == victim || replica == victim);
        let may_time_out = self.setup.weather == Weather::Shaky && !state.writes[router].is_retry;
        match state.network {
            Network::Partitioned if is_affected => Network::Partitioned,
            Network::Shaky if is_affected && may_time_out => Network::Shaky,
            _ => Network::Whole,
        }
    }

    fn is_partitioned(&self, state: &State, router: usize) -> bool {
        router == self.setup.victim && state.network == Network::Partitioned
    }

    /// Such a router learns of a hold only when its writer needs that, and so reads as much as it can.
    fn only_reads(&self, state: &State, router: usize) -> bool {
        router != self.setup.victim && state.writes[router].step == Step::Done
    }

    fn is_victims_set(&self, router: usize) -> bool {
        router == self.setup.victim && self.kind(router) == Kind::Set
    }

    /// Ends an action: the routers note what they may not read, and clients read the rest.
    fn emit(&mut self, mut state: State) {
        let mut readable = 0;
        for router in 0..ROUTERS {
            let reached = if self.is_partitioned(&state, router) {
                bit(router) & BOTH
            } else {
                BOTH
            };
            readable |= reached & !self.note_unread(&mut state, router);
        }
        for replica in members(readable) {
            let value = state.replicas[replica].item.value();
            if value != NO_ITEM && state.fault.is_none() && !self.checker.note(&mut state, Event::Read(value))
            {
                state.fault = Some(Fault::Stale);
            }
        }
        if readable == BOTH && values_differ(&state) {
            state.fault = state.fault.or(Some(Fault::Stale));
        }
        self.successors.push((state, self.label));
    }

    /// Returns the replicas that the router may not read now.
    fn note_unread(&self, state: &mut State, router: usize) -> Mask {
        if self.only_reads(state, router) {
            for other in 0..ROUTERS {
                state.routers[router].polled[other] &= state.routers[other].published();
            }
        }
        let own = &mut state.routers[router];
        let write = &mut state.writes[router];
        let unread = if own.lacks_read_lease { BOTH } else { own.barred() };
        own.may_lack_items |= if self.has(Rule::GapsHideItems) {
            unread
        } else {
            own.barred()
        };
        if !matches!(write.step, Step::Idle | Step::Start | Step::Done) {
            write.unread |= unread;
            write.has_met_hold |= own.has_polled_hold;
            write.has_met_hold_on_both |= own.polled.contains(&BOTH);
            write.has_met_gap |= own.lacks_read_lease;
        }
        // Forgetting what no longer matters saves states.
        let is_blind = self.kind(router).is_blind();
        write.has_met_hold &= write.step == Step::Survey && !is_blind;
        write.has_met_gap &=
            matches!(write.step, Step::Survey | Step::Hold(AfterHold::ReplyUnreached)) && is_blind;
        if write.step == Step::Done || is_blind {
            own.may_lack_items = 0;
            own.has_polled_hold = false;
        }
        unread
    }

    /// Checks what the replicas hold, if everything has ended.
    fn judge_end(&self, state: &State) -> Option<Fault> {
        let is_busy = |router: usize| {
            state.writes[router].step != Step::Done
                || state.routers[router].deletes != 0
                || state.late[router].is_some()
        };
        if state.network == Network::Partitioned || (0..ROUTERS).any(is_busy) {
            return None;
        }
        if values_differ(state) {
            return Some(Fault::Stale);
        }
        let [a, b] = state.replicas.map(|replica| replica.item.value());
        let orders = self.checker.orders(state).iter();
        let mut fitting = orders.filter(|order| order.value == a.max(b)).peekable();
        if fitting.peek().is_none() {
            return Some(Fault::Lost);
        }
        let must_remove = mask(members(state.failed).filter(|router| self.removes_after_failure(*router)));
        let have_all_acted = |order: &Order| {
            members(must_remove & !order.removed).all(|router| order.replies[router].is_some())
        };
        if fitting.any(have_all_acted) {
            None
        } else {
            Some(Fault::Old)
        }
    }

    fn removes_after_failure(&self, router: usize) -> bool {
        self.kind(router).is_blind() && !self.is_victims_set(router)
    }

    fn close_superseded_set(&mut self, state: &mut State) {
        if state.is_victims_set_superseded && contains(state.failed, self.setup.victim) {
            self.checker.note(state, Event::Close(self.setup.victim));
        }
    }
}

fn values_differ(state: &State) -> bool {
    matches!(state.replicas.map(|replica| replica.item), [Item::Value(a), Item::Value(b)] if a != b)
}

/// The steps of a write. Each of these functions emits the states that can follow.
impl Model {
    /// One command of a write is answered, or times out.
    fn send(&mut self, state: State, router: usize, replica: usize) {
        let write = state.writes[router];
        let command = Command {
            step: write.step,
            job: write.job,
            result: write.result,
        };
        let label = |action| Label {
            command: Some(write.step),
            ..Label::new(router, action).at(replica)
        };
        let link = self.link(&state, router, replica);
        // The server timeout is no longer than a lease, so a command that follows its expiry times out.
        let can_run = match write.step {
            Step::Survey => state.replicas[replica].lease.is_none(),
            _ => !contains(write.lapsed, replica),
        };
        let mut executed = state;
        let is_done = executed.replicas[replica].execute(router, command);
        if link != Network::Partitioned && can_run {
            let mut answered = executed;
            let item = answered.replicas[replica].item;
            match write.step {
                Step::Survey => answered.writes[router].seen[replica] = item,
                Step::Run if is_done => answered.writes[router].result = item.value(),
                _ => {}
            }
            self.label = label("answered");
            self.on_answer(
                answered,
                router,
                replica,
                if is_done { Answer::Done } else { Answer::Refused },
            );
        }
        if link == Network::Whole && (can_run || write.step == Step::Survey) {
            return;
        }
        self.time_out(state, router, replica, label("lost"));
        if can_run {
            self.time_out(executed, router, replica, label("executed, reply lost"));
        }
        let is_unconditional = match write.step {
            Step::Claim => write.job.is_blind(),
            step => step == Step::Run && write.job != Kind::Repair,
        };
        if is_unconditional && !self.has(Rule::ResetConnections) && state.late[router].is_none() {
            let mut delayed = state;
            delayed.late[router] = Some((replica as u8, command));
            self.time_out(delayed, router, replica, label("delayed"));
        }
    }

    fn time_out(&mut self, mut state: State, router: usize, replica: usize, label: Label) {
        self.label = label;
        state.replicas[replica].release(router);
        self.on_answer(state, router, replica, Answer::Timeout);
    }

    fn on_answer(&mut self, mut state: State, router: usize, replica: usize, answer: Answer) {
        let write = &mut state.writes[router];
        write.todo &= !bit(replica);
        match (write.step, answer) {
            (Step::Run, _) => return self.after_run(state, router, answer),
            (Step::Store, Answer::Refused | Answer::Timeout) if write.takes_over => {
                // A known limit: the leader has failed in step 3, and the follower fails just as it takes over.
                if answer == Answer::Timeout {
                    self.checker.note(&mut state, Event::MayVanish);
                }
                return self.back_off(state, router);
            }
            // Step 4 only releases the lease at a leader that has the result.
            (Step::Store, Answer::Timeout) if replica as u8 == write.leader && write.job != Kind::Delete => {}
            (step, Answer::Timeout) => {
                write.missed |= bit(replica);
                write.has_missed_store = step == Step::Store;
            }
            _ => {}
        }
        let write = *write;
        match write.step {
            _ if write.todo != 0 => self.emit(state),
            Step::Survey => self.after_survey(state, router),
            Step::Claim if write.job == Kind::Delete && write.missed != BOTH => {
                self.hold(state, router, AfterHold::Store);
            }
            Step::Claim if contains(write.missed, write.leader.into()) => self.back_off(state, router),
            Step::Claim => self.hold(state, router, AfterHold::Run),
            _ if write.has_missed_store => self.hold(state, router, AfterHold::Reply),
            _ => self.finish(state, router),
        }
    }

    fn after_survey(&mut self, mut state: State, router: usize) {
        let write = state.writes[router];
        if write.lapsed != 0 {
            return self.back_off(state, router);
        }
        if write.missed == BOTH && write.job.is_blind() {
            // Pending deletes do all that a delete has to do, but they store nothing.
            state.writes[router].reply = (write.job == Kind::Delete).then_some(DONE);
            return self.hold(state, router, AfterHold::ReplyUnreached);
        }
        let mut read = BOTH & !write.missed;
        if write.job != Kind::Set || self.has(Rule::StoresValidate) {
            read &= !write.unread;
        }
        if read == 0 {
            return self.back_off(state, router);
        }
        let with_item = mask(members(read).filter(|replica| write.seen[*replica].value() != NO_ITEM));
        let mut leaders = if with_item == 0 { read } else { with_item };
        if leaders == BOTH && self.has(Rule::RemoteLeader) {
            leaders &= !bit(router);
        }
        for leader in members(leaders) {
            let relies_on_one_miss = with_item == 0 && read != BOTH && !write.job.is_blind();
            if relies_on_one_miss && self.may_hide_item(&state, router, leader) {
                self.back_off(state, router);
            } else {
                self.lead(state, router, leader, read);
            }
        }
    }

    /// Whether the replica may lack an item that the other one has.
    fn may_hide_item(&self, state: &State, router: usize, replica: usize) -> bool {
        let write = &state.writes[router];
        let is_placeholder = matches!(write.seen[replica], Item::Placeholder(_));
        contains(state.routers[router].may_lack_items, replica)
            || (is_placeholder && self.has(Rule::PlaceholdersHideItems))
            || (write.has_met_hold && self.has(Rule::HoldsHideItems))
    }

    /// Decides the write from the leader's item, and begins step 2. `read` has the replicas whose items count.
    fn lead(&mut self, mut state: State, router: usize, leader: usize, read: Mask) {
        let write = &mut state.writes[router];
        let seen = std::mem::take(&mut write.seen);
        let (result, reply) = write.job.effect(router, seen[leader].value());
        write.leader = leader as u8;
        write.result = result;
        write.reply = Some(reply);
        let is_finished = match write.job {
            Kind::Repair => result == NO_ITEM || seen[0] == seen[1],
            Kind::Add => reply == REFUSED,
            _ => reply == REFUSED && read == BOTH,
        };
        if is_finished {
            return self.finish(state, router);
        }
        write.is_final |= write.job == Kind::Delete && self.has(Rule::DeleteOnce);
        // A client that gets "not found" must not see the item again.
        if write.job == Kind::Incr && reply == REFUSED {
            write.job = Kind::Delete;
        }
        let mut claimed = BOTH & !write.missed;
        if !matches!(write.job, Kind::Add | Kind::Delete) {
            claimed &= !bit(leader);
        }
        if claimed == 0 {
            self.hold(state, router, AfterHold::Run);
        } else {
            self.begin(state, router, Step::Claim, claimed);
        }
    }

    fn after_run(&mut self, mut state: State, router: usize, answer: Answer) {
        let write = &mut state.writes[router];
        let has_follower = write.missed == 0;
        write.is_final |= write.job != Kind::Repair && (answer != Answer::Refused || has_follower);
        if answer != Answer::Done && has_follower {
            if answer == Answer::Timeout {
                write.missed = bit(write.leader.into());
            }
            write.leader = 1 - write.leader;
            write.takes_over = true;
            return self.hold(state, router, AfterHold::Store);
        }
        if answer != Answer::Refused {
            state.routers[router].deletes |= write.missed;
        }
        if answer != Answer::Done {
            return self.back_off(state, router);
        }
        if write.job == Kind::Incr {
            write.reply = Some(write.result);
        }
        let reached = BOTH & !write.missed;
        self.begin(state, router, Step::Store, reached);
    }

    fn begin(&mut self, mut state: State, router: usize, step: Step, replicas: Mask) {
        state.writes[router].step = step;
        state.writes[router].todo = replicas;
        self.emit(state);
    }

    /// Holds the replicas that the write has missed, if there are any.
    fn hold(&mut self, mut state: State, router: usize, next: AfterHold) {
        let missed = state.writes[router].missed;
        if missed == 0 {
            return self.go_on(state, router, next);
        }
        state.routers[router].holds |= missed;
        if !self.has(Rule::Holds) {
            state.routers[router].deletes |= missed;
        }
        self.begin(state, router, Step::Hold(next), 0);
    }

    /// Whether no other router reads the replicas that this one holds.
    fn are_holds_known(&self, state: &State, router: usize) -> bool {
        let own = &state.routers[router];
        let cannot_object = |other: usize| {
            state.routers[other].lacks_read_lease
                || self.only_reads(state, other)
                || (self.is_partitioned(state, other) && !self.has(Rule::LeaseNeedsHalf))
        };
        own.holds & !own.published() == 0 && members(own.unaware).all(cannot_object)
    }

    fn is_valid(&self, write: &Write, next: AfterHold) -> bool {
        match next {
            AfterHold::ReplyUnreached => !write.has_met_gap,
            _ if write.missed == BOTH => false,
            _ => write.unread & !write.missed == 0 || !self.has(Rule::Validate),
        }
    }

    /// Turns holds that are known and validated into pending deletes. The holds stay until the write ends.
    fn convert_holds(&mut self, mut state: State, router: usize, next: AfterHold) {
        let holds = state.routers[router].holds;
        state.routers[router].deletes |= holds;
        for other in 0..ROUTERS {
            if self.only_reads(&state, other) {
                state.routers[other].polled[router] |= holds;
            }
        }
        self.go_on(state, router, next);
    }

    fn go_on(&mut self, mut state: State, router: usize, next: AfterHold) {
        let write = &mut state.writes[router];
        write.is_final |= write.job == Kind::Delete && self.kind(router) == Kind::Incr;
        let leader = bit(write.leader.into());
        let reached = BOTH & !write.missed;
        match next {
            AfterHold::Run => self.begin(state, router, Step::Run, leader),
            AfterHold::Store if write.takes_over => self.begin(state, router, Step::Store, leader),
            AfterHold::Store => self.begin(state, router, Step::Store, reached),
            AfterHold::Reply | AfterHold::ReplyUnreached => self.finish(state, router),
        }
    }

    /// Whether a write that has missed no replica must not begin step 3. The router must not pause after this check.
    fn must_yield(&self, write: &Write) -> bool {
        match write.job {
            _ if write.missed != 0 => false,
            Kind::Set | Kind::Add => {
                contains(write.unread, write.leader.into()) && self.has(Rule::StoresValidate)
            }
            // A rival that holds only the leader relies on the follower, so the placeholder there must get its value.
            _ => write.has_met_hold_on_both && self.has(Rule::YieldIfBothAreHeld),
        }
    }

    fn finish(&mut self, mut state: State, router: usize) {
        let write = state.writes[router];
        let kind = self.kind(router);
        if write.is_repeated_delete || kind == Kind::Repair {
            return self.end_attempt(state, router, Step::Done);
        }
        let Some(reply) = write.reply else {
            return self.give_up(state, router);
        };
        if !self.checker.note(&mut state, Event::Reply(router, reply)) {
            state.fault = Some(if kind == Kind::Add {
                Fault::Lock
            } else {
                Fault::Count
            });
        }
        if state.network == Network::Partitioned && write.missed != 0 {
            self.confirmed_in_partition += 1;
        }
        state.is_victims_set_superseded |= write.follows_victims_set && reply != REFUSED;
        self.close_superseded_set(&mut state);
        self.end_attempt(state, router, Step::Done);
    }

    /// The write starts again, or fails if it may have had an effect.
    fn back_off(&mut self, state: State, router: usize) {
        if state.writes[router].is_final {
            self.give_up(state, router);
        } else {
            self.end_attempt(state, router, Step::Start);
        }
    }

    /// The client gets an error. A write that has no client starts again.
    fn give_up(&mut self, mut state: State, router: usize) {
        if state.writes[router].is_repeated_delete || self.kind(router) == Kind::Repair {
            return self.end_attempt(state, router, Step::Start);
        }
        state.failed |= bit(router);
        self.checker.note(&mut state, Event::Fail(router));
        self.close_superseded_set(&mut state);
        if self.removes_after_failure(router) && self.has(Rule::RepeatDeletes) {
            state.writes[router] = Write {
                is_repeated_delete: true,
                ..Write::default()
            };
            self.end_attempt(state, router, Step::Start);
        } else {
            self.end_attempt(state, router, Step::Done);
        }
    }

    /// Withdraws the holds, and releases the key's lease. Pending deletes stay.
    fn end_attempt(&mut self, mut state: State, router: usize, step: Step) {
        state.routers[router].holds = 0;
        for replica in &mut state.replicas {
            replica.release(router);
            if replica.item == Item::Placeholder(Some(router as u8)) {
                replica.item = Item::Placeholder(None);
            }
        }
        let ended = std::mem::take(&mut state.writes[router]);
        let write = &mut state.writes[router];
        write.step = step;
        if step == Step::Start {
            write.is_retry = true;
            write.is_repeated_delete = ended.is_repeated_delete;
            write.follows_victims_set = ended.follows_victims_set;
        }
        self.emit(state);
    }
}

/// Everything that can happen next.
impl Model {
    fn expand(&mut self, state: &State) {
        self.change_network(state);
        for router in 0..ROUTERS {
            self.advance_write(state, router);
            if !self.is_partitioned(state, router) {
                self.poll(*state, router);
            }
            for replica in 0..2 {
                self.apply_pending_delete(state, router, replica);
                self.expire(state, router, replica);
                self.deliver_late_command(state, router, replica);
            }
        }
    }

    fn step(&mut self, state: &State, label: Label, change: impl FnOnce(&mut State)) {
        let mut next = *state;
        change(&mut next);
        self.label = label;
        self.emit(next);
    }

    fn change_network(&mut self, state: &State) {
        let victim = self.setup.victim;
        let partitions_max = if self.setup.weather == Weather::Flaps {
            2
        } else {
            1
        };
        if state.network == Network::Partitioned {
            self.step(state, Label::new(victim, "reconnects"), |next| {
                next.network = Network::Shaky
            });
            self.step(state, Label::new(victim, "loses its read lease"), |next| {
                next.routers[victim].lacks_read_lease = true;
            });
        } else if state.partitions < partitions_max {
            self.step(state, Label::new(victim, "is partitioned"), |next| {
                next.network = Network::Partitioned;
                next.partitions += 1;
            });
        }
    }

    fn advance_write(&mut self, state: &State, router: usize) {
        let write = state.writes[router];
        // Only the victim runs out of time, or refuses a write as a minority.
        let may_give_up = router == self.setup.victim && state.network != Network::Whole;
        if may_give_up && matches!(write.step, Step::Start | Step::Hold(_)) {
            self.label = Label::new(router, "gives up");
            self.give_up(*state, router);
        }
        match write.step {
            Step::Done => {}
            Step::Idle => self.receive_request(*state, router),
            Step::Start => self.start(*state, router),
            Step::Hold(next) if !self.is_valid(&write, next) => {
                self.label = Label::new(router, "fails to validate");
                self.back_off(*state, router);
            }
            Step::Hold(next) if self.are_holds_known(state, router) => {
                self.label = Label::new(router, "validates");
                self.convert_holds(*state, router, next);
            }
            Step::Run if self.must_yield(&write) => {
                self.label = Label::new(router, "yields");
                self.back_off(*state, router);
            }
            _ => members(write.todo).for_each(|replica| self.send(*state, router, replica)),
        }
    }

    fn receive_request(&mut self, mut state: State, router: usize) {
        let victim = self.setup.victim;
        let is_unconfirmed = match state.writes[victim].step {
            Step::Idle => false,
            Step::Done => contains(state.failed, victim),
            _ => true,
        };
        let write = &mut state.writes[router];
        write.step = Step::Start;
        write.follows_victims_set = self.is_victims_set(victim)
            && is_unconfirmed
            && state.network != Network::Whole
            && matches!(self.kind(router), Kind::Set | Kind::Add);
        if self.kind(router) != Kind::Repair {
            self.checker.note(&mut state, Event::Begin(router));
        }
        self.label = Label::new(router, "gets a request");
        self.emit(state);
    }

    fn start(&mut self, mut state: State, router: usize) {
        let own = state.routers[router];
        let write = state.writes[router];
        // The backoff before a retry outlasts a poll.
        let has_polled = own.published_holds == 0 && own.published_deletes == own.deletes;
        let may_retry = has_polled && !self.is_partitioned(&state, router);
        if own.lacks_read_lease || (write.is_retry && !may_retry) {
            return;
        }
        state.writes[router].job = if write.is_repeated_delete {
            Kind::Delete
        } else {
            self.kind(router)
        };
        self.label = Label::new(router, "starts");
        self.begin(state, router, Step::Survey, BOTH);
    }

    /// The router publishes its holds and pending deletes, reads those of the others, and renews its read lease.
    fn poll(&mut self, mut state: State, router: usize) {
        let before = state.routers;
        let others = (0..ROUTERS).filter(|other| *other != router);
        let mut own = before[router];
        own.deletes &= !own.helped;
        let unreadable = own.holds | own.deletes;
        if unreadable == 0 {
            own.unaware = 0;
        } else if unreadable & !own.published() != 0 {
            own.unaware = mask(others.clone().filter(|other| !self.only_reads(&state, *other)));
        }
        own.published_holds = own.holds;
        own.published_deletes = own.deletes;
        own.helped = 0;
        own.lacks_read_lease = false;
        own.has_polled_hold = false;
        for other in others {
            if !self.only_reads(&state, router) {
                own.polled[other] = before[other].published();
            }
            own.has_polled_hold |= before[other].published_holds != 0;
            state.routers[other].unaware &= !bit(router);
        }
        state.routers[router] = own;
        if state.routers != before {
            self.label = Label::new(router, "polls");
            self.emit(state);
        }
    }

    fn apply_pending_delete(&mut self, state: &State, router: usize, replica: usize) {
        let own = state.routers[router];
        let is_reachable = self.link(state, router, replica) != Network::Partitioned;
        let delete = |next: &mut State| {
            next.replicas[replica].item = Item::Nothing;
            // A pending delete waits until the write can no longer arrive.
            next.late[router].take_if(|(at, _)| usize::from(*at) == replica);
        };
        let may_apply = !own.lacks_read_lease || !self.has(Rule::DeletesNeedLease);
        if contains(own.deletes, replica) && is_reachable && may_apply {
            let label = Label::new(router, "applies its pending delete").at(replica);
            self.step(state, label, |next| {
                next.routers[router].deletes &= !bit(replica);
                delete(next);
            });
        }
        if contains(own.published_deletes & !own.helped, replica)
            && router == self.setup.victim
            && !is_reachable
        {
            let label = Label::new(router, "has its pending delete applied by another").at(replica);
            self.step(state, label, |next| {
                next.routers[router].helped |= bit(replica);
                delete(next);
            });
        }
    }

    /// The key's lease expires, or a placeholder does.
    fn expire(&mut self, state: &State, router: usize, replica: usize) {
        let Replica { item, lease } = state.replicas[replica];
        // A lease expires only when another write wants it, which saves states.
        let wants_lease = |write: &Write| write.step == Step::Survey && contains(write.todo, replica);
        let is_renewed = self.link(state, router, replica) == Network::Whole;
        if lease == Some(router as u8) && !is_renewed && state.writes.iter().any(wants_lease) {
            self.step(
                state,
                Label::new(router, "loses the key's lease").at(replica),
                |next| {
                    next.replicas[replica].lease = None;
                    next.writes[router].lapsed |= bit(replica);
                },
            );
        }
        // A placeholder lasts for 5 s, so only a long partition outlasts it.
        let is_long = self.is_partitioned(state, router) && state.routers[router].lacks_read_lease;
        if is_long && lease.is_none() && matches!(item, Item::Placeholder(_)) {
            self.step(
                state,
                Label::new(router, "outlasts the placeholder").at(replica),
                |next| {
                    next.replicas[replica].item = Item::Nothing;
                },
            );
        }
    }

    fn deliver_late_command(&mut self, state: &State, router: usize, replica: usize) {
        let Some((at, command)) = state.late[router] else {
            return;
        };
        if usize::from(at) == replica && self.link(state, router, replica) != Network::Partitioned {
            self.step(
                state,
                Label::new(router, "has its command arrive late").at(replica),
                |next| {
                    next.replicas[replica].execute(router, command);
                    next.late[router] = None;
                },
            );
        }
    }
}

/// A hasher that is much faster than the standard one, and good enough for states.
#[derive(Default)]
struct Mixer(u64);
type FastHash = BuildHasherDefault<Mixer>;

impl Hasher for Mixer {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_usize(&mut self, number: usize) {
        self.write_u64(number as u64);
    }

    fn write_u64(&mut self, number: u64) {
        let wide = u128::from(self.0 ^ number ^ 0x243f_6a88_85a3_08d3) * 0x9e37_79b9_7f4a_7c15;
        self.0 = wide as u64 ^ (wide >> 64) as u64;
    }
}

#[derive(Default)]
struct Findings {
    states: usize,
    confirmed_in_partition: usize,
    /// The first fault, and its trace.
    fault: Option<(Fault, Vec<String>)>,
}

/// How the search has first reached a state.
struct Way {
    from: Option<usize>,
    label: Label,
    items: [Item; 2],
}

impl Setup {
    fn first_state(&self) -> State {
        let mut state = State::default();
        if self.weather == Weather::PartitionFirst {
            state.network = Network::Partitioned;
            state.partitions = 1;
        }
        for replica in &mut state.replicas {
            replica.item = Item::of(self.first);
        }
        for (write, kind) in state.writes.iter_mut().zip(self.mix) {
            write.step = if kind.is_some() { Step::Idle } else { Step::Done };
        }
        state
    }

    /// Searches breadth first, and knows states by 64 bits of their hash.
    fn explore(self, findings: &mut Findings) {
        let orders = BTreeSet::from([Order {
            value: self.first,
            ..Order::default()
        }]);
        let checker = Checker {
            kinds: self.mix.map(Option::unwrap_or_default),
            histories: vec![History {
                orders,
                ..History::default()
            }],
            ..Checker::default()
        };
        let mut model = Model {
            setup: self,
            checker,
            label: Label::default(),
            successors: Vec::new(),
            confirmed_in_partition: 0,
        };
        let mut seen = HashSet::<u64, FastHash>::default();
        let mut ways = Vec::new();
        let mut queue = VecDeque::from([(None, self.first_state())]);
        while let Some((way, state)) = queue.pop_front() {
            if let Some(fault) = state.fault.or_else(|| model.judge_end(&state)) {
                findings.fault = Some((fault, self.trace(&ways, way)));
                break;
            }
            model.expand(&state);
            for (next, label) in model.successors.drain(..) {
                if seen.insert(FastHash::default().hash_one(next)) {
                    queue.push_back((Some(ways.len()), next));
                    let items = next.replicas.map(|replica| replica.item);
                    ways.push(Way {
                        from: way,
                        label,
                        items,
                    });
                }
            }
        }
        findings.states += seen.len();
        findings.confirmed_in_partition += model.confirmed_in_partition;
    }

    fn trace(&self, ways: &[Way], last: Option<usize>) -> Vec<String> {
        let backwards = std::iter::successors(last, |way| ways[*way].from).map(|way| &ways[way]);
        let mut lines =
            Vec::from_iter(backwards.map(|way| format!("{:<50} {:?}", way.label.text(), way.items)));
        lines.push(format!("{self:?}"));
        lines.reverse();
        lines
    }
}

/// One line of the output.
struct Run {
    name: String,
    without: Option<Rule>,
    weather: Weather,
    mixes: Vec<Vec<Kind>>,
}

impl Run {
    /// Tries each mix on all routers, with and without an item, until it finds a fault.
    fn explore(&self) -> Findings {
        const PLACEMENTS: [[usize; ROUTERS]; 6] =
            [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
        // A victim 1 would mirror victim 0. Victim 2 has no replica, and is left out of the large runs.
        let victims: &[usize] = if self.weather == Weather::Shaky {
            &[0, 2]
        } else {
            &[0]
        };
        let mut findings = Findings::default();
        for kinds in &self.mixes {
            let placed = PLACEMENTS.map(|placement| placement.map(|index| kinds.get(index).copied()));
            for mix in BTreeSet::from(placed) {
                for &victim in victims {
                    for first in [NO_ITEM, FIRST_VALUE] {
                        let setup = Setup {
                            without: self.without,
                            weather: self.weather,
                            mix,
                            first,
                            victim,
                        };
                        setup.explore(&mut findings);
                        if findings.fault.is_some() {
                            return findings;
                        }
                    }
                }
            }
        }
        findings
    }
}

/// Every pair of writes but two repairs.
fn pairs() -> Vec<Vec<Kind>> {
    let kinds = [Kind::Repair, Kind::Incr, Kind::Add, Kind::Delete, Kind::Set];
    let mut pairs = Vec::new();
    for (index, second) in kinds.into_iter().enumerate().skip(1) {
        pairs.extend(kinds[..=index].iter().map(|first| vec![*first, second]));
    }
    pairs
}

fn runs(ops: usize) -> Vec<Run> {
    use Kind::{Add, Delete, Incr, Set};
    let all_rules = |name: &str, weather, mixes| Run {
        name: format!("all rules, {name}"),
        without: None,
        weather,
        mixes,
    };
    let mut runs = vec![all_rules("pairs", Weather::Shaky, pairs())];
    for (rule, kinds) in RULES {
        let weather = if rule == Rule::DeletesNeedLease {
            Weather::Flaps
        } else {
            Weather::Shaky
        };
        runs.push(Run {
            name: format!("without {rule:?}"),
            without: Some(rule),
            weather,
            mixes: vec![kinds.to_vec()],
        });
    }
    if ops > 2 {
        runs.push(all_rules("pairs in two partitions", Weather::Flaps, pairs()));
        for (kinds, weather) in [
            ([Add, Add, Add], Weather::Clean),
            ([Incr, Incr, Incr], Weather::Clean),
            ([Incr, Incr, Add], Weather::Clean),
            ([Set, Set, Incr], Weather::PartitionFirst),
            ([Delete, Delete, Add], Weather::PartitionFirst),
        ] {
            runs.push(all_rules(&format!("{kinds:?}"), weather, vec![kinds.to_vec()]));
        }
    }
    runs
}

fn main() {
    let args: Vec<String> = std::env::args().collect();
    let value_of = |name: &str| {
        let at = args.iter().position(|arg| arg == name)?;
        Some(args.get(at + 1).expect("a value").as_str())
    };
    let ops = value_of("--ops").map_or(2, |ops| ops.parse().expect("a number"));
    assert!((2..=ROUTERS).contains(&ops), "--ops is 2 or 3");
    let only = value_of("--only").unwrap_or_default();
    let mut failed = false;
    for run in runs(ops).iter().filter(|run| run.name.contains(only)) {
        let findings = run.explore();
        let (outcome, is_expected) = match &findings.fault {
            Some((fault, _)) => (format!("{fault:?}").to_uppercase(), run.without.is_some()),
            None => (
                "holds".to_owned(),
                run.without.is_none() && findings.confirmed_in_partition > 0,
            ),
        };
        failed |= !is_expected;
        let remark = if is_expected { "" } else { "  NOT AS EXPECTED" };
        println!(
            "{:<36} {outcome:<6} {:>9} states{remark}",
            run.name, findings.states
        );
        if let Some((_, trace)) = findings.fault.filter(|_| args.iter().any(|arg| arg == "--trace")) {
            trace.iter().for_each(|line| println!("    {line}"));
        }
    }
    std::process::exit(i32::from(failed));
}
