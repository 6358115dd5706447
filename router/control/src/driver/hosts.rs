//! Carries out the decisions of [`crate::machines`], and asks DNS again when a name may have moved.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use coordination::records::DesiredState;
use decisions::{Decision, Job, Pool};
use discovery::table::Query;
use invalidation::Scope;
use placement::transition::addresses;
use servers::health::ServerState;
use servers::server::{Address, Server};
use tracing::info;

use super::state::{Driver, Hosts};
use crate::jobs;
use crate::layout::Records;
use crate::machines::{self, Effect, Facts, NewAddresses, host_of};
use crate::same_server::one_machine;

impl Driver {
    pub(super) fn facts(&self) -> Facts<'_> {
        Facts {
            settings: &self.place.settings,
            view: &self.view,
            seen: &self.seen,
            layout: &self.layout,
            entries: &self.entries,
            dns: self.shared.names.table(),
            keeps_names: self.keeps_names(),
            is_reachable: self.serving.is_reachable(),
            has_session: self.in_touch_until().is_some(),
        }
    }

    fn decide<T>(&mut self, decide: impl FnOnce(&mut Hosts, &Facts<'_>) -> T) -> T {
        let mut hosts = std::mem::take(&mut self.hosts);
        let decision = decide(&mut hosts, &self.facts());
        self.hosts = hosts;
        decision
    }

    /// The server in use at `address`, also if it is leaving its pool.
    fn server_in_use(&self, address: &str) -> Option<Arc<Server>> {
        let config = self.shared.proxy.config.load();
        let old_owners = self.builder.all_moving().flat_map(|(_, moving)| &moving.servers);
        let mut servers = config.servers().map(|(_, server)| server).chain(old_owners);
        servers
            .find(|server| server.address.to_string() == address)
            .cloned()
    }

    pub(super) fn use_machines(&mut self, records: &Records) {
        let ledger = Arc::clone(&self.shared.proxy.invalidations);
        for effect in self.decide(|hosts, facts| hosts.in_use.follow(facts, records)) {
            match effect {
                Effect::Moved(address, ip) => {
                    if let Some(server) = self.server_in_use(&address) {
                        info!(server = server.name, %ip, "the name of a server has a new address");
                    }
                }
                // The server is not read until it is empty, so nothing has to wait for the result.
                Effect::Empty(address) => drop(
                    self.server_in_use(&address)
                        .map(|server| ledger.record(&server, Scope::All)),
                ),
                Effect::PassLateWrites { from, to } => {
                    ledger.share_late_writes(&Address::written(&from), &Address::written(&to));
                }
                Effect::EndJobs => self.run_jobs(&Decision::default()),
                Effect::Rebuild => {
                    self.builder.machines = Arc::clone(self.hosts.in_use.machines());
                    self.file.is_unsaved = true;
                    self.is_confirming = true;
                    self.names_changed();
                    // The machine of a leaving server is not part of the configuration.
                    self.is_stale |= self.builder.all_moving().next().is_some();
                }
            }
        }
    }

    /// Fails if `server` would join a pool at the machine of another server that stays in it. Their names may have
    /// swapped, and the other one has not switched yet.
    pub(super) fn expect_own_machine(&self, pool: &str, server: &Server) -> Result<(), String> {
        let address = server.address.to_string();
        let config = self.shared.proxy.config.load();
        let wanted = self
            .open_request(pool)
            .map(|desired| addresses(&desired.servers))
            .unwrap_or_default();
        let members = || {
            config
                .servers()
                .filter(|(of, _)| *of == pool)
                .map(|(_, member)| member)
        };
        let is_there = |other: &&Arc<Server>| {
            let other_address = other.address.to_string();
            let stays = wanted.contains(&other_address) && self.builder.machines.contains_key(&other_address);
            stays && !other.at.is_empty() && other.at == server.at
        };
        match members().find(is_there) {
            Some(other) if members().all(|member| member.address != server.address) => {
                Err(format!("{address} leads to the machine of {}", other.name))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn poll_hosts(&mut self, now: Instant) {
        // A router that joins keeps what it has until it follows the records.
        if self.serving.has_records() {
            // The entries may already be those of newer records.
            if self.seen.heard >= self.view.published() || !self.serving.is_reachable() {
                self.use_machines(&self.seen.followed.clone());
            }
            self.answer_questions(now);
            self.narrow_names(now);
            self.rename_successors();
            for pool in machines::withdrawals(&self.facts()) {
                info!(
                    pool,
                    "the new machine of a server does not answer, and its name no longer leads there"
                );
                let desired = self.desired_addresses(&pool, &BTreeMap::new());
                self.request(&pool, desired);
            }
        }
        let config = self.shared.proxy.config.load_full();
        let used = &self.builder.machines;
        let replies = config.servers().filter_map(|(_, server)| {
            let address = server.address.to_string();
            let replies = || self.shared.proxy.registry.seen(&server.name).replies;
            used.contains_key(&address).then(|| (address, replies()))
        });
        if let Some(idle) = self.hosts.inquiry.idle(replies, now) {
            self.ask_dns_again(idle);
        }
    }

    /// Looks up the names of servers that fail, are in question or are `idle`.
    fn ask_dns_again(&self, idle: Vec<String>) {
        let config = self.shared.proxy.config.load();
        let fails = |name: &str| {
            matches!(
                self.shared.proxy.registry.state(name),
                ServerState::SoftTko | ServerState::HardTko
            )
        };
        let old_owners = self.builder.all_moving().flat_map(|(_, moving)| &moving.servers);
        let servers = config.servers().map(|(_, server)| server).chain(old_owners);
        let failing = Vec::from_iter(servers.filter(|server| fails(&server.name)));
        let addresses = self
            .hosts
            .inquiry
            .addresses()
            .cloned()
            .chain(self.shared.proxy.invalidations.strangers())
            .chain(idle);
        let mut names: BTreeSet<String> = addresses.map(|address| host_of(&address)).collect();
        let probes = self.seen.outcomes.keys().filter(|job| self.has_failed(job));
        names.extend(probes.filter_map(|job| match job {
            Job::Probe { address, .. } | Job::Copy { source: address, .. } => Some(host_of(address)),
            Job::Clean(cleaning) => Some(host_of(&cleaning.address)),
            _ => None,
        }));
        names.extend(failing.iter().map(|server| server.address.host().to_owned()));
        if !names.is_empty() && !host::without(host::Rule::NamesAreAskedAgain) {
            self.shared.names.ask_again(|query| match query {
                Query::Host(host) => names.contains(host),
                Query::Members(_) => !failing.is_empty(),
            });
        }
    }

    fn answer_questions(&mut self, now: Instant) {
        self.decide(|hosts, facts| hosts.inquiry.raise(facts, &hosts.in_use, now));
        let in_question = self.hosts.inquiry.addresses();
        let servers = in_question
            .filter_map(|address| Some((address.clone(), self.server_in_use(address)?)))
            .collect();
        let (comparisons, replacements) =
            self.decide(|hosts, facts| hosts.inquiry.answer(facts, &hosts.in_use, &servers, now));
        for order in comparisons {
            let shared = Arc::clone(&self.shared);
            self.tasks.comparisons.spawn_local(host::ordered(async move {
                let found = jobs::compare_machines(&shared, &order.server, &order.answer, order.past).await;
                (order.server.address.to_string(), order.answer, found)
            }));
        }
        for NewAddresses { pool, new, empties } in replacements {
            let mut desired = self.desired_addresses(&pool, &new);
            desired.force = empties;
            desired.leaving = new.keys().cloned().collect();
            info!(
                pool,
                ?new,
                "the names of running servers have new addresses: migrating their items"
            );
            self.request(&pool, desired);
        }
    }

    /// Probes the IP addresses of each name that has several.
    fn narrow_names(&mut self, now: Instant) {
        let used = Arc::clone(&self.builder.machines);
        (self.hosts.inquiry.several).keep(|address| used.contains_key(address));
        for (address, ips) in used.iter().filter(|(_, ips)| ips.len() > 1) {
            let has_them =
                |server: &Arc<Server>| server.at.iter().map(SocketAddr::ip).eq(ips.iter().copied());
            if let Some(server) = self.server_in_use(address).filter(has_them)
                && self.hosts.inquiry.several.begins_probe(address, ips, now)
            {
                let shared = Arc::clone(&self.shared);
                let address = address.clone();
                let ips = ips.clone();
                let probe = async move { (address, ips, one_machine(&shared, &server).await) };
                self.tasks.narrowings.spawn_local(host::ordered(probe));
            }
        }
    }

    /// The request for the servers that `pool` has, with the addresses that `new` gives them.
    fn desired_addresses(&mut self, pool: &str, new: &BTreeMap<String, String>) -> DesiredState {
        let record = &self.seen.followed[pool];
        let mut servers = record.new.clone();
        for server in &mut servers {
            server.address = new.get(&server.address).unwrap_or(&server.address).clone();
        }
        let wanted = Pool {
            hash: record.hash.clone(),
            servers,
            spread: record.spread.clone(),
            is_discovered: false,
        };
        DesiredState {
            renames: BTreeMap::new(),
            ..self.desired_state_of(pool, &wanted, machines::CAUSE)
        }
    }

    /// Gives the machines that have taken the place of others their plain address.
    fn rename_successors(&mut self) {
        let written = self
            .own
            .written
            .values()
            .flat_map(|pool| addresses(&pool.servers))
            .collect();
        for renames in machines::renames(&self.facts(), &written) {
            let desired = match self.open_request(&renames.pool) {
                Some(_) => machines::amended(&self.facts(), &renames, &written),
                None => (!renames.new.is_empty()).then(|| DesiredState {
                    renames: renames.new.clone(),
                    ..self.desired_addresses(&renames.pool, &renames.new)
                }),
            };
            self.seen
                .wants
                .extend(desired.map(|desired| (renames.pool, desired)));
        }
    }
}
