//! Sums the counters of a pool's connections. The sums keep what a server has counted before it left the pool.

use std::collections::BTreeMap;
use std::sync::Arc;

use service::histogram::Totals;

use super::ServerCounters;
use super::keys::Keys;
use crate::wire::reply::Kind;
use crate::wire::request::LatencyClass;

/// Where a server is, seen from the router.
#[derive(Debug, Clone, Copy)]
pub enum Zone {
    Same,
    Other,
    Unknown,
}

/// A connection to a server of a pool.
pub type PoolConnection = (Arc<ServerCounters>, Zone);

#[derive(Debug, Default, Clone)]
pub struct PoolSums {
    pub requests: u64,
    pub keys: Keys,
    pub errors: u64,
    pub replies: [u64; Kind::ALL.len()],
    pub latency: [Totals; LatencyClass::ALL.len()],
    pub same_zone_bytes: u64,
    pub cross_zone_bytes: u64,
}

impl PoolSums {
    pub(crate) fn with<'m>(mut self, connections: impl IntoIterator<Item = &'m PoolConnection>) -> Self {
        connections
            .into_iter()
            .for_each(|connection| self.add(connection));
        self
    }

    fn add(&mut self, (counters, zone): &PoolConnection) {
        self.requests += counters.requests.get();
        self.keys = self.keys + counters.by_key();
        self.errors += counters.errors.total();
        for kind in Kind::ALL {
            self.replies[kind.index()] += counters.replies.get(kind);
        }
        for class in LatencyClass::ALL {
            (counters.latency.get(class)).add_to(&mut self.latency[class.index()]);
        }
        let bytes = counters.bytes_read.get() + counters.bytes_written.get();
        match zone {
            Zone::Same => self.same_zone_bytes += bytes,
            Zone::Other => self.cross_zone_bytes += bytes,
            Zone::Unknown => {}
        }
    }
}

/// For each pool, its connections at the last reading, and the sums of those that had left by then.
#[derive(Debug, Default)]
pub struct Pools(BTreeMap<String, (Vec<PoolConnection>, PoolSums)>);

impl Pools {
    /// Returns the sums of these pools, and forgets all others.
    pub fn read<'p>(&mut self, pools: Vec<(&'p str, Vec<PoolConnection>)>) -> Vec<(&'p str, PoolSums)> {
        let mut known = std::mem::take(&mut self.0);
        let read = |(name, connections): (&'p str, Vec<PoolConnection>)| {
            let (before, former) = known.remove(name).unwrap_or_default();
            let present =
                ahash::AHashSet::from_iter(connections.iter().map(|(counters, _)| Arc::as_ptr(counters)));
            let has_left = |(counters, _): &&PoolConnection| !present.contains(&Arc::as_ptr(counters));
            let former = former.with(before.iter().filter(has_left));
            let sums = former.clone().with(&connections);
            self.0.insert(name.to_owned(), (connections, former));
            (name, sums)
        };
        pools.into_iter().map(read).collect()
    }
}
