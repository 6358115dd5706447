//! Questions about the answer to `GET /cluster/checks`.

use admin_api::change::Change;
use admin_api::checks::{Contact, Overview, Report, Router, Unused};
use admin_api::coordinator::Coordinator;
use admin_api::gets::Gets;
use admin_api::overload::Recent;
use miss_reason::{ByReason, Causes, add_causes, sentence};

use crate::text::{TOGETHER_SECONDS, percent, rate_period};

/// For this long after its start, a router may still be learning the state of the cluster.
const STARTING_SECONDS: u64 = 15;
/// If a larger share of the requests has failed in the last minute, all is not well until none has failed for this long.
const FAILED_SHARE_MAX: f64 = 0.01;
const RECOVERED_SECONDS: u64 = 15;

fn spans(report: &Report) -> Vec<Gets> {
    Gets::or_rates(
        &report.gets,
        report.uptime_seconds,
        report.hits_per_second,
        report.misses_per_second,
    )
}

/// The share of the gets at one router that were hits in the last minute. `None` without gets.
pub(crate) fn hit_rate_at(report: &Report) -> Option<f64> {
    Gets::sum(&[spans(report)]).hit_rate()
}

/// The gets of all clients, in the time that all routers have counted.
pub(crate) fn gets(cluster: &Overview) -> Gets {
    let routers = cluster.reports().map(|(_, report)| spans(report));
    Gets::sum(&Vec::from_iter(routers))
}

/// The hit rate of all clients, with the time that it covers.
#[expect(clippy::cast_possible_truncation, reason = "at most a minute")]
pub(super) fn hit_rate_in_words(cluster: &Overview) -> String {
    let gets = gets(cluster);
    let rate = gets.hit_rate().map_or_else(|| "no gets".to_owned(), percent);
    format!(
        "{rate} in {}",
        rate_period([gets.seconds.round() as u64].into_iter())
    )
}

/// The share of the requests that have failed in the last minute, if they are many and the clients have not recovered.
pub(super) fn failed_share(cluster: &Overview) -> Option<f64> {
    let reports = || cluster.reports().map(|(_, report)| report);
    // The rates of a router that has just started cover fewer seconds.
    #[expect(clippy::cast_precision_loss, reason = "at most a minute")]
    let seconds = |report: &Report| report.uptime_seconds.clamp(1, 60) as f64;
    let failed: f64 = reports()
        .map(|report| report.errors_per_second * seconds(report))
        .sum();
    let requests: f64 = reports()
        .map(|report| report.requests_per_second * seconds(report))
        .sum();
    let mut failing = reports().filter(|report| report.errors_per_second > 0.0);
    let has_recovered = failing.all(|report| report.failed_seconds_ago >= Some(RECOVERED_SECONDS));
    (failed > FAILED_SHARE_MAX * requests && !has_recovered).then(|| (failed / requests).min(1.0))
}

/// The time that the rates of the cluster cover.
pub(super) fn period(cluster: &Overview) -> String {
    rate_period(cluster.reports().map(|(_, report)| report.uptime_seconds))
}

/// The sentence about the main reason for the misses of all clients. `None` without misses.
pub(crate) fn why_reads_miss(cluster: &Overview) -> Option<String> {
    let mut misses = ByReason::default();
    let mut causes = Causes::new();
    let mut gets = 0.0;
    for (_, report) in cluster.reports() {
        misses += report.miss_reasons;
        add_causes(&mut causes, &report.miss_causes, 1.0);
        gets += report.hits_per_second + report.misses_per_second;
    }
    sentence(&misses, &causes, gets)
}

/// That sentence, for its place below the hit rate. After a restart it covers a longer time, which it then names.
#[expect(clippy::cast_precision_loss, reason = "at most a minute")]
pub(super) fn misses_in_words(cluster: &Overview) -> Option<String> {
    let why = why_reads_miss(cluster)?;
    let uptimes = cluster.reports().map(|(_, report)| report.uptime_seconds.min(60));
    let is_longer = uptimes.max()? as f64 > gets(cluster).seconds + TOGETHER_SECONDS as f64;
    Some(match is_longer {
        true => format!("In {}, {why}", period(cluster)),
        false => why,
    })
}

pub(crate) const fn has_just_started(report: &Report) -> bool {
    report.uptime_seconds < STARTING_SECONDS
}

/// The router that has the coordinator's role. After a promotion, some routers name the former one for a few seconds.
pub(super) fn coordinator(cluster: &Overview) -> Option<&Coordinator> {
    let known = cluster
        .reports()
        .filter_map(|(_, report)| report.change.cluster.as_ref());
    known
        .filter_map(|known| known.coordinator.as_ref())
        .max_by_key(|coordinator| coordinator.term)
}

/// The fix for a router whose coordinator is another router, and does not answer it. A coordinator that has answered
/// for this overview must be neither restarted nor replaced.
pub(crate) fn way_to_coordinator(cluster: &Overview, report: &Report) -> Option<String> {
    let way = report
        .change
        .cluster
        .as_ref()?
        .way_without_coordinating_router()?;
    let has_role = |coordinator: &&Coordinator| {
        let mut known = (cluster.reports()).filter_map(|(_, report)| report.change.cluster.as_ref());
        known.any(|known| {
            known.coordinating_router.is_none() && known.coordinator.as_ref() == Some(coordinator)
        })
    };
    let running = coordinator(cluster).filter(has_role);
    Some(running.map_or(way, |coordinator| {
        format!(
            "The coordinator {} is running. If it has just taken over or started, wait a few seconds. Otherwise repair the network between the two routers.",
            coordinator.name
        )
    }))
}

/// Whether a server answers that a router does not read from yet. That usually ends within a second.
fn has_returning_server(cluster: &Overview) -> bool {
    let mut servers = cluster.pools.iter().flat_map(|pool| &pool.servers);
    servers.any(|server| {
        let mut unused = cluster
            .reports()
            .filter_map(|(_, report)| report.unused_servers.get(&server.name));
        let mut pending = cluster
            .reports()
            .flat_map(|(_, report)| &report.invalidations.servers);
        let is_closed = pending.any(|pending| {
            pending.closed && !pending.stuck && pending.refusal.is_none() && pending.server == server.name
        });
        let is_returning =
            is_closed || unused.any(|why| matches!(why, Unused::Down | Unused::Unauthenticated));
        server.error.is_none() && is_returning && !cluster.is_set_aside(&server.name)
    })
}

/// What follows from the reports of all routers.
pub(crate) trait Cluster {
    /// Whether the routers are about to learn of a start, so that a second look may find fewer problems.
    fn is_settling(&self) -> bool;
    /// Whether a router goes on without this server because it is slow or unsteady.
    fn is_set_aside(&self, server: &str) -> bool;
    /// Whether `router` is the former process of a router that answers again.
    fn is_restarted(&self, router: &Router) -> bool;
    /// The routers that could not be asked, although nothing is known to be wrong with them.
    fn unknown_routers(&self) -> usize;
    /// The routers that have answered, with their names.
    fn reports(&self) -> impl Iterator<Item = (&str, &Report)>;
    /// Returns the report of a change of servers that shows the most progress. Only the leading router copies items,
    /// and the other routers learn of a change later.
    fn change(&self) -> Change;
    /// What the clients of all routers have felt in the last seconds.
    fn recent(&self) -> Recent {
        Recent::sum(self.reports().map(|(_, report)| &report.recent))
    }
}

impl Cluster for Overview {
    fn is_settling(&self) -> bool {
        let is_learning = |report: &Report| {
            let mut replicas = report.change.copies.values();
            report.unready.is_some()
                || report.change.uninformed
                || replicas.any(|replicas| {
                    replicas.full < replicas.wanted
                        && replicas.unlisted.is_empty()
                        && replicas.refusing.is_empty()
                })
        };
        let mut servers = self.pools.iter().flat_map(|pool| &pool.servers);
        let mut starting = self.reports().filter(|(_, report)| has_just_started(report));
        // A restarted router answers at its address before the coordinator knows its new process.
        let mut routers = self.routers.iter().filter(|router| !self.is_restarted(router));
        routers.any(|router| router.is_replaced)
            || has_returning_server(self)
            || servers.clone().any(|server| server.restart_unnoticed)
            || servers.all(|server| server.error.is_none()) && starting.any(|(_, report)| is_learning(report))
    }

    fn is_set_aside(&self, server: &str) -> bool {
        let mut pending = self
            .reports()
            .flat_map(|(_, report)| &report.invalidations.servers);
        pending.any(|pending| pending.set_aside && pending.server == server)
    }

    fn is_restarted(&self, router: &Router) -> bool {
        router.report.is_none()
            && router.contact != Contact::Private
            && self.reports().any(|(name, _)| name == router.name)
    }

    fn unknown_routers(&self) -> usize {
        self.routers
            .iter()
            .filter(|router| router.contact == Contact::Private)
            .count()
    }

    fn reports(&self) -> impl Iterator<Item = (&str, &Report)> {
        let routers = self.routers.iter();
        routers.filter_map(|router| Some((router.name.as_str(), router.report.as_ref()?)))
    }

    fn change(&self) -> Change {
        let changes = self.reports().map(|(_, report)| &report.change);
        let rank = |change: &Change| (!change.is_over(), change.copied);
        let furthest = changes.reduce(|first, other| if rank(other) > rank(first) { other } else { first });
        furthest.cloned().unwrap_or_default()
    }
}
