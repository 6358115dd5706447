//! Publishes this router's announcement of pending deletes at the coordinator, and reads and acknowledges
//! those of the other routers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::{Duration, Instant};

use coordination::store::{Revision, SESSION_TTL, SessionId, StoreError, Swap, Swapped};
use serde::Serialize;
use servers::clock;
use servers::server::Address;
use tokio::time::sleep;
use tracing::{debug, info, warn};

use crate::keys::backlog::EVERYTHING;
use crate::notices::records::{Mark, Reader, Records};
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
    /// The records by which routers of older releases block reads from a server, by name. The time, if any, is
    /// since when the writing router has had no session.
    old_marks: BTreeMap<String, Option<Instant>>,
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
            old_marks: BTreeMap::new(),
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
                    self.old_marks.values_mut().for_each(|since| *since = None);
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
        let marked = self.count_marks(&records, &statement, &mut self.cluster.ledger.state.lock());
        swaps.extend(self.own_marks(&records, &marked));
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
            || !self.old_marks.is_empty()
            || !self.cluster.reaches_servers.get()
            || self.census_at.is_none_or(|at| at + CENSUS_EVERY <= now);
        if has_all_readers {
            // Writes may be waiting, so this takes a single round trip.
            let snapshot = membership.store.read(&membership.prefix).await?;
            self.census_at = Some(now);
            return Records::parse(&membership.prefix, &snapshot, true);
        }
        // The order matters. A router registers before it reads announcements, and writes an announcement before it
        // removes the old-style marks that this replaces.
        let own = self.key("reader", &membership.process);
        let mut snapshot = membership.store.read(&own).await?;
        for kind in ["pending", "notice"] {
            let more = membership.store.read(&self.key(kind, "")).await?;
            snapshot.records.extend(more.records);
        }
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
        self.obey_old_marks(records, &mut state);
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
        let mut removals = Vec::new();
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
            removals.extend(self.bury_marks(records, &mut state, |process| exchange.has_notices_of(process)));
        }
        let statement = exchange.compose(&mut state, now);
        let marked = self.count_marks(records, &statement, &mut state);
        drop(state);
        swaps.extend(self.own_statement(records, &statement));
        swaps.extend(self.own_marks(records, &marked));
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

    /// The router name in the keys of this router's marks, the coordinator records that stop older routers from
    /// reading a server.
    fn marker(&self) -> &str {
        match self.cluster.ledger.router_id.as_str() {
            "" => &self.cluster.membership.process,
            kept => kept,
        }
    }

    /// Writes the marks that stop routers of older releases from reading the servers in `wanted`, and removes
    /// this router's other marks.
    fn own_marks(&self, records: &Records, wanted: &BTreeSet<String>) -> Vec<Swap> {
        let mark = Mark {
            by: self.cluster.membership.process.clone(),
            notice: true,
        };
        let name = |server: &str| format!("{}/{server}", self.marker());
        let set = wanted
            .iter()
            .filter_map(|server| match records.marks.get(&name(server)) {
                Some((_, found)) if *found == mark => None,
                found => Some(self.change(
                    "pending",
                    &name(server),
                    found.map_or(0, |(revision, _)| *revision),
                    &mark,
                )),
            });
        let done = records
            .marks()
            .filter(|(router, server, ..)| *router == self.marker() && !wanted.contains(*server));
        set.chain(done.map(|(_, server, revision, _)| self.removal("pending", &name(server), revision)))
            .collect()
    }

    /// Returns the servers that need this router's mark. Also finds out whether the routers of older releases
    /// have seen each mark.
    fn count_marks(
        &self,
        records: &Records,
        statement: &Statement,
        state: &mut LedgerState,
    ) -> BTreeSet<String> {
        let mut wanted = BTreeSet::new();
        let Some(standing) = &mut state.standing else {
            return wanted;
        };
        let heard = records.heard_by_old_routers(|process| self.cluster.is_own(process));
        if records.has_all_readers {
            standing.has_old_routers = heard.is_some();
        }
        for account in &mut state.accounts {
            let mark = records.marks.get(&format!("{}/{}", self.marker(), account.name));
            let is_obeyed = mark.is_some_and(|(revision, mark)| {
                Some(*revision) <= heard && mark.by == self.cluster.membership.process
            });
            // An older router can join at any time, so a closed server always has a mark. A mark that exists is
            // rewritten: if this router left it before its upgrade, it closes the server for new routers too.
            let is_wanted = statement.notices.get(&account.name).is_some_and(|notice| {
                notice.whole || account.concerns_old_routers() && (standing.has_old_routers || mark.is_some())
            });
            account.lacks_mark = standing.has_old_routers && !(is_obeyed && is_wanted);
            wanted.extend(is_wanted.then(|| account.name.clone()));
        }
        state.release();
        wanted
    }

    /// Blocks reads from the servers for which routers of older releases have pending deletes.
    fn obey_old_marks(&mut self, records: &Records, state: &mut LedgerState) {
        let theirs = || {
            records
                .marks()
                .filter(|(router, .., mark)| !mark.notice && *router != self.marker())
        };
        let closed: BTreeSet<usize> = theirs()
            .map(|(_, server, ..)| state.number(&Address::written(server)))
            .collect();
        let names = theirs().map(|(router, server, ..)| format!("{router}/{server}"));
        self.old_marks = names
            .map(|name| (name.clone(), self.old_marks.get(&name).copied().flatten()))
            .collect();
        for number in 0..state.accounts.len() {
            let account = &mut state.accounts[number];
            let is_marked = closed.contains(&number);
            if std::mem::replace(&mut account.is_marked, is_marked) != is_marked {
                if is_marked {
                    info!(
                        server = account.name,
                        "another router has pending deletes for this server: no reads from it until they are applied"
                    );
                }
                state.refresh(number);
            }
        }
    }

    /// The first registered router removes the marks (per-server read blocks) of dead routers. If a dead router
    /// did not announce its keys, the server is emptied.
    fn bury_marks(
        &mut self,
        records: &Records,
        state: &mut LedgerState,
        has_notices: impl Fn(&str) -> bool,
    ) -> Vec<Swap> {
        let cluster = Rc::clone(&self.cluster);
        let now = clock::now();
        let mut removals = Vec::new();
        let is_first = records.readers.keys().next() == Some(&cluster.membership.process);
        for (router, server, revision, mark) in records.marks() {
            let name = format!("{router}/{server}");
            let is_lost = is_first && !records.readers.contains_key(&mark.by) && router != self.marker();
            let is_over = match self.old_marks.get_mut(&name) {
                Some(since) => {
                    *since = if is_lost { since.or(Some(now)) } else { None };
                    since.is_some_and(|since| since + cluster.membership.lost_router_after <= now)
                }
                None => is_lost && !has_notices(&mark.by),
            };
            if is_over && !mark.notice {
                warn!(
                    server,
                    "a router with pending deletes for this server has disappeared: the server is emptied"
                );
                let number = state.number(&Address::written(server));
                state.carry_over(number, EVERYTHING);
            }
            removals.extend(is_over.then(|| self.removal("pending", &name, revision)));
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
        let [notices, marks, readers] = ["notice", "pending", "reader"].map(|kind| self.key(kind, ""));
        tokio::select! {
            biased;
            () = ledger.wakers.coordinator.notified() => Ok(()),
            changed = membership.store.watch(&notices, records.revision) => changed,
            changed = membership.store.watch(&marks, records.revision) => changed,
            changed = membership.store.watch(&readers, records.revision), if has_notices => changed,
            () = sleep(if is_busy { rest.min(BUSY_TICK) } else { rest }) => Ok(()),
        }
    }
}
