//! ReplicatedPoolRoute stores every key on every server of the pool. [`crate::route::pool::replicas`] does the work.

use crate::route::config::check::{Checker, Pool};
use crate::route::engine::Built;
use crate::route::pool::amounts::Share;
use crate::route::pool::replicas::{ReadFrom, Reading};

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Replicated {
    pool: Pool,
    /// Share of the gets that go to another server than the key's first server. These gets keep the replicas from being
    /// evicted. Default: 0.03, or 0 if the router's zone has a replica.
    read_others: Option<Share>,
    #[serde(default)]
    read: ReadFrom,
}

pub(crate) fn build(settings: Replicated, checker: &mut Checker<'_>) -> Built {
    let reading = Reading {
        others: settings.read_others.map(|share| share.0),
        from: settings.read,
    };
    let route = checker.replicate(&settings.pool, reading)?;
    Ok(super::lease::of_pool(route, &settings.pool, checker))
}
