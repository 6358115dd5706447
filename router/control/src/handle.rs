//! The handle through which the admin API, signal handlers and the file watcher send commands to the control
//! loop.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use servers::tls::ReloadMode;
use tokio::sync::{Mutex, MutexGuard, mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::command::{Answer, Command, Latest, ListChange, ListsInForce};
use super::driver::{Driver, report_failure, resolve};
use super::error::ChangeError;
use super::watched_file::ConfigFile;
use super::workers::Workers;
use crate::shared::Shared;
use proxy::route::config::definition::Definition;
use proxy::route::config::live_state::LiveState;
use proxy::route::tree::{Config, NAMES_ROUNDS};
use proxy::upstream::connection::AdminState;
use proxy::worker::WorkerHandle;

/// Capacity of the command queue to the control loop. When it is full, callers wait.
const COMMANDS_MAX: usize = 64;
/// How often a starting router checks whether it knows the pending deletes of the other routers.
const INFORMED_POLL: Duration = Duration::from_millis(10);
/// How long a starting router waits for its coordinator, before it reports that it has started.
const MEET_MAX: Duration = Duration::from_secs(5);
/// How long startup waits for a change of servers to begin, if the server list was edited while the router
/// was stopped. It applies only without a coordinator.
const APPLY_MAX: Duration = Duration::from_secs(1);
/// How long one request waits for an edited file to be loaded. Its host names may take longer to look up.
const LOAD_MAX: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub struct Control {
    shared: Arc<Shared>,
    commands: mpsc::Sender<Command>,
    file: Option<Arc<ConfigFile>>,
    pub workers: Workers,
    editing: Arc<Mutex<()>>,
    watches_files: Arc<AtomicBool>,
}

impl Control {
    /// Returns the handle for sending commands, and the future that runs the control loop until the router has
    /// `ended`.
    pub(crate) fn new(
        shared: Arc<Shared>,
        driver: Driver,
        workers: Vec<WorkerHandle>,
        file: Option<ConfigFile>,
        ended: watch::Receiver<bool>,
    ) -> (Self, impl Future<Output = ()> + use<>) {
        let (commands, received) = mpsc::channel(COMMANDS_MAX);
        let workers = Workers(workers);
        let work = driver.run(workers.clone(), received, ended);
        let file = file.map(Arc::new);
        (
            Self {
                shared,
                commands,
                file,
                workers,
                editing: Arc::default(),
                watches_files: Arc::default(),
            },
            work,
        )
    }

    async fn send<T>(&self, command: impl FnOnce(Answer<T>) -> Command) -> Result<T, ChangeError> {
        let (answer, answered) = oneshot::channel();
        // If the control loop has ended, the reply channel is dropped, and the next line reports that.
        let _ = self.commands.send(command(answer)).await;
        answered.await.unwrap_or(Err(ChangeError::Ending))
    }

    /// Waits until the router can send requests to servers, or for a few seconds at most.
    pub async fn started(&self) {
        let mut progress = self.shared.change.progress.subscribe();
        let serves = async {
            let _ = progress
                .wait_for(|progress| progress.since.is_some() && self.shared.proxy.gate.is_open())
                .await;
            while !self.shared.proxy.invalidations.is_informed() {
                sleep(INFORMED_POLL).await;
            }
        };
        if timeout(MEET_MAX, serves).await.is_err() && !self.shared.proxy.gate.is_open() {
            warn!(
                "this router does not have its cluster's list of servers yet: gets are misses and writes fail until it does"
            );
        }
        if self.shared.proxy.cluster.is_none() {
            let _ = timeout(APPLY_MAX, self.applied()).await;
        }
    }

    /// Waits until the requested servers are in use, or until it is known why they are not.
    pub async fn applied(&self) {
        let mut progress = self.shared.change.progress.subscribe();
        // Waiting cannot fail, because the channel's sender lives as long as `shared`.
        let _ = progress
            .wait_for(|progress| !progress.is_unapplied || !progress.delays.is_empty())
            .await;
    }

    /// Resolves the DNS names in a configuration in advance, so that the control loop does not block on them.
    async fn resolve_names(&self, definition: &Definition) {
        for _ in 0..NAMES_ROUNDS {
            let live = LiveState {
                names: self.shared.names.table(),
                ..self.shared.proxy.live.clone()
            };
            // Ignore an invalid configuration here. The control loop validates it again and reports the error.
            let Ok(config) =
                Config::check(definition.clone(), &self.shared.proxy.settings.defaults, &live, 0)
            else {
                return;
            };
            if !resolve(&self.shared, &config.queries).await {
                return;
            }
        }
    }

    /// Makes `definition` the router's own configuration. Changes to its server lists take effect later, after
    /// this returns.
    pub async fn load(
        &self,
        definition: Definition,
        file: Option<PathBuf>,
        lists: ListsInForce,
    ) -> Result<(), ChangeError> {
        self.resolve_names(&definition).await;
        self.send(|answer| Command::Load(definition, file, lists, answer))
            .await
    }

    /// Requests a new server list for a pool. Returns true once the list is in use, or false if the change is
    /// known to be delayed.
    pub async fn change(&self, change: ListChange) -> Result<bool, ChangeError> {
        let definition = self
            .shared
            .proxy
            .config
            .load()
            .with_servers(&change.pool, change.list.clone())?;
        self.resolve_names(&definition).await;
        self.send(|answer| Command::Change(change, answer)).await
    }

    /// Returns the newest requested servers. The next caller waits until the guard is dropped, so that its edit
    /// builds on this one.
    pub async fn begin_edit(&self) -> Result<(Latest, MutexGuard<'_, ()>), ChangeError> {
        let exclusive = self.editing.lock().await;
        Ok((self.send(Command::Latest).await?, exclusive))
    }

    /// Requests a new server list for a pool, and does not wait until it is in use.
    pub async fn request(&self, change: ListChange) -> Result<(), ChangeError> {
        self.send(|answer| Command::Request(change, answer)).await
    }

    /// Forces the waiting changes of servers, skipping the safety checks that delay them.
    pub async fn force(&self) -> Result<(), ChangeError> {
        self.send(Command::Force).await
    }

    /// Cancels the waiting or running changes of servers. Returns the reason if that is not possible.
    pub async fn abort(&self) -> Result<Option<&'static str>, ChangeError> {
        self.send(Command::Abort).await
    }

    /// Requests the removal of the server called `name` from all its pools.
    pub async fn leave(&self, name: String) -> Result<(), ChangeError> {
        self.send(|answer| Command::Leave(name, answer)).await
    }

    /// Drains or undrains the server called `name`, or ends its TKO.
    pub fn order_server(&self, name: &str, order: AdminState) {
        match order {
            AdminState::Drain => drop(self.shared.proxy.drained.lock().insert(name.to_owned())),
            AdminState::Undrain => drop(self.shared.proxy.drained.lock().remove(name)),
            AdminState::Up => {}
        }
        let what = match order {
            AdminState::Drain => "an operator has drained a server: it gets no requests",
            AdminState::Undrain => "an operator has undrained a server: it gets requests again",
            AdminState::Up => "an operator has marked a server up: it gets requests again",
        };
        warn!(server = name, ?order, "{what}");
        self.workers.order(name, order);
    }

    /// Reloads the file of users that may log in. If the file is unreadable or invalid, the old users stay in
    /// effect.
    pub fn reread_users(&self) {
        if let Some(users) = &self.shared.proxy.users
            && let Err(error) = users.reload()
        {
            warn!(file = %users.path().display(), %error, "cannot read the file of users: the router keeps using the old users");
        }
    }

    /// Loads each edit of the files, with `pause` between two checks.
    pub(crate) async fn watch_files(self, pause: Duration) {
        self.watches_files.store(true, Ordering::Relaxed);
        loop {
            self.reread(ReloadMode::IfChanged, ListsInForce::KeepUnlessEdited)
                .await;
            self.shared.next_beat(pause).await;
        }
    }

    /// Makes the next check of `Control::watch_files` now. Returns whether a load is still under way.
    pub async fn check_files(&self) -> bool {
        let check = async {
            // Callers that give up must leave no tasks waiting behind a slow load.
            if let Some(file) = &self.file {
                drop(file.exclusive.lock().await);
            }
            if self.watches_files.load(Ordering::Relaxed) {
                // A check that is dropped halfway would lose the edit, so it gets a task.
                let control = self.clone();
                let _ = tokio::spawn(async move {
                    control
                        .reread(ReloadMode::IfChanged, ListsInForce::KeepUnlessEdited)
                        .await
                })
                .await;
            }
        };
        timeout(LOAD_MAX, check).await.is_err()
    }

    /// Reads the configuration file and the certificates again. Errors go to the log and the status.
    pub async fn reread(&self, mode: ReloadMode, lists: ListsInForce) {
        let Some(file) = self.file.clone() else {
            let shared = Arc::clone(&self.shared);
            let _ = tokio::task::spawn_blocking(move || shared.proxy.settings.tls.reread(mode)).await;
            return;
        };
        // Hold the lock, so that concurrent reloads apply versions of the file in the order in which they were
        // read.
        let _exclusive = file.exclusive.lock().await;
        let shared = Arc::clone(&self.shared);
        let watched = Arc::clone(&file);
        let read = tokio::task::spawn_blocking(move || {
            let _ = shared.proxy.settings.tls.reread(mode);
            watched.read(mode, &shared.proxy.settings.outside)
        });
        match read.await {
            Ok(Some(Ok(source))) => {
                let sources = config_file::digests(&source.files);
                if self
                    .load(source.value.into(), Some(file.path.clone()), lists)
                    .await
                    .is_ok()
                {
                    self.shared.proxy.status.lock().sources = sources;
                }
            }
            Ok(Some(Err(error))) => report_failure(&self.shared, &error.into()),
            Ok(None) | Err(_) => {}
        }
    }
}
