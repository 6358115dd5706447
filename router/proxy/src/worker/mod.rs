//! A worker is one thread with its own runtime, listener, clients and connections to every server. Workers
//! share little besides counters, and each writes only its own.
//!
//! A worker is a single task that runs an event loop. In each iteration, it reads the ready
//! sockets, polls its tasks, and then writes to servers and to clients. Requests that arrive together are
//! therefore sent together.

mod abandoned;
mod attempts;
#[cfg(any(test, feature = "simulation"))]
mod audit;
mod backpressure;
mod batch_delay;
mod client_memory;
mod clients;
pub mod common;
pub mod config_barrier;
mod core;
mod departures;
mod dispatch;
mod downloads;
pub mod listener;
mod locks;
mod outages;
mod panics;
mod pauses;
mod read_ahead;
mod request_sink;
mod retired_routes;
mod rounds;
pub mod sessions;
mod shedding;
mod sweeps;
mod write_order;
mod writes;

use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::os::unix::net::UnixStream as StdUnixStream;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use servers::clock::{self, Micros};
use servers::stream::Stream;
use socket_ring::Ring;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;
use tracing::{error, info, warn};

use crate::net::accept_queues::{self, AcceptQueues};
use crate::net::ready::{Readiness, SocketWaker, Token};
use crate::net::socket::Socket;
use crate::net::timer::{PAUSE_MIN, Timer};
use crate::route::tree::Config;
use crate::shared::Shared;
use crate::upstream::connection::AdminState;
use crate::wire::ids::ClientId;
use crate::wire::request::Op;
use crate::worker::dispatch::admin_gets;
use common::Common;
use config_barrier::BarrierSlot;
pub(crate) use core::Core;
use core::nearer;

use listener::Listeners;
use rounds::Readers;

/// Size of the worker's shared read buffer.
const SCRATCH_BYTES: usize = 64 * 1024;
/// Maximum number of client connections that a worker accepts in one event loop iteration.
const ACCEPTS_PER_ITERATION: usize = 64;
/// Pause before accepting again after an error, such as running out of file descriptors.
const ACCEPT_REST: Duration = Duration::from_millis(100);
/// How often a worker that is stopping looks whether its last writes have ended.
const DRAIN_CHECK_EVERY: Duration = Duration::from_millis(20);
/// A worker stops after this many event loop iterations in a row have panicked.
const PANICS_MAX: u32 = 100;
/// Shortest delay for which the worker's timer is set.
const TICK_MIN: Duration = Duration::from_millis(2);
/// A needless timer is cancelled only when it is this near. Until then, it saves later requests from setting their own.
const CANCEL_WITHIN: Duration = Duration::from_millis(50);

/// A message from the main thread to a worker.
pub enum Control {
    /// Switch to a new configuration once all workers reach the barrier. The worker reports whether it
    /// switched.
    Configure(Arc<Config>, BarrierSlot, UnboundedSender<bool>),
    /// Report whether all requests that started under earlier configurations have ended.
    OldRequestsEnded(UnboundedSender<bool>),
    /// Apply an operator's command to the named server.
    Server(String, AdminState),
    /// Recover the abandoned stages in these pools.
    SweepStages(Vec<String>),
    /// Asks the worker for the names of the servers that a request may reach, in order of preference.
    Route(Op, Vec<u8>, oneshot::Sender<Vec<String>>),
    /// The worker must serve this socket as a client connection. The router sends its own requests over it.
    Client(StdUnixStream),
    /// In a simulation, the worker must accept this connection, which is a client's or the router's own.
    #[cfg(any(test, feature = "simulation"))]
    Simulated {
        stream: host::simulation::Stream,
        is_own: bool,
    },
    /// Report whether a stop that has waited this long must go on waiting for a client that holds a lock.
    HasLockHolder(Duration, UnboundedSender<bool>),
    /// The worker must stop accepting clients, and exit once the existing ones have their replies.
    Drain,
    /// The worker must exit immediately.
    Stop,
}
/// A worker. As a future, it runs the event loop until it is stopped or drained.
pub struct Worker {
    core: Core,
    started: Instant,
    listener: Vec<TcpListener>,
    unix: Option<UnixListener>,
    tls: Vec<TcpListener>,
    /// The clients from before the start, and the wait that makes no difference to them.
    before_start: AcceptQueues,
    harmless_wait: Duration,
    listener_waker: (Arc<SocketWaker>, Waker),
    accept_again: Option<Micros>,
    /// Whether the last attempt to accept a client failed. The error is then already logged.
    accept_fails: bool,
    control: mpsc::Receiver<Control>,
    control_waker: Arc<SocketWaker>,
    /// Fires at the nearest deadline of a server or task.
    timer: Timer,
    timer_waker: Arc<SocketWaker>,
    timer_at: Option<Micros>,
    /// When a socket was last ready.
    worked_at: Micros,
    /// The sockets and other event sources that are ready in this loop iteration. The first `looked_at` of
    /// them have been handled.
    tokens: Vec<Token>,
    looked_at: usize,
    /// The number of consecutive event loop iterations that ended in a panic.
    panics: u32,
    scratch: Vec<u8>,
    readers: Readers,
    draining: bool,
    /// The clients that a draining worker still serves because they hold a lock or are new, and when it began to drain.
    lock_holders: Option<(Vec<ClientId>, Micros)>,
}

/// Lets other threads send control messages to a worker.
#[derive(Debug, Clone)]
pub struct WorkerHandle {
    sender: mpsc::Sender<Control>,
    waker: Waker,
}

impl WorkerHandle {
    pub fn send(&self, control: Control) {
        // Ignore the error if the worker has already exited.
        let _ = self.sender.send(control);
        self.waker.wake_by_ref();
    }

    #[cfg(any(test, feature = "simulation"))]
    pub fn accept_simulated(&self, stream: host::simulation::Stream) {
        self.send(Control::Simulated {
            stream,
            is_own: false,
        });
    }

    /// Opens an internal client connection to the worker. It closes immediately if the worker is draining.
    pub fn connect(&self) -> io::Result<Box<dyn Stream>> {
        #[cfg(any(test, feature = "simulation"))]
        if host::simulation::is_running() {
            let (ours, theirs) = host::simulation::Stream::pair();
            self.send(Control::Simulated {
                stream: theirs,
                is_own: true,
            });
            return Ok(Box::new(ours));
        }
        let (ours, theirs) = UnixStream::pair()?;
        self.send(Control::Client(theirs.into_std()?));
        Ok(Box::new(ours))
    }
}

impl Worker {
    /// Creates a worker that accepts clients on `listeners`. It must be called inside the worker's Tokio
    /// runtime.
    pub fn new(
        number: usize,
        listeners: Listeners,
        config: Arc<Config>,
        shared: Arc<Shared>,
        common: Arc<Common>,
    ) -> io::Result<(Self, WorkerHandle)> {
        let ready = Arc::new(Readiness::default());
        let (sender, control) = mpsc::channel();
        let control_waker = SocketWaker::new(Token::Control, &ready);
        let listener_waker = SocketWaker::new(Token::Listener, &ready);
        let timer_waker = SocketWaker::new(Token::Timer, &ready);
        let timer = common.timer.timer(Waker::from(Arc::clone(&timer_waker)));
        let worker_handle = WorkerHandle {
            sender,
            waker: Waker::from(Arc::clone(&control_waker)),
        };
        let mut core = Core::new(number, config, shared, common, ready);
        // Only clients of the plain port use io_uring. A simulated worker has none.
        if !listeners.tcp.is_empty() {
            match Ring::new() {
                Ok(ring) => core.ring = Some(ring),
                Err(error) if number == 0 => {
                    info!(%error, "io_uring is not available: single requests need a little more CPU time");
                }
                Err(_logged_by_the_first) => {}
            }
        }
        let began_unix_us = u64::try_from(clock::unix().as_micros()).unwrap_or_default();
        core.calls.worker.began_unix_us.set(began_unix_us);
        let worker = Self {
            core,
            started: clock::now(),
            before_start: AcceptQueues::new(&listeners.tcp, listeners.unix.as_ref())?,
            // A restart is a pause, however late a client has come. The client that activates a socket unit meets none.
            harmless_wait: if listeners.are_from_former_process {
                Duration::ZERO
            } else {
                PAUSE_MIN
            },
            listener: listeners
                .tcp
                .into_iter()
                .map(TcpListener::from_std)
                .collect::<io::Result<_>>()?,
            tls: listeners
                .tls
                .into_iter()
                .map(TcpListener::from_std)
                .collect::<io::Result<_>>()?,
            unix: listeners.unix.map(UnixListener::from_std).transpose()?,
            listener_waker: (
                Arc::clone(&listener_waker),
                Waker::from(Arc::clone(&listener_waker)),
            ),
            accept_again: None,
            accept_fails: false,
            control,
            control_waker,
            timer,
            timer_waker,
            timer_at: None,
            worked_at: Micros(0),
            tokens: Vec::new(),
            looked_at: 0,
            panics: 0,
            scratch: vec![0; SCRATCH_BYTES],
            readers: Readers::default(),
            draining: false,
            lock_holders: None,
        };
        listener_waker.queue();
        Ok((worker, worker_handle))
    }

    /// Runs one event loop iteration and catches a panic, so that the remaining work continues in the next
    /// one. After too many consecutive panics, the worker panics and the router exits.
    fn contained_iteration(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match catch_unwind(AssertUnwindSafe(|| self.iteration(cx))) {
            Ok(polled) => {
                self.panics = 0;
                #[cfg(any(test, feature = "simulation"))]
                if polled.is_pending() && writes::acks::is_audited() {
                    self.core.audit();
                }
                polled
            }
            Err(panic) => {
                self.panics += 1;
                if self.panics == PANICS_MAX {
                    error!("a thread has failed repeatedly with an internal error: it stops");
                    resume_unwind(panic);
                }
                error!("a thread had an internal error and continues. Please report this");
                self.core.recover();
                cx.waker().wake_by_ref();
                Poll::Pending
            }
        }
    }

    fn iteration(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.core.set_time(self.time());
        if self.looked_at == self.tokens.len() {
            self.tokens.clear();
            self.looked_at = 0;
            self.core.ready.take(cx.waker(), &mut self.tokens);
        }
        // Simulated workers share a thread, so they cannot wait for each other at a configuration change.
        // Instead, each worker applies the new configuration before it serves another request.
        #[cfg(any(test, feature = "simulation"))]
        if host::simulation::is_running() && self.handle_control().is_ready() {
            return Poll::Ready(());
        }
        let sockets = self.tokens.len();
        while let Some(&token) = self.tokens.get(self.looked_at) {
            self.looked_at += 1;
            match token {
                Token::Listener => self.accept(),
                Token::Control => {
                    self.control_waker.taken();
                    if self.handle_control().is_ready() {
                        return Poll::Ready(());
                    }
                }
                Token::Timer => {
                    self.timer_waker.taken();
                    self.timer.taken();
                    // The timer may have fired after this iteration read the clock. It fires only once, so an idle
                    // worker would never see that the deadline has passed.
                    self.core.set_time(self.time());
                }
                Token::Unfinished => {}
                Token::Invalidations => self.core.invalidations_kept(),
                Token::Client(index) if self.core.ring.is_some() => {
                    self.readers.add(&mut self.core, index, &mut self.scratch);
                }
                Token::Client(_) | Token::Server(_) => self.core.serve(token, &mut self.scratch),
            }
        }
        self.readers.serve(&mut self.core, &mut self.scratch);
        if let Some(holders) = self.lock_holders.take() {
            self.close_gently(holders);
        }
        self.on_time();
        self.core.end_iteration(&mut self.scratch);
        self.core.finish_reload();
        let mut spins = self.spins(sockets);
        if self.core.is_catching_up() {
            self.core.catch_up(sockets);
            spins = true;
        }
        self.arm(spins, cx);
        if !spins {
            self.batch_delay(sockets);
        }
        if self.draining && self.core.sessions.clients.len() == 0 && !self.core.has_writes() {
            return Poll::Ready(());
        }
        Poll::Pending
    }

    #[cold]
    fn close_gently(&mut self, (clients, since): (Vec<ClientId>, Micros)) {
        let holders = self.core.close_gently(clients, since, &mut self.scratch);
        self.lock_holders = (!holders.is_empty()).then_some((holders, since));
    }

    fn time(&self) -> Micros {
        let elapsed = clock::since(self.started);
        Micros(elapsed.as_secs() * 1_000_000 + u64::from(elapsed.subsec_micros()))
    }

    /// Sleeps briefly at the end of an event loop iteration, if more requests are then likely to share one
    /// write to a server.
    #[expect(
        clippy::disallowed_methods,
        reason = "the thread has nothing else to do, and no runtime's timer is as fine"
    )]
    fn batch_delay(&mut self, sockets: usize) {
        let ended = self.core.batch_delay.should_time_iteration().then(|| self.time());
        let core = &mut self.core;
        if let Some(wait) = core.batch_delay.after_iteration(sockets, core.now, ended)
            && core.ready.is_empty()
        {
            core.sessions.counters.batch_delays.add(1);
            std::thread::sleep(wait);
        }
    }

    fn handle_control(&mut self) -> Poll<()> {
        while let Ok(control) = self.control.try_recv() {
            match control {
                Control::Configure(config, slot, requester) => {
                    let have_met = slot.meet();
                    if have_met {
                        self.core.configure(config);
                    }
                    let _ = requester.send(have_met);
                }
                Control::OldRequestsEnded(requester) => {
                    let _ = requester.send(self.core.retired_routes_are_idle());
                }
                Control::Client(stream) if !self.draining => {
                    if let Ok(stream) = UnixStream::from_std(stream) {
                        self.core.accept_own(Socket::Unix(stream));
                    }
                }
                Control::Client(_) => {}
                #[cfg(any(test, feature = "simulation"))]
                Control::Simulated { stream, is_own } if !self.draining => match is_own {
                    true => self.core.accept_own(Socket::Simulated(stream)),
                    false => _ = self.core.accept_client(Socket::Simulated(stream), None),
                },
                #[cfg(any(test, feature = "simulation"))]
                Control::Simulated { .. } => {}
                Control::HasLockHolder(waited, requester) => {
                    let _ = requester.send(self.core.has_lock_holder(waited));
                }
                Control::Drain => {
                    // Accept the backlog first, because closing the listener would drop those connections.
                    self.accept();
                    self.draining = true;
                    self.listener.clear();
                    self.before_start = AcceptQueues::default();
                    if let Some(unix) = self.unix.take() {
                        accept_queues::note_stop(&unix);
                    }
                    self.tls.clear();
                    self.core.clean_up.hurry(self.core.now);
                    let all = self.core.sessions.clients.iter().map(|(id, _)| id).collect();
                    self.close_gently((all, self.core.now));
                }
                Control::Server(name, order) => self.core.order(&name, order),
                Control::SweepStages(pools) => self.core.sweep_stages(&pools),
                Control::Route(op, key, requester) => {
                    let found = admin_gets::destinations(&self.core, op, &key);
                    // Sending fails only if the admin request has timed out meanwhile.
                    let _ = requester.send(found.iter().map(|server| server.name.clone()).collect());
                }
                Control::Stop => {
                    self.core.give_up_writes();
                    return Poll::Ready(());
                }
            }
        }
        Poll::Pending
    }

    fn accept(&mut self) {
        self.listener_waker.0.taken();
        let Self {
            listener,
            unix,
            tls,
            before_start,
            harmless_wait,
            core,
            accept_fails,
            ..
        } = self;
        let mut cx = Context::from_waker(&self.listener_waker.1);
        for _ in 0..ACCEPTS_PER_ITERATION {
            let next = match before_start.accept() {
                Ok(Some(waiting)) => {
                    core.accept_waiting(waiting, *harmless_wait);
                    continue;
                }
                Ok(None) => next_client(listener, unix.as_ref(), tls, &mut cx),
                Err(error) => Poll::Ready(Err(error)),
            };
            let accepted = match next {
                Poll::Ready(Ok((Accepted::Tls(stream), peer))) => match core.settings.tls.accept(stream) {
                    Some(session) => Poll::Ready(Ok((Socket::Tls(Box::new(session)), peer))),
                    None => continue,
                },
                Poll::Ready(Ok((Accepted::Plain(socket), peer))) => Poll::Ready(Ok((socket, peer))),
                Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
                Poll::Pending => Poll::Pending,
            };
            match accepted {
                Poll::Pending => {
                    if std::mem::take(accept_fails) {
                        info!("accepting clients again");
                    }
                    return;
                }
                Poll::Ready(Ok((socket, peer))) => {
                    core.accept_client(socket, peer);
                }
                Poll::Ready(Err(error)) if is_per_connection_error(&error) => {}
                Poll::Ready(Err(error)) => {
                    // Log only once, because the accept is retried ten times per second.
                    if !std::mem::replace(accept_fails, true) {
                        warn!(%error, "cannot accept new clients: trying again");
                    }
                    self.accept_again = Some(core.now.after(ACCEPT_REST));
                    return;
                }
            }
        }
        self.listener_waker.0.queue();
    }

    /// Runs the timers that are due.
    fn on_time(&mut self) {
        let Some(due) = self.timer_at.take_if(|at| *at <= self.core.now) else {
            return;
        };
        self.core.excuse_servers(due);
        if self.accept_again.is_some_and(|at| at <= self.core.now) {
            self.accept_again = None;
            self.listener_waker.0.queue();
        }
        self.core.on_time();
    }

    /// Whether to busy-poll instead of sleeping: replies are outstanding, and a socket was ready recently.
    fn spins(&mut self, sockets: usize) -> bool {
        if sockets > 0 {
            self.worked_at = self.core.now;
        }
        let busy_poll = self.core.settings.busy_poll;
        !busy_poll.is_zero() && self.core.now < self.worked_at.after(busy_poll) && self.core.awaits_replies()
    }

    /// Whether the timer would soon wake the worker for requests that have been answered.
    fn is_timer_needless(&self) -> bool {
        self.timer_at.is_some_and(|at| {
            at <= self.core.now.after(CANCEL_WITHIN)
                && self.core.servers.iter().all(|(_, upstream)| upstream.is_quiet())
                && nearer(self.core.deadline(), self.accept_again).is_none_or(|deadline| deadline > at)
        })
    }

    /// Sets the timer to the nearest deadline. Schedules another poll if `again` is set or sockets are still
    /// ready.
    fn arm(&mut self, again: bool, cx: &mut Context<'_>) {
        let touched = self.core.nearest.take();
        let is_needless = self.is_timer_needless();
        if is_needless {
            self.timer_at = None;
        }
        let nearest = if self.timer_at.is_none() {
            self.core.deadline()
        } else {
            touched
        };
        let drain_check = self.draining.then(|| self.core.now.after(DRAIN_CHECK_EVERY));
        let nearest = nearer(nearest, drain_check.or(self.accept_again));
        // Never move a timer that is needed to a later time. Otherwise a busy worker would postpone it in every loop
        // iteration, and it would never fire.
        if let Some(nearest) = nearest.map(|nearest| nearest.max(self.core.now.after(TICK_MIN)))
            && self.timer_at.is_none_or(|at| nearest < at)
        {
            self.timer_at = Some(nearest);
            self.timer
                .ring_at(self.started + Duration::from_micros(nearest.0));
        } else if is_needless {
            self.timer.cancel();
        }
        if again || !self.core.ready.is_empty() {
            // Yield, so that the runtime checks for new I/O events before the worker's next loop iteration.
            let again = std::pin::pin!(tokio::task::yield_now());
            let _ = again.poll(cx);
        }
    }
}

/// A newly accepted client connection.
enum Accepted {
    Plain(Socket),
    /// A TLS connection before its handshake.
    Tls(TcpStream),
}

/// Accepts the next client from any listener, with its IP address.
fn next_client(
    tcp: &[TcpListener],
    unix: Option<&UnixListener>,
    tls: &[TcpListener],
    cx: &mut Context<'_>,
) -> Poll<io::Result<(Accepted, Option<IpAddr>)>> {
    let first_of = |all: &[TcpListener], cx: &mut Context<'_>| {
        let ready = all.iter().map(|one| one.poll_accept(cx)).find(Poll::is_ready);
        ready.unwrap_or(Poll::Pending)
    };
    if let Poll::Ready(accepted) = first_of(tls, cx) {
        return Poll::Ready(accepted.map(|(stream, peer)| {
            let _ = stream.set_nodelay(true);
            (Accepted::Tls(stream), Some(peer.ip()))
        }));
    }
    if let Some(Poll::Ready(accepted)) = unix.map(|unix| unix.poll_accept(cx)) {
        return Poll::Ready(accepted.map(|(stream, _)| (Accepted::Plain(Socket::Unix(stream)), None)));
    }
    first_of(tcp, cx).map_ok(|(stream, peer)| {
        let _ = stream.set_nodelay(true);
        (Accepted::Plain(Socket::Tcp(stream)), Some(peer.ip()))
    })
}

/// Whether an `accept` error affects only one connection and can be ignored.
fn is_per_connection_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset | io::ErrorKind::Interrupted
    )
}

impl Future for Worker {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        // Disable tokio's cooperative budget. The worker has the thread to itself, and limits the work of
        // each loop iteration itself.
        let worker = self.get_mut();
        let iteration = std::pin::pin!(tokio::task::coop::unconstrained(std::future::poll_fn(|cx| {
            worker.contained_iteration(cx)
        })));
        iteration.poll(cx)
    }
}
