//! Decides how a router gets the role on an operator's order.

use std::collections::BTreeSet;

use coordination::records::View;
use coordination::store::Snapshot;

use super::facts::{Heard, Report};
use super::step::witnesses;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Promotion {
    Unchanged,
    /// The coordinator at this address closes its store, and sends it.
    HandOver(String),
    /// The router starts from the newest records that it reaches.
    TakeOver,
    /// No reachable router has any records, so this one founds a cluster.
    Found,
}

/// A router that could not follow a new coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// Its name or address.
    EarlierRelease(String),
    /// The name of its cluster, which shares the coordinator.
    OtherCluster(String),
}

/// Decides how the router becomes the coordinator. The caller must first apply [`step`](super::step()) to `heard`.
pub fn promotion(me: &Report, heard: &Heard) -> (Promotion, Option<Obstacle>) {
    if me.is_coordinator() {
        return (Promotion::Unchanged, None);
    }
    let claim = me.claim.as_ref();
    // An address that only the servers name may be anybody's by now.
    let mut members =
        (heard.without_role.iter()).filter(|(via, is_named)| *is_named || me.routers.contains(via));
    let obstacle = members
        .next()
        .map(|(via, _)| Obstacle::EarlierRelease(via.clone()));
    let has_records =
        || me.has_records || witnesses(me, claim, heard).any(|witness| witness.report.has_records);
    match claim.and_then(|claim| heard.of_coordinator(claim)) {
        // The coordinator knows exactly which routers run.
        Some(coordinator) => (Promotion::HandOver(coordinator.via.clone()), None),
        None if claim.is_some() || has_records() => (Promotion::TakeOver, obstacle),
        None => (Promotion::Found, obstacle),
    }
}

/// Why a coordinator must keep the role. `all` has the records of all clusters, and `prefix` is that of its own.
pub fn hand_over_obstacle(all: &Snapshot, prefix: &str) -> Option<Obstacle> {
    let name_of = |key: &str| Some(key.split('/').nth(2)?.to_owned());
    let clusters = BTreeSet::from_iter(all.records.iter().filter_map(|record| name_of(&record.key)));
    clusters.into_iter().find_map(|cluster| {
        let of_cluster = format!("/hearth/{cluster}/");
        let mut found = all.clone();
        found.records.retain(|record| record.key.starts_with(&of_cluster));
        let view = View::read(&of_cluster, &found).ok()?;
        if of_cluster != prefix {
            let is_running = view.routers().any(|router| view.is_alive(router));
            return is_running.then_some(Obstacle::OtherCluster(cluster));
        }
        let (_, too_old) = view.too_old().next()?;
        Some(Obstacle::EarlierRelease(too_old.name.clone()))
    })
}
