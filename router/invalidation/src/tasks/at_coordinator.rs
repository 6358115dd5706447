//! Publishes this router's announcement of pending deletes at the coordinator, and reads and acknowledges
//! those of the other routers.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::{Duration, Instant};

use coordination::store::{Revision, SESSION_TTL, SessionId, StoreError, Swap, Swapped};
use serde::Serialize;
use servers::clock;
use servers::server::Address;
use tokio::time::sleep;
use tracing::{debug, warn};

use crate::keys::backlog::EVERYTHING;
use crate::notices::records::{Reader, Records};
use crate::notices::statement::Statement;
use crate::pending::state::LedgerState;
use crate::tasks::cluster::Cluster;

/// How often the router renews its session at the coordinator.
const RENEWAL: Duration = Duration::from_secs(2);
/// The pause after a request to the coordinator has failed.
const REST: Duration = Duration::from_millis(500);
/// How often the router polls the coordinator while others may not know its pending deletes, or no server answers.
const BUSY_TICK: Duration = Duration::from_millis(250);
/// How often the router reads the records of all other routers while none has pending deletes. This is rare
/// because there may be a thousand routers.
const CENSUS_EVERY: Duration = Duration::from_secs(30);
/// The most versions of its announcement of pending deletes for which a router awaits the other routers'
/// acknowledgements.
const UNHEARD_MAX: usize = 64;

pub(crate) struct Announcer {
    cluster: Rc<Cluster>,
    /// This router's session at the coordinator, and when it was last renewed.
    session: Option<(SessionId, Instant)>,
    /// The versions of this router's announcement that not all routers have acknowledged yet, each with its
    /// coordinator revision.
    unheard: VecDeque<(u64, Revision)>,
    census_at: Option<Instant>,
    /// The names of the marks at the last read of all records.
    marks: BTreeSet<String>,
    /// The routers that have lost their sessions while no server answers. They may still serve, and may have said
    /// so on the servers. So they count even after the coordinator has forgotten them.
    unseen: BTreeSet<String>,
    /// The former ids whose notices this process has taken over, each with the version of its announcement that says
    /// so. The directory keeps them until the coordinator has that version.
    succeeded: Vec<(String, u64)>,
}

impl Announcer {
    pub(crate) const fn new(cluster: Rc<Cluster>) -> Self {
        Self {
            cluster,
            session: None,
            unheard: VecDeque::new(),
            census_at: None,
            marks: BTreeSet::new(),
            unseen: BTreeSet::new(),
            succeeded: Vec::new(),
        }
    }

    pub(crate) async fn run(&mut self) {
        loop {
            match self.act().await {
                Ok(()) => {}
                Err(StoreError::SessionEnded) => self.session = None,
                Err(error) => {
                    debug!(%error, "cannot exchange notices at the coordinator");
                    self.cluster.has_failed.set(true);
                    self.cluster.exchange.borrow_mut().lost_coordinator();
                    self.cluster.ledger.wakers.server_poller.notify_one();
                    sleep(REST).await;
                }
            }
        }
    }

    /// Publishes this router's pending deletes a last time and deregisters it, so that other routers stop
    /// waiting for its acknowledgements.
    pub(crate) async fn leave(&mut self) -> Result<(), StoreError> {
        // An interrupted write of `run` can still arrive. If it stayed, the others would delete keys that are no
        // longer in doubt.
        if !self.try_to_leave().await? {
            self.try_to_leave().await?;
        }
        Ok(())
    }

    async fn try_to_leave(&mut self) -> Result<bool, StoreError> {
        let statement = self.cluster.statement();
        let records = self.read().await?;
        let mut swaps: Vec<Swap> = self.own_statement(&records, &statement).into_iter().collect();
        let process = &self.cluster.membership.process;
        swaps.extend(
            records
                .readers
                .get(process)
                .map(|(revision, _)| self.removal("reader", process, *revision)),
        );
        self.write(swaps).await
    }

    async fn act(&mut self) -> Result<(), StoreError> {
        let (session, renewed) = self.session().await?;
        self.cluster.statement();
        let asked_at = clock::now();
        let records = self.read().await?;
        let swaps = self.decide(&records, session, renewed);
        self.cluster.was_informed(asked_at);
        if swaps.is_empty() {
            return self.wait(&records, renewed).await;
        }
        self.write(swaps).await.map(drop)
    }

    /// Sends compare-and-swap writes to the coordinator in order, and stops at the first that is refused. Returns
    /// whether all were made.
    async fn write(&self, swaps: Vec<Swap>) -> Result<bool, StoreError> {
        for swap in swaps {
            if self.cluster.membership.store.swap(swap).await? == Swapped::Refused {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn session(&mut self) -> Result<(SessionId, Instant), StoreError> {
        let store = &self.cluster.membership.store;
        let now = clock::now();
        let session = match self.session {
            Some((session, renewed)) if now < renewed + RENEWAL => return Ok((session, renewed)),
            Some((session, _)) => store.renew(session).await.map(|()| session)?,
            None => store.open_session(SESSION_TTL).await?,
        };
        Ok(*self.session.insert((session, now)))
    }

    fn key(&self, kind: &str, name: &str) -> String {
        format!("{}{kind}/{name}", self.cluster.membership.prefix)
    }

    /// Reads the records of all routers if this one may have to wait for them, and otherwise only what concerns it.
    async fn read(&mut self) -> Result<Records, StoreError> {
        let membership = &self.cluster.membership;
        let now = clock::now();
        let has_all_readers = self.cluster.exchange.borrow().has_notices()
            || !self.marks.is_empty()
            || !self.cluster.reaches_servers.get()
            || self.census_at.is_none_or(|at| at + CENSUS_EVERY <= now);
        if has_all_readers {
            // Writes may be waiting, so this takes a single round trip.
            let snapshot = membership.store.read(&membership.prefix).await?;
            self.census_at = Some(now);
            return Records::parse(&membership.prefix, &snapshot, true);
        }
        // The order matters, because a router registers before it reads announcements.
        let own = self.key("reader", &membership.process);
        let mut snapshot = membership.store.read(&own).await?;
        let notices = membership.store.read(&self.key("notice", "")).await?;
        snapshot.records.extend(notices.records);
        Records::parse(&membership.prefix, &snapshot, false)
    }

    /// Updates the ledger from the coordinator's records, and returns the writes to send to the coordinator.
    fn decide(&mut self, records: &Records, session: SessionId, renewed: Instant) -> Vec<Swap> {
        let cluster = Rc::clone(&self.cluster);
        let now = clock::now();
        let process = &cluster.membership.process;
        let mut exchange = cluster.exchange.borrow_mut();
        let mut state = cluster.ledger.state.lock();
        exchange.hear(
            &mut state,
            records
                .statements
                .iter()
                .map(|(by, (_, statement))| (by, statement)),
            now,
        );
        // The lock stays, so that no predecessor is given up as a lost router before it is succeeded.
        let mut given_up = cluster.ledger.given_up.lock();
        let succeeded = std::mem::take(&mut *cluster.ledger.succeeded.lock());
        for former in succeeded {
            exchange.succeed(&mut state, &former, now);
            self.succeeded
                .push((former, exchange.compose(&mut state, now).version));
        }
        let announced = records.statements.get(process).map_or(0, |(_, own)| own.version);
        for (former, _) in self
            .succeeded
            .extract_if(.., |(_, version)| *version <= announced)
        {
            state.forget_former_id(former);
        }
        let mut removals = self.take_over_marks(records, &mut state);
        let acknowledge = |expected, heard| Swap {
            session: Some(session),
            ..self.change("reader", process, expected, &Reader { heard, notices: true })
        };
        // Other routers do not wait for this router's acknowledgements until it is registered. It therefore
        // registers first and acknowledges nothing yet.
        let Some((revision, reader)) = records.readers.get(process) else {
            return vec![acknowledge(0, 0)];
        };
        let mut swaps = Vec::new();
        if reader.heard < records.to_acknowledge(process) {
            swaps.push(acknowledge(*revision, records.revision));
        }
        let is_back = cluster.renewed.get().is_none() || cluster.is_out_of_touch(now);
        cluster.has_failed.set(false);
        if cluster.renewed.replace(Some(renewed)) != Some(renewed) && is_back {
            state.wakers.server_poller.notify_one();
        }
        exchange.had_contact(&mut state, renewed);
        if let Some((revision, statement)) = records.statements.get(process)
            && self.unheard.len() < UNHEARD_MAX
            && self.unheard.back() != Some(&(statement.version, *revision))
        {
            self.unheard.push_back((statement.version, *revision));
        }
        if records.has_all_readers {
            let is_missing =
                |process: &String| !cluster.is_own(process) && !records.readers.contains_key(process);
            exchange.is_one_missing = records.members.iter().any(is_missing);
            self.unseen.extend(records.members.iter().cloned());
            self.unseen
                .retain(|process| !cluster.reaches_servers.get() && !records.has_reader_like(process));
            let absent = exchange.out_of_touch(now).chain(&self.unseen);
            let heard = records.heard_by_all(absent, |process| cluster.is_own(process));
            // Acknowledgements count only after a recent poll of the cache servers. That poll finds routers
            // that serve without the coordinator. A coordinator that knows no other router may have lost its
            // records, so a server must have answered too.
            let is_alone = records.members.iter().all(|process| cluster.is_own(process));
            let is_blind = state.lacks_polls(now) || is_alone && !cluster.has_met_server.get();
            while let Some((version, _)) = self
                .unheard
                .pop_front_if(|(_, revision)| *revision <= heard && !is_blind)
            {
                exchange.acknowledged(&mut state, version);
            }
            given_up.retain(|process| {
                records.members.contains(process) || records.statements.contains_key(process)
            });
            exchange.given_up.clone_from(&given_up);
            let sessions: BTreeSet<&String> = records.readers.keys().collect();
            for gone in exchange.bury(&mut state, &sessions, cluster.membership.lost_router_after, now) {
                removals.extend(
                    records
                        .statements
                        .get(&gone)
                        .map(|(revision, _)| self.removal("notice", &gone, *revision)),
                );
            }
        }
        let statement = exchange.compose(&mut state, now);
        state.release();
        drop(state);
        swaps.extend(self.own_statement(records, &statement));
        swaps.extend(removals);
        swaps
    }

    fn own_statement(&self, records: &Records, statement: &Statement) -> Option<Swap> {
        let process = &self.cluster.membership.process;
        let (revision, version) = records
            .statements
            .get(process)
            .map_or((0, 0), |(revision, written)| (*revision, written.version));
        (version < statement.version).then(|| self.change("notice", process, revision, statement))
    }

    /// Empties each server for which a mark hides unknown pending deletes. Returns the removals of the marks, which must
    /// follow the statement that announces this.
    fn take_over_marks(&mut self, records: &Records, state: &mut LedgerState) -> Vec<Swap> {
        let mut removals = Vec::new();
        if !records.has_all_readers {
            return removals;
        }
        let known = std::mem::replace(&mut self.marks, records.marks.keys().cloned().collect());
        for (name, (revision, mark)) in &records.marks {
            // The deletes behind this router's own marks are in its state directory.
            if let Some((router, server)) = name.split_once('/')
                && router != self.cluster.ledger.router_id
                && !mark.notice
                && !known.contains(name)
            {
                warn!(
                    server,
                    "another router has left unknown pending deletes for this server: the server is emptied"
                );
                let number = state.number(&Address::written(server));
                state.carry_over(number, EVERYTHING);
            }
            // A running router of 0.6.0 would write its mark again at once.
            if !records.readers.contains_key(&mark.by) {
                removals.push(self.removal("pending", name, *revision));
            }
        }
        removals
    }

    fn change(&self, kind: &str, name: &str, expected: Revision, record: &impl Serialize) -> Swap {
        let value = serde_json::to_string(record).expect("all keys of its maps are text or numbers");
        Swap {
            value: Some(value),
            ..self.removal(kind, name, expected)
        }
    }

    fn removal(&self, kind: &str, name: &str, expected: Revision) -> Swap {
        Swap {
            key: self.key(kind, name),
            expected,
            value: None,
            session: None,
        }
    }

    /// Waits until there may be something to do.
    async fn wait(&self, records: &Records, renewed: Instant) -> Result<(), StoreError> {
        let Cluster {
            ledger, membership, ..
        } = &*self.cluster;
        let own = records.statements.get(&membership.process);
        let has_notices = own.is_some_and(|(_, statement)| !statement.notices.is_empty());
        let awaits_others =
            (self.cluster.exchange.borrow()).awaits_others(&ledger.state.lock(), clock::now());
        let is_busy = awaits_others || !self.cluster.reaches_servers.get();
        let rest = (renewed + RENEWAL).saturating_duration_since(clock::now());
        let [notices, readers] = ["notice", "reader"].map(|kind| self.key(kind, ""));
        tokio::select! {
            biased;
            () = ledger.wakers.coordinator.notified() => Ok(()),
            changed = membership.store.watch(&notices, records.revision) => changed,
            changed = membership.store.watch(&readers, records.revision), if has_notices => changed,
            () = sleep(if is_busy { rest.min(BUSY_TICK) } else { rest }) => Ok(()),
        }
    }
}
