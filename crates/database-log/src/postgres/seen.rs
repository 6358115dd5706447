//! Remembers which server the router read last, and where its log ended. After a failover, this shows whether
//! changes are missing.

use std::io;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::connection::Connection;
use crate::lsn::Lsn;

/// The file in the state folder that identifies the PostgreSQL server that was last followed.
pub(super) const FILE: &str = "database-server.json";

/// A database server, as `IDENTIFY_SYSTEM` names it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Seen {
    /// The system identifier, which a primary and its replicas share.
    system: String,
    /// PostgreSQL's timeline ID. A replica that is promoted to primary begins a new timeline.
    timeline: u32,
    /// The last known end of the server's log.
    end: Lsn,
}

/// Whether the database failed over between two connections, and whether that lost changes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    Nothing,
    /// A replica was promoted, and it has all changes of the former primary.
    Complete,
    /// The promoted replica lacks the last changes of the former primary. Clients may have cached values that
    /// no longer exist.
    Incomplete,
}

impl Seen {
    /// Identifies a server with `IDENTIFY_SYSTEM`.
    pub(super) async fn read(log: &mut Connection) -> io::Result<Self> {
        let rows = log.query("IDENTIFY_SYSTEM").await?;
        let parsed = match rows.first().map(Vec::as_slice) {
            Some([Some(system), Some(timeline), Some(end), ..]) => {
                timeline.parse().ok().zip(Lsn::parse(end)).map(|(timeline, end)| {
                    let system = system.clone();
                    Self {
                        system,
                        timeline,
                        end,
                    }
                })
            }
            _ => None,
        };
        parsed.ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Compares the earlier server `self` with the current one, to detect a failover and lost changes.
    pub(super) async fn until(&self, now: &Self, log: &mut Connection) -> io::Result<Change> {
        if self.system != now.system || self.timeline >= now.timeline {
            return Ok(Change::Nothing);
        }
        let query = format!("TIMELINE_HISTORY {}", now.timeline);
        let rows = log.query(&query).await?;
        let history = rows.first().and_then(|row| row.get(1)?.as_deref());
        Ok(match history.and_then(|history| end_of(self.timeline, history)) {
            Some(end) if self.end <= end => Change::Complete,
            _ => Change::Incomplete,
        })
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
    use super::{Lsn, end_of};

    #[test]
    fn a_history_says_where_a_timeline_ended() {
        let history = "1\t0/3000148\tno recovery target specified\n\n2\t0/5000000\tbefore 2026-01-31\n";
        assert_eq!(end_of(1, history), Some(Lsn(0x300_0148)));
        assert_eq!(end_of(2, history), Some(Lsn(0x500_0000)));
        assert_eq!(end_of(3, history), None);
    }
}
