//! Changing the servers of a router that agrees with no other. It follows the same [plan](crate::control::plan) as a
//! cluster, and keeps the record of the change in memory.
//!
//! Its pools change together, as they are of one configuration. So the record has one entry before the change and one after it,
//! in the place of servers. Which servers have to forget something first, this router knows best: it has put it there.

use std::sync::Arc;
use std::time::Duration;

use cluster::Weight;
use cluster::transition::{Phase, ResizeRecord, Server};
use coordination::records::{Seen, Want};
use servers::clock;
use tracing::warn;

use super::change::Change;
use super::plan::{Plan, Situation, Step};
use super::{ApplyError, ControlPlane, END_LOOK, Order, SwitchMode};
use crate::route::tree::Config;

/// When a change of servers is tried again that was withdrawn because requests under way do not end.
const FENCE_REST: Duration = Duration::from_secs(1);

/// How often it is looked whether the first phase of a change is over.
const PHASE_LOOK: Duration = Duration::from_millis(1);

/// All pools of a configuration.
const ALL: &str = "all";
const BEFORE: &str = "before";
const AFTER: &str = "after";

/// What the record names in the place of servers.
fn state(name: &str) -> Vec<Server> {
    let state = Server {
        name: name.to_owned(),
        address: name.to_owned(),
        weight: Weight::ONE,
    };
    vec![state]
}

/// The record of a change, and what is known of it.
pub(super) struct Record {
    plan: Plan,
    ring: Seen<ResizeRecord>,
    want: Seen<Want>,
    is_confirmed: bool,
    is_copying: bool,
}

impl Record {
    /// Other servers are wanted than those of the configuration `epoch`.
    fn wanting(epoch: u64, is_cold: bool, cause: &str) -> Self {
        let mut ring = ResizeRecord::first(epoch, String::new(), state(BEFORE), cause.to_owned());
        ring.unclean.clear();
        ring.unproven.clear();
        let want = Want {
            force: true,
            cold: is_cold,
            ..Want::nothing_but(state(AFTER), cause)
        };
        Self {
            plan: Plan::new(FENCE_REST),
            ring: Seen {
                revision: epoch,
                record: ring,
            },
            want: Seen {
                revision: epoch,
                record: want,
            },
            is_confirmed: true,
            is_copying: false,
        }
    }

    /// That of a change in the last phase, in which this router's predecessor may have been killed.
    pub(super) fn left_behind(epoch: u64) -> Self {
        let mut record = Self::wanting(epoch, false, "start");
        let fence = record
            .ring
            .record
            .fence(String::new(), state(AFTER), "start".to_owned());
        record.go_by(fence.advanced().advanced());
        record
    }

    fn go_by(&mut self, ring: ResizeRecord) {
        self.ring = Seen {
            revision: ring.epoch,
            record: ring,
        };
        self.is_confirmed = false;
        self.is_copying = false;
    }

    fn next(&mut self) -> Step {
        let now = clock::now();
        loop {
            let situation = Situation {
                pool: ALL,
                ring: &self.ring,
                want: Some(&self.want),
                heard: true,
                confirmed: self.is_confirmed,
                may_begin: true,
            };
            let step = self.plan.next(&situation, now);
            // See `prepare`.
            let Step::Clean(cleaning) = step else { return step };
            self.plan.cleaned(cleaning, Ok(()), now);
        }
    }
}

impl ControlPlane {
    /// Has the servers of `config` take the place of those in use, and returns when the first phase of that is over: it is
    /// short, as what is set meanwhile under keys that move is not kept.
    pub(super) fn begin(
        &self,
        changing: &mut Option<Change>,
        config: &Arc<Config>,
        order: Order,
    ) -> Result<(), ApplyError> {
        let epoch = self.shared.config.load().epoch;
        let mut record = Record::wanting(epoch, self.is_cold(&order), order.cause);
        loop {
            self.expect_no_end()?;
            self.look(changing.as_ref(), &mut record);
            match record.next() {
                Step::Become(fence) if fence.phase == Phase::Fence => {
                    self.prepare(config, order.safety)?;
                    let Some(change) = self.change_to(config, order.cause) else {
                        return self.switch(config, order.safety);
                    };
                    self.enter(
                        changing,
                        Some(change.at(&fence)),
                        &config.definition,
                        SwitchMode::Independent,
                    )?;
                    record.go_by(fence);
                }
                Step::Become(next) => {
                    let is_withdrawn = next.phase == Phase::Steady;
                    if !self.go_to(changing, &mut record, next) {
                        continue;
                    }
                    if !is_withdrawn {
                        *self.record.lock() = Some(record);
                        return Ok(());
                    }
                    warn!("open requests do not end: trying the change of servers again");
                }
                _ => std::thread::park_timeout(match changing {
                    Some(_) => PHASE_LOOK,
                    None => END_LOOK,
                }),
            }
        }
    }

    /// Takes note of what has ended since the phase of `record` began.
    fn look(&self, change: Option<&Change>, record: &mut Record) {
        let Some(change) = change else {
            record.is_confirmed = true;
            return;
        };
        if change.lasted() >= self.shared.settings.warm_for {
            change.stop_copying();
        }
        if record.is_copying && change.is_copied() {
            record.plan.copied(ALL.to_owned(), record.ring.record.epoch);
        }
        // Claims on keys are requests, too.
        record.is_confirmed = change.have_ended_claims() && self.workers.are_left();
    }

    /// Goes on with the change of servers under way, if its next phase may begin.
    pub(crate) fn go_on(&self) {
        self.advance(&mut self.changing.lock());
    }

    fn advance(&self, changing: &mut Option<Change>) {
        let mut known = self.record.lock();
        let (Some(change), Some(record)) = (changing.as_ref(), known.as_mut()) else {
            return;
        };
        self.look(Some(change), record);
        match record.next() {
            Step::Become(next) => {
                let is_over = next.phase == Phase::Steady;
                if self.go_to(changing, record, next) && is_over {
                    *known = None;
                }
            }
            Step::Copy => {
                record.is_copying = true;
                self.start_copying(change, |_| true);
            }
            Step::Clean(_) | Step::Fulfilled | Step::Wait(_) => {}
        }
    }

    /// Goes by what follows the phase in force; false if workers do not answer: then it is tried again.
    fn go_to(&self, changing: &mut Option<Change>, record: &mut Record, next: ResizeRecord) -> bool {
        let Some(change) = changing.as_ref() else {
            return false;
        };
        let old_values = &self.shared.old_values;
        let (old, current) = (Arc::clone(&change.old), self.shared.config.load_full());
        let is_over = next.phase == Phase::Steady;
        let goes_back = is_over && next.new == state(BEFORE);
        let began = change.phase() == Phase::Fence && !is_over;
        let moving: Vec<_> = change
            .pools
            .values()
            .map(|pool| Arc::clone(&pool.moving))
            .collect();
        let after = (!is_over).then(|| change.at(&next));
        let definition = &if goes_back { &old } else { &current }.definition;
        if self
            .enter(changing, after, definition, SwitchMode::Independent)
            .is_err()
        {
            return false;
        }
        record.go_by(next);
        if began {
            old_values.begins(&current);
        }
        if is_over {
            let now = self.shared.config.load_full();
            old_values.changed(if goes_back { &current } else { &old }, &now);
            if goes_back {
                old_values.lose(moving.iter().flat_map(|moving| moving.behind()).collect());
                self.withhold(old_values.lost(&now));
            }
        }
        true
    }

    /// Takes back the change under way of a router alone.
    pub(super) fn take_back(&self, changing: &mut Option<Change>) {
        if let Some(record) = &mut *self.record.lock() {
            record.want.record = Want {
                back: true,
                ..Want::nothing_but(state(BEFORE), "POST /change/abort")
            };
        }
        self.advance(changing);
    }
}
