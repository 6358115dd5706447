//! Follows the binary log of MySQL or MariaDB, as a replica does.
//!
//! Each router reads the log itself and saves its position in the state folder. Deleting a key twice does no
//! harm. After a failover, the router resumes after the last GTID that it knows.

mod connection;
mod start;
mod unread;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use changes::binlog::{Column, Decoder, Event, Gtid, Header, Rows};
use changes::{Change, Table};
use servers::clock;
use servers::tls::Tls;
use tokio::sync::watch;
use tokio::time::{Interval, MissedTickBehavior, interval, timeout_at};
use tracing::{info, warn};

use super::batch::Batch;
use super::error::FollowError;
use super::log::Role;
use super::positions::Position;
use super::retries::Retries;
use super::saved;
use super::sink::ChangeSink;
use super::track::{Tracker, tracker};
use super::url::DatabaseUrl;
use connection::{Connection, Start, code};
use start::{Saved, Server, backlog};
use unread::Unread;

/// The heartbeat interval of an idle server, and the silence after which the server counts as gone.
const HEARTBEAT: Duration = Duration::from_secs(5);
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// How often the size of the unread log is queried.
const BACKLOG_CHECK: Duration = Duration::from_secs(10);
/// The file in the state folder that holds the saved binlog position.
const POSITION_FILE: &str = "database-position.json";
/// Maximum number of tables whose column definitions are cached.
const TABLES_MAX: usize = 10_000;
/// A transaction logged less than this many microseconds ago counts as committed now.
const RECENT_US: u64 = 2_000_000;
/// MySQL's error code when it cannot send the log from the requested position, because it was purged or never
/// existed there.
const LOG_MISSING: u16 = 1236;

/// The binlog position at which a transaction ends, and its GTID.
#[derive(Debug, Clone)]
struct End {
    file: String,
    position: u32,
    gtid: Option<Gtid>,
}

/// The state of the transaction that is currently being read from the binlog.
#[derive(Debug, Default)]
struct Transaction {
    batch: Option<Arc<Batch>>,
    gtid: Option<Gtid>,
    committed_us: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Then {
    GoesOn,
    Ends,
}

pub struct Follower {
    database: Arc<dyn ChangeSink>,
    url: DatabaseUrl,
    tls: Tls,
    state: Option<saved::Folder>,
    /// The position to resume from, if known.
    from: Option<Saved>,
    columns: HashMap<Table, Vec<Column>>,
    unread: Unread,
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
            columns: HashMap::new(),
            unread: Unread::default(),
            lost: None,
        }
    }

    /// Follows MySQL's binlog until the runtime shuts down, and reconnects after errors.
    pub async fn run(mut self) {
        let mut retries = Retries::default();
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
            retries.wait(&*self.database, &self.url, explained(&error)).await;
        }
    }

    async fn follow(&mut self) -> io::Result<()> {
        let mut queries = Connection::open(&self.url, &self.tls).await?;
        self.check(&mut queries).await?;
        let server = Server::read(&mut queries).await?;
        let (from, start) = self.begin(&server, &mut queries).await?;
        self.from = Some(from.clone());
        let mut log = Connection::open(&self.url, &self.tls).await?;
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
        self.database.status().set_role(Role::Reader);
        info!(database = %self.url.shown(), %start, "reading the log of the database");

        let (tracker, tracked) = tracker::<End>();
        let finished = watch::Sender::new(from);
        let database = Arc::clone(&self.database);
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
                saved.file = end.file;
                saved.position = end.position;
                end.gtid.into_iter().for_each(|gtid| saved.gtids.add(gtid));
            });
        };
        let state = self.state.clone();
        let ended = tokio::select! {
            ended = self.read(log, queries, &tracker, finished.subscribe()) => ended,
            ended = tracked.run(&*database, applied, follow_finished) => ended,
            ended = saved::keep_saving(state, POSITION_FILE, finished.subscribe()) => ended,
        };
        self.from = Some(finished.borrow().clone());
        ended
    }

    /// Chooses the binlog position to start from. If that part of the log is missing, handles it as missed
    /// changes.
    async fn begin(&mut self, server: &Server, queries: &mut Connection) -> io::Result<(Saved, Start)> {
        let missed = match &self.from {
            None => {
                info!(database = %self.url.shown(), "the router applies all changes from now on");
                None
            }
            Some(from) => {
                let found = match self.lost.take() {
                    Some(why) => Err(why),
                    None => server.continues(from, queries).await?,
                };
                match found {
                    Ok(start) => {
                        if let Some(positions) = self.database.positions() {
                            positions.go_on(&from.gtids);
                        }
                        return Ok((from.clone(), start));
                    }
                    Err(why) => Some(why),
                }
            }
        };
        let end = server.end(queries).await?;
        if let Some(why) = missed {
            self.database.missed_changes(None, &why).await;
        }
        let start = Start::At {
            file: end.file.clone(),
            position: end.position,
        };
        Ok((end, start))
    }

    /// Checks that the binary log is on and in row format.
    async fn check(&self, queries: &mut Connection) -> io::Result<()> {
        let rows = queries
            .query("SELECT @@global.log_bin, @@global.binlog_format, @@global.binlog_row_image")
            .await?;
        let Some([log, format, image]) = rows.first().map(Vec::as_slice) else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        if log.as_deref() != Some("1") {
            return Err(io::Error::other(
                "the binary log is off: add log_bin to the configuration of the database and restart it",
            ));
        }
        if format.as_deref() != Some("ROW") {
            return Err(io::Error::other(
                "the binary log contains statements instead of rows: set binlog_format = ROW in the database, and let applications connect again",
            ));
        }
        if image.as_deref() == Some("MINIMAL") {
            warn!(
                "the binary log does not contain all old values, so some keys are not deleted: set binlog_row_image = FULL"
            );
        }
        Ok(())
    }

    async fn read(
        &mut self,
        mut log: Connection,
        mut queries: Connection,
        tracker: &Tracker<End>,
        finished: watch::Receiver<Saved>,
    ) -> io::Result<()> {
        let mut decoder = Decoder::default();
        let mut file = finished.borrow().file.clone();
        let mut tick = interval(BACKLOG_CHECK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut begun = Transaction::default();
        loop {
            let packet = self.packet(&mut log, &mut queries, &mut tick, &finished).await?;
            if packet.first() != Some(&0) {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let events = decoder.events(&packet[1..]);
            for (header, event) in
                events.ok_or_else(|| io::Error::other("an event of the log is not understood"))?
            {
                if let Event::File { name, position } = event {
                    file = name;
                    // The binlog continues in a new file. Advance the saved position to it, so that the
                    // database can purge the previous file.
                    if let (None, Ok(position)) = (&begun.batch, u32::try_from(position)) {
                        let (file, gtid) = (file.clone(), None);
                        tracker
                            .add(&Batch::new(), End { file, position, gtid }, None)
                            .await?;
                    }
                } else if self.event(&header, event, &mut begun, &mut queries).await? == Then::Ends {
                    let ended = std::mem::take(&mut begun);
                    let end = End {
                        file: file.clone(),
                        position: header.next_position,
                        gtid: ended.gtid,
                    };
                    self.database.status().transactions.add(1);
                    let batch = ended.batch.unwrap_or_else(Batch::new);
                    tracker.add(&batch, end, ended.committed_us).await?;
                }
            }
        }
    }

    /// Applies an event, and returns whether it ends the transaction.
    async fn event(
        &mut self,
        header: &Header,
        event: Event,
        begun: &mut Transaction,
        queries: &mut Connection,
    ) -> io::Result<Then> {
        match event {
            Event::Gtid { gtid, committed_us } => {
                begun.gtid = Some(gtid);
                begun.committed_us = committed_us.or_else(|| Some(committed(header.unix_seconds)));
            }
            Event::Begin => begun.batch = Some(Batch::new()),
            Event::Rows(rows) => {
                let batch = begun.batch.get_or_insert_with(Batch::new);
                self.change(&rows, queries, batch).await?;
            }
            Event::Truncate(table) => {
                let batch = begun.batch.get_or_insert_with(Batch::new);
                let change = Change::Truncate { table };
                self.database.carry_out(&[change], batch).await?;
                return Ok(Then::Ends);
            }
            Event::Definition => {
                self.columns.clear();
                // DDL inside a transaction changes no table that other sessions see, and does not end the
                // transaction.
                if begun.batch.is_none() {
                    return Ok(Then::Ends);
                }
            }
            Event::Unreadable(setting) => {
                let why = "the log contains changes that the router cannot read: set";
                self.unread.add(None, format!("{why} {setting} in the database"));
                self.delete_unread().await;
            }
            Event::Commit => return Ok(Then::Ends),
            Event::File { .. } | Event::Compressed(_) | Event::Other => {}
        }
        Ok(Then::GoesOn)
    }

    /// Waits for the next log packet, and updates the backlog size meanwhile.
    async fn packet(
        &mut self,
        log: &mut Connection,
        queries: &mut Connection,
        tick: &mut Interval,
        finished: &watch::Receiver<Saved>,
    ) -> io::Result<Bytes> {
        let silent_at = tokio::time::Instant::now() + SILENCE_MAX;
        loop {
            tokio::select! {
                packet = timeout_at(silent_at, log.packet()) => return packet?,
                _ = tick.tick() => {
                    self.delete_unread().await;
                    let files = match queries.query("SHOW BINARY LOGS").await {
                        // Ignore an SQL error, because the database user may lack the privilege to list the
                        // binlog files.
                        Err(error) if code(&error).is_some() => continue,
                        files => files?,
                    };
                    self.database.status().backlog_bytes.set(backlog(&files, &finished.borrow()));
                }
            }
        }
    }

    /// Deletes all cache keys of the tables whose changes could not be read from the log.
    async fn delete_unread(&mut self) {
        for (table, why) in self.unread.due(clock::now()) {
            self.database.missed_changes(table.as_ref(), &why).await;
        }
    }

    /// Queues deletes for the keys of changed rows.
    async fn change(&mut self, rows: &Rows, queries: &mut Connection, batch: &Arc<Batch>) -> io::Result<()> {
        let table = rows.table();
        if self.database.rules().of(table).next().is_none() {
            return Ok(());
        }
        let is_known = |columns: &Vec<Column>| columns.len() == rows.column_count();
        if !self.columns.get(table).is_some_and(is_known) {
            if self.columns.len() >= TABLES_MAX {
                self.columns.clear();
            }
            self.columns.insert(table.clone(), columns(queries, table).await?);
        }
        let columns = self.columns.get(table).filter(|columns| is_known(columns));
        if columns.is_none() && !rows.has_names() {
            let why = "the names of its columns are not known: let the user of the router SELECT from it, or set binlog_row_metadata = FULL";
            self.unread.add(Some(table), why.to_owned());
            self.delete_unread().await;
            return Ok(());
        }
        let changes = rows.changes(columns.map(Vec::as_slice).unwrap_or_default());
        let changes =
            changes.ok_or_else(|| io::Error::other(format!("rows of {table} are not understood")))?;
        let problems = self.database.carry_out(&changes, batch).await?;
        self.database.report(&problems);
        Ok(())
    }
}

impl End {
    fn positions(&self) -> impl Iterator<Item = Position> {
        let offset = Position::in_file(&self.file, u64::from(self.position));
        offset.into_iter().chain(self.gtid.map(Position::Gtid))
    }
}

async fn columns(queries: &mut Connection, table: &Table) -> io::Result<Vec<Column>> {
    let quoted = |part: usize| {
        let part = table.parts.get(part).map(String::as_str).unwrap_or_default();
        part.replace('\\', "\\\\").replace('\'', "''")
    };
    let query = format!(
        "SELECT column_name, column_type, coalesce(character_set_name, '') FROM information_schema.columns \
         WHERE table_schema = '{}' AND table_name = '{}' ORDER BY ordinal_position",
        quoted(0),
        quoted(1)
    );
    let rows = queries.query(&query).await?;
    let column = |row: Vec<Option<String>>| {
        let mut parts = row.into_iter().map(Option::unwrap_or_default);
        Column {
            name: parts.next().unwrap_or_default(),
            column_type: parts.next().unwrap_or_default(),
            charset: parts.next().unwrap_or_default(),
        }
    };
    Ok(rows.into_iter().map(column).collect())
}

/// When a transaction was committed, in microseconds of Unix time. MariaDB logs whole seconds, so a recent one counts as committed now.
fn committed(unix_seconds: u32) -> u64 {
    let logged_us = u64::from(unix_seconds) * 1_000_000;
    let now_us = u64::try_from(clock::unix().as_micros()).unwrap_or(u64::MAX);
    if now_us.saturating_sub(logged_us) < RECENT_US {
        now_us
    } else {
        logged_us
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
