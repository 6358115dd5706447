//! The steps of concurrent writes to one key on two servers, under epochs and tokens.
//!
//! It relies on `leases.rs`, and has no clock: any server can be put out, and any token broken, at any moment. After
//! each step, clients read each server that would answer.

use std::collections::BTreeSet;

use crate::explorer::{narrow, Fault, Findings, Label, Model, Step};
use crate::history::{Event, Histories, HistoryId, Item, Kind, Reply, Value};
use crate::history::{FIRST_VALUE, NO_ITEM, UNCHANGED, WRITES_MAX};
use crate::mask::{bit, contains, mask, members, Mask};

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Rule {
    /// A server answers only under a lease.
    OnlyLeasedServersAnswer,
    /// It refuses a `prepare`, `take` or `abort` of any epoch but its own.
    EpochsAreChecked,
    /// At these steps, it logs the key if the write skips a replica.
    SkipsAreLogged,
    /// It refuses a write that began before its return.
    ReturnsEndWrites,
    /// Every other step needs the key's token.
    TokensAreChecked,
    /// A server refuses tokens up to the highest one that was broken there, except from the key's holder.
    FloorsRefuse,
    /// A router that breaks a token has a higher one.
    BreakersRankHigher,
    /// It releases nothing before all replicas have answered.
    FloorsBeforeRelease,
    /// A server that returns stays closed until it has deleted the keys in the other's log.
    ClosedUntilClean,
    /// That log counts once the other has adopted the view of the return.
    LogsCloseFirst,
    /// If the log is lost, the server drops the key.
    MissingLogsDrop,
    /// A server that restarts always returns in a new view.
    NewRunsRejoin,
    /// Until a dropped key is refilled, a server refuses writes that skip the other replica.
    RefillsComeFirst,
}

/// The path on which writes begin.
#[derive(Clone, Copy, PartialEq)]
pub enum Path {
    Staged,
    Leader,
}

#[derive(Clone, Copy, PartialEq)]
pub enum LastReplica {
    Stays,
    /// It may crash, or be given up. The item may then vanish, but nothing stale may return.
    MayFail,
}

#[derive(Clone, Copy)]
pub struct Setup {
    pub without: Option<Rule>,
    /// How many views may follow the first.
    pub views: u8,
    pub crashes: u8,
    pub path: Path,
    pub last_replica: LastReplica,
}

impl Setup {
    /// The leader path hides by destroying, so it can lose the item if its leader goes out while its router stalls.
    fn item(self) -> Item {
        if self.last_replica == LastReplica::MayFail || self.path == Path::Leader && self.views > 0 {
            Item::MayVanish
        } else {
            Item::Stays
        }
    }
}

/// Checks each mix of writes, with and without an item at the start.
pub fn check(setups: &[Setup], mixes: &[Vec<Kind>]) -> Findings {
    let mut findings = Findings::default();
    let mut replies = Replies::default();
    for setup in setups {
        for (kinds, first) in mixes
            .iter()
            .flat_map(|kinds| [(kinds, FIRST_VALUE), (kinds, NO_ITEM)])
        {
            let mut model = Replicas {
                setup: *setup,
                kinds,
                first,
                histories: Histories::new(kinds, first, setup.item()),
                replies: &mut replies,
            };
            if findings.explore(&mut model) {
                findings.note = format!("{kinds:?} on {first}");
                return findings;
            }
        }
    }
    findings.note = format!(
        "{} replies without a server, {} after a return",
        replies.without_server, replies.after_return
    );
    findings
}

/// How many steps have acknowledged a write. They show that the design does not hold by refusing everything.
#[derive(Default)]
struct Replies {
    without_server: usize,
    after_return: usize,
}

const BOTH: Mask = 0b11;
const VIEWS_MAX: usize = 6;

type Epoch = u8;
type Token = u8;

#[derive(Clone, Copy, Hash, Default)]
struct Server {
    /// A placeholder is no item under a token.
    item: Value,
    stage: Option<Value>,
    token: Option<Token>,
    floor: Token,
    /// The view that it has adopted.
    epoch: Epoch,
    /// The view with which its latest time in service began.
    since: Epoch,
    /// It is open if this equals `since`.
    cleaned: Epoch,
    /// The epochs in which the key was written here without the other server.
    log: Mask,
    /// After a restart: the last view that was meant for its earlier run.
    earlier_run: Option<Epoch>,
    is_refilled: bool,
}

impl Server {
    fn base(&self) -> (Rank, Value) {
        match (self.stage, self.item) {
            (None, NO_ITEM) => (Rank::Miss, NO_ITEM),
            (Some(result), NO_ITEM) => (Rank::Stage, result),
            (Some(result), _) => (Rank::StageOverItem, result),
            (None, item) => (Rank::Item, item),
        }
    }

    fn open(&mut self) {
        self.cleaned = self.since;
    }

    fn drop_key(&mut self) {
        self.item = NO_ITEM;
        self.stage = None;
        self.token = None;
        self.is_refilled = false;
    }
}

/// How good a server's value is as the base of a write on the leader path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
enum Rank {
    #[default]
    Unranked,
    Miss,
    Stage,
    StageOverItem,
    Item,
}

/// `Take` to `Release` are the leader path.
#[derive(Clone, Copy, PartialEq, Hash, Default)]
enum Phase {
    #[default]
    Idle,
    Prepare,
    Commit,
    Abort,
    Take,
    Hide,
    Run,
    Store,
    Release,
    Done,
}

impl Phase {
    fn action(self) -> &'static str {
        match self {
            Self::Prepare => "prepares at",
            Self::Commit => "commits at",
            Self::Abort => "aborts at",
            Self::Take => "takes the key at",
            Self::Hide => "hides or repairs at",
            Self::Run => "runs at",
            Self::Store => "stores at",
            Self::Release => "releases at",
            Self::Idle | Self::Done => unreachable!("it visits no server"),
        }
    }
}

/// What a write on the leader path has decided to do.
#[derive(Clone, Copy, Hash)]
struct Plan {
    leader: u8,
    result: Value,
    reply: Reply,
}

#[derive(Clone, Copy, Hash, Default)]
struct Write {
    phase: Phase,
    token: Token,
    began: Epoch,
    epoch: Epoch,
    /// The servers that have not answered in this phase.
    todo: Mask,
    /// The highest token that it breaks.
    floor: Token,
    /// Whether it has met another holder in this phase.
    is_busy: bool,
    seen: [(Rank, Value); 2],
    plan: Option<Plan>,
}

#[derive(Clone, Copy, Hash, Default)]
struct State {
    /// The servers in service, by epoch.
    views: [Mask; VIEWS_MAX],
    last: Epoch,
    crashes: u8,
    servers: [Server; 2],
    writes: [Write; WRITES_MAX],
    history: HistoryId,
}

impl State {
    fn in_service(&self, epoch: Epoch) -> Mask {
        self.views[usize::from(epoch)]
    }

    fn highest_token(&self) -> Token {
        self.servers
            .iter()
            .filter_map(|server| server.token)
            .max()
            .unwrap_or(0)
    }

    /// Whether this server has all that was acknowledged, so that the other one may crash.
    fn is_complete(&self, at: usize) -> bool {
        let server = &self.servers[at];
        server.is_refilled
            && server.cleaned == server.since
            && (server.since..=self.last).all(|epoch| contains(self.in_service(epoch), at))
    }

    /// Whether a write on the leader path is between its second step and its end, or about to be.
    fn hides(&self) -> bool {
        let changes = |write: &Write| write.plan.is_some_and(|plan| plan.reply != UNCHANGED);
        self.writes
            .iter()
            .any(|write| changes(write) && write.phase != Phase::Release)
    }

    fn enter(&mut self, number: usize, phase: Phase) {
        let all = self.in_service(self.writes[number].epoch);
        let write = &mut self.writes[number];
        if phase == Phase::Done {
            *write = Write {
                phase,
                ..Write::default()
            };
            return;
        }
        let leader = write.plan.map_or(0, |plan| bit(plan.leader.into()));
        write.phase = phase;
        write.todo = match phase {
            Phase::Hide | Phase::Store => all & !leader,
            Phase::Run => leader,
            _ => all,
        };
        write.seen = Default::default();
        write.is_busy = false;
    }

    fn adopt_next_view(&mut self, at: usize) {
        let epoch = self.servers[at].epoch + 1;
        self.servers[at].epoch = epoch;
        if !contains(self.in_service(epoch - 1), at) && contains(self.in_service(epoch), at) {
            self.servers[at].since = epoch;
        }
    }
}

struct Replicas<'a> {
    setup: Setup,
    kinds: &'a [Kind],
    first: Value,
    histories: Histories,
    replies: &'a mut Replies,
}

impl Replicas<'_> {
    fn keeps(&self, rule: Rule) -> bool {
        self.setup.without != Some(rule)
    }

    /// A lease cannot outlast a settled view without its server.
    fn answers(&self, state: &State, at: usize) -> bool {
        let server = &state.servers[at];
        let known = if self.keeps(Rule::OnlyLeasedServersAnswer) {
            state.last
        } else {
            server.epoch
        };
        (server.epoch..=known).all(|epoch| contains(state.in_service(epoch), at))
            && (server.cleaned == server.since || !self.keeps(Rule::ClosedUntilClean))
            && server.earlier_run.is_none_or(|last| server.since > last)
    }

    /// The checks of `prepare`, `take` and `abort`. A step that is refused waits, so its write goes on in a later
    /// view, or never.
    fn admit(&self, state: &mut State, number: usize, at: usize) -> bool {
        let write = state.writes[number];
        let server = state.servers[at];
        let skips = state.in_service(write.epoch) != BOTH;
        if skips && self.keeps(Rule::SkipsAreLogged) {
            state.servers[at].log |= bit(write.epoch.into());
        }
        let may_be_alone = server.is_refilled || self.setup.last_replica == LastReplica::MayFail;
        let is_above_floor = write.token > server.floor || server.token == Some(write.token);
        self.answers(state, at)
            && (write.epoch == server.epoch || !self.keeps(Rule::EpochsAreChecked))
            && (write.began >= server.since || !self.keeps(Rule::ReturnsEndWrites))
            && (!skips || may_be_alone || !self.keeps(Rule::RefillsComeFirst))
            && (is_above_floor || !self.keeps(Rule::FloorsRefuse))
    }

    /// One step of a write at one server. `None` if the server refuses it.
    fn visit(&self, mut state: State, number: usize, at: usize) -> Option<State> {
        let phase = state.writes[number].phase;
        if matches!(phase, Phase::Prepare | Phase::Take | Phase::Abort) && !self.admit(&mut state, number, at)
        {
            return None;
        }
        let write = &mut state.writes[number];
        let server = &mut state.servers[at];
        let is_own = server.token == Some(write.token);
        match phase {
            Phase::Prepare if (server.token.is_some() || server.stage.is_some()) && !is_own => {
                write.is_busy = true
            }
            Phase::Prepare => {
                server.token = Some(write.token);
                server.stage = Some(self.kinds[number].effect(number, server.item).0);
                write.seen[at] = (Rank::Unranked, server.item);
            }
            Phase::Take if !is_own && write.plan.is_some() => return None,
            Phase::Take => {
                server.floor = server.floor.max(write.floor);
                if is_own || server.token.is_none_or(|token| token <= write.floor) {
                    server.token = Some(write.token);
                } else {
                    write.is_busy = true;
                }
                write.seen[at] = server.base();
            }
            Phase::Commit if is_own => {
                server.item = server.stage.take()?;
                server.token = None;
            }
            Phase::Abort if is_own => {
                server.stage = None;
                server.token = None;
            }
            Phase::Release if is_own => server.token = None,
            Phase::Hide | Phase::Run | Phase::Store => {
                if !is_own && self.keeps(Rule::TokensAreChecked) {
                    return None;
                }
                let plan = write.plan?;
                let hides = phase == Phase::Hide && plan.reply != UNCHANGED;
                server.item = if hides { NO_ITEM } else { plan.result };
                server.stage = None;
            }
            _ => {}
        }
        write.todo &= !bit(at);
        Some(state)
    }

    /// The reply to a write that all replicas have prepared. `None` if it must be aborted.
    fn staged_reply(&self, write: &Write, number: usize, replicas: Mask) -> Option<Reply> {
        let kind = self.kinds[number];
        let bases = BTreeSet::from_iter(members(replicas).map(|at| write.seen[at].1));
        let only_some_miss = bases.contains(&NO_ITEM) && bases.len() > 1;
        if write.is_busy || only_some_miss && !matches!(kind, Kind::Set | Kind::Delete) {
            return None;
        }
        Some(kind.effect(number, *bases.last()?).1)
    }

    /// The best replica leads. A write that is repeated in a new view keeps its result.
    fn plan(&self, write: &Write, number: usize, replicas: Mask) -> Option<Plan> {
        let leader = members(replicas).max_by_key(|at| write.seen[*at].0)?;
        let (result, reply) = match write.plan {
            Some(plan) => (plan.result, plan.reply),
            None => self.kinds[number].effect(number, write.seen[leader].1),
        };
        Some(Plan {
            leader: narrow(leader),
            result,
            reply,
        })
    }

    /// Goes on while no server is left to ask. Returns the reply for the client, if it is due.
    fn advance(&self, state: &mut State, number: usize) -> Option<Reply> {
        let mut due = None;
        while state.writes[number].todo == 0 && state.writes[number].phase != Phase::Done {
            let write = state.writes[number];
            let replicas = state.in_service(write.epoch);
            let next = match write.phase {
                Phase::Prepare => {
                    due = self.staged_reply(&write, number, replicas);
                    if due.is_some() {
                        Phase::Commit
                    } else {
                        Phase::Abort
                    }
                }
                Phase::Abort => {
                    state.writes[number].began = write.epoch;
                    self.choose_token(state, number, state.highest_token());
                    Phase::Take
                }
                Phase::Take if write.is_busy => Phase::Release,
                Phase::Take => {
                    state.writes[number].plan = self.plan(&write, number, replicas);
                    Phase::Hide
                }
                Phase::Hide => Phase::Run,
                Phase::Run => Phase::Store,
                Phase::Store => {
                    if self.kinds[number] != Kind::Repair {
                        due = write.plan.map(|plan| plan.reply);
                    }
                    if replicas == BOTH {
                        for server in &mut state.servers {
                            server.is_refilled |= write.began >= server.since;
                        }
                    }
                    Phase::Release
                }
                _ => Phase::Done,
            };
            state.enter(number, next);
        }
        due
    }

    /// Gives a write the lowest new token that it may use. No two writes share one.
    fn choose_token(&self, state: &mut State, number: usize, floor: Token) {
        let write = &mut state.writes[number];
        let above = if self.keeps(Rule::BreakersRankHigher) {
            write.token.max(floor)
        } else {
            write.token
        };
        write.token = narrow(number + 1);
        while write.token <= above {
            write.token += narrow::<Token>(WRITES_MAX);
        }
        write.floor = floor;
    }

    /// What can happen to a server: it goes out, returns, adopts a view, opens or crashes.
    fn server_steps(&self, state: &State, at: usize, found: &mut Vec<(State, Label)>) {
        let mut offer = |action, change: &dyn Fn(&mut State)| {
            let mut next = *state;
            change(&mut next);
            found.push((next, (action, at, 0)));
        };
        let server = state.servers[at];
        let other = 1 - at;
        let is_in = contains(state.in_service(state.last), at);
        let may_go = self.setup.item() == Item::MayVanish || !state.hides();
        let may_be_last = self.setup.last_replica == LastReplica::MayFail;
        if state.last < self.setup.views && (!is_in || may_go) {
            offer(
                if is_in {
                    "a view puts out"
                } else {
                    "a view takes in"
                },
                &|next| {
                    next.last += 1;
                    next.views[usize::from(next.last)] = state.in_service(state.last) ^ bit(at);
                },
            );
        }
        if server.epoch < state.last {
            offer("the next view is adopted by", &|next| next.adopt_next_view(at));
        }
        if server.cleaned < server.since {
            let missed =
                (server.cleaned..server.since).filter(|epoch| state.in_service(*epoch) == bit(other));
            let missed = mask(missed.map(usize::from));
            if state.servers[other].epoch >= server.since || missed == 0 || !self.keeps(Rule::LogsCloseFirst)
            {
                offer("the other's log is applied by", &|next| {
                    if state.servers[other].log & missed != 0 {
                        next.servers[at].drop_key();
                    }
                    next.servers[at].open();
                });
            }
            if may_be_last && !contains(state.in_service(server.epoch), other) {
                offer("no log is got by", &|next| {
                    if missed != 0 && self.keeps(Rule::MissingLogsDrop) {
                        next.servers[at].drop_key();
                    }
                    next.servers[at].open();
                });
            }
        }
        if state.crashes < self.setup.crashes && may_go && (may_be_last || state.is_complete(other)) {
            // A lost log counts as one that has the key in all epochs.
            let all_epochs = mask(0..=state.last.into());
            offer("a crash empties", &|next| {
                next.servers[at] = Server {
                    log: if self.keeps(Rule::MissingLogsDrop) {
                        all_epochs
                    } else {
                        0
                    },
                    earlier_run: self.keeps(Rule::NewRunsRejoin).then_some(state.last),
                    epoch: server.epoch,
                    since: server.since,
                    cleaned: server.cleaned,
                    ..Server::default()
                };
                next.crashes += 1;
            });
        }
    }

    fn begin(&mut self, mut state: State, number: usize, epoch: Epoch) -> State {
        let is_repair = self.kinds[number] == Kind::Repair;
        let (phase, floor) = if self.setup.path == Path::Staged && !is_repair {
            (Phase::Prepare, 0)
        } else {
            (Phase::Take, state.highest_token())
        };
        state.writes[number].began = epoch;
        state.writes[number].epoch = epoch;
        self.choose_token(&mut state, number, floor);
        state.enter(number, phase);
        if !is_repair {
            self.histories.note(&mut state.history, Event::Begin(number));
        }
        state
    }

    /// What a router can do with its write without a server. It may know any earlier view.
    fn router_steps(&mut self, state: &State, number: usize, found: &mut Vec<(State, Label)>) {
        let write = state.writes[number];
        let usable = |from: Epoch| (from..=state.last).filter(|epoch| state.in_service(*epoch) != 0);
        match write.phase {
            Phase::Idle => {
                for epoch in usable(0) {
                    let next = self.begin(*state, number, epoch);
                    found.push((next, ("begins, in view", number + 1, epoch.into())));
                }
            }
            Phase::Commit | Phase::Release | Phase::Done => {}
            phase => {
                let repeated = if matches!(phase, Phase::Prepare | Phase::Abort) {
                    phase
                } else {
                    Phase::Take
                };
                for epoch in usable(write.epoch + 1) {
                    let mut next = *state;
                    next.writes[number].epoch = epoch;
                    next.enter(number, repeated);
                    found.push((next, ("goes on, in view", number + 1, epoch.into())));
                }
            }
        }
        if write.phase == Phase::Take && write.plan.is_none() && !self.keeps(Rule::FloorsBeforeRelease) {
            let mut next = *state;
            next.enter(number, Phase::Release);
            found.push((next, ("gives up", number + 1, 0)));
        }
    }

    /// Sends the reply of a write that has run in `epoch`. Returns whether any order explains it.
    fn reply(&mut self, state: &mut State, number: usize, epoch: Epoch, reply: Reply) -> bool {
        if state.in_service(epoch) != BOTH {
            self.replies.without_server += 1;
        } else if epoch > 0 {
            self.replies.after_return += 1;
        }
        self.histories
            .note(&mut state.history, Event::Reply(number, reply))
    }

    /// Where no item may vanish, the leader path begins no change once a server of its view is out or empty.
    fn risks_item(&self, state: &State, next: &State, epoch: Epoch) -> bool {
        self.setup.item() == Item::Stays
            && next.hides()
            && !state.hides()
            && state.in_service(epoch) == BOTH
            && (epoch < state.last || members(BOTH).any(|at| !self.answers(state, at)))
    }

    /// Reads the servers in both orders.
    fn read(&mut self, state: &mut State) -> Option<Fault> {
        for at in [0, 1, 0] {
            let server = state.servers[at];
            let is_hit = self.answers(state, at) && server.stage.is_none() && server.item != NO_ITEM;
            if is_hit && !self.histories.note(&mut state.history, Event::Read(server.item)) {
                return Some(Fault::Stale);
            }
        }
        None
    }
}

impl Model for Replicas<'_> {
    type State = State;

    fn start(&mut self) -> State {
        let server = Server {
            item: self.first,
            is_refilled: true,
            ..Server::default()
        };
        let mut state = State {
            servers: [server; 2],
            ..State::default()
        };
        state.views[0] = BOTH;
        state
    }

    fn steps(&mut self, state: &State, steps: &mut Vec<Step<State>>) {
        let mut found = Vec::new();
        for at in members(BOTH) {
            self.server_steps(state, at, &mut found);
        }
        for number in 0..self.kinds.len() {
            self.router_steps(state, number, &mut found);
            let write = state.writes[number];
            for at in members(write.todo) {
                let Some(mut next) = self.visit(*state, number, at) else {
                    continue;
                };
                let label = (write.phase.action(), number + 1, at);
                let due = self.advance(&mut next, number);
                if due.is_some_and(|reply| !self.reply(&mut next, number, write.epoch, reply)) {
                    steps.push((next, label, Some(Fault::Reply)));
                }
                if !self.risks_item(state, &next, write.epoch) {
                    found.push((next, label));
                }
            }
        }
        for (mut next, label) in found {
            let fault = self.read(&mut next);
            steps.push((next, label, fault));
        }
    }
}
