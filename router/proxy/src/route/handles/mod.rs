//! The route handles, one file each, and the table that names them.

pub(crate) mod all;
pub(crate) mod big_value;
pub(crate) mod blackhole;
pub(crate) mod coalesce;
pub(crate) mod error;
pub(crate) mod failover;
pub(crate) mod hash;
pub(crate) mod hash_stop_allow_list;
pub(crate) mod host_id;
pub(crate) mod key_parse;
pub(crate) mod key_split;
pub(crate) mod l1l2_cache;
pub(crate) mod l1l2_size_split;
pub(crate) mod late_stores;
pub(crate) mod latency_injection;
pub(crate) mod latest;
pub(crate) mod lease;
pub(crate) mod load_balancer;
pub(crate) mod logging;
pub(crate) mod migrate;
pub(crate) mod miss_failover;
pub(crate) mod modify_exptime;
pub(crate) mod modify_key;
pub(crate) mod near_cache;
pub(crate) mod null;
pub(crate) mod only_gets;
pub(crate) mod operation;
pub(crate) mod original_client_hash;
pub(crate) mod other_region;
pub(crate) mod outstanding_limit;
pub(crate) mod pool;
pub(crate) mod prefix;
pub(crate) mod random;
pub(crate) mod random_placement;
pub(crate) mod rate_limit;
pub(crate) mod read_after;
pub(crate) mod replicated;
pub(crate) mod root;
pub(crate) mod routing_group;
pub(crate) mod shadow;
pub(crate) mod shard_split;
pub(crate) mod slow_warm_up;
pub(crate) mod staging;
pub(crate) mod warm_up;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::Value;

use crate::route::config::check::{Checker, Children, ConfigError, HANDLE};
use crate::route::config::check::{HandleKind, HandleTable};
use crate::route::engine::{Blueprint, Built};
use all::Pick;

/// The table of all route handle types, used to validate configurations.
pub(crate) static TABLE: HandleTable = HandleTable {
    kinds: HANDLES,
    unsupported: FOREIGN,
    children_of,
};

/// The advice for handles that choose any child.
const WRITE_TO_ALL: &str = "use a ReplicatedPoolRoute, or a pool with \"copies\"";
/// The advice for handles that read a second pool, and do not write it.
const WARM_UP_BOTH: &str = "use a WarmUpRoute with \"deletes\": \"both\"";

/// Settings of a handle that only has children.
#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Over {
    children: Children,
}

/// Settings of a handle that only has a target.
#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Around {
    target: Blueprint,
}

/// Builds the table of handle kinds. Each settings type is inferred from the argument of the build function.
macro_rules! handles {
    ($($(#[doc = $about:literal])* $name:literal => $build:expr,)*) => {
        &[$(HandleKind {
            name: $name,
            about: concat!($($about),*),
            build: |value, checker| {
                let settings = checker.settings(value, &HANDLE)?;
                ($build)(settings, checker)
            },
            schema: |generator| schema_of($build, generator),
        }),*]
    };
}

fn schema_of<S: JsonSchema>(_: fn(S, &mut Checker<'_>) -> Built, generator: &mut SchemaGenerator) -> Schema {
    S::json_schema(generator)
}

/// All route handle types, by their names in the configuration.
pub const HANDLES: &[HandleKind] = handles! {
    /// Sends requests to all children and answers at once: with a miss, or NOT_STORED.
    "AllAsyncRoute" => |over: Over, checker: &mut Checker<'_>| all::over(Pick::Nobodys, over.children, checker),
    /// Sends requests to all children and returns the first good reply. It waits for a hit before it returns a miss.
    "AllFastestRoute" => |over: Over, checker: &mut Checker<'_>| all::over(Pick::Fastest, over.children, checker),
    /// Sends requests to all children and returns the reply of the first child.
    "AllInitialRoute" => |over: Over, checker: &mut Checker<'_>| all::over(Pick::First, over.children, checker),
    /// Sends requests to all children and returns the reply that more than half of them give.
    "AllMajorityRoute" => |over: Over, checker: &mut Checker<'_>| all::over(Pick::Majority, over.children, checker),
    /// Sends requests to all children, waits for all replies and returns the worst. TOUCHED is not an error here.
    "AllSyncRoute" => |over: Over, checker: &mut Checker<'_>| all::over(Pick::Worst, over.children, checker),
    /// Stores large values in pieces. When a value is overwritten or deleted, its pieces are deleted too.
    "BigValueRoute" => big_value::build,
    /// Drops the requests that match all policies, or sends them to another route. Use it to test how your
    /// application handles lost requests.
    "BlackholeRoute" => blackhole::build,
    /// Sends one request when many clients get the same key at once. mcrouter does not have this handle.
    "CoalesceRoute" => coalesce::build,
    /// Does the same as NullRoute.
    "DevNullRoute" => null::build,
    /// Answers every request with an error.
    "ErrorRoute" => error::build,
    /// Tries the next child after an error.
    "FailoverRoute" => failover::build,
    /// Tries the next child after an error. Items that are stored there expire soon.
    "FailoverWithExptimeRoute" => failover::build_with_exptime,
    /// Chooses a child by the hash of the key.
    "HashRoute" => hash::build,
    /// Refuses keys that contain `|#|`, except keys with some prefixes.
    "HashStopAllowListRoute" => hash_stop_allow_list::build,
    /// Uses one child for each router host.
    "HostIdRoute" => host_id::build,
    /// Makes the target place keys by their first parts only.
    "KeyParseRoute" => key_parse::build,
    /// Keeps several replicas of each key. Each router uses its own replica. A delete waits until all replicas are deleted.
    "KeySplitRoute" => key_split::build,
    /// Uses a small pool in front of a large one. A get that misses in `l1` is answered by `l2`, and the item is
    /// copied to `l1`. Writes go to `l1` only.
    "L1L2CacheRoute" => l1l2_cache::build,
    /// Stores large values in `l2`, and all other values in `l1`.
    "L1L2SizeSplitRoute" => l1l2_size_split::build,
    /// Delays requests and replies. Use it to test how your application handles a slow network.
    "LatencyInjectionRoute" => latency_injection::build,
    /// Uses one child for each router host, and tries others after an error.
    "LatestRoute" => latest::build,
    /// Lets one client fill a missing key. A value is not stored if the key was deleted after the client missed it.
    /// mcrouter does not have this handle.
    "LeaseRoute" => lease::build,
    /// Distributes requests over the children by load.
    "LoadBalancerRoute" => load_balancer::build,
    /// Logs commands and their results.
    "LoggingRoute" => logging::build,
    /// Moves keys from one child to another over time. Until the end of the move, deletes go to both children.
    "MigrateRoute" => migrate::build,
    /// Tries the next child after a miss. This applies to gets and deletes.
    "MissFailoverRoute" => miss_failover::build,
    /// Sets another time to live.
    "ModifyExptimeRoute" => modify_exptime::build,
    /// Adds, replaces or removes a part of the key.
    "ModifyKeyRoute" => modify_key::build,
    /// Keeps hot keys in the router for a short time. Writes and deletes that pass the router remove them.
    /// mcrouter does not have this handle.
    "NearCacheRoute" => near_cache::build,
    /// Answers every request without a server: gets with a miss, and writes with NOT_STORED.
    "NullRoute" => null::build,
    /// Chooses a route by the command.
    "OperationSelectorRoute" => operation::build,
    /// Chooses a child by the client's address.
    "OriginalClientHashRoute" => original_client_hash::build,
    /// Limits the requests that wait for a reply. Further requests wait in the order of their arrival.
    "OutstandingLimitRoute" => outstanding_limit::build,
    /// Stores each key on one server of a pool, by the hash of the key. The default hash is `Ch3`, or `WeightedCh3`
    /// for a pool with `weights`.
    "PoolRoute" => pool::build,
    /// Does the same as OperationSelectorRoute.
    "PrefixPolicyRoute" => operation::build,
    /// Chooses a route by the beginning of the key. The longest matching prefix decides.
    "PrefixSelectorRoute" => prefix::build,
    /// Stores each item on any server, and asks all servers for it. If too few servers reply, the client gets an
    /// error with their number. mcrouter does not have this handle.
    "RandomPlacementRoute" => random_placement::build,
    /// Uses a random child for each request.
    "RandomRoute" => random::build,
    /// Limits the requests per second. The limit applies to the whole router. In mcrouter it applies to each thread.
    "RateLimitRoute" => rate_limit::build,
    /// Stores each key on all servers of a pool, with the same value. mcrouter does not have this handle.
    "ReplicatedPoolRoute" => replicated::build,
    /// Chooses a route by the group of the command.
    "RoutingGroupRoute" => routing_group::build,
    /// Chooses a server by the hash of the key, and tries other servers of the pool after an error.
    "SaltedFailoverRoute" => failover::build_salted,
    /// Sends a share of the requests to other servers as well. Clients get only the reply of the target.
    "ShadowRoute" => shadow::build,
    /// Sends a cold server only a share of its gets. The share grows with the hit rate of the server.
    "SlowWarmUpRoute" => slow_warm_up::build,
    /// Answers from `warm`, and copies the items to `staging` with their flags and time to live.
    "StagingRoute" => staging::build,
    /// Answers gets that miss in `cold` from `warm`, and copies the items to `cold` with their flags and time to
    /// live. `cold` needs servers with meta commands and cas uniques. From `warm` servers without the command `mg`,
    /// items are copied only if you set `exptime`.
    "WarmUpRoute" => warm_up::build,
};

/// Expands one entry of a child list. A ShadowRoute with `children` yields each child with its shadow. Any
/// other handle yields itself.
fn children_of(handle: &Value, checker: &mut Checker<'_>) -> Result<Vec<Blueprint>, ConfigError> {
    if handle["type"] == "ShadowRoute" && handle.get("children").is_some() {
        return shadow::several(checker.settings(handle, &HANDLE)?, checker);
    }
    Ok(vec![checker.route(handle)?])
}

/// mcrouter handles that only work inside Facebook, each with the reason why it is rejected.
const FOREIGN: &[(&str, &str)] = &[
    ("AxonLogRoute", "it writes to a service of Facebook's"),
    (
        "CarbonLookasideRoute",
        "it caches services that speak Carbon, not memcached",
    ),
    ("DistributionRoute", "it hands writes to a service of Facebook's"),
    (
        "McRefillRoute",
        "it is not part of mcrouter as published; WarmUpRoute and ShadowRoute fill pools",
    ),
    (
        "SetDistributionTargetRoute",
        "it hands writes to a service of Facebook's",
    ),
    ("SRRoute", "it finds servers through a service of Facebook's"),
];
