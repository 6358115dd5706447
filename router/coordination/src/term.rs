//! The terms of a coordinator whose role moves between routers.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::store::Snapshot;

/// The key of the record with the store's *line*, after the cluster's prefix.
///
/// A line is an unbroken history of records, and is named by the term in which it began. A hand-over or an election continues it.
/// A takeover begins a new one, because the former coordinator may have written more than any other router has read.
/// Epochs and revisions can only be compared within one line.
pub const LINE: &str = "coordinator/line";

/// The founding of a cluster. The older one ranks higher, so that an empty disk never overrules a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub unix_ms: u64,
    /// A random id.
    pub id: String,
}

impl Ord for Origin {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.unix_ms, &other.id).cmp(&(self.unix_ms, &self.id))
    }
}

impl PartialOrd for Origin {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The fields are compared in their order, and routers follow the highest term that they know.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Term {
    pub origin: Origin,
    /// A promotion raises it, and so does an election among members.
    pub number: u64,
    /// The id of the router that was promoted. It decides between two promotions that did not know of each other.
    pub promoted: String,
    /// How often the coordinator has returned with another disk or address. That never beats a promotion.
    pub resumed: u64,
}

/// The line of the records in `found`. `None` in a store whose coordinator does not move.
pub fn line_of(prefix: &str, found: &Snapshot) -> Option<Term> {
    let mut records = found.records.iter();
    let record = records.find(|record| record.key.strip_prefix(prefix) == Some(LINE))?;
    serde_json::from_str(&record.value).ok()
}
