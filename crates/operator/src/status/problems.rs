//! Finds what is wrong with a cluster, and what fixes it.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::change::{Change, Copies, Phase};
use admin_api::checks::{Contact, Overview, Report, Server};

use super::overview::{Cluster as _, failed_share, period};
use super::problem::{Problem, problem};
use super::router_problems::{CREDENTIALS_FIX, of_router};
use super::{capacity, members, regions, shortage, slow, unwritten};
use crate::text::{millis, percent, sentence, several};

/// A problem of more routers names only their number.
const NAMED_MAX: usize = 3;

const NO_REFILL: &str = "No refill runs without a coordinator, so fix that first. Restart no other server.";

/// The problems of the cluster. A change that runs is none.
pub(crate) fn problems(cluster: &Overview) -> Vec<Problem> {
    let mut found = members::problems(cluster);
    let mut silent = BTreeSet::new();
    let change = cluster.change();
    if members::is_waiting(cluster) {
        return found;
    }
    for pool in &cluster.pools {
        if pool.servers.is_empty() {
            let cure = "Add one with `hearth add`, or check the source that lists them.";
            found.push(problem(
                "pool_empty",
                &format!("pool {} has no servers", pool.name),
                cure,
            ));
        }
        let mut has_silent = false;
        for server in &pool.servers {
            if server.restart_unnoticed {
                let what = format!(
                    "the server {} has restarted or was flushed, and is not refilled yet",
                    server.name
                );
                let cure = if members::lacks_coordinator(cluster) {
                    NO_REFILL
                } else {
                    "Wait. Restart no other server."
                };
                found.push(problem("restart_unnoticed", &what, cure));
            }
            // In the last phase, the items of a leaving server are copied.
            let error = if !server.leaves || change.phase != Phase::Settle {
                server.error.as_ref()
            } else {
                None
            };
            if let Some(why) = error {
                has_silent = true;
                silent.insert(server.name.as_str());
                let problem = of_silent_server(cluster, server, why, &change, pool.servers.len() == 1);
                if !found.contains(&problem) {
                    found.push(problem);
                }
            }
        }
        // While keys move, the new servers are not full yet.
        let possible = members::replicas_possible(cluster, &change, pool);
        let replicas = change
            .copies
            .get(&pool.name)
            .filter(|replicas| replicas.full < possible.unwrap_or(replicas.wanted));
        if let Some(replicas) = replicas
            && (change.phase == Phase::Steady || has_silent)
            && !members::is_one_down(cluster)
        {
            let cure = match replicas.filling.join(", ") {
                _ if pool.servers.len() < replicas.wanted && possible.is_none() => "The pool has fewer servers than replicas: run `hearth add`.".to_owned(),
                _ if members::lacks_coordinator(cluster) => NO_REFILL.to_owned(),
                _ if has_silent => "Bring back the servers that are down, or replace them. Restart no other server.".to_owned(),
                _ if pool.servers.iter().any(|server| cluster.is_set_aside(&server.name)) => "Repair or replace the server that is slow or unsteady. New values lack their replica there, so restart no other server.".to_owned(),
                _ if let Some(cure) = without_refill(cluster, &pool.name) => cure,
                names if !names.is_empty() => format!("Wait until the refill of {names} has ended. Restart no other server."),
                _ => "All servers are up, and the routers are checking what they hold. Wait, and restart no server. If this lasts, read the router's log.".to_owned(),
            };
            found.push(problem(
                "copies_missing",
                &format!(
                    "pool {} has {} of {} replicas in sync",
                    pool.name, replicas.full, replicas.wanted
                ),
                &cure,
            ));
        }
    }
    for router in cluster
        .routers
        .iter()
        .filter(|router| !cluster.is_restarted(router) && !members::is_down(cluster, router))
    {
        let name = &router.name;
        let why = router.error.as_deref().unwrap_or_default();
        let of_contact = match router.contact {
            Contact::Lost => Some(problem(
                "router_lost",
                &format!("the router {name} has no session at the coordinator"),
                &format!(
                    "Start it again, or repair its network. If it is gone for good, run `hearth remove --lost-router {name}`."
                ),
            )),
            Contact::Silent => Some(problem(
                "router_silent",
                &format!("the router {name} is unreachable: {why}"),
                "Check that it runs, and that the other routers can reach its admin address.",
            )),
            _ => None,
        };
        found.extend(of_contact.map(|problem| Problem {
            cure: members::cure_of_router(cluster, router).unwrap_or(problem.cure),
            ..problem
        }));
    }
    let mut seen_by: BTreeMap<Problem, BTreeSet<&str>> = BTreeMap::new();
    let has_rules = cluster.reports().any(|(_, report)| report.database.is_some());
    for (router, report) in cluster.reports() {
        let without_rules = (has_rules && report.database.is_none()).then(|| {
            problem(
                "rules_missing",
                "the router has no invalidation rules, so it lets stale sets pass",
                "Give all routers the same --invalidation-rules.",
            )
        });
        for problem in of_router(cluster, report, &silent)
            .into_iter()
            .chain(without_rules)
        {
            seen_by.entry(problem).or_default().insert(router);
        }
    }
    for (mut problem, routers) in seen_by {
        problem.what += &match routers.len() {
            number if number == cluster.routers.len() => String::new(),
            ..=NAMED_MAX => format!(" (At {}.)", Vec::from_iter(routers).join(", ")),
            number => format!(" (At {number} routers.)"),
        };
        found.push(problem);
    }
    let is_down = |server: &str| {
        let is_unused = |(_, report): (_, &Report)| report.unused_servers.contains_key(server);
        silent.contains(server) || cluster.reports().any(is_unused)
    };
    found.extend(shortage::problems(cluster));
    let felt = cluster.recent().findings(is_down).into_iter();
    found.extend(felt.map(|finding| problem(finding.code, &finding.what, finding.cure)));
    found
}

/// The cure for missing copies that no refill will make. Only the leading router knows of them.
fn without_refill(cluster: &Overview, pool: &str) -> Option<String> {
    let names = |of: fn(&Copies) -> &Vec<String>| {
        let replicas = cluster
            .reports()
            .filter_map(|(_, report)| report.change.copies.get(pool));
        let names = BTreeSet::from_iter(replicas.flat_map(of).map(String::as_str));
        (!names.is_empty()).then(|| Vec::from_iter(names).join(", "))
    };
    let refusing = names(|replicas| &replicas.refusing).map(|names| {
        format!("Replicas cannot be stored on {names}. Run `hearth replace` to put cache-node there, or memcached 1.6.10 or newer without -C.")
    });
    refusing.or_else(|| {
        let names = names(|replicas| &replicas.unlisted)?;
        Some(format!(
            "There is no key list of {names}, so only keys in use get their replicas, and the refill never ends. Run `hearth replace` to \
             put cache-node there, or memcached without -X."
        ))
    })
}

/// Whether a server's error is memcached's reply at its limit of connections.
pub(super) fn is_at_limit(error: &str) -> bool {
    error.contains("Too many open connections")
}

fn of_silent_server(
    cluster: &Overview,
    server: &Server,
    why: &str,
    change: &Change,
    is_alone: bool,
) -> Problem {
    let Server { name, address, .. } = server;
    if is_at_limit(why) {
        return problem(
            "server_refuses_connections",
            &format!("the server {name} has reached its limit of connections, and refuses new ones"),
            "Find the clients that connect to it directly, and let them use the router. Give it a larger -c at its next start.",
        );
    }
    if server.refuses_credentials {
        let what =
            format!("the server {name} is down at {address}, because it refuses the router's credentials");
        return problem("server_refuses_credentials", &what, CREDENTIALS_FIX);
    }
    let is_new = change.pools.values().any(|lists| {
        lists.old.iter().all(|old| old.address != *address)
            && lists.new.iter().any(|new| new.address == *address)
    });
    let first = match server.has_timed_out {
        true => {
            "It may be paused, overloaded or unreachable. Check its process, its machine and the network before you restart it, because it may still have its items."
        }
        false if server.leaves => "Start it again, so that its items are migrated.",
        false => "Start it again.",
    };
    let (kind, cure) = match (server.leaves, is_new) {
        (true, _) => (
            "leaving ",
            format!("{first} To go on without them, run `hearth confirm --cold`."),
        ),
        (_, true) => (
            "new ",
            format!("{first} To return to the former servers, run `hearth abort`."),
        ),
        _ if let Some(cure) = members::cure_of_server(cluster, server) => ("", cure),
        _ if is_alone => (
            "",
            format!("{first} If it is lost, run `hearth replace {name}=HOST:PORT`."),
        ),
        _ => (
            "",
            format!(
                "{first} If it is lost, run `hearth replace {name}=HOST:PORT` or `hearth remove {name}`."
            ),
        ),
    };
    let mut found = problem(
        "server_silent",
        &format!("the {kind}server {name} is down at {address}: {why}"),
        &cure,
    );
    found.what.extend(members::consequences(cluster, server));
    found
}

/// What the operator should know, although it needs no action now.
pub(crate) fn notes(cluster: &Overview) -> BTreeSet<String> {
    if members::is_waiting(cluster) {
        return BTreeSet::new();
    }
    let mut notes = BTreeSet::from_iter(members::notes(cluster));
    if cluster.unknown_routers() > 0 && !members::is_one_down(cluster) {
        notes.insert("Give each router whose state is \"unknown\" an --admin address that the others reach. Up to 64 other routers are asked.".to_owned());
    }
    if cluster.unlisted_routers > 0 {
        let routers = several(cluster.unlisted_routers, "other router");
        notes.insert(format!(
            "{routers} lately used these servers. Give all routers a --coordinator to see them here."
        ));
    }
    for router in cluster
        .routers
        .iter()
        .filter(|router| cluster.is_restarted(router))
    {
        notes.insert(format!("The router {} was restarted. A resize waits until the coordinator has forgotten its former process.", router.name));
    }
    for pool in &cluster.pools {
        for server in &pool.servers {
            if let Some((usual, own)) = slow::usual_latency(pool, server).zip(server.latency_seconds) {
                let name = &server.name;
                let usual = millis(usual);
                let own = millis(own);
                notes.insert(format!(
                    "The server {name} is slow: it answers in {own}, and the others in {usual}. Check its machine and its network."
                ));
            }
        }
    }
    notes.extend(unwritten::notes(cluster));
    notes.extend(capacity::notes(cluster));
    if let Some(share) = failed_share(cluster) {
        notes.insert(format!(
            "{} of the requests failed in {}.",
            percent(share),
            period(cluster)
        ));
    }
    for (_, report) in cluster.reports() {
        notes.extend(regions::notes(report));
        let change = &report.change;
        notes.extend(change.notes.iter().map(|note| sentence(note)));
        let log = report
            .database
            .as_ref()
            .and_then(|database| database.log.as_ref());
        if log.is_some_and(|log| log.gaps > 0) {
            notes.insert("A router has missed changes of the database since its start. It has then deleted all keys with a rule, unless missed_changes is \"report\".".to_owned());
        }
        if change.cluster.is_none() {
            for pool in &change.unlike_configuration {
                notes.insert(format!("The configuration has other servers for pool {pool}. The router returns to them when you edit that list, or on POST /reload."));
            }
        }
        let unkept = report.unkept_promises.iter().flatten();
        notes.extend(unkept.map(|unkept| sentence(&unkept.to_string())));
        if report.has_orphans_in_failover {
            notes.insert(r#"A router has ended while a failover pool held its values, so each write also deletes its key there. To end this, empty the failover servers, and send {"server": "failover"} to POST /invalidations/discard at each router."#.to_owned());
        }
        if report.unkept_promises.is_none() && !report.invalidations.durable && change.cluster.is_none() {
            notes.insert(
                "The router has no --state. A restart loses its resizes and its pending deletes.".to_owned(),
            );
        }
    }
    notes
}
