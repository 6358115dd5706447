//! Shows the state of changes to the admin API and the metrics, and answers operators who wait for one.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::change::Unwritten;
use coordination::records::{self, Cause, Causes, Delay};
use decisions::{Decision, Job};
use placement::transition::{Phase, Server};
use servers::clock;
use servers::server::unpinned;
use tracing::{info, warn};

use super::state::Driver;
use crate::admin_requests::Situation;
use crate::change_status::Progress;
use crate::resize_log::entry;

/// How many names of servers that have left are remembered.
const LEFT_MAX: usize = 256;

/// The servers without the IP addresses that they carry while they replace a machine with the same name.
fn as_written(servers: &[Server]) -> Vec<Server> {
    let plain = |server: &Server| Server {
        address: unpinned(&server.address).map_or_else(|| server.address.clone(), |(address, _)| address),
        ..server.clone()
    };
    servers.iter().map(plain).collect()
}

/// The edits that lead from the list in force to the `written` one.
fn unwritten(in_force: &[Server], written: &[Server]) -> Unwritten {
    let address_in = |list: &[Server], name: &str| {
        let found = list.iter().find(|server| server.name == name);
        found.map(|server| server.address.clone())
    };
    let mut edits = Unwritten::default();
    for server in written {
        match address_in(in_force, &server.name) {
            None => edits.add.push(entry(server)),
            Some(address) if address != server.address => edits.replace.push(entry(server)),
            Some(_) => {}
        }
    }
    let gone = in_force
        .iter()
        .filter(|server| address_in(written, &server.name).is_none());
    edits.remove = gone.map(|server| server.name.clone()).collect();
    edits
}

/// Logs each reason to wait once, although its text may have a count that changes. Those of a rollout are no warning.
fn log_new_delays(before: &Progress, now: &Progress) {
    for Delay { why, .. } in now.delays.difference(&before.delays) {
        let cause = now.causes.get(why).copied().unwrap_or(Cause::Other);
        let is_known =
            |delay: &Delay| before.causes.get(&delay.why) == Some(&cause) && !now.delays.contains(delay);
        match cause {
            Cause::ForeignItems if before.delays.iter().any(is_known) => {}
            Cause::ConfigurationDiffers => info!(why, "a resize waits"),
            _ => warn!(why, "a resize waits"),
        }
    }
}

impl Driver {
    pub(super) fn publish(&mut self, decision: &Decision, mut causes: Causes) {
        let before = self.shared.change.progress.borrow().clone();
        self.note_leaving_servers();
        let records = self
            .seen
            .followed
            .iter()
            .filter(|(pool, _)| self.layout.record_of(pool).is_some());
        let changing = records
            .clone()
            .filter(|(_, record)| record.phase != Phase::Steady);
        let phase = changing
            .clone()
            .map(|(_, record)| record.phase)
            .min()
            .unwrap_or(Phase::Steady);
        let cleaning = self.jobs.running().filter_map(|job| match job {
            Job::Clean(cleaning) if cleaning.is_awaited && !self.has_failed(job) => {
                Some(self.name_of(&cleaning.address))
            }
            _ => None,
        });
        let cut_short = records.clone().filter(|(_, record)| record.was_cut_short());
        let cut_short = cut_short.map(|(pool, _)| pool.clone()).collect();
        let recorded = records.flat_map(|(_, record)| {
            let members = record.new.iter().map(|server| &server.address);
            members.filter(|address| record.unclean.contains(*address))
        });
        let is_waiting =
            !self.seen.wants.is_empty() || !self.view.wants.is_empty() || self.seen.offer.is_some();
        let unlisted = self.unlisted();
        let goes_on = before.phase == phase && unlisted.is_none();
        let progress = Progress {
            epoch: self.shared.proxy.config.load().epoch,
            phase,
            since: match before.since {
                Some(since) if before.phase == phase => Some(since),
                _ => Some(clock::now()),
            },
            old_replicas: changing
                .clone()
                .map(|(pool, record)| (pool.clone(), record.old_spread.copies))
                .collect(),
            pools: changing
                .map(|(pool, record)| (pool.clone(), record.ring.clone()))
                .collect(),
            copied: self
                .jobs
                .copied_share()
                .max(if goes_on { before.copied } else { 0.0 }),
            unlisted,
            cut_short,
            is_waiting,
            is_unapplied: self.is_unapplied(),
            delays: self.delays(decision, &mut causes),
            causes,
            cleaning: cleaning.collect(),
            withheld: self.withheld().into_iter().collect(),
            unclean: recorded
                .chain(self.moved.unclean())
                .collect::<BTreeSet<_>>()
                .len(),
            routers_too_old: self.routers_too_old(),
            moved_names: self.hosts.inquiry.undecided().to_vec(),
            save_error: self.file.error.clone(),
            notes: self.requests.notes().clone(),
            replicas: self.count_replicas(&before.replicas),
            unwritten: match is_waiting || phase != Phase::Steady {
                true => before.unwritten.clone(),
                false => self.unwritten_lists(&before.unwritten),
            },
        };
        log_new_delays(&before, &progress);
        if !is_waiting && !self.names_of_next_change.is_empty() {
            self.names_of_next_change.clear();
            self.watch_names();
        }
        // Only a router without a coordinator reports a change of servers as delayed. With a coordinator, the
        // delays may belong to an earlier admin request.
        let is_delayed = !self.deployment.has_peers && !progress.delays.is_empty();
        self.shared.change.progress.send_replace(progress);
        let situation = Situation {
            is_confirming: self.is_confirming,
            is_delayed,
        };
        for (answer, is_in_use) in self.requests.take_answered(&self.seen, situation) {
            // The admin request may have stopped waiting.
            let _ = answer.send(Ok(is_in_use));
        }
    }

    /// Remembers the servers that leave, so that a repeated request to leave is no mistyped name.
    fn note_leaving_servers(&self) {
        let mut left = self.shared.change.left.lock();
        for record in self.seen.followed.values() {
            for server in record.old.iter().filter(|server| !record.new.contains(server)) {
                if !left.contains(&server.name) {
                    left.push_front(server.name.clone());
                    left.truncate(LEFT_MAX);
                }
            }
        }
    }

    /// Finds the lists in force that differ from the file or command line, and logs those that are not in `before`.
    fn unwritten_lists(&self, before: &BTreeMap<String, Unwritten>) -> BTreeMap<String, Unwritten> {
        let entries = |servers: &[Server]| Vec::from_iter(servers.iter().map(entry)).join(",");
        let mut found = BTreeMap::new();
        // The configuration of a member lists only its own server.
        if self.shared.proxy.settings.member.is_some() {
            return found;
        }
        for (pool, written) in self.own.written.iter().filter(|(_, pool)| !pool.is_discovered) {
            let record = self.seen.followed.get(pool);
            let Some(record) =
                record.filter(|record| as_written(&record.new) != as_written(&written.servers))
            else {
                continue;
            };
            let lists = unwritten(&as_written(&record.new), &as_written(&written.servers));
            if before.get(pool) != Some(&lists) {
                let what = match self.deployment.configuration_is_desired_state {
                    true => {
                        "the list in force: it returns to them when its list is edited, or on POST /reload"
                    }
                    false => "its cluster: it uses those of the cluster",
                };
                info!(
                    pool,
                    in_force = entries(&record.new),
                    configuration = entries(&written.servers),
                    "this router's configuration has other servers than {what}"
                );
            }
            found.insert(pool.clone(), lists);
        }
        found
    }

    fn is_unapplied(&self) -> bool {
        let mut records = self.seen.followed.iter();
        let is_behind = records.any(|(pool, record)| {
            let wanted = self.open_request(pool);
            record.phase == Phase::Fence || wanted.is_some_and(|desired| decisions::differs(desired, record))
        });
        is_behind || !self.seen.wants.is_empty() || self.seen.offer.is_some()
    }

    /// Returns all reasons to wait. Adds the causes of those that `decision` lacks to `causes`.
    fn delays(&self, decision: &Decision, causes: &mut Causes) -> BTreeSet<Delay> {
        let mut delays = decision.delays.clone();
        if self.view.leader() != Some(&self.place.settings.id) {
            delays.extend(self.view.delays());
            causes.extend(records::causes(&self.view));
        }
        let is_waiting =
            !self.seen.wants.is_empty() || !self.view.wants.is_empty() || self.seen.offer.is_some();
        let obstacle = match is_waiting {
            true if !self.serving.is_reachable() && self.deployment.has_coordinator => Some((
                Cause::CoordinatorUnreachable,
                "this router does not reach its coordinator",
            )),
            true if self.file.error.is_some() => Some((
                Cause::StateUnwritable,
                "this router cannot write to its --state directory",
            )),
            true if self.deployment.has_coordinator && self.seen.rests_until > Some(clock::now()) => Some((
                Cause::CoordinatorForgot,
                "the coordinator may have lost its list of routers, which get a few seconds to register again",
            )),
            _ => None,
        };
        causes.extend(obstacle.map(|(cause, why)| (why.to_owned(), cause)));
        delays.extend(obstacle.map(|(_, why)| Delay {
            why: why.to_owned(),
            needs_force: false,
        }));
        delays
    }
}
