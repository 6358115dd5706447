//! The control plane: the only place where the configuration and the servers of a running router change.
//!
//! The file, the admin API, discovery and ejection only say what they want. A configuration is checked before any worker gets it. A
//! bad one changes nothing but the status, which says why. One with other servers comes into force in the phases of
//! [`cluster::transition`], so that it costs no hits.
//!
//! ```text
//! watched_file ─┐           ┌─ a router alone ─────▶ alone ───────────────────────┐
//! admin API ────┼─▶ apply ──┤                          ▲ next step?               ├─▶ change ─▶ workers
//! triggers ─────┘           │                         plan                        │
//!                           │                          ▼                          │
//!                           └─ with a coordinator ─▶ participant ─▶ cluster_loop ─▶ follow
//! ```
//! Both ways follow [`plan`]. They differ in who confirms a phase: the threads of this router, or all routers. And only a router
//! alone knows which keys it has put where, so only it can spare what others have put there.

mod alone;
mod change;
mod cluster_cleaning;
pub(crate) mod cluster_loop;
pub(crate) mod copy_keys;
mod error;
mod follow;
mod order;
pub(crate) mod participant;
mod plan;
mod prepare;
mod triggers;
mod watched_file;
mod workers;

#[cfg(test)]
mod many_routers;
#[cfg(test)]
mod simulation;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use coordination::records::Delay;
use parking_lot::{Condvar, Mutex, MutexGuard};
use servers::clock;
use servers::health::eject::Ejected;
use servers::tls::ReloadMode;
use tracing::{error, info, warn};

use crate::old_values::{OldValues, Renames, Safety};
use crate::route::config::check::ConfigError;
use crate::route::config::definition::Definition;
use crate::route::config::live_state::LiveState;
use crate::route::tree::Config;
use crate::shared::Shared;
use crate::worker::WorkerHandle;
use alone::Record;
pub(crate) use change::Change;
use error::ApplyError;
pub(crate) use error::ChangeError;
use follow::{Discovered, Wanted};
pub(crate) use order::{KeyMigration, Order};
pub(crate) use watched_file::ConfigFile;
use workers::{SwitchMode, Workers};

/// How often whoever waits for a change looks whether the router ends.
const END_LOOK: Duration = Duration::from_millis(100);

/// Other servers, which somebody wants and which cannot be used yet.
struct Postponed {
    definition: Definition,
    order: Order,
    /// When it is tried again; never, if somebody has to say that it is meant.
    retry_at: Option<Instant>,
}

/// The one place where configurations change.
pub(crate) struct ControlPlane {
    shared: Arc<Shared>,
    pub workers: Workers,
    /// No change begins any more, and nobody waits for one.
    is_ending: AtomicBool,
    file: Option<ConfigFile>,
    /// Held while a configuration is taken into use: they come one by one. The change of servers under way, if there is one.
    changing: Mutex<Option<Change>>,
    /// The record of that change, if this router agrees with no other.
    record: Mutex<Option<Record>>,
    /// Nobody is asked, as this router does not know whom the others of its cluster ask.
    is_cut_off: AtomicBool,
    /// Told when it is over.
    steady: Condvar,
    /// Servers that nobody may ask until they have been emptied, by name.
    withheld: Mutex<BTreeSet<String>>,
    postponed: Mutex<Option<Postponed>>,
    /// Servers that were told to leave though their sources name them, and how long that is remembered.
    leaving: Mutex<BTreeMap<String, Instant>>,
    /// What a cluster's pools say whose servers are discovered.
    discovered: Mutex<Discovered>,
}

impl ControlPlane {
    /// `change` is what the configuration in use is in the middle of.
    pub(crate) fn new(
        shared: Arc<Shared>,
        workers: Vec<WorkerHandle>,
        file: Option<ConfigFile>,
        change: Option<Change>,
    ) -> Self {
        let withheld = shared.old_values.lost(&shared.config.load());
        Self {
            is_cut_off: AtomicBool::new(shared.cluster.is_some()),
            shared,
            workers: Workers::new(workers),
            is_ending: AtomicBool::new(false),
            file,
            record: Mutex::new(
                change
                    .as_ref()
                    .map(|change| Record::left_behind(change.old.epoch)),
            ),
            changing: Mutex::new(change),
            steady: Condvar::new(),
            withheld: Mutex::new(withheld),
            postponed: Mutex::default(),
            leaving: Mutex::default(),
            discovered: Mutex::default(),
        }
    }

    /// The router ends: whoever waits for a change of servers gives up. A change that is under way stays as it is, and the
    /// next start takes it from there.
    pub(crate) fn end(&self) {
        self.is_ending.store(true, Relaxed);
        self.steady.notify_all();
    }

    fn expect_no_end(&self) -> Result<(), ChangeError> {
        match self.is_ending.load(Relaxed) {
            true => Err(ChangeError::Ending),
            false => Ok(()),
        }
    }

    /// Waits until the change under way may be over.
    fn wait_for_steady(&self, changing: &mut MutexGuard<'_, Option<Change>>) {
        if let Some(change) = changing.as_ref() {
            change.await_end();
        }
        loop {
            let is_over = !self.steady.wait_for(changing, END_LOOK).timed_out();
            if is_over || self.is_ending.load(Relaxed) {
                return;
            }
        }
    }

    /// Whom invalidations may be pending for from now on.
    fn configure_replayers(&self, config: &Config) {
        self.shared.invalidations.configure(config.recipients());
    }

    /// Takes `definition` into use in every worker; the new epoch. Where it changes servers, the new ones are in use by then, and
    /// go on to be filled. Waits for the change before it. `None`: it has to wait, see [`Delay`].
    pub(crate) fn apply(&self, definition: Definition, order: Order) -> Result<Option<u64>, ChangeError> {
        let wanted = self.apply_of(definition, None, order)?;
        let is_used = wanted.is_some_and(|wanted| self.agree(&wanted));
        Ok(is_used.then(|| self.shared.config.load().epoch))
    }

    /// Whether somebody wants other servers that cannot be used yet.
    pub(crate) fn has_postponed(&self) -> bool {
        self.postponed.lock().is_some()
    }

    /// Tries again what was postponed, if it is time.
    pub(crate) fn try_again(&self) {
        let is_due = |postponed: &mut Postponed| postponed.retry_at.is_some_and(|at| at <= clock::now());
        let due = self.postponed.lock().take_if(is_due);
        if let Some(Postponed {
            definition, order, ..
        }) = due
        {
            // Why not has been told.
            let _ = self.apply_of(definition, None, order);
        }
    }

    fn postpone(&self, definition: Definition, order: Order, why: String, retry_at: Option<Instant>) {
        let needs_force = retry_at.is_none();
        *self.postponed.lock() = Some(Postponed {
            definition,
            order,
            retry_at,
        });
        let delay = Some(Delay { why, needs_force });
        let before = std::mem::replace(&mut *self.shared.change.delay.lock(), delay.clone());
        if before != delay {
            warn!(why = delay.map(|delay| delay.why), "a change of servers waits");
        }
    }

    /// Nobody wants any more what was postponed.
    fn drop_postponed(&self) {
        *self.shared.change.delay.lock() = None;
        *self.postponed.lock() = None;
    }

    /// What the cluster was asked for; `None`: it was postponed.
    fn apply_of(
        &self,
        definition: Definition,
        file: Option<&Path>,
        order: Order,
    ) -> Result<Option<Wanted>, ChangeError> {
        let now = clock::unix().as_secs();
        self.shared.status.lock().last_attempt_unix = now;
        let (definition, wanted) = self.submit(definition, &order, file)?;
        let mut changing = self.changing.lock();
        let definition = || self.with_agreed(definition.clone());
        let config = self.in_turn(&mut changing, definition, file, order.how)?;
        if !self.use_or_postpone(&mut changing, &config, order)? {
            return Ok(None);
        }
        let mut status = self.shared.status.lock();
        status.last_success_unix = now;
        status.last_error = None;
        Ok(Some(wanted))
    }

    /// The configuration that `definition` is when no change of servers is under way any more that it would disturb.
    fn in_turn(
        &self,
        changing: &mut MutexGuard<'_, Option<Change>>,
        definition: impl Fn() -> Definition,
        file: Option<&Path>,
        how: KeyMigration,
    ) -> Result<Arc<Config>, ChangeError> {
        loop {
            self.expect_no_end()?;
            let checked = self.check(&definition(), &self.shared.ejected.load_full(), changing.as_ref());
            let config = checked.map_err(|error| self.refused(error, file))?;
            if !self.waits(changing, &config, how) {
                return Ok(Arc::new(config));
            }
        }
    }

    /// Whether `config` is in use now; else it will be, or somebody has to say that it is meant.
    fn use_or_postpone(
        &self,
        changing: &mut Option<Change>,
        config: &Arc<Config>,
        order: Order,
    ) -> Result<bool, ChangeError> {
        match self.use_it(changing, config, order) {
            Ok(()) => self.drop_postponed(),
            Err(ApplyError::Failed(error)) => return Err(error),
            Err(ApplyError::Waits { why, retry_at }) => {
                self.postpone(config.definition.clone(), order, why, retry_at);
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The configuration that `definition` is while `change` is under way.
    fn check(
        &self,
        definition: &Definition,
        ejected: &Arc<Ejected>,
        change: Option<&Change>,
    ) -> Result<Config, ConfigError> {
        let live = LiveState {
            ejected: Arc::clone(ejected),
            is_cut_off: self.is_cut_off.load(Relaxed),
            transitions: Arc::new(change.map(Change::transitions).unwrap_or_default()),
            ..self.shared.live.clone()
        };
        let epoch = self.shared.config.load().epoch + 1;
        Config::check_with_names(
            definition,
            &self.shared.settings.defaults,
            &live,
            &self.shared.names,
            epoch,
        )
    }

    /// If `config` changes servers while another change does, waits for that one to end: there is one at a time.
    fn waits(
        &self,
        changing: &mut MutexGuard<'_, Option<Change>>,
        config: &Config,
        how: KeyMigration,
    ) -> bool {
        let moves = !self.shared.config.load().moves(config).is_empty();
        let Some(change) = changing.as_ref().filter(|_| moves) else {
            return false;
        };
        if how == KeyMigration::Drop {
            change.stop_copying();
        }
        self.wait_for_steady(changing);
        true
    }

    /// Does what waits for somebody to say that it is meant.
    pub(crate) fn force_waiting_change(&self) -> Result<(), ChangeError> {
        self.force_in_cluster();
        let Some(Postponed {
            definition, order, ..
        }) = self.postponed.lock().take()
        else {
            return Ok(());
        };
        let safety = Safety::Forced;
        self.apply_of(definition, None, Order { safety, ..order })
            .map(drop)
    }

    fn use_it(
        &self,
        changing: &mut Option<Change>,
        config: &Arc<Config>,
        order: Order,
    ) -> Result<(), ApplyError> {
        // What a cluster agrees on comes by another way, see `follow`.
        let is_alone = changing.is_none() && self.shared.cluster.is_none();
        let change = self.change_to(config, order.cause).filter(|_| is_alone);
        match change.is_some_and(|change| !self.leads_to_proxies(&change, config)) {
            true => self.begin(changing, config, order),
            false => self.switch(config, order.safety),
        }
    }

    /// The change from the servers in use to those of `config`, if keys can be moved between them.
    fn change_to(&self, config: &Config, cause: &str) -> Option<Change> {
        let old = self.shared.config.load_full();
        let old = match Renames::between(&old, config) {
            renames if renames.is_empty() => old,
            renames => Arc::new(renames.applied(&old).into_owned()),
        };
        Change::between(&old, config, cause, &self.shared.change.moving)
    }

    /// Whether keys are to move without their values.
    fn is_cold(&self, order: &Order) -> bool {
        order.how == KeyMigration::Drop || self.shared.settings.warm_for.is_zero()
    }

    /// Whether a pool of `change` has proxies among its servers, before or in `config`. They may lead to the same servers, so
    /// that a key has nowhere to move.
    fn leads_to_proxies(&self, change: &Change, config: &Config) -> bool {
        let pools = [&*change.old, config]
            .into_iter()
            .flat_map(|config| &config.pools);
        let pools = pools.filter(|view| change.pools.contains_key(&view.pool.name));
        let servers: BTreeMap<String, _> = pools
            .flat_map(|view| &view.pool.servers)
            .map(|server| (server.address.to_string(), Arc::clone(server)))
            .collect();
        OldValues::have_proxies(servers.into_values().collect(), &self.shared.settings.tls)
    }

    /// Has every worker use `config` from one moment on.
    fn switch(&self, config: &Arc<Config>, safety: Safety) -> Result<(), ApplyError> {
        let old = self.shared.config.load_full();
        self.prepare(config, safety)?;
        self.adopt(config, SwitchMode::Barrier)?;
        self.shared.old_values.changed(&old, config);
        Ok(())
    }

    fn adopt(&self, config: &Arc<Config>, mode: SwitchMode) -> Result<(), ChangeError> {
        let old = self.shared.config.load_full();
        // First, so that new replicas are looked after when they are first asked.
        self.configure_replayers(config);
        if !self.workers.switch(config, mode) {
            self.configure_replayers(&old);
            return Err(self.failed(ChangeError::ThreadsStuck));
        }
        self.shared.config.store(Arc::clone(config));
        self.shared.server_lists.publish(config);
        let discovered = self.discovered.lock().queries.clone();
        self.shared
            .names
            .want(&config.queries.union(&discovered).cloned().collect());
        let servers = config.pools.iter().flat_map(|view| &view.pool.servers);
        let files = servers.filter_map(|server| Some(&server.tls.as_ref()?.files));
        self.shared.settings.tls.keep(files);
        config.log_ignored();
        info!(
            epoch = config.epoch,
            checksum = format!("{:016x}", config.checksum()),
            "configuration in use"
        );
        Ok(())
    }

    /// A configuration has this error, and is not used.
    fn refused(&self, error: ConfigError, file: Option<&Path>) -> ChangeError {
        match file {
            Some(file) => self.failed(error.of_file(file)),
            None => self.failed(error),
        }
    }

    /// Shows the error in the log and in the status.
    fn failed(&self, error: impl Into<ChangeError>) -> ChangeError {
        let error = error.into();
        let why = error.to_string();
        let mut status = self.shared.status.lock();
        status.failures += 1;
        status.last_error = Some(why.clone());
        error!(
            why,
            "the configuration has an error: the router keeps using the old one"
        );
        error
    }

    /// Reads the file of users again; one that cannot be used changes nothing.
    pub(crate) fn reread_users(&self) {
        if let Some(users) = &self.shared.users
            && let Err(error) = users.reload()
        {
            warn!(file = %users.path().display(), %error, "cannot read the file of users: the router keeps using the old users");
        }
    }

    /// Reads the file and certificates again.
    pub(crate) fn reread(&self, mode: ReloadMode) {
        // What is wrong with certificates is told where they are.
        let _ = self.shared.settings.tls.reread(mode);
        let Some(file) = &self.file else { return };
        match file.read(mode, &self.shared.settings.outside) {
            None => {}
            Some(Ok(source)) => {
                let sources = config_file::digests(&source.files);
                // Already told where it failed.
                let used = self.apply_of(source.value.into(), Some(&file.path), Order::by("file"));
                if used.is_ok() {
                    self.shared.status.lock().sources = sources;
                }
            }
            Some(Err(error)) => {
                self.shared.status.lock().last_attempt_unix = clock::unix().as_secs();
                self.failed(error);
            }
        }
    }
}
