//! Applies the stored pool records (server lists and change phases): builds the workers' configuration, and saves
//! the state file.
//!
//! The order of these steps keeps the promises:
//!
//! 1. Note the keys that move, and hold those that move back. No worker can then read an old value by the new lists.
//! 2. Save the state file. A restart then knows each list that a worker has used.
//! 3. Switch the workers.
//! 4. Wait until earlier requests have ended. Only then confirm the records, and delete moved keys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordination::records::{DesiredState, PoolRecord};
use decisions::role::Stale;
use decisions::{Job, Move, Offer, Pool};
use discovery::table::{DiscoveredServer, Query};
use invalidation::{InForce, Rings as _};
use placement::transition::{Phase, ResizeRecord, addresses};
use servers::clock;
use servers::server::{Address, Listed, Source, unpinned};
use tracing::warn;

use super::state::Driver;
use crate::builder::expect_same_hashes;
use crate::clean_ups::{Share, Shares, StaleKeys};
use crate::error::ChangeError;
use crate::layout::{Layout, Placement, REPLICATED, Records, SCATTERED, special_kind};
use crate::progress_log::progress;
use crate::resize_log;
use crate::saved::{Saved, SavedRecord};
use crate::shared::Shared;
use crate::workers::SwitchMode;
use proxy::route::config::zone::OwnZone;
use proxy::route::tree::{Config, NAMES_TIMEOUT};

/// How long the router waits before it retries after failing to apply the pool records or to switch routes.
const FAILURE_REST: Duration = Duration::from_millis(500);
/// A pool's epoch (version number) grows by at least this much in one change of servers. The next constant is
/// the most that it can grow in one change.
const EPOCHS_OF_A_CHANGE: u64 = 4;
const EPOCHS_OF_ONE_CHANGE_MAX: u64 = 5;

/// Waits until these DNS names are resolved, or for a few seconds. Returns whether any name needed a lookup.
pub(crate) async fn resolve<'q>(shared: &Shared, queries: impl IntoIterator<Item = &'q Query>) -> bool {
    let table = shared.names.table();
    let unknown = queries.into_iter().filter(|query| !table.knows(query));
    let unknown: std::collections::BTreeSet<Query> = unknown.cloned().collect();
    if unknown.is_empty() {
        return false;
    }
    shared.names.resolve(unknown, NAMES_TIMEOUT).await;
    true
}

impl Driver {
    /// Makes the workers route new requests by the latest pool records (server lists and phases) read from the
    /// store.
    pub(super) async fn follow(&mut self) {
        let view = Arc::clone(&self.view);
        let records = view
            .rings
            .iter()
            .map(|(pool, ring)| (pool.clone(), ring.record.clone()));
        match self.follow_records(records.collect()).await {
            Ok(()) => {
                self.seen.heard = view.revision;
                self.seen.knew_until = self.in_touch_until().or(self.seen.knew_until);
                self.is_confirming = true;
                if self
                    .shared
                    .proxy
                    .cluster
                    .as_ref()
                    .is_some_and(|cluster| cluster.trouble.lock().is_some())
                {
                    self.shared.proxy.status.lock().apply_error = None;
                }
                self.set_trouble(None);
            }
            Err(error) => {
                self.rests_until = Some(clock::now() + FAILURE_REST);
                self.set_trouble(Some(error.to_string()));
                self.cannot_apply(&error);
            }
        }
    }

    async fn follow_records(&mut self, records: Records) -> Result<(), ChangeError> {
        let machines = Arc::clone(&self.builder.machines);
        if self.deployment.has_peers {
            expect_same_hashes(&self.layout, &records)?;
            self.join()?;
        }
        self.use_machines(&records);
        // The record's first entry for a name has the machine that is in use already, which needs no switch.
        let has_other_machines = machines != self.builder.machines && self.is_stale;
        let before = self.seen.followed.clone();
        let stored = records.clone();
        let records = self.layout.adapted(records);
        let routing =
            |record: &PoolRecord| (record.phase, Placement::before(record), Placement::after(record));
        let config = self.shared.proxy.config.load_full();
        let is_in_use = |pool: &str, record: &PoolRecord| {
            let placement = config.pool(pool).map(|view| Placement::of(view, self.deployment));
            record.phase == Phase::Steady
                && placement.is_none_or(|placement| placement == Placement::after(record))
        };
        let is_same = |(pool, record): (&String, &PoolRecord)| match before.get(pool) {
            Some(known) => routing(known) == routing(record),
            None => is_in_use(pool, record),
        };
        let is_next = |(pool, record): (&String, &PoolRecord)| {
            before
                .get(pool)
                .is_some_and(|known| (known.epoch..=known.epoch + 1).contains(&record.epoch))
        };
        let has_news = has_other_machines || !self.bypassed_by_others.is_empty();
        if self.serving.has_records() && !has_news && records.iter().all(is_same) {
            self.file.is_unsaved |= before != records;
            self.seen.followed = records;
            self.show_records();
        } else {
            self.carry_over_renames(&records);
            let mode = match self.serving.has_records() && records.iter().all(is_next) {
                true => SwitchMode::Independent,
                false => SwitchMode::Barrier,
            };
            self.adopt(self.layout.clone(), stored, mode).await?;
            self.log_phases(&before);
            self.hold_discovered();
        }
        if self.seen.is_joining() {
            self.mark_scattered();
        }
        let served = self.serving.followed();
        if self.lines.differ() {
            self.mark_after_takeover(&before);
            self.replace_passed_records();
        } else if let Some(served) = served {
            self.mark_what_became_old(&served);
        } else if !self.seen.is_joining() && self.deployment.has_coordinator {
            self.mark_outdated_lists(&before);
        }
        self.adopt_line();
        Ok(())
    }

    /// Marks keys as possibly stale if the records `before` were of a coordinator that the cluster has left behind.
    fn mark_after_takeover(&mut self, before: &Records) {
        for (pool, stale) in self.stale_after_takeover(before) {
            warn!(
                pool,
                "this router has used other servers than the new coordinator: deleting values that may be stale"
            );
            let now = self.seen.followed[&pool].clone();
            let moved_from = if stale == Stale::Moved {
                before.get(&pool)
            } else {
                None
            };
            self.mark_all_but(&pool, moved_from, &now);
            self.hold_stale_keys();
        }
    }

    /// Marks keys as possibly stale if another router has replaced the records `served` with newer ones. This router
    /// had them from a coordinator that was restored, so its writes went to the wrong servers.
    ///
    /// No change passes a router that is in touch, so nothing else lets the epoch jump with another placement.
    fn mark_outdated_lists(&mut self, served: &Records) {
        for (pool, was) in served.iter().filter(|(_, was)| was.phase == Phase::Steady) {
            let has_jumped = |now: &&PoolRecord| {
                now.epoch >= was.epoch + EPOCHS_OF_A_CHANGE && Placement::after(now) != Placement::after(was)
            };
            if let Some(now) = self.seen.followed.get(pool).filter(has_jumped).cloned() {
                warn!(
                    pool,
                    "another router knew a newer list of servers than the coordinator: deleting values that may be stale"
                );
                self.mark_all_but(pool, Some(was), &now);
                self.hold_stale_keys();
                if was.wanted_unix_ms > now.wanted_unix_ms {
                    // The restored record happened to have the list of a later request, which counted as done.
                    self.seen
                        .wants
                        .entry(pool.clone())
                        .or_insert_with(|| DesiredState {
                            spread: Some(was.spread.clone()),
                            unix_ms: was.wanted_unix_ms,
                            ..DesiredState::nothing_but(was.new.clone(), &was.cause)
                        });
                }
            }
        }
    }

    /// Marks the keys on the servers of `now` as possibly stale, except those that `was` placed there too.
    pub(super) fn mark_all_but(&mut self, pool: &str, was: Option<&PoolRecord>, now: &PoolRecord) {
        let placed = was.and_then(|was| self.builder.find(&self.base(), pool, &Placement::after(was)));
        let ring = placed.and_then(|placed| placed.view.ring().cloned());
        let owners = was.map(|was| addresses(&was.new)).unwrap_or_default();
        for address in &addresses(&now.new) | &addresses(&now.old) {
            let kept = if owners.contains(&address) {
                ring.clone()
            } else {
                None
            };
            let stale = StaleKeys::new(&address, vec![Share::Any], Vec::from_iter(kept.map(Share::Of)));
            self.moved.mark_misplaced(address, stale);
        }
    }

    /// Carries a server's state over to its new address when a pool record writes the same address differently.
    fn carry_over_renames(&mut self, records: &Records) {
        let mut renames = BTreeMap::new();
        for (pool, record) in records.iter().filter(|(_, record)| record.phase == Phase::Steady) {
            let known = self
                .seen
                .followed
                .get(pool)
                .filter(|known| known.phase == Phase::Steady);
            let pairs = known
                .into_iter()
                .flat_map(|known| known.new.iter().zip(&record.new));
            let renamed = pairs.filter(|(old, new)| old.name == new.name && old.address != new.address);
            renames.extend(renamed.map(|(old, new)| (old.address.clone(), new.address.clone())));
        }
        // A router in a cluster may have missed a whole change, so another address is no proof of a rename.
        let is_unpinned = |old: &str, new: &str| unpinned(old).is_some_and(|(plain, _)| plain == new);
        renames.retain(|old, new| !self.deployment.has_peers || is_unpinned(old, new));
        self.moved.rename(&renames);
        // The ledger knows that these are one machine.
        renames.retain(|old, new| !is_unpinned(old, new));
        // Pending deletes are stored by address and would no longer reach the renamed server, so treat all its
        // keys as stale.
        for status in self
            .shared
            .pending()
            .iter()
            .filter(|status| status.depth + status.in_doubt > 0 || status.is_stale)
        {
            if let Some(address) = renames.get(&status.replica.address.to_string()) {
                self.moved
                    .mark_stale(StaleKeys::new(address, vec![Share::Any], Vec::new()));
            }
        }
    }

    /// Marks keys as possibly stale if the servers changed while this router was cut off and used the old pool
    /// records `served`. Its writes may have gone to the wrong servers.
    fn mark_what_became_old(&mut self, served: &Records) {
        for (pool, was) in served {
            let Some(now) = self.seen.followed.get(pool).cloned() else {
                continue;
            };
            let steps = now.epoch.checked_sub(was.epoch).unwrap_or(u64::MAX);
            let is_same = Placement::after(&now) == Placement::after(was)
                && now.old == was.old
                && steps < EPOCHS_OF_A_CHANGE;
            if steps <= 1 || is_same {
                continue;
            }
            warn!(
                pool,
                "the coordinator can be reached again, and the servers have changed meanwhile: deleting values that may be stale"
            );
            // If this router missed several changes of servers, any key may have moved away and back, so all
            // keys count as possibly stale.
            let is_one_change = steps <= EPOCHS_OF_ONE_CHANGE_MAX && was.phase == Phase::Steady;
            self.mark_all_but(pool, is_one_change.then_some(was), &now);
        }
        self.hold_stale_keys();
    }

    /// Switches the workers to this router's own new routes, which have been waiting for other routers or for
    /// servers.
    pub(super) async fn switch_routes(&mut self) {
        let layout = self.own.layout.clone();
        let records = self.seen.followed.clone();
        // After a forced switch, other routers keep the former routes on purpose.
        let left =
            (!self.requests.switch().force && self.deployment.has_peers).then(|| self.layout.identity());
        self.seen.routes.abandon(left, &layout.identity());
        match self.adopt(layout, records, SwitchMode::Barrier).await {
            Ok(()) => self.requests.forget_switch(),
            Err(error) => {
                self.rests_until = Some(clock::now() + FAILURE_REST);
                self.cannot_apply(&error);
            }
        }
    }

    /// Rebuilds the configuration in use if DNS results, ejected servers or the router's own configuration have
    /// changed.
    pub(super) async fn rebuild_if_needed(&mut self) {
        if self.is_stale
            && let Err(error) = self.rebuild().await
        {
            // Retry only temporary errors. An invalid configuration stays invalid until something changes.
            self.is_stale = error.is_temporary();
            self.cannot_apply(&error);
        }
    }

    pub(super) async fn rebuild(&mut self) -> Result<(), ChangeError> {
        let is_own = self.layout.places_like(&self.own.layout) || !self.serving.has_records();
        let layout = if is_own { &self.own.layout } else { &self.layout }.clone();
        let has_records = self.serving.has_records();
        let adopted = self.adopt_if(
            has_records,
            layout,
            self.seen.followed.clone(),
            SwitchMode::Barrier,
        );
        adopted.await
    }

    async fn adopt(&mut self, layout: Layout, records: Records, mode: SwitchMode) -> Result<(), ChangeError> {
        self.adopt_if(true, layout, records, mode).await
    }

    /// Switches all workers to `layout` and `records`. If `serves` is false, the router still sends no requests
    /// to servers and saves no state.
    async fn adopt_if(
        &mut self,
        serves: bool,
        layout: Layout,
        records: Records,
        mode: SwitchMode,
    ) -> Result<(), ChangeError> {
        let base = match layout.places_like(&self.own.layout) {
            true => self.own.config.definition.clone(),
            false => self.base(),
        };
        let stored = records.clone();
        let records = layout.adapted(records);
        let mut config = self.builder.build(&base, &layout, &records)?;
        if resolve(&self.shared, &config.queries).await {
            config = self.builder.build(&base, &layout, &records)?;
        }
        let config = Arc::new(config);
        if serves {
            for (pool, record) in stored.iter() {
                // In a pool of such a kind, a server is asked for keys that it did not own.
                let is_special = |records: &Records| {
                    records
                        .get(pool)
                        .is_some_and(|record| special_kind(&record.hash).is_some())
                };
                if special_kind(&record.hash).is_none()
                    && is_special(&records)
                    && !is_special(&self.seen.followed)
                {
                    self.mark_unclean(&config, pool, record);
                }
            }
        }
        self.take_note(serves, &config, layout, records);
        // Save the state file first, so that no worker uses a pool record that would be lost in a restart.
        self.save_if_needed().await;
        self.is_stale = !self.workers.switch(&config, mode).await;
        if self.is_stale {
            return Err(ChangeError::ThreadsStuck);
        }
        self.announce(config);
        Ok(())
    }

    /// Updates the state that depends on `config`, such as possibly stale keys and the recipients of pending
    /// deletes. Call this before the workers get `config`.
    pub(super) fn take_note(&mut self, serves: bool, config: &Config, layout: Layout, records: Records) {
        let before = std::mem::replace(&mut self.layout, layout);
        self.seen.followed = records;
        self.set_has_records(serves);
        if !self.deployment.has_coordinator {
            self.found_own_records();
        }
        if serves {
            let is_listed = self.deployment.records_list_clean_ups;
            let layout = &self.layout;
            let is_recorded = |pool: &str| {
                is_listed && layout.record_of(pool).is_some() && layout.kind_of(pool) != Some(SCATTERED)
            };
            let shares = Shares::of(&config.pools, |pool| self.builder.moving(layout.record_of(pool)?));
            self.moved.placed(shares, |pool| {
                is_recorded(pool)
                    && before.record_of(pool).is_some()
                    && before.kind_of(pool) == layout.kind_of(pool)
            });
            let mut ended = self.seen.followed.clone();
            ended.retain(|pool, _| before.record_of(pool).is_some() && layout.record_of(pool).is_none());
            for (pool, record) in ended {
                self.mark_unclean(config, &pool, &record);
            }
            self.mark_regained(config);
            let is_changing = self.builder.all_moving().next().is_some() || !self.view.wants.is_empty();
            // After an edit while the router was down, only an earlier configuration has the tags of the list in force.
            let is_edited = self.seen.followed.iter().any(|(pool, record)| {
                (self.own.layout.pools.get(pool)).is_some_and(|own| own.hash != record.hash)
            });
            let earlier_matter =
                is_changing || is_edited || !self.seen.wants.is_empty() || !self.moved.clean_ups().is_empty();
            self.builder.remember(config);
            self.builder.used(config, earlier_matter);
            self.file.is_unsaved = true;
        }
        self.is_confirming = true;
        if serves {
            self.mark_old_replicas(&config.definition);
        }
        self.hold_stale_keys();
        // The workers read the former servers until they have switched, so a delete by pattern must still cover them.
        let former = self.shared.proxy.invalidations.servers();
        self.tell_ledger(config, if serves { &former } else { &[] });
        self.update_offer(config);
    }

    /// Gives the ledger every server that a worker may read: the servers of `config`, the old owners of moving keys,
    /// and `former`, the servers of the previous configuration.
    fn tell_ledger(&self, config: &Config, former: &[Arc<servers::server::Server>]) {
        let mut recipients = config.recipients();
        recipients.is_changing = self.builder.all_moving().next().is_some();
        let old_owners = self.builder.all_moving().flat_map(|(_, moving)| &moving.servers);
        for server in old_owners.chain(former) {
            recipients
                .servers
                .entry(server.address.clone())
                .or_insert_with(|| Arc::clone(server));
        }
        self.shared.proxy.invalidations.configure(recipients);
    }

    /// Makes this router delete the stale values on the servers that a pool's record lists as unclean,
    /// because the leading router no longer will.
    ///
    /// Every key that such a server does not own in the record counts as stale.
    fn mark_unclean(&mut self, config: &Config, pool: &str, record: &PoolRecord) {
        let placed = self
            .builder
            .find(&config.definition, pool, &Placement::after(record));
        let ring = placed.and_then(|placed| placed.view.ring().cloned());
        for address in &record.unclean {
            let owner = if addresses(&record.new).contains(address) {
                ring.clone()
            } else {
                None
            };
            let keeps = Vec::from_iter(owner.map(Share::Of));
            self.moved
                .mark_stale(StaleKeys::new(address, vec![Share::Any], keeps));
        }
    }

    /// Creates a record for each pool that can have one, and drops the records of other pools. A router without a
    /// coordinator can do this without consulting the store.
    fn found_own_records(&mut self) {
        let records = &mut self.seen.followed;
        let settings = &self.place.settings;
        records.retain(|pool, _| self.layout.pools.contains_key(pool));
        for (name, pool) in &self.layout.pools {
            records
                .entry(name.clone())
                .or_insert_with(|| pool.first_record(settings));
        }
    }

    /// Tells the rest of the router that `config` is in use.
    pub(super) fn announce(&mut self, config: Arc<Config>) {
        self.tell_ledger(&config, &[]);
        self.shared.proxy.server_lists.publish(&config);
        if let Some(role) = &self.shared.role {
            role.note_servers(
                config
                    .servers()
                    .map(|(_, server)| server.address.to_string())
                    .collect(),
            );
        }
        let old_owners = self.builder.all_moving().flat_map(|(_, moving)| &moving.servers);
        let servers = config
            .servers()
            .chain(self.own.config.servers())
            .map(|(_, server)| server);
        let files = servers
            .chain(old_owners)
            .filter_map(|server| Some(&server.tls.as_ref()?.files));
        self.shared.proxy.settings.tls.keep(files);
        progress!(
            config.epoch > 1 && self.shared.is_founding();
            epoch = config.epoch,
            checksum = format!("{:016x}", config.checksum()),
            "configuration in use"
        );
        self.shared.proxy.config.store(config);
        self.shared.proxy.status.lock().apply_error = None;
        self.watch_names();
        self.show_records();
    }

    pub(super) fn watch_names(&self) {
        let used = &self.shared.proxy.config.load().queries | &self.own.config.queries;
        let mut wanted = &used | &self.names_of_next_change;
        let old_owners = self.builder.all_moving().flat_map(|(_, moving)| &moving.servers);
        let named =
            old_owners.filter(|server| self.builder.machines.contains_key(&server.address.to_string()));
        wanted.extend(named.map(|server| Query::Host(server.address.host().to_owned())));
        wanted.extend(self.zone_query());
        wanted.extend(self.routers_query());
        self.shared.names.want(&wanted);
    }

    /// Returns the Kubernetes query from which this router learns its own zone. Loading a configuration does
    /// not wait for it, because a pod is listed only once it is ready.
    pub(super) fn zone_query(&self) -> Option<Query> {
        match self.shared.proxy.settings.defaults.zone.as_ref()? {
            OwnZone::Of(source) => Some(Query::Members(source.clone())),
            OwnZone::Named(_) => None,
        }
    }

    fn show_records(&self) {
        let Some(cluster) = &self.shared.proxy.cluster else {
            return;
        };
        let records = self.seen.followed.iter();
        let records = records.filter(|(pool, _)| self.layout.record_of(pool).is_some());
        let rings: BTreeMap<String, ResizeRecord> = records
            .map(|(pool, record)| (pool.clone(), record.ring.clone()))
            .collect();
        let epochs = rings.iter().map(|(pool, ring)| (pool.clone(), ring.epoch));
        let mut kinds = BTreeMap::new();
        if self.serving.has_records() {
            for (pool, shape) in &self.layout.shape.0 {
                kinds.insert(pool.clone(), shape.kind.clone());
            }
        }
        let mut abandoned = self.seen.routes.abandoned.clone();
        abandoned.retain(|left| self.serving.has_records() && *left != self.layout.identity());
        self.shared.proxy.invalidations.set_in_force(InForce {
            epochs: epochs.collect(),
            kinds,
            abandoned,
        });
        *cluster.rings.lock() = rings;
        self.offer_records();
    }

    fn log_phases(&self, before: &Records) {
        for (pool, record) in &self.seen.followed {
            let Some(known) = before.get(pool) else {
                self.warn_of_other_replicas(pool, record);
                continue;
            };
            resize_log::step(pool, known, record, self.shared.is_founding());
            if known.phase != record.phase && record.phase == Phase::Fence {
                self.shared.change.items_left.lock().remove(pool);
            }
        }
    }

    /// Logs a warning if the router's own configuration has another number of replicas for `pool` than the
    /// cluster has agreed on.
    pub(super) fn warn_of_other_replicas(&self, pool: &str, record: &PoolRecord) {
        let own = self.own.layout.pools.get(pool);
        if let Some(own) = own.filter(|own| {
            !self.deployment.configuration_is_desired_state && own.spread.copies != record.spread.copies
        }) {
            warn!(
                pool,
                cluster = record.spread.copies,
                configuration = own.spread.copies,
                "this router's configuration has another number of replicas than its cluster: it uses that of the cluster, until all routers have the new one"
            );
        }
    }

    /// Resets service discovery's current server list to the one that the cluster uses, whatever this router
    /// has discovered itself.
    fn hold_discovered(&self) {
        if self.deployment.configuration_is_desired_state {
            return;
        }
        for (pool, record) in &self.seen.followed {
            if record.phase == Phase::Steady
                && let Some(source) = self.source_of(pool)
                && self.layout.record_of(pool).is_some()
            {
                self.hold_list(source, record);
            }
        }
    }

    /// The source of discovery from which `pool` has all its servers.
    pub(super) fn source_of(&self, pool: &str) -> Option<Source> {
        match self.own.config.definition.servers(pool)?.servers.as_slice() {
            [entry] => match Listed::read(entry) {
                Ok(Listed::Several { source, .. }) => Some(source),
                _ => None,
            },
            _ => None,
        }
    }

    /// Takes the servers of `record` as the list of `source`. Later answers are changes of that list.
    pub(super) fn hold_list(&self, source: Source, record: &PoolRecord) {
        let members = record.new.iter().map(|server| DiscoveredServer {
            name: server.name.clone(),
            zone: record.spread.zone(&server.name).map(str::to_owned),
            ..DiscoveredServer::at(server.address.clone())
        });
        self.shared.names.hold(source, members);
    }

    /// Compares the key placement of the router's own configuration with that of `used`, and records the
    /// difference as a proposed change for the crate `decisions`.
    pub(super) fn update_offer(&mut self, used: &Config) {
        let own = &self.own.layout;
        let deployment = self.deployment;
        let pools = self
            .layout
            .shape
            .0
            .keys()
            .filter(|pool| self.layout.record_of(pool) == Some(pool));
        let pools = pools.filter_map(|pool| {
            let configured = match own.pools.get(pool) {
                Some(configured) if own.kind_of(pool) == self.layout.kind_of(pool) => Some(configured),
                _ => self.layout.pools.get(pool),
            };
            // A router whose own list is empty serves by the cluster's. As leader it must migrate and refill that pool.
            let adopted = || {
                if !deployment.has_peers {
                    return None;
                }
                let record = self.seen.followed.get(pool)?;
                Some(Pool {
                    hash: record.hash.clone(),
                    servers: record.new.clone(),
                    spread: record.spread.clone(),
                    is_discovered: false,
                })
            };
            Some((pool.clone(), configured.cloned().or_else(adopted)?))
        });
        self.seen.pools = pools.collect();
        let in_use = if self.serving.has_records() {
            &self.layout
        } else {
            own
        };
        self.seen.routes.shape.clone_from(&in_use.shape);
        self.seen.routes.handles.clone_from(&in_use.handles);
        let differs = !own.places_like(&self.layout) && self.serving.has_records();
        self.seen.routes.offered_handles = if differs { own.handles.clone() } else { None };
        self.seen.routes.offers = differs.then(|| own.shape.fingerprint());
        let moves = self.own.config.pools.iter().filter_map(|view| {
            let pool = view.pool.name.clone();
            let old = Placement::of(used.pool(&pool)?, deployment).servers;
            let new = Placement::of(view, deployment).servers;
            let has_record = own.record_of(&pool).is_some() && self.layout.record_of(&pool).is_some();
            (!has_record && addresses(&old) != addresses(&new)).then_some(Move { pool, old, new })
        });
        let changes_copies = own.shape.0.iter().any(|(pool, new)| {
            let old = self.layout.kind_of(pool);
            old.is_some_and(|old| (old == REPLICATED) != (new.kind == REPLICATED))
        });
        self.seen.offer = differs.then(|| Offer {
            moves: moves.collect(),
            changes_copies,
            ..self.requests.switch().clone()
        });
    }

    /// Blocks reads of possibly stale keys on servers that own those keys again, until the keys are deleted.
    pub(super) fn hold_stale_keys(&mut self) {
        let ledger = &self.shared.proxy.invalidations;
        let hold = |address: &str, stale: &StaleKeys| {
            ledger.hold(&Address::written(address), Arc::new(stale.clone()))
        };
        self.is_confirming |= self.moved.hold(hold);
        self.seen.is_suspicious |= self.seen.is_astray && !self.moved.is_astray();
        self.seen.is_astray = self.moved.is_astray();
        self.file.is_unsaved = true;
    }

    /// The names of the servers that get no reads until they have been emptied.
    pub(super) fn withheld(&self) -> Vec<String> {
        let held = self
            .moved
            .clean_ups()
            .in_use()
            .filter(|(_, stale, is_due)| *is_due && stale.keeps_nothing());
        held.map(|(address, ..)| self.name_of(address)).collect()
    }

    pub(super) fn name_of(&self, address: &str) -> String {
        let config = self.shared.proxy.config.load();
        let mut servers = config.servers().chain(self.own.config.servers());
        let server = servers.find(|(_, server)| server.address.to_string() == address);
        server.map_or(address, |(_, server)| &server.name).to_owned()
    }

    /// Checks whether all requests that began under earlier configurations have ended, and records it if so.
    pub(super) async fn confirm(&mut self) {
        let has_placeholders = |(pool, moving): (&String, &Arc<proxy::route::pool::transition::Moving>)| {
            let is_pull = self
                .seen
                .followed
                .get(pool)
                .is_some_and(|record| record.phase == Phase::Pull);
            let is_copying = |job: &Job| job.copies_in() == Some(pool);
            !is_pull && (!moving.placeholders_are_over() || self.jobs.running().any(is_copying))
        };
        let holds_up_switch =
            self.serving.pausing().is_some() && self.jobs.running().any(|job| job.copies_in().is_some());
        let uses_left_machine = self.hosts.in_use.is_waiting() && self.jobs.is_one_stopping();
        if !self.is_confirming
            || self.is_stale
            || uses_left_machine
            || holds_up_switch
            || self.builder.all_moving().any(has_placeholders)
        {
            return;
        }
        // A request that ends may leave a placeholder on a server, so check for placeholders again
        // afterwards.
        if !self.workers.old_requests_ended().await || self.builder.all_moving().any(has_placeholders) {
            return;
        }
        self.is_confirming = false;
        self.seen.confirmed = self.seen.heard;
        self.hosts.in_use.publish(&self.entries);
        self.seen.routes.paused = self.serving.pausing().unwrap_or(0);
        for address in self.moved.requests_ended(clock::now()) {
            let server = Address::written(&address);
            if self.shared.proxy.invalidations.awaits_flush(&server) {
                // It may also hold keys that it has never owned, and own them when it returns.
                self.moved
                    .mark_stale(StaleKeys::new(&address, vec![Share::Any], Vec::new()));
                self.hold_stale_keys();
            }
            self.shared.proxy.invalidations.dismiss(&server);
        }
    }

    /// Writes the state file, if anything in it has changed.
    pub(super) async fn save_if_needed(&mut self) {
        let published = self.shared.proxy.server_lists.last_published();
        let is_news = std::mem::take(&mut self.file.is_unsaved)
            || self.file.error.is_some()
            || published != self.file.list;
        if !is_news || !self.serving.has_records() {
            return;
        }
        let Some(directory) = &self.place.directory else {
            return;
        };
        // A coordinator keeps the requests that it has got. A router without one keeps all.
        let is_kept_here =
            |pool: &&String| !self.deployment.has_coordinator || self.seen.wants.contains_key(*pool);
        let pools = self.seen.followed.keys().filter(is_kept_here);
        let record = SavedRecord {
            cluster: self
                .shared
                .proxy
                .cluster
                .as_ref()
                .map(|cluster| cluster.name.clone()),
            source: self.own.source.clone(),
            own: self.own.config.definition.to_json(),
            written_lists: self.own.written_lists.clone(),
            shape: self.layout.shape.clone(),
            abandoned: self.seen.routes.abandoned.clone(),
            pools: self.seen.followed.clone(),
            line: self.lines.followed.clone(),
            wants: pools
                .filter_map(|pool| Some((pool.clone(), self.open_request(pool)?.clone())))
                .collect(),
            clean_ups: self.moved.clean_ups().clone(),
            machines: BTreeMap::clone(&self.builder.machines),
            left_machines: self.hosts.in_use.left().clone(),
            entries: self.entries.known().clone(),
            has_old_copies: self.refills.has_old_copies(),
            bypassed: self.history.bypassed.clone(),
            flush_unix: self.flush.due_unix(),
        };
        let configurations = self
            .builder
            .earlier
            .iter()
            .map(|earlier| earlier.to_json())
            .collect();
        let record = if host::without(host::Rule::RestartContinues) {
            None
        } else {
            Some(record)
        };
        let saved = Saved::new(configurations, published.clone(), record);
        let written = saved.write(&self.place.disk, directory).await;
        if let Err(error) = &written
            && self.file.error.is_none()
        {
            warn!(folder = %directory.display(), %error, "cannot save the list of servers that are in use: no resize begins until this is repaired");
        }
        self.file.error = written.err().map(|error| error.to_string());
        self.file.list = published;
    }
}
