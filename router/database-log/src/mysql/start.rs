//! Finds the end of the binary log, and where to start in it. After a failover, GTIDs locate the position on
//! the new server.

use std::io;

use changes::binlog::{Gtid, Gtids};
use serde::{Deserialize, Serialize};

use super::connection::{Flavor, Start, code};
use super::galera::Member;
use super::prepared::Prepared;
use super::queries::Queries;
use crate::positions::Position;

const SYNTAX_ERROR: u16 = 1064;
/// The beginning of the name of a Galera member.
const GALERA: &str = "Galera member ";

/// The log position at which the router resumes after a restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Saved {
    /// The name of the database server. A file position is valid only on that server.
    pub server: String,
    pub file: String,
    pub position: u32,
    /// The GTIDs up to this position. Empty if the server does not use GTIDs.
    #[serde(default)]
    pub gtids: Gtids,
    /// The XA transactions that are prepared before this position, and end after it.
    #[serde(default)]
    pub prepared: Prepared,
    /// When the server created `file`, in seconds of Unix time. A restored server uses the same names again.
    #[serde(default)]
    pub created: Option<u32>,
    /// `None` in format 1, whose `gtids` also claim the gaps between MySQL's numbers.
    #[serde(default)]
    pub seen: Option<Seen>,
}

impl Saved {
    pub(super) fn offset(&self) -> u64 {
        offset(&self.file, self.position.into())
    }
}

/// What the server had logged when the router last asked. Clients may have cached all of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Seen {
    /// The end of the log, as an [`offset`].
    pub end: u64,
    pub gtids: Gtids,
}

/// The server has lost a part of its log that the router had seen.
#[derive(Debug, thiserror::Error)]
#[error("the log of the database has gone back, as it does after a restore")]
pub(super) struct WentBack;

/// The identity and flavor of a MySQL or MariaDB server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Server {
    /// A name that identifies this database server uniquely.
    pub name: String,
    /// Its `server_id`.
    pub id: u32,
    pub flavor: Flavor,
    /// The query for the end of the log. MySQL 8.4 has renamed it.
    status_query: &'static str,
}

/// How far the server has written its log, and for which databases.
#[derive(Debug, Default)]
pub(super) struct Written {
    file: String,
    position: u64,
    /// The settings `binlog_do_db` and `binlog_ignore_db`, as lists with commas.
    pub only: String,
    pub ignored: String,
}

impl Written {
    pub(super) fn offset(&self) -> u64 {
        offset(&self.file, self.position)
    }

    /// Whether the server logs the rows of this database.
    pub(super) fn includes(&self, schema: &str) -> bool {
        let is_in = |list: &str| list.split(',').any(|name| name.eq_ignore_ascii_case(schema));
        if self.only.is_empty() {
            !is_in(&self.ignored)
        } else {
            is_in(&self.only)
        }
    }
}

/// A position in a file as one number, which grows through all files of the log.
pub(super) fn offset(file: &str, position: u64) -> u64 {
    match Position::in_file(file, position.min(u32::MAX.into())) {
        Some(Position::Offset(offset)) => offset,
        _ => 0,
    }
}

impl Server {
    pub(super) async fn read(queries: &Queries) -> io::Result<Self> {
        let (flavor, name) = match queries.one("SELECT version()").await?.contains("MariaDB") {
            true => (Flavor::MariaDb, "SELECT concat(@@hostname, '/', @@server_id)"),
            false => (Flavor::MySql, "SELECT @@server_uuid"),
        };
        let name = match Member::find(queries).await? {
            Some(member) => format!("{GALERA}{}", member.run()),
            None => queries.one(name).await?,
        };
        let id = queries
            .one("SELECT @@server_id")
            .await?
            .parse()
            .map_err(io::Error::other)?;
        let status_query = match queries.rows("SHOW MASTER STATUS").await {
            Err(error) if code(&error) == Some(SYNTAX_ERROR) => "SHOW BINARY LOG STATUS",
            rows => rows.map(|_| "SHOW MASTER STATUS")?,
        };
        Ok(Self {
            name,
            id,
            flavor,
            status_query,
        })
    }

    pub(super) fn is_galera(&self) -> bool {
        self.name.starts_with(GALERA)
    }

    pub(super) async fn written(&self, queries: &Queries) -> io::Result<Written> {
        let Some([file, position, only, ignored]) = queries.texts(self.status_query).await?.pop() else {
            return Err(io::Error::other(
                "the binary log is off: add log_bin to the configuration of the database",
            ));
        };
        let position = position.parse().map_err(|_number| io::ErrorKind::InvalidData)?;
        Ok(Written {
            file,
            position,
            only,
            ignored,
        })
    }

    /// The offset up to which the transactions in the log are committed. MySQL shows only how far it has written.
    pub(super) async fn committed_offset(&self, queries: &Queries) -> io::Result<u64> {
        if self.flavor == Flavor::MariaDb
            && let [[_, file], [_, position]] =
                &queries.texts("SHOW STATUS LIKE 'Binlog_snapshot_%'").await?[..]
            && let Ok(position) = position.parse()
        {
            return Ok(offset(file, position));
        }
        Ok(self.written(queries).await?.offset())
    }

    /// The current end of the server's log.
    pub(super) async fn end(&self, queries: &Queries) -> io::Result<Saved> {
        // Read the GTIDs before the file position. To resume safely, they may be older than the position, but
        // must not be newer.
        let gtids = match self.flavor {
            Flavor::MySql => "SELECT @@global.gtid_executed",
            Flavor::MariaDb => "SELECT @@global.gtid_binlog_pos",
        };
        let gtids = Gtids::parse(&queries.one(gtids).await?).unwrap_or_default();
        let Written { file, position, .. } = self.written(queries).await?;
        Ok(Saved {
            server: self.name.clone(),
            seen: Some(Seen {
                end: offset(&file, position),
                gtids: gtids.clone(),
            }),
            file,
            // A file exceeds 4 GiB only by its last transaction.
            position: u32::try_from(position).unwrap_or(u32::MAX),
            gtids,
            prepared: Prepared::default(),
            created: None,
        })
    }

    /// Whether the file positions of `from` are meant for this server.
    fn has_files_of(&self, from: &Saved) -> bool {
        // MariaDB with the same ID on another host is the same disk or a copy of it. A copy uses the same GTIDs for
        // other transactions, so only its files show whether it lacks some.
        let id = from.server.rsplit_once('/').and_then(|(_, id)| id.parse().ok());
        from.server == self.name || from.created.is_some() && id == Some(self.id)
    }

    /// Whether the server has executed all these transactions. `end` is the end of its log.
    async fn has_all(&self, gtids: &Gtids, end: &Saved, queries: &Queries) -> io::Result<bool> {
        if self.flavor == Flavor::MySql {
            return Ok(end.gtids.contains_all(gtids));
        }
        // The state has the last transaction of each server in each domain.
        let state = "SELECT concat(@@global.gtid_binlog_state, ',', @@global.gtid_slave_pos)";
        let state: Vec<Gtid> = queries
            .one(state)
            .await?
            .split(',')
            .filter_map(Gtid::parse)
            .collect();
        let is_after = |last: &Gtid, gtid: Gtid| {
            (last.source, last.server) == (gtid.source, gtid.server) && last.number >= gtid.number
        };
        Ok(gtids
            .iter()
            .all(|gtid| state.iter().any(|last| is_after(last, gtid))))
    }

    /// Where to resume this server's log after `from`. `end` is the end of the log. The inner error says why changes
    /// are missing.
    pub(super) async fn continues(
        &self,
        from: &Saved,
        end: &Saved,
        queries: &Queries,
    ) -> io::Result<Result<(Saved, Start), String>> {
        // Each member may number the transactions in its own way. After a restart, a member may have got them as a copy
        // of the data, which is not in its log.
        if from.server != self.name && (self.is_galera() || from.server.starts_with(GALERA)) {
            return Ok(Err(format!(
                "{} has taken over from {}, and their logs cannot be compared",
                self.name, from.server
            )));
        }
        let seen = from.seen.clone().unwrap_or_default();
        let has_seen = self.has_all(&seen.gtids, end, queries).await?;
        let mut next = Saved {
            seen: end.seen.clone(),
            ..from.clone()
        };
        if self.has_files_of(from) {
            let files = queries.log_files().await?.unwrap_or_default();
            if !has_seen || end.offset() < seen.end || is_cut_before(&files, seen.end) {
                return Ok(Err(WentBack.to_string()));
            }
            // The reader takes the true set from the server when it has reached `end`.
            if from.seen.is_none() && self.flavor == Flavor::MySql {
                next.gtids = Gtids::default();
            }
            let file = from.file.clone();
            let position = from.position;
            return Ok(Ok((next, Start::At { file, position })));
        }
        let servers = format!("{} has taken over from {}", self.name, from.server);
        if from.gtids.is_empty() {
            return Ok(Err(format!("{servers}, and its transactions have no numbers")));
        }
        // MariaDB checks the transactions that were read when replication starts.
        if !has_seen || self.flavor == Flavor::MySql && !end.gtids.contains_all(&from.gtids) {
            return Ok(Err(format!("{servers}, and lacks its last changes")));
        }
        Ok(Ok((next, Start::After(from.gtids.clone()))))
    }
}

/// Whether the file that once reached the offset `end` is shorter now.
fn is_cut_before(files: &[Vec<Option<String>>], end: u64) -> bool {
    files.iter().any(|row| match &row[..] {
        [Some(name), Some(size), ..] => size
            .parse()
            .is_ok_and(|size| offset(name, size) < end && end <= offset(name, u64::MAX)),
        _ => false,
    })
}

/// Bytes of log after the position `at`. `files` has the names and sizes of all log files, in order.
pub(super) fn backlog(files: &[Vec<Option<String>>], at: &Saved) -> u64 {
    let size = |row: &Vec<Option<String>>| row.get(1)?.as_deref()?.parse::<u64>().ok();
    let is_current = |row: &Vec<Option<String>>| row.first().and_then(Option::as_ref) == Some(&at.file);
    let rest = files.iter().skip_while(|row| !is_current(row));
    let bytes: u64 = rest.filter_map(size).sum();
    bytes.saturating_sub(u64::from(at.position))
}

#[cfg(test)]
mod tests {
    use changes::binlog::Gtids;

    use super::{Prepared, Saved, backlog, is_cut_before, offset};

    fn saved(file: &str) -> Saved {
        Saved {
            server: String::new(),
            file: file.to_owned(),
            position: 40,
            gtids: Gtids::default(),
            prepared: Prepared::default(),
            created: None,
            seen: None,
        }
    }

    #[test]
    fn the_backlog_begins_at_the_position() {
        let files = [["log.1", "100"], ["log.2", "200"], ["log.3", "300"]];
        let files = files.map(|row| row.map(|text| Some(text.to_owned())).to_vec());
        for (file, bytes) in [("log.1", 560), ("log.3", 260), ("log.4", 0)] {
            assert_eq!(backlog(&files, &saved(file)), bytes, "{file}");
        }
    }

    #[test]
    fn a_file_that_has_become_shorter_is_noticed() {
        let files = [["log.2", "200"], ["log.3", "300"]];
        let files = files.map(|row| row.map(|text| Some(text.to_owned())).to_vec());
        for (file, end, is_cut) in [("log.1", 900, false), ("log.2", 200, false), ("log.2", 201, true)] {
            assert_eq!(is_cut_before(&files, offset(file, end)), is_cut, "{file}:{end}");
        }
    }

    #[test]
    fn the_stored_positions_of_each_format_are_read() {
        let read = |format: u8| {
            let path = format!("../../tests/stored/database-{format}/database-position.json");
            serde_json::from_slice::<Saved>(&std::fs::read(path).expect("a file")).expect("valid")
        };
        for (saved, numbers, has_history) in [(read(1), ":1-1000001", false), (read(2), ":1-2:1000001", true)]
        {
            assert!(
                saved.file.starts_with("binlog.") && saved.position > 4,
                "{saved:?}"
            );
            assert!(saved.gtids.to_string().contains(numbers), "{saved:?}");
            assert_eq!([saved.created.is_some(), saved.seen.is_some()], [has_history; 2]);
        }
    }

    #[test]
    fn a_position_without_numbers_is_read() {
        let old = r#"{"server": "", "file": "log.1", "position": 40}"#;
        let found: Saved = serde_json::from_str(old).expect("valid");
        assert_eq!(found, saved("log.1"));
    }
}
