//! The problems that one router reports, with one function for each subject.

use std::collections::BTreeSet;

use admin_api::change::Trouble;
use admin_api::checks::{MovedName, Overview, Report, Unready, Unused};
use service::number::count;

use super::overview::{Cluster as _, has_just_started, way_to_coordinator};
use super::problem::{Problem, problem};
use super::{members, regions};
use crate::cures;
use crate::text::{several, time};

/// Pending deletes may wait for this many seconds. Longer is a problem.
const BEHIND_MAX_SECONDS: u32 = 60;
/// The same for the database's log. It is shorter, because clients read stale values meanwhile.
const LOG_BEHIND_MAX_SECONDS: f64 = 10.0;

/// The problems that one router reports. Those of the `silent` servers are known already.
pub(super) fn of_router(cluster: &Overview, report: &Report, silent: &BTreeSet<&str>) -> Vec<Problem> {
    [
        of_readiness(cluster, report),
        of_change(report),
        of_unused_servers(report, silent),
        of_pending_deletes(cluster, report, silent),
        of_names(report),
        of_other_routers(report),
        report.regions.iter().flat_map(regions::problems).collect(),
        of_inputs(report),
        of_database(report),
    ]
    .concat()
}

/// Why the router cannot work with its coordinator.
fn trouble(report: &Report) -> Option<&String> {
    report.change.cluster.as_ref()?.trouble.as_ref()
}

/// Why the router does not serve.
fn of_readiness(cluster: &Overview, report: &Report) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut add = |code, what: String, cure: &str| found.push(problem(code, &what, cure));
    let change = &report.change;
    let trouble_code = change.cluster.as_ref().and_then(|cluster| cluster.trouble_code);
    let unready = report
        .unready_code
        .filter(|code| *code != Unready::Other)
        .map(Unready::reason);
    match (trouble(report), unready.or(report.unready.as_deref())) {
        (Some(why), _) if trouble_code == Some(Trouble::Configuration) => add(
            "configuration_differs",
            format!("the router does not serve: {why}"),
            "Correct the file of this router, or those of the others.",
        ),
        // The problem of the member, or of the coordinator's machine, says so.
        _ if report.unready_code == Some(Unready::InMinority) => {}
        (Some(_), _) if members::is_coordinator_down(cluster) => {}
        (Some(why), _) if let Some(way) = way_to_coordinator(cluster, report) => {
            add(
                "coordinator_unusable",
                format!("the router cannot use its coordinator: {why}"),
                &way,
            );
        }
        (Some(why), _) => add(
            "coordinator_unusable",
            format!("the router cannot use its coordinator: {why}"),
            "Check the coordinator, and the router's --coordinator. Resizes wait until then.",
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
    found
}

/// Why a change of servers waits.
fn of_change(report: &Report) -> Vec<Problem> {
    let delays = report.change.delays.iter().map(|delay| {
        let what = format!("a resize waits: {}", delay.reason());
        problem("change_waits", &what, cures::of(delay))
    });
    delays.collect()
}

pub(super) const CREDENTIALS_FIX: &str = "Give each router a --server-login that the server's -Y file accepts. Members of `hearth serve` need the same -Y file: restart those that lack it.";

/// Servers that answer, but that the router does not use.
fn of_unused_servers(report: &Report, silent: &BTreeSet<&str>) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut add = |code, what: String, cure: &str| found.push(problem(code, &what, cure));
    for (server, why) in report
        .unused_servers
        .iter()
        .filter(|(server, _)| !silent.contains(server.as_str()) && !report.unknown_contents.contains(server))
    {
        if *why == Unused::Unauthenticated {
            let what = format!(
                "the server {server} is down for the router, because it refuses the router's credentials"
            );
            add("server_refuses_credentials", what, CREDENTIALS_FIX);
            continue;
        }
        let state = match why {
            Unused::Drained => "drained",
            Unused::Ejected => "ejected",
            _ => "down",
        };
        let cure = match why {
            Unused::Drained => format!(
                "Send {{\"server\": \"{server}\"}} to POST /servers/undrain, or run `hearth remove {server}`."
            ),
            _ => {
                "The server is up for others: check the network between the router and the server.".to_owned()
            }
        };
        add(
            "server_unused",
            format!("the router does not use the server {server}, which is {state}"),
            &cure,
        );
    }
    for server in report
        .change
        .withheld
        .iter()
        .filter(|server| !silent.contains(server.as_str()))
    {
        add(
            "server_withheld",
            format!("the server {server} may hold stale values, and is not read until they are deleted"),
            "Wait. If this lasts, read the router's log.",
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
    found
}

/// Servers that have missed writes.
fn of_pending_deletes(cluster: &Overview, report: &Report, silent: &BTreeSet<&str>) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut add = |code, what: String, cure: &str| found.push(problem(code, &what, cure));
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
                    "the server {} is slow or unsteady, so the router uses only the other replicas of its keys",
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
        if let Some(why) = &pending.refusal {
            let server = &pending.server;
            add(
                "deletes_refused",
                format!(
                    "keys stay misses at the server {server}, because it keeps refusing their deletes: {why}"
                ),
                &format!(
                    "Repair the server, or the proxy before it. The router keeps trying. Or run `hearth replace {server}=HOST:PORT`."
                ),
            );
            continue;
        }
        if pending.closed && report.unready.is_none() && !report.change.withheld.contains(&pending.server) {
            let server = &pending.server;
            let cure = match members::returning(cluster).is_none() {
                true => format!(
                    "If this lasts, check that all routers run, and that they reach the server and the coordinator. If a router is gone for good or has lost its --state directory, restart the server empty. Then send {{\"server\": \"{server}\"}} to POST /invalidations/discard."
                ),
                false => "A member has just started. Wait a few seconds.".to_owned(),
            };
            add(
                "server_closed",
                format!(
                    "the router does not read from the server {server}, because deletes may be pending there"
                ),
                &cure,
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
    found
}

/// Host names that lead elsewhere, or nowhere.
fn of_names(report: &Report) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut add = |code, what: String, cure: &str| found.push(problem(code, &what, cure));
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

/// Routers that do not agree with this one.
fn of_other_routers(report: &Report) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut add = |code, what: String, cure: &str| found.push(problem(code, &what, cure));
    for router in &report.routers_too_old {
        add(
            "router_too_old",
            format!(
                "the router {router} runs 0.5.0 or older, so clients may read stale values, and no resize can begin"
            ),
            "Upgrade it to 0.6.0, or stop it.",
        );
    }
    if let Some(routers @ 1..) = (report.change.cluster.as_ref()).map(|cluster| cluster.unregistered_routers)
    {
        add(
            "routers_unregistered",
            format!(
                "this coordinator lacks {} with the same servers, so no resize can begin",
                several(routers, "running router")
            ),
            "Restart each router that is missing above with this --coordinator, or stop it. If it has this one already, check its network.",
        );
    }
    if let Some(rival) = (report.change.cluster.as_ref()).and_then(|cluster| cluster.rival.as_ref()) {
        add(
            "two_coordinators",
            format!(
                "the router {rival} uses the same servers under another coordinator, so clients may read stale values"
            ),
            "If a network partition has just ended, wait a few seconds. Otherwise restart the routers of one side with the --coordinator of the other: the address of etcd, or http://HOST:PORT of one of its routers. All need the same --cluster and --admin-token.",
        );
    }
    if let Some(twin) = (report.change.cluster.as_ref()).and_then(|cluster| cluster.twin.as_ref()) {
        add(
            "router_id_shared",
            format!("the router {twin} has the same id, because one state directory is a copy of the other"),
            "Stop one of the two, delete the file router-id in its --state directory, and start it again.",
        );
    }
    for difference in &report.change.differing_lists {
        add(
            "lists_differ",
            format!("the routers use different servers, so clients may read stale values: {difference}"),
            "Give all routers the same servers. A --coordinator does that for you.",
        );
    }
    found
}

/// Files and other sources that the router cannot read or write.
fn of_inputs(report: &Report) -> Vec<Problem> {
    let mut found = Vec::new();
    let mut add = |code, what: String, cure: &str| found.push(problem(code, &what, cure));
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
            report
                .apply_error
                .as_ref()
                .filter(|why| trouble(report) != Some(why)),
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
            "Free some space in its --state directory, or repair the directory. If it has none, restart it with --state DIR.",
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
    found
}

/// The reasons for stale values and for refused gets that lie with the database.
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
            &format!("a rule misses changes, so clients may read stale values: {why}"),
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
                "the router is more than 10 s behind the log of the database, so clients may read stale values",
            ),
        }
    });
    let cure = "Look for a long transaction, a slow server, or a reading router that has lost its network. PostgreSQL also holds changes back while a slot in synchronized_standby_slots is missing or unused. GET /changes has the details.";
    found.extend(delay.map(|what| problem("log_behind", what, cure)));
    found
}
