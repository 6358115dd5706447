//! Deletes the cache keys of database rows that changed.
//!
//! ```text
//! POST /changes ─────────┐           ┌─ row ───▶ keys ─▶ outbox ─▶ deletes ─▶ a worker
//! log of the database ───┴─▶ rules ──┴─ table ─▶ patterns ─▶ the ledger
//! ```
//!
//! - A change counts as applied when all its keys have been deleted, or when the ledger has saved what the
//!   servers have missed.
//! - A client that read the row before the change may store it after the delete. The route handle `late_stores`
//!   drops that store.

pub(crate) mod backups;
mod checks;
mod delay;
pub mod deletes;
pub(crate) mod key_changes;
pub(crate) mod marker;
pub(crate) mod markers;
pub(crate) mod outbox;
pub mod sample;
mod tables;

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use changes::{Change, ColumnProblem, MissedChanges, Rules, RulesError, Table, Template};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use host::disk::Survives;
use invalidation::Ledger;
use invalidation::key_file::{EVERY_KEY, KeyFile, Keys};
use parking_lot::Mutex;
use servers::tls::Tls;
use service::counter::Counter;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::sleep;
use tracing::{error, info, warn};

pub use deletes::Connect;

use database_log::batch::{Batch, Stage};
use database_log::log::LogStatus;
use database_log::positions::Positions;
use database_log::saved::Folder;
use database_log::sink::ChangeSink;
use database_log::url::{DatabaseUrl, Kind};
use database_log::{mysql, postgres};

use deletes::Sender;
use key_changes::KeyChanges;
use markers::Markers;
use outbox::Delete;
use tables::{ALL, Forgetting, Note, Noted};

/// Maximum number of queued deletes. At the limit, reading the log pauses.
const DELETES_MAX: usize = 200_000;
/// Maximum number of unfinished requests to delete all keys of a table. At the limit, reading the database log
/// pauses.
const TABLES_MAX: usize = 1000;
/// Capacity of the channel to the task that sends the deletes.
const ORDERS_MAX: usize = 1000;
/// Maximum number of distinct problems with invalidation rules, such as a missing column, that are logged.
const PROBLEMS_MAX: usize = 1000;

/// Why the database options are invalid.
#[derive(Debug, thiserror::Error)]
pub enum DatabaseError {
    #[error("--invalidation-rules {}: {source}", path.display())]
    Rules { path: PathBuf, source: RulesError },
    #[error("--database: {0}")]
    Url(String),
    #[error("--invalidation-rules needs a router that sends deletes: remove --allow-only-gets")]
    OnlyGets,
}

/// Why the deletes for a change could not be queued.
#[derive(Debug, thiserror::Error)]
pub enum InvalidateError {
    #[error("the router is stopping")]
    Stopping,
}

/// How a change is recovered if this process stops before its deletes are finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// The database delivers the change again from its log.
    Log,
    /// The sender of the change sends it again, because it got no answer.
    Own,
}

/// Counters for database invalidation.
#[derive(Debug, Default)]
pub struct Counts {
    /// Counts the row changes in tables that have an invalidation rule.
    pub changes: Counter,
    pub deletes: Counter,
    pub failures: Counter,
    /// Keys that could not be built, because a rule needs a column that the change lacks.
    pub problems: Counter,
    /// The number of columns that a rule needs but that are missing from the table or from the database log.
    pub table_problems: Counter,
    pub waiting: Waiting,
}

/// A gauge of the deletes for database changes that are not finished yet.
#[derive(Debug, Default)]
pub struct Waiting(Counter);

impl Waiting {
    fn set(&self, deletes: usize) {
        self.0.set(deletes as u64);
    }

    pub fn get(&self) -> u64 {
        self.0.get()
    }
}

struct Orders {
    deletes: mpsc::Receiver<Delete>,
    tables: mpsc::Receiver<Forgetting>,
}

/// The state of database invalidation: rules, queued deletes and log status.
pub struct Database {
    rules_file: PathBuf,
    rules: ArcSwap<Rules>,
    /// Gets the rules too, because they select the keys whose late stores are dropped.
    markers: Arc<Markers>,
    /// Why the rules file was rejected, if it has an error.
    pub rules_error: Mutex<Option<String>>,
    poll: Option<Duration>,
    state: Option<PathBuf>,
    /// The state directory, if any. It is set only after the pending-delete ledger has locked the directory.
    directory: OnceLock<Option<Folder>>,
    room: Arc<Semaphore>,
    orders: mpsc::Sender<Delete>,
    ordered: Mutex<Option<Orders>>,
    table_room: Arc<Semaphore>,
    table_orders: mpsc::Sender<Forgetting>,
    note: Note,
    /// The unfinished batches that delete all keys of tables whose database changes the router has missed.
    missed: Mutex<Vec<Arc<Batch>>>,
    reported: Mutex<BTreeSet<ColumnProblem>>,
    /// What the log reader has last found wrong with the rules.
    pub rule_problems: Mutex<BTreeSet<ColumnProblem>>,
    pub counts: Counts,
    /// The database whose change log this router follows, if any.
    pub url: Option<DatabaseUrl>,
    pub log: LogStatus,
    pub positions: Option<Arc<Positions>>,
}

/// The settings of invalidation by database changes.
pub struct Setup {
    pub rules_file: PathBuf,
    /// The database whose log the router follows.
    pub url: Option<String>,
    /// The certificate authorities for a URL that names none.
    pub authorities: Option<PathBuf>,
    /// Poll interval for the rules. `None` turns polling off.
    pub poll: Option<Duration>,
    pub state: Option<PathBuf>,
}

impl Database {
    /// Reads the rules, and checks the URL.
    pub fn new(
        setup: Setup,
        positions: Option<Arc<Positions>>,
        markers: Arc<Markers>,
    ) -> Result<Arc<Self>, DatabaseError> {
        let path = setup.rules_file;
        let rules = Rules::read(&path).map_err(|source| DatabaseError::Rules {
            path: path.clone(),
            source,
        })?;
        let parse = |url: &String| {
            let url = DatabaseUrl::parse(url, |name| std::env::var(name).ok())?;
            url.with_authorities(setup.authorities.as_ref())
        };
        let url = setup.url.as_ref().map(parse).transpose();
        let (orders, deletes) = mpsc::channel(ORDERS_MAX);
        let (table_orders, tables) = mpsc::channel(TABLES_MAX);
        let rules = Arc::new(rules);
        markers.rules.store(Some(Arc::clone(&rules)));
        let database = Self {
            rules_file: path,
            rules: ArcSwap::new(rules),
            markers,
            rules_error: Mutex::default(),
            poll: setup.poll,
            state: setup.state,
            directory: OnceLock::new(),
            room: Arc::new(Semaphore::new(DELETES_MAX)),
            orders,
            ordered: Mutex::new(Some(Orders { deletes, tables })),
            table_room: Arc::new(Semaphore::new(TABLES_MAX)),
            table_orders,
            note: Note::default(),
            missed: Mutex::default(),
            reported: Mutex::default(),
            rule_problems: Mutex::default(),
            counts: Counts::default(),
            url: url.map_err(DatabaseError::Url)?,
            log: LogStatus::default(),
            positions,
        };
        database.inherit_delay();
        Ok(Arc::new(database))
    }

    /// Runs until `open`, which connects to a worker, reports that the router accepts no more requests. The
    /// log is then released, so that another router can read it while this one drains.
    pub async fn run(
        self: Arc<Self>,
        open: Connect,
        ledger: Arc<Ledger>,
        tls: Tls,
        key_changes: impl Fn() -> Option<KeyChanges>,
    ) {
        let Some(Orders { deletes, tables }) = self.ordered.lock().take() else {
            return;
        };
        let directory = self.directory.get_or_init(|| {
            let path = self.state.clone()?;
            let disk = ledger.state_disk()?.clone();
            Some(Folder { path, disk })
        });
        let (mut left, mut noted) = match directory {
            Some(directory) => (
                self.left_keys(directory).await,
                Note::read(&directory.path, &directory.disk).await,
            ),
            None => Default::default(),
        };
        let is_damaged = left.remove(EVERY_KEY);
        noted.extend(is_damaged.then(|| ALL.to_owned()));
        // Register all tables that the previous process left unfinished before working on any. Otherwise
        // rewriting the file that lists them could lose some.
        let noted: Vec<Noted> = noted.into_iter().map(|table| self.note.add(table)).collect();
        let follow = async {
            for table in noted {
                self.forget_missed(table).await;
            }
            let batch = Batch::new();
            let _stopping = self
                .delete(left.into_iter().map(Vec::from), &batch, Durability::Own)
                .await;
            let sink = Arc::clone(&self) as _;
            match self.url.clone() {
                Some(url) if url.kind == Kind::Postgres => {
                    postgres::Follower::new(sink, url, tls, directory.clone())
                        .run()
                        .await;
                }
                Some(url) => {
                    mysql::Follower::new(sink, url, tls, directory.clone())
                        .run()
                        .await
                }
                None => {}
            }
        };
        let beside = async {
            let forget = self.forget_tables(tables, &ledger, key_changes);
            let check = checks::keep_checking(&self.markers, &open);
            tokio::join!(biased; forget, check, self.watch_rules(), self.watch_delay(), self.save_delay(), follow);
        };
        tokio::select! {
            biased;
            () = Sender::new(&self, &ledger).run(&open, deletes) => {}
            () = beside => {}
        }
    }

    /// Takes the keys whose second delete is stored in `database.keys` of the state directory.
    async fn left_keys(&self, Folder { path, disk }: &Folder) -> Keys {
        let file = path.join("database.keys");
        let wanted = file.clone();
        if disk.run(move |files| files.read(&wanted)).await.is_err() {
            return Keys::new();
        }
        let opened = KeyFile::open(path, "database", Survives::PowerFailure, disk).await;
        let _kept = disk.run(move |files| files.remove(&file)).await;
        opened.map(|(_, keys)| keys).unwrap_or_default()
    }

    /// The number of deletes that the router has carried out for changes.
    pub fn deletes(&self) -> u64 {
        self.counts.deletes.get() + self.markers.second_deletes.load(Relaxed)
    }

    async fn save_note(&self) {
        if let Some(Some(Folder { path, disk })) = self.directory.get() {
            self.note.save(path, disk).await;
        }
    }

    /// Executes the requests to delete all keys of a table. They run concurrently, so a slow one does not delay
    /// the others.
    async fn forget_tables(
        &self,
        mut orders: mpsc::Receiver<Forgetting>,
        ledger: &Ledger,
        key_changes: impl Fn() -> Option<KeyChanges>,
    ) {
        let forget = async |order: Forgetting| {
            self.save_note().await;
            let repeat_after = self.rules.load().repeat_after;
            order.run(ledger, &key_changes, repeat_after).await;
            let mut stage = order.batch.stage();
            let is_missed = || {
                self.missed
                    .lock()
                    .iter()
                    .any(|missed| Arc::ptr_eq(missed, &order.batch))
            };
            if is_missed() {
                let _ = stage.wait_for(|stage| *stage == Stage::Finished).await;
                let mut missed = self.missed.lock();
                missed.retain(|missed| !Arc::ptr_eq(missed, &order.batch));
                if missed.is_empty() {
                    info!("all keys of tables with missed changes are deleted");
                    self.positions.iter().for_each(|positions| positions.trust());
                }
            }
            drop(order);
            self.save_note().await;
        };
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(()) = running.next() => {}
                Some(order) = orders.recv() => running.push(forget(order)),
                else => return,
            }
        }
    }

    /// Reloads the rules file when it changes.
    async fn watch_rules(&self) {
        let Some(every) = self.poll else { return };
        let text = |path: &PathBuf| std::fs::read(path).ok();
        let mut known = text(&self.rules_file);
        loop {
            sleep(every.max(Duration::from_millis(10))).await;
            let found = text(&self.rules_file);
            if found == known {
                continue;
            }
            known = found;
            let read = Rules::read(&self.rules_file);
            let path = self.rules_file.display();
            *self.rules_error.lock() = read.as_ref().err().map(ToString::to_string);
            match read {
                Ok(rules) => {
                    info!(%path, "invalidation rules read again");
                    self.rules.store(Arc::new(rules));
                    self.markers.rules.store(Some(self.rules.load_full()));
                    self.reported.lock().clear();
                }
                Err(error) => {
                    error!(%path, %error, "the invalidation rules have an error: using the last valid ones")
                }
            }
        }
    }

    /// Queues the deletes for `changes` as part of `batch`. Returns the rule problems that it found.
    pub async fn invalidate(
        &self,
        changes: &[Change],
        batch: &Arc<Batch>,
        durability: Durability,
    ) -> Result<BTreeSet<ColumnProblem>, InvalidateError> {
        let rules = self.rules.load_full();
        let mut problems = BTreeSet::new();
        for change in changes {
            let mut affected = rules.affected(change);
            let is_relevant =
                !affected.keys.is_empty() || !affected.forms.is_empty() || !affected.problems.is_empty();
            self.counts.changes.add(u64::from(is_relevant));
            if is_relevant && durability == Durability::Log {
                let table = change.table();
                match batch.count_row(table).cmp(&rules.max_rows) {
                    Ordering::Less => {}
                    Ordering::Equal => {
                        warn!(%table, "a transaction has changed more than max_rows rows: deleting all keys of the table");
                        affected = rules.affected(&Change::Truncate { table: table.clone() });
                    }
                    Ordering::Greater => continue,
                }
            }
            // Problems with changes from the log are reported by the log follower, which knows the table's
            // columns.
            if durability == Durability::Own {
                self.report(&affected.problems);
            }
            problems.extend(affected.problems);
            self.delete(affected.keys, batch, durability).await?;
            if !affected.forms.is_empty() {
                let forms = affected.forms.into_iter().cloned().collect();
                let table = self.note.add(change.table().to_string());
                self.delete_all(table, forms, batch, durability).await?;
            }
        }
        Ok(problems)
    }

    async fn delete(
        &self,
        keys: impl IntoIterator<Item = Vec<u8>>,
        batch: &Arc<Batch>,
        durability: Durability,
    ) -> Result<(), InvalidateError> {
        for key in keys.into_iter().filter(|key| deletes::is_key(key)) {
            let room = Arc::clone(&self.room).acquire_owned().await;
            let room = room.map_err(|_closed| InvalidateError::Stopping)?;
            batch.expect(1);
            if durability == Durability::Log {
                batch.sample(&key);
            }
            let delete = Delete::new(key.into(), Arc::downgrade(batch), room);
            let delete = match durability {
                Durability::Log => delete.of_log(self.positions.as_ref()),
                Durability::Own => delete,
            };
            let ordered = self.orders.send(delete).await;
            ordered.map_err(|_closed| InvalidateError::Stopping)?;
        }
        Ok(())
    }

    /// Queues the deletes for all rows of a table.
    async fn delete_all(
        &self,
        table: Noted,
        templates: Vec<Template>,
        batch: &Arc<Batch>,
        durability: Durability,
    ) -> Result<(), InvalidateError> {
        let (templates, fixed): (Vec<_>, Vec<_>) = templates
            .into_iter()
            .partition(|template| template.columns().next().is_some());
        let keys: Vec<Vec<u8>> = fixed.iter().filter_map(|key| key.key(|_| None)).collect();
        self.delete(keys, batch, durability).await?;
        let room = Arc::clone(&self.table_room).acquire_owned().await;
        batch.expect(1);
        let order = Forgetting {
            templates,
            batch: Arc::clone(batch),
            _noted: table,
            _room: room.map_err(|_closed| InvalidateError::Stopping)?,
        };
        let ordered = self.table_orders.send(order).await;
        ordered.map_err(|_closed| InvalidateError::Stopping)
    }

    /// Queues the deletion of all keys of a table whose changes were missed. Until it finishes, gets that
    /// require a database log position return misses.
    async fn forget_missed(&self, table: Noted) {
        let rules = self.rules.load_full();
        let templates = match table.name() {
            ALL => rules.all().cloned().collect(),
            name => rules.of(&Table::new(name.split('.'))).cloned().collect(),
        };
        let batch = Batch::new();
        self.positions.iter().for_each(|positions| positions.forget());
        self.missed.lock().push(Arc::clone(&batch));
        self.save_note().await;
        // If the router stops now, the table is already saved in the state directory, and the next start deletes
        // its keys.
        if self
            .delete_all(table, templates, &batch, Durability::Own)
            .await
            .is_ok()
        {
            batch.seal();
        }
    }

    /// Logs each problem with a rule's columns only once.
    fn log_once(&self, problems: &BTreeSet<ColumnProblem>) {
        for problem in problems {
            let mut reported = self.reported.lock();
            if reported.len() < PROBLEMS_MAX && reported.insert(problem.clone()) {
                warn!("--invalidation-rules: {problem}");
            }
        }
    }
}

#[async_trait]
impl ChangeSink for Database {
    async fn carry_out(&self, changes: &[Change], batch: &Arc<Batch>) -> io::Result<BTreeSet<ColumnProblem>> {
        let problems = self.invalidate(changes, batch, Durability::Log).await;
        problems.map_err(io::Error::other)
    }

    fn report_tables(&self, problems: BTreeSet<ColumnProblem>) {
        let is_column = |problem: &&ColumnProblem| !matches!(problem, ColumnProblem::Table { .. });
        let columns = problems.iter().filter(is_column).count();
        self.counts.table_problems.set(columns as u64);
        self.log_once(&problems);
        let before = std::mem::replace(&mut *self.rule_problems.lock(), problems.clone());
        // A problem that was solved is logged again if it returns.
        for solved in before.difference(&problems) {
            self.reported.lock().remove(solved);
        }
    }

    fn report(&self, problems: &BTreeSet<ColumnProblem>) {
        self.counts.problems.add(problems.len() as u64);
        self.log_once(problems);
    }

    async fn missed_changes(&self, table: Option<&Table>, reason: &str) {
        self.log.gaps.add(1);
        let tables = table.map_or_else(|| "all tables with a rule".to_owned(), Table::to_string);
        let action = self.rules.load().missed_changes;
        match action {
            MissedChanges::Delete => {
                error!(%tables, reason, "the router has missed changes of the database: deleting all keys of these tables");
                let table = self
                    .note
                    .add(table.map_or_else(|| ALL.to_owned(), Table::to_string));
                self.note.withdraw_all();
                self.forget_missed(table).await;
            }
            MissedChanges::Report => {
                error!(%tables, reason, "the router has missed changes of the database: empty the cache servers to remove stale values");
                self.withdraw_missed_changes().await;
            }
        }
    }

    async fn expect_missed_changes(&self) {
        self.note.expect_all();
        self.save_note().await;
    }

    async fn withdraw_missed_changes(&self) {
        self.note.withdraw_all();
        self.save_note().await;
    }

    fn rules(&self) -> Arc<Rules> {
        self.rules.load_full()
    }

    fn status(&self) -> &LogStatus {
        &self.log
    }

    fn positions(&self) -> Option<&Arc<Positions>> {
        self.positions.as_ref()
    }
}
