//! Follows the binary log of MySQL or MariaDB, as a replica does.
//!
//! Each router reads the log itself and saves its position in the state directory. Deleting a key twice does no
//! harm. After a failover, the router resumes after the last GTID that it knows.

mod catalog;
mod columns;
mod connection;
mod galera;
mod prepared;
mod queries;
mod reader;
mod replica;
mod start;
mod unread;
mod visible;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use servers::tls::Tls;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::info;

use super::choice::{self, Chosen, Identify, Identity};
use super::error::FollowError;
use super::log::Role;
use super::retries::Retries;
use super::saved;
use super::sink::ChangeSink;
use super::track::tracker;
use super::url::{DatabaseUrl, Host};
use catalog::Catalog;
use connection::{Connection, Flavor, Start, code};
use queries::Queries;
use reader::{End, Reader, Session};
use replica::Replica;
use start::{Saved, Server, WentBack, backlog};
use unread::Unread;

/// The heartbeat interval of an idle server.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// How often the end of the log is queried, and after how many of these queries the size of the unread log.
const END_CHECK: Duration = Duration::from_millis(500);
const END_CHECKS_PER_BACKLOG: usize = 20;
/// The longest wait for the first answer on a new connection.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(10);
/// The file in the state directory that holds the saved binlog position.
const POSITION_FILE: &str = "database-position.json";
/// MySQL's error code when it cannot send the log from the requested position, because it was purged or never
/// existed there.
const LOG_MISSING: u16 = 1236;

pub struct Follower {
    database: Arc<dyn ChangeSink>,
    url: DatabaseUrl,
    tls: Tls,
    state: Option<saved::Folder>,
    /// The position to resume from, if known.
    from: Option<Saved>,
    /// Why the database cannot send its log from the position `from`.
    lost: Option<String>,
}

impl Follower {
    pub fn new(
        database: Arc<dyn ChangeSink>,
        url: DatabaseUrl,
        tls: Tls,
        state: Option<saved::Folder>,
    ) -> Self {
        let from = state.as_ref().and_then(|state| saved::read(state, POSITION_FILE));
        Self {
            database,
            url,
            tls,
            state,
            from,
            lost: None,
        }
    }

    /// Follows MySQL's binlog until the runtime shuts down, and reconnects after errors.
    pub async fn run(mut self) {
        let mut retries = Retries::default();
        self.database.status().set_role(Role::Disconnected);
        loop {
            let Err(error) = self.follow().await else { return };
            if code(&error) == Some(LOG_MISSING)
                && let Some(from) = &self.from
            {
                let place = format!("{}:{}", from.file, from.position);
                self.lost = Some(format!(
                    "the database cannot send its log from {place} on: {error}"
                ));
            }
            if error.get_ref().is_some_and(|inner| inner.is::<WentBack>()) {
                self.lost = Some(error.to_string());
            }
            retries.wait(&*self.database, &self.url, explained(&error)).await;
        }
    }

    async fn connect(&self, chosen: &Chosen) -> io::Result<Connection> {
        let mut connection = Connection::open(&self.url, &chosen.host, &self.tls).await?;
        chosen.verify(&timeout(IDENTIFY_TIMEOUT, replica::identify(&mut connection)).await??)?;
        Ok(connection)
    }

    async fn follow(&mut self) -> io::Result<()> {
        let chosen = choice::choose(&self.url, self).await?;
        let queries = Queries::new(self.connect(&chosen).await?).await?;
        check(&queries).await?;
        let server = Server::read(&queries).await?;
        let replica = Replica::new(&server, &queries).await?;
        let first_end = server.end(&queries).await?;
        let (from, start) = self.begin(&server, &first_end, &queries).await?;
        self.from = Some(from.clone());
        let mut log = self.connect(&chosen).await?;
        let heartbeat = HEARTBEAT.as_nanos();
        for setting in [
            "SET @master_binlog_checksum = @@global.binlog_checksum, @source_binlog_checksum = @@global.binlog_checksum, @mariadb_slave_capability = 4".to_owned(),
            format!("SET @master_heartbeat_period = {heartbeat}, @source_heartbeat_period = {heartbeat}"),
        ] {
            log.query(&setting).await?;
        }
        // Use a random server ID, because two replicas with the same ID disconnect each other.
        let number = rand::random::<u32>() | 1 << 31;
        log.follow(number, server.flavor, &start).await?;
        self.database.status().begin_log();
        self.database
            .status()
            .replica_lags(replica.lag(&queries, false).await?);
        self.database.status().set_role(Role::Reader);
        info!(database = %self.url.shown(), server = server.name, %start, "reading the log of the database");

        let (tracker, tracked) = tracker::<End>();
        let session = Session {
            database: Arc::clone(&self.database),
            server,
            queries,
            catalog: Catalog::default(),
            unread: Unread::default(),
            visible_end: AtomicU64::new(u64::MAX),
            has_own_writes: AtomicBool::new(false),
        };
        let Session {
            server,
            queries,
            catalog,
            unread,
            ..
        } = &session;
        let database = &*self.database;
        let reader = Reader::new(&session, log, (&from, &start), first_end.offset());
        // MySQL's set can hold transactions that are not in its files, such as those of a restored backup.
        let mut first_end = if server.flavor == Flavor::MySql {
            Some(first_end)
        } else {
            None
        };
        let finished = watch::Sender::new(from);
        let applied = |end: End| {
            if let Some(positions) = database.positions() {
                end.positions().for_each(|position| positions.apply(position));
            }
        };
        let follow_finished = |end: End| {
            if let Some(positions) = database.positions() {
                end.positions().for_each(|position| positions.finish(position));
            }
            finished.send_modify(|saved| {
                saved.server.clone_from(&server.name);
                end.advance(saved);
                if let Some(reached) = first_end.take_if(|first| first.offset() <= saved.offset()) {
                    saved.gtids.add_all(&reached.gtids);
                }
            });
        };
        let state = self.state.clone();
        let ended = tokio::select! {
            ended = reader.run(&tracker) => ended,
            ended = tracked.run(database, applied, follow_finished) => ended,
            ended = watch_end(&session, &replica, &finished) => ended,
            ended = choice::keep_checking(&self.url, self, &chosen, database.status()) => ended,
            ended = catalog.keep_checking(database, server, queries) => ended,
            ended = unread.keep_deleting(database) => ended,
            ended = saved::keep_saving(state, POSITION_FILE, finished.subscribe()) => ended,
        };
        self.from = Some(finished.borrow().clone());
        ended
    }

    /// Chooses the binlog position to start from. If that part of the log is missing, handles it as missed
    /// changes.
    async fn begin(&mut self, server: &Server, end: &Saved, queries: &Queries) -> io::Result<(Saved, Start)> {
        let found = match (&self.from, self.lost.take()) {
            (None, _) => None,
            (Some(_), Some(why)) => Some(Err(why)),
            (Some(from), None) => Some(server.continues(from, end, queries).await?),
        };
        let positions = self.database.positions();
        match found {
            Some(Ok((from, start))) => {
                positions.inspect(|positions| positions.go_on(&from.gtids));
                return Ok((from, start));
            }
            Some(Err(why)) => {
                positions.inspect(|positions| positions.begin_anew());
                self.database.missed_changes(None, &why).await;
            }
            None => info!(database = %self.url.shown(), "the router applies all changes from now on"),
        }
        let start = Start::At {
            file: end.file.clone(),
            position: end.position,
        };
        Ok((end.clone(), start))
    }
}

#[async_trait]
impl Identify for Follower {
    async fn identify(&self, host: &Host) -> io::Result<Identity> {
        let mut connection = Connection::open(&self.url, host, &self.tls).await?;
        let identity = replica::identify(&mut connection).await;
        connection.close().await;
        identity
    }
}

/// Checks that the binary log is on and in row format.
async fn check(queries: &Queries) -> io::Result<()> {
    let rows = queries
        .texts("SELECT @@global.log_bin, @@global.binlog_format")
        .await?;
    let why = match rows.first() {
        None => return Err(io::ErrorKind::InvalidData.into()),
        Some([log, _]) if log != "1" => {
            "the binary log is off: add log_bin to the configuration of the database and restart it"
        }
        Some([_, format]) if format != "ROW" => {
            "the binary log contains statements instead of rows: set binlog_format = ROW in the database, and let applications connect again"
        }
        Some(_) => return Ok(()),
    };
    Err(io::Error::other(why))
}

/// Publishes where the visible log ends, how much of it is not finished, and how far the server is behind its
/// primary. Returns when a query fails, or the log goes back.
async fn watch_end(session: &Session, replica: &Replica, finished: &watch::Sender<Saved>) -> io::Result<()> {
    let status = session.database.status();
    let server = &session.server;
    let queries = &session.queries;
    loop {
        if let Some(files) = queries.log_files().await? {
            status.backlog_bytes.set(backlog(&files, &finished.borrow()));
        }
        for _ in 0..END_CHECKS_PER_BACKLOG {
            let has_own_writes = session.has_own_writes.load(Ordering::Relaxed);
            status.replica_lags(replica.lag(queries, has_own_writes).await?);
            let end = server.end(queries).await?;
            if (finished.borrow().seen.as_ref()).is_some_and(|seen| end.offset() < seen.end) {
                return Err(io::Error::other(WentBack));
            }
            finished.send_if_modified(|saved| std::mem::replace(&mut saved.seen, end.seen) != saved.seen);
            // Missed changes reset the positions, and clients may name transactions from before the router's start.
            if let Some(positions) = session.database.positions() {
                positions.finish_all(&finished.borrow().gtids);
            }
            let end = server.committed_offset(queries).await?;
            status.log_ends_at(end.min(session.visible_end.load(Ordering::Relaxed)));
            sleep(END_CHECK).await;
        }
    }
}

/// Classifies an error, and adds advice for the operator.
fn explained(error: &io::Error) -> FollowError {
    let advice = match code(error) {
        Some(1045) => ". Check the user and the password in the URL",
        Some(1227) => ". Run: GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO the user in the URL",
        _ => "",
    };
    let text = format!("{error}{advice}");
    match code(error) {
        // These MySQL error codes mean: no access to the database, wrong login, unknown database, missing
        // privilege.
        Some(1044 | 1045 | 1049 | 1227) => FollowError::Refused(text),
        _ => FollowError::Interrupted(text),
    }
}
