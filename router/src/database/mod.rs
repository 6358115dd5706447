//! Deletes the cache keys of database rows that changed.
//!
//! ```text
//! POST /changes ─────────┐
//! log of the database ───┴─▶ rules: row ─▶ keys ─▶ outbox ─▶ deletes ─▶ a worker, as a client's requests
//! ```
//!
//! - A change counts as applied when all its keys have been deleted, or when the deletes are stored in the --state folder.
//! - Each delete is repeated after `repeat_after`. A client that read the row before the change may have stored its old value
//!   after the first delete.

mod deletes;
mod kept;
mod missed;
pub(crate) mod outbox;
pub(crate) mod sample;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use changes::{Change, ColumnProblem, Rules, RulesError, Table, Template};
use invalidation::SyncPolicy;
use parking_lot::Mutex;
use servers::clock;
use servers::health::ServerState;
use servers::tls::Tls;
use service::counter::Counter;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::sleep;
use tracing::{error, info, warn};

use crate::args::Options;
use crate::counters::Registry;
pub(crate) use deletes::Connect;

use database_log::batch::Batch;
use database_log::log::LogStatus;
use database_log::positions::Positions;
use database_log::sink::ChangeSink;
use database_log::url::{DatabaseUrl, Kind};
use database_log::{mysql, postgres};

use kept::SavedDeletes;
use missed::Missed;
use outbox::{Delete, Outbox};

/// Maximum number of queued deletes. At the limit, reading the log pauses.
const DELETES_MAX: usize = 200_000;
/// Capacity of the channel to the task that sends the deletes.
const ORDERS_MAX: usize = 1000;
/// Maximum number of distinct rule problems that are logged.
const PROBLEMS_MAX: usize = 1000;

/// Why the database options are invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DatabaseError {
    #[error("--invalidation-rules {}: {source}", path.display())]
    Rules { path: PathBuf, source: RulesError },
    #[error("--database: {0}")]
    Url(String),
    #[error("--invalidation-rules needs a router that sends deletes: remove --allow-only-gets")]
    OnlyGets,
}

/// Why the deletes for a change could not be queued.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidateError {
    #[error("the router is stopping")]
    Stopping,
    #[error("the keys of {table} at the servers cannot be listed: {source}")]
    Truncated { table: String, source: io::Error },
}

/// How a change is recovered if this process stops before its deletes are finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Durability {
    /// The database delivers the change again from its log.
    Log,
    /// The change is not delivered again, so the router saves its deletes in the state folder, if it has one.
    Own,
}

/// What to do with a table's keys when some servers fail to list their keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UnlessAllAnswer {
    DeleteNone,
    /// Delete the keys on the servers that did answer.
    DeleteSome,
}

/// Counters for database invalidation.
#[derive(Debug, Default)]
pub(crate) struct Counts {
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
pub(crate) struct Waiting(Counter);

impl Waiting {
    fn set(&self, deletes: usize) {
        self.0.set(deletes as u64);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.get()
    }
}

type Orders = mpsc::Receiver<(Delete, Durability)>;

/// The state of database invalidation: rules, queued deletes and log status.
pub(crate) struct Database {
    rules_file: PathBuf,
    rules: ArcSwap<Rules>,
    /// Why the rules file was rejected, if it has an error.
    pub rules_error: Mutex<Option<String>>,
    poll: Option<Duration>,
    state: Option<PathBuf>,
    syncs: bool,
    room: Arc<Semaphore>,
    orders: mpsc::Sender<(Delete, Durability)>,
    ordered: Mutex<Option<Orders>>,
    open: Mutex<Option<Connect>>,
    servers: OnceLock<Arc<Registry>>,
    missed: Missed,
    reported: Mutex<BTreeSet<ColumnProblem>>,
    pub counts: Counts,
    /// The database whose change log this router follows, if any.
    pub url: Option<DatabaseUrl>,
    pub log: LogStatus,
    pub positions: Option<Arc<Positions>>,
}

impl Database {
    /// Sets up invalidation by database changes from the options. Returns `None` without
    /// `--invalidation-rules`.
    pub(crate) fn new(
        options: &Options,
        positions: Option<Arc<Positions>>,
    ) -> Result<Option<Arc<Self>>, DatabaseError> {
        let Some(path) = options.invalidation_rules.clone() else {
            return Ok(None);
        };
        if options.allow_only_gets {
            return Err(DatabaseError::OnlyGets);
        }
        let rules = Rules::read(&path).map_err(|source| DatabaseError::Rules {
            path: path.clone(),
            source,
        })?;
        let parse = |url: &String| {
            let url = DatabaseUrl::parse(url, |name| std::env::var(name).ok())?;
            url.with_authorities(options.tls_ca.as_ref())
        };
        let url = options.database.as_ref().map(parse).transpose();
        let (orders, ordered) = mpsc::channel(ORDERS_MAX);
        Ok(Some(Arc::new(Self {
            rules_file: path,
            rules: ArcSwap::from_pointee(rules),
            rules_error: Mutex::default(),
            poll: (!options.disable_reload_configs).then_some(options.config_poll),
            state: options.spool.clone(),
            syncs: options.spool_sync == SyncPolicy::Each,
            room: Arc::new(Semaphore::new(DELETES_MAX)),
            orders,
            ordered: Mutex::new(Some(ordered)),
            open: Mutex::default(),
            servers: OnceLock::new(),
            missed: Missed::open(options.spool.as_deref()),
            reported: Mutex::default(),
            counts: Counts::default(),
            url: url.map_err(DatabaseError::Url)?,
            log: LogStatus::default(),
            positions,
        })))
    }

    /// Runs until `open`, which connects to a worker, reports that the router accepts no more requests.
    pub(crate) async fn run(self: Arc<Self>, open: Connect, servers: Arc<Registry>, tls: Tls) {
        let Some(orders) = self.ordered.lock().take() else {
            return;
        };
        let mut outbox = Outbox::default();
        let kept = match SavedDeletes::open(self.state.as_deref(), self.syncs) {
            Ok((kept, keys)) => {
                let batch = Batch::new();
                batch.expect(keys.len());
                let now = clock::now();
                for key in keys {
                    outbox.add_recovered(Delete::new(key, Arc::clone(&batch), now, None));
                }
                kept
            }
            Err(error) => {
                error!(%error, "cannot keep deletes for changes of the database in the --state folder");
                SavedDeletes::default()
            }
        };
        *self.open.lock() = Some(Arc::clone(&open));
        let _ = self.servers.set(servers);
        if let (false, Some(positions)) = (self.missed.is_empty(), &self.positions) {
            positions.forget();
        }
        let missed = tokio::spawn(Arc::clone(&self).delete_missed());
        if let Some(every) = self.poll {
            tokio::spawn(Arc::clone(&self).watch_rules(every));
        }
        let follower = self.url.clone().map(|url| match url.kind {
            Kind::Postgres => {
                let state = self.state.clone();
                tokio::spawn(postgres::Follower::new(Arc::clone(&self) as _, url, tls, state).run())
            }
            Kind::MySql => {
                let state = self.state.clone();
                tokio::spawn(mysql::Follower::new(Arc::clone(&self) as _, url, tls, state).run())
            }
        });
        deletes::run(Arc::clone(&self), open, kept, outbox, orders).await;
        missed.abort();
        // Release the log, so that another router can read it while this one drains.
        if let Some(follower) = follower {
            follower.abort();
        }
    }

    /// Reloads the rules file when it changes.
    async fn watch_rules(self: Arc<Self>, every: Duration) {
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
                    self.reported.lock().clear();
                }
                Err(error) => {
                    error!(%path, %error, "the invalidation rules have an error: using the last valid ones")
                }
            }
        }
    }

    /// Queues the deletes for `changes` as part of `batch`. Returns the rule problems that it found.
    pub(crate) async fn invalidate(
        &self,
        changes: &[Change],
        batch: &Arc<Batch>,
        durability: Durability,
    ) -> Result<BTreeSet<ColumnProblem>, InvalidateError> {
        let rules = self.rules.load_full();
        let mut problems = BTreeSet::new();
        for change in changes {
            let affected = rules.affected(change);
            let is_relevant =
                !affected.keys.is_empty() || !affected.forms.is_empty() || !affected.problems.is_empty();
            self.counts.changes.add(u64::from(is_relevant));
            // Problems with changes from the log are reported by the log follower, which knows the table's
            // columns.
            if durability == Durability::Own {
                self.report(&affected.problems);
            }
            problems.extend(affected.problems);
            self.delete(affected.keys, batch, durability).await?;
            if !affected.forms.is_empty() {
                let forms = affected.forms.into_iter().cloned().collect();
                let unless = UnlessAllAnswer::DeleteNone;
                self.delete_all(&change.table().to_string(), forms, batch, durability, unless)
                    .await?;
            }
        }
        Ok(problems)
    }

    /// The name of a server that is currently TKO, if any.
    fn server_down(&self) -> Option<String> {
        let servers = self.servers.get()?;
        let is_down =
            |name: &String| matches!(servers.state(name), ServerState::SoftTko | ServerState::HardTko);
        servers
            .destinations()
            .into_iter()
            .map(|(name, _)| name)
            .find(is_down)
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
            let delete = Delete::new(key.into(), Arc::clone(batch), clock::now(), Some(room));
            let delete = match &self.positions {
                Some(positions) if durability == Durability::Log => delete.shown_in(positions),
                _ => delete,
            };
            let ordered = self.orders.send((delete, durability)).await;
            ordered.map_err(|_closed| InvalidateError::Stopping)?;
        }
        Ok(())
    }

    /// Deletes the cache keys of all rows of a table.
    async fn delete_all(
        &self,
        table: &str,
        forms: Vec<Template>,
        batch: &Arc<Batch>,
        durability: Durability,
        unless_all_answer: UnlessAllAnswer,
    ) -> Result<(), InvalidateError> {
        let (forms, whole): (Vec<_>, Vec<_>) = forms
            .into_iter()
            .partition(|form| form.columns().next().is_some());
        let mut keys: Vec<Vec<u8>> = whole.iter().filter_map(|key| key.key(|_| None)).collect();
        let mut listed = Ok(());
        if !forms.is_empty() {
            let open = self.open.lock().clone().ok_or(InvalidateError::Stopping)?;
            listed = deletes::keys_like(&open, &forms, &mut keys).await;
            // A TKO server was not listed, and may come back with its keys.
            if let (Ok(()), Some(server)) = (&listed, self.server_down()) {
                listed = Err(io::Error::other(format!("{server} does not answer")));
            }
        }
        if listed.is_ok() || unless_all_answer == UnlessAllAnswer::DeleteSome {
            self.delete(keys, batch, durability).await?;
        }
        listed.map_err(|source| InvalidateError::Truncated {
            table: table.to_owned(),
            source,
        })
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
        let mut problems = BTreeSet::new();
        for change in changes {
            match self
                .invalidate(std::slice::from_ref(change), batch, Durability::Log)
                .await
            {
                Ok(found) => problems.extend(found),
                // Some servers failed to list their keys.
                Err(error @ InvalidateError::Truncated { .. }) => {
                    self.missed_changes(Some(change.table()), &error.to_string());
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }
        Ok(problems)
    }

    fn report_tables(&self, problems: BTreeSet<ColumnProblem>) {
        self.counts.table_problems.set(problems.len() as u64);
        self.log_once(&problems);
    }

    fn report(&self, problems: &BTreeSet<ColumnProblem>) {
        self.counts.problems.add(problems.len() as u64);
        self.log_once(problems);
    }

    fn missed_changes(&self, table: Option<&Table>, reason: &str) {
        self.record_missed(table, reason);
    }

    fn expect_missed_changes(&self) {
        self.missed.expect();
    }

    fn withdraw_missed_changes(&self) {
        self.missed.withdraw();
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
