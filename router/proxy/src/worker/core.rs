//! A worker's state: its clients, server connections and route tree. This module also sends the queued data
//! at the end of each event loop iteration.

use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use placement::transition::CLAIM_TTL;
use servers::clock::Micros;
use socket_ring::Ring;
use tokio::task::JoinSet;

use super::batch_delay::BatchDelay;
use super::retired_routes::RetiredRoutes;
use super::writes::acks::AckQueue;
use super::writes::clean_up::CleanUp;
use super::writes::late_deletes::LateDeletes;
use super::writes::overwrites::Overwrites;
use super::writes::own_writes::OwnWrites;
use super::writes::unparsed::HeldInputs;
use crate::net::ready::{Readiness, SocketWaker, Token};
use crate::route::engine::reloads::ConfigId;
use crate::route::engine::task::{Mailbox, WorkerContext};
use crate::route::engine::walk::{self, RequestTable};
use crate::route::engine::{Builder, Handle};
use crate::route::pool::copy::past_placeholders_until;
use crate::route::state::gate::ClosedRoute;
use crate::route::state::recovery::Recovery;
use crate::route::tree::Config;
use crate::settings::Settings;
use crate::shared::Shared;
use crate::timeouts::TASK_TIMEOUTS;
use crate::upstream::connection::AdminState;
use crate::upstream::open::Caller;
use crate::upstream::{ServerConnection, usual_delay};
use crate::wire::arena::Arena;
use crate::wire::ids::{ClientId, ServerId, ServerTag, TaskId};
use crate::worker::common::Common;
use crate::worker::sessions::Sessions;
use crate::worker::sessions::follower::Follower;
use crate::worker::sessions::meter::Meter;
use crate::worker::sessions::multiget_keys::{Batch, Expected};
use crate::worker::sessions::samples::Tally;
use crate::worker::sessions::session::Wait;
use crate::worker::sessions::write_memory::{Booked, WriteMemory};

/// A worker that has not run for this long was idle or paused.
pub(super) const GAP_MIN_MICROS: u64 = 50_000;

/// What one worker knows about the memory of its clients, beside the total in its counters.
#[derive(Debug, Default)]
pub(super) struct ClientMemory {
    /// When to look for stalled clients. It is set while clients wait for memory.
    pub(super) check_at: Option<Micros>,
    pub(super) reported_at: Option<Micros>,
    pub(super) writes: WriteMemory,
}

/// The servers for which requests wait, and the clients that are paused for one.
#[derive(Debug, Default)]
pub(super) struct Backpressure {
    pub servers: Vec<ServerId>,
    pub clients: Vec<(ClientId, ServerId)>,
    /// The clients that have [left](super::departures), until their waiting gets are dropped.
    pub departed: Vec<ClientId>,
    /// The size of all waiting requests.
    pub waiting_bytes: usize,
}

/// The state with which a worker handles requests and replies.
pub(crate) struct Core {
    pub sessions: Sessions,
    pub servers: Arena<ServerConnection, ServerTag>,
    pub root: Handle,
    /// The route that replaces the route tree while the router may not send requests to servers. It keeps the
    /// real route tree meanwhile.
    pub(super) closed: Rc<ClosedRoute>,
    pub(super) is_open: bool,
    /// The route that replaces the route tree while leases that have ended in a pause are being renewed.
    pub(super) recovery: Option<Rc<Recovery>>,
    /// The end of the last [pause](super::pauses) that the worker has caught up with.
    pub(super) caught_up_with_us: u64,
    /// How many iterations in a row have left no input unread, while the worker catches up.
    pub(super) drained_iterations: u8,
    /// When the worker's clock started, in microseconds of the process-wide clock.
    pub(super) began_micros: u64,
    /// When the worker must next verify that the router has recently checked for pending deletes announced by
    /// other routers.
    pub(super) lease_until: Micros,
    /// The end of the last [gap in that lease](super::outages) that the worker has handled.
    pub(super) gap_end_us: u64,
    trees: RetiredRoutes,
    pub config: Arc<Config>,
    pub settings: Arc<Settings>,
    pub shared: Arc<Shared>,
    pub common: Arc<Common>,
    /// The time at the start of the current event loop iteration.
    pub now: Micros,
    pub calls: RequestTable,
    /// The multiget that is being routed, and the servers that have an unfinished request line for it.
    pub batch: Option<Batch>,
    pub lines: Vec<ServerId>,
    pub expected: Expected,
    pub(super) multigets_routed: u64,
    pub(super) backpressure: Backpressure,
    pub(super) client_memory: ClientMemory,
    /// The server connection into whose send buffer a request is currently being written.
    pub(super) writing: Option<ServerId>,
    /// The client whose `noreply` request is being routed.
    pub serving: Option<ClientId>,
    /// Set while the requests of a client that has [abandoned](super::abandoned) them are dispatched.
    pub(super) abandoned: Option<Wait>,
    pub(super) clean_up: Rc<CleanUp>,
    /// The task that runs the next batch of `clean_up`.
    pub(super) cleaner: Option<TaskId>,
    pub(super) overwrites: Overwrites,
    pub(super) late_deletes: LateDeletes,
    pub(super) own_writes: OwnWrites,
    pub(super) held_inputs: HeldInputs,
    /// The client, key and size of each write that runs as a task, by task index.
    pub(crate) writers: ahash::AHashMap<u32, (ClientId, Bytes, usize, Booked)>,
    pub(super) batch_delay: BatchDelay,
    /// The server connections that have unsent requests.
    pub(super) dirty_servers: Vec<ServerId>,
    /// The earliest deadline of the server connections that were used in this event loop iteration.
    pub(super) nearest: Option<Micros>,
    pub(super) ready: Arc<Readiness>,
    /// Reads and writes many clients at once, if the system allows io_uring.
    pub(super) ring: Option<Ring>,
    /// Receives acknowledgements that pending deletes were saved.
    pub(super) ack_queue: Arc<AckQueue>,
    pub(super) inbox_waker: Arc<SocketWaker>,
    /// The tasks that stream unbounded replies, such as key dumps, from servers.
    pub(crate) relays: JoinSet<()>,
    /// Whether requests that started under an earlier configuration may still be in flight.
    has_old_requests: bool,
    /// Connections to servers that have left or have other settings. Requests of earlier configurations still need them.
    superseded: Vec<ServerId>,
    pub(super) number: usize,
}

impl Core {
    pub(super) fn new(
        number: usize,
        config: Arc<Config>,
        shared: Arc<Shared>,
        common: Arc<Common>,
        ready: Arc<Readiness>,
    ) -> Self {
        let inbox_waker = SocketWaker::new(Token::Invalidations, &ready);
        let mut worker = WorkerContext::new(
            &shared.registry,
            shared.invalidations.flushes(),
            shared.invalidations.gutter_keys(),
            shared.settings.shadow_requests_max,
        );
        worker.mailbox = Arc::new(Mailbox::new(Waker::from(Arc::clone(&inbox_waker))));
        worker.reloads = Arc::clone(&common.reloads);
        worker.needs_half = shared.settings.needs_half;
        let counters = Arc::clone(&worker.counters);
        let ack_queue = AckQueue::new(Waker::from(Arc::clone(&inbox_waker)));
        let tally = Tally {
            prefixes: Arc::clone(&shared.registry.by_prefix),
            keys: worker.hot_keys.shared(),
            follower: Follower::new(&shared.registry, &counters),
            is_line_whole: false,
            is_serving: false,
        };
        let mut limit_bytes = usize::try_from(shared.settings.client_memory).unwrap_or(usize::MAX);
        if shared.settings.member.is_some() {
            // A member's part can be a few large values. The second half is for those that exceed their share, for the
            // buffers of server connections, and for the gaps that all these leave in the heap.
            limit_bytes /= 2;
        }
        let meter = Meter::new(
            limit_bytes,
            Arc::clone(&counters),
            Arc::clone(&common.client_bytes),
        );
        let closed = ClosedRoute::new(Arc::clone(&shared.gate), crate::route::pool::null::handle());
        let mut core = Self {
            sessions: Sessions::new(counters, (tally, meter), &shared.invalidations, &ack_queue),
            calls: RequestTable::new(worker),
            servers: Arena::new(),
            root: crate::route::pool::null::handle(),
            clean_up: CleanUp::new(&closed, &shared, &common.writes),
            closed,
            is_open: false,
            recovery: None,
            caught_up_with_us: 0,
            drained_iterations: 0,
            began_micros: servers::clock::micros(),
            lease_until: Micros(0),
            gap_end_us: 0,
            trees: RetiredRoutes::default(),
            has_old_requests: false,
            superseded: Vec::new(),
            config: Arc::clone(&config),
            settings: Arc::clone(&shared.settings),
            batch_delay: BatchDelay::new(shared.settings.batch_delay),
            shared,
            common,
            now: Micros(0),
            batch: None,
            lines: Vec::new(),
            expected: Expected::default(),
            multigets_routed: 0,
            backpressure: Backpressure::default(),
            client_memory: ClientMemory::default(),
            writing: None,
            serving: None,
            abandoned: None,
            cleaner: None,
            overwrites: Overwrites::default(),
            late_deletes: LateDeletes::default(),
            own_writes: OwnWrites::default(),
            held_inputs: HeldInputs::default(),
            writers: ahash::AHashMap::new(),
            dirty_servers: Vec::new(),
            nearest: None,
            ready,
            ring: None,
            ack_queue,
            inbox_waker,
            relays: JoinSet::new(),
            number,
        };
        core.configure(config);
        core
    }

    /// The start of this iteration, in the microseconds of the process.
    #[inline]
    pub(super) const fn now_us(&self) -> u64 {
        self.began_micros + self.now.0
    }

    /// Sets the worker's clock at the start of an event loop iteration.
    pub(super) fn set_time(&mut self, now: Micros) {
        let before = std::mem::replace(&mut self.now, now);
        self.calls.worker.now.set(now);
        if (now.0.saturating_sub(before.0) > GAP_MIN_MICROS || self.recovery.is_some())
            && self.awaits_leases(before)
        {
            return;
        }
        if self.shared.gate.is_open_at(self.began_micros + now.0) != self.is_open {
            self.follow_gate();
        }
        if self.lease_until <= now {
            self.lease_until = now.after(self.shared.invalidations.check_lease());
            if self.calls.worker.needs_half {
                self.follow_read_lease();
            }
        }
    }

    #[cold]
    pub(super) fn follow_gate(&mut self) {
        self.is_open = self.shared.gate.is_open_at(self.began_micros + self.now.0);
        self.sessions.tally.is_serving = self.is_open;
        self.root = match (&self.recovery, self.is_open) {
            (Some(recovery), _) => Rc::clone(recovery) as Handle,
            (None, true) => Rc::clone(&self.closed.routes.borrow()),
            (None, false) => Rc::clone(&self.closed) as Handle,
        };
    }

    /// Notifies the other workers when this worker's last request from an earlier configuration has ended.
    #[inline]
    pub(super) fn finish_reload(&mut self) {
        if self.has_old_requests && self.retired_routes_are_idle() {
            self.has_old_requests = false;
            self.leave_deletes_to_routes(false);
            std::mem::take(&mut self.superseded)
                .into_iter()
                .for_each(|id| self.retire(id));
            self.common.reloads.end(self.number, ConfigId::of(&self.config));
        }
    }

    /// Switches the worker to a new configuration. Connections to servers that remain in it are kept.
    pub(crate) fn configure(&mut self, config: Arc<Config>) {
        self.has_old_requests = true;
        self.common.reloads.begin(self.number);
        let mut kept = ahash::AHashSet::new();
        let worker = Rc::clone(&self.calls.worker);
        let Self {
            servers,
            ready,
            shared,
            settings,
            number,
            now,
            ..
        } = self;
        let in_use = servers.iter().filter(|(_, upstream)| !upstream.retired);
        let mut known: ahash::AHashMap<_, _> = in_use
            .map(|(id, upstream)| ((Arc::clone(&upstream.destination), upstream.lane), id))
            .collect();
        let is_young = *now < Micros(0).after(CLAIM_TTL);
        worker.server_counters.borrow_mut().clear();
        let mut connect = |destination: &Arc<servers::server::Server>, lane: usize| {
            let id = *known.entry((Arc::clone(destination), lane)).or_insert_with(|| {
                let counters = shared.registry.destination((*number, lane), destination);
                servers.insert_with(|id| {
                    let waker = SocketWaker::new(Token::Server(id.index()), ready);
                    let mut upstream = ServerConnection::new(
                        Arc::clone(destination),
                        lane,
                        counters,
                        &shared.invalidations,
                        waker,
                        &settings.upstream,
                    );
                    let is_drained = shared.drained.lock().contains(&destination.name);
                    upstream.drain(is_drained && !host::without(host::Rule::DrainLasts));
                    upstream.caller = (settings.own_server.clone()).map(|server| Caller {
                        server,
                        worker: *number,
                    });
                    upstream.ended = Rc::clone(&worker.connections_ended);
                    upstream
                })
            });
            kept.insert(id.index());
            if let Some(upstream) = servers.get_mut(id) {
                upstream.set_waits_long(config.waits_long_by_default(&settings.defaults, destination));
                upstream.preconnect(*now);
                let counters = Arc::clone(&upstream.counters);
                (worker.server_counters.borrow_mut()).insert(Arc::clone(destination), counters);
            }
            id
        };
        let slowest = config
            .servers()
            .map(|(_, server)| server.server_timeout.max(server.connect_timeout));
        worker
            .allowed_wait
            .set(slowest.max().unwrap_or_default().saturating_mul(TASK_TIMEOUTS));
        let mut builder = Builder {
            connect: &mut connect,
            invalidations: Arc::clone(&shared.invalidations),
            worker: Rc::clone(&worker),
            named: ahash::AHashMap::new(),
        };
        let earlier_replicas = worker.routes_with_replicas.get();
        let mut root = builder.once(&config.root);
        // A process that has crashed just before this one may have left claims in a pool that has no copies any more.
        if is_young && earlier_replicas > 0 && earlier_replicas == worker.routes_with_replicas.get() {
            root = past_placeholders_until(root, Micros(0).after(CLAIM_TTL));
        }
        // Only servers of pools that a route uses are connected.
        let Builder { named, .. } = builder;
        self.closed.routes.replace(root);
        self.follow_gate();
        self.trees.replaced(named.values());
        self.clean_up.configure(&config);
        self.config = config;
        self.leave_deletes_to_routes(true);
        // A write to several replicas takes several steps, and may still need a server that has just left.
        let gone = self.servers.iter().filter(|(id, _)| !kept.contains(&id.index()));
        self.superseded = gone.map(|(id, _)| id).collect();
    }

    /// Whether all requests that started under earlier configurations have ended.
    pub(super) fn retired_routes_are_idle(&mut self) -> bool {
        let all = Vec::from_iter(self.servers.iter().map(|(id, _)| id));
        let oldest = all
            .into_iter()
            .filter_map(|id| self.servers.get_mut(id)?.oldest())
            .min();
        self.trees.old_requests_ended(self.now, oldest)
    }

    /// Applies an operator's command to the server called `name`.
    pub(super) fn order(&mut self, name: &str, order: AdminState) {
        self.for_servers(|upstream, now| {
            if upstream.destination.name == name {
                upstream.order(order, now);
            }
        });
    }

    /// Removes a server connection, immediately or after its last reply.
    fn retire(&mut self, id: ServerId) {
        if self
            .servers
            .get_mut(id)
            .is_some_and(|upstream| upstream.retire(self.now))
            && let Some(upstream) = self.servers.remove(id)
        {
            let connection = (self.number, upstream.lane);
            self.shared.registry.forget(connection, &upstream.destination);
        }
    }
    /// Handles a ready socket. A panic closes only that client or server connection.
    pub(super) fn serve(&mut self, token: Token, scratch: &mut [u8]) {
        let served = self.contain(|core| match token {
            Token::Client(index) => core.client_ready(index, scratch),
            Token::Server(index) => core.server_ready(index, scratch),
            _ => {}
        });
        if served.is_ok() {
            return;
        }
        match token {
            Token::Client(index) => {
                if let Some(id) = self.sessions.clients.id_at(index) {
                    self.close_client_for_bug(id);
                }
            }
            Token::Server(index) => {
                if let Some(id) = self.servers.id_at(index) {
                    self.give_up_connection(id);
                }
            }
            _ => {}
        }
    }
    pub(super) fn server_ready(&mut self, index: u32, scratch: &mut [u8]) {
        let Some((id, upstream)) = self.servers.at_mut(index) else {
            return;
        };
        upstream.ready.taken();
        self.read_server(id, scratch);
        let Some(upstream) = self.servers.get_mut(id) else {
            return;
        };
        // A call takes no time, and would shorten the delay for the other servers.
        if let Some(round_trip_us) = upstream.round_trip_us.take()
            && !upstream.is_local()
        {
            self.batch_delay.answered(round_trip_us);
        }
        // A write to replicas takes the end of a connection for a restart of its server, and would fail.
        if self.own_writes.is_empty() || self.config.replicated.is_empty() {
            upstream.greet_again(self.now);
        }
        self.nearest = nearer(self.nearest, upstream.deadline());
        let retired = upstream.retired;
        if upstream.unsent() {
            self.mark_server(id);
        }
        if retired {
            self.retire(id);
        }
    }

    /// Schedules a server's send buffer to be flushed at the end of this event loop iteration.
    pub(crate) fn mark_server(&mut self, id: ServerId) {
        if let Some(upstream) = self.servers.get_mut(id)
            && !upstream.dirty
        {
            upstream.dirty = true;
            self.dirty_servers.push(id);
        }
    }
    /// Ends an event loop iteration: polls tasks, then writes to servers, then writes to clients.
    pub(super) fn end_iteration(&mut self, scratch: &mut [u8]) {
        // A reply of the member's own server, or a failed write, can wake tasks that send more requests. Repeat a few
        // times, and leave the rest to the next loop iteration.
        for _ in 0..4 {
            if !self.calls.is_idle() {
                walk::run_tasks(self);
            }
            self.relieve_queues();
            if self.dirty_servers.is_empty() {
                break;
            }
            self.flush_servers(scratch);
        }
        self.sessions
            .counters
            .suspended_requests
            .set(self.calls.tasks() as u64);
        self.flush_clients();
        self.share_client_memory();
        self.nearest = nearer(self.nearest, self.next_task_timer());
        if self.has_work() {
            self.ready.requeue(Token::Unfinished);
        }
    }

    /// Whether work remains that needs no new event: woken tasks, or data queued for servers or clients. The
    /// worker must not sleep while this is true. Add every new work queue here.
    fn has_work(&self) -> bool {
        !self.calls.is_idle() || !self.dirty_servers.is_empty() || !self.sessions.dirty.is_empty()
    }

    fn flush_servers(&mut self, scratch: &mut [u8]) {
        let mut dirty = std::mem::take(&mut self.dirty_servers);
        for &id in &dirty {
            if let Some(upstream) = self.servers.get_mut(id) {
                upstream.dirty = false;
                upstream.flush(self.now);
                if !upstream.is_local() {
                    self.nearest = nearer(self.nearest, upstream.deadline());
                }
                if upstream.take_lacks_introduction() {
                    self.introduce(id);
                }
            }
            self.report_failures(id);
        }
        // The other servers work meanwhile. The deadline of a call counts only if it is still unanswered afterwards.
        for id in dirty.drain(..) {
            if self.servers.get(id).is_some_and(ServerConnection::is_local) {
                self.serve(Token::Server(id.index()), scratch);
            }
        }
        if self.dirty_servers.is_empty() {
            self.dirty_servers = dirty;
        }
    }

    pub(super) fn on_time(&mut self) {
        if self
            .servers
            .iter()
            .any(|(_, upstream)| upstream.is_backlogged(self.now))
        {
            self.calls.worker.backlog_seen_at.set(Some(self.now));
        }
        self.calls.worker.on_time();
        self.check_held_inputs();
        walk::check_tasks(self);
        let mut dead = Vec::new();
        let all: Vec<_> = self.servers.iter().map(|(id, _)| id).collect();
        let usual = usual_delay(self.servers.iter().map(|(_, upstream)| upstream), self.now);
        for id in all {
            if let Some(upstream) = self.servers.get_mut(id) {
                upstream.on_time(usual, self.now);
                if upstream.take_found_dead() && upstream.destination.connections > 1 {
                    dead.push(Arc::clone(&upstream.destination));
                }
            }
            self.report_failures(id);
            if self.servers.get(id).is_some_and(|upstream| upstream.retired) {
                self.retire(id);
            }
        }
        self.share(&dead);
        self.reset_silent_connections();
    }

    /// Marks all connections to the `dead` servers as down, after one connection found them unresponsive.
    fn share(&mut self, dead: &[Arc<servers::server::Server>]) {
        if dead.is_empty() {
            return;
        }
        self.for_servers(|upstream, now| {
            if dead.contains(&upstream.destination) {
                upstream.mark_down(now);
            }
        });
    }

    /// Applies `change` to every server connection and reports the requests that fail as a result.
    pub(super) fn for_servers(&mut self, change: impl Fn(&mut ServerConnection, Micros)) {
        let all: Vec<_> = self.servers.iter().map(|(id, _)| id).collect();
        for id in all {
            if let Some(upstream) = self.servers.get_mut(id) {
                change(upstream, self.now);
            }
            self.report_failures(id);
        }
    }

    /// Whether any server has outstanding requests.
    pub(super) fn awaits_replies(&self) -> bool {
        self.servers.iter().any(|(_, upstream)| upstream.awaits_replies())
    }

    /// Returns the earliest deadline of any server connection, task or client.
    pub(super) fn deadline(&self) -> Option<Micros> {
        let servers = self
            .servers
            .iter()
            .filter_map(|(_, upstream)| upstream.deadline())
            .min();
        nearer(
            nearer(servers, self.client_memory.check_at),
            nearer(self.held_inputs.check_at, self.next_task_timer()),
        )
    }

    fn next_task_timer(&self) -> Option<Micros> {
        nearer(self.calls.worker.next_timer(), self.calls.next_check())
    }
}

pub(super) fn nearer(left: Option<Micros>, right: Option<Micros>) -> Option<Micros> {
    match (left, right) {
        (Some(left), Some(right)) => Some(left.min(right)),
        (left, right) => left.or(right),
    }
}
