//! Finds the end of the binary log, and where to start in it. After a failover, GTIDs locate the position on
//! the new server.

use std::io;

use changes::binlog::Gtids;
use serde::{Deserialize, Serialize};

use super::connection::{Flavor, Start, code};
use super::prepared::Prepared;
use super::queries::Queries;
use crate::positions::Position;

const SYNTAX_ERROR: u16 = 1064;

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
}

/// The identity and flavor of a MySQL or MariaDB server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Server {
    /// A name that identifies this database server uniquely.
    pub name: String,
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
        let name = queries.one(name).await?;
        let status_query = match queries.rows("SHOW MASTER STATUS").await {
            Err(error) if code(&error) == Some(SYNTAX_ERROR) => "SHOW BINARY LOG STATUS",
            rows => rows.map(|_| "SHOW MASTER STATUS")?,
        };
        Ok(Self {
            name,
            flavor,
            status_query,
        })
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
        let gtids = queries.one(gtids).await?;
        let Written { file, position, .. } = self.written(queries).await?;
        Ok(Saved {
            server: self.name.clone(),
            file,
            position: u32::try_from(position).map_err(io::Error::other)?,
            gtids: Gtids::parse(&gtids).unwrap_or_default(),
            prepared: Prepared::default(),
        })
    }

    /// Where to resume this server's log after `from`. The inner error says why changes are missing.
    pub(super) async fn continues(
        &self,
        from: &Saved,
        queries: &Queries,
    ) -> io::Result<Result<Start, String>> {
        if from.server == self.name {
            return Ok(Ok(Start::At {
                file: from.file.clone(),
                position: from.position,
            }));
        }
        let servers = format!("{} has taken over from {}", self.name, from.server);
        if from.gtids.is_empty() {
            return Ok(Err(format!("{servers}, and its transactions have no numbers")));
        }
        // Only MySQL must be asked whether the new server has all transactions that were read. MariaDB checks
        // that itself when replication starts.
        if self.flavor == Flavor::MySql {
            let query = format!("SELECT GTID_SUBSET('{}', @@global.gtid_executed)", from.gtids);
            if queries.one(&query).await? != "1" {
                return Ok(Err(format!("{servers}, and lacks its last changes")));
            }
        }
        Ok(Ok(Start::After(from.gtids.clone())))
    }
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

    use super::{Prepared, Saved, backlog};

    fn saved(file: &str) -> Saved {
        Saved {
            server: String::new(),
            file: file.to_owned(),
            position: 40,
            gtids: Gtids::default(),
            prepared: Prepared::default(),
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
    fn a_position_without_numbers_is_read() {
        let old = r#"{"server": "", "file": "log.1", "position": 40}"#;
        let found: Saved = serde_json::from_str(old).expect("valid");
        assert_eq!(found, saved("log.1"));
    }
}
