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
    /// The [`Row::unknown`] of each.
    pub unknown_by_memory: Vec<Option<Unknown>>,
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
        let neighbours = [(place, factor < more.0), (place + 1, factor > less.0)];
        let mut used = neighbours.into_iter().filter(|(_, is_used)| *is_used);
        let unknown = used.find_map(|(place, _)| *self.unknown_by_memory.get(place)?);
        if unknown.is_some() {
            let range = ranges.map(|ranges| [ranges[0][0], ranges[1][1]]);
            return Some(Row {
                change: Change::Other,
                hit_rate: range.map_or(less.1, |[low, _]| low),
                range,
                unknown,
            });
        }
        Some(Row {
            change: Change::Other,
            hit_rate: between(less.1, more.1),
            range: ranges.map(|ranges| [0, 1].map(|end| between(ranges[0][end], ranges[1][end]))),
            unknown,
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
    /// Why there is no forecast for this layout. `range` then has only the limits that hold for any traffic, and
    /// `hit_rate` is the lower one.
    pub unknown: Option<Unknown>,
}

/// Why the sampled requests give no forecast for a layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unknown {
    Loop,
    Scan,
    Unsettled,
    #[serde(other)]
    ShortSample,
}

impl Unknown {
    /// A few words in place of the figures.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Loop => "a loop does not fit",
            Self::Scan => "a scan, or new keys",
            Self::Unsettled => "the results have not settled",
            Self::ShortSample => "the sample is too short",
        }
    }

    /// The cause and what to do, in whole sentences.
    #[must_use]
    pub const fn explanation(self) -> &'static str {
        match self {
            Self::Loop => {
                "Clients read the same keys round and round. Where these do not fit, the hit rate depends on which of them \
                 the servers happen to hold. Plan with a layout that has a figure."
            }
            Self::Scan => {
                "Many reads miss keys that the sample has not seen before, as in a scan. More memory helps only if clients \
                 read them again. Ask again after the scan, or after its next round."
            }
            Self::Unsettled => {
                "The parts of the sample give different results, because the traffic has changed or the simulated servers \
                 are still filling. Ask again after a longer time of steady traffic."
            }
            Self::ShortSample => {
                "The sample is short compared with the time that the servers keep an item. Ask again later: it grows for \
                 up to an hour."
            }
        }
    }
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
