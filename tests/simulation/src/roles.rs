//! Adds what happens to the machines of routers that are each other's coordinator: one returns with an empty, an outdated
//! or another one's state directory, and the operator moves the role, also during a partition or a resize. It uses a
//! separate random generator, so that a seed's other events stay the same.

use std::time::Duration;

use host::simulation::{Dice, Link};

use super::layouts::FIRST_SEED;
use super::plan::{Coordinator, Directory, EVENTS_MS, End, Event, Extra, FaultProfile, Plan, Process, What};
use coordination::records::OnPartition;

impl Plan {
    pub(super) fn draw_roles(&mut self) {
        if self.seed < FIRST_SEED {
            return;
        }
        let mut dice = Dice(self.seed.rotate_left(16) ^ 0x20_1E5);
        let mut events = Vec::new();
        if self.seed % 16 == 2 {
            events = self.draw_lost_machines(&mut dice);
        } else if self.cluster.coordinator == Coordinator::FirstRouter && self.cluster.routers > 1 {
            for _ in 0..dice.below(3) {
                let near = self.events.get(dice.below(2 * self.events.len() + 1));
                let at = near.map_or(dice.millis_up_to(EVENTS_MS), |near| {
                    near.at + dice.millis_up_to(500)
                });
                let drawn = self.draw_move(&mut dice).into_iter();
                events.extend(drawn.map(|(after, lasts, what)| (at + after, lasts, what)));
            }
        }
        self.events
            .extend(events.into_iter().map(|(at, lasts, what)| Event {
                at,
                lasts,
                what,
                seed: dice.roll(),
            }));
    }

    /// Events with their delays and durations, which may meet any other fault of the profile.
    fn draw_move(&self, dice: &mut Dice) -> Vec<(Duration, Duration, What)> {
        let routers = self.cluster.routers;
        let now = Duration::ZERO;
        let router = dice.below(routers);
        let lasts = dice.millis_up_to(9000);
        let promote = |router, force| What::Promote { router, force };
        let link = dice.pick(&[Link::Holds, Link::Refuses]);
        let other = 1 + dice.below(routers - 1);
        let later = lasts / 3;
        match (self.cluster.profile, dice.below(5)) {
            (FaultProfile::Storm, 0) => vec![(now, now, promote(router, true))],
            (FaultProfile::Storm, 1) => vec![(
                now,
                lasts,
                What::Restart(Process::Router(router), End::Kill, Directory::Copied),
            )],
            (FaultProfile::Storm, 2) => vec![
                (now, lasts, What::Isolate(Process::Router(0), link)),
                (later, now, promote(other, true)),
            ],
            (FaultProfile::Storm, 3) => vec![
                (now, lasts, What::Links(other, Process::Router(0), link, link)),
                (later, now, promote(other, true)),
            ],
            (FaultProfile::Storm | FaultProfile::Calm | FaultProfile::Bumpy, _) => {
                vec![(now, now, promote(router, false))]
            }
            _ => Vec::new(),
        }
    }

    /// Replaces the events by the loss of one router's machine at a time, during resizes. No item may be lost.
    fn draw_lost_machines(&mut self, dice: &mut Dice) -> Vec<(Duration, Duration, What)> {
        let cluster = &mut self.cluster;
        cluster.profile = FaultProfile::Bumpy;
        cluster.extra = Extra::Nothing;
        cluster.idle_router = None;
        cluster.coordinator = Coordinator::FirstRouter;
        cluster.routers = dice.pick(&[2, 3, 3]);
        cluster.on_partition = OnPartition::Serve;
        self.events.clear();
        let mut events = Vec::new();
        let mut at = Duration::ZERO;
        let mut coordinator = 0;
        for _ in 0..=dice.below(2) {
            let lost = dice.pick(&[coordinator, coordinator, (coordinator + 1) % cluster.routers]);
            let directory = dice.pick(&[
                Directory::Empty,
                Directory::Empty,
                Directory::Older,
                Directory::Copied,
                Directory::Same,
            ]);
            let lasts = Duration::from_millis(dice.pick(&[100, 2000, 8000]));
            if dice.one_in(2) {
                events.push((at, Duration::ZERO, cluster.draw_list(dice)));
                at += Duration::from_millis(dice.pick(&[0, 5, 20, 300, 3000]));
            }
            events.push((
                at,
                lasts,
                What::Restart(Process::Router(lost), End::Kill, directory),
            ));
            if dice.one_in(2) {
                coordinator = (lost + 1) % cluster.routers;
                let router = coordinator;
                let force = true;
                events.push((at + lasts / 2, Duration::ZERO, What::Promote { router, force }));
            }
            at += lasts + Duration::from_secs(4);
        }
        events
    }
}
