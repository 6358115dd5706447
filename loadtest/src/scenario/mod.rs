//! The scenario model: cluster, workload, load, backing store, phases, events and thresholds. The types
//! define the TOML format, and `checked` does the remaining validation. Uses no sockets, processes or clocks.

pub(crate) mod builtin;
mod checked;
mod de;
mod members;
mod names;
mod overrides;
mod read;
pub(crate) mod threshold;
mod unused;
mod warm_up;
mod words;
mod workloads;

use std::path::PathBuf;
use std::time::Duration;

use placement::HashKind;
use serde::Deserialize;

pub(crate) use self::overrides::Overrides;
pub(crate) use self::read::{check_only, from_text, load};
pub(crate) use self::words::TIME_MAX;
pub(crate) use self::words::{Bucket, Bytes, Latency, Size, Time, TtlShare};
use self::words::{between, count, one, parsed, share, ttl, yes};
pub(crate) use self::workloads::NamedWorkload;
pub(crate) use crate::document::{Diagnostic, Origin, Source};
use crate::workload::arrival::Arrival;

/// Maximum number of nodes. With more, a run would measure the machine's limits.
pub(crate) const NODES_MAX: usize = 64;
/// The most keys of a site. The next limits are those of a run that cannot be a sample.
pub(crate) const KEYS_MAX: u64 = 1_000_000_000;
pub(crate) const UNSAMPLED_KEYS_MAX: u64 = 10_000_000;
pub(crate) const UNSAMPLED_RATE_MAX: f64 = 1e6;

/// A checked scenario: every name resolves, every number is in range, every event has a node to act on.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Scenario {
    pub name: String,
    /// One sentence about what the run shows.
    pub description: String,
    /// The seed for all random choices. The same seed gives the same keys, sizes and arrival times.
    pub seed: u64,
    pub cluster: ClusterSpec,
    pub workload: Workload,
    /// The traffic beside `workload`.
    pub workloads: Vec<NamedWorkload>,
    pub load: Load,
    pub backend: Backend,
    pub search: Option<Search>,
    /// The run's phases in execution order. There is at least one.
    pub phases: Vec<Phase>,
    /// Events, each with its own trigger time.
    pub events: Vec<Event>,
    pub thresholds: Vec<Threshold>,
    /// Settings to vary between runs: a `--set` path and its values.
    pub vary: Vec<(String, Vec<String>)>,
    /// The effective scenario as TOML, with `extends` and flags applied.
    pub toml: String,
    /// Permissions that the run needs but the user has not granted.
    pub needs: Vec<Need>,
    /// The settings that have no effect, because they are obsolete or other settings overrule them.
    pub without_effect: Vec<String>,
}

/// A permission that a run needs.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Need {
    /// The command-line flag that grants this permission.
    pub flag: &'static str,
    /// The action that requires this permission.
    pub why: String,
    place: Origin,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ClusterSpec {
    pub mode: Mode,
    pub nodes: Nodes,
    /// In attach mode: running nodes that `add_node` may add to the pool, as `NAME=HOST:PORT`.
    pub spares: Vec<String>,
    pub node: NodeSpec,
    /// The routers in front of the nodes. With `None`, the load generator hashes keys itself and connects to
    /// the nodes directly.
    pub router: Option<RouterSpec>,
    /// In attach mode: the router's admin address. `admin_token` is the file with the token that admin
    /// requests need.
    pub admin: Option<String>,
    pub admin_token: Option<PathBuf>,
    #[serde(deserialize_with = "parsed")]
    pub hash: HashKind,
    /// Whether the router replicates every key to all nodes instead of sharding the keys.
    pub replicated: bool,
    /// The number of nodes that hold each key of a sharded pool.
    #[serde(deserialize_with = "count::<_, 1, 8>")]
    pub copies: u64,
    /// The nodes are dealt out to this many zones in turn: `a`, `b` and so on. Routers are in zone `a`.
    #[serde(deserialize_with = "count::<_, 1, 26>")]
    pub zones: u64,
    pub on_node_down: OnNodeDown,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Mode {
    /// Nodes and routers run as child processes on loopback, started and stopped by the run.
    #[default]
    Managed,
    /// Nodes and routers run as threads of this process.
    Embedded,
    /// An existing cluster that loadtest did not start.
    Attach,
}

/// The cluster's nodes: either a number to start (named `node1`, `node2` and so on), or in attach mode a list
/// of `NAME=HOST:PORT`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Nodes {
    Started(usize),
    Running(Vec<String>),
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct NodeSpec {
    /// Memory limit of each node (`-m`).
    pub memory: Bytes,
    #[serde(deserialize_with = "count::<_, 1, 64>")]
    pub threads: u64,
    /// Extra arguments for the node's command line.
    pub args: Vec<String>,
    /// Another memcached-compatible server program to start instead of cache-node.
    pub program: Option<PathBuf>,
}

/// The routers. Each serves all nodes, and client connections are spread across them.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum RouterSpec {
    Started(Routers),
    /// The `HOST:PORT` of a router that is already running.
    Running(String),
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Routers {
    /// 0 stands for one on each node: the nodes are members of `hearth serve`.
    #[serde(deserialize_with = "count::<_, 1, 16>")]
    pub processes: u64,
    #[serde(deserialize_with = "count::<_, 1, 64>")]
    pub threads: u64,
    pub args: Vec<String>,
    /// Whether items are copied when their key moves to another server.
    pub warm: bool,
}

/// What happens to the keys of a node that died (not removed on purpose).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OnNodeDown {
    /// The dead node's keys miss until it is back. The server list is unchanged.
    #[default]
    Miss,
    /// Keys go to the next reachable node in their failover order. The server list does not change.
    Failover,
    /// The dead node is removed from the server list until it is back.
    Eject,
    /// Keys go to an initially empty gutter node, with a short TTL.
    Gutter,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Workload {
    /// Number of distinct keys. Ignored for a trace, which has its own keys.
    #[serde(deserialize_with = "count::<_, 1, KEYS_MAX>")]
    pub keys: u64,
    pub popularity: Popularity,
    /// The distribution of key lengths, in bytes. Each key's length is drawn once. Ignored for a trace.
    pub key_size: Size,
    pub value_size: Size,
    pub mix: Mix,
    /// Keys per get.
    #[serde(deserialize_with = "count::<_, 1, 1_000>")]
    pub multiget: u64,
    /// The fraction of gets for keys that are requested only once (one-hit wonders).
    #[serde(deserialize_with = "share")]
    pub lone_get: f64,
    /// The TTL of stored items. With `None`, items never expire.
    #[serde(deserialize_with = "ttl")]
    pub ttl: Option<Ttl>,
    pub fill: Fill,
    pub on_error: OnError,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Popularity {
    Uniform {},
    /// Key popularity follows an exact Zipf distribution with exponent `alpha`.
    Zipf {
        #[serde(default = "alpha", deserialize_with = "between::<_, 0, 10>")]
        alpha: f64,
    },
    /// A Zipf distribution over write recency: the most recently written key is the most popular.
    Latest {
        #[serde(default = "alpha", deserialize_with = "between::<_, 0, 10>")]
        alpha: f64,
    },
    /// Keys are grouped into buckets of equal popularity, each with its fraction of the requests.
    Histogram {
        buckets: Vec<Bucket>,
    },
    /// The requests of a recorded trace, replayed in order.
    Trace {
        /// The trace to replay: `builtin:twitter-c52` or a file path.
        file: String,
        /// Maximum number of requests to replay from the trace.
        limit: Option<u64>,
        /// Whether to replay the trace from the beginning again when it ends.
        #[serde(default, rename = "loop")]
        repeat: bool,
        /// Replay by the trace's timestamps in an open loop, sped up by this factor.
        speed: Option<f64>,
        /// Repeat every request of the trace this many times, each with a distinct key.
        #[serde(default = "one", deserialize_with = "count::<_, 1, 10_000>")]
        amplify: u64,
    },
}

/// The fractions of requests that are gets, sets and deletes. They sum to 1.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Mix {
    #[serde(default, deserialize_with = "share")]
    pub get: f64,
    #[serde(default, deserialize_with = "share")]
    pub set: f64,
    #[serde(default, deserialize_with = "share")]
    pub delete: f64,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Ttl {
    #[serde(default)]
    pub base: Option<Time>,
    /// Alternative to `base`: several TTLs, each with its fraction of the stores, such as `60s:0.3`.
    #[serde(default)]
    pub mix: Vec<TtlShare>,
    /// Nodes randomize TTLs uniformly by ± this fraction. If unset, they use their default.
    pub jitter: Option<f64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Fill {
    /// On a miss, the client reads the backing store and stores the value in the cache.
    #[default]
    Lookaside,
    /// One client gets a lease to fill a missing key, and the others wait.
    Lease,
    /// The client does nothing after a miss, so the key stays uncached.
    None,
}

/// What a client does when its get fails with an error or times out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OnError {
    /// The client reads the backing store instead, and does not cache the value.
    #[default]
    Backend,
    /// The client fails the request without reading the backing store.
    Fail,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Load {
    pub mode: Loop,
    /// Open loop: requests per second.
    #[serde(deserialize_with = "between::<_, 1, 100_000_000>")]
    pub rate: f64,
    pub arrival: Arrival,
    /// Closed loop: outstanding requests per connection.
    #[serde(deserialize_with = "count::<_, 1, 1_024>")]
    pub pipeline: u64,
    #[serde(deserialize_with = "count::<_, 1, 10_000>")]
    pub connections: u64,
    /// The timeout for a cache request.
    pub timeout: Time,
    /// In an open loop, new requests are dropped and counted while this many are in flight.
    #[serde(deserialize_with = "count::<_, 1, 1_000_000>")]
    pub max_in_flight: u64,
    /// Number of retries for a failed backing store read.
    #[serde(deserialize_with = "count::<_, 0, 100>")]
    pub retries: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Loop {
    /// Requests are sent on a schedule, regardless of replies. Latency is measured from the scheduled start.
    #[default]
    Open,
    /// Each new request waits for an earlier reply, so the server's speed sets the rate.
    Closed,
}

/// Settings of the simulated backing store (database) that clients read after a miss.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Backend {
    /// The backing store's maximum reads per second. 0 means unlimited.
    #[serde(deserialize_with = "between::<_, 0, 10_000_000>")]
    pub capacity: f64,
    /// The time that a backing store read takes, excluding any wait in the queue.
    pub latency: Latency,
    /// Maximum number of queued reads. Further reads fail at once. 0 means unbounded.
    pub queue: u64,
    /// How long a client waits for a backing store read before it times out.
    pub timeout: Time,
    /// The fraction of backing store reads that fail at random.
    #[serde(deserialize_with = "share")]
    pub fail: f64,
}

/// Settings of a search for the highest request rate that stays within a latency limit.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Search {
    /// The maximum latency at `quantile`.
    pub limit: Time,
    #[serde(default = "p99", deserialize_with = "share")]
    pub quantile: f64,
    /// The range of rates to search, in requests per second.
    #[serde(deserialize_with = "between::<_, 1, 1_000_000>")]
    pub from: f64,
    #[serde(deserialize_with = "between::<_, 1, 1_000_000>")]
    pub to: f64,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Phase {
    pub name: String,
    pub kind: PhaseKind,
    pub length: Length,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PhaseKind {
    /// A phase that only warms the cache before the measurements begin.
    Warmup,
    /// Provides the reference hit rate for the next event.
    Baseline,
    Measure,
    /// Repeats once per rate that `[search]` tries. The phase's length applies to each rate.
    Search,
    Cooldown,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Length {
    Time(Duration),
    /// The phase ends after this many requests have been issued.
    Requests(u64),
    /// The phase ends when the hit rate is steady, or at the latest after this duration. A warm-up before the first
    /// event does not wait for that: it stores the items that the cache has in the long run.
    Steady(Duration),
    /// The phase ends when all requests of the trace have been replayed.
    TraceEnd,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Event {
    /// Index of the phase whose start `offset` counts from; `None` is the start of the run.
    pub phase: Option<usize>,
    pub offset: Offset,
    pub action: Action,
    /// The event's text from the scenario file, for display.
    pub text: String,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Offset {
    Time(Duration),
    /// The event fires once this many requests have been issued since its phase, or the run, began.
    Requests(u64),
}

/// The action that an event performs. A `node` field is a node's name, `last` (the default), `random` or
/// `hottest`.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Action {
    /// Starts `count` nodes and puts them into the pool.
    AddNode {
        #[serde(default = "one", deserialize_with = "count::<_, 1, 64>")]
        count: u64,
    },
    /// Does what `hearth remove` does. The node stops when its items are copied, but not before `drain` has passed.
    RemoveNode {
        #[serde(default)]
        node: NodeRef,
        #[serde(default)]
        drain: Time,
    },
    /// Kills a node, or with `warm` stops it gracefully so that it keeps its items. It restarts after `down`,
    /// if set. With `each`, all nodes stop in turn, with `gap` between one's restart and the next stop.
    /// With `zone`, all nodes of that zone stop together.
    StopNode {
        #[serde(default)]
        node: NodeRef,
        zone: Option<String>,
        down: Option<Time>,
        #[serde(default)]
        warm: bool,
        #[serde(default)]
        each: bool,
        #[serde(default)]
        gap: Time,
    },
    /// Restarts a stopped node at its old address, with an empty cache.
    StartNode {
        #[serde(default)]
        node: NodeRef,
    },
    /// Does what `hearth replace` does: a new node gets the name, the keys and the items of the old one.
    ReplaceNode {
        #[serde(default)]
        node: NodeRef,
    },
    /// Sends `flush_all` to one node, or to all nodes if none is given.
    Flush { node: Option<NodeRef> },
    /// Switches the pool to another hash function and keeps its servers.
    SetHash {
        #[serde(deserialize_with = "parsed")]
        hash: HashKind,
    },
    /// Replaces the pool with the same number of empty nodes, which copy missing items from the old ones.
    /// `on = false` removes the old nodes.
    WarmupRoute {
        #[serde(default = "yes")]
        on: bool,
    },
    /// Partitions a running node, or delays its replies by `delay`, for the duration `lasts`.
    Network {
        #[serde(default)]
        node: NodeRef,
        delay: Option<Time>,
        lasts: Option<Time>,
    },
    /// Expires the key with this popularity `rank` (1 is the most popular). Without `rank`, resets the TTL of
    /// all keys so that they expire together.
    Expire { rank: Option<u64> },
    /// Shifts every key's popularity rank by `rotate`. Without it, reshuffles all ranks.
    Popularity { rotate: Option<u64> },
    /// Gives all keys of a named workload, or else of `[workload]`, a prefix that they never had, as a deploy does.
    NewPrefix { workload: Option<String> },
    /// Changes the request rate to `rate`, ramping linearly for the duration `over`.
    Load {
        #[serde(deserialize_with = "between::<_, 1, 100_000_000>")]
        rate: f64,
        #[serde(default)]
        over: Time,
    },
    /// Changes the backing store's capacity, latency or failure rate. Omitted values stay unchanged.
    Backend {
        capacity: Option<f64>,
        latency: Option<Latency>,
        fail: Option<f64>,
    },
    /// Runs a user's shell command, with the pool's nodes in the variable `$NODES`.
    Exec { cmd: String },
    /// Adds a text marker to the report's charts, and changes nothing else.
    Mark { text: String },
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum NodeRef {
    Name(String),
    /// A random node, chosen reproducibly from the scenario's seed.
    Random,
    /// The node that receives the most gets.
    Hottest,
    #[default]
    Last,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Threshold {
    /// The threshold expression as the user wrote it, such as `resize.minimum >= 0.75 * steady.hit_rate`.
    pub expr: String,
    pub why: String,
    pub condition: threshold::Condition,
}

fn alpha() -> f64 {
    0.99
}

fn p99() -> f64 {
    0.99
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            mode: Mode::Managed,
            nodes: Nodes::Started(4),
            spares: Vec::new(),
            node: NodeSpec::default(),
            router: None,
            admin: None,
            admin_token: None,
            hash: HashKind::default(),
            replicated: false,
            copies: 1,
            zones: 1,
            on_node_down: OnNodeDown::Miss,
        }
    }
}

impl Default for NodeSpec {
    fn default() -> Self {
        Self {
            memory: Bytes(64 << 20),
            threads: 1,
            args: Vec::new(),
            program: None,
        }
    }
}

impl Default for Routers {
    fn default() -> Self {
        Self {
            processes: 1,
            threads: 1,
            args: Vec::new(),
            warm: true,
        }
    }
}

impl Default for Workload {
    fn default() -> Self {
        Self {
            keys: 100_000,
            popularity: Popularity::Zipf { alpha: alpha() },
            key_size: Size::fixed(16.0),
            value_size: Size::fixed(200.0),
            mix: Mix {
                get: 1.0,
                set: 0.0,
                delete: 0.0,
            },
            multiget: 1,
            lone_get: 0.0,
            ttl: None,
            fill: Fill::Lookaside,
            on_error: OnError::Backend,
        }
    }
}

impl Default for Load {
    fn default() -> Self {
        Self {
            mode: Loop::Open,
            rate: 4_000.0,
            arrival: Arrival::Poisson,
            pipeline: 1,
            connections: 32,
            // The manual advises this for clients, because a write waits for some seconds after a crash.
            timeout: Time(Duration::from_secs(5)),
            max_in_flight: 4_096,
            retries: 0,
        }
    }
}

impl Default for Backend {
    fn default() -> Self {
        Self {
            capacity: 0.0,
            latency: Latency::exponential(0.002),
            queue: 0,
            timeout: Time(Duration::from_secs(1)),
            fail: 0.0,
        }
    }
}

impl PhaseKind {
    /// The name used in scenario files.
    #[must_use]
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Warmup => "warmup",
            Self::Baseline => "baseline",
            Self::Measure => "measure",
            Self::Search => "search",
            Self::Cooldown => "cooldown",
        }
    }
}

impl Action {
    /// The name used in scenario files.
    #[must_use]
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::AddNode { .. } => "add_node",
            Self::RemoveNode { .. } => "remove_node",
            Self::StopNode { .. } => "stop_node",
            Self::StartNode { .. } => "start_node",
            Self::ReplaceNode { .. } => "replace_node",
            Self::Flush { .. } => "flush",
            Self::SetHash { .. } => "set_hash",
            Self::WarmupRoute { .. } => "warmup_route",
            Self::Network { .. } => "network",
            Self::Expire { .. } => "expire",
            Self::Popularity { .. } => "popularity",
            Self::NewPrefix { .. } => "new_prefix",
            Self::Load { .. } => "load",
            Self::Backend { .. } => "backend",
            Self::Exec { .. } => "exec",
            Self::Mark { .. } => "mark",
        }
    }

    /// Whether the action affects the cluster, rather than only the generated load.
    #[must_use]
    pub(crate) fn touches_cluster(&self) -> bool {
        !matches!(
            self,
            Self::Load { .. }
                | Self::Backend { .. }
                | Self::Popularity { .. }
                | Self::NewPrefix { .. }
                | Self::Mark { .. }
        )
    }

    /// Returns the node that this action targets, if it targets a single node.
    #[must_use]
    pub(crate) const fn node(&self) -> Option<&NodeRef> {
        match self {
            Self::RemoveNode { node, .. }
            | Self::StopNode { node, .. }
            | Self::StartNode { node }
            | Self::ReplaceNode { node }
            | Self::Network { node, .. }
            | Self::Flush { node: Some(node) } => Some(node),
            _ => None,
        }
    }
}

/// Returns the `NAME` part of `NAME=HOST:PORT`, or the whole text if it has no name.
#[must_use]
pub(crate) fn name_of(text: &str) -> &str {
    text.split_once('=').map_or(text, |(name, _)| name)
}

/// The name of the zone with this number, counted from 0.
#[must_use]
pub(crate) fn zone_name(number: usize) -> &'static str {
    &"abcdefghijklmnopqrstuvwxyz"[number..=number]
}

impl ClusterSpec {
    /// Whether several nodes hold each key.
    #[must_use]
    pub(crate) fn has_copies(&self) -> bool {
        self.replicated || self.copies > 1
    }

    /// Whether each node is a machine that runs `hearth serve`, and has clients of its own.
    pub(crate) fn has_members(&self) -> bool {
        matches!(
            self.router,
            Some(RouterSpec::Started(Routers { processes: 0, .. }))
        )
    }

    /// Whether a running router stands for its servers, because the scenario does not name them.
    pub(crate) fn has_only_router(&self) -> bool {
        matches!((&self.nodes, &self.router), (Nodes::Running(nodes), Some(RouterSpec::Running(router))) if nodes == std::slice::from_ref(router))
    }

    /// The names of the zones.
    pub(crate) fn zone_names(&self) -> impl Iterator<Item = &'static str> {
        (0..usize::try_from(self.zones).unwrap_or(1)).map(zone_name)
    }

    /// Returns whether a dead node's keys are redirected (by failover or to a gutter) without changing the
    /// server list.
    #[must_use]
    pub(crate) fn fails_over(&self) -> bool {
        matches!(self.on_node_down, OnNodeDown::Failover | OnNodeDown::Gutter)
    }
}

impl Scenario {
    /// The key prefix that prevents collisions with real data. Used when the run writes to an attached
    /// cluster.
    #[must_use]
    pub(crate) fn own_prefix(&self) -> Option<&'static str> {
        let workload = &self.workload;
        // The trace has not been read yet, so assume that it writes.
        let writes = workload.fill != Fill::None
            || !self.workloads.is_empty()
            || workload.mix.get < 1.0
            || matches!(workload.popularity, Popularity::Trace { .. });
        (self.cluster.mode == Mode::Attach && writes).then_some("loadtest:")
    }

    /// Estimates the run's duration, excluding cluster startup and shutdown. Returns `None` if the duration
    /// depends on the cluster's speed or a trace's length.
    #[must_use]
    pub(crate) fn planned_time(&self) -> Option<Duration> {
        let rate = (self.load.mode == Loop::Open).then_some(self.load.rate);
        (0..self.phases.len()).try_fold(Duration::ZERO, |sum, number| {
            Some(
                sum + match self.length_of(number) {
                    Length::Time(length) | Length::Steady(length) => length,
                    Length::Requests(count) => Duration::from_secs_f64(count as f64 / rate?),
                    Length::TraceEnd => return None,
                },
            )
        })
    }
}

#[cfg(test)]
mod manual;
#[cfg(test)]
mod tests;
