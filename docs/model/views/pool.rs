//! One key in a pool of three servers: resizes, flushes, and returns while other servers are out.
//!
//! It relies on `replicas.rs` for the order of writes. So one client sends its commands one after the other, and a write
//! has one step at each server. Beside them runs a *copy*, which stands for migrations, refills and repairs: it takes the
//! key at all its servers, and stores the newest value that it has found. After each step, clients read each server that
//! would answer. A miss is always allowed.

use crate::explorer::{Fault, Findings, Label, Model, Step};
use crate::mask::{bit, contains, mask, members, Mask};

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Rule {
    /// A key stays closed until the other replica's log has come. If that server is given up, the key is dropped.
    SharedKeysStayClosed,
    /// If no replica of a key is in service, a delete is logged by all servers that are.
    BystandersLog,
    /// A returning server that gets none of these logs is emptied.
    BystanderLogsAreNeeded,
    /// A server hands out its log also while it is closed itself.
    ClosedServersGiveLogs,
    /// A flush is acknowledged when all servers in service have applied it.
    FlushesAwaitAll,
    /// They log it for those that are out.
    FlushesAreLogged,
    /// They refuse a flush of any epoch but their own.
    FlushesCarryEpoch,
    /// A value that one server has given names that server's last flush. A server with a later one refuses to store it.
    CopiesNameTheirFlush,
    /// A server refuses a get of another phase.
    GetsNameThePhase,
    /// It refuses a copy of any epoch but its own.
    CopiesCarryEpoch,
    /// Writes and copies of a phase wait until all servers in service have adopted it.
    PhasesAwaitServers,
    /// A server drops what is left of a key before it owns that key again.
    LeftoversAreDropped,
    /// A server that returns in another phase than the last one that it has served in is emptied.
    MissedPhasesEmpty,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Command {
    Set,
    Delete,
    /// It stands for `flush_all` and deletes by prefix.
    Flush,
}

impl Command {
    fn action(self) -> &'static str {
        match self {
            Self::Set => "a set reaches a server, in view",
            Self::Delete => "a delete reaches a server, in view",
            Self::Flush => "a flush reaches a server, in view",
        }
    }
}

#[derive(Clone, Copy)]
pub struct Setup {
    pub without: Option<Rule>,
    /// The owners of the key at the start, and after a resize. The next resize leads back.
    pub placements: [Mask; 2],
    /// The servers that can go out.
    pub failing: Mask,
    /// How many views may put one of them out or take it in.
    pub service_changes: u8,
    /// How many may begin a phase of a resize.
    pub phases: u8,
}

/// Checks each list of commands.
pub fn check(setups: &[Setup], scripts: &[&[Command]]) -> Findings {
    let mut findings = Findings::default();
    let mut late_replies = 0;
    for setup in setups {
        for commands in scripts {
            let mut model = Pool {
                setup: *setup,
                commands,
                late_replies: &mut late_replies,
            };
            if findings.explore(&mut model) {
                findings.note = format!("{commands:?} with {} of 3", setup.placements[0].count_ones());
                return findings;
            }
        }
    }
    findings.note = format!("{late_replies} replies in the last view");
    findings
}

const SERVERS: usize = 3;
pub const ALL: Mask = 0b111;
/// A mask has a bit for each epoch.
const VIEWS_MAX: usize = Mask::BITS as usize;

type Epoch = u8;
/// The number of the command that has stored a value. The first value has 0.
type Version = u8;

#[derive(Clone, Copy, Hash, Default)]
struct View {
    in_service: Mask,
    /// The servers that store the key's writes.
    owners: Mask,
    /// While a warm resize migrates: the former owners. Gets may read them, and writes delete the key there.
    former: Mask,
    /// How many phases have begun.
    phase: u8,
}

impl View {
    fn holders(self) -> Mask {
        self.owners | self.former
    }

    fn serving_holders(self) -> Mask {
        self.holders() & self.in_service
    }

    /// The servers that a delete must reach.
    fn witnesses(self) -> Mask {
        match self.serving_holders() {
            0 => self.in_service,
            holders => holders,
        }
    }
}

/// Who has a key's token. A write may break that of a copy at any moment.
#[derive(Clone, Copy, PartialEq, Hash)]
enum Token {
    Write,
    Copy,
}

#[derive(Clone, Copy, Hash, Default)]
struct Server {
    item: Option<Version>,
    token: Option<Token>,
    /// The view that it has adopted.
    epoch: Epoch,
    /// The first epoch for which it may lack logs. `None` while the key is open.
    closed_from: Option<Epoch>,
    /// The epochs in which it has logged the key or a flush.
    log: Mask,
    has_flushed: bool,
}

impl Server {
    fn drop_key(&mut self) {
        self.item = None;
        self.token = None;
    }
}

/// The client's command that is under way.
#[derive(Clone, Copy, Hash)]
struct Request {
    epoch: Epoch,
    todo: Mask,
}

/// The state of a copy.
#[derive(Clone, Copy, Hash)]
struct Transfer {
    epoch: Epoch,
    to_take: Mask,
    to_store: Mask,
    /// The newest value so far, and whether its server had applied the flush.
    found: Option<(Version, bool)>,
}

#[derive(Clone, Copy, Hash, Default)]
struct State {
    views: [View; VIEWS_MAX],
    last: Epoch,
    /// The last phase that all servers in service have adopted.
    adopted_phase: u8,
    servers: [Server; SERVERS],
    /// How many commands are acknowledged. A lower version is stale.
    acknowledged: Version,
    request: Option<Request>,
    /// One runs at a time.
    copy: Option<Transfer>,
}

impl State {
    fn view(&self, epoch: Epoch) -> View {
        self.views[usize::from(epoch)]
    }

    /// A lease cannot outlast a settled view without its server.
    fn has_lease(&self, at: usize) -> bool {
        (self.servers[at].epoch..=self.last).all(|epoch| contains(self.view(epoch).in_service, at))
    }

    fn answers(&self, at: usize) -> bool {
        self.has_lease(at) && self.servers[at].closed_from.is_none()
    }

    fn settle(&mut self, view: View) {
        self.last += 1;
        self.views[usize::from(self.last)] = view;
    }

    /// Ends a copy that has nothing left to store, so that another may begin, and releases the tokens of one that has ended.
    fn end_idle_copy(&mut self) {
        let taken = mask((0..SERVERS).filter(|at| self.servers[*at].token == Some(Token::Copy)));
        self.copy
            .take_if(|copy| copy.to_take == 0 && (copy.found.is_none() || copy.to_store & taken == 0));
        if self.copy.is_none() {
            for at in members(taken) {
                self.servers[at].token = None;
            }
        }
    }

    /// The epochs for which a closed server needs logs.
    fn missed(&self, at: usize) -> Mask {
        let server = self.servers[at];
        let epochs = server.closed_from.unwrap_or(server.epoch)..server.epoch;
        mask(
            epochs
                .filter(|epoch| !contains(self.view(*epoch).in_service, at))
                .map(usize::from),
        )
    }
}

/// Offers a step, as its label and its change of the state.
type Offer<'a> = dyn FnMut(Label, &dyn Fn(&mut State)) + 'a;

struct Pool<'a> {
    setup: Setup,
    commands: &'a [Command],
    /// How many steps have acknowledged a command after all views. They show that the design does not hold by refusing
    /// everything.
    late_replies: &'a mut usize,
}

impl Pool<'_> {
    fn keeps(&self, rule: Rule) -> bool {
        self.setup.without != Some(rule)
    }

    /// The views in which a router may write or copy. It may know any earlier one.
    fn usable<'a>(&'a self, state: &'a State, from: Epoch) -> impl Iterator<Item = Epoch> + 'a {
        (from..=state.last).filter(|epoch| {
            state.view(*epoch).phase <= state.adopted_phase || !self.keeps(Rule::PhasesAwaitServers)
        })
    }

    fn leader_steps(&self, state: &State, offer: &mut Offer<'_>) {
        let view = state.view(state.last);
        if state.last - view.phase < self.setup.service_changes {
            for at in members(self.setup.failing) {
                let action = if contains(view.in_service, at) {
                    "a view puts out"
                } else {
                    "a view takes in"
                };
                let in_service = view.in_service ^ bit(at);
                offer((action, at, 0), &|next| next.settle(View { in_service, ..view }));
            }
        }
        let has_adopted = |at: usize| state.view(state.servers[at].epoch).phase == view.phase;
        if state.adopted_phase < view.phase && members(view.in_service).all(has_adopted) {
            offer(
                ("all servers have adopted phase", view.phase.into(), 0),
                &|next| next.adopted_phase = view.phase,
            );
        }
        if view.phase < self.setup.phases {
            let [first, second] = self.setup.placements;
            let others = if view.owners == first { second } else { first };
            let phases = match view.former {
                0 => [
                    ("a warm resize begins", others, view.owners),
                    ("a cold resize happens", others, 0),
                ],
                _ => [
                    ("the resize ends", view.owners, 0),
                    ("the resize is aborted", view.former, 0),
                ],
            };
            for (action, owners, former) in phases {
                let phase = view.phase + 1;
                offer((action, 0, 0), &|next| {
                    next.settle(View {
                        owners,
                        former,
                        phase,
                        ..view
                    })
                });
            }
        }
    }

    /// A server adopts any later view, and does not see those in between.
    fn adopt(&self, state: &mut State, at: usize, epoch: Epoch) {
        let before = state.servers[at].epoch;
        let was_out = (before..=epoch).any(|epoch| !contains(state.view(epoch).in_service, at));
        let gets_key =
            !contains(state.view(before).holders(), at) && contains(state.view(epoch).holders(), at);
        let server = &mut state.servers[at];
        server.epoch = epoch;
        if was_out {
            server.closed_from.get_or_insert(before);
        }
        if gets_key && self.keeps(Rule::LeftoversAreDropped) {
            server.drop_key();
        }
    }

    /// Whether the log of `other` is complete for the return of the server `at`, and can be fetched.
    fn gives_log(&self, state: &State, other: usize, at: usize) -> bool {
        let server = state.servers[other];
        other != at
            && server.epoch >= state.servers[at].epoch
            && (server.closed_from.is_none() || self.keeps(Rule::ClosedServersGiveLogs))
    }

    /// Whether a server must drop the key when it opens with the logs of `answered`. `None` if it must wait for more.
    fn must_drop(&self, state: &State, at: usize, answered: Mask) -> Option<bool> {
        let server = state.servers[at];
        let View {
            in_service, phase, ..
        } = state.view(server.epoch);
        let has_missed_phase = state.view(server.closed_from?).phase != phase;
        let mut must_drop = has_missed_phase && self.keeps(Rule::MissedPhasesEmpty);
        for epoch in members(state.missed(at)) {
            let view = state.views[epoch];
            must_drop |= members(answered).any(|other| contains(state.servers[other].log, epoch));
            if view.witnesses() != 0 && view.witnesses() & answered == 0 {
                // Only a server that is out can be given up.
                if view.witnesses() & in_service != 0 {
                    return None;
                }
                must_drop |= self.keeps(match view.serving_holders() {
                    0 => Rule::BystanderLogsAreNeeded,
                    _ => Rule::SharedKeysStayClosed,
                });
            }
        }
        Some(must_drop)
    }

    /// The ways in which a server can open: with whose logs, and whether it then drops the key.
    fn openings<'a>(&'a self, state: &'a State, at: usize) -> impl Iterator<Item = (Mask, bool)> + 'a {
        let server = state.servers[at];
        let returns = server.closed_from.is_some() && contains(state.view(server.epoch).in_service, at);
        let givers = mask((0..SERVERS).filter(|other| self.gives_log(state, *other, at)));
        (0..=ALL)
            .filter(move |answered| returns && answered & !givers == 0)
            .filter_map(move |answered| Some((answered, self.must_drop(state, at, answered)?)))
    }

    fn server_steps(&self, state: &State, at: usize, offer: &mut Offer<'_>) {
        for epoch in state.servers[at].epoch + 1..=state.last {
            offer(("a server adopts view", at, epoch.into()), &|next| {
                self.adopt(next, at, epoch)
            });
        }
        for (answered, must_drop) in self.openings(state, at) {
            offer(
                ("a server opens with the logs of the mask", at, answered.into()),
                &|next| {
                    next.servers[at].closed_from = None;
                    if must_drop {
                        next.servers[at].drop_key();
                    }
                },
            );
        }
    }

    /// The servers that a command goes to. Without any, it fails.
    fn targets(command: Command, view: View) -> Mask {
        match command {
            Command::Set if view.owners & view.in_service == 0 => 0,
            Command::Set | Command::Delete => view.witnesses(),
            Command::Flush => view.in_service,
        }
    }

    fn admits(&self, state: &State, command: Command, epoch: Epoch, at: usize) -> bool {
        let is_same_epoch = state.servers[at].epoch == epoch;
        match command {
            Command::Flush => state.has_lease(at) && (is_same_epoch || !self.keeps(Rule::FlushesCarryEpoch)),
            // A bystander only logs, so it need not be open.
            _ if !contains(state.view(epoch).holders(), at) => state.has_lease(at) && is_same_epoch,
            _ => state.answers(at) && is_same_epoch,
        }
    }

    fn apply(&self, state: &mut State, command: Command, request: Request, at: usize) {
        let view = state.view(request.epoch);
        let server = &mut state.servers[at];
        let logs = if command == Command::Flush {
            server.item = None;
            server.has_flushed = true;
            view.in_service != ALL && self.keeps(Rule::FlushesAreLogged)
        } else if contains(view.holders(), at) {
            let stores = command == Command::Set && contains(view.owners, at);
            server.item = stores.then_some(state.acknowledged + 1);
            // The floors keep a broken token from the servers that it has not taken yet.
            if server.token.replace(Token::Write) == Some(Token::Copy) {
                state.copy.take_if(|copy| copy.to_take != 0);
            }
            view.serving_holders() != view.holders()
        } else {
            self.keeps(Rule::BystandersLog)
        };
        if logs {
            server.log |= bit(request.epoch.into());
        }
        let todo = request.todo & !bit(at);
        state.request = Some(Request { todo, ..request });
        if todo == 0 || command == Command::Flush && !self.keeps(Rule::FlushesAwaitAll) {
            state.request = None;
            state.acknowledged += 1;
            for server in &mut state.servers {
                server.token.take_if(|token| *token == Token::Write);
            }
        }
    }

    fn client_steps(&self, state: &State, offer: &mut Offer<'_>) {
        let Some(&command) = self.commands.get(usize::from(state.acknowledged)) else {
            return;
        };
        // A command that is sent in a later view starts again at all servers.
        let later = self.usable(state, state.request.map_or(0, |request| request.epoch + 1));
        let anew = later.map(|epoch| Request {
            epoch,
            todo: Self::targets(command, state.view(epoch)),
        });
        for request in anew.chain(state.request) {
            for at in members(request.todo).filter(|at| self.admits(state, command, request.epoch, *at)) {
                let label = (command.action(), at, request.epoch.into());
                offer(label, &|next| self.apply(next, command, request, at));
            }
        }
    }

    /// The copy that a router with this view can begin.
    fn new_copy(state: &State, epoch: Epoch) -> Option<Transfer> {
        let view = state.view(epoch);
        let to_take = view.serving_holders();
        let to_store = view.owners & view.in_service;
        (to_take.count_ones() > 1 && to_store != 0).then_some(Transfer {
            epoch,
            to_take,
            to_store,
            found: None,
        })
    }

    /// A copy changes no value, so it is not logged.
    fn copy_steps(&self, state: &State, copy: Transfer, offer: &mut Offer<'_>) {
        for at in members(copy.to_take) {
            let server = state.servers[at];
            let is_admitted = server.epoch == copy.epoch || !self.keeps(Rule::CopiesCarryEpoch);
            if state.answers(at) && is_admitted && server.token != Some(Token::Write) {
                let found = copy
                    .found
                    .max(server.item.map(|version| (version, server.has_flushed)));
                offer(
                    ("a copy takes the key at a server, in view", at, copy.epoch.into()),
                    &|next| {
                        next.servers[at].token = Some(Token::Copy);
                        next.copy = Some(Transfer {
                            to_take: copy.to_take & !bit(at),
                            found,
                            ..copy
                        });
                    },
                );
            }
        }
        let Some((version, is_after_flush)) = copy.found.filter(|_| copy.to_take == 0) else {
            return;
        };
        for at in members(copy.to_store) {
            let server = state.servers[at];
            let is_flushed = server.has_flushed && !is_after_flush && self.keeps(Rule::CopiesNameTheirFlush);
            if server.token == Some(Token::Copy) && !is_flushed {
                offer(("the copy stores at", at, 0), &|next| {
                    next.servers[at].item = Some(version);
                    next.servers[at].token = None;
                });
            }
        }
    }

    /// Whether a router with any view could get the key from this server.
    fn is_read(&self, state: &State, at: usize) -> bool {
        let own_phase = state.view(state.servers[at].epoch).phase;
        let is_asked = |view: View| {
            contains(view.holders(), at) && (view.phase == own_phase || !self.keeps(Rule::GetsNameThePhase))
        };
        state.answers(at) && (0..=state.last).any(|epoch| is_asked(state.view(epoch)))
    }

    fn is_stuck(&self, state: &State) -> bool {
        state.view(state.last).in_service == ALL
            && state.servers.iter().all(|server| server.epoch == state.last)
            && state.servers.iter().any(|server| server.closed_from.is_some())
            && (0..SERVERS).all(|at| self.openings(state, at).next().is_none())
    }

    fn fault(&self, state: &State) -> Option<Fault> {
        let is_stale = |at: usize| {
            state.servers[at]
                .item
                .is_some_and(|version| version < state.acknowledged)
        };
        if (0..SERVERS).any(|at| is_stale(at) && self.is_read(state, at)) {
            return Some(Fault::Stale);
        }
        self.is_stuck(state).then_some(Fault::Stuck)
    }
}

impl Model for Pool<'_> {
    type State = State;

    fn start(&mut self) -> State {
        let owners = self.setup.placements[0];
        let mut state = State::default();
        state.views[0] = View {
            in_service: ALL,
            owners,
            ..View::default()
        };
        for at in members(owners) {
            state.servers[at].item = Some(0);
        }
        state
    }

    fn steps(&mut self, state: &State, steps: &mut Vec<Step<State>>) {
        let offer: &mut Offer<'_> = &mut |label, change| {
            let mut next = *state;
            change(&mut next);
            next.end_idle_copy();
            steps.push((next, label, self.fault(&next)));
        };
        self.leader_steps(state, offer);
        for at in 0..SERVERS {
            self.server_steps(state, at, offer);
        }
        self.client_steps(state, offer);
        match state.copy {
            Some(copy) => self.copy_steps(state, copy, offer),
            None => {
                for copy in self
                    .usable(state, 0)
                    .filter_map(|epoch| Self::new_copy(state, epoch))
                {
                    self.copy_steps(state, copy, offer);
                }
            }
        }
        if state.last == self.setup.service_changes + self.setup.phases {
            let is_reply = |step: &&Step<State>| step.0.acknowledged > state.acknowledged;
            *self.late_replies += steps.iter().filter(is_reply).count();
        }
    }
}
