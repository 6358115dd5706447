//! Keeps each host name at the machine in its entry, and carries out the steps of [`crate::control::hosts`].
//!
//! No two routers use different machines for a name. There are two ways to the next one:
//!
//! ```text
//! switch        the entry changes ─▶ each router leaves the old machine, and says so ─▶ all use the new one
//! replacement   a=cache:11211 ── change of servers ──▶ a=cache/10.0.0.2:11211 ── rename ──▶ a=cache:11211
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::transition::{Phase, addresses};
use control::{Decision, Job, Pool};
use coordination::records::{PoolRecord, Want};
use discovery::table::{Query, literal};
use invalidation::Scope;
use servers::health::ServerState;
use servers::server::{Address, Server, pinned, unpinned};
use tracing::info;

use super::state::Driver;
use crate::control::builder::Records;
use crate::control::entries::Machine;
use crate::control::hosts::{Machines, Question, Step, note_left};
use crate::control::jobs::{self, Past};
use crate::shared::MovedName;

/// The least time between two lookups of a name that is in question, and between two looks at its machines.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// How long a replacement waits for a machine that does not answer, and that the leader's DNS does not name.
const UNNAMED_PATIENCE_MS: u64 = 10_000;
/// The cause of the changes that this module requests.
const CAUSE: &str = "DNS";

fn host_of(address: &str) -> String {
    Address::written(address).host().to_owned()
}

fn port_of(address: &str) -> Option<&str> {
    Some(address.rsplit_once(':')?.1)
}

/// The machines that take the place of others in `record`, by the address without the IP.
fn successors(record: &PoolRecord) -> impl Iterator<Item = (String, IpAddr)> {
    record.new.iter().filter_map(|server| unpinned(&server.address))
}

/// The addresses of the servers in `records`, also of those that leave.
fn members(records: &Records) -> BTreeSet<String> {
    let lists = records.values().flat_map(|record| [&record.old, &record.new]);
    lists.flat_map(|servers| addresses(servers)).collect()
}

fn has_name(address: &str) -> bool {
    !address.starts_with("unix:") && literal(&host_of(address)).is_none() && unpinned(address).is_none()
}

impl Driver {
    /// Whether a change of servers can replace the machine at `address`. It cannot in a pool that finds its servers by
    /// discovery, ejects them, or shares them with another pool.
    fn is_replaceable(&self, address: &str, records: &Records) -> bool {
        let is_it = |server: &cluster::transition::Server| server.address == address;
        let is_listed = |pool: &String| {
            self.layout
                .pools
                .get(pool)
                .is_some_and(|pool| !pool.is_discovered)
        };
        let mut listed = records.iter().filter(|(pool, _)| is_listed(pool));
        listed.any(|(_, record)| record.new.iter().chain(&record.old).any(is_it))
            && !self
                .layout
                .shape
                .0
                .values()
                .flat_map(|pool| &pool.servers)
                .any(is_it)
    }

    /// The addresses in use that have a host name and stay at their machines.
    fn kept_addresses(&self, records: &Records) -> BTreeSet<String> {
        let mut kept = members(records);
        kept.extend(
            self.layout
                .shape
                .0
                .values()
                .flat_map(|pool| addresses(&pool.servers)),
        );
        let keeps_names = self.keeps_names();
        kept.retain(|address| keeps_names && has_name(address));
        kept
    }

    /// The server in use at `address`, also if it is leaving its pool.
    fn server_in_use(&self, address: &str) -> Option<Arc<Server>> {
        let config = self.shared.config.load();
        let old_owners = self.builder.all_moving().flat_map(|(_, moving)| &moving.servers);
        let mut servers = config.servers().map(|(_, server)| server).chain(old_owners);
        servers
            .find(|server| server.address.to_string() == address)
            .cloned()
    }

    fn answer_for(&self, address: &str) -> Vec<IpAddr> {
        let found = self.shared.names.table().addresses(&host_of(address), 0);
        found.iter().map(std::net::SocketAddr::ip).collect()
    }

    /// The machines that other routers may still send requests to, for each name.
    fn machines_of_others(&self) -> BTreeMap<&str, BTreeSet<IpAddr>> {
        let mut machines = BTreeMap::<_, BTreeSet<_>>::new();
        for (id, router) in &self.view.routers {
            let serves = self.view.is_alive(&router.record) || self.seen.out_of_touch.contains(id);
            if serves && router.record.heard > 0 && !id.starts_with(&self.place.terms.router) {
                for (address, ip) in router.record.machines() {
                    machines.entry(address).or_default().insert(ip);
                }
            }
        }
        machines
    }

    /// Uses the machine in the entry of each name, or none while another router may still use the former one.
    pub(super) fn use_machines(&mut self, records: &Records) {
        let (of_others, mut machines) = (self.machines_of_others(), Machines::new());
        let has_unlisted = self
            .seen
            .out_of_touch
            .iter()
            .any(|id| !self.view.routers.contains_key(id));
        for address in self.kept_addresses(records) {
            let Some(Machine { ips, is_unclean }) = self.sources.entries.machine(&address) else {
                continue;
            };
            let used = self.builder.machines.get(&address);
            let stays = used.is_some_and(|used| used.iter().any(|ip| ips.contains(ip)));
            let is_other_used = (of_others.get(&*address).into_iter().flatten()).any(|ip| !ips.contains(ip));
            let has_left = self
                .sources
                .hosts
                .published
                .get(&address)
                .is_some_and(|ip| ips.contains(ip));
            let is_unsure = used.is_some() && (!has_left || has_unlisted || !self.serving.is_reachable());
            if !stays && (is_other_used || is_unsure) {
                machines.insert(address, Vec::new());
                continue;
            }
            if !stays
                && used.is_some()
                && let Some(server) = self.server_in_use(&address)
            {
                info!(server = server.name, ip = %ips[0], "the name of a server has a new address");
                if *is_unclean {
                    // The server is not read until it is empty, so nothing has to wait for the result.
                    drop(self.shared.invalidations.record(&server, Scope::All));
                }
            }
            machines.insert(address, ips.clone());
        }
        self.pass_on_late_writes(&machines);
        self.empty_shared_machines(&machines);
        let hosts = &mut self.sources.hosts;
        hosts.is_waiting = machines.values().any(Vec::is_empty);
        if *self.builder.machines != machines {
            note_left(&mut hosts.left, &self.builder.machines, &machines);
            let is_left = |(address, ips): (&String, &Vec<IpAddr>)| {
                ips.is_empty() != self.builder.machines.get(address).is_some_and(Vec::is_empty)
            };
            if machines.iter().any(is_left) {
                // A job keeps its connections, and a copy from the former machine could bring an old value back.
                self.run_jobs(&Decision::default());
            }
            self.builder.machines = Arc::new(machines);
            self.file.is_unsaved = true;
            self.is_confirming = true;
            self.names_changed();
            // The machine of a leaving server is not part of the configuration.
            self.is_stale |= self.builder.all_moving().next().is_some();
        }
    }

    /// A timed-out write can still reach a machine that a name leaves. If another name gets that machine, its server
    /// must wait for the write too.
    fn pass_on_late_writes(&self, next: &Machines) {
        let machines = self.builder.machines.iter();
        for (from, left) in machines.filter(|(address, used)| next.get(*address) != Some(used)) {
            let gets_it = |to: &&String| {
                let machine = self.sources.entries.machine(to);
                *to != from
                    && port_of(to) == port_of(from)
                    && machine.is_some_and(|machine| machine.ips.iter().any(|ip| left.contains(ip)))
            };
            for to in next.keys().filter(gets_it) {
                let ledger = &self.shared.invalidations;
                ledger.share_late_writes(&Address::written(from), &Address::written(to));
            }
        }
    }

    /// Two names share a machine for a while if they swap, and one of them has to wait. When that one leaves, its items
    /// stay on the other's server, and no write reaches them any more.
    fn empty_shared_machines(&self, next: &Machines) {
        let used = &self.builder.machines;
        for (address, ips) in used
            .iter()
            .filter(|(address, ips)| next.get(*address) == Some(ips))
        {
            let leaves_it = |(other, of_other): (&String, &Vec<IpAddr>)| {
                port_of(other) == port_of(address)
                    && !ips.is_empty()
                    && of_other == ips
                    && next
                        .get(other)
                        .is_some_and(|next| !next.iter().any(|ip| ips.contains(ip)))
            };
            if used.iter().any(leaves_it)
                && let Some(server) = self.server_in_use(address)
            {
                // The server is not read until it is empty, so nothing has to wait for the result.
                drop(self.shared.invalidations.record(&server, Scope::All));
            }
        }
    }

    /// Lets the other routers know which machines this one has left. Requests of earlier configurations must have
    /// ended.
    pub(super) fn publish_machines(&mut self) {
        let entries = &self.sources.entries;
        let machines = self.builder.machines.iter();
        let next = machines.filter_map(|(address, used)| {
            let ips = if used.is_empty() {
                &entries.machine(address)?.ips
            } else {
                used
            };
            Some((address.clone(), *ips.first()?))
        });
        self.sources.hosts.published = next.collect();
    }

    /// The machines that this router wants the entries to have.
    pub(super) fn proposed_machines(&self) -> BTreeMap<String, Machine> {
        let rings = self.view.rings.iter();
        let records: Records = rings
            .map(|(pool, ring)| (pool.clone(), ring.record.clone()))
            .collect();
        let leads = self.view.leader() == Some(&self.place.terms.id);
        let (kept, members) = (self.kept_addresses(&records), members(&records));
        let clean = |ips| Machine {
            ips,
            is_unclean: false,
        };
        let mut proposed = BTreeMap::new();
        for address in self
            .listed_addresses()
            .into_iter()
            .filter(|address| has_name(address))
        {
            let (answer, known) = (self.answer_for(&address), self.sources.entries.machine(&address));
            let successor = records
                .values()
                .flat_map(successors)
                .find(|(of, _)| *of == address);
            let machine = match (successor, known) {
                (Some((_, ip)), _) if !members.contains(&address) => leads.then(|| clean(vec![ip])),
                (Some(_), Some(_)) => None,
                (_, None) if kept.contains(&address) => Some(clean(answer)),
                // The leader checks a server that joins, so its answer counts.
                _ if !kept.contains(&address) => leads.then(|| clean(answer)),
                _ => self.sources.hosts.proposed.get(&address).cloned(),
            };
            proposed.extend(
                machine
                    .filter(|machine| !machine.ips.is_empty())
                    .map(|machine| (address, machine)),
            );
        }
        proposed
    }

    /// Fails if `server` would join a pool at the machine of another server that stays in it. Their names may have
    /// swapped, and the other one has not switched yet.
    pub(super) fn expect_own_machine(&self, pool: &str, server: &Server) -> Result<(), String> {
        let (address, config) = (server.address.to_string(), self.shared.config.load());
        let wanted = self
            .open_want(pool)
            .map(|want| addresses(&want.servers))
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
            let records = self.seen.followed.clone();
            // The entries may already be those of newer records.
            if self.seen.heard >= self.view.published() || !self.serving.is_reachable() {
                self.use_machines(&records);
            }
            self.raise_questions(&records, now);
            self.answer_questions(&records, now);
            self.rename_successors();
            self.withdraw_replacements();
        }
        if self.sources.hosts.asked_at.is_none_or(|at| now >= at + ASK_AGAIN) {
            self.sources.hosts.asked_at = Some(now);
            let idle = self.count_replies(now);
            self.ask_dns_again(idle);
        }
    }

    /// Notes which servers with host names have answered, and returns those that have long been idle.
    fn count_replies(&mut self, now: Instant) -> Vec<String> {
        let (config, machines) = (self.shared.config.load(), &self.builder.machines);
        let counts = config.servers().filter_map(|(_, server)| {
            let address = server.address.to_string();
            let replies = || self.shared.registry.seen(&server.name).replies;
            machines.contains_key(&address).then(|| (address, replies()))
        });
        self.sources.hosts.answers.count(counts, now)
    }

    /// Looks up the names of servers that fail, are in question or are `idle`.
    fn ask_dns_again(&self, idle: Vec<String>) {
        let config = self.shared.config.load();
        let fails = |name: &str| {
            matches!(
                self.shared.registry.state(name),
                ServerState::SoftTko | ServerState::HardTko
            )
        };
        let old_owners = self.builder.all_moving().flat_map(|(_, moving)| &moving.servers);
        let servers = config.servers().map(|(_, server)| server).chain(old_owners);
        let failing = Vec::from_iter(servers.filter(|server| fails(&server.name)));
        let addresses = self
            .sources
            .hosts
            .questions
            .keys()
            .cloned()
            .chain(self.shared.invalidations.strangers())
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

    /// Raises a question for each name whose answer no longer has the machine in use.
    fn raise_questions(&mut self, records: &Records, now: Instant) {
        let mut earlier = std::mem::take(&mut self.sources.hosts.questions);
        let is_replaced = |address: &String| {
            records
                .values()
                .flat_map(successors)
                .any(|(of, _)| of == *address)
        };
        // An operator's abort must not be undone by the same answer.
        let mut questions = BTreeMap::from_iter(earlier.extract_if(.., |address, _| is_replaced(address)));
        for (address, used) in self
            .builder
            .machines
            .iter()
            .filter(|(address, _)| !is_replaced(address))
        {
            let answer = self.answer_for(address);
            let is_current = self
                .sources
                .entries
                .machine(address)
                .is_some_and(|machine| machine.ips == *used);
            if is_current && !answer.is_empty() && !answer.iter().any(|ip| used.contains(ip)) {
                let known = earlier
                    .remove(address)
                    .filter(|known| known.answer == answer && known.used == *used);
                let question = known.unwrap_or_else(|| Question::new(used.clone(), answer, now));
                questions.insert(address.clone(), question);
            }
        }
        let mut wants = records.keys().filter_map(|pool| self.open_want(pool));
        let is_aborted = wants.any(|want| want.from == control::requests::ABORT);
        for (address, question) in &mut questions {
            question.has_begun |= is_replaced(address) || is_aborted && question.is_settled(now);
        }
        self.sources.hosts.questions = questions;
    }

    fn answer_questions(&mut self, records: &Records, now: Instant) {
        let in_question = self.sources.hosts.questions.keys();
        let servers =
            BTreeMap::from_iter(in_question.filter_map(|it| Some((it.clone(), self.server_in_use(it)?))));
        let is_waiting = !self.seen.wants.is_empty() || !self.view.wants.is_empty();
        let questions = self.sources.hosts.questions.keys();
        let replaceable =
            BTreeSet::from_iter(questions.filter(|it| self.is_replaceable(it, records)).cloned());
        // The IP address of a pod that has ended may already belong to another server.
        let mut claimed = BTreeSet::new();
        for (address, question) in &self.sources.hosts.questions {
            let is_other = |other: &String| other != address && port_of(other) == port_of(address);
            let mut others = self.listed_addresses().into_iter().filter(is_other);
            if others.any(|other| unpinned(&other).is_none() && self.answer_for(&other) == question.used) {
                claimed.insert(address.clone());
            }
        }
        let (hosts, mut replaced) = (&mut self.sources.hosts, BTreeMap::new());
        hosts
            .looked_at
            .retain(|_, at| at.is_none_or(|at| now < at + ASK_AGAIN));
        hosts.undecided.clear();
        hosts.proposed.clear();
        for (address, question) in &hosts.questions {
            let Some(server) = servers.get(address) else {
                continue;
            };
            let mut switch = |is_unclean| {
                let ips = question.answer.clone();
                hosts
                    .proposed
                    .insert(address.clone(), Machine { ips, is_unclean });
            };
            match question.step(now) {
                Step::Stay => {}
                Step::Switch { empties } => switch(empties),
                Step::Replace { empties } if !replaceable.contains(address) => switch(empties),
                Step::Replace { empties } => {
                    replaced.insert(address.clone(), (question.answer[0], empties));
                }
                Step::Ask if is_waiting => {}
                Step::Ask => hosts.undecided.push(MovedName {
                    server: server.name.clone(),
                    address: address.clone(),
                    found: question.answer[0],
                    is_aborted: question.has_begun,
                }),
            }
            // The workers may not have the machine in use yet.
            if !hosts.looked_at.contains_key(address)
                && server.at.iter().any(|at| question.used.contains(&at.ip()))
            {
                hosts.looked_at.insert(address.clone(), None);
                let (shared, server) = (Arc::clone(&self.shared), Arc::clone(server));
                let left = hosts.left.get(address);
                let was_left = left.is_some_and(|left| question.answer.iter().any(|ip| left.contains(ip)));
                let past = Past {
                    was_left,
                    is_old_claimed: claimed.contains(address),
                    answered_within: hosts.answers.within(address, now),
                };
                let (address, answer) = (address.clone(), question.answer.clone());
                hosts.looks.spawn_local(host::ordered(async move {
                    let look = jobs::compare_machines(&shared, &server, &answer, past).await;
                    (address, answer, look)
                }));
            }
        }
        // A switch waits for a router that serves without the coordinator. If this router left the old machines
        // meanwhile, it would miss the pending deletes that the other one announces there.
        if !self.seen.out_of_touch.is_empty() {
            hosts.proposed.clear();
        }
        // Names that swap their machines switch together. Otherwise two servers would be one for a while.
        let moving = BTreeSet::from_iter(hosts.proposed.keys().cloned());
        hosts.proposed.retain(|address, machine| {
            let mut staying = self
                .builder
                .machines
                .iter()
                .filter(|(other, _)| !moving.contains(*other));
            hosts.questions[address].is_settled(now)
                || !staying.any(|(other, ips)| port_of(other) == port_of(address) && *ips == machine.ips)
        });
        self.replace_machines(&replaced);
    }

    /// The pools that this router may change by itself now.
    fn idle_pools(&self) -> Vec<(String, PoolRecord)> {
        let is_in_touch = self.in_touch_until().is_some();
        let records = self
            .seen
            .followed
            .iter()
            .filter(|(_, record)| is_in_touch && record.phase == Phase::Steady);
        records
            .map(|(pool, record)| (pool.clone(), record.clone()))
            .collect()
    }

    fn want_addresses(&mut self, pool: &str, record: &PoolRecord, new: &BTreeMap<String, String>) -> Want {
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
        Want {
            renames: BTreeMap::new(),
            ..self.want_of(pool, &wanted, CAUSE)
        }
    }

    /// Any router may ask, because the leader may not know that a machine was the cluster's own.
    fn replace_machines(&mut self, replaced: &BTreeMap<String, (IpAddr, bool)>) {
        for (pool, record) in self.idle_pools().into_iter().filter(|_| !replaced.is_empty()) {
            let own = addresses(&record.new);
            let own = Vec::from_iter(replaced.iter().filter(|(address, _)| own.contains(*address)));
            if own.is_empty() || self.open_want(&pool).is_some() {
                continue;
            }
            let new = own
                .iter()
                .map(|(address, (ip, _))| ((*address).clone(), pinned(address, *ip)));
            let new = BTreeMap::from_iter(new);
            let mut want = self.want_addresses(&pool, &record, &new);
            want.force = own.iter().any(|(_, (_, empties))| *empties);
            want.leaving = new.keys().cloned().collect();
            info!(
                pool,
                ?new,
                "the names of running servers have new addresses: copying their items"
            );
            self.request(&pool, want);
        }
    }

    /// Withdraws a replacement that an outdated answer may have caused, because it would wait for ever. A router that
    /// still gets that answer asks again.
    fn withdraw_replacements(&mut self) {
        if self.view.wants.is_empty() || self.view.leader() != Some(&self.place.terms.id) {
            return;
        }
        for (pool, record) in self.idle_pools() {
            let is_unnamed = |address: String| {
                let is_unnamed =
                    unpinned(&address).is_some_and(|(plain, ip)| !self.answer_for(&plain).contains(&ip));
                let pool = pool.clone();
                is_unnamed && self.has_failed(&Job::Probe { pool, address })
            };
            let is_outdated = |want: &Want| {
                let mut joining = addresses(&want.servers)
                    .into_iter()
                    .filter(|it| !addresses(&record.new).contains(it));
                want.from == CAUSE
                    && want.unix_ms + UNNAMED_PATIENCE_MS <= self.seen.unix_ms
                    && joining.any(is_unnamed)
            };
            if self.open_want(&pool).is_some_and(is_outdated) {
                info!(
                    pool,
                    "the new machine of a server does not answer, and its name no longer leads there"
                );
                let want = self.want_addresses(&pool, &record, &BTreeMap::new());
                self.request(&pool, want);
            }
        }
    }

    /// A copy of the open request. If the store has the request, the copy leaves out its `edit`, because the router
    /// would drop it as a repetition of that edit.
    fn want_to_amend(&self, pool: &str) -> Option<Want> {
        let want = self.open_want(pool)?.clone();
        let edit = want.edit.clone().filter(|_| self.seen.wants.contains_key(pool));
        Some(Want { edit, ..want })
    }

    /// Gives the machines that have taken the place of others their plain address.
    fn rename_successors(&mut self) {
        if self.view.leader() != Some(&self.place.terms.id) {
            return;
        }
        let own = self
            .own
            .written
            .values()
            .flat_map(|pool| addresses(&pool.servers));
        let written = BTreeSet::from_iter(own);
        let members = members(&self.seen.followed);
        for (pool, record) in self.idle_pools() {
            self.rename_in_want(&pool, &record, &written);
            let pinned = record
                .new
                .iter()
                .filter(|server| !written.contains(&server.address));
            let renames =
                pinned.filter_map(|server| Some((server.address.clone(), unpinned(&server.address)?.0)));
            let mut renames = BTreeMap::from_iter(renames);
            renames.retain(|pinned, plain| {
                let recorded = self
                    .sources
                    .entries
                    .machine(plain)
                    .map(|machine| machine.ips.clone());
                !members.contains(plain) && recorded == unpinned(pinned).map(|(_, ip)| vec![ip])
            });
            if renames.is_empty() {
                continue;
            }
            let want = match self.want_to_amend(&pool) {
                // A list from a file has the plain address, and means the same machine.
                Some(want) => {
                    renames.retain(|pinned, plain| {
                        addresses(&want.servers).contains(plain) && !want.renames.contains_key(pinned)
                    });
                    want
                }
                None => self.want_addresses(&pool, &record, &renames),
            };
            if !renames.is_empty() {
                renames.extend(want.renames.clone());
                self.seen.wants.insert(pool, Want { renames, ..want });
            }
        }
    }

    /// Gives the plain address to the machines that a request still names by their IP, because it was made while they
    /// were being renamed. They would seem to be new servers with unknown items.
    fn rename_in_want(&mut self, pool: &str, record: &PoolRecord, written: &BTreeSet<String>) {
        let Some(mut want) = self.want_to_amend(pool) else {
            return;
        };
        let (members, wanted) = (addresses(&record.new), addresses(&want.servers));
        let mut is_renamed = false;
        for server in want
            .servers
            .iter_mut()
            .filter(|server| !written.contains(&server.address))
        {
            if let Some((plain, ip)) = unpinned(&server.address)
                && members.contains(&plain)
                && !wanted.contains(&plain)
                && self
                    .sources
                    .entries
                    .machine(&plain)
                    .is_some_and(|machine| machine.ips == [ip])
            {
                (server.address, is_renamed) = (plain, true);
            }
        }
        if is_renamed {
            self.seen.wants.insert(pool.to_owned(), want);
        }
    }
}
