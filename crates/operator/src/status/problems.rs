//! Finds what is wrong with a cluster, and what cures it.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::overview::{Overview, Report};
use crate::text::{count, sentence, time};

/// Pending deletes and the database's log may be behind for this many seconds. Longer is a problem.
const BEHIND_MAX_SECONDS: u32 = 60;
/// A problem of more routers names only their number.
const NAMED_MAX: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Problem {
    pub what: String,
    pub cure: String,
}

fn problem(what: &str, cure: &str) -> Problem {
    Problem {
        what: sentence(what),
        cure: cure.to_owned(),
    }
}

/// The problems of the cluster. A change that runs is none.
pub(crate) fn problems(cluster: &Overview) -> Vec<Problem> {
    let (mut found, mut silent) = (Vec::new(), BTreeSet::new());
    for pool in &cluster.pools {
        if pool.servers.is_empty() {
            let cure = "Add one with `hearth add`, or check the source that lists them.";
            found.push(problem(&format!("pool {} has no servers", pool.name), cure));
        }
        for server in &pool.servers {
            if let Some(why) = server
                .error
                .as_ref()
                .filter(|_| silent.insert(server.name.as_str()))
            {
                let (name, address) = (&server.name, &server.address);
                found.push(problem(
                    &format!("the server {name} does not answer at {address}: {why}"),
                    &format!("Start it again. If it is lost, run `hearth replace {name}=HOST:PORT` or `hearth remove {name}`."),
                ));
            }
        }
    }
    let change = cluster.change();
    for (pool, copies) in change
        .copies
        .iter()
        .filter(|(_, copies)| copies.full < copies.wanted)
    {
        let servers = cluster
            .pools
            .iter()
            .find(|known| known.name == *pool)
            .map_or(0, |pool| pool.servers.len());
        let cure = match copies.filling.join(", ") {
            _ if servers < copies.wanted => {
                "The pool has fewer servers than copies: run `hearth add`.".to_owned()
            }
            names if names.is_empty() => {
                "Bring back the servers that are down. Restart no other server.".to_owned()
            }
            names => format!("Wait until the refill of {names} has ended. Restart no other server."),
        };
        // While keys move, the new servers are not full yet.
        if change.phase == "steady" || !silent.is_empty() {
            found.push(problem(
                &format!("pool {pool} has {} of {} full copies", copies.full, copies.wanted),
                &cure,
            ));
        }
    }
    for router in &cluster.routers {
        let (name, why) = (&router.name, router.error.as_deref().unwrap_or_default());
        found.extend(match router.contact.as_str() {
            "lost" => Some(problem(
                &format!("the router {name} is not in touch with the coordinator"),
                "Start it again, or repair its network. A stopped router is forgotten after --router-dead-after.",
            )),
            "silent" => Some(problem(
                &format!("the router {name} does not answer: {why}"),
                "Check that it runs, and that the other routers can reach its admin address.",
            )),
            _ => None,
        });
    }
    let mut seen_by: BTreeMap<Problem, BTreeSet<&str>> = BTreeMap::new();
    for (router, report) in cluster.reports() {
        for problem in of_router(report, &silent) {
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
    found
}

/// The problems that one router reports. Those of the `silent` servers are known already.
fn of_router(report: &Report, silent: &BTreeSet<&str>) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut add = |what: String, cure: &str| found.push(problem(&what, cure));
    let change = &report.change;
    match (
        change
            .cluster
            .as_ref()
            .and_then(|cluster| cluster.trouble.as_ref()),
        &report.unready,
    ) {
        (Some(why), _) => add(
            format!("the router cannot use its coordinator: {why}"),
            "Check the coordinator, and the router's --coordinator. Changes of servers wait until then.",
        ),
        (None, Some(why)) => add(
            format!("the router is not ready: {why}"),
            "If it has not just started, read its log.",
        ),
        (None, None) => {}
    }
    for delay in &change.delays {
        add(
            format!("a change of servers waits: {}", delay.reason()),
            delay.cure(),
        );
    }
    for (server, why) in report
        .unused_servers
        .iter()
        .filter(|(server, _)| !silent.contains(server.as_str()))
    {
        let cure = match why.as_str() {
            "drained" => format!(
                "Send {{\"server\": \"{server}\"}} to POST /servers/undrain, or run `hearth remove {server}`."
            ),
            _ => "The server answers: check the network between the router and the server.".to_owned(),
        };
        add(
            format!("the router does not use the server {server}, which is {why}"),
            &cure,
        );
    }
    for server in change
        .withheld
        .iter()
        .filter(|server| !silent.contains(server.as_str()))
    {
        add(
            format!("the server {server} may hold old values, and is not read until they are deleted"),
            "Wait. If this lasts, read the router's log.",
        );
    }
    for pending in report
        .invalidations
        .servers
        .iter()
        .filter(|pending| !silent.contains(pending.server.as_str()))
    {
        if let Some(age) = pending
            .oldest_seconds
            .filter(|age| *age > BEHIND_MAX_SECONDS.into())
        {
            add(
                format!(
                    "the server {} has {} pending deletes, the oldest for {}",
                    pending.server,
                    count(pending.pending),
                    time(age)
                ),
                "Check the network between the router and the server, and read the router's log.",
            );
        }
    }
    for difference in &change.differing_lists {
        add(
            format!("the routers use different servers, so clients may read old values: {difference}"),
            "Give all routers the same servers. A --coordinator does that for you.",
        );
    }
    let database = report.database.as_ref();
    let log = database.and_then(|database| database.log.as_ref());
    for (why, what, cure) in [
        (
            report.config_error.as_ref(),
            "the router has refused its new configuration",
            "Correct the file. `hearth router --check-config -c FILE` checks it.",
        ),
        (
            report.tls_error.as_ref(),
            "the router has refused new certificates",
            "Correct the files. The router reads them within a second.",
        ),
        (
            report.invalidations.write_error.as_ref(),
            "the router cannot save pending deletes",
            "Free some space in its --state folder, or repair the folder.",
        ),
        (
            database.and_then(|database| database.rules_error.as_ref()),
            "the router has refused new invalidation rules",
            "Correct the file of --invalidation-rules.",
        ),
        (
            log.and_then(|log| log.error.as_ref()),
            "the router cannot read the log of the database",
            "Check the database, and the router's --database.",
        ),
    ] {
        why.into_iter()
            .for_each(|why| add(format!("{what}: {why}"), cure));
    }
    if log.is_some_and(|log| log.error.is_none() && log.behind_seconds > Some(BEHIND_MAX_SECONDS.into())) {
        add(
            "the router is more than a minute behind the log of the database, so clients may read old values"
                .to_owned(),
            "Look for a long transaction or a slow server. GET /changes has the details.",
        );
    }
    for name in &report.names {
        if let Some(why) = &name.last_error {
            add(
                format!("the router cannot look up {}: {why}", name.name),
                "Repair the name or its source. The router keeps the last answer.",
            );
        }
    }
    found
}

/// What the operator should know, although it needs no action now.
pub(crate) fn notes(cluster: &Overview) -> BTreeSet<String> {
    let mut notes = BTreeSet::new();
    if cluster.routers.iter().any(|router| router.contact == "private") {
        notes.insert("The figures lack the routers whose state is \"unknown\". Up to 64 routers are asked, at --admin addresses that other machines reach.".to_owned());
    }
    for (_, report) in cluster.reports() {
        let change = &report.change;
        notes.extend(change.notes.iter().map(|note| sentence(note)));
        // The files of routers with a coordinator matter only for a new cluster.
        for pool in change
            .unlike_configuration
            .iter()
            .filter(|_| change.cluster.is_none())
        {
            notes.insert(format!("The configuration has other servers for pool {pool}. The router returns to them when you edit or reload it."));
        }
        if !report.invalidations.durable && change.cluster.is_none() {
            notes.insert(
                "The router has no --state. A restart loses its changes of servers and its pending deletes."
                    .to_owned(),
            );
        }
    }
    notes
}
