//! The one task that changes a router. After every event and once a second, it asks the crate `control` what to do.

mod state;

mod follow;
mod progress;
mod work;

mod orders;
mod sources;

mod start;

use std::sync::Arc;
use std::time::{Duration, Instant};

use control::{Action, Decision, Mode};
use coordination::link::{self, Link, Report, Request};
use coordination::store::{SESSION_TTL, Swap};
use servers::clock;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep_until, timeout};

use super::order::Order;
use super::workers::Workers;
pub(super) use follow::resolve;
use state::Written;
pub(super) use state::report_failure;
pub(crate) use state::{Driver, Place};

/// The longest time between two decisions.
const TICK: Duration = Duration::from_secs(1);
/// The same while the router waits for old requests to end, and while it copies or watches for ejections.
const CONFIRM_TICK: Duration = Duration::from_millis(2);
const BUSY_TICK: Duration = Duration::from_millis(100);
/// How long a router that ends tries to remove its record.
const LEAVE_MAX: Duration = Duration::from_secs(1);

impl Driver {
    /// Runs until the router has `ended`. A change that is under way stays in the records.
    pub(super) async fn run(
        mut self,
        workers: Workers,
        mut orders: mpsc::Receiver<Order>,
        mut ended: watch::Receiver<bool>,
    ) {
        self.workers = workers;
        let (store, terms) = (Arc::clone(&self.place.store), self.place.terms.clone());
        let (requests, requested) = mpsc::unbounded_channel();
        let (reads_all, reads) = watch::channel(false);
        let (reporter, mut reports) = mpsc::channel(1);
        let link = Link::new(Arc::clone(&store), terms.prefix.clone(), terms.id.clone());
        let link = host::spawn(link.run(requested, reads, reporter));
        let (mut names, mut peers) = (self.shared.names.changes(), self.shared.invalidations.peers());
        let cluster = self.shared.cluster.clone().unwrap_or_default();
        self.names_changed();
        loop {
            self.peers = peers.borrow_and_update().clone();
            let wake = self.round(&requests).await;
            reads_all.send_replace(self.seen.offer.is_some());
            tokio::select! {
                biased;
                // An error means that the sender is gone, which is an end too.
                _ = ended.wait_for(|ended| *ended) => break,
                Some(report) = reports.recv() => self.learn(report),
                Some(done) = self.work.join_next() => self.job_ended(done),
                Some(order) = orders.recv() => self.obey(order).await,
                Ok(()) = names.changed() => self.names_changed(),
                Ok(()) = peers.changed() => {}
                () = cluster.is_asked_about.notified() => drop(requests.send(Request::Read)),
                () = sleep_until(wake.into()) => {}
            }
        }
        link.abort();
        self.work.abort_all();
        // If this fails, the others wait for `--router-dead-after`.
        let _ = timeout(LEAVE_MAX, link::leave(&*store, &terms.prefix, &terms.id)).await;
    }

    /// Decides and acts once. Returns when to do so again.
    async fn round(&mut self, requests: &mpsc::UnboundedSender<Request>) -> Instant {
        self.poll_sources();
        self.pause_for_switch();
        self.rebuild_if_needed().await;
        self.confirm().await;
        self.observe();
        let now = clock::now();
        let view = Arc::clone(&self.view);
        let mut decision = control::next(&self.place.terms, &view, &self.seen, &mut self.timers, now);
        let may_act =
            self.is_reachable && self.written.is_none() && self.rests_until.is_none_or(|rest| rest <= now);
        let mut is_done_at_once = false;
        match decision.action.take() {
            Some(action) if may_act => is_done_at_once = self.act(action, &mut decision, requests).await,
            None if may_act && self.seen.heard > 0 => self.set_trouble(None),
            _ => {}
        }
        self.run_jobs(&decision);
        self.save_if_needed().await;
        self.set_gate();
        self.publish(&decision);
        let tick = if is_done_at_once {
            Duration::ZERO
        } else if self.is_confirming {
            CONFIRM_TICK
        } else if self.ejects() || !self.copies.is_empty() {
            BUSY_TICK
        } else {
            TICK
        };
        let soonest = decision.wake.into_iter().chain(
            [self.rests_until, self.looks_until]
                .into_iter()
                .flatten()
                .filter(|at| *at > now),
        );
        soonest.fold(clock::now() + tick, Instant::min)
    }

    /// Returns whether the action is complete. If not, the link reports its end.
    async fn act(
        &mut self,
        action: Action,
        decision: &mut Decision,
        requests: &mpsc::UnboundedSender<Request>,
    ) -> bool {
        self.add_notes(std::mem::take(&mut decision.notes));
        let mut write = |swap: Swap, free: Vec<String>, written: Written| {
            self.written = Some(written);
            // The link runs as long as this task.
            let _ = requests.send(Request::Write { swap, free });
            false
        };
        match action {
            Action::Write(swap) | Action::Distrust(Some(swap)) => {
                return write(swap, Vec::new(), Written::Record);
            }
            Action::Found { swap, addresses } => return write(swap, addresses, Written::Record),
            Action::Want {
                pool,
                swap: Some(swap),
            } => {
                let want = Box::new(self.seen.wants[&pool].clone());
                return write(swap, Vec::new(), Written::Want(pool, want));
            }
            Action::Want { pool, swap: None } => drop(self.seen.wants.remove(&pool)),
            Action::Distrust(None) => self.seen.is_suspicious = false,
            Action::Follow => self.follow().await,
            Action::SwitchRoutes => self.switch_routes().await,
        }
        true
    }

    fn learn(&mut self, Report { session, view, wrote }: Report) {
        if let Some(is_made) = wrote
            && let Some(Written::Want(pool, want)) = self.written.take()
            && is_made
            && self.seen.wants.get(&pool) == Some(&*want)
        {
            self.seen.wants.remove(&pool);
        }
        let id = |session: Option<_>| session.map(|(id, _)| id);
        if id(session) != id(self.seen.session) {
            // The others may have gone on without this router.
            self.seen.heard = 0;
        }
        self.seen.session = session;
        self.seen.knew_until = self.in_touch_until().or(self.seen.knew_until);
        self.is_reachable = view.is_ok();
        let view = match view {
            Ok(view) => view,
            Err(error) => return self.set_trouble(Some(error.to_string())),
        };
        let was_listed = self.view.routers.contains_key(&self.place.terms.id);
        if !view.routers.contains_key(&self.place.terms.id) || view.revision < self.seen.heard {
            (self.seen.heard, self.seen.confirmed, self.was_unlisted) = (0, 0, true);
            if was_listed && self.place.terms.mode == Mode::Cluster {
                // If the store has lost its data, other routers follow lost records until their sessions end.
                self.seen.rests_until = Some(clock::now() + SESSION_TTL);
            }
        }
        self.is_unsaved |= self.is_alone() && view.wants != self.view.wants;
        if let Some(cluster) = &self.shared.cluster {
            *cluster.view.lock() = Arc::clone(&view);
        }
        self.view = view;
    }

    /// Brings the observations up to date that no event reports.
    fn observe(&mut self) {
        let seen = &mut self.seen;
        seen.unix_ms = u64::try_from(clock::unix().as_millis()).unwrap_or(u64::MAX);
        seen.out_of_touch.clone_from(&self.peers.out_of_touch);
        seen.used_by_others = self.peers.epochs.keys().cloned().collect();
        if self.has_failed_to_save {
            // A restart would not know of a change that began now.
            seen.rests_until = seen.rests_until.max(Some(clock::now() + TICK));
        }
        self.observe_doubts();
    }
}
