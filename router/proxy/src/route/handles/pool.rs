//! PoolRoute distributes keys over a pool's servers by hash. Its settings add the matching handles in front
//! of each server (`max_outstanding`, `slow_warmup`, `shadows`) or of the whole pool (`rates`).

use std::collections::BTreeMap;

use serde_json::Value;

use super::outstanding_limit::Outstanding;
use super::rate_limit::Rates;
use super::shadow::Shadows;
use super::shard_split::Split;
use super::slow_warm_up::SlowWarmUp;
use super::{hash, lease, null, outstanding_limit, rate_limit, shadow, shard_split, slow_warm_up};
use crate::route::config::check::{Checker, Pool};
use crate::route::engine::Built;
use crate::route::pool::hash::bucket::Bucketizing;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct PoolRoute {
    pool: Pool,
    /// Name of the hash, or an object with its settings. Default: the hash of the pool.
    hash: Option<Value>,
    /// Limits of a RateLimitRoute in front of the pool.
    rates: Option<Rates>,
    /// Limit of an OutstandingLimitRoute in front of each server.
    max_outstanding: Option<Outstanding>,
    /// Settings of a SlowWarmUpRoute in front of each server.
    slow_warmup: Option<SlowWarmUp>,
    /// Settings of a ShadowRoute in front of each server.
    #[serde(default)]
    shadows: Shadows,
    /// Number of replicas of each hot shard. The shard is the second part of a key, as in `prefix:SHARD:rest`. Example:
    /// `{"12": 3}`
    #[serde(default)]
    shard_splits: BTreeMap<String, Split>,
    #[serde(rename = "...")]
    #[schemars(flatten)]
    buckets: Bucketizing,
}

pub(crate) fn build(settings: PoolRoute, checker: &mut Checker<'_>) -> Built {
    let mut pool = settings.pool;
    if let Some(most) = settings.max_outstanding {
        pool.wrap(|_, server| outstanding_limit::blueprint(server, most));
    }
    if let Some(slow) = settings.slow_warmup {
        pool.wrap(|_, server| slow_warm_up::blueprint(server, slow.clone()));
    }
    let shadows = settings.shadows.read(checker)?;
    pool.wrap(|place, server| shadow::blueprint(server, shadows(place)));
    let buckets = settings.buckets.checked()?;
    let hash = settings.hash;
    let chosen = match &hash {
        Some(hash) => hash::chosen(&pool.members(), ".hash", hash, checker)?,
        None => None,
    };
    let placed = match chosen {
        Some(chosen) => chosen,
        None => {
            let hash = hash.map(|hash| checker.read(".hash", &hash)).transpose()?;
            checker.place(&pool, hash, buckets)?
        }
    };
    let placed = lease::of_pool(placed, &pool, checker);
    let placed = match settings.rates {
        Some(rates) => rate_limit::blueprint(placed, null::blueprint(), &rates),
        None => placed,
    };
    checker.key_changes.splits_shards |= !settings.shard_splits.is_empty();
    Ok(shard_split::blueprint(
        placed,
        settings.shard_splits,
        checker.host_id(),
    ))
}
