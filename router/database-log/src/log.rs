//! The progress of applying the database log.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use servers::clock;
use service::counter::Counter;
use service::histogram::Histogram;
use tracing::{error, info};

use super::delay::Delay;

/// This router's role in reading the database's change log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The database is unreachable or refuses the connection.
    Disconnected,
    /// This router is on standby, because another router reads the database log.
    Standby,
    Reader,
}

impl Role {
    pub const ALL: [Self; 3] = [Self::Disconnected, Self::Standby, Self::Reader];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Disconnected => "disconnected",
            Self::Standby => "standby",
            Self::Reader => "reader",
        }
    }
}

/// Returns the current Unix time in microseconds.
fn now_us() -> u64 {
    u64::try_from(clock::unix().as_micros()).unwrap_or(u64::MAX)
}

fn replace_reason(known: &Mutex<Option<String>>, reason: Option<String>) {
    match (std::mem::replace(&mut *known.lock(), reason.clone()), reason) {
        (None, Some(reason)) => error!(reason, "the router may not see the changes of the database"),
        (Some(reason), None) => info!(reason, "a problem with the log of the database has ended"),
        _ => {}
    }
}

/// The status of the log reader, for metrics and the admin API.
#[derive(Debug, Default)]
pub struct LogStatus {
    /// The router's current role, as an index into [`Role::ALL`].
    role: AtomicU8,
    /// When reading stopped, or the commit time of the oldest unapplied transaction. 0 if the router is up to
    /// date.
    behind_since_us: AtomicU64,
    unread: Mutex<Delay>,
    /// The error that prevents the router from reading the database log, if any.
    pub error: Mutex<Option<String>>,
    /// Why the server that is read may lack the changes of the primary.
    detached: Mutex<Option<String>>,
    /// Why the router cannot check that the URL still leads to the server that is read.
    unchecked: Mutex<Option<String>>,
    /// Whether PostgreSQL's `synchronous_standby_names` matched the router when it last read the log.
    pub matches_standby_names: AtomicBool,
    /// Bytes of log that the database retains for the routers.
    pub backlog_bytes: Counter,
    /// Transactions read from the log.
    pub transactions: Counter,
    /// Counts how often the router has missed database changes, for example because the database had removed
    /// that part of its log.
    pub gaps: Counter,
    /// The time from a transaction's commit until its cache keys are deleted, in microseconds.
    pub delay_us: Histogram,
}

impl LogStatus {
    pub fn role(&self) -> Role {
        let role = usize::from(self.role.load(Ordering::Relaxed));
        Role::ALL.get(role).copied().unwrap_or(Role::Disconnected)
    }

    pub(crate) fn set_role(&self, role: Role) {
        let before = self.role();
        let index = Role::ALL
            .iter()
            .position(|known| *known == role)
            .unwrap_or_default();
        self.role
            .store(u8::try_from(index).unwrap_or_default(), Ordering::Relaxed);
        match role {
            Role::Disconnected if before == role && self.behind_since_us.load(Ordering::Relaxed) > 0 => {}
            Role::Disconnected => self.behind_since_us.store(now_us(), Ordering::Relaxed),
            Role::Standby | Role::Reader => {
                self.behind_since_us.store(0, Ordering::Relaxed);
                *self.error.lock() = None;
            }
        }
    }

    /// Why changes of the database are not read, or may not be.
    pub fn problem(&self) -> Option<String> {
        let reasons = [&self.error, &self.detached, &self.unchecked];
        reasons.into_iter().find_map(|reason| reason.lock().clone())
    }

    /// Records that the router has connected to a server, which may be another one than before.
    pub(crate) fn begin_log(&self) {
        self.unread.lock().begin_log();
        *self.unchecked.lock() = None;
    }

    /// Records how far the server is behind its primary, or why that is unknown. A primary is not behind.
    pub(crate) fn replica_lags(&self, lag: Result<Duration, &str>) {
        self.unread.lock().replica_lags(lag.ok(), clock::now());
        replace_reason(&self.detached, lag.err().map(str::to_owned));
    }

    pub(crate) fn set_unchecked(&self, reason: Option<String>) {
        replace_reason(&self.unchecked, reason);
    }

    /// Records that a transaction with this commit time is waiting for its deletes.
    pub(crate) fn begin(&self, committed_us: Option<u64>) {
        let since = committed_us.unwrap_or_else(now_us);
        self.behind_since_us.store(since, Ordering::Relaxed);
    }

    /// Records that the transaction's keys are deleted.
    pub(crate) fn end(&self, committed_us: Option<u64>) {
        self.behind_since_us.store(0, Ordering::Relaxed);
        if let Some(committed_us) = committed_us {
            self.delay_us.record(now_us().saturating_sub(committed_us));
        }
    }

    /// Records where the database's log ends. A reader asks the database at least once per second, also while it
    /// works off a large transaction.
    pub(crate) fn log_ends_at(&self, offset: u64) {
        self.unread.lock().log_ends_at(offset, clock::now());
    }

    /// Records that the deletes of all changes up to this offset are queued.
    pub(crate) fn read_up_to(&self, offset: u64) {
        self.unread.lock().read_up_to(offset);
    }

    /// Continues the delay of an earlier process, which had read the whole log `age` ago.
    pub fn inherit_delay(&self, age: Duration) {
        self.unread.lock().was_last_read_at(clock::now().checked_sub(age));
    }

    /// For how long the log may have contained a change that the router has not read.
    pub fn unread_for(&self) -> Duration {
        let unread = self.unread.lock().at(clock::now());
        match self.role() {
            Role::Disconnected => unread.max(self.waited()),
            Role::Standby | Role::Reader => unread,
        }
    }

    fn waited(&self) -> Duration {
        match self.behind_since_us.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            since => Duration::from_micros(now_us().saturating_sub(since)),
        }
    }

    /// The age of the oldest change that is not read, or whose keys are not deleted.
    pub fn behind_seconds(&self) -> u64 {
        self.unread_for().max(self.waited()).as_secs()
    }
}

#[cfg(test)]
mod tests {
    use super::{LogStatus, Role, now_us};

    #[test]
    fn the_router_is_behind_while_a_change_waits_or_the_log_is_not_read() {
        let log = LogStatus::default();
        let long_ago = now_us() - 10_000_000;
        log.set_role(Role::Reader);
        assert_eq!((log.role(), log.behind_seconds()), (Role::Reader, 0));
        log.begin(Some(long_ago));
        assert!(log.behind_seconds() >= 10);
        log.end(Some(long_ago));
        assert_eq!(log.behind_seconds(), 0);
        log.begin(Some(long_ago));
        log.set_role(Role::Disconnected);
        assert!(log.behind_seconds() < 10);
    }
}
