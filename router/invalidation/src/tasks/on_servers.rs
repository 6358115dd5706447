//! Exchanges the routers' announcements of pending deletes through a shared item on a few cache servers, so
//! that they work without the coordinator.
//!
//! The item exists only while some router has pending deletes or is cut off from the coordinator. A router reads it
//! only when its cas unique has changed.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use protocol::Exptime;
use servers::plain::{self, Connection};
use servers::server::Server;
use servers::{clock, next_beat};
use tokio::sync::Notify;
use tokio::time::{sleep, sleep_until, timeout, timeout_at};
use tracing::debug;

use crate::keys::own_items;
use crate::ledger::{Ledger, Peers};
use crate::notices::bulletin::BulletinCopy;
use crate::notices::heartbeat::Heartbeat;
use crate::notices::in_force::{InForce, Published};
use crate::notices::polls::{self, Outcome, Post};
use crate::notices::shared_item::{self, Checked, Checker, Item};
use crate::notices::statement::{Line, Lines, Statement};
use crate::tasks::cluster::Cluster;
use crate::tasks::task::Task;

/// The most cache servers that store the item through which routers exchange their pending deletes.
const POSTS_MAX: usize = 5;
const POLL_EVERY: Duration = Duration::from_millis(200);
/// The shortest pause between two polls of the shared item, however often this router's pending deletes change.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(40);
const TICK: Duration = Duration::from_millis(100);
/// A poll that has taken this many timer ticks counts as failed. Counting ticks leaves out the time in which
/// the process was paused.
const TICKS_UNTIL_OVERDUE: usize = 3;
/// The read timeout of the connections that poll the routers' shared item.
///
/// It is long so that a slow server does not get ever more connections. The read lease does not depend on it,
/// because a slow poll counts as failed much earlier.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A connection to a server that has been prompt is replaced after this time. The second try then ends within the
/// read lease.
const STUCK_AFTER: Duration = Duration::from_millis(400);
const ITEM_MAX_BYTES: usize = 512 * 1024;
/// The TTL of the routers' shared item on the cache servers, in seconds.
const ITEM_SECONDS: i64 = 60;

/// The state shared by the tasks that poll the cache servers for other routers' pending deletes.
pub(crate) struct Poller {
    cluster: Rc<Cluster>,
    key: String,
    watchers: RefCell<Vec<Rc<Watcher>>>,
    /// An unfinished poll that began before this time counts as failed.
    overdue: Cell<Option<Instant>>,
    /// When this router last reached none of its servers.
    alone_at: Cell<Option<Instant>>,
    heartbeat: RefCell<Heartbeat>,
    /// Notified when all watchers rest. No poll can become overdue before their next one.
    all_rest: Notify,
}

/// The state of the task that polls the routers' shared item on one server.
struct Watcher {
    server: Arc<Server>,
    post: RefCell<Post>,
    /// What the server says of the records in force, while this process has never reached its coordinator.
    found: RefCell<InForce>,
    /// Whether the server was asked for those records before this process wrote them.
    has_looked_back: Cell<bool>,
    /// Whether the last poll has found no item, and the next one waits for the common beat.
    rests: Cell<bool>,
    wake: Notify,
}

/// A connection, and what it has read and written.
struct Link {
    connection: Connection,
    checker: Checker,
    /// The shared item as it was read last, and its entries.
    item: Option<Item>,
    lines: Lines,
    /// The records that were last written on this connection.
    told: Published,
    /// `None` for a proxy, because the routers behind it have a coordinator of their own.
    bulletin: Option<BulletinCopy>,
}

impl Ledger {
    /// Reads the bulletin of the cluster with this `prefix` from any server. It records nothing,
    /// because the server may not be the cluster's.
    pub async fn read_bulletin(&self, prefix: &str, server: &Server) -> io::Result<Option<String>> {
        let key = own_items::coordinator_of(&own_items::notices_of(prefix));
        let mut connection = plain::connection(server, &self.tls, TIMEOUT).await?;
        Ok(shared_item::read(&mut connection, &key)
            .await?
            .map(|item| item.value))
    }
}

impl Poller {
    pub(crate) fn new(cluster: Rc<Cluster>) -> Rc<Self> {
        Rc::new(Self {
            key: own_items::notices_of(&cluster.membership.prefix),
            cluster,
            watchers: RefCell::default(),
            overdue: Cell::new(None),
            alone_at: Cell::new(None),
            heartbeat: RefCell::default(),
            all_rest: Notify::new(),
        })
    }

    /// Polls the routers' shared item on the cache servers. This renews the read lease and publishes this router's
    /// pending deletes.
    pub(crate) async fn run(self: &Rc<Self>) {
        let mut tasks = Vec::new();
        let mut ticks = VecDeque::from([clock::now()]);
        loop {
            self.choose_servers(&mut tasks);
            self.conclude();
            let due = ticks.back().map_or_else(clock::now, |last| *last + TICK);
            tokio::select! {
                biased;
                () = self.cluster.ledger.wakers.server_poller.notified() => {
                    for watcher in self.watchers.borrow().iter() {
                        watcher.wake.notify_one();
                    }
                }
                () = self.tick(due) => {}
            }
            if due <= clock::now() {
                ticks.push_back(clock::now());
            }
            if ticks.len() > TICKS_UNTIL_OVERDUE {
                self.overdue.set(ticks.pop_front());
            }
        }
    }

    /// Publishes this router's pending deletes a last time. Its successor may read a server before the coordinator, and
    /// the coordinator may stop with this router. An earlier entry would then cost keys that are no longer in doubt.
    pub(crate) async fn leave(&self) {
        if self.line().is_none() || host::without(host::Rule::LastNoticeReachesTheServers) {
            return;
        }
        let watchers = self.watchers.take();
        let publish = async |watcher: &Rc<Watcher>| {
            self.exchange_lines(&mut self.connect(&watcher.server).await?)
                .await
        };
        // The other servers stand in for one that does not answer.
        let _ = timeout(STUCK_AFTER, join_all(watchers.iter().map(publish))).await;
    }

    fn next_beat(&self) -> Instant {
        next_beat(self.cluster.started, POLL_EVERY, clock::now())
    }

    fn is_at_rest(&self) -> bool {
        self.watchers.borrow().iter().all(|watcher| watcher.rests.get())
    }

    /// Waits until `due`. At rest, it waits for the next polls instead.
    async fn tick(&self, due: Instant) {
        while timeout_at(due.into(), self.all_rest.notified()).await.is_ok() {
            if self.is_at_rest() {
                return sleep_until(self.next_beat().into()).await;
            }
        }
    }

    /// Starts a polling task for each server that stores the routers' shared item. All routers choose the
    /// same servers, by a hash of the address.
    fn choose_servers(self: &Rc<Self>, tasks: &mut Vec<(Rc<Watcher>, Task)>) {
        let chosen: Vec<Arc<Server>> = {
            let state = self.cluster.ledger.state.lock();
            let in_use = state
                .accounts
                .iter()
                .filter_map(|account| Some((&account.name, account.server.as_ref()?)));
            let mut ranked: Vec<_> = in_use
                .map(|(name, server)| ((crc32fast::hash(name.as_bytes()), name), server))
                .collect();
            ranked.sort_unstable_by_key(|(rank, _)| *rank);
            ranked
                .into_iter()
                .take(POSTS_MAX)
                .map(|(_, server)| Arc::clone(server))
                .collect()
        };
        let is_over = |(watcher, task): &mut (Rc<Watcher>, Task)| {
            !chosen.contains(&watcher.server) || !task.is_running()
        };
        let ended = Vec::from_iter(tasks.extract_if(.., is_over).map(|(watcher, _)| watcher));
        for server in chosen {
            if tasks.iter().all(|(watcher, _)| watcher.server != server) {
                // This router's entry stays on a server whose settings have changed, so it need not be seen anew.
                let former = ended
                    .iter()
                    .find(|former| former.server.address == server.address);
                let watcher = Rc::new(Watcher {
                    post: RefCell::new(former.map(|former| former.post.take()).unwrap_or_default()),
                    server,
                    found: RefCell::default(),
                    has_looked_back: Cell::new(false),
                    rests: Cell::new(false),
                    wake: Notify::new(),
                });
                tasks.push((Rc::clone(&watcher), Task::spawn(Rc::clone(self).watch(watcher))));
            }
        }
        *self.watchers.borrow_mut() = tasks.iter().map(|(watcher, _)| Rc::clone(watcher)).collect();
    }

    /// Renews the read lease from the latest polls, and works out which of this router's pending deletes the
    /// other routers have seen.
    fn conclude(&self) {
        let cluster = &self.cluster;
        let now = clock::now();
        let watchers = self.watchers.borrow();
        let posts: Vec<_> = watchers.iter().map(|watcher| watcher.post.borrow()).collect();
        let verdict = polls::judge(posts.iter().map(|post| &**post), self.overdue.get(), now);
        let exchange = cluster.exchange.borrow();
        let mut state = cluster.ledger.state.lock();
        let until = match verdict.is_seen {
            true => verdict.lease_until,
            false => verdict.lease_until.min(cluster.session_until()),
        };
        // Stop reading if neither a server nor the coordinator answers. The network could hold this router's gets,
        // and deliver them after another router has confirmed a delete that the server has not applied yet.
        let until = match host::without(host::Rule::CutOffRouterDoesNotRead) {
            true => until,
            false => until.min(cluster.informed_at.get().map(|at| at + polls::READ_LEASE)),
        };
        // After an outage of all servers, poll each before reading. A router without a coordinator may have left
        // notices there.
        let in_use = state.accounts.iter().filter(|account| account.server.is_some());
        let in_use = in_use.count();
        if !posts.is_empty() && posts.iter().all(|post| post.has_failed()) && in_use == posts.len() {
            self.alone_at.set(Some(now));
        }
        let has_polled = |at| {
            posts
                .iter()
                .all(|post| post.is_newer_than(at, self.overdue.get()))
        };
        let reads_until = if self.alone_at.get().is_none_or(has_polled) {
            until
        } else {
            None
        };
        let has_servers = !posts.is_empty() || state.accounts.iter().all(|account| account.server.is_none());
        let is_cut_off = cluster.is_cut_off(now);
        state.notice_gap(now);
        if let Some(standing) = state.standing.as_mut()
            && has_servers
        {
            standing.reads_until = standing.reads_until.max(reads_until);
            standing.polled_until = standing.polled_until.max(until);
            standing.is_cut_off = is_cut_off;
            let answered = posts.iter().map(|post| post.answered).collect();
            standing.reached.note_polls(answered, in_use);
            standing.reached.renew(now);
            if standing.reached.is_needed() {
                let answers = posts.iter().map(|post| post.answers(self.overdue.get()));
                standing.reached.polled = (watchers
                    .iter()
                    .map(|watcher| watcher.server.address.to_string())
                    .zip(answers))
                .collect();
            }
        }
        state.refuse_if_cut_off();
        state.check_lease(now);
        if (state.standing.as_ref()).is_some_and(|standing| standing.reached.vouches(now)) {
            exchange.polled(&mut state, &verdict);
        }
        drop(state);
        if cluster.reaches_servers.replace(verdict.is_any_answering) && !verdict.is_any_answering {
            cluster.ledger.wakers.coordinator.notify_one();
        }
        if let Some(bulletin) = cluster.ledger.bulletin.get() {
            if posts.iter().all(|post| post.has_ended()) {
                bulletin.note_all_polled();
            }
            if exchange.lines(now).any(|line| !line.is_out_of_touch) {
                bulletin.note_router_in_touch();
            }
        }
        let is_in_touch = cluster.renewed.get().is_some() && !cluster.is_out_of_touch(now);
        let peers = Peers {
            out_of_touch: exchange.out_of_touch(now).cloned().collect(),
            out_of_touch_in_force: (exchange.lines(now).filter(|line| line.is_out_of_touch))
                .map(|line| line.in_force.clone())
                .collect(),
            in_force: (exchange.lines(now).map(|line| line.in_force.clone()))
                .chain(watchers.iter().map(|watcher| watcher.found.borrow().clone()))
                .collect(),
            has_looked: is_in_touch || verdict.is_seen || !verdict.is_any_answering && !posts.is_empty(),
            is_cut_off,
        };
        cluster
            .ledger
            .peers
            .send_if_modified(|known| std::mem::replace(known, peers.clone()) != peers);
    }

    async fn watch(self: Rc<Self>, watcher: Rc<Watcher>) {
        let mut link = None;
        let mut was_prompt = false;
        loop {
            let began = clock::now();
            watcher.post.borrow_mut().begin(began);
            watcher.rests.set(false);
            let was_connected = link.is_some();
            let poll = self.poll(&watcher, &mut link);
            let mut polled = match was_connected && was_prompt {
                true => timeout(STUCK_AFTER, poll)
                    .await
                    .map_err(io::Error::from)
                    .flatten(),
                false => poll.await,
            };
            let mut asked_at = began;
            if polled.is_err() && was_connected {
                asked_at = clock::now();
                // Retry once on a new connection, because the server may be up while the old one is closed or
                // stuck.
                polled = self.poll(&watcher, &mut link).await;
            }
            was_prompt = clock::now() < began + STUCK_AFTER / 2;
            let outcome = polled.unwrap_or_else(|error| {
                debug!(server = %watcher.server.name, %error, "cannot poll for notices");
                if error.kind() == io::ErrorKind::Unsupported {
                    Outcome::Refused
                } else {
                    Outcome::Failed
                }
            });
            if outcome != Outcome::Failed {
                self.cluster.has_met_server.set(true);
                self.cluster.was_informed(began);
                watcher.post.borrow_mut().answered = Some(asked_at);
            }
            watcher.post.borrow_mut().end(outcome, clock::now());
            self.conclude();
            match outcome {
                Outcome::Answered { wrote, .. } => {
                    let has_no_item =
                        wrote.is_none() && link.as_ref().is_some_and(|link| link.item.is_none());
                    watcher.rests.set(has_no_item && was_prompt);
                    if self.is_at_rest() {
                        self.all_rest.notify_one();
                    }
                    let next = match watcher.rests.get() {
                        true => self.next_beat(),
                        false => clock::now() + POLL_EVERY,
                    };
                    if timeout_at(next.into(), watcher.wake.notified()).await.is_ok() {
                        watcher.rests.set(false);
                        sleep(POLL_PAUSE_MIN).await;
                    }
                }
                // A poll that has failed slowly has used up part of the read lease, so it counts towards the pause.
                Outcome::Failed | Outcome::Refused => sleep_until((began + POLL_EVERY).into()).await,
            }
        }
    }

    /// Builds this router's entry for the shared item: its pending deletes and its heartbeat. `None` if the
    /// other routers do not need it.
    fn line(&self) -> Option<Line> {
        let cluster = &self.cluster;
        let now = clock::now();
        let statement = cluster.statement();
        let is_out_of_touch = cluster.is_out_of_touch(now);
        let exchange = cluster.exchange.borrow();
        if !is_out_of_touch && !exchange.needs_line(now) {
            return None;
        }
        let mut heartbeat = self.heartbeat.borrow_mut();
        let second = (now - cluster.started).as_secs();
        if exchange.needs_heartbeat(&cluster.ledger.state.lock(), now) {
            heartbeat.prolong(second);
        }
        let in_force = cluster.ledger.in_force.lock().0.in_force.clone();
        Some(Line {
            statement: Statement::clone(&statement),
            beat: heartbeat.at(second, &in_force),
            is_out_of_touch,
            in_force,
        })
    }

    async fn connect(&self, server: &Arc<Server>) -> io::Result<Link> {
        let (mut connection, kind) = self.cluster.ledger.open_connection(server, TIMEOUT).await?;
        if !kind.is_greeted() {
            own_items::say_hello(&mut connection).await?;
        }
        Ok(Link {
            connection,
            checker: Checker::new(kind.is_greeted()),
            item: None,
            lines: Lines::new(),
            told: Published::default(),
            bulletin: kind.is_greeted().then(BulletinCopy::new),
        })
    }

    /// Polls the routers' shared item on one server, and updates it if needed. After an error, `kept` holds no
    /// connection.
    async fn poll(&self, watcher: &Watcher, kept: &mut Option<Link>) -> io::Result<Outcome> {
        let mut link = match kept.take() {
            Some(link) => link,
            None => self.connect(&watcher.server).await?,
        };
        let outcome = self.exchange_lines(&mut link).await?;
        self.look_back(watcher, &mut link).await?;
        self.share_records(watcher, &mut link).await?;
        if let (Some(bulletin), Some(copy)) = (self.cluster.ledger.bulletin.get(), &mut link.bulletin) {
            let server = watcher.server.address.to_string();
            let key = own_items::coordinator_of(&self.key);
            match copy
                .refresh(&**bulletin, &mut link.connection, (&server, &key))
                .await
            {
                Err(error) if error.kind() != io::ErrorKind::Unsupported => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
        *kept = Some(link);
        Ok(outcome)
    }

    /// Reads once which records were in force before this router started.
    async fn look_back(&self, watcher: &Watcher, link: &mut Link) -> io::Result<()> {
        let found_at_start = &self.cluster.ledger.found_at_start;
        let is_proxy = link.bulletin.is_none();
        if is_proxy || watcher.has_looked_back.get() || found_at_start.lock().is_none() {
            return Ok(());
        }
        let key = own_items::in_force_of(&self.key);
        if link.checker.check(&mut link.connection, &key, None).await? != Checked::Missing {
            let item = Published::read(&mut link.connection, &key).await?;
            if let Some(found) = &mut *found_at_start.lock()
                && !found.contains(&item)
            {
                found.push(item);
            }
        }
        watcher.has_looked_back.set(true);
        Ok(())
    }

    /// Writes the records in force after a change. A router that starts without its coordinator reads them instead.
    async fn share_records(&self, watcher: &Watcher, link: &mut Link) -> io::Result<()> {
        let cluster = &self.cluster;
        let key = own_items::in_force_of(&self.key);
        let lacks_records = cluster.ledger.lacks_records.load(Ordering::Relaxed);
        if cluster.renewed.get().is_none() || lacks_records {
            if cluster.is_out_of_touch(clock::now()) || cluster.started + polls::READ_LEASE <= clock::now() {
                let found = Published::read(&mut link.connection, &key).await?;
                watcher.found.replace(found.in_force);
            }
            return Ok(());
        }
        watcher.found.take();
        let news = match &*cluster.ledger.in_force.lock() {
            (in_force, true) if *in_force != link.told => in_force.clone(),
            _ => return Ok(()),
        };
        match news.write(&mut link.connection, &key).await {
            Ok(false) => {}
            Err(error) if error.kind() != io::ErrorKind::Unsupported => return Err(error),
            // A server that refuses the item is not asked again.
            Ok(true) | Err(_) => link.told = news,
        }
        Ok(())
    }

    /// Brings the link's copy of the shared item up to date.
    async fn read(&self, link: &mut Link) -> io::Result<()> {
        // A write needs the whole item, so a check would only add a round trip.
        let must_write = link.lines.get(&self.cluster.membership.process) != self.line().as_ref();
        let checked = match must_write {
            true => Checked::Unknown,
            false => {
                (link
                    .checker
                    .check(&mut link.connection, &self.key, link.item.as_ref()))
                .await?
            }
        };
        link.item = match checked {
            Checked::Unchanged => return Ok(()),
            Checked::Missing => None,
            Checked::Unknown => shared_item::read(&mut link.connection, &self.key).await?,
        };
        let parsed = (link.item.as_ref()).and_then(|item| serde_json::from_str(&item.value).ok());
        link.lines = parsed.unwrap_or_default();
        Ok(())
    }

    async fn exchange_lines(&self, link: &mut Link) -> io::Result<Outcome> {
        let cluster = &self.cluster;
        let mut had_line = true;
        let process = &cluster.membership.process;
        for _ in 0..shared_item::TRIES {
            let began = clock::now();
            self.read(link).await?;
            let lines = &mut link.lines;
            cluster
                .exchange
                .borrow_mut()
                .hear_lines(&mut cluster.ledger.state.lock(), lines, clock::now());
            let line = self.line();
            had_line &= lines.contains_key(process);
            let has_relayed = cluster.exchange.borrow().relay(lines, clock::now());
            if lines.get(process) == line.as_ref() && !has_relayed {
                if line.is_some() {
                    (link
                        .checker
                        .keep(&mut link.connection, &self.key, Exptime(ITEM_SECONDS)))
                    .await?;
                }
                break;
            }
            // The copy is outdated after this write, and also if another router writes first.
            let found = link.item.take();
            let mut lines = std::mem::take(lines);
            lines.remove(process);
            lines.retain(|process, _| cluster.exchange.borrow().keeps_line(process, began));
            let wrote = line.as_ref().map(|line| line.statement.version);
            lines.extend(line.map(|line| (process.clone(), line)));
            let value = serde_json::to_string(&lines).expect("all keys of its maps are text or numbers");
            if value.len() > ITEM_MAX_BYTES {
                return Err(io::Error::new(
                    io::ErrorKind::Unsupported,
                    "the item of notices is full",
                ));
            }
            // Remove an empty shared item by storing it already expired. Unlike a delete, that write can be
            // conditional on the cas unique.
            let exptime = Exptime(if lines.is_empty() { -1 } else { ITEM_SECONDS });
            if shared_item::replace(&mut link.connection, &self.key, found.as_ref(), &value, exptime).await? {
                link.checker.note_write();
                if wrote.is_some() {
                    let mut exchange = cluster.exchange.borrow_mut();
                    exchange.had_contact(&mut cluster.ledger.state.lock(), began);
                }
                return Ok(Outcome::Answered { had_line, wrote });
            }
        }
        Ok(Outcome::Answered {
            had_line,
            wrote: None,
        })
    }
}
