//! Chooses where to start in the binary log. After a failover, GTIDs locate the position on the new server.

use std::io;

use changes::binlog::Gtids;
use serde::{Deserialize, Serialize};

use super::connection::{Connection, Flavor, Start, code};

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
}

/// The identity and flavor of a MySQL or MariaDB server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Server {
    /// A name that identifies this database server uniquely.
    pub name: String,
    pub flavor: Flavor,
}

/// Runs a query that returns a single value.
async fn one(queries: &mut Connection, query: &str) -> io::Result<String> {
    let rows = queries.query(query).await?;
    let text = rows.into_iter().flatten().flatten().next();
    text.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

impl Server {
    pub(super) async fn read(queries: &mut Connection) -> io::Result<Self> {
        let (flavor, name) = match one(queries, "SELECT version()").await?.contains("MariaDB") {
            true => (Flavor::MariaDb, "SELECT concat(@@hostname, '/', @@server_id)"),
            false => (Flavor::MySql, "SELECT @@server_uuid"),
        };
        let name = one(queries, name).await?;
        Ok(Self { name, flavor })
    }

    /// The current end of the server's log.
    pub(super) async fn end(&self, queries: &mut Connection) -> io::Result<Saved> {
        // Read the GTIDs before the file position. To resume safely, they may be older than the position, but
        // must not be newer.
        let gtids = match self.flavor {
            Flavor::MySql => "SELECT @@global.gtid_executed",
            Flavor::MariaDb => "SELECT @@global.gtid_binlog_pos",
        };
        let gtids = one(queries, gtids).await?;
        let rows = match queries.query("SHOW MASTER STATUS").await {
            // MySQL 8.4 renamed `SHOW MASTER STATUS`, so try the new name after a syntax error.
            Err(error) if code(&error) == Some(1064) => queries.query("SHOW BINARY LOG STATUS").await?,
            rows => rows?,
        };
        match rows.first().map(Vec::as_slice) {
            Some([Some(file), Some(position), ..]) => Ok(Saved {
                server: self.name.clone(),
                file: file.clone(),
                position: position.parse().map_err(|_number| io::ErrorKind::InvalidData)?,
                gtids: Gtids::parse(&gtids).unwrap_or_default(),
            }),
            _ => Err(io::Error::other(
                "the binary log is off: add log_bin to the configuration of the database",
            )),
        }
    }

    /// Where to resume this server's log after `from`. The inner error says why changes are missing.
    pub(super) async fn continues(
        &self,
        from: &Saved,
        queries: &mut Connection,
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
            if one(queries, &query).await? != "1" {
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

    use super::{Saved, backlog};

    fn saved(file: &str) -> Saved {
        Saved {
            server: String::new(),
            file: file.to_owned(),
            position: 40,
            gtids: Gtids::default(),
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
