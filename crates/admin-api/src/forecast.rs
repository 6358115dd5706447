//! What a pool's clients get now, and what they would get from other layouts.

use serde::{Deserialize, Serialize};

/// `GET /cluster/forecast`
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Forecast {
    pub pools: Vec<Pool>,
}

/// The figures of one pool. Reads are those of the clients of all routers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pool {
    pub name: String,
    /// Each as `NAME=HOST:PORT`.
    pub servers: Vec<String>,
    pub copies: usize,
    /// Why the pool has no figures, as a fragment that names the cause.
    pub missing: Option<String>,
    /// The memory limit of the smallest server.
    pub memory_bytes: u64,
    /// The size of all items, with their replicas.
    pub item_bytes: u64,
    /// The keys that have an item on any server.
    pub items: f64,
    pub reads_per_second: f64,
    pub hit_rate: f64,
    /// The number of reads on which these two rest.
    pub counted_reads: Option<f64>,
    /// The evictions of all servers, divided by the replication factor.
    pub evictions_per_second: f64,
    /// The share of the reads that go to the busiest server first.
    pub busiest: f64,
    /// How long the youngest server has run. A member's sample of requests is no older.
    pub uptime_seconds: Option<u64>,
    /// Empty if the sampled requests give no estimate. `no_rows` then says why.
    pub rows: Vec<Row>,
    pub no_rows: Option<String>,
    /// Pairs of a multiple of the memory and its hit rate, in ascending order.
    pub by_memory: Vec<(f64, f64)>,
    /// The range of each of these hit rates.
    pub ranges_by_memory: Vec<[f64; 2]>,
}

impl Pool {
    /// The row for a multiple of the memory, between its neighbours in `by_memory`. `None` beyond those.
    #[must_use]
    pub fn with_memory(&self, factor: f64) -> Option<Row> {
        let mut pairs = self.by_memory.windows(2);
        let place = pairs.position(|pair| (pair[0].0..=pair[1].0).contains(&factor))?;
        let less = self.by_memory[place];
        let more = self.by_memory[place + 1];
        let between = |low: f64, high: f64| low + (high - low) * (factor - less.0) / (more.0 - less.0);
        let ranges = self.ranges_by_memory.get(place..=place + 1);
        Some(Row {
            change: Change::Other,
            hit_rate: between(less.1, more.1),
            range: ranges.map(|ranges| [0, 1].map(|end| between(ranges[0][end], ranges[1][end]))),
        })
    }
}

/// The hit rate after a change, once the cache has settled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Row {
    pub change: Change,
    pub hit_rate: f64,
    /// The lowest and the highest hit rate that the evidence allows.
    pub range: Option<[f64; 2]>,
}

/// How a layout differs from the present one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    Now,
    /// The first minutes without one machine.
    MachineDown,
    MachineFewer,
    MachineMore,
    HalfTheMemory,
    TwiceTheMemory,
    ReplicaFewer,
    ReplicaMore,
    #[default]
    #[serde(other)]
    Other,
}

/// The machines of a pool, the multiple of their present memory, and the replication factor.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Layout {
    pub machines: usize,
    pub memory: f64,
    pub replicas: usize,
}

impl Change {
    /// The rows of a forecast, in their order.
    pub const ALL: [Self; 8] = [
        Self::Now,
        Self::MachineDown,
        Self::MachineFewer,
        Self::MachineMore,
        Self::HalfTheMemory,
        Self::TwiceTheMemory,
        Self::ReplicaFewer,
        Self::ReplicaMore,
    ];

    /// The layout that this change gives a pool of `machines` and `replicas`. `None` if there is no such layout.
    #[must_use]
    pub fn layout(self, machines: usize, replicas: usize) -> Option<Layout> {
        let fewer = machines.checked_sub(1)?;
        let (machines, memory, replicas) = match self {
            Self::Now | Self::MachineDown => (machines, 1.0, replicas),
            Self::MachineFewer => (fewer, 1.0, replicas.min(fewer)),
            Self::MachineMore => (machines + 1, 1.0, replicas),
            Self::HalfTheMemory => (machines, 0.5, replicas),
            Self::TwiceTheMemory => (machines, 2.0, replicas),
            Self::ReplicaFewer => (machines, 1.0, replicas.checked_sub(1)?),
            Self::ReplicaMore => (machines, 1.0, replicas + 1),
            Self::Other => return None,
        };
        (1..=machines).contains(&replicas).then_some(Layout {
            machines,
            memory,
            replicas,
        })
    }
}
