//! The tasks that apply one server's pending deletes: they delete single keys, flush the server, or list its
//! keys and delete the matching ones.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use client::{Reply, ReplyKind};
use protocol::Request;
use servers::health::tko;
use servers::key_list::InspectError;
use servers::own_window::OwnWindow;
use servers::plain::Connection;
use servers::proxy::{self, ServerKind};
use servers::server::Server;
use servers::{ServerStats, clock};
use tokio::time::{sleep, sleep_until, timeout, timeout_at};
use tracing::{debug, error, info};

use crate::keys::backlog::EVERYTHING;
use crate::keys::scope::Rings;
use crate::ledger::Ledger;
use crate::notices::statement::{Report, Text};
use crate::pending::account::{Due, Job, Owner};
use crate::pending::contents::Kind;
use crate::pending::gate::ServerBacklog;
use crate::pending::outage::Outage;
use crate::pending::refusals::Refusals;
use crate::tasks::connections::is_outdated;
use crate::tasks::contents::was_other_server;
use crate::tasks::receipts::Receipts;
use crate::tasks::sweep::{Done, Pace, Sweep, SweepOrder, Swept, Target, needs_flush};

/// A server is emptied if its pending deletes would take longer than this, and it has at most this many items for
/// each of them. Refilling a server with more items would cost more misses than the wait.
const REPLAY_MAX_SECONDS: u64 = 30;
const ITEMS_FOR_A_DELETE_MAX: u64 = 2;
/// The shortest timeout for a batch of deletes.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// How long a delete by pattern leaves the thread to its announcement, and how often it checks whether that is done.
const HEAD_START: Duration = Duration::from_millis(100);
const HEAD_START_TICK: Duration = Duration::from_millis(10);
/// How often a member without a read lease checks whether it may delete again.
const LEASE_TICK: Duration = Duration::from_millis(50);
/// How long a server that answers again has for its late replies to deletes, before these are sent a second time.
const LATE_REPLY_WAIT: Duration = Duration::from_millis(50);
/// How long a deleter without work keeps its connection.
const LINGER: Duration = Duration::from_secs(1);

const AT_ONCE: SweepOrder = SweepOrder {
    pace: Pace::Hurry,
    epoch: None,
    spares_shared: false,
};

impl Ledger {
    /// Makes one attempt to delete the keys that a server no longer owns. Dropping the future cancels it.
    pub async fn sweep(
        self: &Arc<Self>,
        server: &Server,
        rings: Arc<dyn Rings>,
        mut order: SweepOrder,
    ) -> Swept {
        let gate = self.replica(server);
        let _exclusive = gate.exclusive.lock().await;
        if order.epoch.is_none() && rings.keeps_nothing() {
            // Number the attempts, so that a `cache-node` drops the `flush_all` of one that has timed out.
            order.epoch = Some((self.run.clone(), self.state.lock().new_id()));
        }
        let before = {
            let backlog = &mut self.state.lock().accounts[gate.number].backlog;
            backlog.hand_out(backlog.last());
            Report::of_keys(backlog.last())
        };
        let attempt = async {
            self.reach(server, &order).await?;
            self.sweep_once(server, Target::NotOwned(&*rings), &order).await
        };
        match attempt.await {
            Ok(None) => Swept::Proxy,
            Ok(Some(Done::Emptied)) => {
                self.state.lock().carried_out(gate.number, &None, &before);
                Swept::Deleted(0)
            }
            Ok(Some(Done::Deleted(keys))) => Swept::Deleted(keys),
            Ok(Some(Done::Spared { strays })) => Swept::Shared(strays),
            Err(InspectError::Refused(why)) => Swept::Refused(why),
            Err(InspectError::Unreachable(error)) if is_outdated(&error) => Swept::Outdated,
            Err(InspectError::Unreachable(error)) => Swept::Unreached(error.to_string()),
        }
    }

    /// Checks that a server runs, and that its items are the router's. That comes before each sweep.
    async fn reach(self: &Arc<Self>, server: &Server, order: &SweepOrder) -> io::Result<()> {
        self.expect_own_contents(&server.address)?;
        self.connect(server, epoch_of(order)).await.map(drop)
    }

    /// Returns `None` for a proxy, where `flush_all` would empty every server behind it.
    async fn sweep_once(
        self: &Arc<Self>,
        server: &Server,
        target: Target<'_>,
        order: &SweepOrder,
    ) -> Result<Option<Done>, InspectError> {
        if self.is_proxy(server).await? {
            return Ok(None);
        }
        let number = self.replica(server).number;
        let may_be_shared = !was_other_server(&self.state.lock(), number);
        let sweep = Sweep {
            may_be_shared,
            server,
            target,
            order,
            own_keys: &self.own_keys,
            lists_folder: &self.lists_folder,
            kind: self.kind(&self.replica(server)),
            window: self.replica(server).own_window(server),
            connect: || self.connect(server, epoch_of(order)),
        };
        sweep.run().await.map(Some)
    }

    /// Whether the pending deletes of a server cannot be applied, because it does not list its keys and the router
    /// may not empty it.
    pub fn is_stuck(&self, server: &ServerBacklog) -> bool {
        let account = &self.state.lock().accounts[server.number];
        account.is_stuck && (account.backlog.is_everything() || !account.key_sets.is_empty())
    }

    /// Why a running server keeps failing to apply its pending deletes: its answer, or the error of the connection.
    pub fn refusal(&self, server: &ServerBacklog) -> Option<String> {
        let account = &self.state.lock().accounts[server.number];
        account
            .refusals
            .iter()
            .find_map(Refusals::lasting)
            .map(str::to_owned)
    }

    /// Whether a server is a proxy. A server in use that is already known to be a cache is not contacted.
    pub async fn is_proxy(&self, server: &Server) -> io::Result<bool> {
        let is_cache = {
            let state = self.state.lock();
            let in_use = state
                .find(&server.address)
                .filter(|account| !account.is_dismissed);
            in_use
                .and_then(|account| account.kind)
                .is_some_and(Kind::is_greeted)
        };
        Ok(!is_cache && proxy::kind(server, &self.tls).await? == ServerKind::Proxy)
    }
}

fn epoch_of(order: &SweepOrder) -> Option<(&str, u64)> {
    let (scope, epoch) = order.epoch.as_ref()?;
    Some((scope, *epoch))
}

/// The two tasks of a server, which fail and succeed independently.
#[derive(Debug, Clone, Copy)]
enum Work {
    Keys,
    KeySets,
}

/// Why an attempt to apply pending deletes has failed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    /// The server is down, or has another problem that is reported elsewhere.
    #[error(transparent)]
    Unusable(io::Error),
    /// The server has accepted the connection, but has not done the work.
    #[error(transparent)]
    Refused(#[from] io::Error),
}

/// The task that applies the pending deletes of one server.
pub(crate) struct Deleter {
    pub ledger: Arc<Ledger>,
    pub gate: Arc<ServerBacklog>,
}

impl Deleter {
    fn server(&self) -> Option<Arc<Server>> {
        self.ledger.state.lock().accounts[self.gate.number].server.clone()
    }

    /// Deletes keys and fences connections, until there is no more such work.
    pub(crate) async fn delete_keys(self) {
        let mut failures = 0;
        while self.ledger.state.lock().accounts[self.gate.number].has_job()
            && let Some(server) = self.server()
        {
            if let Err(error) = self.serve(&server, &mut failures).await {
                self.rest(Work::Keys, &server, &error, &mut failures).await;
            }
        }
        self.end_refusals(Work::Keys);
    }

    /// Applies the pending deletes that require listing the server's keys, such as patterns, until none is
    /// left.
    pub(crate) async fn sweep(self) {
        self.await_announcement().await;
        let own_process = self.ledger.state.lock().process.clone();
        let mut failures = 0;
        let next = || {
            let state = self.ledger.state.lock();
            state.accounts[self.gate.number].next_sweep(state.known(clock::now()))
        };
        while let (Some((keys, owner, report)), Some(server)) = (next(), self.server()) {
            let target = match &keys {
                Due::Matching(deletes) => Target::Matching(Receipts {
                    deletes,
                    own_process: &own_process,
                }),
                Due::NotOwned(rings) => Target::NotOwned(&**rings),
            };
            let exclusive = self.gate.exclusive.lock().await;
            let swept = self.forget(&server, target, &owner, &report).await;
            drop(exclusive);
            match swept {
                Ok(()) => self.end_refusals(Work::KeySets),
                Err(error) => self.rest(Work::KeySets, &server, &error, &mut failures).await,
            }
        }
        self.end_refusals(Work::KeySets);
    }

    /// Waits briefly until the other routers know this router's patterns. The announcement makes the keys unreadable,
    /// and each of its round trips would otherwise queue behind batches of deletes on this thread.
    async fn await_announcement(&self) {
        let is_unknown = || {
            let state = self.ledger.state.lock();
            let account = &state.accounts[self.gate.number];
            let known = state.known(clock::now());
            let last = account.key_sets.last_key_value();
            known.is_some() && last.is_some_and(|(id, _)| !account.is_known(0, *id, known))
        };
        let until = clock::now() + HEAD_START;
        while is_unknown() && clock::now() < until {
            sleep(HEAD_START_TICK).await;
        }
    }

    fn set_reaches(&self, reaches: bool) {
        let mut state = self.ledger.state.lock();
        if std::mem::replace(&mut state.accounts[self.gate.number].reaches, reaches) != reaches {
            state.wakers.statement_changed();
        }
    }

    fn with_outage(&self, change: impl FnOnce(&mut Outage)) {
        change(&mut self.ledger.state.lock().accounts[self.gate.number].outage);
    }

    fn end_refusals(&self, work: Work) {
        self.ledger.state.lock().accounts[self.gate.number].refusals[work as usize] = Refusals::default();
    }

    fn note_refusal(&self, work: Work, server: &Server, why: &str) {
        let mut state = self.ledger.state.lock();
        let refusals = &mut state.accounts[self.gate.number].refusals[work as usize];
        if refusals.note(why, clock::now()) {
            let why = refusals.lasting().unwrap_or_default().to_owned();
            drop(state);
            error!(server = %server.name, %why, "the server keeps refusing its pending deletes: their keys stay misses");
        }
    }

    async fn rest(&self, work: Work, server: &Server, error: &Failure, failures: &mut u32) {
        debug!(server = %server.name, %error, "cannot send pending deletes");
        self.with_outage(|outage| outage.note_failure(clock::now()));
        match error {
            Failure::Unusable(_) => self.end_refusals(work),
            Failure::Refused(why) => self.note_refusal(work, server, &why.to_string()),
        }
        self.set_reaches(false);
        sleep(tko::pause_after(*failures, host::random::unit())).await;
        *failures = failures.saturating_add(1);
    }

    /// Applies pending deletes over one connection, until it fails, the server's settings change, or none is
    /// left.
    async fn serve(&self, server: &Arc<Server>, failures: &mut u32) -> Result<(), Failure> {
        // Lengthen the timeout after failures, so that a slow server gets its deletes instead of ever more
        // new connections.
        let time_limit = server.server_timeout.max(TIMEOUT_MIN * (1 << (*failures).min(2)));
        (self.ledger.expect_own_contents(&server.address)).map_err(Failure::Unusable)?;
        let asked_at = clock::now();
        let opened = self.ledger.open_connection(server, time_limit).await;
        let (mut connection, _) = opened.map_err(Failure::Unusable)?;
        self.with_outage(|outage| outage.note_answer(asked_at, clock::now()));
        let window = self.gate.own_window(server);
        let mut has_weighed = false;
        while self.server().as_ref() == Some(server) {
            if let Some(deletes) = self.long_backlog()
                && !has_weighed
            {
                has_weighed = true;
                if !self.ledger.is_proxy(server).await? && has_few_items(&mut connection, deletes).await? {
                    let why = format!(
                        "its {deletes} pending deletes would take more than {REPLAY_MAX_SECONDS} s at --replay-rate"
                    );
                    let mut state = self.ledger.state.lock();
                    state.will_empty(self.gate.number, &why);
                    state.add(self.gate.number, EVERYTHING);
                }
            }
            if self.gate.owes_late_delete.swap(false, Ordering::Relaxed) {
                self.ping(&mut connection, &[]).await?;
                sleep(LATE_REPLY_WAIT).await;
            }
            let job = {
                let mut state = self.ledger.state.lock();
                let now = clock::now();
                let known = state.known(now);
                // The others may have applied these deletes meanwhile, and clients may have stored the keys again.
                if state.lacks_majority(now) {
                    Some(Job::Wait(now + LEASE_TICK))
                } else {
                    state.accounts[self.gate.number].next_job(known, now)
                }
            };
            match job {
                None if timeout(LINGER, self.gate.work.notified()).await.is_err() => return Ok(()),
                None => continue,
                Some(Job::Wait(until)) => {
                    let _ = timeout_at(until.into(), self.gate.work.notified()).await;
                    continue;
                }
                Some(Job::Ping(doubts)) => self.ping(&mut connection, &doubts).await?,
                Some(Job::Fence(name, keys, owner, report)) => {
                    connection.ask_for_lines(name.command("fence").as_bytes()).await?;
                    // A reply of `ERROR` means that another program now has the address, so the connection to
                    // be cut off has ended too.
                    let reply = connection.line().await?;
                    if !matches!(&reply[..], b"OK" | b"ERROR") {
                        return Err(says(&reply).into());
                    }
                    self.delete(server, (&mut connection, &window), &keys, (&owner, &report))
                        .await?;
                }
                Some(Job::Delete(keys, owner, report)) => {
                    self.delete(server, (&mut connection, &window), &keys, (&owner, &report))
                        .await?
                }
            }
            *failures = 0;
        }
        Ok(())
    }

    /// The number of pending deletes, if sending them would take long and the router may empty the server.
    fn long_backlog(&self) -> Option<u64> {
        let state = self.ledger.state.lock();
        let backlog = &state.accounts[self.gate.number].backlog;
        let keys_max = u64::from(self.ledger.limits.replay_rate) * REPLAY_MAX_SECONDS;
        let is_long = backlog.len() > keys_max && !backlog.is_everything();
        (is_long && self.ledger.own_keys.are_all()).then(|| backlog.len())
    }

    async fn ping(&self, connection: &mut Connection, doubts: &[u64]) -> io::Result<()> {
        let asked_at = clock::now();
        connection.queue(&Request::Version);
        connection.expect(&[ReplyKind::Version]).await?;
        let mut state = self.ledger.state.lock();
        let now = clock::now();
        let account = &mut state.accounts[self.gate.number];
        account.outage.note_answer(asked_at, now);
        for id in doubts {
            if let Some(doubt) = account.doubts.get_mut(id) {
                doubt.note_answer(now, self.ledger.limits.quiet_period);
            }
        }
        account
            .foreign
            .values_mut()
            .for_each(|foreign| foreign.note_answer(now));
        Ok(())
    }

    async fn delete(
        &self,
        server: &Server,
        (connection, window): (&mut Connection, &OwnWindow),
        keys: &[Text],
        (owner, report): (&Owner, &Report),
    ) -> Result<(), Failure> {
        if keys.iter().any(|key| *key.0 == *EVERYTHING) {
            self.forget(server, Target::All, owner, report).await?;
            self.end_refusals(Work::Keys);
            return Ok(());
        }
        let began = clock::now();
        let mut rest = keys;
        let mut refused = Vec::new();
        while let Some((room, portion)) = window.next(&mut rest).await {
            refused.extend(send_deletes(connection, portion).await?);
            room.end();
        }
        // A proxy refuses deletes for its servers that are down. Queue those keys again, so that they do not
        // hold up the other deletes.
        let is_done = refused.is_empty() || owner.is_none() && refused.len() < keys.len();
        if is_done {
            self.set_reaches(true);
            let mut state = self.ledger.state.lock();
            for (key, _) in &refused {
                state.carry_over(self.gate.number, &key.0);
            }
            state.carried_out(self.gate.number, owner, report);
        }
        if let Some((_, reply)) = refused.first() {
            return Err(says(&reply.bytes).into());
        }
        self.end_refusals(Work::Keys);
        let count = u32::try_from(keys.len()).unwrap_or(u32::MAX);
        sleep_until((began + Duration::from_secs(1) * count / self.ledger.limits.replay_rate.max(1)).into())
            .await;
        Ok(())
    }

    async fn forget(
        &self,
        server: &Server,
        target: Target<'_>,
        owner: &Owner,
        report: &Report,
    ) -> Result<(), Failure> {
        (self.ledger.reach(server, &AT_ONCE).await).map_err(Failure::Unusable)?;
        let swept = self.ledger.sweep_once(server, target, &AT_ONCE).await;
        let is_stuck = matches!(&swept, Err(InspectError::Unreachable(error)) if needs_flush(error));
        let was_stuck = std::mem::replace(
            &mut self.ledger.state.lock().accounts[self.gate.number].is_stuck,
            is_stuck,
        );
        if is_stuck && !was_stuck {
            error!(
                server = %server.name,
                "the server does not list its keys, and --own-keys forbids emptying it: the keys stay misses. `hearth status` has the fix"
            );
        }
        let done = swept.map_err(|error| match error {
            InspectError::Unreachable(error) if is_stuck => Failure::Unusable(error),
            InspectError::Unreachable(error) => Failure::Refused(error),
            InspectError::Refused(reply) => says(reply.as_bytes()).into(),
        })?;
        self.set_reaches(true);
        let mut state = self.ledger.state.lock();
        let number = self.gate.number;
        if done.is_some() {
            info!(server = %server.name, "the server has deleted its stale values");
        } else {
            error!(
                server = %server.name,
                "this server is a proxy, and which keys it missed deletes of is not known (it missed a flush_all, a table was truncated, \
                 --spool-limit was reached, or the spool is damaged). It is not flushed, since that would empty every server behind it. Stale \
                 values may be read there until they expire: flush the servers behind it if that matters"
            );
            if owner.is_none() {
                state.accounts[number].totals.discarded += state.remove(number, report).max(1);
            }
        }
        state.carried_out(number, owner, report);
        Ok(())
    }
}

/// Whether emptying a server loses few items besides those of its pending `deletes`.
async fn has_few_items(connection: &mut Connection, deletes: u64) -> io::Result<bool> {
    let items = ServerStats::ask(connection).await?.items;
    Ok(items.is_some_and(|items| items <= deletes * ITEMS_FOR_A_DELETE_MAX))
}

fn says(reply: &[u8]) -> io::Error {
    io::Error::other(format!(
        "it says {:?}",
        String::from_utf8_lossy(reply.trim_ascii_end())
    ))
}

/// Returns the keys whose deletes the server answered with an error, each with that reply.
async fn send_deletes<'k>(
    connection: &mut Connection,
    keys: &'k [Text],
) -> io::Result<Vec<(&'k Text, Reply)>> {
    // Skip keys that are not valid in a request, because no server can hold them.
    let asked: Vec<&Text> = keys
        .iter()
        .filter(|key| connection.queue_delete(&key.0))
        .collect();
    let mut refused = Vec::new();
    for key in asked {
        let reply = connection.reply().await?;
        match reply.kind {
            ReplyKind::Deleted | ReplyKind::NotFound => {}
            _ => refused.push((key, reply)),
        }
    }
    Ok(refused)
}
