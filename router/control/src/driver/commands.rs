//! Turns configuration reloads and admin commands into requests for new server lists and proposals for new
//! routes, on which the control loop then acts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use coordination::records::{DesiredState, fingerprint};
use decisions::Pool;
use decisions::requests::{self, Refusal, Request, Requests};
use placement::Spread;
use placement::transition::{Server, addresses};
use servers::clock;
use tracing::warn;

use super::state::{Driver, report_failure, report_success};
use crate::builder::expect_same_hashes;
use crate::clean_ups::{Share, StaleKeys};
use crate::command::{Answer, Command, KeyMigration, Latest, ListChange, ListsInForce};
use crate::error::ChangeError;
use crate::layout::{Layout, Placement};
use crate::renames;
use proxy::route::config::check::ConfigError;
use proxy::route::config::definition::Definition;
use proxy::route::tree::Config;

impl Driver {
    /// Executes a command from the admin API or the file watcher. Errors in sending the result are ignored,
    /// because the caller may have stopped waiting.
    pub(super) async fn handle(&mut self, command: Command) {
        // Mark a change as waiting now, because the caller may read the progress before the control loop next
        // updates it.
        if !matches!(command, Command::Latest(_)) {
            let progress = &self.shared.change.progress;
            progress.send_modify(|progress| {
                progress.is_waiting = true;
                progress.is_unapplied = true;
            });
        }
        match command {
            Command::Load(definition, file, lists, answer) => {
                let loaded = self.load(definition, file.as_deref(), lists).await;
                match &loaded {
                    Ok(()) => report_success(&self.shared),
                    Err(error) => report_failure(&self.shared, error),
                }
                let _ = answer.send(loaded);
            }
            Command::Change(change, answer) => self.change(change, answer).await,
            Command::Request(change, answer) => drop(answer.send(self.begin_change(&change).await.map(drop))),
            Command::Latest(answer) => drop(answer.send(Ok(self.all_latest()))),
            Command::Force(answer) => {
                self.force();
                let _ = answer.send(Ok(()));
            }
            Command::Abort(answer) => drop(answer.send(Ok(self.abort().err().map(Refusal::reason)))),
            Command::Leave(server, answer) => drop(answer.send(self.leave(&server))),
        }
    }

    /// Validates a new configuration for this router, and checks that its hash functions match the cluster's.
    fn check(&self, definition: &Definition, file: Option<&Path>) -> Result<(Config, Layout), ChangeError> {
        let checked = self.builder.check(definition).map_err(|error| match file {
            Some(file) => error.of_file(file),
            None => error,
        });
        let config = checked?;
        let layout = Layout::of(&config, self.deployment);
        if self.deployment.has_peers {
            expect_same_hashes(&layout, &self.seen.followed)?;
        }
        Ok((config, layout))
    }

    /// Replaces the router's own configuration. Returns the key placement of the previous one.
    pub(super) fn set_own(&mut self, config: Config, layout: Layout) -> Layout {
        self.builder.remember(&config);
        if !layout.places_like(&self.own.layout) {
            self.requests.forget_switch();
        }
        self.own.config = config;
        let before = std::mem::replace(&mut self.own.layout, layout);
        self.update_offer(&self.shared.proxy.config.load_full());
        self.watch_names();
        self.file.is_unsaved = true;
        before
    }

    async fn load(
        &mut self,
        definition: Definition,
        file: Option<&Path>,
        lists: ListsInForce,
    ) -> Result<(), ChangeError> {
        let (mut config, mut layout) = self.check(&definition, file)?;
        let written = layout.pools.clone();
        let keeps_lists =
            self.deployment.configuration_is_desired_state && lists == ListsInForce::KeepUnlessEdited;
        if keeps_lists
            && let Some(kept) = definition.keeping(&self.own.config.definition, &self.own.written_lists)
        {
            (config, layout) = self.check(&kept, file)?;
        }
        config.log_ignored();
        self.own.source = fingerprint(definition.written());
        self.own.written = written;
        self.own.written_lists = definition.written_lists();
        let before = self.set_own(config, layout);
        for (name, pool) in self.own.layout.pools.clone() {
            let earlier = before.pools.get(&name);
            // In a cluster, request a change only if the file's server list was edited. An unchanged list must
            // not undo what the cluster has decided since.
            let is_edited =
                earlier.is_some_and(|earlier| edition(earlier) != edition(&pool)) && !pool.is_discovered;
            // A second request for the same list would drop what the operator has said in the first, such as `--cold`.
            if keeps_lists && earlier == Some(&pool) && self.open_request(&name).is_some() {
                continue;
            }
            if is_edited || self.deployment.configuration_is_desired_state {
                let edit = earlier.map(|earlier| (edition(earlier), edition(&pool)));
                let mut pool = self.as_cluster_spells(pool, &self.own.config);
                if let Some((_, spread)) = self.latest(&name)
                    && !self.deployment.configuration_is_desired_state
                {
                    // In a cluster, keep the pool's current number of replicas per key. That number changes
                    // only once all routers are configured with the new one.
                    pool.spread.copies = spread.copies;
                }
                self.note_settings(&name, &self.own.config.definition.clone());
                let desired = DesiredState {
                    edit: if self.deployment.configuration_is_desired_state {
                        None
                    } else {
                        edit
                    },
                    ..self.desired_state_of(&name, &pool, "file")
                };
                self.request(&name, desired);
            }
        }
        if self.seen.offer.is_none() {
            self.rebuild().await?;
        }
        Ok(())
    }

    /// Returns the servers, number of replicas and zones that a pool will have once its requested change of
    /// servers is applied.
    fn latest(&self, pool: &str) -> Option<(Vec<Server>, Spread)> {
        let record = self.seen.followed.get(pool)?;
        Some(match self.open_request(pool).filter(|desired| !desired.back) {
            Some(desired) => (desired.servers.clone(), desired.spread_after(record)),
            None => (record.new.clone(), record.spread.clone()),
        })
    }

    fn all_latest(&self) -> Latest {
        let mut definition = self.own.config.definition.clone();
        let mut discovered = BTreeMap::new();
        for pool in self.own.config.pools.iter().map(|view| &view.pool.name) {
            let list = definition.servers(pool).filter(|list| list.is_discovered());
            // A router without a coordinator has the newest list in its own configuration.
            if let Some((servers, spread)) = self.latest(pool)
                && (!self.deployment.configuration_is_desired_state || list.is_some())
            {
                definition = definition.with_agreed(pool, &servers, &spread, &self.builder.settings);
            }
            discovered.extend(list.map(|list| (pool.clone(), list.servers)));
        }
        Latest {
            definition,
            discovered,
            met: self.moved.clean_ups().met(),
        }
    }

    /// Returns the fingerprint of the service discovery result from which a pool's latest server list was
    /// made.
    fn found_by_cluster(&self, pool: &str) -> Option<String> {
        match self.open_request(pool) {
            Some(desired) => desired.found.clone(),
            None => self.seen.followed.get(pool)?.found.clone(),
        }
    }

    /// Whether a pool with another record has a server of this one. A copy would take that pool's items along.
    fn shares_servers(&self, pool: &str) -> bool {
        let own = self
            .seen
            .followed
            .get(pool)
            .map(|record| addresses(&record.new))
            .unwrap_or_default();
        let mut others = (self.seen.followed.iter())
            .filter(|(other, _)| *other != pool && self.layout.record_of(other) == Some(other));
        others.any(|(_, record)| !own.is_disjoint(&addresses(&record.new)))
    }

    /// Gives the servers of `pool`, which is part of `wanted`, the addresses under which the cluster uses them already.
    ///
    /// Routers know a server's pending deletes by its address, so a cluster cannot take another spelling.
    fn as_cluster_spells(&self, mut pool: Pool, wanted: &Config) -> Pool {
        if !self.deployment.has_peers || pool.is_discovered {
            return pool;
        }
        let used = self.shared.proxy.config.load();
        let names = self.shared.names.table();
        for (old, new) in renames::still_resolving(&used, wanted, &names) {
            for server in pool.servers.iter_mut().filter(|server| server.address == new) {
                warn!(
                    in_use = old,
                    written = new,
                    "both addresses lead to one server: the cluster keeps the one in use"
                );
                server.address.clone_from(&old);
            }
        }
        pool
    }

    /// Builds the request to change a pool's servers to those in the router's own configuration.
    pub(super) fn desired_state_of(&mut self, name: &str, pool: &Pool, cause: &str) -> DesiredState {
        let mut desired = DesiredState {
            cold: self.shared.proxy.settings.warm_for.is_zero() || self.shares_servers(name),
            hash: self
                .deployment
                .configuration_is_desired_state
                .then(|| pool.hash.clone()),
            spread: Some(pool.spread.clone()),
            unix_ms: u64::try_from(clock::unix().as_millis()).unwrap_or(u64::MAX),
            ..DesiredState::nothing_but(pool.servers.clone(), cause)
        };
        if let Some(record) = self.seen.followed.get(name)
            && !self.deployment.has_peers
        {
            desired.renames = renames::between(&self.shared.proxy.config.load(), &self.own.config);
            let mut renamed = Placement::after(record);
            for server in &mut renamed.servers {
                server.address = desired
                    .renames
                    .get(&server.address)
                    .unwrap_or(&server.address)
                    .clone();
            }
            if !desired.renames.is_empty() && self.builder.find(&self.base(), name, &renamed).is_none() {
                // The address renames cannot be applied, so change servers without copying. The source and the
                // destination of a copy would be the same server.
                desired.renames = Default::default();
                desired.cold = true;
            }
        }
        desired
    }

    /// Queues a requested server list for writing to the record store. It replaces any request for this pool
    /// that is still queued.
    pub(super) fn request(&mut self, pool: &str, desired: DesiredState) {
        if self.layout.record_of(pool) != Some(pool) {
            return;
        }
        let record = self.seen.followed.get(pool);
        let is_in_force = record.is_some_and(|record| requests::is_in_force(&desired, record));
        if is_in_force && desired.force && host::without(host::Rule::RepeatedListChangesNothing) {
            let joined = record.map(|record| &addresses(&record.new) - &addresses(&record.old));
            for address in joined.unwrap_or_default() {
                self.moved
                    .mark_stale(StaleKeys::new(&address, vec![Share::Any], Vec::new()));
            }
            self.hold_stale_keys();
        }
        if !is_in_force {
            self.requests.forget_notes();
        }
        // Only an abort can be refused.
        let _ = self.submit(Request::List(pool.to_owned(), Box::new(desired)));
    }

    fn submit(&mut self, request: Request) -> Result<BTreeMap<String, DesiredState>, Refusal> {
        let queued = Requests::new(self.place.settings.mode, &self.view, &mut self.seen).submit(request)?;
        self.file.is_unsaved |= !queued.is_empty();
        Ok(queued)
    }

    async fn change(&mut self, change: ListChange, answer: Answer<bool>) {
        match self.begin_change(&change).await {
            Ok((pool, placement)) => self.requests.wait(pool, placement, answer),
            Err(error) => drop(answer.send(Err(error))),
        }
    }

    /// Starts an operator's change of servers. Returns the pool's name and, if the pool has a record, its
    /// future hash and servers.
    async fn begin_change(
        &mut self,
        change: &ListChange,
    ) -> Result<(String, Option<Placement>), ChangeError> {
        let name = &change.pool;
        if change.is_members
            && self
                .open_request(name)
                .is_some_and(|request| request.from != decisions::MEMBER)
        {
            return Ok((name.clone(), None));
        }
        let mut definition = self.own.config.with_servers(name, change.list.clone())?;
        let latest = if self.deployment.configuration_is_desired_state {
            None
        } else {
            self.latest(name)
        };
        let keeps_servers = change.list.servers.is_empty();
        if keeps_servers {
            definition = self.own.config.definition.clone();
        }
        if let Some((servers, spread)) = latest {
            if keeps_servers {
                definition = definition.with_agreed(name, &servers, &spread, &self.builder.settings);
            }
            definition = definition.with_replicas(name, spread.copies);
        }
        if let Some(replicas) = change.replicas {
            definition = definition.with_replicas(name, replicas);
        }
        if let Some(hash) = &change.hash {
            definition = definition.with_hash(name, hash.clone());
        }
        let (config, layout) = self.check(&definition, None)?;
        self.expect_record(name, &layout)?;
        let pool = if self.layout.record_of(name) == Some(name) {
            layout.pools.get(name).cloned()
        } else {
            None
        };
        if let Some(pool) = pool
            .as_ref()
            .filter(|pool| !self.deployment.configuration_is_desired_state && !pool.is_discovered)
        {
            self.expect_followable(name, pool, &config)?;
            self.note_settings(name, &config.definition);
        }
        let pool = pool.map(|pool| self.as_cluster_spells(pool, &config));
        // In a cluster, a fixed server list goes into the pool's record, not into this router's configuration.
        // A discovered list is adopted only when most routers find it.
        if self.deployment.configuration_is_desired_state
            || pool.as_ref().is_none_or(|pool| pool.is_discovered)
        {
            self.set_own(config, layout);
            if change.force && self.seen.offer.is_some() {
                self.requests.set_switch_forced(true);
            }
            self.update_offer(&self.shared.proxy.config.load_full());
        }
        self.requests.forget_notes();
        if let Some(pool) = pool
            .as_ref()
            .filter(|pool| self.deployment.configuration_is_desired_state || !pool.is_discovered)
        {
            let cause = if change.is_members {
                decisions::MEMBER
            } else {
                "POST /topology"
            };
            let mut desired = self.desired_state_of(name, pool, cause);
            desired.force = change.force;
            desired.cold |= change.how == KeyMigration::Drop;
            desired.found = match keeps_servers {
                true => self.found_by_cluster(name),
                false => self.view.found(name).cloned(),
            };
            self.request(name, desired);
        } else if self.seen.offer.is_none() {
            self.rebuild().await?;
        }
        self.shared.proxy.status.lock().last_success_unix = clock::unix().as_secs();
        Ok((name.clone(), pool.as_ref().map(Placement::wanted)))
    }

    /// Fails if `wanted` has other servers for a pool that gets its record only when the routers have switched their
    /// routes. This router would change alone, and the record would then take the change back.
    fn expect_record(&self, name: &str, wanted: &Layout) -> Result<(), ChangeError> {
        match self.awaits_record(name) && wanted.pools.get(name) != self.own.layout.pools.get(name) {
            true => Err(ChangeError::AwaitsRecord(name.to_owned())),
            false => Ok(()),
        }
    }

    /// Fails if routers with this configuration could not use the servers of `pool` as `wanted` has them. For a
    /// server that a router's file lists, that file's settings count.
    fn expect_followable(&self, name: &str, pool: &Pool, wanted: &Config) -> Result<(), ChangeError> {
        let written = wanted.definition.settings(name).into_iter();
        let settings = written
            .map(|(address, settings)| ((name.to_owned(), address), settings))
            .collect();
        let definition =
            Placement::wanted(pool).put_into(self.own.config.definition.clone(), name, &settings);
        let followed = self.builder.check(&definition)?;
        let [wanted, followed] =
            [wanted, &followed].map(|config| config.servers().filter(|(of, _)| *of == name));
        let mut pairs = wanted
            .zip(followed)
            .map(|((_, wanted), (_, followed))| (wanted, followed));
        let Some((server, _)) =
            pairs.find(|(wanted, followed)| wanted.tls.is_some() != followed.tls.is_some())
        else {
            return Ok(());
        };
        let (how, suffix) = if server.tls.is_some() {
            ("without", "")
        } else {
            ("with", ":ascii:tls")
        };
        let message = format!(
            "the routers would connect to {} {how} TLS, as their configuration says. Write {}{suffix}, or change the server in the \
             configuration of each router",
            server.name, server.address
        );
        let path = "servers".to_owned();
        Err(ConfigError { path, message }.into())
    }

    fn force(&mut self) {
        self.adopt_strangers();
        // Only an abort can be refused.
        let _ = self.submit(Request::Force);
        self.requests.set_switch_forced(self.seen.offer.is_some());
        self.update_offer(&self.shared.proxy.config.load_full());
    }

    /// Cancels the waiting changes of servers or, if there are none, rolls back the running ones. Returns the
    /// reason if neither is possible.
    fn abort(&mut self) -> Result<(), Refusal> {
        let queued = self.submit(Request::Abort)?;
        if self.seen.offer.is_some() {
            self.take_own(&self.base());
        }
        // A router without a coordinator also has the list in its own configuration.
        for (pool, desired) in queued {
            let is_written = self
                .own
                .layout
                .pools
                .get(&pool)
                .is_some_and(|own| !own.is_discovered);
            if !is_written {
                continue;
            }
            let (Some(hash), Some(spread)) = (desired.hash, desired.spread) else {
                continue;
            };
            let placement = Placement {
                hash,
                servers: desired.servers,
                spread,
            };
            if let Some(placed) = self.builder.find(&self.base(), &pool, &placement) {
                let own = self.own.config.definition.clone();
                if self.own.layout.pools[&pool].hash == placement.hash {
                    self.take_own(&placement.put_into(own, &pool, &self.builder.settings));
                } else {
                    self.take_own(&placed.definition);
                }
            }
        }
        Ok(())
    }

    /// Restores an earlier valid configuration as the router's own configuration.
    fn take_own(&mut self, definition: &Definition) {
        if let Ok((config, layout)) = self.check(definition, None) {
            self.set_own(config, layout);
        }
    }

    /// Takes a server out of all its pools. Repeating this changes nothing.
    fn leave(&mut self, name: &str) -> Result<(), ChangeError> {
        let mut pools = self
            .own
            .config
            .servers()
            .filter(|(_, server)| server.name == name);
        if let Some((pool, _)) = pools.find(|(pool, _)| self.awaits_record(pool)) {
            return Err(ChangeError::AwaitsRecord(pool.to_owned()));
        }
        drop(pools);
        self.sources.on_leave(name, clock::now());
        self.adopt_discovered();
        let used = self.shared.proxy.config.load_full();
        let leaving = used
            .servers()
            .filter(|(_, server)| self.sources.is_leaving(&server.name));
        let leaving: BTreeSet<String> = leaving.map(|(_, server)| server.address.to_string()).collect();
        let (config, layout) = self.check(&self.own.config.definition.clone().without_server(name), None)?;
        if self.deployment.configuration_is_desired_state || layout.shape != self.own.layout.shape {
            self.set_own(config, layout);
            self.requests.set_leaving_with_switch(&leaving);
            self.update_offer(&used);
        }
        for (pool, record) in self.seen.followed.clone() {
            let (mut servers, spread) = self.latest(&pool).unwrap_or_default();
            // A waiting request that lacks the server already must still learn that the server asked to leave.
            let is_unmarked = |desired: &DesiredState| {
                let mut own = record.new.iter().filter(|server| server.name == name);
                own.any(|server| !(&desired.leaving | &self.seen.leaving).contains(&server.address))
            };
            let is_listed = servers.iter().any(|server| server.name == name);
            if !is_listed && !self.open_request(&pool).is_some_and(is_unmarked) {
                continue;
            }
            servers.retain(|server| server.name != name);
            let own = if self.deployment.configuration_is_desired_state {
                self.own.layout.pools.get(&pool).cloned()
            } else {
                None
            };
            let without = own.unwrap_or(Pool {
                hash: record.hash.clone(),
                servers,
                spread,
                is_discovered: false,
            });
            if !without.servers.is_empty() {
                let desired = DesiredState {
                    leaving: leaving.clone(),
                    ..self.desired_state_of(&pool, &without, decisions::LEAVE)
                };
                self.request(&pool, desired);
            }
        }
        Ok(())
    }
}

/// Returns a fingerprint of a pool's configured servers and their zones. For a pool without zones, it equals
/// that of the servers alone, as in stored records and at routers of 0.6.0.
fn edition(pool: &Pool) -> String {
    match pool.spread.zones.is_empty() {
        true => fingerprint(&pool.servers),
        false => fingerprint(&(&pool.servers, &pool.spread.zones)),
    }
}
