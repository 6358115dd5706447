//! Adds what makes it hard to say what a server is: host names, settings, a second pool, a router without traffic and
//! a coordinator with older records. It uses a separate random generator, so that a seed's other events stay the same.

use std::time::Duration;

use host::simulation::Dice;

use super::layouts::FIRST_SEED;
use super::plan::{
    Coordinator, Directory, EVENTS_MS, Edit, End, Event, Extra, FaultProfile, OldMachine, Plan, Process,
    ServerKind, Way, What,
};

impl Plan {
    pub(super) fn draw_identity(&mut self) {
        let mut dice = Dice(self.seed.rotate_left(8) ^ 0x1_DE47);
        let cluster = &mut self.cluster;
        let is_one_cluster = cluster.routers == 1 || cluster.keeper().is_some();
        let is_storm = cluster.profile == FaultProfile::Storm;
        let ttl = Duration::from_secs(dice.pick(&[1, 5, 300]));
        cluster.names_ttl = (is_one_cluster && dice.one_in(4)).then_some(ttl);
        cluster.has_tags = cluster.extra != Extra::Failover && dice.one_in(8);
        cluster.has_second_pool =
            matches!(cluster.extra, Extra::Nothing | Extra::NearCache) && is_one_cluster && dice.one_in(6);
        cluster.idle_router =
            (is_storm && cluster.routers > 1 && dice.one_in(4)).then(|| cluster.routers - 1);
        for _ in 0..dice.below(3) {
            if let Some(what) = self.draw_identity_event(&mut dice) {
                let near = self
                    .events
                    .iter()
                    .map(|event| event.at)
                    .nth(dice.below(2 * self.events.len() + 1));
                let lasts_ms = dice.pick(&[100, 1000, 3000, 12_000]);
                self.events.push(Event {
                    at: near.unwrap_or_default()
                        + dice.millis_up_to(if near.is_some() { 500 } else { EVENTS_MS }),
                    lasts: Duration::from_millis(lasts_ms / 2) + dice.millis_up_to(lasts_ms),
                    what,
                    seed: dice.roll(),
                });
            }
        }
        if dice.one_in(8) {
            self.add_identity_scenario(&mut dice);
        }
    }

    fn draw_identity_event(&self, dice: &mut Dice) -> Option<What> {
        let cluster = &self.cluster;
        let (router, server) = (dice.below(cluster.routers), dice.below(cluster.servers));
        let is_storm = cluster.profile == FaultProfile::Storm;
        let is_calm = cluster.profile == FaultProfile::Calm;
        let mut choices = Vec::new();
        if let Some(ttl) = cluster.names_ttl {
            // Nothing tells a router that the name of a running machine has moved, until the answer expires.
            let is_noticed = ttl.as_secs() < 10;
            if is_noticed && (is_storm || is_calm && !cluster.has_second_pool) {
                choices.push(What::MoveName(server, OldMachine::Runs));
            }
            if is_storm {
                choices
                    .extend([OldMachine::Ends, OldMachine::HandsOver].map(|old| What::MoveName(server, old)));
            }
            if is_storm && is_noticed {
                choices.push(What::MoveName(server, OldMachine::IsLostBy(router)));
                choices.extend([What::SwapNames(server), What::SwapMachines(server)]);
            }
            if (is_storm || is_calm) && self.keeps_its_servers() {
                choices.push(What::WrongName(server));
            }
        }
        if is_storm && self.keeps_its_servers() && dice.one_in(2) {
            choices.push(What::Stranger(server));
        }
        if cluster.has_second_pool && (is_storm || is_calm) && !self.needs_files() {
            choices.push(What::SecondList {
                router,
                servers: 1 + dice.below(2),
            });
        }
        let has_stranger = self.has(|what| matches!(what, What::WrongName(_) | What::Stranger(_)));
        if is_storm && cluster.coordinator == Coordinator::Separate && !has_stranger && dice.one_in(2) {
            choices.push(What::Restart(Process::Coordinator, End::Kill, Directory::Older));
        }
        (!choices.is_empty()).then(|| dice.pick(&choices))
    }

    /// Replaces the events by a few that matter only together.
    fn add_identity_scenario(&mut self, dice: &mut Dice) {
        let cluster = &self.cluster;
        let server = dice.below(cluster.servers);
        let list = |without, way| What::List {
            router: 0,
            without: Some(without),
            way,
        };
        let restart = |end, directory| What::Restart(Process::Server(server), end, directory);
        let is_storm = cluster.profile == FaultProfile::Storm;
        let mut scenarios = Vec::new();
        if is_storm && cluster.server_kind == ServerKind::SavingNode && cluster.keeper().is_some() {
            // A router is away while a server saves newer items, and returns with an older snapshot.
            let away = What::Restart(
                Process::Router(cluster.routers - 1),
                End::Orderly,
                Directory::Empty,
            );
            let [warm, older] =
                [Directory::Same, Directory::Older].map(|directory| restart(End::Orderly, directory));
            if cluster.coordinator == Coordinator::Separate {
                scenarios.push(vec![(0, 100, warm), (2500, 1000, older), (2600, 500, away)]);
            }
            scenarios.push(vec![
                (0, 100, restart(End::Kill, Directory::Empty)),
                (2000, 100, warm),
            ]);
        }
        if is_storm && cluster.coordinator == Coordinator::Separate && cluster.has_changes() {
            let restore = What::Restart(Process::Coordinator, End::Kill, Directory::Older);
            scenarios.push(vec![
                (0, 0, list(server, Way::ApiWithForce)),
                (2000, 1000, restore),
            ]);
        }
        if cluster.has_tags
            && cluster.has_changes()
            && matches!(cluster.profile, FaultProfile::Storm | FaultProfile::Calm)
        {
            // One server takes the place of another, and the file reaches the routers at different times.
            let next = (server + 1) % cluster.servers;
            scenarios.push(vec![
                (0, 0, list(server, Way::File)),
                (2000, 4000, list(next, Way::File)),
            ]);
        }
        if !scenarios.is_empty() {
            let scenario = scenarios.swap_remove(dice.below(scenarios.len())).into_iter();
            let event = |(at_ms, lasts_ms, what)| Event {
                at: Duration::from_millis(at_ms),
                lasts: Duration::from_millis(lasts_ms),
                what,
                seed: dice.roll(),
            };
            self.events = scenario.map(event).collect();
        }
    }

    /// Replaces the events of some storms by the revert of a server, which a router's restart may meet. The routers
    /// cannot notice a revert if other faults keep them from the server after its snapshot, or if that is older than
    /// their counter.
    pub(super) fn draw_revert(&mut self) {
        let mut dice = Dice(self.seed.rotate_left(24) ^ 0x2E_7E27);
        let cluster = &self.cluster;
        if self.seed < FIRST_SEED || cluster.profile != FaultProfile::Storm || !dice.one_in(12) {
            return;
        }
        let server = dice.below(cluster.servers);
        let router = Process::Router(dice.below(cluster.routers));
        let restart = What::Restart(router, dice.pick(&[End::Orderly, End::Kill]), Directory::Same);
        let mut events = vec![(2000, 5000, What::Revert(server))];
        match dice.below(4) {
            0 => events.push((6700, 1000, restart)),
            1 => events.push((6900 + dice.below(1000) as u64, 100, restart)),
            2 => events.push((2000, 5000, What::Revert((server + 1) % cluster.servers))),
            _ => {}
        }
        let event = |(at_ms, lasts_ms, what)| Event {
            at: Duration::from_millis(at_ms),
            lasts: Duration::from_millis(lasts_ms),
            what,
            seed: dice.roll(),
        };
        self.events = events.into_iter().map(event).collect();
    }

    pub(super) fn has(&self, kind: impl Fn(&What) -> bool) -> bool {
        self.events.iter().any(|event| kind(&event.what))
    }

    /// Whether lists of servers must go through files. The admin API takes no tags, and its `force` would make one
    /// router switch to another kind of pool without the others.
    pub(super) fn needs_files(&self) -> bool {
        self.cluster.has_tags
            || self.cluster.routers > 1 && self.has(|what| *what == What::Routes(Edit::OtherKindOfPool))
    }

    /// Whether no server joins and nothing forgets what the servers are. Otherwise the cluster may take another
    /// application's server as its own, because an operator forces a change or the routers have lost their records.
    fn keeps_its_servers(&self) -> bool {
        self.cluster.extra != Extra::Ejection
            && !self.has(|what| match what {
                What::Restart(Process::Server(_), ..) => false,
                What::Restart(_, end, directory) => {
                    *directory != Directory::Same || *end == End::PowerFailure
                }
                What::List { .. }
                | What::Copies(..)
                | What::Abort(_)
                | What::Promote { .. }
                | What::NewAddresses
                | What::Routes(_)
                | What::Disk(..) => true,
                _ => false,
            })
    }

    /// Whether each server keeps its address, and starts empty or with the items that it saved last.
    pub(super) fn has_only_trusted_contents(&self) -> bool {
        !self.has(|what| match what {
            What::Restart(_, _, directory) => matches!(directory, Directory::Older | Directory::Copied),
            What::MoveName(..) | What::SwapNames(_) | What::SwapMachines(_) | What::NewAddresses => true,
            What::Revert(_) => true,
            _ => false,
        })
    }
}
