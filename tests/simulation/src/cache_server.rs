//! A simulated cache server: the real session and store of a node behind simulated sockets.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use bytes::BytesMut;
use cache_node::simulated::{Connection, Process, Saved, Served, Snapshot};
use host::simulation::{Listener, Machine, Stream, elapsed};
use host::{clock, random};
use protocol::UnixSeconds;
use protocol::stage::{LEASE_TTL, STAT_OVERDUE, STAT_STAGES};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Notify;
use tokio::task::{spawn_local, yield_now};
use tokio::time::sleep;

use super::capacity::Capacity;
use super::error_replies::Refusal;
use super::plan::{ErrorReply, ServerKind};
use super::stages::StageLog;

pub(super) const PORT: u16 = 11211;
const LONG_REPLY_BYTES: usize = 16 << 10;
const FIRST_STARTS_WITHIN: Duration = Duration::from_millis(20);
const FOREIGN_KEYS: usize = 24;
const LIST: &[u8] = b"lru_crawler metadump";
const EXACT_LIST: &[u8] = b"lru_crawler metadump hash";
/// A pause of memcached's crawler. It is longer than the silence after which the router sends `version`.
const CRAWLER_PAUSE: Duration = Duration::from_millis(350);

/// A handle to a simulated cache server's process. It is empty until the process has started.
#[derive(Clone, Default)]
pub(super) struct CacheServer {
    process: Rc<RefCell<Option<Process>>>,
    error: Rc<Cell<Option<ErrorReply>>>,
    stages: Rc<StageLog>,
    traits: Rc<Cell<Option<Traits>>>,
}

/// What chance has chosen for a process at its start.
#[derive(Clone, Copy)]
struct Traits {
    pid: usize,
    /// Whether a node is of a release that has `hearth list`, `hearth forget` and `hearth count`.
    is_recent: bool,
}

pub(super) struct Running {
    server: CacheServer,
    kind: ServerKind,
    capacity: Rc<Capacity>,
    traits: Traits,
    /// Wakes all connections after a `hearth` command, so that each notices if the command has fenced it off.
    fenced: Notify,
    /// The same for the links of a member.
    fenced_links: RefCell<Vec<Waker>>,
    /// The items, by key and cas unique, that `lru_crawler metadump` has already come across.
    listed: RefCell<BTreeSet<String>>,
    /// Whether memcached's only crawler is sending a key list.
    is_crawling: Cell<bool>,
}

fn now() -> UnixSeconds {
    UnixSeconds(clock::unix().as_secs())
}

fn ask(process: &mut Process, request: &str) -> BytesMut {
    let mut connection = Connection::default();
    let mut input = BytesMut::from(request);
    let mut out = BytesMut::new();
    while process.serve(&mut connection, now(), &mut input, &mut out) == Served::More && !input.is_empty() {}
    out
}

impl CacheServer {
    /// A server that has yet to start.
    pub(super) fn new(stages: &Rc<StageLog>) -> Self {
        Self {
            stages: Rc::clone(stages),
            ..Self::default()
        }
    }

    pub(super) fn start(
        self,
        machine: Machine,
        kind: (ServerKind, Rc<Capacity>),
        saved: Option<Saved>,
    ) -> Self {
        self.start_with(machine, kind, move || {
            Process::start(random::u64(), now(), saved.as_ref())
        })
    }

    /// Takes a snapshot of the server's virtual machine.
    pub(super) fn snapshot(&self) -> Option<Snapshot> {
        self.process.borrow().as_ref().map(Process::snapshot)
    }

    /// Lets the same process go on from a snapshot. Its connections break.
    pub(super) fn revert(self, machine: Machine, kind: (ServerKind, Rc<Capacity>), snapshot: Snapshot) {
        self.start_with(machine, kind, move || {
            Process::revert(random::u64(), now(), snapshot)
        });
    }

    /// Answers a request that no router has sent.
    pub(super) fn ask(&self, request: &str) -> BytesMut {
        ask(self.process.borrow_mut().as_mut().expect("it runs"), request)
    }

    /// Starts another application's server. It has run for an hour, and has its own values for the same keys.
    pub(super) fn start_foreign(machine: Machine, kind: ServerKind) -> Self {
        Self::default().start_with(machine, (kind, Rc::default()), || {
            let mut process = Process::start(random::u64(), UnixSeconds(now().0 - 3600), None);
            for key in 0..FOREIGN_KEYS {
                ask(&mut process, &format!("set row:{key} 0 0 6\r\ntheirs\r\n"));
            }
            process
        })
    }

    /// Whether the server has all the items of [`Self::start_foreign`], or has not started.
    pub(super) fn has_foreign_items(&self) -> bool {
        self.process.borrow_mut().as_mut().is_none_or(|process| {
            (0..FOREIGN_KEYS)
                .all(|key| ask(process, &format!("get row:{key}\r\n")).ends_with(b"theirs\r\nEND\r\n"))
        })
    }

    fn start_with(
        self,
        machine: Machine,
        (kind, capacity): (ServerKind, Rc<Capacity>),
        start: impl FnOnce() -> Process + 'static,
    ) -> Self {
        machine.start(self.clone().run(PORT, (kind, capacity), start, |_| {}));
        self
    }

    /// A server that has yet to start, and then has this one's process id and release.
    pub(super) fn double(&self) -> Self {
        let double = Self::new(&self.stages);
        double.traits.set(self.traits.get());
        double
    }

    /// Runs the server of a member, in the process of its router. With a `snapshot`, it goes on from there.
    pub(super) fn beside_router(
        self,
        port: u16,
        saved: Option<Saved>,
        snapshot: Option<Snapshot>,
        started: impl FnOnce(&Rc<Running>),
    ) -> impl Future<Output = ()> {
        let start = move || match snapshot {
            Some(snapshot) => Process::revert(random::u64(), now(), snapshot),
            None => Process::start(random::u64(), now(), saved.as_ref()),
        };
        self.run(port, (ServerKind::SavingNode, Rc::default()), start, started)
    }

    fn run(
        self,
        port: u16,
        (kind, capacity): (ServerKind, Rc<Capacity>),
        start: impl FnOnce() -> Process,
        started: impl FnOnce(&Rc<Running>),
    ) -> impl Future<Output = ()> {
        let own = self;
        let is_restart = elapsed() > FIRST_STARTS_WITHIN;
        async move {
            own.process.replace(Some(start()));
            let traits = own.traits.get().unwrap_or_else(|| Traits {
                // Use process id 1 half of the time: in a container, a restarted server has the same id as
                // before.
                pid: match [1, 2 + random::below(30_000)][random::below(2)] {
                    // With the same id, a restart in the second of the first start could not be seen.
                    1 if elapsed() < Duration::from_secs(1) && is_restart => 2,
                    pid => pid,
                },
                is_recent: kind != ServerKind::Memcached && random::below(4) > 0,
            });
            own.traits.set(Some(traits));
            let running = Rc::new(Running {
                server: own,
                kind,
                capacity,
                traits,
                fenced: Notify::new(),
                fenced_links: RefCell::default(),
                listed: RefCell::default(),
                is_crawling: Cell::new(false),
            });
            started(&running);
            let listener = Listener::bind(port);
            loop {
                spawn_local(Rc::clone(&running).serve(listener.accept().await));
            }
        }
    }

    /// Begins or ends the answers with an error.
    pub(super) fn answer_with(&self, error: Option<ErrorReply>) {
        self.error.set(error);
    }

    /// Gives the staged writes time to end, as a node does at the start of an orderly stop.
    pub(super) async fn finish_stages(&self) {
        let deadline = elapsed() + LEASE_TTL;
        let has_stages = || {
            self.process
                .borrow()
                .as_ref()
                .is_some_and(Process::decline_stages)
        };
        while has_stages() && elapsed() < deadline {
            sleep(Duration::from_millis(2)).await;
        }
    }

    pub(super) fn save(&self) -> Option<Saved> {
        self.process.borrow().as_ref().map(Process::save)
    }
}

impl Running {
    async fn serve(self: Rc<Self>, mut stream: Stream) {
        let mut connection = Connection::default();
        let mut input = BytesMut::new();
        let mut out = BytesMut::new();
        // It changes only between two requests.
        let mut error = None::<ErrorReply>;
        loop {
            let refusal = error.map_or(Refusal::None, |error| error.refuse(&mut input, &mut out));
            if refusal == Refusal::Answered {
                continue;
            }
            if refusal == Refusal::None
                && self.kind == ServerKind::Memcached
                && input.starts_with(LIST)
                && input.contains(&b'\n')
            {
                if self
                    .crawl(&mut connection, &mut input, &mut out, &mut stream)
                    .await
                    .is_err()
                {
                    return;
                }
                continue;
            }
            let unread = input.len();
            let waits = refusal == Refusal::Waits;
            let served = (!waits).then(|| self.execute(&mut connection, &mut input, &mut out));
            self.capacity.receive(unread - input.len()).await;
            match self.capacity.send(&out, &mut stream).await {
                Ok(true) => out.clear(),
                Ok(false) => {}
                Err(_) => return,
            }
            // Sometimes yield between pipelined requests. A real server has several threads, so other
            // connections' requests can run in between.
            if served == Some(Served::More) && !input.is_empty() {
                // The node goes on only when long replies have left.
                if out.len() >= LONG_REPLY_BYTES && stream.write_all(&out.split()).await.is_err() {
                    return;
                }
                if random::below(8) == 0 {
                    yield_now().await;
                }
                continue;
            }
            if !out.is_empty() && stream.write_all(&out).await.is_err() || served == Some(Served::Closed) {
                return;
            }
            out.clear();
            input.reserve(1024);
            let is_between_requests = input.is_empty();
            tokio::select! {
                biased;
                read = stream.read_buf(&mut input) => if !matches!(read, Ok(1..)) { return },
                () = self.fenced.notified() => {}
            }
            if is_between_requests {
                error = self.server.error.get();
            }
            if random::below(4) == 0 {
                yield_now().await;
            }
        }
    }

    /// Answers a request for a key list as memcached does. It sends one list at a time, which can be slow. Another
    /// request gets `BUSY`, possibly late. So does one that meets memcached's own search for expired items.
    async fn crawl(
        &self,
        connection: &mut Connection,
        input: &mut BytesMut,
        out: &mut BytesMut,
        stream: &mut Stream,
    ) -> std::io::Result<()> {
        stream.write_all(&out.split()).await?;
        let line = input.iter().position(|byte| *byte == b'\n').unwrap_or(0);
        // Three in four are too old for an exact list.
        if input.starts_with(EXACT_LIST) && self.traits.pid % 2 == 1 {
            drop(input.split_to(line + 1));
            return stream.write_all(b"BADCLASS invalid class id\r\n").await;
        }
        if self.is_crawling.get() || random::below(16) == 0 {
            drop(input.split_to(line + 1));
            if random::below(2) == 0 {
                sleep(CRAWLER_PAUSE).await;
            }
            return stream
                .write_all(b"BUSY currently processing crawler request\r\n")
                .await;
        }
        self.execute(connection, input, out);
        self.is_crawling.set(true);
        let first = out.split_to(random::below(out.len()));
        let mut sent = stream.write_all(&first).await;
        if random::below(16) == 0 {
            sleep(CRAWLER_PAUSE).await;
        }
        sent = sent.and(stream.write_all(&out.split()).await);
        self.is_crawling.set(false);
        sent
    }

    pub(super) fn wake_at_next_fence(&self, link: &Waker) {
        let mut links = self.fenced_links.borrow_mut();
        if !links.iter().any(|known| known.will_wake(link)) {
            links.push(link.clone());
        }
    }

    pub(super) fn execute(
        &self,
        connection: &mut Connection,
        input: &mut BytesMut,
        out: &mut BytesMut,
    ) -> Served {
        if input.starts_with(b"hearth ") {
            match self.kind {
                // memcached has no `hearth` commands. Change the first letter, so that the node replies as to
                // an unknown command.
                ServerKind::Memcached => input[0] = b'H',
                _ if input.contains(&b'\n') => {
                    self.fenced.notify_waiters();
                    self.fenced_links.take().into_iter().for_each(Waker::wake);
                }
                ServerKind::Node | ServerKind::SavingNode => {}
            }
        }
        if input.starts_with(b"stats first_hits") {
            self.server.stages.note_keep_alives();
        }
        let is_stats = input.starts_with(b"stats\r\n");
        let before = out.len();
        let is_list =
            self.kind == ServerKind::Memcached && input.starts_with(LIST) && !input.starts_with(EXACT_LIST);
        let mut process = self.server.process.borrow_mut();
        let is_for_lease = input.starts_with(b"ms hearth.turn.");
        let process = process.as_mut().expect("it runs");
        process.advance_to(clock::unix());
        let served = process.serve(connection, now(), input, out);
        if is_for_lease {
            self.server.stages.note(&out[before..]);
        } else if is_stats {
            let stats = out.split_off(before);
            out.extend_from_slice(self.own_stats(&String::from_utf8_lossy(&stats)).as_bytes());
        } else if is_list {
            let list = out.split_off(before);
            let lines = list.split_inclusive(|byte| *byte == b'\n');
            lines
                .filter(|line| !self.is_moving(&String::from_utf8_lossy(line)))
                .for_each(|line| out.extend_from_slice(line));
        }
        served
    }

    /// Whether to omit this item from `lru_crawler metadump`, as memcached does while an item moves between
    /// LRU queues.
    ///
    /// The simulation can omit an item only the first time that it is listed.
    fn is_moving(&self, line: &str) -> bool {
        let is_name = |word: &&str| word.starts_with("key=") || word.starts_with("cas=");
        let item: String = line.split(' ').filter(is_name).collect();
        !item.is_empty() && self.listed.borrow_mut().insert(item) && random::below(4) == 0
    }

    /// Filters a `stats` reply down to the lines about the simulated server and its items. Some other lines
    /// would describe the real test process.
    fn own_stats(&self, stats: &str) -> String {
        let mut own = String::new();
        for line in stats.split_inclusive('\n') {
            match line.split(' ').nth(1) {
                Some("pid") => drop(write!(own, "STAT pid {}\r\n", self.traits.pid)),
                Some("version") if self.kind == ServerKind::Memcached => {
                    own += "STAT version 1.6.38\r\nSTAT libevent 2.1.12-stable\r\n";
                }
                Some(name) if name.starts_with("contents_") && self.kind != ServerKind::Memcached => {
                    own += line
                }
                Some(STAT_STAGES | STAT_OVERDUE | protocol::token::STAT_BROKEN)
                    if self.server.stages.is_on && self.kind != ServerKind::Memcached =>
                {
                    own += line
                }
                Some(name) if name.starts_with("hearth_forg") && self.traits.is_recent => own += line,
                Some("limit_maxbytes") if self.server.stages.seem_full.get() => {
                    own += line;
                    own += &line.replace("limit_maxbytes", "bytes");
                }
                Some("limit_maxbytes") => own += line,
                Some("hearth_first_hits") if self.kind != ServerKind::Memcached => own += line,
                Some("hearth_counters") if self.traits.is_recent => own += line,
                None | Some("uptime" | "time" | "version" | "curr_items" | "total_items" | "cmd_flush") => {
                    own += line
                }
                Some(_) => {}
            }
        }
        own
    }
}
