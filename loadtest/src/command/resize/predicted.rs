//! What `resize` takes from the forecast of a running cluster, in place of the limits that its numbers give.

use admin_api::forecast::{Change, Pool, Row};

/// Fewer reads say too little about the hit rate and the load for a verdict.
const READS_MIN: f64 = 200.0;

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Predicted {
    /// The share of the hits that go with one server of a pool with replicas, at the bad end of the forecast's range.
    pub(super) lost_with_server: Option<f64>,
    /// The hit rate once the resized cluster has settled.
    pub(super) lasting: Option<Row>,
}

impl Predicted {
    /// For a resize to `to` servers.
    pub(super) fn of(pool: &Pool, to: u64) -> Self {
        let is_known = |row: &Row| row.unknown.is_none();
        let row = |change| {
            pool.rows
                .iter()
                .copied()
                .filter(is_known)
                .find(|row| row.change == change)
        };
        let from = pool.servers.len() as u64;
        let worst = row(Change::MachineDown)
            .and_then(|row| row.range)
            .map(|[low, _]| low);
        let lasting = match to {
            _ if to == from => None,
            _ if to == from + 1 => row(Change::MachineMore),
            _ if to + 1 == from => row(Change::MachineFewer),
            _ => pool.with_memory(to as f64 / from as f64).filter(is_known),
        };
        Self {
            lost_with_server: match worst {
                Some(worst) if pool.copies > 1 && pool.hit_rate > 0.0 => {
                    Some((1.0 - worst / pool.hit_rate).max(0.0))
                }
                _ => None,
            },
            lasting,
        }
    }
}

/// The reads that the cluster has counted, if they are too few for a verdict.
pub(super) fn too_few_reads(pool: &Pool) -> Option<f64> {
    pool.counted_reads.filter(|reads| *reads < READS_MIN)
}
