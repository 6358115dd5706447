//! The traffic properties that a forecast needs, extracted from a recording.

use super::gaps::Gaps;
use crate::workload::seed::mix;
use crate::workload::trace::{Op, Trace};

/// A statistical summary of the requests that a fleet receives.
#[derive(Debug, Clone)]
pub struct Traffic {
    pub(super) gaps: Gaps,
    /// Fraction of the requests that are sets. `deletes` is the fraction of deletes, and the rest are gets.
    pub sets: f64,
    pub deletes: f64,
    /// Requests per second to the whole fleet.
    pub rate: f64,
    /// The size and TTL (in seconds) of each recorded key. Simulated keys draw theirs from this list.
    items: Vec<(u32, Option<u32>)>,
}

impl Traffic {
    /// Summarizes a trace, or returns `None` if it is too short. `kept` is the fraction of keys recorded.
    /// `deletes` is the share of logged gets that were deletes, which old servers log alike.
    #[must_use]
    pub fn of(trace: &Trace, deletes: f64, kept: f64) -> Option<Self> {
        let rows = &trace.rows;
        let touched: Vec<u32> = rows.iter().map(|row| row.key).collect();
        let sets = rows.iter().filter(|row| row.op == Op::Set).count() as f64 / rows.len() as f64;
        let seconds = f64::from(rows.last()?.at_ms.saturating_sub(rows.first()?.at_ms).max(1)) / 1e3;
        Some(Self {
            gaps: Gaps::of(&touched)?,
            sets,
            deletes: deletes * (1.0 - sets),
            rate: rows.len() as f64 / seconds / kept,
            items: items(trace),
        })
    }

    /// Returns the size and TTL of a simulated key.
    pub(super) fn item(&self, key: u32) -> (u32, Option<u32>) {
        #[expect(clippy::cast_possible_truncation, reason = "below the length")]
        let drawn = (mix(u64::from(key)) % self.items.len() as u64) as usize;
        self.items[drawn]
    }
}

/// The size and TTL of every key. A key that was never stored during the recording borrows another key's TTL
/// that exceeds its own observed lifetime.
fn items(trace: &Trace) -> Vec<(u32, Option<u32>)> {
    #[derive(Clone, Copy)]
    struct Seen {
        size: u32,
        ttl: Option<u32>,
        /// The last time, in milliseconds into the recording, at which the key was seen before any set of it.
        /// It is a lower bound for the key's TTL.
        lived: u32,
    }
    let mut keys = vec![None; trace.keys.len() as usize];
    for row in &trace.rows {
        let seen = keys[row.key as usize].get_or_insert(Seen {
            size: row.value_len,
            ttl: None,
            lived: 0,
        });
        match row.ttl_seconds {
            Some(ttl) => seen.ttl = Some(ttl),
            None if seen.ttl.is_none() => seen.lived = row.at_ms,
            None => {}
        }
        seen.size = row.value_len;
    }
    let keys: Vec<Seen> = keys.into_iter().flatten().collect();
    // A TTL of 0 means no expiry, so treat it as the longest TTL.
    let forever = |ttl: u32| if ttl == 0 { u32::MAX } else { ttl };
    let mut known: Vec<u32> = keys.iter().filter_map(|seen| seen.ttl).map(forever).collect();
    known.sort_unstable();
    let ttl = |number: usize, seen: &Seen| {
        let ttl = seen.ttl.map(forever).or_else(|| {
            let longer = &known[known.partition_point(|ttl| *ttl <= seen.lived / 1000)..];
            longer
                .get(number.wrapping_mul(7_919) % longer.len().max(1))
                .copied()
        });
        ttl.filter(|ttl| *ttl < u32::MAX)
    };
    let name_len = 16;
    (0..)
        .zip(&keys)
        .map(|(number, seen)| (seen.size + name_len, ttl(number, seen)))
        .collect()
}
