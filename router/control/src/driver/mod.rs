//! The control loop: the only task that changes a running router's configuration and servers. After every
//! event and once a second, it asks the crate `decisions` what to do. `lib.rs` follows one change through it.
//!
//! | file | what it does |
//! |---|---|
//! | this one | waits for events, and runs one iteration after each |
//! | `commands`, `sources`, `hosts` | turn admin requests, discovery and DNS into desired state |
//! | `join`, `follow`, `gate` | apply the records: build the routes, save them, switch the workers, and confirm |
//! | `work` | starts and ends the jobs |
//! | `progress` | shows how far a change has come, and answers the admin requests that wait |
//! | `start` | goes on from the state file |
//! | the others | each gives one part of [`Driver`] its inputs, and carries out its decisions |

mod stranded;

mod state;

mod delayed_flush;
mod lines;
mod lost_records;
mod new_records;
mod old_replicas;
mod pods;
mod refill;
mod regained;
mod scattered;
mod staging;
mod unlisted;

mod gate;

mod follow;
mod join;
mod progress;
mod work;

mod commands;
mod entries;
mod hosts;
mod sources;

mod start;

use std::sync::Arc;
use std::time::{Duration, Instant};

use coordination::link::{self, Link, Report, Request};
use coordination::store::{SESSION_TTL, Swap};
use decisions::serving::Event;
use decisions::{Action, Decision};
use servers::clock;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep_until, timeout};
use tracing::debug;

use super::command::Command;
use super::workers::Workers;
pub(super) use follow::resolve;
pub use state::Driver;
pub use state::Place;
use state::Written;
pub(super) use state::report_failure;

/// The longest interval between two runs of the control loop.
const TICK: Duration = Duration::from_secs(1);
/// Shorter intervals of the control loop: while waiting for requests of an earlier configuration to end, and
/// while copying keys or watching for servers to eject.
const CONFIRM_TICK: Duration = Duration::from_millis(2);
const BUSY_TICK: Duration = Duration::from_millis(100);
/// How long a stopping router tries to deregister from the coordinator.
const LEAVE_MAX: Duration = Duration::from_secs(1);

impl Driver {
    /// Runs the control loop until the router has `ended`. An unfinished change of servers stays in the pool
    /// records, so that it can be continued.
    pub(super) async fn run(
        mut self,
        workers: Workers,
        mut commands: mpsc::Receiver<Command>,
        mut ended: watch::Receiver<bool>,
    ) {
        self.workers = workers;
        let store = Arc::clone(&self.place.store);
        let settings = self.place.settings.clone();
        let (requests, requested) = mpsc::unbounded_channel();
        let (reads_all, reads) = watch::channel(false);
        let (reporter, mut reports) = mpsc::channel(1);
        let link = Link::new(Arc::clone(&store), settings.prefix.clone(), settings.id.clone());
        let entries = link.entries();
        let ledger = Arc::clone(&self.shared.proxy.invalidations);
        let link = host::spawn(link.run(requested, reads, reporter));
        let mut names = self.shared.names.changes();
        let mut peers = self.shared.proxy.invalidations.peers();
        let cluster = self.shared.proxy.cluster.clone().unwrap_or_default();
        let shared = Arc::clone(&self.shared);
        let mut reach = shared.reach.subscribe();
        self.names_changed();
        loop {
            self.learn_peers(peers.borrow_and_update().clone());
            let wake = self.round(&requests).await;
            let may_move = self.is_cut_off() || self.serving.pausing().is_some();
            stranded::follow(&mut self.stranded, &self.shared, may_move);
            let needs_all =
                self.seen.offer.is_some() || self.hosts.is_moving() || !ledger.strangers().is_empty();
            reads_all.send_replace(needs_all);
            let is_free = !self.is_bound_to_offer();
            tokio::select! {
                biased;
                // Stop the control loop when the router has ended, and also if the sender of that signal was
                // dropped.
                _ = ended.wait_for(|ended| *ended) => break,
                Some(report) = reports.recv() => {
                    self.learn(report);
                    self.learn_entries(entries.borrow().clone());
                }
                () = ledger.contents_changed() => {}
                () = shared.proxy.delayed_flush.changed.notified() => {}
                Some(done) = self.tasks.jobs.join_next() => {
                    self.job_ended(done);
                    // A change has a job for each server, and a round takes time for each job.
                    while let Some(done) = self.tasks.jobs.try_join_next() {
                        self.job_ended(done);
                    }
                }
                Some(Ok(found)) = self.tasks.comparisons.join_next() => self.hosts.inquiry.learn(found, clock::now()),
                Some(Ok(found)) = self.tasks.narrowings.join_next() => self.hosts.inquiry.several.learn(found, clock::now()),
                Some(command) = commands.recv(), if is_free => self.handle(command).await,
                Ok(()) = names.changed(), if is_free => self.names_changed(),
                Ok(()) = peers.changed() => {}
                Ok(()) = reach.changed() => {}
                () = cluster.is_asked_about.notified() => drop(requests.send(Request::Read)),
                () = sleep_until(wake.into()) => {}
            }
        }
        self.tasks.jobs.abort_all();
        if self.written.is_some() && !self.view.routers.contains_key(&settings.id) {
            // This write may register the router, so it must not arrive after the router has left.
            let ends = async {
                while reports
                    .recv()
                    .await
                    .is_some_and(|report: Report| report.wrote.is_none())
                {}
            };
            let _ = timeout(LEAVE_MAX, ends).await;
        }
        link.abort();
        // If deregistering fails, the other routers wait for `--router-dead-after` before they continue without
        // this one.
        let _ = timeout(LEAVE_MAX, link::leave(&*store, &settings.prefix, &settings.id)).await;
        if let Some(role) = &shared.role {
            role.await_last_read().await;
        }
    }

    /// Runs one iteration of the control loop: decides on the next step and executes it. Returns when to run
    /// again.
    async fn round(&mut self, requests: &mpsc::UnboundedSender<Request>) -> Instant {
        let flush_due = self.end_delayed_flush();
        self.poll_sources();
        if !self.is_bound_to_offer() {
            self.poll_hosts(clock::now());
        }
        self.pause_for_switch();
        self.rebuild_if_needed().await;
        self.confirm().await;
        self.observe_lost_records();
        self.observe();
        self.observe_predecessors();
        self.offer_servers();
        let now = clock::now();
        let view = Arc::clone(&self.view);
        let has_returned = |id: &str| {
            view.routers
                .get(id)
                .is_some_and(|router| view.is_alive(&router.record))
        };
        for id in self.shared.proxy.invalidations.given_up(has_returned) {
            self.timers.give_up(&id, now);
        }
        self.seen.machines = self.hosts.in_use.published().clone();
        self.seen.bypassed_keys = self.bypassed_keys();
        self.seen.flush_due_unix = self.flush.due_unix();
        self.seen.is_superseded = self.lines.differ();
        self.seen.known_by_absent = (self.peers.out_of_touch_in_force.iter())
            .flat_map(|other| other.epochs.keys().cloned())
            .collect();
        self.seen.has_twin = self.shared.twin.lock().is_some();
        let (mut decision, causes) =
            decisions::decide(&self.place.settings, &view, &self.seen, &mut self.timers, now);
        let may_act = self.serving.is_reachable()
            && self.written.is_none()
            && self.rests_until.is_none_or(|rest| rest <= now);
        let mut is_done_at_once = false;
        let action = self.renew_earlier_record().or(decision.action.take());
        match may_act.then(|| self.with_entries(action)).flatten() {
            Some(action) => is_done_at_once = self.act(action, &mut decision, requests).await,
            None if may_act && !self.seen.is_joining() => self.set_trouble(None),
            None => {}
        }
        // After a switch of routes, a copy by the former ones could bring an old value back.
        let is_pausing = self.serving.pausing().is_some();
        // So could one by records from a backup, which only the first poll of the servers reveals.
        let may_copy = !is_pausing && !self.awaits_first_poll();
        decision.jobs.retain(|job| may_copy || job.copies_in().is_none());
        if self.may_lack_records() {
            decision.jobs.clear();
        }
        self.run_jobs(&decision);
        self.save_if_needed().await;
        self.set_gate();
        self.show_filling();
        self.show_staging();
        self.publish(&decision, causes);
        let tick = if is_done_at_once {
            Duration::ZERO
        } else if self.is_confirming || self.awaits_first_notices() {
            CONFIRM_TICK
        } else if self.ejects() || self.jobs.migrations().next().is_some() {
            BUSY_TICK
        } else {
            TICK
        };
        let soonest = decision.wake.into_iter().chain(
            [self.rests_until, self.serving.wake(), flush_due]
                .into_iter()
                .flatten()
                .filter(|at| *at > now),
        );
        soonest.fold(clock::now() + tick, Instant::min)
    }

    /// Executes a control action. Returns false if it is a write to the record store, whose result is reported
    /// later.
    async fn act(
        &mut self,
        action: Action,
        decision: &mut Decision,
        requests: &mpsc::UnboundedSender<Request>,
    ) -> bool {
        self.add_notes(std::mem::take(&mut decision.notes));
        let mut write = |swap: Swap, free: Vec<String>, written: Written| {
            debug!(key = swap.key, value = swap.value, "writing a record");
            self.written = Some(written);
            // Sending cannot fail, because the task that talks to the record store runs as long as this one.
            let _ = requests.send(Request::Write { swap, free });
            false
        };
        match action {
            Action::Write(swap) | Action::Distrust(Some(swap)) => {
                return write(swap, Vec::new(), Written::Record);
            }
            Action::Found { swap, addresses } => {
                // A new record continues no earlier one, although its epoch may be among theirs.
                self.shared.proxy.invalidations.stop_looking_back();
                return write(swap, addresses, Written::Record);
            }
            Action::Want {
                pool,
                swap: Some(swap),
            } => {
                let desired = Box::new(self.seen.wants[&pool].clone());
                return write(swap, Vec::new(), Written::DesiredState(pool, desired));
            }
            Action::Refill { pool, address, swap } => {
                return write(swap, Vec::new(), Written::Refill(pool, address));
            }
            Action::Want { pool, swap: None } => {
                self.file.is_unsaved |= self.seen.wants.remove(&pool).is_some()
            }
            Action::Distrust(None) => self.seen.is_suspicious = false,
            Action::Follow => self.follow().await,
            Action::SwitchRoutes => self.switch_routes().await,
        }
        true
    }

    fn learn(&mut self, report: Report) {
        let Report {
            session,
            view,
            wrote,
            line,
        } = report;
        let made = match wrote {
            Some(true) => self.written.take(),
            Some(false) => {
                self.written = None;
                None
            }
            None => None,
        };
        match made {
            Some(Written::DesiredState(pool, desired)) if self.seen.wants.get(&pool) == Some(&*desired) => {
                self.seen.wants.remove(&pool);
                self.file.is_unsaved = true;
            }
            Some(Written::Refill(pool, address)) => self.refills.on_filled(&pool, &address),
            _ => {}
        }
        let id = |session: Option<_>| session.map(|(id, _)| id);
        if id(session) != id(self.seen.session) {
            // The coordinator session has changed, so other routers may have changed the servers without
            // waiting for this one.
            self.seen.heard = 0;
        }
        self.seen.session = session;
        self.seen.knew_until = self.in_touch_until().or(self.seen.knew_until);
        let was_reachable = self.serving.is_reachable();
        let event = if view.is_ok() {
            Event::StoreAnswered
        } else {
            Event::StoreFailed
        };
        self.serving.on(event, clock::now());
        let view = match view {
            Ok(view) => view,
            Err(error) => {
                self.has_store_failed = true;
                return self.set_trouble(Some(error.to_string()));
            }
        };
        let was_listed = self.view.routers.contains_key(&self.place.settings.id);
        let is_forgotten = self.learn_line(line)
            || !view.routers.contains_key(&self.place.settings.id)
            || view.revision < self.seen.heard;
        if is_forgotten {
            self.seen.heard = 0;
            self.seen.confirmed = 0;
            self.serving.on(Event::Unlisted, clock::now());
        }
        // A backup can be new enough for this router, and lack one that has joined since.
        let lacks_router = || self.view.routers.keys().any(|id| !view.routers.contains_key(id));
        let may_be_older = !was_reachable && (view.revision < self.view.revision || lacks_router());
        if (is_forgotten || may_be_older) && was_listed && self.deployment.has_coordinator {
            // The coordinator may have lost its data. Start no change until the sessions of other routers
            // expire, because they may still use the lost records.
            self.seen.rests_until = Some(clock::now() + SESSION_TTL);
        }
        self.file.is_unsaved |= !self.deployment.has_coordinator && view.wants != self.view.wants;
        if let Some(cluster) = &self.shared.proxy.cluster {
            *cluster.view.lock() = Arc::clone(&view);
            self.shared.proxy.server_lists.note_members(&view);
        }
        if let Some(role) = &self.shared.role {
            role.note_routers(&view, &self.predecessors);
        }
        self.view = view;
        self.learn_flushes_of_others();
    }

    /// Refreshes the inputs of the next control decision that no event updates, such as the time and the state
    /// of other routers.
    fn observe(&mut self) {
        let seen = &mut self.seen;
        seen.unix_ms = u64::try_from(clock::unix().as_millis()).unwrap_or(u64::MAX);
        if !self.serving.is_reachable() {
            seen.unreached_unix_ms = seen.unix_ms;
        }
        seen.out_of_touch.clone_from(&self.peers.out_of_touch);
        seen.used_by_others = (self.peers.in_force.iter())
            .flat_map(|other| other.epochs.keys().cloned())
            .collect();
        if self.file.error.is_some() {
            // Start no change of servers while the state file cannot be written, because a restart would lose
            // it.
            seen.rests_until = seen.rests_until.max(Some(clock::now() + TICK));
        }
        self.observe_old_replicas();
        self.observe_copying();
        self.observe_clean_ups();
        self.observe_gaps();
        self.observe_pods();
    }
}
