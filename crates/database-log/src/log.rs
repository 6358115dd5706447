//! How far the log of the database is carried out.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

use parking_lot::Mutex;
use servers::clock;
use service::counter::Counter;
use service::histogram::Histogram;

/// What this router does with the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The database does not answer, or refuses.
    Disconnected,
    /// Another router reads the log.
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

/// Microseconds of Unix time.
fn now_us() -> u64 {
    u64::try_from(clock::unix().as_micros()).unwrap_or(u64::MAX)
}

/// The state of the log, for metrics and people.
#[derive(Debug, Default)]
pub struct LogStatus {
    /// An index of [`Role::ALL`].
    role: AtomicU8,
    /// Since when the log is not read, or when the oldest transaction that is not applied was committed. 0: neither.
    behind_since_us: AtomicU64,
    /// Why the log is not read.
    pub error: Mutex<Option<String>>,
    /// Whether PostgreSQL's `synchronous_standby_names` matched the router when it last read the log.
    pub matches_standby_names: AtomicBool,
    /// Bytes that the database keeps for the routers.
    pub backlog_bytes: Counter,
    /// Transactions.
    pub transactions: Counter,
    /// Times that the database no longer had what the router needed.
    pub gaps: Counter,
    /// From the commit until the keys are deleted, in microseconds.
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

    /// A transaction, committed at this time, waits until its keys are deleted.
    pub fn begin(&self, committed_us: Option<u64>) {
        let since = committed_us.unwrap_or_else(now_us);
        self.behind_since_us.store(since, Ordering::Relaxed);
    }

    /// Its keys are deleted.
    pub fn end(&self, committed_us: Option<u64>) {
        self.behind_since_us.store(0, Ordering::Relaxed);
        if let Some(committed_us) = committed_us {
            self.delay_us.record(now_us().saturating_sub(committed_us));
        }
    }

    /// For how long changes may have waited.
    pub fn behind_seconds(&self) -> u64 {
        match self.behind_since_us.load(Ordering::Relaxed) {
            0 => 0,
            since => now_us().saturating_sub(since) / 1_000_000,
        }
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
