//! The inputs and the growing result of one call of [`decide`](crate::decide).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use coordination::records::{Cause, Causes, Delay, Router, View};
use coordination::store::{Revision, Swap};
use serde::Serialize;

use crate::decision::{Action, Decision, Job, Outcome};
use crate::deployment::Deployment;
use crate::observed::{Observed, Settings};

/// The time at which each named condition was first seen, for timeouts. If these times are lost, the router
/// only waits longer.
#[derive(Debug, Default)]
pub struct Timers(BTreeMap<String, Instant>);

impl Timers {
    /// Lets the next decision remove the lost router `id` without waiting for its return.
    pub fn give_up(&mut self, id: &str, now: Instant) {
        self.0.insert(format!("gone/{id}"), now);
    }

    /// Notes for the next call of [`decide`](crate::decide) that the server `source` has no key list. Its copy job then
    /// runs until the gets of clients have moved the keys in use.
    pub fn copy_on_demand(&mut self, pool: &str, source: &str, now: Instant) {
        self.0.insert(format!("on demand/{pool}/{source}"), now);
    }
}

pub(crate) struct Round<'r> {
    pub settings: &'r Settings,
    pub deployment: Deployment,
    pub view: &'r View,
    pub seen: &'r Observed,
    pub now: Instant,
    pub decision: Decision,
    pub causes: Causes,
    earlier: Timers,
    timers: &'r mut Timers,
}

impl<'r> Round<'r> {
    pub(crate) fn new(
        settings: &'r Settings,
        view: &'r View,
        seen: &'r Observed,
        timers: &'r mut Timers,
        now: Instant,
    ) -> Self {
        Self {
            settings,
            deployment: Deployment::of(settings.mode),
            view,
            seen,
            now,
            decision: Decision::default(),
            causes: Causes::new(),
            earlier: std::mem::take(timers),
            timers,
        }
    }

    /// Sets the action of this decision, unless it has one already. An ignored action is proposed again in the
    /// next decision.
    pub(crate) fn act(&mut self, action: Action) {
        self.decision.action.get_or_insert(action);
    }

    pub(crate) fn swap(
        &self,
        (kind, name): (&str, &str),
        expected: Revision,
        record: &impl Serialize,
    ) -> Swap {
        Swap {
            key: format!("{}{kind}/{name}", self.settings.prefix),
            expected,
            value: Some(serde_json::to_string(record).expect("records have nothing that JSON has not")),
            session: None,
        }
    }

    pub(crate) fn write(&mut self, key: (&str, &str), expected: Revision, record: &impl Serialize) {
        if self.decision.action.is_none() {
            self.act(Action::Write(self.swap(key, expected, record)));
        }
    }

    pub(crate) fn delete(&mut self, key: (&str, &str), expected: Revision) {
        let value = None;
        self.act(Action::Write(Swap {
            value,
            ..self.swap(key, expected, &())
        }));
    }

    /// Returns when the timer `name` started. The timer is reset if one decision does not ask for it.
    pub(crate) fn since(&mut self, name: String) -> Instant {
        let since = self.earlier.0.get(&name).copied().unwrap_or(self.now);
        self.timers.0.insert(name, since);
        since
    }

    pub(crate) fn has_given_up(&self, id: &str) -> bool {
        self.earlier.0.contains_key(&format!("gone/{id}"))
    }

    pub(crate) fn copies_on_demand(&self, pool: &str, source: &str) -> bool {
        self.earlier.0.contains_key(&format!("on demand/{pool}/{source}"))
    }

    /// Whether `time` has been reached. If not, schedules another run of the control logic for that time.
    pub(crate) fn has_come(&mut self, time: Instant) -> bool {
        if time > self.now {
            self.decision.wake = self.decision.wake.into_iter().chain([time]).min();
        }
        time <= self.now
    }

    /// Whether the condition `name` has held for `span`.
    pub(crate) fn has_lasted(&mut self, name: String, span: Duration) -> bool {
        let since = self.since(name);
        self.has_come(since + span)
    }

    /// Returns the last outcome of `job`. Schedules the job if it has no outcome yet, or if the retry delay
    /// that `rest` returns has passed.
    pub(crate) fn need(
        &mut self,
        job: Job,
        rest: impl Fn(&Outcome) -> Option<Duration>,
    ) -> Option<&'r Outcome> {
        let last = self.seen.outcomes.get(&job);
        let is_due = match last {
            None => true,
            Some((outcome, ended)) => rest(outcome).is_some_and(|rest| self.has_come(*ended + rest)),
        };
        if is_due {
            self.decision.jobs.insert(job.clone());
        }
        self.decision.consulted.insert(job);
        last.map(|(outcome, _)| outcome)
    }

    pub(crate) fn delay(&mut self, cause: Cause, why: String) {
        let needs_force = false;
        self.causes.insert(why.clone(), cause);
        self.decision.delays.insert(Delay { why, needs_force });
    }

    pub(crate) fn delay_until_forced(&mut self, cause: Cause, why: String) {
        let needs_force = true;
        self.causes.insert(why.clone(), cause);
        self.decision.delays.insert(Delay { why, needs_force });
    }

    /// Whether a router serves clients without being registered at the coordinator. Such a router cannot
    /// confirm a change.
    pub(crate) fn has_unlisted_router(&self) -> bool {
        let mut routers = self.seen.out_of_touch.iter();
        routers.any(|id| !self.view.routers.contains_key(id))
    }

    /// Whether a pool's record is no longer needed: this router's routes do not use it, and all routers have
    /// the same routes.
    pub(crate) fn is_unused(&self, pool: &str) -> bool {
        !self.seen.pools.contains_key(pool) && self.are_routes_the_same()
    }

    /// Whether all routers place keys by the same routes as this one.
    pub(crate) fn are_routes_the_same(&self) -> bool {
        self.view.routers().all(|router| self.has_same_routes(router))
    }

    pub(crate) fn has_same_routes(&self, router: &Router) -> bool {
        let routes = router.routes.as_ref();
        routes.is_some_and(|routes| routes.shape == self.seen.routes.shape)
    }

    /// Whether all running routers can follow a change of servers or routes. Names the others in a delay.
    pub(crate) fn can_all_follow(&mut self) -> bool {
        let too_old = Vec::from_iter(self.view.too_old().map(|(_, router)| router.name.as_str()));
        if !too_old.is_empty() {
            let names = too_old.join(", ");
            let why = format!("the router {names} runs 0.5.0 or older: upgrade or stop it");
            self.delay(Cause::RouterTooOld, why);
        }
        too_old.is_empty()
    }

    /// Whether every router that may be serving clients has a live coordinator session, and so can take part
    /// in a server list change.
    pub(crate) fn are_all_present(&self) -> bool {
        self.seen.out_of_touch.is_empty() && self.view.routers().all(|router| self.view.is_alive(router))
    }
}
