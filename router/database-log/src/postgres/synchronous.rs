//! Keeps the router from counting as a synchronous replica.
//!
//! PostgreSQL counts a replication client that `synchronous_standby_names` matches, unless its flush position is
//! invalid (`SyncRepGetCandidateStandbys`). But only a valid flush position advances the slot of a connected client.
//!
//! | the setting | how the slot advances |
//! |---|---|
//! | does not match the router | the router reports its flush position, and at once an invalid one |
//! | matches the router | the router releases the slot and calls `pg_replication_slot_advance` |

use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use servers::clock;
use tokio::time::sleep;
use tracing::{info, warn};

use super::connection::{APPLICATION, Connection, code};
use super::log_end::LogEnd;
use super::progress::Progress;
use crate::log::LogStatus;
use crate::lsn::Lsn;

/// PostgreSQL's `InvalidXLogRecPtr`: the value that stands for no log position.
const INVALID: u64 = 0;
/// How long an idle router reads the log before it releases the replication slot to advance it. Idle means that
/// all received changes are finished.
const ADVANCE_IDLE: Duration = Duration::from_secs(3);
/// How long a busy router reads the log before it releases the replication slot to advance it. It then reads
/// its unfinished transactions again.
const ADVANCE_BUSY: Duration = Duration::from_secs(15);
/// How often, and at which interval, the router checks whether the server has released the slot.
const RELEASE_TRIES: usize = 50;
const RELEASE_TICK: Duration = Duration::from_millis(10);

/// What the log reader does next, after it has reported its position to PostgreSQL.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Confirmed {
    KeepReading,
    MustReleaseSlot,
}

/// Reports the reader's progress to the server.
pub(super) struct Confirmer<'a> {
    queries: Connection,
    slot: &'a str,
    status: &'a LogStatus,
    /// The log position that the replication slot has confirmed.
    pub confirmed: Lsn,
    began: Instant,
    end: LogEnd,
}

impl<'a> Confirmer<'a> {
    pub(super) async fn new(queries: Connection, slot: &'a str, status: &'a LogStatus) -> io::Result<Self> {
        let mut new = Self {
            queries,
            slot,
            status,
            confirmed: Lsn::default(),
            began: clock::now(),
            end: LogEnd::default(),
        };
        let query =
            format!("SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = '{slot}'");
        new.confirmed = Lsn::parse(&new.queries.value(&query).await?).unwrap_or_default();
        status.read_up_to(new.confirmed.0);
        new.measure().await?;
        new.is_matched().await?;
        Ok(new)
    }

    /// Asks where the log ends, for the delay and the size of the backlog.
    pub(super) async fn measure(&mut self) -> io::Result<Lsn> {
        Ok(self
            .end
            .measure(&mut self.queries, self.slot, self.status)
            .await?
            .flushed)
    }

    /// Returns whether PostgreSQL's `synchronous_standby_names` matches this router, and logs when that
    /// changes.
    async fn is_matched(&mut self) -> io::Result<bool> {
        let setting = self.queries.value("SHOW synchronous_standby_names").await?;
        let is_matched = matches_router(&setting);
        let was_matched = self
            .status
            .matches_standby_names
            .swap(is_matched, Ordering::Relaxed);
        if is_matched && !was_matched {
            warn!(
                setting,
                "synchronous_standby_names matches the router, so it confirms no commits and reconnects to advance its slot: \
                 list only your replicas in this setting"
            );
        } else if was_matched && !is_matched {
            info!("synchronous_standby_names no longer matches the router");
        }
        Ok(is_matched)
    }

    /// Reports the router's progress to PostgreSQL. It first reads `synchronous_standby_names`, so that it
    /// never confirms a commit based on an outdated value of that setting.
    pub(super) async fn confirm(
        &mut self,
        log: &mut Connection,
        received: Lsn,
        Progress { applied, finished }: Progress,
    ) -> io::Result<Confirmed> {
        if !self.is_matched().await? && finished > self.confirmed {
            log.confirm(received.0, finished.0, applied.0).await?;
            self.confirmed = finished;
            self.began = clock::now();
        }
        // Report no flushed or applied position. PostgreSQL would remember it, and `synchronous_standby_names`
        // may change before the next update.
        log.confirm(received.0, INVALID, INVALID).await?;
        let wait = if finished >= received {
            ADVANCE_IDLE
        } else {
            ADVANCE_BUSY
        };
        Ok(if finished > self.confirmed && self.began.elapsed() >= wait {
            Confirmed::MustReleaseSlot
        } else {
            Confirmed::KeepReading
        })
    }

    /// Advances the slot after the replication connection was closed.
    pub(super) async fn advance_slot(&mut self, Lsn(finished): Lsn) -> io::Result<()> {
        let slot = self.slot;
        let to = format!("{:X}/{:X}", finished >> 32, finished & 0xFFFF_FFFF);
        let query = format!(
            "SELECT pg_replication_slot_advance(slot_name, '{to}') FROM pg_replication_slots \
             WHERE slot_name = '{slot}' AND confirmed_flush_lsn < '{to}'"
        );
        for _ in 0..RELEASE_TRIES {
            match self.queries.slow_query(&query).await {
                Err(error) if code(&error) == Some("55006") => sleep(RELEASE_TICK).await,
                Err(error) if code(&error) == Some("42883") => {
                    return Err(io::Error::other(
                        "PostgreSQL 10 cannot advance the slot while synchronous_standby_names matches the router: \
                         list only your replicas in this setting",
                    ));
                }
                result => return result.map(drop),
            }
        }
        // Another router has taken the replication slot, so leave it. That router repeats the last deletes
        // and advances the slot itself.
        Ok(())
    }
}

/// Whether a value of `synchronous_standby_names` contains `*` or the router's name.
fn matches_router(setting: &str) -> bool {
    setting
        .split(|letter: char| letter.is_whitespace() || "(),\"".contains(letter))
        .any(|name| name == "*" || name.eq_ignore_ascii_case(APPLICATION))
}

#[cfg(test)]
mod tests {
    use super::matches_router;

    #[test]
    fn a_star_or_the_routers_name_matches_the_router() {
        for setting in [
            "*",
            "ANY 1 (*)",
            "2(a,*)",
            "\"*\"",
            "FIRST 1 (a, \"Hearth-Router\")",
        ] {
            assert!(matches_router(setting), "{setting}");
        }
        for setting in ["", "a, b", "ANY 1 (hearth, \"hearth-router2\")"] {
            assert!(!matches_router(setting), "{setting}");
        }
    }
}
