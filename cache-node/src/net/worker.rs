//! A worker thread, with its own runtime, listeners and clients. A new connection may be handed to a less
//! loaded worker, but never changes thread after that.

use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::encode::response::TOO_MANY_CONNECTIONS;
use socket_ring::Ring;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::TlsAcceptor;
use tracing::{debug, info, warn};

use super::connection::{self, ConnectionEnd};
use super::member_port::{Greeted, MemberPort};
use super::rounds::{Agenda, Registration, Rounds};
use super::wire::Wire;
use super::{BoundListener, Phase, strangers};
use crate::clients::{Client, CloseReason, Peer, Rights, State};
use crate::clock::Stopwatch;
use crate::config::{Audience, ClientCerts, OverLimit, Transport};
use crate::node::Node;
use crate::tls::CloseNotifyStream;
use crate::watch::Event;

/// An accepted connection that is being handed to a worker.
pub(super) enum Accepted {
    Tcp(std::net::TcpStream, Peer, Transport),
    /// At the port of a member. It counts against the limit of connections only once it has been greeted.
    Member(std::net::TcpStream, Peer, Transport),
    Unix(std::os::unix::net::UnixStream, Peer),
}

/// Capacity of a worker's queue of new clients. If it is full, the accepting worker serves the client itself.
pub(super) const INBOX_CLIENTS: usize = 64;

/// The listeners, channels and shared state that a worker thread is started with.
pub(super) struct Worker {
    pub(super) index: usize,
    pub(super) node: Arc<Node>,
    pub(super) tcp: Vec<BoundListener>,
    pub(super) member_port: Option<Arc<MemberPort>>,
    pub(super) unix: Option<(std::os::unix::net::UnixListener, Arc<PathBuf>)>,
    pub(super) inbox: mpsc::Receiver<Accepted>,
    /// The queues through which new connections are handed to each worker, by worker index.
    pub(super) inboxes: Vec<mpsc::Sender<Accepted>>,
    pub(super) phase: watch::Receiver<Phase>,
    /// Notified when a client sends `shutdown`.
    pub(super) stop: Arc<Notify>,
    /// Notified periodically, so that workers retry after a failed accept.
    pub(super) retry_accept: Arc<Notify>,
    /// Wakes paused listeners when a client disconnects. Used only if clients over the connection limit wait
    /// instead of being refused.
    pub(super) room: Arc<Notify>,
}

/// State shared by one worker's tasks that accept and serve connections.
struct Shared {
    index: usize,
    node: Arc<Node>,
    member_port: Option<Arc<MemberPort>>,
    inboxes: Vec<mpsc::Sender<Accepted>>,
    stop: Arc<Notify>,
    retry_accept: Arc<Notify>,
    room: Arc<Notify>,
    /// Notified when a client of this worker disconnects.
    gone: Notify,
    /// The work for the task that serves the plain TCP connections.
    agenda: Arc<Agenda>,
}

impl Worker {
    /// Serves until shutdown begins and the last client has disconnected.
    pub(super) async fn run(self) -> io::Result<()> {
        let Self {
            index,
            node,
            tcp,
            member_port,
            unix,
            inbox,
            inboxes,
            phase,
            stop,
            retry_accept,
            room,
        } = self;
        let shared = Arc::new(Shared {
            index,
            node,
            member_port,
            inboxes,
            stop,
            retry_accept,
            room,
            gone: Notify::new(),
            agenda: Arc::default(),
        });
        let mut accepting = JoinSet::new();
        for BoundListener { listener, transport } in tcp {
            let listener = TcpListener::from_std(listener)?;
            accepting.spawn(accept_tcp(listener, transport, Arc::clone(&shared)));
        }
        if let Some((listener, path)) = unix {
            let listener = UnixListener::from_std(listener)?;
            accepting.spawn(accept_unix(listener, path, Arc::clone(&shared)));
        }
        let rest = tokio::spawn(take_clients(Arc::clone(&shared), accepting, inbox, phase));
        // The rounds are the runtime's main future, which it wakes with less work than a task.
        tokio::select! {
            biased;
            () = serve_rounds(shared) => Ok(()),
            ended = rest => Ok(ended?),
        }
    }
}

/// Takes the clients that other workers hand over. At shutdown, it waits until the last client has disconnected.
async fn take_clients(
    shared: Arc<Shared>,
    mut accepting: JoinSet<()>,
    mut inbox: mpsc::Receiver<Accepted>,
    mut phase: watch::Receiver<Phase>,
) {
    loop {
        tokio::select! {
            accepted = inbox.recv() => match accepted {
                Some(accepted) => shared.take_in(accepted),
                None => break,
            },
            changed = phase.changed() => if changed.is_err() || *phase.borrow() > Phase::Serving { break },
        }
    }
    accepting.shutdown().await;
    inbox.close();
    while let Ok(accepted) = inbox.try_recv() {
        shared.take_in(accepted);
    }
    drain(&shared, &mut phase).await;
}

async fn serve_rounds(shared: Arc<Shared>) {
    let ring = Ring::new();
    if let (Err(error), 0) = (&ring, shared.index) {
        info!(%error, "io_uring is not available: single requests need a little more CPU time");
    }
    let agenda = Arc::clone(&shared.agenda);
    Rounds::new(&shared.node, shared.index, agenda, ring.ok())
        .run()
        .await;
}

/// Scheduler yields after which all input that had already arrived has been read. It exceeds tokio's
/// `event_interval`, so the sockets are polled at least once.
const ITERATIONS_TO_SETTLE: usize = 200;

async fn drain(shared: &Shared, phase: &mut watch::Receiver<Phase>) {
    let clients = &shared.node.workers[shared.index].clients;
    for _iteration in 0..ITERATIONS_TO_SETTLE {
        tokio::task::yield_now().await;
    }
    // Close clients that have no request in progress. The others close after their replies are sent.
    clients.end(CloseReason::Shutdown, |client| {
        matches!(client.state(), State::Idle | State::Greeting | State::Watching)
    });
    loop {
        let gone = shared.gone.notified();
        if clients.len() == 0 {
            return;
        }
        if *phase.borrow_and_update() == Phase::Cutting {
            break;
        }
        tokio::select! {
            () = gone => {}
            changed = phase.changed() => if changed.is_err() { break },
        }
    }
    clients.end(CloseReason::Shutdown, |_anybody| true);
    // Yield until the aborted tasks have ended.
    while clients.len() > 0 {
        tokio::task::yield_now().await;
    }
}

async fn accept_tcp(listener: TcpListener, transport: Transport, shared: Arc<Shared>) {
    loop {
        shared.room().await;
        match listener.accept().await {
            Ok((stream, remote)) => {
                let local = stream
                    .local_addr()
                    .or_else(|_unknown| listener.local_addr())
                    .unwrap_or(remote);
                let peer = Peer::Tcp { remote, local };
                if shared.member_port.is_some() {
                    if let Ok(stream) = stream.into_std() {
                        let accepted = Accepted::Member(stream, peer, transport);
                        match shared.less_loaded() {
                            Some(inbox) => shared.hand_over(inbox, accepted),
                            None => shared.take_in(accepted),
                        }
                    }
                    // In a burst, a connection must get to show its key before later ones take its place.
                    tokio::task::yield_now().await;
                } else if shared.node.config.audience == Audience::OwnMachine
                    && !service::listen::is_own_machine(remote.ip(), local.ip())
                {
                    strangers::refuse(stream, transport, remote.ip());
                } else if !shared.admit().await {
                    if let Ok(stream) = stream.into_std() {
                        // A TLS client expects a handshake and could not read a plaintext error.
                        if transport == Transport::Plain {
                            turn_away(stream);
                        }
                    }
                } else if let Some(inbox) = shared.less_loaded() {
                    if let Ok(stream) = stream.into_std() {
                        shared.hand_over(inbox, Accepted::Tcp(stream, peer, transport));
                    } else {
                        shared.node.connections.fetch_sub(1, Ordering::Relaxed);
                    }
                } else {
                    shared.serve_tcp(stream, peer, transport);
                }
            }
            Err(error) => shared.pause(&error).await,
        }
    }
}

async fn accept_unix(listener: UnixListener, path: Arc<PathBuf>, shared: Arc<Shared>) {
    loop {
        shared.room().await;
        match listener.accept().await {
            Ok((stream, _address)) => {
                let peer = Peer::Unix {
                    path: Arc::clone(&path),
                };
                if !shared.admit().await {
                    if let Ok(stream) = stream.into_std() {
                        turn_away(stream);
                    }
                } else if let Some(inbox) = shared.less_loaded() {
                    if let Ok(stream) = stream.into_std() {
                        shared.hand_over(inbox, Accepted::Unix(stream, peer));
                    } else {
                        shared.node.connections.fetch_sub(1, Ordering::Relaxed);
                    }
                } else {
                    shared.serve_unix(stream, peer);
                }
            }
            Err(error) => shared.pause(&error).await,
        }
    }
}

/// Sends the "too many connections" error and closes. The write is non-blocking and best effort.
fn turn_away(mut stream: impl Write + AsFd) {
    let _too_bad = stream.write_all(TOO_MANY_CONNECTIONS);
}

impl Shared {
    /// Admits a new client. At the connection limit, either waits or returns `false`, as configured.
    async fn admit(&self) -> bool {
        let counters = &self.node.workers[self.index].counters;
        let limit = self.node.config.connections_max;
        loop {
            let admitted =
                self.node
                    .connections
                    .try_update(Ordering::Relaxed, Ordering::Relaxed, |connections| {
                        (connections < limit).then_some(connections + 1)
                    });
            if admitted.is_ok() {
                counters.connections_accepted.add(1);
                return true;
            }
            if self.node.config.over_limit == OverLimit::Refuse {
                counters.connections_rejected.add(1);
                return false;
            }
            self.room().await;
        }
    }

    /// At the connection limit, waits until a client may have disconnected. Returns at once if the node refuses
    /// clients over the limit instead.
    async fn room(&self) {
        if self.node.config.over_limit == OverLimit::Refuse || self.has_room() {
            return;
        }
        self.node.workers[self.index].counters.listen_disabled.add(1);
        let _shut = AcceptPause::new(self);
        loop {
            let mut told = pin!(self.room.notified());
            // Register for the disconnect notification before checking the connection count, so that no
            // disconnect is missed.
            told.as_mut().enable();
            if self.has_room() {
                return;
            }
            told.await;
        }
    }

    fn has_room(&self) -> bool {
        self.node.connections.load(Ordering::Relaxed) < self.node.config.connections_max
    }

    /// Returns the queue of the least loaded worker, if that worker has fewer clients than this one. The
    /// kernel distributes connections by hash, which can leave workers idle when there are few connections.
    fn less_loaded(&self) -> Option<&mpsc::Sender<Accepted>> {
        let load = |index: &usize| self.node.workers[*index].load.load(Ordering::Relaxed);
        let own = load(&self.index);
        let least = (0..self.inboxes.len()).min_by_key(load)?;
        (load(&least) < own).then(|| &self.inboxes[least])
    }

    fn hand_over(self: &Arc<Self>, inbox: &mpsc::Sender<Accepted>, accepted: Accepted) {
        if let Err(full_or_closed) = inbox.try_send(accepted) {
            self.take_in(full_or_closed.into_inner());
        }
    }

    fn take_in(self: &Arc<Self>, accepted: Accepted) {
        let taken = match accepted {
            Accepted::Member(stream, peer, transport) => {
                if let Ok(stream) = TcpStream::from_std(stream) {
                    self.node.workers[self.index].load.fetch_add(1, Ordering::Relaxed);
                    tokio::spawn(Arc::clone(self).serve_member(stream, peer, transport));
                }
                return;
            }
            Accepted::Tcp(stream, peer, transport) => {
                TcpStream::from_std(stream).map(|stream| self.serve_tcp(stream, peer, transport))
            }
            Accepted::Unix(stream, peer) => {
                UnixStream::from_std(stream).map(|stream| self.serve_unix(stream, peer))
            }
        };
        if let Err(error) = taken {
            self.node.connections.fetch_sub(1, Ordering::Relaxed);
            warn!(%error, "a new connection failed before it was served");
        }
    }

    fn serve_tcp(self: &Arc<Self>, stream: TcpStream, peer: Peer, transport: Transport) {
        match transport {
            Transport::Plain => {
                let seat = ConnectionGuard::take(self, peer, number_of(&stream));
                self.agenda.admit(Wire::Plain(stream), Box::new(seat));
            }
            Transport::Tls(kind) => self.serve_tls(stream, peer, kind),
        }
    }

    /// The connection is part of the worker's load from the start, so that a burst of them is spread.
    async fn serve_member(self: Arc<Self>, stream: TcpStream, peer: Peer, transport: Transport) {
        let worker = &self.node.workers[self.index];
        let certified = match (transport, &self.node.tls) {
            (Transport::Tls(kind), Some(tls)) => tls.server_config(kind),
            _ => None,
        };
        let greeted = match &self.member_port {
            Some(port) => port.greet(stream, certified).await,
            None => Ok(None),
        };
        worker.load.fetch_sub(1, Ordering::Relaxed);
        match greeted {
            Ok(Some(Greeted { wire, reader })) if !self.node.is_draining() && self.admit().await => {
                let seat = ConnectionGuard::take_as(&self, peer, number_of(wire.tcp()), reader);
                self.agenda.admit(wire, Box::new(seat));
            }
            Ok(_refused) => {}
            Err(error) => {
                worker.counters.tls_handshake_errors.add(1);
                debug!(%peer, %error, "handshake failed");
            }
        }
    }

    fn serve_unix(self: &Arc<Self>, stream: UnixStream, peer: Peer) {
        let seat = ConnectionGuard::take(self, peer, number_of(&stream));
        let client = Arc::clone(&seat.client);
        let task = tokio::spawn(async move {
            let ConnectionGuard { shared, client, .. } = &seat;
            let end = connection::serve(stream, &shared.node, shared.index, client).await;
            seat.leave(&end);
        });
        self.insert(client, task);
    }

    fn serve_tls(self: &Arc<Self>, stream: TcpStream, peer: Peer, kind: ClientCerts) {
        let seat = ConnectionGuard::take(self, peer, number_of(&stream));
        let client = Arc::clone(&seat.client);
        client.set_state(State::Greeting);
        let task = tokio::spawn(async move {
            let ConnectionGuard { shared, client, .. } = &seat;
            let counters = &shared.node.workers[shared.index].counters;
            let end = match tls_handshake(&shared.node, stream, kind).await {
                Ok(stream) => connection::serve(stream, &shared.node, shared.index, client).await,
                Err(error) => {
                    counters.tls_handshake_errors.add(1);
                    ConnectionEnd::Broken(error)
                }
            };
            if matches!(&end, ConnectionEnd::Broken(error) if error.kind() == io::ErrorKind::InvalidData) {
                counters.tls_errors.add(1);
            }
            seat.leave(&end);
        });
        self.insert(client, task);
    }

    fn insert(&self, client: Arc<Client>, task: JoinHandle<()>) {
        let clients = &self.node.workers[self.index].clients;
        // The connection's task runs on this thread, so it cannot start before the client is registered.
        let slot = clients.insert(Arc::clone(&client), Box::new(move || task.abort()));
        client.set_slot(slot);
    }

    async fn pause(&self, error: &io::Error) {
        // An aborted connection or an interrupted call needs no back-off.
        if matches!(
            error.kind(),
            io::ErrorKind::ConnectionAborted | io::ErrorKind::Interrupted
        ) {
            return;
        }
        self.node.workers[self.index].counters.listen_disabled.add(1);
        warn!(%error, "cannot accept clients; trying again soon");
        // Retry when a client of this worker disconnects. Also retry periodically, because other threads may
        // free file descriptors.
        tokio::select! {
            () = self.gone.notified() => {}
            () = self.retry_accept.notified() => {}
        }
    }
}

/// The client id shown to operators: its file descriptor.
fn number_of(stream: &impl AsRawFd) -> i32 {
    stream.as_raw_fd()
}

/// Performs the TLS handshake. The control loop enforces its timeout.
async fn tls_handshake(node: &Node, stream: TcpStream, kind: ClientCerts) -> io::Result<CloseNotifyStream> {
    let tls = node.tls.as_ref();
    let greeting = tls.and_then(|tls| tls.server_config(kind));
    let greeting = greeting.ok_or_else(|| io::Error::other("no certificates for this listener"))?;
    let buffer = tls.map(|tls| tls.config().write_buffer_bytes);
    TlsAcceptor::from(greeting)
        .accept_with(stream, |session| session.set_buffer_limit(buffer))
        .await
        .map(CloseNotifyStream)
}

/// Marks a listener as paused and records the duration on drop.
struct AcceptPause<'s> {
    shared: &'s Shared,
    since: Stopwatch,
}

impl<'s> AcceptPause<'s> {
    fn new(shared: &'s Shared) -> Self {
        shared.node.listeners_paused.fetch_add(1, Ordering::Relaxed);
        Self {
            shared,
            since: Stopwatch::start(),
        }
    }
}

impl Drop for AcceptPause<'_> {
    fn drop(&mut self) {
        let Shared { node, index, .. } = self.shared;
        node.listeners_paused.fetch_sub(1, Ordering::Relaxed);
        let waited = u64::try_from(self.since.elapsed().as_micros()).unwrap_or(u64::MAX);
        node.workers[*index].counters.listen_disabled_us.add(waited);
    }
}

/// A client's registration with its worker, released however its task ends.
struct ConnectionGuard {
    shared: Arc<Shared>,
    client: Arc<Client>,
    _reader: Option<OwnedSemaphorePermit>,
}

impl ConnectionGuard {
    fn take(shared: &Arc<Shared>, peer: Peer, number: i32) -> Self {
        Self::take_as(shared, peer, number, None)
    }

    /// With the place of a `reader`, the client may only read.
    fn take_as(shared: &Arc<Shared>, peer: Peer, number: i32, reader: Option<OwnedSemaphorePermit>) -> Self {
        let now = shared.node.store.seconds(shared.node.now());
        shared.node.workers[shared.index]
            .load
            .fetch_add(1, Ordering::Relaxed);
        let mut client = Client::new(peer, number, now);
        if reader.is_some() {
            client.rights = Rights::Read;
        }
        let client = Arc::new(client);
        shared.node.watchers.publish(&Event::Opened(&client));
        debug!(client = number, peer = %client.peer(), "client connected");
        Self {
            shared: Arc::clone(shared),
            client,
            _reader: reader,
        }
    }
}

impl Registration for ConnectionGuard {
    fn client(&self) -> &Arc<Client> {
        &self.client
    }

    /// Handles the end of a connection: records an error, or triggers a requested shutdown.
    fn leave(&self, end: &ConnectionEnd) {
        match end {
            ConnectionEnd::Closed => {}
            ConnectionEnd::HungUp => self.client.set_close_reason(CloseReason::Error),
            ConnectionEnd::Shutdown => self.shared.stop.notify_one(),
            ConnectionEnd::Broken(error) => {
                self.client.set_close_reason(CloseReason::Error);
                debug!(client = self.client.number(), %error, "connection failed");
            }
        }
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let Self { shared, client, .. } = self;
        let worker = &shared.node.workers[shared.index];
        let reason = client.close_reason();
        shared.node.watchers.publish(&Event::Closed(client, reason));
        debug!(
            client = client.number(),
            reason = reason.word(),
            "client disconnected"
        );
        worker.clients.remove(client.slot());
        worker.load.fetch_sub(1, Ordering::Relaxed);
        shared.node.connections.fetch_sub(1, Ordering::Relaxed);
        shared.gone.notify_one();
        if shared.node.config.over_limit == OverLimit::Wait {
            shared.room.notify_waiters();
        }
    }
}
