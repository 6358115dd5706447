//! Remembers which server the router read last, and where its log ended. After a failover or a restore, this shows
//! whether changes are missing.
//!
//! A restored disk keeps its system identifier and its timeline, and soon writes other changes at the same positions.
//!
//! | the router connects | what shows that the log went back |
//! |---|---|
//! | before the log has reached its former end | the end of the log |
//! | before the server's next checkpoint | the checkpoint at which the server has started |
//! | later | the slot does not send the last commit that the router had read |

use std::io;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::connection::{Connection, code};
use crate::choice::Identity;
use crate::lsn::Lsn;

/// The file in the state directory that identifies the PostgreSQL server that was last followed.
pub(super) const FILE: &str = "database-server.json";
/// The most log that a shutdown checkpoint takes, with a page header. A reader can have seen it.
const CHECKPOINT_MAX_BYTES: u64 = 160;
/// Identifies one run of a server, whatever the session's settings are.
const STARTED: &str =
    "to_char(pg_postmaster_start_time() AT TIME ZONE INTERVAL '0', 'YYYY-MM-DD HH24:MI:SS.US')";

const FAILED_OVER: &str = "the database has failed over to a server that lacks the last changes";
const REPLACED: &str = "the URL leads to another database than before, as it does after an upgrade";
pub(super) const WENT_BACK: &str = "the log of the database has gone back, as it does after a restore";

/// The end and the time of a commit. Two histories of a database do not have both in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Commit {
    pub end: Lsn,
    pub at_us: u64,
}

/// A database server, as `IDENTIFY_SYSTEM` names it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Seen {
    /// The system identifier, which a primary and its replicas share.
    system: String,
    /// PostgreSQL's timeline ID. A replica that is promoted to primary begins a new timeline.
    timeline: u32,
    /// The last known end of the server's log.
    end: Lsn,
    /// When the server started. `None` in format 1.
    #[serde(default)]
    started: Option<String>,
    /// The last commit that the router has read.
    #[serde(default)]
    commit: Option<Commit>,
    /// Whether the server has restarted since, and has not sent that commit again.
    #[serde(default)]
    awaits_commit: bool,
}

/// What has happened to the database between two connections.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    Nothing,
    /// A replica was promoted, and it has all changes of the former primary.
    Complete,
    /// The server lacks changes, for this reason. Clients may have cached values that no longer exist.
    Incomplete(&'static str),
}

pub(super) async fn identify(connection: &mut Connection) -> io::Result<Identity> {
    let query = format!("SELECT {STARTED}, pg_is_in_recovery(), current_setting('transaction_read_only')");
    match connection.query(&query).await?.first().map(Vec::as_slice) {
        // A promotion changes the name, so that the router connects again and learns the new timeline.
        Some([Some(started), Some(is_standby), Some(read_only)]) => Ok(Identity {
            name: format!("{started} {is_standby}"),
            is_standby: is_standby == "t",
            is_read_only: read_only == "on",
        }),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

impl Seen {
    /// Identifies a server with `IDENTIFY_SYSTEM`.
    pub(super) async fn read(log: &mut Connection) -> io::Result<Self> {
        let started = Some(log.value(&format!("SELECT {STARTED}")).await?);
        let rows = log.query("IDENTIFY_SYSTEM").await?;
        let parsed = match rows.first().map(Vec::as_slice) {
            Some([Some(system), Some(timeline), Some(end), ..]) => timeline
                .parse()
                .ok()
                .zip(Lsn::parse(end))
                .map(|(timeline, end)| Self {
                    system: system.clone(),
                    timeline,
                    end,
                    started,
                    commit: None,
                    awaits_commit: false,
                }),
            _ => None,
        };
        parsed.ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Compares the earlier server `self` with the current one.
    pub(super) async fn until(&self, now: &Self, log: &mut Connection) -> io::Result<Change> {
        let history = match self.system == now.system && self.timeline < now.timeline {
            true => log.query(&format!("TIMELINE_HISTORY {}", now.timeline)).await?,
            false => Vec::new(),
        };
        let history = history.first().and_then(|row| row.get(1)?.as_deref());
        // A standby makes no checkpoint when it starts.
        let query = "SELECT checkpoint_lsn FROM pg_control_checkpoint() WHERE NOT pg_is_in_recovery()";
        let checkpoint = match log.value(query).await {
            Err(error) if code(&error).is_some() => None,
            text => Lsn::parse(&text?),
        };
        Ok(self.compare(now, history.unwrap_or_default(), checkpoint))
    }

    fn compare(&self, now: &Self, history: &str, checkpoint: Option<Lsn>) -> Change {
        let began_earlier = |checkpoint: Lsn| checkpoint.0.saturating_add(CHECKPOINT_MAX_BYTES) < self.end.0;
        if self.system != now.system {
            Change::Incomplete(REPLACED)
        } else if self.started == now.started {
            Change::Nothing
        } else if self.timeline < now.timeline {
            match end_of(self.timeline, history) {
                Some(end) if self.end <= end => Change::Complete,
                _ => Change::Incomplete(FAILED_OVER),
            }
        } else if self.timeline > now.timeline
            || self.end > now.end
            || self.started.is_some() && checkpoint.is_some_and(began_earlier)
        {
            Change::Incomplete(WENT_BACK)
        } else {
            Change::Nothing
        }
    }

    /// Takes over the last commit of a server whose log this one seems to continue.
    pub(super) fn continue_from(&mut self, before: &Self) {
        self.commit = before.commit;
        self.awaits_commit = before.awaits_commit || before.started != self.started;
    }

    pub(super) const fn awaits_commit(&self) -> bool {
        self.awaits_commit
    }

    /// Records that the slot sends only the commits after `confirmed`.
    pub(super) fn stream_from(&mut self, confirmed: Lsn) {
        self.awaits_commit &= self.commit.is_some_and(|commit| confirmed < commit.end);
    }

    /// Records that the slot has sent its log up to `end`, where a transaction may have committed. Returns `false`
    /// if it has left out the commit that the router had read last.
    pub(super) fn receive(&mut self, end: Lsn, committed_us: Option<u64>) -> bool {
        self.end = self.end.max(end);
        let commit = committed_us.map(|at_us| Commit { end, at_us });
        let awaited = if self.awaits_commit { self.commit } else { None };
        if awaited.is_some_and(|awaited| end < awaited.end) {
            return true;
        }
        let earlier = if awaited.is_none() { self.commit } else { None };
        self.commit = commit.or(earlier);
        self.awaits_commit = false;
        awaited.is_none() || awaited == commit
    }
}

/// Records a new end position of the server's log.
pub(super) fn extend(seen: &watch::Sender<Option<Seen>>, end: Lsn) {
    seen.send_modify(|seen| {
        if let Some(seen) = seen {
            seen.end = seen.end.max(end);
        }
    });
}

/// Returns the log position at which a timeline ended. Each line of PostgreSQL's history file has a timeline
/// ID, its end and a reason.
fn end_of(timeline: u32, history: &str) -> Option<Lsn> {
    history.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        let number: u32 = words.next()?.parse().ok()?;
        let end = Lsn::parse(words.next()?)?;
        (number == timeline).then_some(end)
    })
}

#[cfg(test)]
mod tests {
    use super::{Change, Lsn, Seen, end_of};

    fn seen(system: &str, timeline: u32, end: u64, started: &str) -> Seen {
        Seen {
            system: system.to_owned(),
            timeline,
            end: Lsn(end),
            started: Some(started.to_owned()),
            commit: None,
            awaits_commit: false,
        }
    }

    #[test]
    fn a_server_that_lacks_a_part_of_the_log_is_noticed() {
        let before = seen("a", 2, 0x5000, "Monday");
        for (now, checkpoint, is_missing, why) in [
            (seen("a", 2, 0x6000, "Monday"), 0x1000, false, "the same run"),
            (seen("a", 2, 0x6000, "Friday"), 0x5000, false, "a crash"),
            (seen("a", 2, 0x5000, "Friday"), 0x5000 - 120, false, "a shutdown"),
            (seen("a", 3, 0x6000, "Friday"), 0x1000, false, "a promotion"),
            (seen("a", 2, 0x4FF0, "Friday"), 0x4FA0, true, "a shorter log"),
            (
                seen("a", 2, 0x6000, "Friday"),
                0x4000,
                true,
                "a log that has grown again",
            ),
            (seen("a", 1, 0x6000, "Friday"), 0x6000, true, "the former primary"),
            (seen("b", 2, 0x6000, "Friday"), 0x6000, true, "another database"),
        ] {
            let change = before.compare(&now, "2\t0/5000\tpromoted", Some(Lsn(checkpoint)));
            assert_eq!(matches!(change, Change::Incomplete(_)), is_missing, "{why}");
        }
    }

    #[test]
    fn a_restore_right_after_a_commit_is_noticed() {
        let mut before = seen("a", 1, 0x5078, "Monday");
        before.receive(Lsn(0x5200), Some(7));
        let change = before.compare(&seen("a", 1, 0x5078, "Friday"), "", Some(Lsn(0x5000)));
        assert_ne!(change, Change::Nothing);
    }

    #[test]
    fn after_a_restart_the_slot_must_send_the_last_commit_again() {
        let mut before = seen("a", 1, 90, "Monday");
        assert!(before.receive(Lsn(50), Some(7)));
        for (confirmed, sent, is_whole) in [
            (10, &[(20, Some(1)), (50, Some(7)), (60, None)][..], true),
            (50, &[(60, Some(9))], true),
            (10, &[(20, Some(1)), (50, Some(8))], false),
            (10, &[(60, None)], false),
        ] {
            let mut now = seen("a", 1, 100, "Friday");
            now.continue_from(&before);
            now.stream_from(Lsn(confirmed));
            assert_eq!(
                sent.iter().all(|(end, at)| now.receive(Lsn(*end), *at)),
                is_whole,
                "{sent:?}"
            );
            assert!(now.receive(Lsn(70), None), "a gap is reported once");
        }
    }

    #[test]
    fn the_stored_servers_of_each_format_are_read() {
        for format in [1, 2] {
            let path = format!("../../tests/stored/database-{format}/database-server.json");
            let before: Seen = serde_json::from_slice(&std::fs::read(path).expect("a file")).expect("valid");
            assert_eq!(before.commit.is_some(), format == 2);
            let at = |end| before.compare(&seen(&before.system, 1, end, "Friday"), "", None);
            assert_eq!(at(before.end.0), Change::Nothing);
            assert_ne!(at(before.end.0 - 1), Change::Nothing);
        }
    }

    #[test]
    fn a_history_says_where_a_timeline_ended() {
        let history = "1\t0/3000148\tno recovery target specified\n\n2\t0/5000000\tbefore 2026-01-31\n";
        assert_eq!(end_of(1, history), Some(Lsn(0x300_0148)));
        assert_eq!(end_of(2, history), Some(Lsn(0x500_0000)));
        assert_eq!(end_of(3, history), None);
    }
}
