//! Follows the log of PostgreSQL through a logical replication slot.
//!
//! A slot has one reader at a time, so only one router reads it. The others poll until it is free. The server
//! retains the log until the reader confirms a transaction, and sends the unconfirmed rest to the next
//! reader.
//!
//! ```text
//! stream (receive, decode) ─▶ apply (wait until visible) ─▶ the sink
//!                               └─ schema (poll the catalog, keep the publications) ─▶ the sink
//! ```

mod apply;
mod catalog;
mod connection;
mod layout;
mod log_end;
mod plugin;
mod problems;
mod progress;
mod publication;
mod schema;
mod seen;
mod slot;
mod snapshot;
mod stream;
mod synchronous;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use servers::clock;
use servers::tls::Tls;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::sleep;
use tracing::{debug, info};

use super::choice::{self, Chosen, Identify, Identity};
use super::error::FollowError;
use super::log::Role;
use super::positions::Position;
use super::retries::Retries;
use super::saved;
use super::sink::ChangeSink;
use super::track::tracker;
use super::url::{DatabaseUrl, Host};
use crate::lsn::Lsn;
use apply::Applier;
use catalog::Catalog;
use connection::{Connection, Purpose, code};
use layout::Layout;
use log_end::LogEnd;
use plugin::Plugin;
use progress::Progress;
use publication::Wait;
use schema::Schema;
use seen::Seen;
use slot::{Found, Slot};
use stream::NotUnderstood;
use synchronous::Confirmer;

/// The default name of the replication slot.
const SLOT: &str = "hearth";
/// How often a standby router checks whether the replication slot is free, and how far the active router has
/// read.
const STANDBY_TICK: Duration = Duration::from_millis(200);
/// How often a standby router checks the catalog.
const STANDBY_CHECK: Duration = Duration::from_secs(2);
/// Maximum number of log messages, and of decoded changes, that are queued.
const MESSAGES_MAX: usize = 1000;
/// After this many equal errors of the replication stream in a row, the log counts as unreadable.
const EQUAL_ERRORS_MAX: usize = 3;

/// Follows the log of one PostgreSQL database.
pub struct Follower {
    database: Arc<dyn ChangeSink>,
    url: DatabaseUrl,
    tls: Tls,
    slot: String,
    state: Option<saved::Folder>,
    /// The PostgreSQL server whose log this router followed last, which is kept to detect a failover.
    seen: watch::Sender<Option<Seen>>,
    /// The last layout of the tables for which all keys are deleted.
    settled: watch::Sender<Option<Layout>>,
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
        let layout = state
            .as_ref()
            .and_then(|state| saved::read::<Layout>(state, layout::FILE));
        Self {
            settled: watch::Sender::new(layout.filter(|layout| layout.slot == slot)),
            database,
            url,
            tls,
            slot,
            seen: watch::Sender::new(seen),
            state,
        }
    }

    /// Follows PostgreSQL's log until the runtime shuts down, and reconnects after errors.
    pub async fn run(self) {
        let mut retries = Retries::default();
        self.database.status().set_role(Role::Disconnected);
        let following = async {
            let mut unreadable = None;
            let mut errors = Vec::new();
            while let Err(error) = self.follow(&mut unreadable).await {
                errors.retain(|earlier| *earlier == error.to_string());
                if self.database.status().role() == Role::Reader && slot::may_be_unreadable(&error) {
                    errors.push(error.to_string());
                }
                if slot::is_unreadable(&error)
                    || errors.len() >= EQUAL_ERRORS_MAX
                    || error.get_ref().is_some_and(|inner| inner.is::<NotUnderstood>())
                {
                    unreadable = Some(format!("a part of the log cannot be read: {error}"));
                    errors.clear();
                }
                retries.wait(&*self.database, &self.url, explained(&error)).await;
            }
        };
        tokio::select! {
            () = following => {}
            _ = saved::keep_saving(self.state.clone(), seen::FILE, self.seen.subscribe()) => {}
            _ = saved::keep_saving(self.state.clone(), layout::FILE, self.settled.subscribe()) => {}
        }
    }

    async fn connect(&self, chosen: &Chosen, purpose: Purpose) -> io::Result<Connection> {
        let mut connection = Connection::open(&self.url, &chosen.host, &self.tls, purpose).await?;
        chosen.verify(&seen::identify(&mut connection).await?)?;
        Ok(connection)
    }

    /// Follows the log until an error, or until the URL leads to another server. `unreadable` is why the last attempt
    /// could not get past a change.
    async fn follow(&self, unreadable: &mut Option<String>) -> io::Result<()> {
        let chosen = choice::choose(&self.url, self).await?;
        let status = self.database.status();
        let following = async {
            let mut queries = self.connect(&chosen, Purpose::Queries).await?;
            let schema = self.prepare(&chosen, &mut queries, unreadable.take()).await?;
            status.begin_log();
            let blocked = Arc::clone(&schema.blocked);
            tokio::select! {
                ended = self.take_turns(&chosen, queries, schema) => ended,
                ended = self.publish_locked_tables(&chosen, &blocked) => ended,
            }
        };
        tokio::select! {
            ended = following => ended,
            ended = choice::keep_checking(&self.url, self, &chosen, status) => ended,
        }
    }

    /// Waits for locked tables on a connection of its own, so that no delete waits with it.
    async fn publish_locked_tables(&self, chosen: &Chosen, blocked: &Notify) -> io::Result<()> {
        let publish = || async {
            let mut queries = self.connect(chosen, Purpose::Queries).await?;
            let catalog = Catalog::read(&mut queries, &self.database.rules(), &self.slot).await?;
            publication::update(&catalog, &mut queries, &self.slot, Wait::ForAutovacuum).await?;
            queries.close().await;
            io::Result::Ok(())
        };
        loop {
            blocked.notified().await;
            if let Err(error) = publish().await {
                debug!(%error, "cannot wait for a locked table: trying again");
            }
        }
    }

    /// Reads the log whenever no other router does.
    async fn take_turns(
        &self,
        chosen: &Chosen,
        mut queries: Connection,
        mut schema: Schema,
    ) -> io::Result<()> {
        loop {
            self.stand_by(&mut queries, &mut schema).await?;
            let mut log = self.connect(chosen, Purpose::Replication).await?;
            schema.refresh(&mut queries).await?;
            let publications = schema.stream_publications()?;
            match schema.plugin.start(&mut log, &self.slot, &publications).await {
                Ok(()) => self.read(chosen, log, &mut queries, &mut schema).await?,
                // Error 55006 means that another router took the replication slot first.
                Err(error) if code(&error) == Some("55006") => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Prepares the slot, reports missed changes, and reads the catalog.
    async fn prepare(
        &self,
        chosen: &Chosen,
        queries: &mut Connection,
        unreadable: Option<String>,
    ) -> io::Result<Schema> {
        let mut log = self.connect(chosen, Purpose::Replication).await?;
        let mut now = Seen::read(&mut log).await?;
        let before = self.seen.borrow().clone();
        let mut slot = Slot {
            database: &*self.database,
            queries,
            name: &self.slot,
        };
        let (plugin, found) = slot.prepare(&self.url.database, before.is_some()).await?;
        if plugin == Plugin::PgOutput {
            let is_known = self.settled.borrow().is_some();
            slot.restore_publications(is_known).await?;
        }
        if let (Found::Usable, Some(reason)) = (found, unreadable) {
            slot.skip(&reason).await?;
        }
        let change = match (found, &before) {
            (Found::Usable, Some(before)) => Some((before, before.until(&now, &mut log).await?)),
            _ => None,
        };
        if let (None | Some((_, seen::Change::Incomplete(_))), Some(positions)) =
            (&change, self.database.positions())
        {
            positions.begin_anew();
        }
        match change {
            Some((before, seen::Change::Nothing)) => now.continue_from(before),
            Some((before, seen::Change::Complete)) => {
                info!("the database has failed over, and no change is missing");
                now.continue_from(before);
            }
            Some((_, seen::Change::Incomplete(reason))) => self.database.missed_changes(None, reason).await,
            None => {}
        }
        self.seen.send_replace(Some(now));
        let before = if found == Found::Usable {
            self.settled.borrow().clone()
        } else {
            None
        };
        let schema = Schema::read(Arc::clone(&self.database), queries, (&self.slot, plugin), before).await?;
        self.settled.send_replace(Some(schema.handled.clone()));
        Ok(schema)
    }

    /// Waits until the slot is free, and tracks the active reader's progress meanwhile.
    async fn stand_by(&self, queries: &mut Connection, schema: &mut Schema) -> io::Result<()> {
        let status = self.database.status();
        let mut end = LogEnd::default();
        let mut checked = clock::now();
        // The reader has deleted the keys for a layout once it confirms a position that is younger than the layout.
        let mut layout = Some((schema.layout(), None));
        loop {
            let slot = end.measure(queries, &self.slot, status).await?;
            if !slot.is_active {
                return Ok(());
            }
            status.read_up_to(slot.confirmed.0);
            status.set_role(Role::Standby);
            seen::extend(&self.seen, slot.flushed);
            if let Some(positions) = self.database.positions() {
                positions.finish(Position::Offset(slot.confirmed.0));
            }
            let is_confirmed =
                |(_, at): &mut (_, Option<Lsn>)| slot.confirmed >= *at.get_or_insert(slot.flushed);
            if let Some((layout, _)) = layout.take_if(is_confirmed) {
                schema.leave_to_reader(layout.clone());
                self.settled.send_replace(Some(layout));
            }
            if checked.elapsed() > STANDBY_CHECK && layout.is_none() {
                checked = clock::now();
                layout = schema.watch(queries).await?.then(|| (schema.layout(), None));
            }
            sleep(STANDBY_TICK).await;
        }
    }

    /// Reads PostgreSQL's log. Returns `Ok` when it has closed the replication connection, so that the slot can
    /// be advanced with a query.
    async fn read(
        &self,
        chosen: &Chosen,
        log: Connection,
        queries: &mut Connection,
        schema: &mut Schema,
    ) -> io::Result<()> {
        let database = &*self.database;
        let plugin = schema.plugin;
        let checks = self.connect(chosen, Purpose::Queries).await?;
        let mut confirmer = Confirmer::new(checks, &self.slot, database.status()).await?;
        self.seen.send_modify(|seen| {
            seen.iter_mut()
                .for_each(|seen| seen.stream_from(confirmer.confirmed))
        });
        if database.status().role() != Role::Reader {
            database.status().set_role(Role::Reader);
            info!(database = %self.url.shown(), slot = self.slot, plugin = plugin.name(), "reading the log of the database");
        }
        let (entries, to_decode) = mpsc::channel(MESSAGES_MAX);
        let (changes, to_apply) = mpsc::channel(MESSAGES_MAX);
        let of_rows = watch::Sender::new(Progress::default());
        let progress = watch::Sender::default();
        let (tracker, tracked) = tracker::<Lsn>();
        // Each stage ends when the one before it drops its sender.
        let reading = async {
            let entries = entries;
            stream::keep_reading(log, &entries, progress.subscribe(), &self.seen, &mut confirmer).await?;
            let finished = progress.borrow().finished;
            confirmer.advance_slot(finished).await
        };
        let decoding = stream::decode(database, plugin, to_decode, changes, &tracker, &self.seen);
        let applier = Applier {
            database,
            queries,
            schema,
            of_rows: of_rows.subscribe(),
            progress: &progress,
            settled: &self.settled,
        };
        let advance = |position: &mut Lsn, end: Lsn| end > std::mem::replace(position, end.max(*position));
        let applied = |end| _ = of_rows.send_if_modified(|progress| advance(&mut progress.applied, end));
        let finished = |end| _ = of_rows.send_if_modified(|progress| advance(&mut progress.finished, end));
        tokio::select! {
            ended = async { tokio::try_join!(reading, decoding, applier.run(to_apply)) } => ended.map(drop),
            ended = tracked.run(database, applied, finished) => ended,
        }
    }
}

#[async_trait]
impl Identify for Follower {
    async fn identify(&self, host: &Host) -> io::Result<Identity> {
        let mut connection = Connection::open(&self.url, host, &self.tls, Purpose::Queries).await?;
        let identity = seen::identify(&mut connection).await;
        connection.close().await;
        identity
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
