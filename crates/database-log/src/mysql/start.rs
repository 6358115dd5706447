//! Where to begin in the binary log. After a failover, the numbers of transactions say where the new server has what comes next.

use std::io;

use changes::binlog::Gtids;
use serde::{Deserialize, Serialize};

use super::connection::{Connection, Flavor, Start, code};

/// Where the router goes on after a restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Saved {
    /// The database server. Another one has another log.
    pub server: String,
    pub file: String,
    pub position: u32,
    /// The last transactions up to there. Empty if the server does not number them.
    #[serde(default)]
    pub gtids: Gtids,
}

/// A database server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Server {
    /// A name that other servers do not have.
    pub name: String,
    pub flavor: Flavor,
}

/// The only text that a query returns.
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

    /// The end of its log.
    pub(super) async fn end(&self, queries: &mut Connection) -> io::Result<Saved> {
        // The numbers first: they may be older than the position, but not newer.
        let gtids = match self.flavor {
            Flavor::MySql => "SELECT @@global.gtid_executed",
            Flavor::MariaDb => "SELECT @@global.gtid_binlog_pos",
        };
        let gtids = one(queries, gtids).await?;
        let rows = match queries.query("SHOW MASTER STATUS").await {
            // Its name since MySQL 8.4.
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

    /// Where the log of this server continues what the router has read. An error says why changes are missing.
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
        // MariaDB compares them itself.
        if self.flavor == Flavor::MySql {
            let query = format!("SELECT GTID_SUBSET('{}', @@global.gtid_executed)", from.gtids);
            if one(queries, &query).await? != "1" {
                return Ok(Err(format!("{servers}, and lacks its last changes")));
            }
        }
        Ok(Ok(Start::After(from.gtids.clone())))
    }
}

/// The size of the log behind a position. `files`: the names and sizes of all files, in order.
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
