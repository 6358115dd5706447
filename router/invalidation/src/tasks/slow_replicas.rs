//! Sets a slow or unsteady server with replicas aside, so that writes do not wait for it.
//!
//! A worker reports the owners of a slow write. They are pinged on connections of their own, so that a long queue of
//! this router is not held against a server. A server that is set aside is treated like one that is down: it is not
//! read, and each write leaves a pending delete. It returns when it has done well for a while, or at once when
//! another copy is in trouble or the servers change. At most one server is set aside.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use client::ReplyKind;
use futures_util::future::join_all;
use protocol::Request;
use servers::clock;
use servers::plain::{self, Connection};
use servers::server::Server;
use tokio::time::sleep_until;
use tracing::{info, warn};

use crate::ledger::Ledger;
use crate::pending::conduct::{Ping, REMEMBERED_FOR};
use crate::pending::gate::ServerBacklog;
use crate::pending::state::{LedgerState, SlowWrite};

const PING_EVERY: Duration = Duration::from_millis(100);
/// How long the pings go on after a slow write, while all servers answer.
const WATCH_FOR: Duration = Duration::from_secs(2);
/// After a server had to be taken back, none is set aside for once to twice this time. Routers that disagree about
/// the slow server then try again at different times.
const REST: Duration = Duration::from_secs(10);

impl Ledger {
    /// Starts pinging the `owners` of a slow write. Only one of the first `suspects` may be set aside. A ping is late
    /// if it takes longer than `limit`.
    pub fn report_slow_write(&self, owners: Vec<Arc<ServerBacklog>>, suspects: usize, limit: Duration) {
        // Without saved pending deletes, a write that misses a server fails.
        if self.survive() && owners.len() > 1 {
            let at = clock::now();
            self.state.lock().slow_write = Some(SlowWrite {
                owners,
                suspects,
                limit,
                at,
            });
            self.wakers.slow_write.notify_one();
        }
    }

    /// Uses the server that is set aside again, because another copy has failed.
    pub fn take_back(&self) {
        self.state.lock().take_back();
    }

    pub(crate) async fn watch_slow_replicas(&self) {
        loop {
            self.wakers.slow_write.notified().await;
            let mut connections = BTreeMap::new();
            let mut last = None;
            while let Some(watched) = self.next_watched(last.take()) {
                let began = clock::now();
                let pings = self.ping_all(&watched, &mut connections).await;
                self.state.lock().judge(&watched, &pings);
                last = Some(watched);
                sleep_until((began + PING_EVERY).into()).await;
            }
            let mut state = self.state.lock();
            state
                .accounts
                .iter_mut()
                .for_each(|account| account.conduct.excuse());
        }
    }

    /// The write whose owners get the next ping.
    fn next_watched(&self, last: Option<SlowWrite>) -> Option<SlowWrite> {
        let mut state = self.state.lock();
        let now = clock::now();
        let reported = state.slow_write.take();
        if state.aside.is_some() {
            return last;
        }
        let watched = reported.or(last)?;
        let is_out = |owner: &Arc<ServerBacklog>| state.accounts[owner.number].conduct.is_out();
        let time = match watched.owners.iter().any(is_out) {
            true => REMEMBERED_FOR,
            false => WATCH_FOR,
        };
        (now < watched.at + time).then_some(watched)
    }

    async fn ping_all(
        &self,
        watched: &SlowWrite,
        connections: &mut BTreeMap<usize, Connection>,
    ) -> Vec<Ping> {
        let mut open = std::mem::take(connections);
        let pings = watched.owners.iter().map(|owner| {
            let server = self.state.lock().accounts[owner.number].server.clone();
            let connection = open.remove(&owner.number);
            async move { self.ping(&*server?, connection).await.ok() }
        });
        let answers = watched.owners.iter().zip(join_all(pings).await);
        let pings = answers.map(|(owner, answer)| {
            let (connection, took) = answer.unzip();
            connections.extend(connection.map(|connection| (owner.number, connection)));
            Ping::of(took, watched.limit)
        });
        pings.collect()
    }

    async fn ping(
        &self,
        server: &Server,
        connection: Option<Connection>,
    ) -> io::Result<(Connection, Duration)> {
        let mut connection = match connection {
            Some(connection) => connection,
            None => plain::connection(server, &self.tls, server.server_timeout).await?,
        };
        let began = clock::now();
        connection.queue(&Request::Version);
        connection.expect(&[ReplyKind::Version]).await?;
        Ok((connection, clock::now() - began))
    }
}

impl LedgerState {
    fn judge(&mut self, watched: &SlowWrite, pings: &[Ping]) {
        let now = clock::now();
        let not_quick = pings.iter().filter(|ping| **ping != Ping::Quick).count();
        self.review_aside();
        for (place, (owner, &ping)) in watched.owners.iter().zip(pings).enumerate() {
            let conduct = &mut self.accounts[owner.number].conduct;
            match self.aside {
                Some(aside) if aside == owner.number => {
                    if conduct.has_recovered(ping, now) {
                        self.end_aside("it answers well");
                    }
                }
                Some(_) if ping == Ping::Unanswered => self.take_back(),
                Some(_) => {}
                None if not_quick > usize::from(ping != Ping::Quick) => conduct.excuse(),
                None => {
                    if conduct.note(ping, now)
                        && place < watched.suspects
                        && self.may_set_aside(owner.number, now)
                    {
                        self.set_aside(owner.number, now);
                        return;
                    }
                }
            }
        }
    }

    fn may_set_aside(&self, number: usize, now: Instant) -> bool {
        let mut others = self
            .accounts
            .iter()
            .filter(|account| account.gate.number != number && account.gaps.is_some());
        self.no_aside_until.is_none_or(|until| until <= now)
            && self.can_do_without(number)
            && !others.any(|account| account.gate.may_need_refill())
    }

    /// Whether all other servers with replicas can be read, and the servers stay as they are.
    fn can_do_without(&self, number: usize) -> bool {
        let mut accounts = self.accounts.iter().enumerate();
        !self.placement.is_changing
            && accounts.all(|(other, account)| match other == number {
                true => account.server.is_some() && account.gaps.is_some(),
                false => account.server.is_none() || account.gaps.is_none() || !account.forbids_any(),
            })
    }

    fn set_aside(&mut self, number: usize, now: Instant) {
        let account = &mut self.accounts[number];
        warn!(
            server = account.name,
            "the server is slow or unsteady: requests go to the other replicas until it answers well"
        );
        account.conduct.begin_probation(now);
        account.gate.is_set_aside.store(true, Ordering::Release);
        self.aside = Some(number);
        self.refresh(number);
        self.wakers.statement_changed();
    }

    fn end_aside(&mut self, why: &str) {
        if let Some(number) = self.aside.take() {
            let account = &self.accounts[number];
            info!(server = account.name, "the server is used again, because {why}");
            account.gate.is_set_aside.store(false, Ordering::Release);
            self.refresh(number);
            self.wakers.statement_changed();
        }
    }

    fn take_back(&mut self) {
        if self.aside.is_some() {
            self.no_aside_until = Some(clock::now() + REST.mul_f64(1.0 + host::random::unit()));
            self.end_aside("the pool cannot do without it");
        }
    }

    /// Takes the server that is set aside back if it is needed.
    pub(crate) fn review_aside(&mut self) {
        if self.aside.is_some_and(|aside| !self.can_do_without(aside)) {
            self.take_back();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{LedgerState, Server, clock};
    use crate::notices::statement::Report;
    use crate::pending::ack::AckOutcome;
    use crate::pending::gaps::Gaps;

    #[test]
    fn no_server_is_set_aside_just_after_another_has_caught_up() {
        let mut state = LedgerState::new(1 << 20, AckOutcome::Durable);
        for server in ["h:1", "h:2"].map(Server::for_tests) {
            let number = state.number(&server.address);
            let account = &mut state.accounts[number];
            (account.server, account.gaps) = (Some(server), Some(Gaps::default()));
        }
        let may_go = |state: &LedgerState| [0, 1].map(|number| state.may_set_aside(number, clock::now()));
        assert_eq!(may_go(&state), [true, true]);
        let sequence = state.add(0, b"k");
        state.carried_out(0, &None, &Report::of_keys(sequence));
        assert!(state.can_do_without(1), "the first server may be read again");
        assert_eq!(may_go(&state), [true, false]);
    }
}
