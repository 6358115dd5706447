//! Sets and reads the stale flags on one server of a replicated pool, for routers without a coordinator.

use std::cell::RefCell;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use protocol::Exptime;
use servers::clock;
use servers::health::tko;
use servers::plain::{self, Connection};
use servers::server::Server;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use crate::ledger::{Ledger, ReplicatedPool};
use crate::notices::read_lease::ReadLease;
use crate::notices::shared_item::{self, Checked, Checker, Item};
use crate::pending::contents::Kind;
use crate::{keys::own_items, notices::stale_flags};

/// The bounds of the timeout for one poll of the stale flags. Within them, the timeout equals the read lease.
const TIMEOUT_MIN: Duration = Duration::from_millis(20);
const TIMEOUT_MAX: Duration = Duration::from_secs(1);
/// The interval between polls of the stale flags while a request may be waiting for a flag to take effect.
const URGENT_TICK: Duration = Duration::from_millis(50);
/// Stale flags of up to this size are read without a check, whose reply would be as long.
const SHORT_BYTES: usize = 64;

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

/// The state shared by the tasks that poll and set stale flags, one task for each server of a replicated pool.
struct Pool {
    ledger: Arc<Ledger>,
    lease: Duration,
    servers: Vec<Arc<Server>>,
    /// The index of each server's state in the ledger.
    accounts: Vec<usize>,
    watch: RefCell<ReadLease>,
    /// The last restart of each server that `watch` knows of.
    restarts: RefCell<Vec<Option<Instant>>>,
}

/// A connection, and the stale flags that it has read last.
struct Link {
    connection: Connection,
    checker: Checker,
    item: Option<Item>,
}

impl Link {
    /// Reads the stale flags. Their size grows with the number of routers, so long ones are read only after a change.
    async fn read(&mut self) -> io::Result<Option<Item>> {
        let connection = &mut self.connection;
        let key = stale_flags::KEY;
        let known = self.item.take().filter(|item| item.value.len() > SHORT_BYTES);
        if known.is_some() && self.checker.check(connection, key, known.as_ref()).await? == Checked::Unchanged
        {
            self.checker.keep(connection, key, Exptime(0)).await?;
            return Ok(known);
        }
        shared_item::read(connection, key).await
    }
}

pub(crate) struct Flagger {
    pool: Rc<Pool>,
    /// The index in the pool of the server that this task polls.
    at: usize,
    /// For each replica, how many of the operator's orders to discard pending deletes have been applied to the
    /// stale flags on this server.
    discards: Vec<u64>,
}

impl Flagger {
    /// Creates the pollers of stale flags for a replicated pool, one for each server.
    pub(crate) fn for_pool(ledger: &Arc<Ledger>, pool: &ReplicatedPool, lease: Duration) -> Vec<Self> {
        let pool = Rc::new(Pool {
            ledger: Arc::clone(ledger),
            lease,
            accounts: pool
                .servers
                .iter()
                .map(|server| ledger.replica(server).number)
                .collect(),
            watch: RefCell::new(ReadLease::new(pool.servers.len(), micros(lease))),
            restarts: RefCell::new(vec![None; pool.servers.len()]),
            servers: pool.servers.clone(),
        });
        let flagger = |at| Self {
            pool: Rc::clone(&pool),
            at,
            discards: pool.wanted().1,
        };
        (0..pool.servers.len()).map(flagger).collect()
    }

    pub(crate) async fn run(mut self) {
        let mut failures = 0_u32;
        loop {
            let began = clock::now();
            let mut has_answered = false;
            let Err(error) = self.serve(&mut has_answered).await;
            debug!(server = %self.pool.servers[self.at].name, %error, "cannot poll for stale flags");
            if has_answered && error.kind() != io::ErrorKind::TimedOut {
                // Only the connection may be broken. The server's flags count until a new one fails too.
                continue;
            }
            if began + tko::PAUSE_MAX < clock::now() {
                failures = 0;
            }
            self.pool.watch.borrow_mut().down(self.at);
            self.pool.judge();
            sleep(tko::pause_after(failures, host::random::unit())).await;
            failures = failures.saturating_add(1);
        }
    }

    async fn serve(&mut self, has_answered: &mut bool) -> io::Result<std::convert::Infallible> {
        let pool = Rc::clone(&self.pool);
        let time_limit = pool.lease.clamp(TIMEOUT_MIN, TIMEOUT_MAX);
        let mut connection = plain::connection(&pool.servers[self.at], &pool.ledger.tls, time_limit).await?;
        own_items::say_hello(&mut connection).await?;
        let mut link = Link {
            connection,
            checker: Checker::new(true),
            item: None,
        };
        loop {
            let polled_for = pool.wanted();
            timeout(time_limit, self.poll(&mut link)).await??;
            *has_answered = true;
            let pause = if pool.judge() {
                URGENT_TICK.min(pool.lease / 4)
            } else {
                pool.lease / 4
            };
            let changed = async {
                loop {
                    let changed = pin!(pool.ledger.wakers.flags.notified());
                    if pool.wanted() != polled_for {
                        return;
                    }
                    changed.await;
                }
            };
            let _ = timeout(pause, changed).await;
        }
    }

    /// Reads the stale flags on one server, and sets or removes those of this router.
    async fn poll(&mut self, link: &mut Link) -> io::Result<()> {
        let pool = &self.pool;
        let router = &pool.ledger.router_id;
        let names = || pool.servers.iter().map(|server| server.name.as_str());
        for _ in 0..shared_item::TRIES {
            let asked_at = clock::micros();
            // The router may identify the server only after this connection has begun.
            let kind = pool.ledger.state.lock().accounts[pool.accounts[self.at]].kind;
            link.item.take_if(|_| !kind.is_some_and(Kind::is_greeted));
            let found = link.read().await?;
            let stored = found.as_ref().map_or("", |item| item.value.as_str());
            let (has_entries, discards) = pool.wanted();
            let mut value = stored.to_owned();
            for (_, server) in names()
                .enumerate()
                .filter(|(at, _)| discards[*at] != self.discards[*at])
            {
                value = stale_flags::cleared(&value, server).unwrap_or(value);
            }
            let wanted: Vec<(&str, bool)> = names().zip(has_entries.iter().copied()).collect();
            let is_flagged =
                |server| stale_flags::of_others(&value, router).any(|flag| stale_flags::names(flag, server));
            let by_others: Vec<bool> = names().map(is_flagged).collect();
            let own: Vec<bool> = wanted
                .iter()
                .map(|(server, wanted)| *wanted && stale_flags::has(&value, router, server))
                .collect();
            pool.watch
                .borrow_mut()
                .answered(self.at, asked_at, clock::micros(), by_others.clone(), &own);
            let value = stale_flags::changed(&value, router, &wanted).unwrap_or(value);
            if value.len() > stale_flags::VALUE_MAX_BYTES {
                return Err(io::Error::other("too many stale flags"));
            }
            // Store the item of stale flags even when it is empty, so that polls count as hits in the
            // server's statistics.
            let is_current = found.is_some() && value == stored;
            if is_current
                || shared_item::replace(
                    &mut link.connection,
                    stale_flags::KEY,
                    found.as_ref(),
                    &value,
                    Exptime(0),
                )
                .await?
            {
                pool.watch
                    .borrow_mut()
                    .answered(self.at, asked_at, clock::micros(), by_others, &has_entries);
                self.discards = discards;
                link.item = if is_current { found } else { None };
                return Ok(());
            }
        }
        Ok(())
    }
}

impl Pool {
    /// For each replica, whether this router has pending deletes or timed-out writes for it, and how often an
    /// operator has discarded them.
    fn wanted(&self) -> (Vec<bool>, Vec<u64>) {
        let state = self.ledger.state.lock();
        let accounts = self.accounts.iter().map(|number| &state.accounts[*number]);
        accounts
            .map(|account| {
                (
                    account.has_entries(),
                    account.flagged.as_ref().map_or(0, |flagged| flagged.discards),
                )
            })
            .unzip()
    }

    /// Renews the read leases of all replicas. Returns whether a flag of this router has yet to take effect.
    fn judge(&self) -> bool {
        let mut watch = self.watch.borrow_mut();
        let mut state = self.ledger.state.lock();
        let now = clock::micros();
        for (at, known) in self.restarts.borrow_mut().iter_mut().enumerate() {
            let latest = state.accounts[self.accounts[at]].replaced_at;
            if std::mem::replace(known, latest) != latest {
                watch.restarted(at);
            }
        }
        let mut is_urgent = false;
        let mut has_news = false;
        for (at, number) in self.accounts.iter().enumerate() {
            let account = &mut state.accounts[*number];
            let has_entries = account.has_entries();
            // Keep the replica's previous read lease until enough servers have been polled for stale flags.
            let (Some(flagged), Some(readable)) = (&mut account.flagged, watch.readable(at)) else {
                continue;
            };
            if !std::mem::replace(&mut flagged.by_others, readable.flagged_stale) && readable.flagged_stale {
                info!(server = %self.servers[at].name, "another router has pending deletes for this server: no reads from it until they are applied");
            }
            account.totals.without_quorum += u64::from(readable.until > 0 && !readable.with_quorum);
            has_news |=
                account.gate.readable_until.swap(readable.until, Ordering::AcqRel) == 0 && readable.until > 0;
            flagged.is_announced &= !watch.has_lost_flag(at, now);
            if has_entries && !flagged.is_announced {
                let in_force = watch.in_force(at, now).filter(|in_force| in_force.from <= now);
                flagged.is_announced = in_force.is_some();
                account.totals.unannounced += u64::from(in_force.is_some_and(|in_force| !in_force.most));
                is_urgent |= in_force.is_none();
                has_news |= in_force.is_some();
            }
        }
        if has_news {
            state.release();
            state.wakers.flags.notify_waiters();
        }
        is_urgent
    }
}
