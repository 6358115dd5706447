//! Changing the configuration while requests are under way: from the file, from a signal, from the admin side.
//!
//! A configuration is checked before any worker hears of it. A bad one changes nothing but the status, which says why. One
//! with other servers comes into force in the phases of [`cluster::transition`], so that it costs no hits.
//!
//! ```text
//!                     ┌─ a router alone ──────▶ alone ────────────────┐
//! something changed ──┤                                               ├──▶ enter: all threads go by it
//!                     └─ with a coordinator ──▶ membership ─▶ follow ─┘
//! ```
//! Both follow [`coordination::plan`](crate::coordination::plan). They differ in who confirms a phase: the threads of this router,
//! or all routers. And only a router alone knows which keys it has put where, so only it can spare what others have put there.

mod alone;
mod change;
mod file;
mod follow;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use serde::Deserialize;
use tracing::{error, info, warn};

use crate::clock;
use crate::coordination::participant::LEAVE_MAX;
use crate::coordination::records::Delay;
use crate::discovery::settle::Standing;
use crate::discovery::table::Member;
use crate::health::ServerState;
use crate::health::eject::Ejected;
use crate::invalidation::replayers::Replayers;
use crate::old_values::{OldValues, Renames, Safety};
use crate::pool::Address;
use crate::route::config::check::ConfigError;
use crate::route::config::defaults::Defaults;
use crate::route::config::{Config, Definition};
use crate::settings::Shared;
use crate::source;
use crate::tls::ReloadMode;
use crate::upstream::connection::AdminState;
use crate::wire::request::Op;
use crate::worker::{Control, WorkerHandle, meeting};
use alone::Record;
pub(crate) use change::Change;
pub(crate) use file::ConfigFile;
use follow::{Discovered, Wanted};

/// How long a worker may take to confirm: it does so within a turn unless its thread gets no time at all.
const CONFIRM_MAX: Duration = Duration::from_secs(10);
/// How often workers are asked to meet, before a change is given up because one of them gets no time at all.
const MEETINGS_MAX: usize = 20;
/// How long they are left alone in between.
const MEETING_PAUSE: Duration = Duration::from_millis(250);

/// How often whoever waits for a change looks whether the router ends.
const END_LOOK: Duration = Duration::from_millis(100);

/// When a server is looked for again that is to join and does not answer.
const ABSENT_REST: Duration = Duration::from_secs(1);

/// What becomes of the keys that other servers own after a change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub(crate) enum KeyMigration {
    /// Their new servers get them from the old ones.
    #[default]
    #[serde(rename = "warm")]
    Copy,
    /// They are misses.
    #[serde(rename = "cold")]
    Drop,
}

/// What somebody wants of a change of servers, and who.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Order {
    pub safety: Safety,
    /// It is a server that wants to leave, and may return as soon as it is found anew.
    pub is_for_now: bool,
    pub how: KeyMigration,
    pub cause: &'static str,
}

impl Order {
    const fn by(cause: &'static str) -> Self {
        Self {
            safety: Safety::Checked,
            is_for_now: false,
            how: KeyMigration::Copy,
            cause,
        }
    }
}

/// Other servers, which somebody wants and which cannot be used yet.
struct Postponed {
    definition: Definition,
    order: Order,
    /// When it is tried again; never, if somebody has to say that it is meant.
    retry_at: Option<Instant>,
}

/// Why a configuration is not taken into use.
enum ApplyError {
    /// It is wrong, and this is why; that has been told.
    Invalid(String),
    /// It may be in a while, or if somebody says that it is meant.
    Waits {
        why: String,
        /// When it is tried again, if nobody has to say so.
        retry_at: Option<Instant>,
    },
}

impl ApplyError {
    fn not_yet(why: String) -> Self {
        let retry_at = Some(clock::now() + ABSENT_REST);
        Self::Waits { why, retry_at }
    }

    /// It looks like a mistake.
    const fn alarming(why: String) -> Self {
        Self::Waits { why, retry_at: None }
    }
}

/// Whether workers may go by another configuration than others for a moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SwitchMode {
    /// They meet, and hold up their clients for the slowest.
    Barrier,
    /// From one phase of a change to the next: they are made for that, and nobody waits.
    Independent,
}

/// The one place where configurations change.
pub(crate) struct Reloader {
    shared: Arc<Shared>,
    workers: Vec<WorkerHandle>,
    /// None once the router ends: their thread ends with the last one who can tell them anything.
    replayers: Mutex<Option<Replayers>>,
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

impl Reloader {
    /// `change` is what the configuration in use is in the middle of.
    pub(crate) fn new(
        shared: Arc<Shared>,
        workers: Vec<WorkerHandle>,
        replayers: Replayers,
        file: Option<ConfigFile>,
        change: Option<Change>,
    ) -> Self {
        let withheld = shared.old_values.lost(&shared.config.load());
        Self {
            is_cut_off: AtomicBool::new(shared.cluster.is_some()),
            shared,
            workers,
            replayers: Mutex::new(Some(replayers)),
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
        drop(self.replayers.lock().take());
        self.steady.notify_all();
    }

    fn expect_no_end(&self) -> Result<(), String> {
        match self.is_ending.load(Relaxed) {
            true => Err("the router is ending".to_owned()),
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
        if let Some(replayers) = &*self.replayers.lock() {
            replayers.configure(config.recipients());
        }
    }

    /// Tells every worker what an operator wants of a server.
    pub(crate) fn order(&self, server: &str, order: AdminState) {
        for worker in &self.workers {
            worker.send(Control::Server(server.to_owned(), order));
        }
    }

    /// The names of the servers that a request may reach, first choice first; waits for a worker to say.
    pub(crate) fn route(&self, op: Op, key: Vec<u8>) -> Option<Vec<String>> {
        let (tell, told) = mpsc::channel();
        self.workers.first()?.send(Control::Route(op, key, tell));
        told.recv_timeout(CONFIRM_MAX).ok()
    }

    /// Takes `definition` into use in every worker; the new epoch. Where it changes servers, the new ones are in use by then, and
    /// go on to be filled. Waits for the change before it. `None`: it has to wait, see [`Delay`].
    pub(crate) fn apply(&self, definition: Definition, order: Order) -> Result<Option<u64>, String> {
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
    ) -> Result<Option<Wanted>, String> {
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
    ) -> Result<Arc<Config>, String> {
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
    ) -> Result<bool, String> {
        match self.use_it(changing, config, order) {
            Ok(()) => self.drop_postponed(),
            Err(ApplyError::Invalid(why)) => return Err(why),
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
        let defaults = Defaults {
            ejected: Arc::clone(ejected),
            is_cut_off: self.is_cut_off.load(Relaxed),
            transitions: Arc::new(change.map(Change::transitions).unwrap_or_default()),
            ..self.shared.settings.defaults.clone()
        };
        let epoch = self.shared.config.load().epoch + 1;
        Config::check_with_names(definition, &defaults, &self.shared.names, epoch)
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
    pub(crate) fn force_waiting_change(&self) -> Result<(), String> {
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

    /// Takes the configuration into use anew because what its names stand for has changed.
    pub(crate) fn names_changed(&self) {
        self.tell_pools();
        let mut changing = self.changing.lock();
        let definition = || self.shared.config.load().definition.clone();
        // What is wrong has been told. It has been checked before: only too many or too few servers for a hash can be.
        if let Ok(config) = self.in_turn(&mut changing, definition, None, KeyMigration::Copy)
            && !config.has_the_servers_of(&self.shared.config.load())
        {
            let _ = self.use_or_postpone(&mut changing, &config, Order::by("discovery"));
        }
    }

    /// Has a server leave its pools.
    pub(crate) fn leave(&self, server: &str) -> Result<(), String> {
        self.leaving
            .lock()
            .insert(server.to_owned(), clock::now() + LEAVE_MAX);
        let mut changing = self.changing.lock();
        while changing.is_some() {
            self.expect_no_end()?;
            self.wait_for_steady(&mut changing);
        }
        self.adopt_stable_lists();
        drop(changing);
        // Where it is listed, it is taken out of the list.
        let definition = self
            .shared
            .config
            .load()
            .definition
            .clone()
            .without_server(server);
        let order = Order {
            is_for_now: true,
            ..Order::by("POST /servers/leave")
        };
        self.apply(definition, order).map(drop)
    }

    /// Takes the servers into use that DNS and other sources name, as far as that is to be believed. Not while servers are being
    /// changed: each phase goes by the same.
    pub(crate) fn settle_names(&self) {
        if self
            .changing
            .try_lock()
            .is_some_and(|changing| changing.is_none())
        {
            self.adopt_stable_lists();
        }
    }

    fn adopt_stable_lists(&self) {
        let now = clock::now();
        self.leaving.lock().retain(|_, until| now < *until);
        let is_leaving = |name: &str| {
            let is_drained =
                self.shared.drained.lock().contains(name) && !self.withheld.lock().contains(name);
            is_drained || self.leaving.lock().contains_key(name)
        };
        let standing = |member: &Member| match self.shared.registry.state(&member.name) {
            _ if is_leaving(&member.name) => Standing::Leaves,
            ServerState::New | ServerState::Up => Standing::Answers,
            ServerState::Closed | ServerState::SoftTko | ServerState::HardTko => Standing::Silent,
        };
        self.shared
            .names
            .settle(standing, self.shared.settings.replace_after);
    }

    /// Takes the configuration into use anew because servers have left rings or come back.
    pub(crate) fn ejected(&self, ejected: Ejected) {
        let changing = self.changing.lock();
        let ejected = Arc::new(ejected);
        let old = self.shared.config.load_full();
        match self.check(&old.definition, &ejected, changing.as_ref()) {
            Ok(config) => {
                // Why not has been told.
                let _ = self.switch(&Arc::new(config), Safety::Checked);
            }
            Err(error) => {
                self.failed(&error.to_string());
            }
        }
        self.shared.ejected.store(ejected);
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
        self.adopt(config, SwitchMode::Barrier)
            .map_err(ApplyError::Invalid)?;
        self.shared.old_values.changed(&old, config);
        Ok(())
    }

    /// Has servers that are to own other keys forget what they had of these.
    fn prepare(&self, config: &Config, safety: Safety) -> Result<(), ApplyError> {
        let old = self.shared.config.load_full();
        let renames = Renames::between(&old, config);
        let old_values = &self.shared.old_values;
        self.expect_nothing_pending(&renames, safety)?;
        if let Some(loss) = renames
            .applied(&old)
            .alarming_loss(config)
            .filter(|_| safety == Safety::Checked)
        {
            return Err(ApplyError::alarming(loss));
        }
        let absent = old_values
            .prepare(&old, config, safety, &self.shared.settings.tls)
            .map_err(|error| {
                ApplyError::Invalid(
                    self.failed(&format!("cannot delete old values from the servers: {error}")),
                )
            })?;
        if safety == Safety::Checked && !absent.is_empty() {
            let names = Vec::from_iter(absent).join(", ");
            return Err(ApplyError::not_yet(format!(
                "{names} does not answer: it joins the pool when it does. Until then its keys stay on the other servers"
            )));
        }
        self.withhold(old_values.lost(config));
        Ok(())
    }

    /// Whether no server has missed a delete that gets another address by `renames`: what is pending for it is kept under the
    /// address that it has now.
    fn expect_nothing_pending(&self, renames: &Renames, safety: Safety) -> Result<(), ApplyError> {
        if renames.is_empty() {
            return Ok(());
        }
        let is_behind = |address: &Address| {
            let pending = self.shared.pending();
            let mut pending = pending.iter().filter(|status| status.replica.address == *address);
            pending.any(|status| status.depth > 0 || status.everything)
        };
        let behind: Vec<_> = renames.iter().filter(|(from, _)| is_behind(from)).collect();
        let Some((from, to)) = behind.first() else {
            return Ok(());
        };
        if safety == Safety::Forced {
            let config = self.shared.config.load();
            let servers = config
                .servers()
                .filter(|(_, server)| behind.iter().any(|(from, _)| **from == server.address));
            self.shared
                .old_values
                .lose(servers.map(|(_, server)| Arc::clone(server)).collect());
            return Ok(());
        }
        Err(ApplyError::not_yet(format!(
            "{from} and {to} are the same server: the new name is used when the server has its pending deletes"
        )))
    }

    fn adopt(&self, config: &Arc<Config>, mode: SwitchMode) -> Result<(), String> {
        let old = self.shared.config.load_full();
        // First, so that new replicas are looked after when they are first asked.
        self.configure_replayers(config);
        if !(0..MEETINGS_MAX).any(|_| self.have_workers_use(config, mode)) {
            self.configure_replayers(&old);
            return Err(self.failed("some threads do not answer"));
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
        config.tell_ignored();
        info!(
            epoch = config.epoch,
            checksum = format!("{:016x}", config.checksum()),
            "configuration in use"
        );
        Ok(())
    }

    /// Whether all workers use `config` now; if not, none does.
    fn have_workers_use(&self, config: &Arc<Config>, mode: SwitchMode) -> bool {
        let (tell, told) = mpsc::channel();
        let seats = match mode {
            SwitchMode::Barrier => meeting::seats(self.workers.len()),
            SwitchMode::Independent => self.workers.iter().flat_map(|_| meeting::seats(1)).collect(),
        };
        for (worker, seat) in self.workers.iter().zip(seats) {
            worker.send(Control::Configure(Arc::clone(config), seat, tell.clone()));
        }
        drop(tell);
        let used = told.iter().all(|uses_it| uses_it);
        if !used {
            std::thread::park_timeout(MEETING_PAUSE);
        }
        used
    }

    /// Has nobody ask these servers anything, and those asked again that were withheld before.
    fn withhold(&self, lost: BTreeSet<String>) {
        let mut withheld = self.withheld.lock();
        for server in withheld.extract_if(.., |server| !lost.contains(server)) {
            self.shared.drained.lock().remove(&server);
            self.order(&server, AdminState::Undrain);
        }
        for server in lost {
            // What an operator has taken out of use stays so.
            if self.shared.drained.lock().insert(server.clone()) {
                warn!(
                    server,
                    "cannot reach a server: it gets no requests until it has been emptied"
                );
                self.order(&server, AdminState::Drain);
                withheld.insert(server);
            }
        }
    }

    /// Whether there is anything to clean.
    pub(crate) fn is_untidy(&self) -> bool {
        self.shared.old_values.is_due() || !self.withheld.lock().is_empty()
    }

    /// Cleans servers that no change waits for, and those that nobody may ask before.
    pub(crate) fn tidy(&self) {
        // An error: it is tried again.
        let config = self.shared.config.load_full();
        let changes = self.changing.lock().is_some();
        let _ = self
            .shared
            .old_values
            .tidy(&config, changes, &self.shared.settings.tls);
        let _one_at_a_time = self.changing.lock();
        self.withhold(self.shared.old_values.lost(&self.shared.config.load_full()));
    }

    /// The names of the servers that nobody may ask until they have been emptied.
    pub(crate) fn withheld(&self) -> BTreeSet<String> {
        self.withheld.lock().clone()
    }

    /// A configuration has this error, and is not used.
    fn refused(&self, error: ConfigError, file: Option<&Path>) -> String {
        match file {
            Some(file) => self.failed(&error.of_file(file).to_string()),
            None => self.failed(&error.to_string()),
        }
    }

    fn failed(&self, why: &str) -> String {
        let mut status = self.shared.status.lock();
        status.failures += 1;
        status.last_error = Some(why.to_owned());
        error!(
            why,
            "the configuration has an error: the router keeps using the old one"
        );
        why.to_owned()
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
                let sources = source::digests(&source.files);
                // Already told where it failed.
                let used = self.apply_of(source.value.into(), Some(&file.path), Order::by("file"));
                if used.is_ok() {
                    self.shared.status.lock().sources = sources;
                }
            }
            Some(Err(why)) => {
                self.shared.status.lock().last_attempt_unix = clock::unix().as_secs();
                self.failed(&why);
            }
        }
    }
}
