//! Starts and stops the background jobs that the crate `decisions` asks for, such as probing, cleaning and
//! copying, and records their outcomes.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use coordination::link::{LinkError, expect_free};
use coordination::records::{DesiredState, PoolRecord};
use decisions::{Cleaning, Copies, Decision, Items, Job, Outcome};
use invalidation::Gaps;
use placement::Spread;
use placement::transition::{Phase, addresses};
use servers::clock;
use servers::server::Server;
use tokio::task::{AbortHandle, JoinError};
use tokio::time::sleep_until;
use tracing::{error, warn};

use super::state::Driver;
use crate::clean_ups::{Share, Shares, StaleKeys};
use crate::copy_keys::{Copying, Need, Source, mend};
use crate::job_table::{self, Attempt};
use crate::jobs;
use crate::layout::{ALL_SERVERS, Placement, SCATTERED};
use proxy::route::pool::transition::Moving;

/// Delay before deleting the keys that a server no longer owns. Routers without a coordinator may still be
/// copying them.
const GRACE: Duration = Duration::from_secs(2);
/// If this router starts copying keys later than this after the phase began, it assumes that it has taken over
/// from another router.
const TAKEN_OVER_AFTER: Duration = Duration::from_secs(1);

const NO_POOL: &str = "this router does not have the pool";

type Work = Pin<Box<dyn Future<Output = Outcome>>>;

impl Driver {
    /// Reports to the crate `decisions` which servers need stale keys deleted, and which of them must be clean
    /// before a requested server list is used.
    pub(super) fn observe_clean_ups(&mut self) {
        let is_changing = self.builder.all_moving().next().is_some();
        self.seen.doubts = self.moved.jobs(is_changing);
        // While a change of servers waits, keep the set of servers that this router has used before. A
        // returning server must still count as known after its stale keys have been deleted.
        if self.view.wants.is_empty() {
            self.seen.met.clear();
        }
        self.seen.met.extend(self.moved.clean_ups().met());
        self.seen.doubted.clear();
        let view = Arc::clone(&self.view);
        if self.moved.clean_ups().is_empty() {
            return;
        }
        for (pool, desired) in &view.wants {
            let Some(record) = view
                .rings
                .get(pool)
                .filter(|ring| ring.record.phase == Phase::Steady)
            else {
                continue;
            };
            let placement = Placement {
                hash: desired
                    .record
                    .hash
                    .as_ref()
                    .unwrap_or(&record.record.hash)
                    .clone(),
                servers: desired.record.servers.clone(),
                spread: desired.record.spread_after(&record.record),
            };
            let placed = self.builder.find(&self.base(), pool, &placement);
            let ring = placed.and_then(|placed| placed.view.ring().cloned());
            let shares = [ring.map_or(Share::Any, Share::Of)];
            let mut doubted = addresses(&placement.servers);
            doubted.retain(|address| {
                self.moved
                    .clean_ups()
                    .get(address)
                    .is_some_and(|stale| stale.is_due_with(&shares))
            });
            self.seen.doubted.insert(pool.clone(), doubted);
        }
    }

    pub(super) fn run_jobs(&mut self, decision: &Decision) {
        self.seen
            .outcomes
            .retain(|job, _| decision.consulted.contains(job));
        self.jobs.stop_all_but(&decision.jobs, AbortHandle::abort);
        self.end_migrations();
        for job in &decision.jobs {
            if self.jobs.is_running(job) {
                continue;
            }
            let copying = job.copies_in().map(|_| Arc::<Copying>::default());
            let work = self.work_for(job, copying.as_ref());
            let work = work.unwrap_or_else(|why| self.failure(job, why));
            let name = job.clone();
            let task = self
                .tasks
                .jobs
                .spawn_local(host::ordered(async move { (name, work.await) }));
            let stale = match job {
                Job::Clean(cleaning) => self.moved.clean_ups().get(&cleaning.address),
                _ => None,
            };
            let version = stale.map(|stale| stale.version);
            self.jobs.on_start(
                job.clone(),
                Attempt {
                    task,
                    copying,
                    version,
                },
            );
        }
    }

    /// Stands for a job that cannot begin.
    fn failure(&self, job: &Job, why: String) -> Work {
        let ends = job_table::may_fail_at(&self.seen, job);
        Box::pin(async move {
            if let Some(ends) = ends {
                sleep_until(ends.into()).await;
            }
            Outcome::Failed(why)
        })
    }

    /// Ends the copying of a single router that can no longer place keys as it did before the change. An edit of the
    /// routes and of the tags at once can cause that.
    fn give_up_unknown_placements(&mut self) {
        let is_stuck = |(pool, record): &(&String, &PoolRecord)| {
            let lacks_pool = |(job, (outcome, _)): (&Job, &(Outcome, _))| {
                matches!(job, Job::Copy { pool: of, epoch, .. } if of == *pool && *epoch == record.epoch)
                    && matches!(outcome, Outcome::Failed(why) if why == NO_POOL)
            };
            record.phase == Phase::Pull
                && (self.builder.moving(pool).is_none() || self.seen.outcomes.iter().any(lacks_pool))
                && self
                    .open_request(pool)
                    .is_none_or(|desired| !desired.cold && !decisions::differs(desired, record))
        };
        let stuck = if self.deployment.has_peers {
            None
        } else {
            self.seen.followed.iter().find(is_stuck)
        };
        if let Some((pool, record)) = stuck {
            let desired = DesiredState {
                cold: true,
                unix_ms: self.seen.unix_ms,
                ..(self.open_request(pool).cloned())
                    .unwrap_or_else(|| DesiredState::nothing_but(record.new.clone(), "unknown placement"))
            };
            self.seen.wants.insert(pool.clone(), desired);
        }
    }

    /// Moves the end of the copying later while it makes progress.
    pub(super) fn observe_copying(&mut self) {
        self.give_up_unknown_placements();
        self.observe_unlisted();
        let is_copying = self
            .seen
            .followed
            .values()
            .any(|record| record.phase == Phase::Pull);
        self.place.settings.copy_timeout = self.jobs.copy_timeout(is_copying, clock::now());
    }

    /// Adds a warning for each server whose background copy ended early, with the number of items left on it.
    fn end_migrations(&mut self) {
        let epoch_of = |pool: &str| Some(self.seen.followed.get(pool)?.epoch);
        for (pool, source, copying) in self.jobs.take_ended_migrations(epoch_of) {
            let record = self.seen.followed.get(&pool);
            let is_taken_back = record.is_some_and(|record| record.given_up);
            let had_other_replicas = record.is_some_and(|record| Copies::of(record, |_| true).full > 0);
            if !copying.is_complete() && !is_taken_back && !had_other_replicas {
                let name = self.name_of(&source);
                if let Some(verdict) = copying.on_demand() {
                    let name = self.old_name(&pool, &source);
                    let left = match verdict.is_over {
                        _ if record.is_some_and(|record| record.hash == ALL_SERVERS) => {
                            "so only keys that were written meanwhile have moved. The others"
                        }
                        true => "so only keys in use have moved. Idle keys",
                        false => "and the change ended before the keys in use had moved. All unread keys",
                    };
                    self.add_notes([format!(
                        "there is no key list of {name}, {left} stayed behind, and each is missed once"
                    )]);
                    continue;
                }
                if let Some(left) = copying.left() {
                    *self.shared.change.items_left.lock().entry(pool).or_default() += left;
                }
                self.add_notes([match copying.left() {
                    Some(left) => {
                        format!("the migration from {name} ended early: up to {left} items were left there")
                    }
                    None => format!("the items of {name} were not migrated in the background"),
                }]);
            }
        }
    }

    pub(super) fn job_ended(&mut self, done: Result<(Job, Outcome), JoinError>) {
        let (job, mut outcome) = match done {
            Ok(done) => done,
            Err(aborted) if aborted.is_cancelled() => return,
            Err(panic) => {
                error!(%panic, "a background job had an internal error. Please report this");
                let Some(job) = self.jobs.job_of(|task| task.id() == panic.id()) else {
                    return;
                };
                (job.clone(), Outcome::Failed("an internal error".to_owned()))
            }
        };
        let Some(attempt) = self.jobs.on_end(&job) else {
            return;
        };
        match (&job, &outcome) {
            (Job::Mend { pool, address }, Outcome::Done) => {
                self.refills.on_filled(pool, address);
                return;
            }
            (Job::Fill { source, .. }, Outcome::Refused(why)) => {
                let name = self.name_of(source);
                self.add_notes([format!("other servers cannot be refilled from {name}: {why}")]);
            }
            // The job is repeated each second.
            (Job::Copy { source, .. } | Job::Fill { source, .. }, Outcome::Failed(why))
                if !self.has_failed(&job) =>
            {
                warn!(
                    server = self.name_of(source),
                    why, "cannot migrate items from this server"
                );
            }
            _ => {}
        }
        if let Job::Clean(cleaning) = &job {
            if let Outcome::Refused(note) = &outcome {
                self.add_notes([note.clone()]);
                // The server refuses the cleanup, for example both key listing and flushing. Count it as done,
                // or the pool's servers could never change again.
                if cleaning.is_awaited && cleaning.of != Items::All || cleaning.of == Items::Unproven {
                    outcome = Outcome::Done;
                }
            }
            if let (Items::Doubted, Outcome::Done, Some(version)) = (cleaning.of, &outcome, attempt.version) {
                self.moved.cleaned(&cleaning.address, version);
                if self.moved.clean_ups().get(&cleaning.address).is_none() {
                    self.refills
                        .on_cleaned(&cleaning.address, self.seen.followed.keys());
                }
                self.hold_stale_keys();
                return;
            }
            // A server that stays down must not hold up the change that removes it.
            let is_given_up = matches!(outcome, Outcome::Failed(_)) && self.is_removed(&cleaning.address);
            if is_given_up && self.moved.give_up(&cleaning.address) {
                self.hold_stale_keys();
            }
        }
        self.seen.outcomes.insert(job, (outcome, clock::now()));
    }

    /// Whether a running or requested change removes this server from its pool.
    pub(super) fn is_removed(&self, address: &str) -> bool {
        let lacks = |servers| !addresses(servers).contains(address);
        self.seen.followed.iter().any(|(pool, record)| {
            let stored = self.view.wants.get(pool).map(|desired| &desired.record);
            let desired = self.seen.wants.get(pool).or(stored);
            match lacks(&record.new) {
                true => !lacks(&record.old),
                false => desired.is_some_and(|desired| lacks(&desired.servers)),
            }
        })
    }

    fn work_for(&mut self, job: &Job, copying: Option<&Arc<Copying>>) -> Result<Work, String> {
        let shared = Arc::clone(&self.shared);
        let store = Arc::clone(&self.place.store);
        let prefix = self.place.settings.prefix.clone();
        match job {
            Job::Probe { pool, address } => {
                let server = self.server(pool, address)?;
                self.expect_own_machine(pool, &server)?;
                let is_new =
                    self.deployment.has_coordinator && self.moved.clean_ups().shares.at(address).is_empty();
                let free = Vec::from_iter(is_new.then(|| address.clone()));
                Ok(Box::pin(async move {
                    match expect_free(&*store, &prefix, &free).await {
                        Ok(()) => jobs::probe(&shared, &server).await,
                        Err(taken @ LinkError::Taken { .. }) => Outcome::Refused(taken.to_string()),
                        Err(error) => Outcome::Failed(error.to_string()),
                    }
                }))
            }
            Job::Clean(cleaning) => {
                let server = self.server(&cleaning.pool, &cleaning.address)?;
                let stale = self.stale_keys_for(cleaning)?;
                let of = cleaning.of;
                let is_awaited = cleaning.is_awaited;
                if of == Items::Moved && stale.is_void() {
                    return Ok(Box::pin(std::future::ready(Outcome::Done)));
                }
                let is_ordered = of != Items::Doubted && cleaning.epoch > 0;
                let epoch = self.epoch_of(cleaning);
                let free = Vec::from_iter(
                    (is_ordered && self.deployment.has_coordinator).then(|| cleaning.address.clone()),
                );
                let misplaced = (of == Items::Unproven)
                    .then(|| self.misplaced(cleaning).unwrap_or_else(|| stale.clone()));
                let quiet_since = self.moved.quiet_since(&cleaning.address);
                let begins = if of == Items::Doubted && !is_awaited {
                    quiet_since
                } else {
                    None
                };
                Ok(Box::pin(async move {
                    if let Some(quiet_since) = begins {
                        sleep_until((quiet_since + GRACE).into()).await;
                    }
                    if let Err(error) = expect_free(&*store, &prefix, &free).await {
                        return Outcome::Failed(error.to_string());
                    }
                    if let Some(misplaced) = misplaced
                        && let Err(outcome) = jobs::expect_its_own(&shared, &server, &misplaced).await
                    {
                        return outcome;
                    }
                    jobs::clean(&shared, &server, stale, jobs::sweep_order(is_awaited, epoch)).await
                }))
            }
            Job::Watch { pool, address, .. } => {
                let server = self.server(pool, address)?;
                let last = self.seen.outcomes.get(job).map(|(outcome, _)| outcome.clone());
                Ok(Box::pin(async move { jobs::watch(&shared, &server, last).await }))
            }
            Job::Copy { .. } | Job::Fill { .. } | Job::Mend { .. } => {
                let work = self.copy_work(job, copying.cloned().unwrap_or_default());
                work.ok_or_else(|| NO_POOL.to_owned())
            }
        }
    }

    /// Returns the pool identifier and epoch to send with the deletes of a cleanup job. A `cache-node` uses
    /// them to ignore deletes that arrive after a later change of servers.
    fn epoch_of(&self, cleaning: &Cleaning) -> Option<(String, u64)> {
        if !cleaning.pool.is_empty() {
            return (cleaning.epoch > 0).then(|| (self.epoch_scope(&cleaning.pool), cleaning.epoch));
        }
        // Send no epoch with a cleanup that clients are waiting for, so that no server can refuse it as
        // outdated.
        if cleaning.is_awaited {
            return None;
        }
        let mut records = self.seen.followed.iter();
        let (pool, record) =
            records.find(|(_, record)| addresses(&record.new).contains(&cleaning.address))?;
        Some((self.epoch_scope(pool), record.epoch))
    }

    /// Returns the identifier of this cluster and pool that is sent to servers with an epoch, so that they
    /// compare only epochs of the same pool.
    fn epoch_scope(&self, pool: &str) -> String {
        let settings = &self.place.settings;
        let cluster = if self.deployment.has_coordinator {
            &settings.prefix
        } else {
            &settings.router
        };
        format!(
            "{:016x}",
            placement::spooky64(format!("{cluster}{pool}").as_bytes())
        )
    }

    fn copy_work(&self, job: &Job, copying: Arc<Copying>) -> Option<Work> {
        let config = self.shared.proxy.config.load();
        let pool = job.copies_in()?;
        let view = config.pool(pool)?;
        let (moving, epoch) = match job {
            Job::Copy { epoch, .. } => (self.builder.moving(pool)?, Some((self.epoch_scope(pool), *epoch))),
            _ => (Moving::new(view, &self.shared.change.moving)?, None),
        };
        let is_first_here = epoch.is_some() && !self.jobs.has_tried_copy(job);
        let has_failed = epoch.is_none() && self.has_failed(job);
        if has_failed || is_first_here && self.shared.change.progress.borrow().lasted() > TAKEN_OVER_AFTER {
            moving.expect_placeholders();
        }
        let need = |server: Arc<Server>| {
            let address = server.address.to_string();
            let need = match job {
                Job::Copy { targets, .. } if targets.filling.contains_key(&address) => Need::AllKeys,
                Job::Copy { targets, .. } if !targets.silent.contains(&address) => Need::NewKeys,
                Job::Fill { filling, .. } if filling.contains_key(&address) => Need::AllKeys,
                Job::Mend { address: mended, .. } if *mended == address => Need::AllKeys,
                _ => Need::Nothing,
            };
            (server, need)
        };
        let targets = view.ring()?.servers_of(&view.pool.servers)?;
        let targets = Vec::from_iter(targets.into_iter().map(need));
        let after = view.ring()?;
        let from = |server: &Arc<Server>| Source {
            shared: Arc::clone(&self.shared),
            server: Arc::clone(server),
            after: Arc::clone(after),
            targets: targets.clone(),
            epoch: epoch.clone(),
            moving: Arc::clone(&moving),
            copying: Arc::clone(&copying),
            allowance: Arc::clone(&self.allowance),
        };
        match job {
            Job::Copy { source, .. } | Job::Fill { source, .. } => {
                let server = moving
                    .servers
                    .iter()
                    .find(|server| server.address.to_string() == *source);
                Some(Box::pin(from(server?).copy()))
            }
            Job::Mend { address, .. } => {
                let Gaps::Keys(keys) = self.refills.gaps(pool, address)?.clone() else {
                    return None;
                };
                let others = moving
                    .servers
                    .iter()
                    .filter(|server| server.address.to_string() != *address);
                Some(Box::pin(mend(others.map(from).collect(), keys)))
            }
            _ => None,
        }
    }

    /// Returns the set of keys that a cleanup job must delete from its server.
    fn stale_keys_for(&mut self, cleaning: &Cleaning) -> Result<StaleKeys, String> {
        let pool = &cleaning.pool;
        let address = &cleaning.address;
        let keeps = self.moved.clean_ups().shares.at(address);
        if cleaning.of == Items::Doubted {
            let stale = self.moved.clean_ups().get(address).cloned();
            return stale.ok_or_else(|| format!("{address} has no stale values"));
        }
        if self.layout.record_of(pool).is_none() && cleaning.of != Items::All {
            return Err(format!("the leading router has no sharded pool {pool}"));
        }
        let view = Arc::clone(&self.view);
        let base = self.base();
        let record = if cleaning.of == Items::Moved {
            view.rings.get(pool)
        } else {
            None
        };
        if let Some(ring) = record.filter(|ring| ring.record.hash == SCATTERED) {
            let placed = self.moved.clean_ups().shares.placed_at(address, pool);
            let losses = self.recorded_losses(pool, &ring.record, address);
            return Ok(StaleKeys::new(address, vec![Share::Any], placed).with_losses(losses));
        }
        let had = record.and_then(|ring| {
            let lists = ring.record.placed_by(address)?.into_iter();
            let shares = lists.map(|servers| {
                let hash = ring.record.hash.clone();
                let servers = servers.to_vec();
                let spread = Spread::default();
                let placed = self.builder.find(
                    &base,
                    pool,
                    &Placement {
                        hash,
                        servers,
                        spread,
                    },
                )?;
                placed.view.ring().cloned().map(Share::Of)
            });
            shares.collect()
        });
        Ok(StaleKeys::new(
            address,
            had.unwrap_or_else(|| vec![Share::Any]),
            keeps,
        ))
    }

    /// For a server that left before it was checked: the keys that it would not own when it returns. It owns none
    /// now, so all its items would seem to be another cluster's.
    fn misplaced(&mut self, Cleaning { pool, address, .. }: &Cleaning) -> Option<StaleKeys> {
        let record = &self.view.rings.get(pool)?.record;
        if record.new.iter().any(|server| server.address == *address) {
            return None;
        }
        let desired = self.open_request(pool)?;
        let placement = Placement {
            hash: record.hash.clone(),
            servers: desired.servers.clone(),
            spread: desired.spread_after(record),
        };
        let placed = self.builder.find(&self.base(), pool, &placement)?;
        let keeps = Shares::of([&placed.view], |_| None).at(address);
        Some(StaleKeys::new(address, vec![Share::Any], keeps))
    }

    /// The server at `address`, with the settings that `pool` gives it.
    fn server(&mut self, pool: &str, address: &str) -> Result<Arc<Server>, String> {
        let is_it = |server: &&Arc<Server>| server.address.to_string() == address;
        let config = self.shared.proxy.config.load_full();
        let known = config
            .servers()
            .chain(self.own.config.servers())
            .map(|(_, server)| server);
        let old_owners = self.builder.all_moving().flat_map(|(_, moving)| &moving.servers);
        if let Some(server) = known.chain(old_owners).find(is_it) {
            return Ok(Arc::clone(server));
        }
        // The server is not in this router's configuration, so it comes from a server list that was sent to
        // another router.
        let wanted = self.open_request(pool).map(|desired| desired.servers.clone());
        let definition = self.base().with_agreed(
            pool,
            &wanted.unwrap_or_default(),
            &Spread::default(),
            &self.builder.settings,
        );
        let config = self
            .builder
            .check(&definition)
            .map_err(|error| error.to_string())?;
        self.names_of_next_change.extend(config.queries.iter().cloned());
        self.watch_names();
        let server = config.servers().map(|(_, server)| server).find(is_it);
        server
            .cloned()
            .ok_or_else(|| format!("the leading router has no pool {pool}"))
    }
}
