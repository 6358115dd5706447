//! Starts the control loop from the saved state, so that a restarted router resumes its server lists and any
//! unfinished change of servers.

use std::collections::BTreeSet;
use std::sync::Arc;

use coordination::records::fingerprint;
use decisions::serving::{Gate, Serving};
use decisions::{Deployment, Observed, Predecessors, Timers};
use discovery::table::Query;
use placement::transition::{Phase, addresses};
use servers::clock;
use servers::health::eject::Ejector;
use servers::server::Source;
use tracing::warn;

use super::state::{Driver, Hosts, Lines, Own, Place, StateFile, Tasks};
use crate::admin_requests::AdminRequests;
use crate::builder::Builder;
use crate::clean_ups::{PendingCleanUps, Shares};
use crate::copy_limit::CopyLimit;
use crate::delayed_flush::FlushTimer;
use crate::entries::Entries;
use crate::error::ChangeError;
use crate::job_table::JobTable;
use crate::layout::{Layout, Placement};
use crate::machines::InUse;
use crate::moved_keys::MovedKeys;
use crate::refills::Refills;
use crate::regained::RouteHistory;
use crate::saved::{Saved, SavedRecord};
use crate::shared::Shared;
use crate::sources::Sources;
use crate::workers::Workers;
use proxy::route::config::definition::Definition;
use proxy::route::tree::Config;
use proxy::shared::FlushOrder;

impl Driver {
    /// Creates the driver at startup, and replaces the configuration in `shared` with one that uses the server
    /// lists from the saved state. It may block on DNS.
    pub fn new(shared: Arc<Shared>, place: Place, saved: Saved) -> Result<Self, ChangeError> {
        let mut driver = Self::fresh(shared, place, &saved);
        let cluster = driver
            .shared
            .proxy
            .cluster
            .as_ref()
            .map(|cluster| cluster.name.clone());
        let is_edited = (saved.record.as_ref()).is_some_and(|record| record.source != driver.own.source);
        if let Some(record) = &saved.record {
            let last = if is_edited || driver.deployment.has_peers {
                driver.builder.earlier.last()
            } else {
                None
            };
            let last = last.and_then(|last| driver.checked(last));
            let last = last.as_ref().or((!is_edited).then_some(&driver.own.config));
            driver.history = RouteHistory::restored(record.bypassed.clone(), last);
            let restored = |due_unix| FlushOrder {
                due_unix,
                state: None,
            };
            driver
                .shared
                .proxy
                .delayed_flush
                .replace(record.flush_unix.map(restored));
        }
        match saved.record {
            Some(record) if record.cluster == cluster => driver.restore(record),
            Some(record) => driver.moved = MovedKeys::new(record.clean_ups),
            None if !driver.deployment.records_list_clean_ups => driver.mark_earlier_configurations(),
            None => {}
        }
        let config = match driver.first_configuration() {
            Ok(config) => config,
            // The saved routes or servers are no longer valid, for example because their certificate files
            // are gone. Start from the router's own configuration instead.
            Err(error) => {
                warn!(%error, "cannot continue with the saved list of servers");
                driver.layout = driver.own.layout.clone();
                driver.set_has_records(!driver.deployment.has_coordinator);
                (driver.seen.followed, driver.seen.wants) = Default::default();
                driver.first_configuration()?
            }
        };
        let records = driver.seen.followed.clone();
        records
            .iter()
            .for_each(|(pool, record)| driver.warn_of_other_replicas(pool, record));
        driver.take_note(
            driver.serving.has_records(),
            &config,
            driver.layout.clone(),
            records,
        );
        driver.announce(Arc::new(config));
        if is_edited && driver.deployment.configuration_is_desired_state {
            driver.request_own_lists();
        }
        // Send no client requests to servers until the control loop has run once and saved the pool records.
        driver
            .shared
            .proxy
            .gate
            .set(if driver.deployment.has_coordinator {
                Gate::Closed
            } else {
                Gate::Paused
            });
        driver.started = clock::now();
        driver.shared.proxy.gate.set_start_end(driver.start_end());
        Ok(driver)
    }

    fn fresh(shared: Arc<Shared>, place: Place, saved: &Saved) -> Self {
        let deployment = Deployment::of(place.settings.mode);
        let config = Config::clone(&shared.proxy.config.load());
        let layout = Layout::of(&config, deployment);
        let earlier = saved.configurations.iter().cloned().map(Definition::from);
        let copy_limit = CopyLimit::new(shared.proxy.settings.warm_for);
        // Releases without replicas keep the configurations in the state file, and drop its record.
        let has_old_copies =
            (saved.record.as_ref()).map_or(!saved.configurations.is_empty(), |record| record.has_old_copies);
        Self {
            builder: Builder::new(Arc::clone(&shared), deployment, earlier.collect()),
            own: Own {
                source: fingerprint(config.definition.written()),
                written: layout.pools.clone(),
                written_lists: config.definition.written_lists(),
                config,
                layout: layout.clone(),
            },
            serving: Serving::new(place.settings.mode, clock::now()),
            started: clock::now(),
            lacks_records_since: None,
            has_served: false,
            has_store_failed: false,
            lines: Lines::default(),
            predecessors: Predecessors::new(shared.proxy.invalidations.former_ids()),
            shared,
            place,
            deployment,
            layout,
            workers: Workers::default(),
            view: Arc::default(),
            seen: Observed::default(),
            timers: Timers::default(),
            peers: invalidation::Peers::default(),
            stranded: None,
            written: None,
            rests_until: None,
            is_stale: false,
            is_confirming: false,
            moved: MovedKeys::new(PendingCleanUps::default()),
            history: RouteHistory::default(),
            bypassed_by_others: Vec::new(),
            flush: FlushTimer::default(),
            requests: AdminRequests::default(),
            sources: Sources::new(clock::now()),
            ejector: Ejector::default(),
            hosts: Hosts::default(),
            entries: Entries::default(),
            jobs: JobTable::new(copy_limit),
            refills: Refills::new(has_old_copies),
            tasks: Tasks::default(),
            allowance: Arc::default(),
            names_of_next_change: BTreeSet::new(),
            file: StateFile {
                is_unsaved: true,
                error: None,
                list: saved.published.clone().unwrap_or_default(),
            },
        }
    }

    fn checked(&self, definition: &Definition) -> Option<Config> {
        let shared = &self.shared;
        Config::check_with_names(
            definition,
            &shared.proxy.settings.defaults,
            &shared.proxy.live,
            &shared.names,
            1,
        )
        .ok()
    }

    fn restore(&mut self, record: SavedRecord) {
        let deployment = self.deployment;
        self.entries = Entries::restored(record.entries, &record.machines);
        self.builder.settings = self.entries.settings();
        self.hosts.in_use = InUse::restored(record.machines, record.left_machines);
        self.builder.machines = Arc::clone(self.hosts.in_use.machines());
        // Server lists set through the admin API stay in force until the list in the configuration file or on the
        // command line changes.
        let is_same_source = record.source == self.own.source;
        let own = &self.own.config.definition;
        let in_force = Definition::from(record.own);
        let kept = match is_same_source {
            true => (in_force.written() != own.written()).then_some(in_force),
            false if deployment.configuration_is_desired_state => {
                own.keeping(&in_force, &record.written_lists)
            }
            false => None,
        };
        // A router whose file has an error starts from its last configuration, which has the lists in force.
        if self.shared.proxy.status.lock().last_error.is_some() {
            self.own.written_lists = record.written_lists;
        }
        if let Some(config) = kept.and_then(|kept| self.checked(&kept)) {
            warn!(
                "this router uses the servers that it had before its restart, not those of its configuration"
            );
            self.own.layout = Layout::of(&config, deployment);
            self.own.config = config;
            self.layout = self.own.layout.clone();
        }
        self.moved = MovedKeys::new(record.clean_ups);
        self.seen.followed = record.pools;
        self.lines.followed = record.line;
        self.set_has_records(true);
        if host::without(host::Rule::RestartRemembersEjections) {
            self.moved = MovedKeys::new(PendingCleanUps::default());
        }
        if self.deployment.has_coordinator {
            if let Some(before) = self.builder.earlier.last().cloned() {
                let own = self.own.config.definition.clone();
                for pool in Vec::from_iter(self.seen.followed.keys().cloned()) {
                    self.note_leaving(&pool, &before, &own);
                }
            }
            let earlier = self
                .builder
                .earlier
                .last()
                .and_then(|earlier| self.checked(earlier));
            if let Some(mut layout) = earlier.map(|config| Layout::of(&config, deployment)) {
                layout.shape = record.shape;
                if !layout.places_like(&self.layout) {
                    self.layout = layout;
                }
            }
            self.seen.followed = self.layout.adapted(std::mem::take(&mut self.seen.followed));
            self.seen.routes.abandoned = record.abandoned;
            self.seen.wants = record.wants;
            self.seen
                .wants
                .retain(|pool, _| is_same_source && self.layout.record_of(pool).is_some());
            return;
        }
        if is_same_source {
            self.keep_unanswered_lists();
        }
        let base = self.own.config.definition.clone();
        for (pool, saved) in std::mem::take(&mut self.seen.followed) {
            let Some(own) = self.own.layout.pools.get(&pool) else {
                continue;
            };
            let before = Placement::before(&saved);
            let after = Placement::after(&saved);
            // Do not resume with saved servers that discovery no longer returns, because other programs may
            // use their addresses by now.
            let continues = after == Placement::wanted(own) || !own.is_discovered;
            let mut is_known = |placement| self.builder.find(&base, &pool, placement).is_some();
            // Resume the saved record only if its server lists still apply. Otherwise the configured list is
            // used at once, and the keys that move are marked as possibly stale.
            if continues && is_known(&after) && (saved.phase == Phase::Steady || is_known(&before)) {
                if is_same_source && let Some(desired) = record.wants.get(&pool) {
                    self.seen.wants.insert(pool.clone(), desired.clone());
                }
                self.seen.followed.insert(pool, saved);
            }
        }
    }

    /// Goes on with the saved servers of each pool whose source of discovery has not answered.
    fn keep_unanswered_lists(&mut self) {
        let known = self.shared.names.table();
        let mut has_held = false;
        for (pool, record) in &self.seen.followed {
            let is_unanswered = |source: &Source| !known.knows(&Query::Members(source.clone()));
            if let Some(source) = self.source_of(pool).filter(is_unanswered) {
                warn!(pool, %source, "discovery has not answered: this router uses the servers that it had before its restart");
                self.hold_list(source, record);
                has_held = true;
            }
        }
        let definition = &self.own.config.definition;
        if let Some(config) = has_held.then(|| self.builder.check(definition).ok()).flatten() {
            self.own.layout = Layout::of(&config, self.deployment);
            self.own.config = config;
            self.layout = self.own.layout.clone();
        }
    }

    /// Requests a change from each pool's saved server list to its configured one, which may have been edited
    /// while the router was stopped.
    fn request_own_lists(&mut self) {
        for (name, pool) in self.own.layout.pools.clone() {
            let mut desired = self.desired_state_of(&name, &pool, "start");
            // Mark the saved servers as leaving on request, so that the safety check against removing many
            // servers does not block the change. The router may have no admin port through which to force it.
            let saved = self.seen.followed.get(&name).into_iter();
            desired.leaving = saved.flat_map(|record| addresses(&record.new)).collect();
            self.request(&name, desired);
        }
    }

    /// Works out which servers may hold stale keys from a state file without `record`, which contains only
    /// past configurations.
    fn mark_earlier_configurations(&mut self) {
        let mut clean_ups = PendingCleanUps::default();
        for config in self
            .builder
            .earlier
            .iter()
            .filter_map(|earlier| self.checked(earlier))
        {
            clean_ups.advance(Shares::of(&config.pools, |_| None), |_| false);
        }
        self.moved = MovedKeys::new(clean_ups);
    }

    fn first_configuration(&mut self) -> Result<Config, ChangeError> {
        let base = self.base();
        let shared = Arc::clone(&self.shared);
        let mut config = self.builder.build(&base, &self.layout, &self.seen.followed)?;
        if !config
            .queries
            .iter()
            .all(|query| shared.names.table().knows(query))
        {
            shared
                .names
                .ask(&config.queries, proxy::route::tree::NAMES_TIMEOUT);
            config = self.builder.build(&base, &self.layout, &self.seen.followed)?;
        }
        Ok(config)
    }
}
