//! Finds out who a server is, and how far it is behind its primary.

use std::io;
use std::time::Duration;

use super::connection::{Connection, Flavor, code};
use super::galera::{self, Member};
use super::queries::Queries;
use super::start::Server;
use crate::choice::Identity;

/// MySQL's error code for a missing privilege.
const DENIED: u16 = 1227;

fn is_on(value: &str) -> bool {
    !matches!(value, "0" | "OFF")
}

pub(super) async fn identify(connection: &mut Connection) -> io::Result<Identity> {
    const QUERY: &str = "SHOW GLOBAL VARIABLES WHERE variable_name IN \
        ('hostname', 'port', 'socket', 'server_id', 'server_uuid', 'read_only', 'innodb_read_only')";
    galera::expect_working(connection).await?;
    let mut parts = Vec::new();
    let mut is_read_only = false;
    for row in connection.query(QUERY).await? {
        match &row[..] {
            [Some(name), Some(value)] if name.ends_with("read_only") => is_read_only |= is_on(value),
            row => parts.push(format!("{row:?}")),
        }
    }
    parts.sort_unstable();
    Ok(Identity {
        name: parts.concat(),
        is_standby: is_read_only,
        is_read_only,
    })
}

/// What a server says about its sources.
#[derive(Debug, PartialEq, Eq)]
enum Sources {
    /// It has none.
    None,
    /// It receives and applies the changes of all. The slowest is this far behind.
    Behind(Duration),
    Stopped,
    /// The router's user may not ask.
    Hidden,
}

#[derive(Debug)]
struct State {
    sources: Sources,
    is_read_only: bool,
    /// Whether the server logs the changes that it replicates.
    logs_replicated: bool,
    /// Whether the server's own clients have changed the last rows in its log.
    has_own_writes: bool,
}

impl State {
    fn lag(&self) -> Result<Duration, &'static str> {
        // A promoted replica often keeps the settings of its former source.
        let is_promoted = !self.is_read_only && self.has_own_writes;
        match self.sources {
            Sources::None if self.is_read_only => Err(
                "the server is read-only and replicates no other, so another one may have taken over: let the URL lead to the primary",
            ),
            Sources::None => Ok(Duration::ZERO),
            Sources::Behind(_) if !self.logs_replicated => Err(
                "the server is a replica that does not log what it replicates: turn log_slave_updates on, or let the URL lead to the primary",
            ),
            Sources::Behind(lag) => Ok(lag),
            Sources::Stopped | Sources::Hidden if is_promoted => Ok(Duration::ZERO),
            Sources::Stopped => Err(
                "the server is a replica whose replication is not running: start it. If the server is the primary now, run RESET REPLICA ALL",
            ),
            Sources::Hidden => Err(
                "the server is read-only or a replica, and does not show its delay: let the URL lead to the primary, or run GRANT SLAVE MONITOR ON *.* TO the user in the URL",
            ),
        }
    }
}

/// Asks a server how far it is behind its primary.
pub(super) struct Replica {
    query: &'static str,
    logs_replicated: bool,
    is_galera: bool,
}

impl Replica {
    pub(super) async fn new(server: &Server, queries: &Queries) -> io::Result<Self> {
        const LOGS: &str =
            "SHOW GLOBAL VARIABLES WHERE variable_name IN ('log_slave_updates', 'log_replica_updates')";
        let query = match server.flavor {
            Flavor::MariaDb => "SHOW ALL SLAVES STATUS",
            // MySQL knows the new words since 8.0.22, and only these since 8.4.
            Flavor::MySql => match queries.rows("SHOW REPLICA STATUS").await {
                Err(error) if code(&error).is_some() => "SHOW SLAVE STATUS",
                rows => rows.map(|_| "SHOW REPLICA STATUS")?,
            },
        };
        let logs_replicated = queries.texts(LOGS).await?.iter().all(|[_, value]| is_on(value));
        Ok(Self {
            query,
            logs_replicated,
            is_galera: server.is_galera(),
        })
    }

    /// The inner error says why the delay is unknown.
    pub(super) async fn lag(
        &self,
        queries: &Queries,
        has_own_writes: bool,
    ) -> io::Result<Result<Duration, &'static str>> {
        if self.is_galera
            && let Some(why) = Member::read(queries).await?.why_behind(self.logs_replicated)
        {
            return Ok(Err(why));
        }
        let is_read_only = is_on(&queries.one("SELECT @@global.read_only").await?);
        let sources = match queries.rows_with_names(self.query).await {
            Ok((names, rows)) => sources(&names, &rows),
            Err(error) if code(&error) == Some(DENIED) => {
                let running = queries.texts("SHOW GLOBAL STATUS LIKE 'Slaves_running'").await?;
                match is_read_only || running.iter().any(|[_, count]| count != "0") {
                    true => Sources::Hidden,
                    false => Sources::None,
                }
            }
            Err(error) => return Err(error),
        };
        // A read-only member gets its changes from the cluster.
        if self.is_galera && sources == Sources::None {
            return Ok(Ok(Duration::ZERO));
        }
        let state = State {
            sources,
            is_read_only,
            logs_replicated: self.logs_replicated,
            has_own_writes,
        };
        Ok(state.lag())
    }
}

/// Reads the result of `SHOW REPLICA STATUS`, which has a row for each source.
fn sources(names: &[String], rows: &[Vec<Option<String>>]) -> Sources {
    let lag = |row: &Vec<Option<String>>| {
        let value = |is_wanted: fn(&str) -> bool| {
            row.get(names.iter().position(|name| is_wanted(name))?)?
                .as_deref()
        };
        value(|name| name.ends_with("_IO_Running")).filter(|running| *running == "Yes")?;
        value(|name| name.starts_with("Seconds_Behind_"))?
            .parse::<u32>()
            .ok()
    };
    match rows
        .iter()
        .map(lag)
        .collect::<Option<Vec<u32>>>()
        .map(|lags| lags.into_iter().max())
    {
        None => Sources::Stopped,
        Some(None) => Sources::None,
        Some(Some(seconds)) => Sources::Behind(Duration::from_secs(seconds.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::{State, sources};

    #[test]
    fn the_delay_is_known_only_on_a_primary_and_on_a_running_replica() {
        let names = ["Replica_IO_Running", "Seconds_Behind_Source"].map(str::to_owned);
        let running = ("Yes", Some("7"));
        let cut_off = ("Connecting", Some("0"));
        let stopped = ("Yes", None);
        for (rows, traits, expected) in [
            (&[][..], "", Some(0)),
            (&[], "read-only", None),
            (&[running, ("Yes", Some("2"))], "read-only", Some(7)),
            (&[running], "silent", None),
            (&[running, cut_off], "read-only", None),
            (&[stopped], "", None),
            (&[stopped], "written", Some(0)),
            (&[stopped], "written read-only", None),
        ] {
            let row = |(io, lag): &(&str, Option<&str>)| vec![Some((*io).to_owned()), lag.map(str::to_owned)];
            let state = State {
                sources: sources(&names, &rows.iter().map(row).collect::<Vec<_>>()),
                is_read_only: traits.contains("read-only"),
                logs_replicated: !traits.contains("silent"),
                has_own_writes: traits.contains("written"),
            };
            assert_eq!(state.lag().ok().map(|lag| lag.as_secs()), expected, "{state:?}");
        }
    }
}
