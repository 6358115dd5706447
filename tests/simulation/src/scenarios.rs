//! Scenarios are scripted sequences of events that matter only together and would seldom meet by chance. One
//! seed in three gets a scenario on top of its random events.

use std::time::Duration;

use host::simulation::{Dice, Link};

use super::plan::{
    Cluster, Coordinator, Directory, EVENTS_MS, Edit, End, Event, Extra, FaultProfile, Plan, Process,
    Request, ServerKind, Way, What,
};

const FIRST_EVENT_WITHIN: Duration = Duration::from_millis(300);
/// An event affects the cluster for about this long after its end. For example, routers begin to remove
/// outdated items from servers after 2 s.
const AFTERMATH: Duration = Duration::from_millis(2500);

/// A scripted sequence of events, each as (start in ms, duration in ms, action).
type Scenario = Vec<(u64, u64, What)>;

impl Plan {
    pub(super) fn of(seed: u64) -> Self {
        let mut plan = Self::draw(seed);
        let mut dice = Dice(seed.rotate_left(32) ^ u64::MAX);
        plan.draw_replicas();
        let mut scenarios = scenarios(&plan.cluster, &mut dice);
        let scenario = match !scenarios.is_empty() && dice.one_in(3) {
            true => scenarios.swap_remove(dice.below(scenarios.len())),
            false => Scenario::new(),
        };
        let start = dice.millis_up_to(EVENTS_MS / 2);
        for (at_ms, lasts_ms, what) in scenario {
            plan.events.push(Event {
                at: start + Duration::from_millis(at_ms) + dice.millis_up_to(at_ms / 10),
                lasts: Duration::from_millis(lasts_ms) + dice.millis_up_to(lasts_ms / 5),
                what,
                seed: dice.roll(),
            });
        }
        plan.draw_prefix();
        plan.draw_identity();
        plan.draw_spike();
        plan.draw_popular();
        plan.draw_stalls();
        plan.draw_slow();
        plan.draw_roles();
        plan.draw_layout();
        plan.draw_error_replies();
        plan.cluster.stages = super::stages::are_in_seed(seed);
        plan.cluster.seem_full = super::stages::seem_full_in(seed);
        plan.events.sort_by_key(|event| event.at);
        plan.skip_idle_time();
        plan.draw_revert();
        plan
    }

    /// Shortens the gaps in which no event is active. Idle clusters take time to simulate, and reveal no
    /// bugs.
    fn skip_idle_time(&mut self) {
        let mut skipped = Duration::ZERO;
        let mut busy_until = FIRST_EVENT_WITHIN;
        for event in &mut self.events {
            skipped += (event.at - skipped).saturating_sub(busy_until);
            event.at -= skipped;
            busy_until = busy_until.max(event.at + event.lasts + AFTERMATH);
        }
    }
}

/// Returns the scripted event sequences that suit this cluster and its kind of faults.
fn scenarios(cluster: &Cluster, dice: &mut Dice) -> Vec<Scenario> {
    let (router, server) = (dice.below(cluster.routers), dice.below(cluster.servers));
    let other = (router + 1) % cluster.routers;
    let link = dice.pick(&[Link::Holds, Link::Refuses]);
    let list = |router, without, way| What::List { router, without, way };
    let away = |process| What::Isolate(process, link);
    let cut = |router, peer| What::Links(router, peer, link, link);
    let end = dice.pick(&[End::Orderly, End::Kill]);
    let restart = What::Restart(Process::Router(router), end, Directory::Same);
    let profile = cluster.profile;
    let is_storm = cluster.profile == FaultProfile::Storm;
    let moves_keys = cluster.has_changes();
    let keeper = cluster
        .keeper()
        .filter(|keeper| *keeper != Process::Router(router));
    let mut scenarios = Vec::new();

    // A server is removed from the list and added again, and the request to add it is sent twice.
    let [leaves, returns] = [Some(server), None].map(|without| list(router, without, Way::ApiWithForce));
    if moves_keys && matches!(profile, FaultProfile::Calm | FaultProfile::Bumpy) {
        scenarios.push(vec![
            (0, 0, leaves),
            (1000, 0, returns),
            (dice.pick(&[1100, 1900]), 0, returns),
        ]);
    }
    if moves_keys && profile == FaultProfile::Calm && cluster.has_rows() {
        scenarios.push(vec![(0, 0, leaves), (0, 500, What::StoreLate(router))]);
    }
    // A router stops while it copies, and another one finds its claims.
    if cluster.coordinator == Coordinator::Separate && profile == FaultProfile::Bumpy {
        let target = (server + 1) % cluster.servers;
        scenarios.push(vec![
            (0, 0, leaves),
            (0, 300, What::Late(target, Request::Claims)),
            (
                200,
                300,
                What::Links(other, Process::Server(target), Link::Holds, Link::Open),
            ),
            (250, 2000, restart),
        ]);
    }
    // A flush or delete that should remove outdated items arrives late, after the server has received new
    // ones. memcached cannot refuse the late request, so it loses items.
    if moves_keys
        && (is_storm || profile == FaultProfile::Bumpy && cluster.server_kind != ServerKind::Memcached)
    {
        let flush = What::Late(server, Request::Flush);
        scenarios.push(vec![(0, 0, leaves), (900, 7000, flush), (1000, 0, returns)]);
        let delete = What::Late((server + 1) % cluster.servers, Request::Delete);
        scenarios.push(vec![
            (0, 0, leaves),
            (500, 0, returns),
            (600, 7000, delete),
            (3200, 0, leaves),
        ]);
    }
    if let Some(keeper) = keeper
        && is_storm
        && other != router
    {
        // One router cannot reach the coordinator while another cannot reach a server. The first can learn of
        // the other's missed writes only from the servers.
        scenarios.push(vec![
            (0, 4000, cut(router, keeper)),
            (500, 3000, cut(other, Process::Server(server))),
        ]);
        // The network holds all packets of one router. It delivers that router's gets after another router has
        // confirmed a delete by prefix.
        scenarios.push(vec![
            (0, 2500, cut(other, Process::Server(server))),
            (100, 1500, What::Isolate(Process::Router(router), Link::Holds)),
            (150, 0, What::DeletePrefix(other)),
        ]);
        // A server list request waits at a router that cannot reach the coordinator, while a later request is
        // sent, possibly to another router.
        let early = list(router, Some(server), Way::Api);
        let late = cluster.draw_list(dice);
        scenarios.push(vec![
            (0, 4000, cut(router, keeper)),
            (100, 0, early),
            (2600, 0, late),
        ]);
    }
    // A router restarts with an empty state directory and an outdated server list, and cannot reach the
    // coordinator.
    if let Some(keeper) = keeper
        && is_storm
        && moves_keys
        && other != router
    {
        let anew = What::Restart(Process::Router(router), end, Directory::Empty);
        scenarios.push(vec![
            (0, 0, leaves),
            (700, 3000, cut(router, keeper)),
            (800, 100, anew),
        ]);
    }
    if is_storm {
        // A write arrives after its timeout, and after a restart of its router.
        scenarios.push(vec![
            (0, 4000, What::Late(server, Request::Set)),
            (1500, 100, restart),
        ]);
        let reload = match cluster.has_changes() && dice.one_in(2) {
            true => cluster.draw_list(dice),
            false => What::Routes(Edit::Harmless),
        };
        scenarios.push(vec![(0, 2000, What::Drain { router, server }), (500, 0, reload)]);
    }
    match (profile, cluster.extra) {
        (FaultProfile::Storm, Extra::NearCache) => {
            let in_time = u64::try_from(cluster.server_timeout.as_millis() / 2).unwrap_or_default();
            scenarios = vec![vec![(0, in_time, What::Late(server, Request::Set))]];
        }
        // A server fails twice, and the router restarts in between.
        (FaultProfile::Storm, Extra::Ejection | Extra::Failover) => {
            let outage = What::Isolate(Process::Server(server), Link::Refuses);
            scenarios = vec![vec![
                (0, 2500, outage),
                (2400, 700, restart),
                (6000, 2000, outage),
            ]];
        }
        (FaultProfile::ReplicaAway, _) if cluster.coordinator == Coordinator::Separate => {
            scenarios.push(vec![
                (0, 8000, away(Process::Coordinator)),
                (100, 8000, away(Process::Server(0))),
            ]);
        }
        // A router with a few pending deletes stays down until the other routers take over those deletes.
        (FaultProfile::ServerAway, _) => {
            scenarios.push(vec![(0, 4000, away(Process::Server(0))), (3000, 12_000, restart)])
        }
        _ => {}
    }
    scenarios
}
