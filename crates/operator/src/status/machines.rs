//! One row for each machine of a cluster of members, for `hearth status` and the dashboard.

use admin_api::change::{Change, Trouble};
use admin_api::checks::{Contact, Overview, Pool, Router, Server, Unready};
use serde::Serialize;
use service::number::count;

use super::members::{lacks_coordinator, own, share_machine};
use super::overview::{Cluster as _, coordinator, hit_rate_at};
use super::readiness::is_in_sync;
use super::server_state;
use crate::text::{WIDTH, millis, percent};

pub(super) const HEADINGS: [&str; 10] = [
    "MACHINE", "STATE", "ROLE", "SYNC", ">HITS", ">REQ/S", ">ITEMS", ">FULL", ">EVICTED", ">LATENCY",
];

/// A figure is `None` if the part of the machine that has it does not answer, or does not exist.
#[derive(Debug, Default, Serialize)]
pub(super) struct Machine {
    pub name: String,
    /// A word in capitals is a problem.
    state: &'static str,
    pub is_coordinator: bool,
    /// Whether its server has all its replicas. `None` without a server, and while no coordinator checks that.
    in_sync: Option<bool>,
    /// The address of its server.
    address: Option<String>,
    /// These are of its own clients, in the last minute.
    clients: Option<u64>,
    hit_rate: Option<f64>,
    gets_per_second: Option<f64>,
    requests_per_second: Option<f64>,
    uptime_seconds: Option<u64>,
    /// These are of its server, with all replicas.
    items: Option<u64>,
    bytes: Option<u64>,
    limit_bytes: Option<u64>,
    evictions: Option<u64>,
    latency_seconds: Option<f64>,
}

/// The machines by name. `None` unless a member was asked. A machine stays for as long as its server is in the pool.
pub(super) fn machines(cluster: &Overview) -> Option<Vec<Machine>> {
    own(cluster)?;
    let change = cluster.change();
    let mut routers = Vec::from_iter(
        cluster
            .routers
            .iter()
            .filter(|router| !cluster.is_restarted(router)),
    );
    let mut machines = Vec::new();
    for pool in &cluster.pools {
        for server in &pool.servers {
            let runs_it =
                |router: &&Router| match router.report.as_ref().and_then(|report| report.member.as_ref()) {
                    Some(member) => member
                        .server
                        .as_ref()
                        .is_some_and(|own| own.address == server.address),
                    None => share_machine(router, server),
                };
            let router = routers
                .iter()
                .position(runs_it)
                .map(|place| routers.remove(place));
            machines.push(machine(cluster, &change, router, Some((pool, server))));
        }
    }
    machines.extend(
        routers
            .into_iter()
            .map(|router| machine(cluster, &change, Some(router), None)),
    );
    machines.sort_by(|one, other| (one.name.len(), &one.name).cmp(&(other.name.len(), &other.name)));
    Some(machines)
}

fn machine(
    cluster: &Overview,
    change: &Change,
    router: Option<&Router>,
    placed: Option<(&Pool, &Server)>,
) -> Machine {
    let report = router.and_then(|router| router.report.as_ref());
    let server = placed.map(|(_, server)| server);
    let name = report
        .and_then(|report| report.member.as_ref())
        .map(|member| member.name.as_str());
    let name = name
        .or(server.map(|server| &*server.name))
        .or(router.map(|router| without_port(&router.name)));
    let name = name.unwrap_or_default();
    let in_sync = placed.map(|(pool, server)| is_in_sync(cluster, pool, server));
    // The last coordinator has left that role if it finds none itself.
    let has_lost_coordinator = (report.and_then(|report| report.change.cluster.as_ref()))
        .is_some_and(|role| role.trouble_code == Some(Trouble::Coordinator));
    Machine {
        name: name.to_owned(),
        state: state(cluster, change, router, placed),
        is_coordinator: coordinator(cluster)
            .filter(|_| !has_lost_coordinator)
            .is_some_and(|coordinator| without_port(&coordinator.name).eq_ignore_ascii_case(name)),
        in_sync: in_sync.filter(|in_sync| !in_sync || !lacks_coordinator(cluster)),
        address: server.map(|server| server.address.clone()),
        clients: report.map(|report| report.clients),
        hit_rate: report.and_then(hit_rate_at),
        gets_per_second: report.map(|report| report.hits_per_second + report.misses_per_second),
        requests_per_second: report.map(|report| report.requests_per_second),
        uptime_seconds: report.map(|report| report.uptime_seconds),
        items: server.and_then(|server| server.items),
        bytes: server.and_then(|server| server.bytes),
        limit_bytes: server.and_then(|server| server.limit_bytes),
        evictions: server.and_then(|server| server.evictions),
        latency_seconds: server.and_then(|server| server.latency_seconds),
    }
}

fn without_port(router: &str) -> &str {
    router.rsplit_once(':').map_or(router, |(name, _)| name)
}

fn state(
    cluster: &Overview,
    change: &Change,
    router: Option<&Router>,
    placed: Option<(&Pool, &Server)>,
) -> &'static str {
    let report = router.and_then(|router| router.report.as_ref());
    let server_answers = placed.is_some_and(|(_, server)| server.error.is_none());
    // A member that is cut off cannot tell a dead machine from a healthy one.
    let mut reports = cluster.reports();
    let is_isolated = reports
        .next()
        .is_some_and(|(_, own)| own.unready_code == Some(Unready::InMinority));
    let Some(report) = report else {
        return match router.map(|router| router.contact) {
            Some(Contact::Private) => "unknown",
            _ if server_answers || is_isolated => "UNREACHABLE",
            _ => "DOWN",
        };
    };
    if report.unready.is_some() {
        return "UNREADY";
    }
    let Some((pool, server)) = placed else {
        return "up";
    };
    let resize = change.pools.get(&pool.name);
    match server_state::state(cluster, change, pool, server) {
        "DOWN" => "UNREACHABLE",
        "up" | "filling"
            if resize.is_some_and(|resize| resize.old.iter().all(|old| old.name != server.name)) =>
        {
            "joining"
        }
        state => state,
    }
}

/// The width of the table. Long names make it wider than a screen, because people copy them.
pub(super) fn room(machines: &[Machine]) -> usize {
    let widths = machines.iter().map(row).fold(
        HEADINGS.map(|heading| heading.trim_start_matches('>').len()),
        |widths, row| std::array::from_fn(|column| widths[column].max(row[column].chars().count())),
    );
    WIDTH.max(widths.iter().sum::<usize>() + HEADINGS.len() - 1)
}

/// "12.3 M" from a million on, so that a row fits on the screen.
#[expect(clippy::cast_precision_loss, reason = "three digits")]
fn short(number: u64) -> String {
    match number {
        ..1_000_000 => count(number),
        1_000_000..1_000_000_000 => format!("{:.1} M", number as f64 / 1e6),
        _ => format!("{:.1} G", number as f64 / 1e9),
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    reason = "a rate and a share"
)]
pub(super) fn row(machine: &Machine) -> [String; 10] {
    let in_sync = match machine.in_sync {
        Some(true) => "yes",
        Some(false) => "no",
        None if machine.address.is_some() => "?",
        None => "",
    };
    let full = machine.bytes.zip(machine.limit_bytes);
    let full = full.map(|(used, limit)| format!("{:.0} %", 100.0 * used as f64 / limit.max(1) as f64));
    [
        Some(machine.name.clone()),
        Some(machine.state.to_owned()),
        machine.is_coordinator.then(|| "coordinator".to_owned()),
        Some(in_sync.to_owned()),
        machine.hit_rate.map(percent),
        machine.requests_per_second.map(|rate| short(rate.round() as u64)),
        machine.items.map(short),
        full,
        machine.evictions.map(short),
        machine.latency_seconds.map(millis),
    ]
    .map(Option::unwrap_or_default)
}
