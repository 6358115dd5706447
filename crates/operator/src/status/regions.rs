//! What is wrong between this cluster and other regions.

use std::collections::BTreeMap;

use admin_api::checks::{Overview, Region, Report, Router};
use service::number::count;

use super::overview::Cluster as _;
use super::problem::{Problem, problem};
use crate::text::{several, time};

/// Another region may be this many seconds behind. Its clients read stale values meanwhile.
const BEHIND_MAX_SECONDS: f64 = 10.0;
/// A loss is a problem for this many seconds, and then a note. The router does not learn of a flush there.
const LOSS_IS_NEW_SECONDS: u64 = 3600;

fn loss(region: &Region) -> String {
    let why = region.lost_because.as_deref().unwrap_or_default();
    format!(
        "{} of the deletes for the region of pool {} were lost, because {why}",
        count(region.lost),
        region.pool
    )
}

/// For each region, how far it is behind the routers of this cluster.
pub(super) fn summaries(cluster: &Overview) -> impl Iterator<Item = String> {
    let mut pools = BTreeMap::<&str, (u64, f64)>::new();
    for region in cluster.reports().flat_map(|(_, report)| &report.regions) {
        let (pending, behind) = pools.entry(&region.pool).or_default();
        *pending += region.pending;
        *behind = behind.max(region.behind_seconds);
    }
    let is_silent = |router: &&Router| router.report.is_none() && !cluster.is_restarted(router);
    let unknown = match cluster.routers.iter().filter(is_silent).count() {
        0 => String::new(),
        routers => format!(", and unknown at {}", several(routers, "router")),
    };
    pools.into_iter().map(move |(pool, (pending, behind))| {
        format!(
            "{pool}: {behind:.1} s behind, {} pending{unknown}",
            count(pending)
        )
    })
}

pub(super) fn problems(region: &Region) -> Vec<Problem> {
    let pool = &region.pool;
    let mut found = Vec::new();
    if let Some(router) = &region.own_router {
        found.push(problem(
            "region_is_own",
            &format!(
                "pool {pool} lists {router}, a router of this cluster, so its deletes do not leave the region"
            ),
            "List only the routers of the other region there, and then flush that region.",
        ));
    }
    match &region.error {
        Some(why) => found.push(problem(
            "region_unreachable",
            &format!("the region of pool {pool} takes no deletes: {why}"),
            "Repair the link, or start a router there. The deletes are then sent. Until then, that region can return stale values.",
        )),
        None if region.behind_seconds > BEHIND_MAX_SECONDS => found.push(problem(
            "region_behind",
            &format!("the region of pool {pool} is more than {BEHIND_MAX_SECONDS} s behind"),
            "Run `hearth status` in that region, and check the link.",
        )),
        None => {}
    }
    if region
        .lost_seconds_ago
        .is_some_and(|ago| ago < LOSS_IS_NEW_SECONDS)
    {
        found.push(problem(
            "region_deletes_lost",
            &loss(region),
            "Remove the cause, and then flush that region. This line stays for an hour after the last loss.",
        ));
    }
    found
}

pub(super) fn notes(report: &Report) -> impl Iterator<Item = String> {
    let old_losses = report.regions.iter().filter_map(|region| {
        let ago = region
            .lost_seconds_ago
            .filter(|ago| *ago >= LOSS_IS_NEW_SECONDS)?;
        Some(format!("{} ago, {}.", time(ago), loss(region)))
    });
    old_losses.chain(report.distant_pools.iter().map(|pool| {
        format!(
            "Pool {pool} lists the cache servers of another region. Resizing it is unsafe: that region's routers and these do not switch together, so purges can miss. List that region's routers instead: see docs/operate/regions.md."
        )
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    #[test]
    fn the_deletes_of_a_silent_router_are_unknown() {
        let up = json!({"name": "a", "contact": "answers", "report": {"regions": [{"pool": "there"}]}});
        let cluster = from_value(json!({"routers": [up, {"name": "b", "contact": "silent"}]})).unwrap();
        assert_eq!(
            Vec::from_iter(super::summaries(&cluster)),
            ["there: 0.0 s behind, 0 pending, and unknown at 1 router"]
        );
    }

    #[test]
    fn a_region_is_a_problem_when_it_is_away_far_behind_or_has_lost_deletes() {
        for (region, codes, notes) in [
            (json!({"pending": 500, "behind_seconds": 0.2}), "", 0),
            (json!({"pending": 1, "behind_seconds": 11.0}), "region_behind", 0),
            (json!({"own_router": "a:1"}), "region_is_own", 0),
            (json!({"error": "refused"}), "region_unreachable", 0),
            (
                json!({"lost": 3, "lost_seconds_ago": 5}),
                "region_deletes_lost",
                0,
            ),
            (json!({"lost": 3, "lost_seconds_ago": 5000}), "", 1),
        ] {
            let found = super::problems(&from_value(region.clone()).unwrap());
            assert_eq!(
                Vec::from_iter(found.iter().map(|found| found.code)).join(" "),
                codes
            );
            let report = from_value(json!({"regions": [region]})).unwrap();
            assert_eq!(super::notes(&report).count(), notes);
        }
    }
}
