//! Turns the events of the binary log into changes, one transaction after the other.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use changes::binlog::{Answers, Decoder, Event, Gtid, Header, Next, Rows, Statement, Xa};
use changes::{Change, Table};
use servers::clock;
use tokio::task::yield_now;
use tokio::time::timeout;
use tracing::{info, warn};

use super::catalog::{Catalog, passes_writes_on};
use super::columns::Columns;
use super::connection::{Connection, Start, code};
use super::prepared::{HELD_ROWS_MAX, Held, Prepared, SAVED_ROWS_MAX};
use super::queries::Queries;
use super::start::{Saved, Server, WentBack, offset};
use super::unread::Unread;
use super::visible::{Begun, Visible};
use crate::batch::Batch;
use crate::positions::Position;
use crate::sink::ChangeSink;
use crate::track::Tracker;

/// The silence after which the server counts as gone. An idle server sends heartbeats.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// A transaction logged less than this many microseconds ago counts as committed now.
const RECENT_US: u64 = 2_000_000;
/// Maximum number of tables of which the reader remembers whether they pass writes on.
const WRITTEN_TABLES_MAX: usize = 10_000;

/// The binlog position at which a transaction ends, and its GTID.
#[derive(Debug, Clone)]
pub(super) struct End {
    file: String,
    created: Option<u32>,
    position: u32,
    gtid: Option<Gtid>,
    /// The ID of an XA transaction that is prepared here with these changes, or that ends here.
    xa: Option<(String, Option<Held>)>,
}

impl End {
    pub(super) fn positions(&self) -> impl Iterator<Item = Position> {
        let offset = Position::in_file(&self.file, u64::from(self.position));
        offset.into_iter().chain(self.gtid.map(Position::Gtid))
    }

    /// Moves the position at which a restart resumes to this end.
    pub(super) fn advance(self, saved: &mut Saved) {
        saved.file = self.file;
        saved.created = self.created;
        saved.position = self.position;
        self.gtid.into_iter().for_each(|gtid| saved.gtids.add(gtid));
        match self.xa {
            Some((id, Some(held))) => saved.prepared.insert(id, &held, SAVED_ROWS_MAX),
            Some((id, None)) => drop(saved.prepared.remove(&id)),
            None => {}
        }
    }
}

/// The transaction that is being read.
#[derive(Debug)]
struct Transaction {
    batch: Arc<Batch>,
    gtid: Option<Gtid>,
    committed_us: Option<u64>,
    /// Whether it lasts until a commit. Otherwise it is a single statement.
    has_begun: bool,
    xa: Option<Preparing>,
    ends_xa: Option<(String, Option<Held>)>,
}

/// An XA transaction before its `XA PREPARE`.
#[derive(Debug, Default)]
struct Preparing {
    id: String,
    held: Held,
    /// Whether it may have changed any table.
    is_unreadable: bool,
}

impl Transaction {
    /// Whether the reader is between two transactions.
    const fn is_empty(&self) -> bool {
        !self.has_begun && self.committed_us.is_none()
    }
}

impl Default for Transaction {
    fn default() -> Self {
        Self {
            batch: Batch::new(),
            gtid: None,
            committed_us: None,
            has_begun: false,
            xa: None,
            ends_xa: None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Then {
    GoesOn,
    Ends,
}

/// What the reader shares with the tasks beside it, for as long as it is connected.
pub(super) struct Session {
    pub database: Arc<dyn ChangeSink>,
    pub server: Server,
    pub queries: Queries,
    pub catalog: Catalog,
    pub unread: Unread,
    /// While the server holds a commit back, the offset up to which the log is visible. Otherwise `u64::MAX`.
    pub visible_end: AtomicU64,
    /// Whether the last rows in the log were changed on this server, and not replicated.
    pub has_own_writes: AtomicBool,
}

pub(super) struct Reader<'r> {
    session: &'r Session,
    log: Connection,
    file: String,
    /// When the server created `file`, if that is known yet.
    created: Option<u32>,
    /// The position in `file` after the last event.
    position: u32,
    /// The offset up to which the deletes of all transactions are queued.
    read: u64,
    /// The end of the log when the reader connected.
    first_end: u64,
    transaction: Transaction,
    visible: Visible,
    columns: Columns,
    prepared: Prepared,
    /// The tables that statements have written to, and whether each can pass writes on to others.
    written: HashMap<Table, bool>,
    has_warned_of_statements: bool,
}

impl<'r> Reader<'r> {
    pub(super) fn new(
        session: &'r Session,
        log: Connection,
        (from, start): (&Saved, &Start),
        first_end: u64,
    ) -> Self {
        Self {
            session,
            log,
            file: from.file.clone(),
            created: if matches!(start, Start::At { .. }) {
                from.created
            } else {
                None
            },
            position: from.position,
            read: 0,
            first_end,
            transaction: Transaction::default(),
            visible: Visible::default(),
            columns: Columns::new(first_end),
            prepared: from.prepared.clone(),
            written: HashMap::new(),
            has_warned_of_statements: false,
        }
    }

    /// Reads the log until the connection fails.
    pub(super) async fn run(mut self, tracker: &Tracker<End>) -> io::Result<()> {
        let mut decoder = Decoder::default();
        loop {
            let (bytes, piece) = timeout(SILENCE_MAX, self.log.event_piece()).await??;
            decoder.push(&bytes, piece);
            while let Some(next) = decoder.pull() {
                match next {
                    Next::Event(header, event) => self.follow(&header, event, tracker).await?,
                    Next::Unreadable(header) => self.skip(header, tracker).await?,
                    // A large transaction must not hold up the tasks beside the reader.
                    Next::Busy => yield_now().await,
                }
            }
        }
    }

    /// Applies an event, and moves the position past it.
    async fn follow(&mut self, header: &Header, event: Event, tracker: &Tracker<End>) -> io::Result<()> {
        let mut is_new_file = false;
        let position = match &event {
            Event::File { name, position } => {
                if self.file != *name {
                    self.created = None;
                }
                self.file.clone_from(name);
                is_new_file = true;
                u32::try_from(*position).unwrap_or(0)
            }
            _ if header.begins_file() => {
                if *self.created.get_or_insert(header.unix_seconds) != header.unix_seconds {
                    return Err(io::Error::other(WentBack));
                }
                is_new_file = true;
                self.position.max(header.next_position)
            }
            _ => header.next_position,
        };
        let offset = offset(&self.file, position.into());
        let status = self.session.database.status();
        let then = self.event(header, offset, event).await?;
        status.transactions.add(u64::from(then == Then::Ends));
        // The saved position advances to each new file, so that the database can purge the previous one. It also
        // advances to the first end of the log, for which the server has named its transactions.
        let is_saved = is_new_file || self.read < self.first_end && self.first_end <= offset;
        let then = if is_saved && self.transaction.is_empty() {
            Then::Ends
        } else {
            then
        };
        self.pass(position, then, tracker).await
    }

    /// Counts an unreadable event as a missed change of all tables, and moves the position past it.
    async fn skip(&mut self, header: Option<Header>, tracker: &Tracker<End>) -> io::Result<()> {
        let position = header.map_or(0, |header| header.next_position);
        let why = format!(
            "the event that ends at {}:{position} is damaged, unknown or too large",
            self.file
        );
        self.missed(None, &why);
        // The event may have been the commit. Further rows of its transaction need no deletes, unless it is only
        // being prepared.
        let ends = self.transaction.xa.is_none() || header.is_some_and(|header| header.holds_transaction());
        self.pass(position, if ends { Then::Ends } else { Then::GoesOn }, tracker)
            .await
    }

    /// Records that the log is read up to `position`, which is 0 for an event that is not in the file.
    async fn pass(&mut self, position: u32, then: Then, tracker: &Tracker<End>) -> io::Result<()> {
        if position > 0 {
            self.position = position;
        }
        if then == Then::Ends {
            let transaction = std::mem::take(&mut self.transaction);
            let end = End {
                file: self.file.clone(),
                created: self.created,
                position: self.position,
                gtid: transaction.gtid,
                xa: transaction.ends_xa,
            };
            tracker
                .add(&transaction.batch, end, transaction.committed_us)
                .await?;
        }
        // Events between transactions count too, such as the heartbeat after skipped transactions.
        if position > 0 && self.transaction.is_empty() {
            self.read = offset(&self.file, position.into());
            self.session.database.status().read_up_to(self.read);
        }
        Ok(())
    }

    /// Applies an event that ends at `offset`, and returns whether it ends the transaction.
    async fn event(&mut self, header: &Header, offset: u64, event: Event) -> io::Result<Then> {
        let is_statement = matches!(
            event,
            Event::Truncate(_) | Event::Statement(_) | Event::Definition | Event::Unreadable(_)
        );
        match event {
            Event::Gtid { gtid, committed_us } => {
                self.begin(Some(gtid), committed_us, header, offset).await?
            }
            Event::Anonymous { committed_us } => self.begin(None, committed_us, header, offset).await?,
            Event::Begin => self.transaction.has_begun = true,
            Event::Rows(rows) => {
                self.transaction.has_begun = true;
                let is_own = header.server() == self.session.server.id;
                self.session.has_own_writes.store(is_own, Ordering::Relaxed);
                self.rows(&rows).await?;
            }
            Event::Truncate(table) => self.forget(vec![table]).await?,
            Event::Statement(statement) => self.statement(statement, offset).await?,
            Event::Definition => self.schema_changed(&[]),
            Event::Unreadable(setting) => {
                let why = "the log contains changes that the router cannot read: set";
                self.missed(None, &format!("{why} {setting} in the database"));
            }
            Event::Xa(step) => return self.xa(step).await,
            Event::Commit => {
                if let Some(one_phase) = self.transaction.xa.take() {
                    let held = if one_phase.is_unreadable {
                        None
                    } else {
                        Some(one_phase.held)
                    };
                    self.commit(held).await?;
                }
                return Ok(Then::Ends);
            }
            Event::File { .. } | Event::Compressed(_) | Event::Other => {}
        }
        Ok(if is_statement && !self.transaction.has_begun {
            Then::Ends
        } else {
            Then::GoesOn
        })
    }

    /// Waits until the transaction is visible. The server logs it as a whole, so its rows need no further wait.
    async fn begin(
        &mut self,
        gtid: Option<Gtid>,
        committed_us: Option<u64>,
        header: &Header,
        offset: u64,
    ) -> io::Result<()> {
        let Session {
            server,
            queries,
            visible_end,
            ..
        } = self.session;
        let (decoded_bytes, received_bytes) = self.log.progress();
        let begun = Begun {
            gtid,
            offset,
            decoded_bytes,
            received_bytes,
        };
        let mut committed_us = committed_us.unwrap_or_else(|| self.committed_us(header, offset));
        let waits_for_replica = || {
            visible_end.store(self.read, Ordering::Relaxed);
            committed_us = now_us();
        };
        self.visible
            .wait(begun, server, queries, waits_for_replica)
            .await?;
        visible_end.store(u64::MAX, Ordering::Relaxed);
        self.transaction.gtid = gtid;
        self.transaction.committed_us = Some(committed_us);
        Ok(())
    }

    /// Estimates the commit time in MariaDB, which logs only the second in which the last statement began.
    fn committed_us(&self, header: &Header, offset: u64) -> u64 {
        let logged_us = u64::from(header.unix_seconds) * 1_000_000;
        let now_us = now_us();
        if now_us.saturating_sub(logged_us) < RECENT_US {
            return now_us;
        }
        if offset <= self.first_end {
            return logged_us;
        }
        // A long statement has committed no earlier than the oldest end of the log that is not read.
        let unread_us = self.session.database.status().unread_for().as_micros();
        logged_us.max(now_us.saturating_sub(u64::try_from(unread_us).unwrap_or(u64::MAX)))
    }

    async fn xa(&mut self, step: Xa) -> io::Result<Then> {
        let transaction = &mut self.transaction;
        match step {
            Xa::Start => {
                transaction.xa = Some(Preparing::default());
                transaction.has_begun = true;
                return Ok(Then::GoesOn);
            }
            Xa::End(id) => {
                transaction.xa.get_or_insert_default().id = id;
                return Ok(Then::GoesOn);
            }
            Xa::Prepare => {
                if let Some(Preparing { id, held, .. }) = transaction.xa.take().filter(|xa| !xa.is_unreadable)
                {
                    self.prepared.insert(id.clone(), &held, HELD_ROWS_MAX);
                    transaction.ends_xa = Some((id, Some(held.within(SAVED_ROWS_MAX))));
                }
            }
            Xa::Rollback(id) => {
                self.prepared.remove(&id);
                transaction.ends_xa = Some((id, None));
            }
            Xa::Commit(id) => {
                let held = self.prepared.remove(&id);
                transaction.ends_xa = Some((id, None));
                self.commit(held).await?;
            }
        }
        Ok(Then::Ends)
    }

    /// Deletes the keys of an XA transaction. `None` means that its changes are unknown.
    async fn commit(&mut self, held: Option<Held>) -> io::Result<()> {
        let Some(held) = held else {
            self.missed(
                None,
                "an XA transaction was committed whose rows the router has not read",
            );
            return Ok(());
        };
        self.carry_out(held.into_changes()).await
    }

    async fn statement(&mut self, statement: Statement, offset: u64) -> io::Result<()> {
        let forgotten = match statement {
            Statement::Writes(tables) => return self.writes(&tables).await,
            Statement::Defines(table) => {
                self.schema_changed(&[table]);
                return Ok(());
            }
            Statement::MovesColumns(table) if !self.columns.were_read_after(&table, offset) => {
                self.schema_changed(&[table]);
                return Ok(());
            }
            Statement::MovesColumns(table) => vec![table],
            Statement::Replaces(tables) => tables,
            Statement::DropsDatabase(schema) => self.tables_in(&schema, offset),
        };
        self.schema_changed(&forgotten);
        self.forget(forgotten).await
    }

    /// The tables that a database may have had when it was dropped at `offset`.
    fn tables_in(&self, schema: &str, offset: u64) -> Vec<Table> {
        let mut tables = match self.session.catalog.seen() {
            Some(tables) if offset > self.first_end => tables,
            _ => return self.session.database.rules().tables_in(schema),
        };
        tables.extend(self.columns.tables().cloned());
        let schema = schema.to_lowercase();
        tables.retain(|table| {
            table
                .parts
                .first()
                .is_some_and(|first| first.to_lowercase() == schema)
        });
        tables
    }

    fn schema_changed(&mut self, tables: &[Table]) {
        tables.iter().for_each(|table| self.columns.outdate(table));
        self.written.clear();
        self.session.catalog.outdate();
    }

    /// Deletes all keys of those tables that have a rule.
    async fn forget(&mut self, mut tables: Vec<Table>) -> io::Result<()> {
        let rules = self.session.database.rules();
        tables.retain(|table| rules.of(table).next().is_some());
        tables.sort_by(|a, b| a.parts.cmp(&b.parts));
        tables.dedup();
        for table in &tables {
            info!(%table, "a statement has changed a table: deleting all its keys");
        }
        self.carry_out(
            tables
                .into_iter()
                .map(|table| Change::Truncate { table })
                .collect(),
        )
        .await
    }

    /// Handles a write that was logged as a statement.
    async fn writes(&mut self, tables: &[Table]) -> io::Result<()> {
        const WHY: &str =
            "a session logs statements instead of rows: set binlog_format = ROW in the database";
        if !std::mem::replace(&mut self.has_warned_of_statements, true) {
            warn!("{WHY}. Until then, the router can miss what triggers and stored functions change");
        }
        if self.written.len() >= WRITTEN_TABLES_MAX {
            self.written.clear();
        }
        let rules = self.session.database.rules();
        for table in tables {
            if !self.written.contains_key(table) {
                let passes_on = passes_writes_on(&self.session.queries, table).await?;
                self.written.insert(table.clone(), passes_on);
            }
            if self.written.get(table) == Some(&true) {
                self.missed(None, WHY);
            } else if rules.of(table).next().is_some() {
                self.missed(Some(table), WHY);
            }
        }
        Ok(())
    }

    /// Queues deletes for the keys of changed rows.
    async fn rows(&mut self, rows: &Rows) -> io::Result<()> {
        let Session {
            database,
            server,
            queries,
            catalog,
            ..
        } = self.session;
        let rules = database.rules();
        let table = rows.table();
        let is_forgotten = match &self.transaction.xa {
            Some(xa) => xa.held.has_whole(table),
            None => self.transaction.batch.exceeds(table, rules.max_rows),
        };
        if is_forgotten || rules.of(table).next().is_none() {
            return Ok(());
        }
        if rows.are_left_out() {
            self.missed(
                Some(table),
                "one of its rows takes more than 64 MiB of the log, or is damaged",
            );
            return Ok(());
        }
        let wanted: Vec<&str> = rules.of(table).flat_map(|template| template.columns()).collect();
        let columns = self.columns.of(rows, server, queries).await?;
        let decode = |answers: &Answers| rows.decode(columns, &wanted, answers);
        let is_known = wanted.is_empty() || rows.has_names() || rows.fits(columns);
        let mut decoded = is_known.then(|| decode(&Answers::new())).flatten();
        if let Some(first) = decoded.take_if(|first| !first.questions.is_empty()) {
            decoded = match queries.answers(first.questions).await {
                // The database would refuse the same value after each reconnect.
                Err(error) if code(&error).is_some() => decode(&Answers::new()),
                answers => decode(&answers?),
            };
        }
        let why = match &decoded {
            None if is_known => Some("its rows have a format that the router does not know"),
            None => Some(
                "the columns of its rows are not those in the catalog: let the user of the router SELECT from it, or set binlog_row_metadata = FULL",
            ),
            Some(decoded) if decoded.lacks_text => {
                Some("the log does not show the text of a value in one of its keys")
            }
            // If the server logs all rows in this way, deleting all keys each time would empty the cache for good.
            Some(decoded) if decoded.lacks_column && !catalog.has_reported_columns_of(table) => {
                Some("the log lacks a column of its keys: set binlog_row_image = FULL in all sessions")
            }
            Some(_) => None,
        };
        match (why, decoded) {
            (None, Some(decoded)) => self.carry_out(decoded.changes).await?,
            (why, _) => self.missed(Some(table), why.unwrap_or_default()),
        }
        Ok(())
    }

    async fn carry_out(&mut self, changes: Vec<Change>) -> io::Result<()> {
        let database = &self.session.database;
        match &mut self.transaction.xa {
            Some(xa) => xa.held.add(changes),
            None => database.report(&database.carry_out(&changes, &self.transaction.batch).await?),
        }
        Ok(())
    }

    /// Handles a change whose keys are unknown. `None` means that it may concern any table.
    fn missed(&mut self, table: Option<&Table>, why: &str) {
        match (&mut self.transaction.xa, table.cloned()) {
            (Some(xa), Some(table)) => xa.held.add(vec![Change::Truncate { table }]),
            (Some(xa), None) => xa.is_unreadable = true,
            (None, _) => self.session.unread.add(table, why, &self.transaction.batch),
        }
    }
}

fn now_us() -> u64 {
    u64::try_from(clock::unix().as_micros()).unwrap_or(u64::MAX)
}
