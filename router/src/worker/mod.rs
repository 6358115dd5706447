//! One worker: a thread, a runtime, a listener, clients, and a connection of its own to every server. Workers share
//! nothing but counters, which each writes for itself.
//!
//! A worker is one task. Each turn it takes the sockets that became ready, reads requests and replies, lets tasks
//! go on, and then sends: first to servers, then to clients. So what arrived together leaves together.

mod acks;
mod backpressure;
mod batch_delay;
mod clients;
pub(crate) mod config_barrier;
mod core;
pub(crate) mod crowding;
pub(crate) mod listener;
mod panics;
mod request_sink;
mod retired_routes;
pub(crate) mod sessions;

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
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tracing::{error, info, warn};

use crate::net::ready::{Readiness, SocketWaker, Token};
use crate::net::socket::Socket;
use crate::net::timer::Timer;
use crate::route::tree::Config;
use crate::settings::Shared;
use crate::upstream::connection::AdminState;
use crate::wire::request::Op;
use crate::worker::sessions::admin_gets;
use config_barrier::BarrierSlot;
pub(crate) use core::Core;
use core::nearer;

use listener::Listeners;

/// Room for one read.
const SCRATCH_BYTES: usize = 64 * 1024;
/// Connections taken up in one turn.
const ACCEPTS_PER_TURN: usize = 64;
/// How long the listener rests when the system has no more file descriptors.
const ACCEPT_REST: Duration = Duration::from_millis(100);
/// Turns in a row that may panic before a worker gives up.
const PANICS_MAX: u32 = 100;
/// Timers are not finer than this.
const TICK_MIN: Duration = Duration::from_millis(2);

/// Word from the main thread.
pub(crate) enum Control {
    /// Another configuration, to be used once all workers have met; they tell whether it is.
    Configure(Arc<Config>, BarrierSlot, mpsc::Sender<bool>),
    /// Whether all has ended that was begun by earlier configurations.
    AreLeft(mpsc::Sender<bool>),
    /// What an operator wants of the server of that name.
    Server(String, AdminState),
    /// The names of the servers that a request may reach, first choice first.
    Route(Op, Vec<u8>, mpsc::Sender<Vec<String>>),
    /// The other end of a connection over which the router itself sends requests.
    Client(StdUnixStream),
    /// No new clients; end when those there are have been answered.
    Drain,
    /// End.
    Stop,
}
/// A worker; as a future it ends when it is told to.
pub(crate) struct Worker {
    core: Core,
    started: Instant,
    listener: Option<TcpListener>,
    unix: Option<UnixListener>,
    tls: Option<TcpListener>,
    listener_waker: (Arc<SocketWaker>, Waker),
    accept_again: Option<Micros>,
    /// Clients cannot be accepted, and the log says so.
    accept_fails: bool,
    control: mpsc::Receiver<Control>,
    control_waker: Arc<SocketWaker>,
    /// Rings for the nearest of its servers' deadlines.
    timer: Timer,
    timer_waker: Arc<SocketWaker>,
    timer_at: Option<Micros>,
    /// When there was last something to do.
    worked_at: Micros,
    /// What became ready and has not been looked at; the first `looked_at` of them have.
    tokens: Vec<Token>,
    looked_at: usize,
    /// Turns in a row that ended in a panic.
    panics: u32,
    scratch: Vec<u8>,
    draining: bool,
}

/// A worker from outside.
#[derive(Debug, Clone)]
pub(crate) struct WorkerHandle {
    sender: mpsc::Sender<Control>,
    waker: Waker,
}

impl WorkerHandle {
    pub(crate) fn send(&self, control: Control) {
        // A worker that is gone needs no telling.
        let _ = self.sender.send(control);
        self.waker.wake_by_ref();
    }

    /// A connection to the worker, as a client has it. It ends at once if the worker takes no clients any more.
    pub(crate) fn connect(&self) -> io::Result<StdUnixStream> {
        let (ours, theirs) = StdUnixStream::pair()?;
        theirs.set_nonblocking(true)?;
        self.send(Control::Client(theirs));
        Ok(ours)
    }
}

impl Worker {
    /// A worker on `listeners`; must be made inside its runtime.
    pub(crate) fn new(
        number: usize,
        listeners: Listeners,
        config: Arc<Config>,
        shared: Arc<Shared>,
    ) -> io::Result<(Self, WorkerHandle)> {
        let ready = Arc::new(Readiness::default());
        let (sender, control) = mpsc::channel();
        let control_waker = SocketWaker::new(Token::Control, &ready);
        let listener_waker = SocketWaker::new(Token::Listener, &ready);
        let timer_waker = SocketWaker::new(Token::Timer, &ready);
        let timer = shared.timer.timer(Waker::from(Arc::clone(&timer_waker)));
        let worker_handle = WorkerHandle {
            sender,
            waker: Waker::from(Arc::clone(&control_waker)),
        };
        let core = Core::new(number, config, shared, ready);
        let began_unix_us = u64::try_from(clock::unix().as_micros()).unwrap_or_default();
        core.calls.worker.began_unix_us.set(began_unix_us);
        let worker = Self {
            core,
            started: clock::now(),
            listener: Some(TcpListener::from_std(listeners.tcp)?),
            tls: listeners.tls.map(TcpListener::from_std).transpose()?,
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
            draining: false,
        };
        listener_waker.queue();
        Ok((worker, worker_handle))
    }

    /// A turn that goes on in the next if it panics: a bug outside of any client's request costs nobody anything. A worker that
    /// gets nowhere any more ends with the panic, and the router with it.
    fn contained_turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match catch_unwind(AssertUnwindSafe(|| self.turn(cx))) {
            Ok(polled) => {
                self.panics = 0;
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

    fn turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.core.set_time(self.time());
        if self.looked_at == self.tokens.len() {
            self.tokens.clear();
            self.looked_at = 0;
            self.core.ready.take(cx.waker(), &mut self.tokens);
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
                Token::Timer => self.timer_waker.taken(),
                Token::Unfinished => {}
                Token::Invalidations => self.core.invalidations_kept(),
                Token::Client(_) | Token::Server(_) => self.core.serve(token, &mut self.scratch),
            }
        }
        self.on_time();
        self.core.end_turn();
        let spins = self.spins(sockets);
        self.arm(spins, cx);
        if !spins {
            self.batch_delay(sockets);
        }
        if self.draining && self.core.sessions.clients.len() == 0 {
            return Poll::Ready(());
        }
        Poll::Pending
    }

    fn time(&self) -> Micros {
        let elapsed = self.started.elapsed();
        Micros(elapsed.as_secs() * 1_000_000 + u64::from(elapsed.subsec_micros()))
    }

    /// At the end of a turn: waits for more to do, if that saves work.
    #[expect(
        clippy::disallowed_methods,
        reason = "the thread has nothing else to do, and no runtime's timer is as fine"
    )]
    fn batch_delay(&mut self, sockets: usize) {
        let ended = self.core.batch_delay.looks_at_the_clock().then(|| self.time());
        let core = &mut self.core;
        if let Some(wait) = core.batch_delay.after_turn(sockets, core.now, ended)
            && core.ready.is_empty()
        {
            core.sessions.counters.batch_delays.add(1);
            std::thread::sleep(wait);
        }
    }

    fn handle_control(&mut self) -> Poll<()> {
        while let Ok(control) = self.control.try_recv() {
            match control {
                Control::Configure(config, slot, tell) => {
                    let have_met = slot.meet();
                    if have_met {
                        self.core.configure(config);
                    }
                    let _ = tell.send(have_met);
                }
                Control::AreLeft(tell) => {
                    let _ = tell.send(self.core.retired_routes_are_idle());
                }
                Control::Client(stream) if !self.draining => self.core.accept_own(stream),
                Control::Client(_) => {}
                Control::Drain => {
                    // Whoever is in the queue already would be turned away with the socket.
                    self.accept();
                    self.draining = true;
                    self.listener = None;
                    self.unix = None;
                    self.tls = None;
                    self.core.close_gently(&mut self.scratch);
                }
                Control::Server(name, order) => self.core.order(&name, order),
                Control::Route(op, key, tell) => {
                    let found = admin_gets::destinations(&self.core, op, &key);
                    // Whoever asked may have given up.
                    let _ = tell.send(found.iter().map(|server| server.name.clone()).collect());
                }
                Control::Stop => return Poll::Ready(()),
            }
        }
        Poll::Pending
    }

    fn accept(&mut self) {
        self.listener_waker.0.taken();
        let Self {
            listener: Some(listener),
            unix,
            tls,
            core,
            accept_fails,
            ..
        } = self
        else {
            return;
        };
        let mut cx = Context::from_waker(&self.listener_waker.1);
        for _ in 0..ACCEPTS_PER_TURN {
            let accepted = match next_client(listener, unix.as_ref(), tls.as_ref(), &mut cx) {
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
                Poll::Ready(Ok((socket, peer))) => core.accept_client(socket, peer),
                Poll::Ready(Err(error)) if is_the_clients(&error) => {}
                Poll::Ready(Err(error)) => {
                    // Once: it is tried ten times a second.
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

    /// Timers of servers that are due.
    fn on_time(&mut self) {
        if self.timer_at.is_none_or(|at| at > self.core.now) {
            return;
        }
        self.timer_at = None;
        if self.accept_again.is_some_and(|at| at <= self.core.now) {
            self.accept_again = None;
            self.listener_waker.0.queue();
        }
        self.core.on_time();
    }

    /// Whether to look again rather than to sleep: replies are to come, and it is not long since something came.
    fn spins(&mut self, sockets: usize) -> bool {
        if sockets > 0 {
            self.worked_at = self.core.now;
        }
        let busy_poll = self.core.settings.busy_poll;
        !busy_poll.is_zero() && self.core.now < self.worked_at.after(busy_poll) && self.core.awaits_replies()
    }

    /// Sets the timer to the nearest deadline, and asks to be polled `again`, or because sockets are left over.
    fn arm(&mut self, again: bool, cx: &mut Context<'_>) {
        let touched = self.core.nearest.take();
        let nearest = if self.timer_at.is_none() {
            self.core.deadline()
        } else {
            touched
        };
        let nearest = nearer(nearest, self.accept_again);
        if let Some(nearest) = nearest
            && self.timer_at.is_none_or(|at| nearest < at)
        {
            let nearest = nearest.max(self.core.now.after(TICK_MIN));
            self.timer_at = Some(nearest);
            self.timer
                .ring_at(self.started + Duration::from_micros(nearest.0));
        }
        if again || !self.core.ready.is_empty() {
            // Left over on purpose: the runtime looks for other events first.
            let again = std::pin::pin!(tokio::task::yield_now());
            let _ = again.poll(cx);
        }
    }
}

/// A client that has just come.
enum Accepted {
    Plain(Socket),
    /// Hands are not shaken yet.
    Tls(TcpStream),
}

/// The next client of any listener, and where it comes from.
fn next_client(
    tcp: &TcpListener,
    unix: Option<&UnixListener>,
    tls: Option<&TcpListener>,
    cx: &mut Context<'_>,
) -> Poll<io::Result<(Accepted, Option<IpAddr>)>> {
    if let Some(Poll::Ready(accepted)) = tls.map(|tls| tls.poll_accept(cx)) {
        return Poll::Ready(accepted.map(|(stream, peer)| {
            let _ = stream.set_nodelay(true);
            (Accepted::Tls(stream), Some(peer.ip()))
        }));
    }
    if let Some(Poll::Ready(accepted)) = unix.map(|unix| unix.poll_accept(cx)) {
        return Poll::Ready(accepted.map(|(stream, _)| (Accepted::Plain(Socket::Unix(stream)), None)));
    }
    tcp.poll_accept(cx).map_ok(|(stream, peer)| {
        let _ = stream.set_nodelay(true);
        (Accepted::Plain(Socket::Tcp(stream)), Some(peer.ip()))
    })
}

/// Errors of `accept` that concern one client that is gone already.
fn is_the_clients(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset | io::ErrorKind::Interrupted
    )
}

impl Future for Worker {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        // Everything in a worker is its own, and it bounds its turns itself.
        let worker = self.get_mut();
        let turn = std::pin::pin!(tokio::task::coop::unconstrained(std::future::poll_fn(|cx| {
            worker.contained_turn(cx)
        })));
        turn.poll(cx)
    }
}
