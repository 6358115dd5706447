//! Follows the log of PostgreSQL through a logical replication slot.
//!
//! A slot has one reader at a time, so only one router reads it. The others poll until it is free. The server
//! retains the log until the reader confirms a transaction, and sends the unconfirmed rest to the next
//! reader.

mod catalog;
mod connection;
mod parts;
mod seen;
mod synchronous;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use changes::test_decoding::{self, Message};
use servers::clock;
use servers::tls::Tls;
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval, sleep};
use tracing::{info, warn};

use super::batch::Batch;
use super::error::FollowError;
use super::log::Role;
use super::positions::Position;
use super::retries::Retries;
use super::saved;
use super::sink::ChangeSink;
use super::track::{stopping, tracker};
use super::url::DatabaseUrl;
use crate::lsn::Lsn;
use connection::{Connection, Purpose, code};
use parts::Parts;
use seen::Seen;
use synchronous::{Confirmed, Confirmer};

/// Our `application_name` at the server.
const APPLICATION: &str = "hearth-router";
/// The default name of the replication slot.
const SLOT: &str = "hearth";
/// How often a standby router checks whether the replication slot is free, and how far the active router has
/// read.
const STANDBY_TICK: Duration = Duration::from_millis(200);
/// How often the reader confirms its position. The server closes a connection that is silent for
/// `wal_sender_timeout`, 60 s.
const CONFIRM_TICK: Duration = Duration::from_millis(500);
/// A server that is silent for this long counts as gone.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How often the tables are checked against the invalidation rules, and the size of the replication backlog
/// is read.
const BACKLOG_CHECK: Duration = Duration::from_secs(10);
/// How often the router checks for new partitions and child tables.
const PARTS_TICK: Duration = Duration::from_secs(1);
/// Maximum number of log messages queued for processing.
const MESSAGES_MAX: usize = 1000;
/// An entry of PostgreSQL's replication stream.
enum Entry {
    /// A message of the `test_decoding` plugin, with its log position.
    Data(Lsn, Bytes),
    /// PostgreSQL has sent all messages of its log up to this position.
    UpTo(Lsn),
}

/// The log positions up to which the cache keys of all transactions were deleted once (`applied`), and deleted
/// a second time (`finished`).
#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    applied: Lsn,
    finished: Lsn,
}

pub struct Follower {
    database: Arc<dyn ChangeSink>,
    url: DatabaseUrl,
    tls: Tls,
    slot: String,
    state: Option<saved::Folder>,
    parts: Parts,
    /// The PostgreSQL server whose log this router followed last, which is kept to detect a failover.
    seen: Arc<watch::Sender<Option<Seen>>>,
}

impl Follower {
    pub fn new(
        database: Arc<dyn ChangeSink>,
        url: DatabaseUrl,
        tls: Tls,
        state: Option<saved::Folder>,
    ) -> Self {
        let seen = state.as_ref().and_then(|state| saved::read(state, seen::FILE));
        let slot = url.slot.clone().unwrap_or_else(|| SLOT.to_owned());
        Self {
            database,
            url,
            tls,
            slot,
            parts: Parts::default(),
            seen: Arc::new(watch::Sender::new(seen)),
            state,
        }
    }

    /// Follows PostgreSQL's log until the runtime shuts down, and reconnects after errors.
    pub async fn run(mut self) {
        let mut retries = Retries::default();
        let saving = saved::keep_saving(self.state.clone(), seen::FILE, self.seen.subscribe());
        let following = async {
            while let Err(error) = self.follow().await {
                retries.wait(&*self.database, &self.url, explained(&error)).await;
            }
        };
        tokio::select! {
            () = following => {}
            _ = saving => {}
        }
    }

    async fn follow(&mut self) -> io::Result<()> {
        let mut queries = Connection::open(&self.url, &self.tls, Purpose::Queries).await?;
        self.parts = Parts::read(&mut queries).await?;
        let mut log = Connection::open(&self.url, &self.tls, Purpose::Replication).await?;
        let now = Seen::read(&mut log).await?;
        let before = self.seen.borrow().clone();
        let has_slot = self.prepare(&mut queries, before.is_some()).await?;
        if let (true, Some(before)) = (has_slot, before) {
            match before.until(&now, &mut log).await? {
                seen::Change::Nothing => {}
                seen::Change::Complete => info!("the database has failed over, and no change is missing"),
                seen::Change::Incomplete => {
                    self.database
                        .missed_changes(
                            None,
                            "the database has failed over to a server that lacks the last changes",
                        )
                        .await
                }
            }
        }
        drop(log);
        self.seen.send_replace(Some(now));
        loop {
            self.stand_by(&mut queries).await?;
            let mut log = Connection::open(&self.url, &self.tls, Purpose::Replication).await?;
            match log.start_replication(&self.slot).await {
                Ok(()) => self.read(log, &mut queries).await?,
                // Error 55006 means that another router took the replication slot first.
                Err(error) if code(&error) == Some("55006") => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Creates the slot if needed, and returns whether a usable one existed. `was_read` is whether this
    /// router has followed the log before.
    async fn prepare(&self, queries: &mut Connection, was_read: bool) -> io::Result<bool> {
        let slot = &self.slot;
        // PostgreSQL 12 and older have no `wal_status`.
        let query = format!(
            "SELECT plugin, coalesce(to_jsonb(s) ->> 'wal_status', ''), database FROM pg_replication_slots s WHERE slot_name = '{slot}'"
        );
        let found = queries.query(&query).await?.into_iter().next();
        if let Some([Some(plugin), Some(status), database]) = found.as_deref() {
            if plugin != "test_decoding" || database.as_deref() != Some(&self.url.database) {
                let database = database.as_deref().unwrap_or_default();
                return Err(io::Error::other(format!(
                    "the replication slot {slot} belongs to another program (plugin {plugin}, database {database}): add ?slot=NAME to the URL"
                )));
            }
            if status != "lost" {
                return Ok(true);
            }
        }
        let was_lost = found.is_some();
        let has_missed = was_lost || was_read;
        if has_missed {
            self.database.expect_missed_changes().await;
        }
        if was_lost {
            let drop = format!("SELECT pg_drop_replication_slot('{slot}')");
            queries.query(&drop).await?;
        }
        let query = "SELECT current_setting('server_version_num')::int >= 170000 AND NOT pg_is_in_recovery()";
        let rows = queries.query(query).await?;
        // A failover slot is copied to PostgreSQL's replicas, if they are configured for that.
        let more = match rows.first().map(Vec::as_slice) {
            Some([Some(yes)]) if yes == "t" => ", failover => true",
            _ => "",
        };
        let create = format!("SELECT pg_create_logical_replication_slot('{slot}', 'test_decoding'{more})");
        match queries.query(&create).await {
            Ok(_) if was_lost => {
                self.database
                    .missed_changes(
                        None,
                        "the database has removed the log that the replication slot needed",
                    )
                    .await
            }
            Ok(_) if was_read => self
                .database
                .missed_changes(
                    None,
                    "the replication slot was missing, as it is after a failover or when somebody removed it",
                )
                .await,
            Ok(_) => info!(
                slot,
                "replication slot created: the router applies all changes from now on"
            ),
            // Another router created the slot first, and handles any missed changes.
            Err(error) if code(&error) == Some("42710") => self.database.withdraw_missed_changes().await,
            Err(error) => return Err(error),
        }
        Ok(false)
    }

    /// Waits until the slot is free, and tracks the active reader's progress meanwhile.
    async fn stand_by(&mut self, queries: &mut Connection) -> io::Result<()> {
        let slot = &self.slot;
        let query = format!(
            "SELECT active, confirmed_flush_lsn, \
             CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END \
             FROM pg_replication_slots WHERE slot_name = '{slot}'"
        );
        let mut looked = clock::now();
        loop {
            let rows = queries.query(&query).await?;
            let Some([active, finished, end]) = rows.first().map(Vec::as_slice) else {
                return Err(io::Error::other("the replication slot has been dropped"));
            };
            if active.as_deref() != Some("t") {
                return Ok(());
            }
            self.database.status().set_role(Role::Standby);
            extend(&self.seen, end.as_deref().and_then(Lsn::parse));
            if let Some(finished) = finished.as_deref().and_then(Lsn::parse)
                && let Some(positions) = self.database.positions()
            {
                positions.finish(Position::Offset(finished.0));
            }
            if looked.elapsed() > BACKLOG_CHECK {
                looked = clock::now();
                check_tables_and_backlog(&*self.database, &mut self.parts, slot, queries).await?;
            }
            sleep(STANDBY_TICK).await;
        }
    }

    /// Reads PostgreSQL's log. Returns `Ok` when it has closed the replication connection, so that the slot can
    /// be advanced with a query.
    async fn read(&mut self, log: Connection, queries: &mut Connection) -> io::Result<()> {
        let checks = Connection::open(&self.url, &self.tls, Purpose::Queries).await?;
        let mut confirmer = Confirmer::new(checks, &self.slot, self.database.status()).await?;
        if self.database.status().role() != Role::Reader {
            self.database.status().set_role(Role::Reader);
            info!(database = %self.url.shown(), slot = self.slot, "reading the log of the database");
        }
        let (entries, to_carry_out) = mpsc::channel(MESSAGES_MAX);
        let progress = watch::Sender::new(Progress::default());
        let reading = async {
            // Move the sender into this future. When reading ends, the sender is dropped, and that ends the
            // future that applies the changes.
            let entries = entries;
            keep_reading(log, &entries, progress.subscribe(), &self.seen, &mut confirmer).await?;
            let finished = progress.borrow().finished;
            confirmer.advance_slot(finished).await
        };
        let deleting = carry_out(
            &*self.database,
            &mut self.parts,
            &self.slot,
            queries,
            to_carry_out,
            &progress,
        );
        tokio::try_join!(reading, deleting).map(drop)
    }
}

/// Records a new end position of the server's log.
fn extend(seen: &watch::Sender<Option<Seen>>, end: Option<Lsn>) {
    if let Some(end) = end {
        seen.send_modify(|seen| {
            if let Some(seen) = seen {
                seen.extend(end);
            }
        });
    }
}

/// Checks the tables against the invalidation rules, and reads the size of the replication backlog.
async fn check_tables_and_backlog(
    database: &dyn ChangeSink,
    parts: &mut Parts,
    slot: &str,
    queries: &mut Connection,
) -> io::Result<()> {
    let problems = parts.problems(database, queries).await?;
    database.report_tables(problems);
    let query = format!(
        "SELECT pg_wal_lsn_diff(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END, restart_lsn)::bigint \
         FROM pg_replication_slots WHERE slot_name = '{slot}'"
    );
    let rows = queries.query(&query).await?;
    let bytes = rows.first().and_then(|row| row.first()?.as_deref()?.parse().ok());
    database.status().backlog_bytes.set(bytes.unwrap_or(0));
    Ok(())
}

/// Receives the log, and confirms to the server how far it has been applied.
async fn keep_reading(
    mut log: Connection,
    entries: &mpsc::Sender<Entry>,
    progress: watch::Receiver<Progress>,
    seen: &watch::Sender<Option<Seen>>,
    confirmer: &mut Confirmer<'_>,
) -> io::Result<()> {
    let mut received = Lsn::default();
    let mut tick = interval(CONFIRM_TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut permit = None;
    let mut received_at = clock::now();
    loop {
        let must_confirm = tokio::select! {
            room = entries.reserve(), if permit.is_none() => {
                permit = Some(room.map_err(|_closed| stopping())?);
                received_at = clock::now();
                false
            }
            frame = log.frame(), if permit.is_some() => {
                let frame = frame?;
                received_at = clock::now();
                let (entry, must_confirm) = entry(frame.tag, frame.body)?;
                if let Some(entry) = entry {
                    let (Entry::Data(lsn, _) | Entry::UpTo(lsn)) = &entry;
                    received = received.max(*lsn);
                    if let Some(permit) = permit.take() {
                        permit.send(entry);
                    }
                }
                must_confirm
            }
            _ = tick.tick() => {
                if permit.is_some() && received_at.elapsed() > SILENCE_MAX {
                    return Err(io::Error::new(io::ErrorKind::TimedOut, "the database does not answer"));
                }
                true
            }
        };
        if must_confirm {
            let progress = *progress.borrow();
            let confirmed = confirmer.confirm(&mut log, received, progress).await?;
            extend(seen, Some(received));
            if confirmed == Confirmed::MustReleaseSlot {
                return Ok(());
            }
        }
    }
}

/// Parses an "XLogData" or "Primary keepalive message". Also returns whether the server requests a reply.
fn entry(tag: u8, mut body: Bytes) -> io::Result<(Option<Entry>, bool)> {
    if tag != b'd' {
        return match tag {
            b'N' | b'S' => Ok((None, false)),
            _ => Err(io::ErrorKind::UnexpectedEof.into()),
        };
    }
    let short = |_error| io::Error::from(io::ErrorKind::InvalidData);
    match body.try_get_u8().map_err(short)? {
        b'w' => {
            let lsn = Lsn(body.try_get_u64().map_err(short)?);
            body.try_get_u64().map_err(short)?;
            body.try_get_u64().map_err(short)?;
            Ok((Some(Entry::Data(lsn, body)), false))
        }
        b'k' => {
            let lsn = Lsn(body.try_get_u64().map_err(short)?);
            body.try_get_u64().map_err(short)?;
            let must_answer = body.try_get_u8().map_err(short)? != 0;
            Ok((Some(Entry::UpTo(lsn)), must_answer))
        }
        _ => Ok((None, false)),
    }
}

/// Queues deletes for all changes in the log, and tracks their progress.
async fn carry_out(
    database: &dyn ChangeSink,
    parts: &mut Parts,
    slot: &str,
    queries: &mut Connection,
    mut entries: mpsc::Receiver<Entry>,
    progress: &watch::Sender<Progress>,
) -> io::Result<()> {
    let (tracker, tracked) = tracker::<Lsn>();
    let positions = database.positions();
    let work = async {
        let mut tick = interval(BACKLOG_CHECK);
        let mut parts_tick = interval(PARTS_TICK);
        parts_tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut batch = None;
        loop {
            let entry = tokio::select! {
                entry = entries.recv() => match entry {
                    Some(entry) => entry,
                    None => return Ok(()),
                },
                _ = tick.tick() => {
                    check_tables_and_backlog(database, parts, slot, queries).await?;
                    continue;
                }
                _ = parts_tick.tick() => {
                    parts.check(database, queries).await?;
                    continue;
                }
            };
            let (end, committed_us) = match entry {
                Entry::Data(lsn, text) => {
                    let text = String::from_utf8_lossy(&text);
                    match test_decoding::message(&text) {
                        Some(Message::Begin) => {
                            batch = Some(Batch::new());
                            continue;
                        }
                        Some(Message::Changes(changes)) => {
                            let batch = batch.get_or_insert_with(Batch::new);
                            parts.carry_out(database, queries, changes, batch).await?;
                            continue;
                        }
                        Some(Message::Commit { at_us }) => {
                            database.status().transactions.add(1);
                            (lsn, at_us)
                        }
                        None => {
                            warn!("the log of the database contains a message that the router does not know");
                            continue;
                        }
                    }
                }
                // Ignore position updates inside a transaction, because only its commit position counts.
                Entry::UpTo(_) if batch.is_some() => continue,
                Entry::UpTo(lsn) => (lsn, None),
            };
            let batch = batch.take().unwrap_or_else(Batch::new);
            tracker.add(&batch, end, committed_us).await?;
        }
    };
    let applied = |end: Lsn| {
        progress.send_modify(|progress| progress.applied = end.max(progress.applied));
        if let Some(positions) = positions {
            positions.apply(Position::Offset(end.0));
        }
    };
    let finished = |end: Lsn| {
        progress.send_modify(|progress| progress.finished = end.max(progress.finished));
        if let Some(positions) = positions {
            positions.finish(Position::Offset(end.0));
        }
    };
    tokio::select! {
        ended = work => ended,
        ended = tracked.run(database, applied, finished) => ended,
    }
}

/// Classifies an error, and adds advice for the operator.
fn explained(error: &io::Error) -> FollowError {
    let text = error.to_string();
    let advice = match code(error) {
        Some("55000") if text.contains("wal_level") => {
            ". Set wal_level = logical in postgresql.conf and restart PostgreSQL"
        }
        Some("42501") => ". Give the user the right: ALTER ROLE name REPLICATION",
        Some("53400") => ". Raise max_replication_slots, or remove slots that nobody uses",
        _ => "",
    };
    match code(error) {
        // These SQLSTATE codes mean: unknown user, wrong password, unknown database, missing privilege.
        Some("28000" | "28P01" | "3D000" | "42501") => FollowError::Refused(text + advice),
        _ => FollowError::Interrupted(text + advice),
    }
}
