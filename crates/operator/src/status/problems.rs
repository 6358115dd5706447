//! Finds what is wrong with a cluster, and what cures it.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::change::{Change, Phase, Trouble};
use admin_api::checks::{Contact, MovedName, Overview, Report, Server, Unready, Unused};
use serde::Serialize;

use super::overview::{Cluster as _, has_just_started};
use super::slow;
use crate::cures;
use crate::text::{count, millis, percent, sentence, several, time};

/// Pending deletes may wait for this many seconds. Longer is a problem.
const BEHIND_MAX_SECONDS: u32 = 60;
/// The same for the database's log. It is shorter, because clients read old values meanwhile.
const LOG_BEHIND_MAX_SECONDS: f64 = 10.0;
/// If a larger share of the requests has failed in the last minute, a note says so.
const FAILED_SHARE_MAX: f64 = 0.01;
/// A problem of more routers names only their number.
const NAMED_MAX: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Problem {
    pub what: String,
    pub cure: String,
    /// Names the kind of problem for scripts. The texts may change in any release.
    pub code: &'static str,
}

fn problem(code: &'static str, what: &str, cure: &str) -> Problem {
    Problem {
        code,
        what: sentence(what),
        cure: cure.to_owned(),
    }
}

/// The problems of the cluster. A change that runs is none.
pub(crate) fn problems(cluster: &Overview) -> Vec<Problem> {
    let (mut found, mut silent, change) = (Vec::new(), BTreeSet::new(), cluster.change());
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
                found.push(problem(
                    "restart_unnoticed",
                    &what,
                    "Wait. Restart no other server.",
                ));
            }
            // In the last phase, the items of a leaving server are copied.
            let error = server
                .error
                .as_ref()
                .filter(|_| !server.leaves || change.phase != Phase::Settle);
            if let Some(why) = error {
                has_silent = true;
                silent.insert(server.name.as_str());
                let problem = of_silent_server(server, why, &change);
                if !found.contains(&problem) {
                    found.push(problem);
                }
            }
        }
        // While keys move, the new servers are not full yet.
        let copies = change
            .copies
            .get(&pool.name)
            .filter(|copies| copies.full < copies.wanted);
        if let Some(copies) = copies.filter(|_| change.phase == Phase::Steady || has_silent) {
            let cure = match copies.filling.join(", ") {
                _ if pool.servers.len() < copies.wanted => "The pool has fewer servers than copies: run `hearth add`.".to_owned(),
                _ if has_silent => "Bring back the servers that are down. Restart no other server.".to_owned(),
                _ if pool.servers.iter().any(|server| cluster.is_set_aside(&server.name)) => "Repair or replace the server that is slow or unsteady. New values lack their copy there, so restart no other server.".to_owned(),
                names if !names.is_empty() => format!("Wait until the refill of {names} has ended. Restart no other server."),
                _ => "All servers answer, and the routers are checking what they hold. Wait, and restart no server. If this lasts, read the router's log.".to_owned(),
            };
            found.push(problem(
                "copies_missing",
                &format!(
                    "pool {} has {} of {} full copies",
                    pool.name, copies.full, copies.wanted
                ),
                &cure,
            ));
        }
    }
    for router in cluster
        .routers
        .iter()
        .filter(|router| !cluster.is_restarted(router))
    {
        let (name, why) = (&router.name, router.error.as_deref().unwrap_or_default());
        found.extend(match router.contact {
            Contact::Lost => Some(problem("router_lost", 
                &format!("the router {name} is not in touch with the coordinator"),
                &format!("Start it again, or repair its network. If it is gone for good, run `hearth remove --lost-router {name}`."),
            )),
            Contact::Silent => Some(problem("router_silent", 
                &format!("the router {name} does not answer: {why}"),
                "Check that it runs, and that the other routers can reach its admin address.",
            )),
            _ => None,
        });
    }
    let mut seen_by: BTreeMap<Problem, BTreeSet<&str>> = BTreeMap::new();
    let has_rules = cluster.reports().any(|(_, report)| report.database.is_some());
    for (router, report) in cluster.reports() {
        let without_rules = (has_rules && report.database.is_none()).then(|| {
            problem(
                "rules_missing",
                "the router has no invalidation rules, so it lets late stores pass",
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
    let felt = cluster.recent().findings(is_down).into_iter();
    found.extend(felt.map(|finding| problem(finding.code, &finding.what, finding.cure)));
    found
}

/// Whether a server's error is memcached's reply at its limit of connections.
pub(super) fn is_at_limit(error: &str) -> bool {
    error.contains("Too many open connections")
}

fn of_silent_server(server: &Server, why: &str, change: &Change) -> Problem {
    let Server { name, address, .. } = server;
    if is_at_limit(why) {
        return problem(
            "server_refuses_connections",
            &format!("the server {name} has reached its limit of connections, and refuses new ones"),
            "Find the clients that connect to it directly, and let them use the router. Give it a larger -c at its next start.",
        );
    }
    let is_new = change.pools.values().any(|lists| {
        lists.old.iter().all(|old| old.address != *address)
            && lists.new.iter().any(|new| new.address == *address)
    });
    let (kind, cure) = match (server.leaves, is_new) {
        (true, _) => ("leaving ", "Start it again, so that its items are copied. To go on without them, run `hearth confirm --cold`.".to_owned()),
        (_, true) => ("new ", "Start it again. To return to the former servers, run `hearth abort`.".to_owned()),
        _ => ("", format!("Start it again. If it is lost, run `hearth replace {name}=HOST:PORT` or `hearth remove {name}`.")),
    };
    problem(
        "server_silent",
        &format!("the {kind}server {name} does not answer at {address}: {why}"),
        &cure,
    )
}

/// The problems that one router reports. Those of the `silent` servers are known already.
fn of_router(cluster: &Overview, report: &Report, silent: &BTreeSet<&str>) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut add = |code, what: String, cure: &str| found.push(problem(code, &what, cure));
    let change = &report.change;
    let trouble = change
        .cluster
        .as_ref()
        .and_then(|cluster| cluster.trouble.as_ref());
    let trouble_code = change.cluster.as_ref().and_then(|cluster| cluster.trouble_code);
    let unready = report
        .unready_code
        .filter(|code| *code != Unready::Other)
        .map(Unready::reason);
    match (trouble, unready.or(report.unready.as_deref())) {
        (Some(why), _) if trouble_code == Some(Trouble::Configuration) => add(
            "configuration_differs",
            format!("the router does not serve: {why}"),
            "Correct the file of this router, or those of the others.",
        ),
        (Some(why), _) => add(
            "coordinator_unusable",
            format!("the router cannot use its coordinator: {why}"),
            "Check the coordinator, and the router's --coordinator. Changes of servers wait until then.",
        ),
        (None, _) if report.unready_code == Some(Unready::Draining) => add(
            "router_stopping",
            "the router is stopping, and takes no new clients".to_owned(),
            "Wait until it has ended, and start it again if you need it.",
        ),
        (None, why) if why.is_some() || change.uninformed => {
            let why = why.or_else(|| change.doubt()).unwrap_or_default();
            let cure = match has_just_started(report) {
                true => "It has just started. Wait a few seconds.",
                false => "Check that it reaches the coordinator and the servers, and read its log.",
            };
            add("router_unready", format!("the router is not ready: {why}"), cure);
        }
        (None, _) => {}
    }
    for delay in &change.delays {
        add(
            "change_waits",
            format!("a change of servers waits: {}", delay.reason()),
            cures::of(delay),
        );
    }
    for (server, why) in report
        .unused_servers
        .iter()
        .filter(|(server, _)| !silent.contains(server.as_str()) && !report.unknown_contents.contains(server))
    {
        let state = match why {
            Unused::Drained => "drained",
            Unused::Ejected => "ejected",
            _ => "down",
        };
        let cure = match why {
            Unused::Drained => format!(
                "Send {{\"server\": \"{server}\"}} to POST /servers/undrain, or run `hearth remove {server}`."
            ),
            _ => "The server answers: check the network between the router and the server.".to_owned(),
        };
        add(
            "server_unused",
            format!("the router does not use the server {server}, which is {state}"),
            &cure,
        );
    }
    for server in change
        .withheld
        .iter()
        .filter(|server| !silent.contains(server.as_str()))
    {
        add(
            "server_withheld",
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
        if pending.set_aside {
            add(
                "server_set_aside",
                format!(
                    "the server {} is slow or unsteady, so the router uses only the other copies of its keys",
                    pending.server
                ),
                "Check its machine and its network, or replace it. It is used again when it answers well. If it has moved farther away for good, restart the routers.",
            );
            continue;
        }
        if cluster.is_set_aside(&pending.server) {
            continue;
        }
        if pending.stuck {
            let server = &pending.server;
            add(
                "deletes_stuck",
                format!(
                    "keys stay misses at the server {server}, because it does not list its keys and --own-keys forbids emptying it"
                ),
                &format!(
                    "Restart it with key lists (memcached without -X). Or delete the keys there yourself, and send {{\"server\": \"{server}\"}} to POST /invalidations/discard."
                ),
            );
            continue;
        }
        if pending.closed && report.unready.is_none() && !change.withheld.contains(&pending.server) {
            add(
                "server_closed",
                format!(
                    "the router does not read from the server {}, because deletes may be pending there",
                    pending.server
                ),
                &format!(
                    "If this lasts, check that all routers run, and that they reach the server and the coordinator. If a router is gone for good or has lost its --state folder, restart the server empty. Then send {{\"server\": \"{}\"}} to POST /invalidations/discard.",
                    pending.server
                ),
            );
        }
        if let Some(age) = pending
            .oldest_seconds
            .filter(|age| *age > BEHIND_MAX_SECONDS.into())
        {
            add(
                "deletes_pending",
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
    for MovedName {
        server,
        address,
        found,
        aborted,
        ..
    } in &report.moved_names
    {
        let (why, cure) = match aborted {
            true => (
                "its replacement was aborted",
                "Correct the name, or stop the old machine.",
            ),
            false => (
                "that machine has items which may be another application's",
                "If the name is wrong, correct it. If it is right, empty that machine with flush_all.",
            ),
        };
        add(
            "name_moved",
            format!(
                "the address {address} of the server {server} now leads to {found}, which the router does not use: {why}"
            ),
            cure,
        );
    }
    for server in &report.unknown_contents {
        add(
            "server_unknown_contents",
            format!(
                "the server {server} is not used, because it has items which may be another application's"
            ),
            "If its address leads to the wrong machine, correct that. To delete the items and use the server, run `hearth confirm`.",
        );
    }
    for router in &report.routers_without_copies {
        add(
            "router_ignores_copies",
            format!(
                "the router {router} is of a release that writes only one copy of a key, so clients may read old values"
            ),
            "Upgrade it or stop it. The other routers then make all further copies again.",
        );
    }
    for difference in &change.differing_lists {
        add(
            "lists_differ",
            format!("the routers use different servers, so clients may read old values: {difference}"),
            "Give all routers the same servers. A --coordinator does that for you.",
        );
    }
    let database = report.database.as_ref();
    let log = database.and_then(|database| database.log.as_ref());
    for (code, why, what, cure) in [
        (
            "configuration_refused",
            report.config_error.as_ref(),
            "the router has refused its new configuration",
            "Correct the file. `hearth router --check-config -c FILE` checks it.",
        ),
        (
            "configuration_unusable",
            report.apply_error.as_ref().filter(|why| trouble != Some(why)),
            "the router cannot use its configuration",
            "Read the router's log. It keeps the former configuration, and tries again.",
        ),
        (
            "certificates_refused",
            report.tls_error.as_ref(),
            "the router has refused new certificates",
            "Correct the files. The router reads them within a second.",
        ),
        (
            "state_unwritable",
            report.invalidations.write_error.as_ref(),
            "the router cannot save pending deletes",
            "Free some space in its --state folder, or repair the folder.",
        ),
        (
            "rules_refused",
            database.and_then(|database| database.rules_error.as_ref()),
            "the router has refused new invalidation rules",
            "Correct the file of --invalidation-rules.",
        ),
        (
            "log_unreadable",
            log.and_then(|log| log.error.as_ref()),
            "the router cannot read the log of the database",
            "Check the database, and the router's --database.",
        ),
    ] {
        why.into_iter()
            .for_each(|why| add(code, format!("{what}: {why}"), cure));
    }
    found.extend(of_database(report));
    let mut add = |code, what: String, cure: &str| found.push(problem(code, &what, cure));
    for name in &report.names {
        if let Some(why) = &name.last_error {
            add(
                "name_unresolved",
                format!("the router cannot look up {}: {why}", name.name),
                "Repair the name or its source. The router keeps the last answer.",
            );
        }
    }
    found
}

/// The reasons for old values and for refused gets that lie with the database.
fn of_database(report: &Report) -> Vec<Problem> {
    let mut found = Vec::new();
    if report.miss_limit.is_some() {
        found.push(problem(
            "database_slow",
            "clients are slow to fill their misses, so the router delays or refuses gets that miss",
            "Check the database. The limit ends when fills are fast again.",
        ));
    }
    let Some(database) = &report.database else {
        return found;
    };
    for why in &database.rule_problems {
        found.push(problem(
            "rule_misses_changes",
            &format!("a rule misses changes, so clients may read old values: {why}"),
            "Correct the rule or the table. Then delete the rule's keys with `hearth delete --prefix`.",
        ));
    }
    if database.log.as_ref().is_some_and(|log| log.role == "connecting") {
        found.push(problem(
            "log_not_read_yet",
            "the router is still connecting to the database, so it reads no changes yet",
            "Wait a few seconds. If this lasts, check the router's --database.",
        ));
    }
    let delay = database.log.as_ref().filter(|log| log.error.is_none()).and_then(|log| {
        let is_late = log.behind_seconds > Some(LOG_BEHIND_MAX_SECONDS);
        match log.keys_are_misses {
            true => Some("the router is more than max_delay behind the log of the database, so keys with a rule are misses"),
            false => is_late.then_some(
                "the router is more than 10 s behind the log of the database, so clients may read old values",
            ),
        }
    });
    let cure = "Look for a long transaction, a slow server, or a reading router that has lost its network. PostgreSQL also holds changes back while a slot in synchronized_standby_slots is missing or unused. GET /changes has the details.";
    found.extend(delay.map(|what| problem("log_behind", what, cure)));
    found
}

/// What the operator should know, although it needs no action now.
pub(crate) fn notes(cluster: &Overview) -> BTreeSet<String> {
    let mut notes = BTreeSet::new();
    if cluster.unknown_routers() > 0 {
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
        notes.insert(format!("The router {} was restarted. A change of servers waits until the coordinator has forgotten its former process.", router.name));
    }
    for pool in &cluster.pools {
        for server in &pool.servers {
            if let Some((usual, own)) = slow::usual_latency(pool, server).zip(server.latency_seconds) {
                let (name, usual, own) = (&server.name, millis(usual), millis(own));
                notes.insert(format!(
                    "The server {name} is slow: it answers in {own}, and the others in {usual}. Check its machine and its network."
                ));
            }
        }
    }
    let sum = |of: fn(&Report) -> f64| cluster.reports().map(|(_, report)| of(report)).sum::<f64>();
    let failed = sum(|report| report.errors_per_second) / sum(|report| report.requests_per_second);
    if failed > FAILED_SHARE_MAX {
        notes.insert(format!(
            "{} of the requests failed in the last minute.",
            percent(failed.min(1.0))
        ));
    }
    for (_, report) in cluster.reports() {
        let change = &report.change;
        notes.extend(change.notes.iter().map(|note| sentence(note)));
        let log = report
            .database
            .as_ref()
            .and_then(|database| database.log.as_ref());
        if log.is_some_and(|log| log.gaps > 0) {
            notes.insert("A router has missed changes of the database since its start. It has then deleted all keys with a rule, unless missed_changes is \"report\".".to_owned());
        }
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
