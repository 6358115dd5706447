//! What `hearth wait` waits for: the end of the refills, or the moment at which any one machine can stop.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use admin_api::change::{Copies, Delay};
use admin_api::checks::{Overview, Pool, Server, Unused};
use admin_api::member::{Code, Stage};

use super::members::{is_waiting, members, returning};
use super::overview::{Cluster as _, has_just_started};
use super::problems::problems;
use crate::cures;
use crate::text::{sentence, several};

/// The problems of `hearth status` that a stop does not make worse. All others delay it, also those added later.
const HARMLESS: [&str; 15] = [
    // The pool keeps its number of replicas until all members have the new one.
    Code::CopiesDiffer.name(),
    Code::TokenRotating.name(),
    "clients_over_memory",
    "clients_refused",
    "database_slow",
    "log_behind",
    "log_not_read_yet",
    "log_unreadable",
    "region_behind",
    "region_deletes_lost",
    "region_is_own",
    "region_unreachable",
    "requests_fail",
    "rule_misses_changes",
    "rules_missing",
];
/// The problems that a member has, or causes at the others, while it takes its place again after a start.
const OF_RETURN: [&str; 8] = [
    "coordinator_unusable",
    "copies_missing",
    "restart_unnoticed",
    "router_lost",
    "router_unready",
    "server_closed",
    "server_unused",
    "server_withheld",
];
/// The fewest members with a server of which more than half remain when one stops.
const MAJORITY_MEMBERS_MIN: usize = 3;

/// Whether a wait is over. The reasons are whole sentences.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Readiness {
    Ready,
    NotYet(Vec<String>),
    /// An operator must change something, so waiting cannot help.
    Never(Vec<String>),
}

impl Readiness {
    fn after(reasons: Vec<String>) -> Self {
        match reasons.is_empty() {
            true => Self::Ready,
            false => Self::NotYet(reasons),
        }
    }
}

/// Whether no refill runs or is due on a reachable server. A refill that cannot end does not count.
pub(crate) fn refilled(cluster: &Overview) -> Readiness {
    let mut reasons = joining(cluster);
    for pool in cluster.pools.iter().filter(|pool| pool.copies > 1) {
        if endless_refill(cluster, pool).is_none() {
            reasons.extend(refill(cluster, pool));
        }
    }
    Readiness::after(reasons)
}

/// Why some replicas stay out of sync, although [`refilled`] does not wait for them.
pub(crate) fn endless_refills(cluster: &Overview) -> Vec<String> {
    let pools = cluster.pools.iter();
    pools.filter_map(|pool| endless_refill(cluster, pool)).collect()
}

/// Whether any one machine can stop, and leave a majority and a replica of each key that is not evicted.
pub(crate) fn safe_to_stop(cluster: &Overview) -> Readiness {
    let mut found = problems(cluster);
    found.retain(|problem| !HARMLESS.contains(&problem.code));
    let mut reasons = Vec::new();
    if let Some(member) = returning(cluster)
        && found.iter().any(|problem| OF_RETURN.contains(&problem.code))
    {
        found.retain(|problem| !OF_RETURN.contains(&problem.code));
        reasons.push(format!(
            "{} has just started, and is getting back in sync. That is normal, and needs no action.",
            member.name
        ));
    }
    reasons.extend(
        found
            .iter()
            .map(|problem| format!("{} {}", problem.what, problem.cure)),
    );
    // The layout is judged only when it is known and final.
    let own = cluster.reports().next().map(|(_, report)| report);
    if is_waiting(cluster) || own.is_none_or(|own| own.unready.is_some() || own.change.doubt().is_some()) {
        reasons.extend(
            reasons
                .is_empty()
                .then(|| "The router does not know its cluster yet.".to_owned()),
        );
        return Readiness::NotYet(reasons);
    }
    let mut delays = cluster.reports().flat_map(|(_, report)| &report.change.delays);
    if let Some(delay) = delays.find(|delay| delay.needs_force) {
        return Readiness::Never(vec![unconfirmed(delay)]);
    }
    let changes = [joining(cluster), Vec::from_iter(resize(cluster))].concat();
    if !changes.is_empty() {
        return Readiness::NotYet(changes);
    }
    let lasting = lasting_risks(cluster);
    if !lasting.is_empty() {
        return Readiness::Never(lasting);
    }
    if reasons.is_empty() {
        for pool in own_pools(cluster) {
            reasons.extend(refill(cluster, pool));
            if replicas(cluster, pool).next().is_none() {
                reasons.push(format!("No router reports the replicas of pool {}.", pool.name));
            }
        }
    }
    if reasons.is_empty() && lacks_voters(cluster) {
        reasons.push("The coordinator does not have all its voters yet.".to_owned());
    }
    Readiness::after(reasons)
}

/// Without them, the others could not elect a successor at once.
fn lacks_voters(cluster: &Overview) -> bool {
    let mut roles = cluster
        .reports()
        .filter_map(|(_, report)| report.change.cluster.as_ref());
    roles.any(|role| role.more.get("lacks_voters").is_some_and(|lacks| *lacks == true))
}

/// Whether a member can restart with its items. A cluster that is too small for [`safe_to_stop`] must be upgraded too, so
/// there it is enough that nothing else is wrong.
pub(crate) fn safe_to_restart(cluster: &Overview) -> Readiness {
    let verdict = safe_to_stop(cluster);
    let Readiness::Never(_) = verdict else {
        return verdict;
    };
    let mut found = problems(cluster);
    found.retain(|problem| !HARMLESS.contains(&problem.code));
    let mut reasons = Vec::from_iter(
        found
            .iter()
            .map(|problem| format!("{} {}", problem.what, problem.cure)),
    );
    reasons.extend(resize(cluster));
    if reasons.is_empty() {
        refilled(cluster)
    } else {
        Readiness::NotYet(reasons)
    }
}

fn unconfirmed(delay: &Delay) -> String {
    format!(
        "{} {}",
        sentence(&format!("a resize waits: {}", delay.reason())),
        cures::of(delay)
    )
}

/// The members that are about to put their servers into the pool.
fn joining(cluster: &Overview) -> Vec<String> {
    let problems = members(cluster).flat_map(|member| &member.problems);
    let unjoined = problems.filter(|problem| problem.code == Code::NotJoined);
    unjoined.map(|problem| sentence(&problem.what)).collect()
}

/// The resize that runs, or that follows now that the last member has a new `--copies`.
fn resize(cluster: &Overview) -> Option<String> {
    if !cluster.change().is_over() {
        return Some("A resize has not ended.".to_owned());
    }
    let joined = members(cluster).filter(|member| member.stage == Stage::Joined);
    let asked = Vec::from_iter(BTreeSet::from_iter(joined.map(|member| member.copies)));
    let in_force = replicas(cluster, cluster.pools.first()?)
        .next()
        .map_or(1, |replicas| replicas.wanted);
    let routers = cluster
        .routers
        .iter()
        .filter(|router| !cluster.is_restarted(router));
    let have_all_answered = members(cluster).count() == routers.count();
    match asked[..] {
        [asked] if asked != in_force && have_all_answered => Some(format!(
            "All machines have --copies {asked}, and the pool still has {in_force}."
        )),
        _ => None,
    }
}

/// What each router counts. Only the router whose write a server has missed knows of that.
fn replicas<'c>(cluster: &'c Overview, pool: &'c Pool) -> impl Iterator<Item = &'c Copies> {
    cluster
        .reports()
        .filter_map(|(_, report)| report.change.copies.get(&pool.name))
}

/// Whether the server answers, and the routers will use it without an operator's help.
fn is_usable(cluster: &Overview, server: &Server) -> bool {
    server.error.is_none() && !is_kept_out(cluster, server)
}

fn is_kept_out(cluster: &Overview, server: &Server) -> bool {
    cluster.reports().any(|(_, report)| {
        report.unused_servers.get(&server.name) == Some(&Unused::Drained)
            || report.unknown_contents.contains(&server.name)
    })
}

fn lacks_items(cluster: &Overview, pool: &Pool, server: &Server) -> bool {
    let mut backlogs = cluster
        .reports()
        .flat_map(|(_, report)| &report.invalidations.servers);
    server.restart_unnoticed
        || replicas(cluster, pool).any(|replicas| replicas.filling.contains(&server.name))
        || backlogs.any(|backlog| {
            backlog.server == server.name && (backlog.closed || backlog.pending > 0) && !backlog.stuck
        })
}

/// Whether the server answers, and no router knows of a replica that it lacks. Evictions do not count.
pub(super) fn is_in_sync(cluster: &Overview, pool: &Pool, server: &Server) -> bool {
    is_usable(cluster, server) && !lacks_items(cluster, pool, server)
}

/// The refill that runs or is due in `pool`.
fn refill(cluster: &Overview, pool: &Pool) -> Option<String> {
    let (usable, others): (Vec<_>, Vec<_>) =
        pool.servers.iter().partition(|server| is_usable(cluster, server));
    let filling = Vec::from_iter(
        usable
            .iter()
            .copied()
            .filter(|server| lacks_items(cluster, pool, server)),
    );
    if !filling.is_empty() {
        let sources = match others.is_empty() {
            true => String::new(),
            false => format!(
                " It may need items from {}, which the routers cannot use.",
                names(&others)
            ),
        };
        return Some(format!(
            "The refill of {} has not ended.{sources}",
            names(&filling)
        ));
    }
    // A server that has just returned counts as unreachable until the leading router has seen it.
    let is_short = |replicas: &Copies| replicas.full + others.len() < replicas.wanted.min(pool.servers.len());
    let is_unknown = replicas(cluster, pool).next().is_none()
        && pool.servers.len() > 1
        && cluster.reports().any(|(_, report)| has_just_started(report));
    (is_unknown || replicas(cluster, pool).any(is_short)).then(|| {
        format!(
            "The routers are checking what the servers of pool {} hold.",
            pool.name
        )
    })
}

fn names(servers: &[&Server]) -> String {
    Vec::from_iter(servers.iter().map(|server| &*server.name)).join(", ")
}

fn endless_refill(cluster: &Overview, pool: &Pool) -> Option<String> {
    let mut causes =
        replicas(cluster, pool).flat_map(|replicas| replicas.refusing.iter().chain(&replicas.unlisted));
    Some(format!(
        "The replicas of pool {} cannot get in sync, because {} does not list its keys or take replicas. `hearth status` has the fix.",
        pool.name,
        causes.next()?
    ))
}

/// The pools without those of other regions.
fn own_pools(cluster: &Overview) -> impl Iterator<Item = &Pool> {
    cluster.pools.iter().filter(|pool| {
        !cluster.reports().any(|(_, report)| {
            report.distant_pools.contains(&pool.name)
                || report.regions.iter().any(|region| region.pool == pool.name)
        })
    })
}

/// What makes a stop unsafe however long one waits.
fn lasting_risks(cluster: &Overview) -> Vec<String> {
    let mut risks = Vec::new();
    for pool in own_pools(cluster) {
        let name = &pool.name;
        let servers = pool.servers.len();
        if servers < 2 {
            risks.push(format!(
                "Pool {name} has {}, so its keys have no second replica. Add a machine.",
                several(servers, "server")
            ));
        } else if pool.copies < 2 {
            risks.push(format!("Pool {name} has no replicas, so a stop loses keys. Use --copies 2, or drain the machine with `hearth remove`."));
        } else if members(cluster).next().is_some() && servers < MAJORITY_MEMBERS_MIN {
            risks.push(format!("The cluster has {servers} machines with a server, so a stop leaves no majority. Add a machine."));
        } else if let Some(machine) = machine_with_all_replicas(pool) {
            risks.push(format!("Some keys of pool {name} have all their replicas on {machine}. Give the servers of each machine one zone."));
        }
        risks.extend(endless_refill(cluster, pool));
        let kept_out = pool.servers.iter().filter(|server| is_kept_out(cluster, server));
        risks.extend(kept_out.map(|server| {
            format!(
                "The routers do not use the server {}. `hearth status` has the fix.",
                server.name
            )
        }));
    }
    if cluster.unknown_routers() > 0 {
        risks.push(format!(
            "{} could not be asked for the writes that servers have missed. Give each router an --admin address that the others reach.",
            several(cluster.unknown_routers(), "router")
        ));
    }
    risks
}

/// A host with enough servers for all replicas of a key, unless a common zone keeps those apart. Servers on loopback
/// are a trial, in which each stands for a machine.
fn machine_with_all_replicas(pool: &Pool) -> Option<&str> {
    let mut by_host = BTreeMap::<&str, Vec<&Server>>::new();
    for server in &pool.servers {
        let is_trial = server
            .address
            .parse::<SocketAddr>()
            .is_ok_and(|address| address.ip().is_loopback());
        if let Some((host, _port)) = server.address.rsplit_once(':')
            && !is_trial
        {
            by_host.entry(host).or_default().push(server);
        }
    }
    let has_all = |servers: &[&Server]| {
        let zone = &servers[0].zone;
        let is_one_of_several_zones = zone.is_some()
            && servers.iter().all(|server| server.zone == *zone)
            && pool.servers.iter().any(|server| server.zone != *zone);
        servers.len() >= pool.copies.min(pool.servers.len()) && !is_one_of_several_zones
    };
    let mut hosts = by_host.into_iter().filter(|(host, _)| *host != "localhost");
    hosts.find(|(_, servers)| has_all(servers)).map(|(host, _)| host)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::{Overview, Readiness, refilled, safe_to_restart, safe_to_stop};

    const POOL: &str = "/pools/0";
    const SERVER: &str = "/pools/0/servers/1";
    const OTHER_SERVER: &str = "/pools/0/servers/2";
    const OWN_CHANGE: &str = "/routers/0/report/change";
    const REPORT: &str = "/routers/1/report";
    const CHANGE: &str = "/routers/1/report/change";
    const REPLICAS: &str = "/routers/1/report/change/copies/main";
    const MEMBERS: [&str; 3] = [
        "/routers/0/report/member",
        "/routers/1/report/member",
        "/routers/2/report/member",
    ];

    /// Members with two replicas, after `edits`.
    fn cluster(machines: usize, edits: &[(&str, Value)]) -> Overview {
        let server = |number| json!({"name": format!("web{number}"), "address": format!("10.0.0.{number}:11212"), "zone": format!("web{number}")});
        let router = |number| {
            let member = json!({"name": format!("web{number}"), "stage": "joined", "copies": 2, "server": server(number)});
            let change = json!({"phase": "steady", "cluster": {}, "copies": {"main": {"wanted": 2, "full": machines.min(2)}}});
            json!({"name": format!("web{number}:9311"), "contact": "answers", "report": {"member": member, "change": change, "uptime_seconds": 600}})
        };
        let mut cluster = json!({
            "pools": [{"name": "main", "copies": 2, "servers": Vec::from_iter((1..=machines).map(server))}],
            "routers": Vec::from_iter((1..=machines).map(router)),
        });
        for (place, fields) in edits {
            let edited = cluster.pointer_mut(place).and_then(Value::as_object_mut).unwrap();
            edited.extend(fields.as_object().unwrap().clone());
        }
        from_value(cluster).unwrap()
    }

    /// Returns the verdicts without and with `--safe`.
    fn verdicts(machines: usize, edits: &[(&str, Value)]) -> [String; 2] {
        let cluster = cluster(machines, edits);
        [refilled(&cluster), safe_to_stop(&cluster)].map(|verdict| match verdict {
            Readiness::Ready => "ready".to_owned(),
            Readiness::NotYet(reasons) => format!("wait {}", reasons.join(" ")),
            Readiness::Never(reasons) => format!("never {}", reasons.join(" ")),
        })
    }

    /// Each expected verdict is its first word, and then words that it contains.
    #[track_caller]
    fn check(machines: usize, edits: &[(&str, Value)], expected: [&str; 2]) {
        for (verdict, expected) in verdicts(machines, edits).iter().zip(expected) {
            let (kind, words) = expected.split_once(' ').unwrap_or((expected, ""));
            assert!(
                verdict.starts_with(kind) && verdict.contains(words),
                "{expected}: {verdict}"
            );
        }
    }

    #[test]
    fn a_refill_that_runs_or_is_due_at_any_router_is_waited_for() {
        check(3, &[], ["ready", "ready"]);
        let backlog = json!({"invalidations": {"servers": [{"server": "web2", "pending": 3}]}});
        for edit in [
            (SERVER, json!({"restart_unnoticed": true})),
            (REPLICAS, json!({"full": 1, "filling": ["web2"]})),
            (REPORT, backlog),
        ] {
            check(3, &[edit], ["wait web2", "wait web2"]);
        }
        check(
            3,
            &[(REPLICAS, json!({"full": 1}))],
            ["wait checking", "wait checking"],
        );
        let unjoined = json!({"problems": [{"code": "not_joined", "what": "web2 joins"}]});
        check(2, &[(MEMBERS[1], unjoined)], ["wait joins", "wait joins"]);
    }

    #[test]
    fn no_machine_may_stop_until_the_coordinator_has_its_voters() {
        let edit = (CHANGE, json!({"cluster": {"lacks_voters": true}}));
        check(3, &[edit], ["ready", "wait voters"]);
    }

    #[test]
    fn a_member_of_a_small_cluster_may_restart_while_the_others_are_well() {
        for machines in 1..=3 {
            assert_eq!(safe_to_restart(&cluster(machines, &[])), Readiness::Ready);
        }
        for machines in 2..=3 {
            for edit in [json!({"error": "refused"}), json!({"restart_unnoticed": true})] {
                let verdict = safe_to_restart(&cluster(machines, &[(SERVER, edit)]));
                assert!(matches!(verdict, Readiness::NotYet(_)), "{verdict:?}");
            }
        }
    }

    #[test]
    fn only_safe_waits_for_a_server_that_is_down_or_lacks_memory() {
        let down = (SERVER, json!({"error": "refused"}));
        let missing = (REPLICAS, json!({"full": 1, "filling": ["web2"]}));
        check(3, &[down.clone(), missing], ["ready", "wait web2 is down"]);
        let restarted = (OTHER_SERVER, json!({"restart_unnoticed": true}));
        check(3, &[down, restarted], ["wait items from web2", "wait web3"]);
        check(
            3,
            &[(SERVER, json!({"memory_shortage": "no_space"}))],
            ["ready", "wait no space"],
        );
        let full_disk = json!({"invalidations": {"write_error": "full"}});
        check(3, &[(REPORT, full_disk)], ["ready", "wait"]);
    }

    #[test]
    fn a_member_that_has_just_started_is_said_to_return_and_nobody_is_told_to_empty_it() {
        let closed = (
            REPORT,
            json!({"invalidations": {"servers": [{"server": "web2", "closed": true}]}}),
        );
        check(
            3,
            std::slice::from_ref(&closed),
            ["wait web2", "wait restart the server empty"],
        );
        let [_, safe] = verdicts(3, &[closed, (REPORT, json!({"uptime_seconds": 2}))]);
        assert!(
            safe.starts_with("wait web2 has just started") && !safe.contains("empty"),
            "{safe}"
        );
    }

    #[test]
    fn safe_fails_at_once_if_waiting_cannot_help() {
        check(1, &[], ["ready", "never no second replica"]);
        check(2, &[], ["ready", "never no majority"]);
        let delays = json!([{"why": "too many go", "needs_force": true}]);
        for (edit, expected) in [
            ((POOL, json!({"copies": 1})), "never no replicas"),
            (
                (
                    REPLICAS,
                    json!({"full": 1, "filling": ["web1"], "unlisted": ["web2"]}),
                ),
                "never web2",
            ),
            (
                (REPORT, json!({"unused_servers": {"web2": "drained"}})),
                "never web2",
            ),
            (
                (SERVER, json!({"address": "10.0.0.1:11213"})),
                "never on 10.0.0.1",
            ),
            (
                ("/routers/1", json!({"contact": "private", "report": null})),
                "never could not be asked",
            ),
            ((CHANGE, json!({"delays": delays})), "never hearth confirm"),
        ] {
            check(3, &[edit], ["ready", expected]);
        }
        let same_zone = (SERVER, json!({"address": "10.0.0.1:11213", "zone": "web1"}));
        check(3, &[same_zone], ["ready", "ready"]);
    }

    #[test]
    fn a_layout_that_is_unknown_or_changing_is_not_judged() {
        check(1, &[(OWN_CHANGE, json!({"uninformed": true}))], ["ready", "wait"]);
        check(
            1,
            &[(MEMBERS[0], json!({"stage": "waiting"}))],
            ["ready", "wait no cluster"],
        );
        check(2, &[(CHANGE, json!({"phase": "pull"}))], ["ready", "wait resize"]);
    }

    #[test]
    fn a_rolling_change_of_replicas_waits_only_after_the_last_machine() {
        let edits = MEMBERS.map(|member| (member, json!({"copies": 3})));
        check(3, &edits[..1], ["ready", "ready"]);
        check(3, &edits[..2], ["ready", "ready"]);
        check(3, &edits, ["ready", "wait --copies 3"]);
    }
}
