//! Does a handshake on each new connection to a server, and tracks which connection carried each timed-out
//! write.
//!
//! The first contact finds the server's kind on a connection of its own, because twemproxy closes one that sends
//! `stats`. After that, each new connection to a `cache-node` or memcached begins like this:
//!
//! ```text
//! hearth hello ROUTER RUN NUMBER     names the connection, so that any router can fence it (cache-node only)
//! stats                              shows whether the server still has the contents that the router saw
//! hearth count NAME 1                shows whether it has gone back in time (`incr` on memcached)
//! ```
//!
//! A new connection to another router begins with `config from RUN`, so that both learn the other's process.

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use servers::plain::{self, Connection};
use servers::server::Server;
use servers::{ServerStats, authentication, clock};
use tokio::time::timeout;

use crate::ledger::Ledger;
use crate::notices::statement::{ConnectionName, LateWrites, Text};
use crate::pending::accepted::Acceptance;
use crate::pending::contents::{Identity, Kind, Sighting};
use crate::pending::counter::{Asked, Keeping};
use crate::pending::gate::ServerBacklog;
use crate::pending::state::LedgerState;
use crate::pending::unanswered::{LATE_MAX, Link, Unanswered};
use crate::tasks::contents::{note_count, sight};

/// How long the first connection to a server waits to learn which program the server runs.
pub const FIRST_CONTACT_MAX: Duration = Duration::from_millis(250);
/// The read timeout of connections that list or copy keys.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The pause between two probes of a server whose contents are unknown or disputed.
const PROBE_AGAIN: Duration = Duration::from_millis(500);
/// How often a cache that seems to have become a proxy is asked again.
const PROXY_RECHECKS: usize = 2;
/// The size limit of the reply to the handshake (`hearth hello` and `stats`) on a new connection.
const GREETING_MAX_BYTES: usize = 64 * 1024;
/// The error kind that means that the server knows a newer server list change than the epoch that the
/// connection sent.
const OUTDATED: io::ErrorKind = io::ErrorKind::PermissionDenied;

/// Whether [`Ledger::connect`] has failed because the server knows a newer epoch.
pub fn is_outdated(error: &io::Error) -> bool {
    error.kind() == OUTDATED && error.raw_os_error().is_none()
}

/// The handshake of a new connection to a server: the requests that identify the server, and the replies so
/// far.
#[derive(Debug)]
pub struct Greeting {
    connection: NamedConnection,
    request: String,
    asked_at: Instant,
    awaits_hello: bool,
    run: Option<String>,
    stats: ServerStats,
    has_stats: bool,
    /// `None` if the router knows no value that the counter could be compared with.
    count: Option<Count>,
    bytes: usize,
}

/// The part of a handshake that raises the server's counter.
#[derive(Debug)]
struct Count {
    keeping: Keeping,
    asked: Asked,
    value: Option<u64>,
}

impl Greeting {
    /// The bytes to send. If there are none, no reply must be awaited.
    pub fn request(&self) -> &[u8] {
        self.request.as_bytes()
    }

    /// Processes one line of the server's handshake reply, without its line ending. Returns whether the reply
    /// is complete.
    pub fn hear(&mut self, line: &[u8]) -> io::Result<bool> {
        self.bytes += line.len() + 2;
        let line = String::from_utf8_lossy(line);
        if self.connection.is_introduced {
            let NamedConnection { ledger, gate, .. } = &self.connection;
            if !ledger.meet_router(gate, &line) && line != "ERROR" {
                return Err(self.failed(&line));
            }
            return Ok(true);
        }
        if let Some(count) = &mut self.count
            && self.has_stats
        {
            count.value = line.trim().parse().ok();
            return Ok(true);
        }
        match (std::mem::take(&mut self.awaits_hello), line.split_once(' ')) {
            _ if self.bytes > GREETING_MAX_BYTES => {
                return Err(self.failed("the reply to `stats` has no end"));
            }
            (true, Some(("HELLO", run))) => self.run = Some(run.to_owned()),
            (true, None) if line == "ERROR" => {}
            (false, Some(("STAT", stat))) => {
                let (name, value) = stat.split_once(' ').unwrap_or((stat, ""));
                self.stats.read_line(name, value);
            }
            (false, None) if line == "END" => {
                self.has_stats = true;
                return Ok(self.count.is_none());
            }
            _ => return Err(self.failed(&line)),
        }
        Ok(false)
    }

    /// Returns the error for a failed handshake. Also schedules a new check of which program the server runs,
    /// because it may have been replaced.
    pub fn failed(&self, why: &str) -> io::Error {
        let NamedConnection {
            ledger, gate, server, ..
        } = &self.connection;
        ledger.state.lock().accounts[gate.number].to_identify = Some(Arc::clone(server));
        ledger.wakers.supervisor.notify_one();
        match authentication::is_demanded_by(why.as_bytes()) {
            true => authentication::refused(why),
            false => io::Error::other(format!("no greeting: {why}")),
        }
    }

    /// Ends the handshake and checks whether the server came back with unexpected contents. The connection may
    /// then carry requests.
    pub fn finish(self) -> io::Result<NamedConnection> {
        let mut connection = self.connection;
        if self.request.is_empty() || connection.is_introduced {
            return Ok(connection);
        }
        let ledger = Arc::clone(&connection.ledger);
        let number = connection.gate.number;
        let mut state = ledger.state.lock();
        let is_left = |now: &Arc<Server>| {
            now.at != connection.server.at && !now.at.iter().any(|at| connection.server.at.contains(at))
        };
        let account = &state.accounts[number];
        let is_other = |ips: &Vec<_>| !connection.server.at.iter().any(|at| ips.contains(&at.ip()));
        if account.server.as_ref().is_some_and(is_left)
            || state.machines.get(&account.name).is_some_and(is_other)
        {
            return Err(io::Error::other("its name leads to another machine now"));
        }
        let has_stages = self.stats.has_stages;
        connection.gate.has_stages.store(has_stages, Ordering::Relaxed);
        let has_tokens = self.stats.has_tokens;
        connection.gate.has_tokens.store(has_tokens, Ordering::Relaxed);
        let kind = Kind::of(&self.stats);
        let keeping = match self.stats.has_counters {
            true => Keeping::Node,
            false => Keeping::Item,
        };
        state.accounts[number].counter.keeping = keeping;
        let Some(seen) = Sighting::read(&self.stats, self.run.as_deref()) else {
            // If a `cache-node` has newly taken this address, reconnect and send `hearth hello`. A node that
            // refuses that command counts as an unknown program.
            let lacks_hello = kind == Kind::Node && !self.request.starts_with("hearth");
            learn_kind(&mut state, number, if lacks_hello { kind } else { Kind::Other });
            return if lacks_hello {
                Err(io::Error::other("the server was replaced"))
            } else {
                Ok(connection)
            };
        };
        learn_kind(&mut state, number, kind);
        sight(&mut state, number, &seen, self.asked_at)?;
        if let Some(count) = &self.count {
            // A node that lacks `hearth count` closes the connection, and one that has it was asked for the wrong counter.
            if count.keeping != keeping && kind == Kind::Node {
                return Err(io::Error::other("the server was replaced"));
            }
            if let Some(value) = count.value {
                note_count(&mut state, number, &count.asked, (value, &seen.identity));
            }
        }
        connection.must_empty = state.accounts[number].backlog.is_everything();
        connection.identity = Some(seen.identity);
        Ok(connection)
    }
}

fn learn_kind(state: &mut LedgerState, number: usize, kind: Kind) {
    let account = &mut state.accounts[number];
    let is_new = account.kind.replace(kind) != Some(kind);
    account
        .gate
        .is_greeted
        .store(kind.is_greeted(), Ordering::Release);
    account.gate.changed.notify_waiters();
    if kind == Kind::Other && account.contents.own().is_some() {
        account.contents = Acceptance::default();
        account.process = None;
        state.save_doubts();
        state.refresh(number);
    }
    if is_new {
        state.wakers.supervisor.notify_one();
    }
}

/// How a connection has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// The router has sent `quit`, and waits for the server to close it.
    Abandoned,
    /// The server has closed it after `quit`, so it has executed all requests.
    Closed,
    Reset,
}

/// The ledger's handle for one connection to a server, which tracks the writes that timed out on it.
#[derive(Debug)]
pub struct NamedConnection {
    ledger: Arc<Ledger>,
    gate: Arc<ServerBacklog>,
    server: Arc<Server>,
    number: u64,
    /// The server process at the other end. `None` if the connection had no handshake.
    identity: Option<Identity>,
    must_empty: bool,
    /// Whether the connection has begun with the handshake for a router.
    is_introduced: bool,
    /// The number of writes that timed out on this connection, and how many of them were answered later.
    late: u64,
    answered: u64,
}

impl NamedConnection {
    fn name(&self) -> ConnectionName {
        let Ledger { router_id, run, .. } = &*self.ledger;
        let router = if router_id.is_empty() { run } else { router_id };
        ConnectionName {
            router: router.clone(),
            run: run.clone(),
            number: self.number,
        }
    }

    pub const fn can_be_fenced(&self) -> bool {
        matches!(self.identity, Some(Identity::Node { .. }))
    }

    /// Whether the handshake has shown a `cache-node` or memcached.
    pub const fn is_to_cache(&self) -> bool {
        self.identity.is_some()
    }

    /// Whether the server had to be emptied when the connection opened.
    pub const fn found_unclean(&self) -> bool {
        self.must_empty
    }

    /// Whether the connection opened without a handshake because the server's program was still unknown. It
    /// should then be replaced.
    #[inline]
    pub fn lacks_greeting(&self) -> bool {
        self.identity.is_none() && self.gate.is_greeted.load(Ordering::Relaxed)
    }

    /// Whether the server has turned out to be a router after the connection opened. This is true only once, and the
    /// caller must then send `config from`.
    #[inline]
    pub fn take_lacks_introduction(&mut self) -> bool {
        self.gate.is_router() && !std::mem::replace(&mut self.is_introduced, true)
    }

    pub const fn has_late_writes(&self) -> bool {
        self.late > self.answered
    }

    /// Records writes that were sent and got no reply in time, in the order in which they were sent.
    pub fn timed_out(&mut self, keys: Vec<Arc<[u8]>>) {
        let doubted = keys.iter().cloned().map(Text).collect();
        self.track(keys, doubted);
    }

    fn track(&mut self, keys: Vec<Arc<[u8]>>, doubted: BTreeSet<Text>) {
        self.late += keys.len() as u64;
        if keys.is_empty() || host::without(host::Rule::LateWrites) {
            return;
        }
        let now = clock::now();
        let doubt = Unanswered {
            writes: LateWrites {
                connection: self.can_be_fenced().then(|| self.name()),
                keys: doubted,
                is_hold: false,
            },
            in_order: keys.into_iter().map(|key| Some(Text(key))).collect(),
            server_answered_at: None,
            sent_to: self.identity.clone(),
            place: Some((self.number, self.late)),
            link: Link::Open,
            since: now,
            since_unix: clock::unix().as_secs(),
            until: now + LATE_MAX,
            announced_in: None,
        };
        self.ledger.state.lock().add_doubt(self.gate.number, doubt);
    }

    /// Records a late reply to the oldest write that timed out on this connection.
    pub fn answered_late(&mut self) {
        self.answered += 1;
        let is_answered = |(number, late): (u64, u64)| number == self.number && late <= self.answered;
        let mut state = self.ledger.state.lock();
        state.end_doubts(self.gate.number, |doubt| doubt.place.is_some_and(is_answered));
    }

    pub fn end(&self, ending: Ending) {
        if !self.has_late_writes() {
            return;
        }
        let is_its = |doubt: &Unanswered| doubt.place.is_some_and(|(number, _)| number == self.number);
        let mut state = self.ledger.state.lock();
        let account = self.gate.number;
        let link = match ending {
            Ending::Closed => return state.end_doubts(account, is_its),
            Ending::Abandoned => Link::Abandoned,
            Ending::Reset => Link::Reset,
        };
        let doubts = state.accounts[account].doubts.values_mut();
        doubts
            .filter(|doubt| is_its(doubt))
            .for_each(|doubt| doubt.link = link);
        state.refresh(account);
    }

    /// Like [`NamedConnection::timed_out`], for the steps of a member's replicated writes. The connection is fenced as usual,
    /// but a key is only in doubt once its write has [deleted it](crate::holds::KeyHold::delete).
    pub fn step_timed_out(&mut self, keys: Vec<Arc<[u8]>>) {
        self.track(keys, BTreeSet::new());
    }

    /// Notes that the oldest unanswered write of a connection has changed nothing, so that it causes no delete. Other writes
    /// of its key still do. Call [`NamedConnection::answered_late`] afterwards.
    pub fn withdraw_oldest(&self) {
        let mut state = self.ledger.state.lock();
        let write = state.accounts[self.gate.number]
            .doubts
            .values_mut()
            .find_map(|doubt| {
                let (_, last) = doubt.place.filter(|(number, _)| *number == self.number)?;
                let later = usize::try_from(last.checked_sub(self.answered + 1)?).ok()?;
                doubt.in_order.iter_mut().nth_back(later)
            });
        if let Some(write) = write {
            *write = None;
        }
    }
}

impl Ledger {
    /// Asks a server for its contents, until they are accepted.
    pub(crate) async fn probe_again(self: Arc<Self>, number: usize) {
        let server = || {
            let account = &self.state.lock().accounts[number];
            if account.needs_probe() {
                account.server.clone()
            } else {
                None
            }
        };
        while let Some(server) = server() {
            // The handshake notes the result.
            let _ = self
                .open_connection(&server, server.server_timeout.min(SILENCE_MAX))
                .await;
            if self.state.lock().accounts[number].needs_probe() {
                tokio::time::sleep(PROBE_AGAIN).await;
            }
        }
    }

    /// Returns the handshake for a worker's new connection. The first contact waits up to [`FIRST_CONTACT_MAX`]
    /// to learn which program the server runs. The caller's runtime needs no timer.
    pub async fn greeting(self: Arc<Self>, server: Arc<Server>) -> Greeting {
        let gate = self.replica(&server);
        if !self.kind(&gate).is_some_and(Kind::is_greeted) {
            self.state.lock().accounts[gate.number].to_identify = Some(Arc::clone(&server));
            self.wakers.supervisor.notify_one();
        }
        loop {
            let changed = pin!(gate.changed.notified());
            if let Some(kind) = self.kind(&gate) {
                return self.greeting_for(server, kind);
            }
            changed.await;
        }
    }

    /// Whether the server has answered, and is neither a `cache-node` nor memcached.
    pub fn is_known_proxy(&self, server: &Server) -> bool {
        let state = self.state.lock();
        (state.find(&server.address)).is_some_and(|account| account.kind == Some(Kind::Other))
    }

    pub(crate) fn kind(&self, gate: &ServerBacklog) -> Option<Kind> {
        self.state.lock().accounts[gate.number].kind
    }

    fn greeting_for(self: &Arc<Self>, server: Arc<Server>, kind: Kind) -> Greeting {
        let number = self.state.lock().new_id();
        let gate = self.replica(&server);
        let connection = NamedConnection {
            ledger: Arc::clone(self),
            is_introduced: !kind.is_greeted() && gate.is_router(),
            gate,
            server,
            number,
            identity: None,
            must_empty: false,
            late: 0,
            answered: 0,
        };
        let mut request = match kind {
            Kind::Node => connection.name().command("hello") + "stats\r\n",
            Kind::Memcached => "stats\r\n".to_owned(),
            _ if connection.is_introduced => format!("config from {}\r\n", self.run),
            Kind::Other | Kind::Silent => String::new(),
        };
        let counter = &self.state.lock().accounts[connection.gate.number].counter;
        let mut count = None;
        if kind.is_greeted() && counter.is_known() {
            request += &counter.keeping.request(&self.own_keys.counter_name(), 1);
            count = Some(Count {
                keeping: counter.keeping,
                asked: counter.ask(),
                value: None,
            });
        }
        Greeting {
            connection,
            request,
            asked_at: clock::now(),
            awaits_hello: kind == Kind::Node,
            run: None,
            stats: ServerStats::default(),
            has_stats: false,
            count,
            bytes: 0,
        }
    }

    /// Finds out which program a server runs. If that takes long, connections open without a handshake in the
    /// meantime.
    pub(crate) async fn identify(&self, server: &Server) {
        let number = self.replica(server).number;
        let mut asking = pin!(self.ask_kind(server));
        let mut found = timeout(FIRST_CONTACT_MAX.min(server.server_timeout / 2), &mut asking).await;
        if !matches!(found, Ok(Ok(_))) {
            let mut state = self.state.lock();
            if state.accounts[number].kind.is_none() {
                learn_kind(&mut state, number, Kind::Silent);
            }
        }
        if found.is_err() {
            found = Ok(asking.await);
        }
        if let Ok(Ok(kind)) = found {
            learn_kind(&mut self.state.lock(), number, kind);
        }
    }

    /// Asks what kind of server this is. A server whose connections break looks like a proxy, and the router does not
    /// check a proxy's contents. So if the server was a cache before, the router asks several times.
    async fn ask_kind(&self, server: &Server) -> io::Result<Kind> {
        let was_cache = self.kind(&self.replica(server)).is_some_and(Kind::is_greeted);
        for _ in 0..if was_cache { PROXY_RECHECKS } else { 0 } {
            match self.ask_kind_once(server).await? {
                Kind::Other => tokio::time::sleep(PROBE_AGAIN).await,
                kind => return Ok(kind),
            }
        }
        self.ask_kind_once(server).await
    }

    async fn ask_kind_once(&self, server: &Server) -> io::Result<Kind> {
        let open = || plain::connection(server, &self.tls, SILENCE_MAX);
        let gate = self.replica(server);
        if let Some(kind) = kind_by_stats(&mut open().await?, &gate).await? {
            return Ok(kind);
        }
        // A `get` tells a proxy that rejects `stats` from a TCP proxy whose server is down, and from a server that
        // refuses every command.
        let mut connection = open().await?;
        connection.ask_for_lines(b"get hearth.debts.lock\r\n").await?;
        loop {
            match &connection.line().await?[..] {
                b"END" | [b'S', b'E', ..] => break,
                refusal @ ([b'E', b'R', ..] | [b'C', b'L', ..]) => {
                    return Err(io::Error::other(String::from_utf8_lossy(refusal)));
                }
                _ => {}
            }
        }
        let kind = kind_by_stats(&mut connection, &gate).await?;
        if kind.is_none() {
            gate.router.set_is_router(false);
        }
        Ok(kind.unwrap_or(Kind::Other))
    }

    /// Opens a connection and does the handshake. If an epoch is given, a `cache-node` closes the connection
    /// when it learns of a newer server list change.
    pub async fn connect(
        self: &Arc<Self>,
        server: &Server,
        epoch: Option<(&str, u64)>,
    ) -> io::Result<Connection> {
        let (mut connection, kind) = self.open_connection(server, SILENCE_MAX).await?;
        if let Some((scope, epoch)) = epoch
            && kind == Kind::Node
            && !host::without(host::Rule::Epochs)
        {
            let is_word =
                scope.len() <= 200 && !scope.is_empty() && scope.bytes().all(|byte| byte.is_ascii_graphic());
            let scope = if is_word {
                scope.to_owned()
            } else {
                format!("{:08x}", crc32fast::hash(scope.as_bytes()))
            };
            connection
                .ask_for_lines(format!("hearth epoch {scope} {epoch}\r\n").as_bytes())
                .await?;
            match &connection.line().await?[..] {
                b"OK" => {}
                b"OLD" => {
                    return Err(io::Error::new(
                        OUTDATED,
                        "the server knows a newer membership change",
                    ));
                }
                other => return Err(io::Error::other(String::from_utf8_lossy(other))),
            }
        }
        Ok(connection)
    }

    /// Opens a connection whose reads time out after `time_limit`, and does the handshake.
    pub(crate) async fn open_connection(
        self: &Arc<Self>,
        server: &Server,
        time_limit: Duration,
    ) -> io::Result<(Connection, Kind)> {
        let mut connection = plain::connection(server, &self.tls, time_limit).await?;
        let greeting = Arc::clone(self).greeting(Arc::new(server.clone()));
        let mut greeting = timeout(time_limit, greeting).await?;
        if !greeting.request().is_empty() {
            connection.ask_for_lines(greeting.request()).await?;
            loop {
                let line = connection
                    .line()
                    .await
                    .map_err(|error| greeting.failed(&error.to_string()))?;
                if greeting.hear(&line)? {
                    break;
                }
            }
        }
        let identity = greeting.finish()?.identity;
        Ok((connection, identity.as_ref().map_or(Kind::Other, Identity::kind)))
    }
}

/// Returns `None` if the server rejects `stats`, or closes the connection.
async fn kind_by_stats(connection: &mut Connection, gate: &ServerBacklog) -> io::Result<Option<Kind>> {
    let stats = ServerStats::ask(connection).await;
    if let Ok(stats) = &stats {
        gate.router.set_is_router(stats.has_config_checksum);
    }
    match stats {
        Ok(stats) => Ok(Some(Kind::of(&stats))),
        Err(error) if error.kind() == io::ErrorKind::TimedOut || error.to_string().contains("Too many") => {
            Err(error)
        }
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            Ok(host::without(host::Rule::ErrorsAreNoConfirmations).then_some(Kind::Other))
        }
        // The connection broke during the reply to `stats`. That is a real error, not a proxy that rejects
        // the command.
        Err(error) if connection.has_partial_reply() => Err(error),
        Err(_) => Ok(None),
    }
}
