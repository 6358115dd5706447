//! A set of keys that a router describes to a `cache-node`, so that the node can find them itself.
//!
//! ```
//! use placement::selection::Selection;
//!
//! let selector = Selection::beginning_with(b"shop:").selector()?;
//! assert!(selector.has(b"shop:1") && !selector.has(b"cart:1"));
//! # Ok::<(), placement::selection::Invalid>(())
//! ```

mod cost;

use serde::{Deserialize, Serialize};

use crate::hash::hashing::{Buckets, Hashing};
use crate::hash::kind::HashKind;
use crate::hash::owners::Owners;
use crate::hash::placement::Placement;
use crate::hash::topology::Topology;
use crate::server::{Server, Weight};

pub use cost::Cost;

/// The most places in the list of one ring. It bounds the memory that a selection can ask for.
const SLOTS_MAX: usize = 1 << 16;

/// The description of a set of keys.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Selection {
    /// The keys that are in each of the sets. Without a set, these are all keys.
    All(Vec<Self>),
    /// The keys that are in one of the sets.
    Any(Vec<Self>),
    /// The keys that are not in the set.
    Not(Box<Self>),
    /// The keys that [match](matches()) these parts.
    Matching(Vec<Vec<u8>>),
    /// The keys that the ring places on one of the servers with these indexes.
    Held(Box<Ring>, Vec<usize>),
    /// The keys that one of `by` holds in `after`, and did not hold in `before`.
    Gained {
        /// The ring before the change.
        before: Box<Ring>,
        /// The ring after the change.
        after: Box<Ring>,
        /// For each server its index in `after`, and its index in `before` if it has one.
        by: Vec<(usize, Option<usize>)>,
    },
}

/// All that decides which servers hold a key.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ring {
    hash: HashKind,
    /// Each server's name, and the bits of its weight. A decimal number might arrive rounded.
    servers: Vec<(String, u64)>,
    hashing: Hashing,
    copies: usize,
    zones: Vec<Option<String>>,
}

impl Ring {
    /// `zones` has the zone of each server, or is empty.
    #[must_use]
    pub fn new(topology: &Topology, hashing: Hashing, replicas: usize, zones: Vec<Option<String>>) -> Self {
        let server = |server: &Server| (server.name.clone(), server.weight.get().to_bits());
        Self {
            hash: topology.hash,
            servers: topology.servers.iter().map(server).collect(),
            hashing,
            copies: replicas,
            zones,
        }
    }
}

/// Why a selection cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(String);

fn invalid(why: impl ToString) -> Invalid {
    Invalid(why.to_string())
}

/// Says which keys are in a [`Selection`].
pub struct Selector(Box<Test>);

type Test = dyn Fn(&[u8]) -> bool + Send + Sync;

impl std::fmt::Debug for Selector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Selector")
    }
}

impl Selector {
    /// Whether `key` is selected.
    #[must_use]
    pub fn has(&self, key: &[u8]) -> bool {
        (self.0)(key)
    }
}

impl Selection {
    /// The keys with this prefix.
    #[must_use]
    pub fn beginning_with(prefix: &[u8]) -> Self {
        Self::Matching(vec![prefix.to_vec(), Vec::new()])
    }

    /// The keys that are in this set, and not in `other`.
    #[must_use]
    pub fn without(self, other: Self) -> Self {
        Self::All(vec![self, Self::Not(Box::new(other))])
    }

    /// Builds the tables of the rings.
    ///
    /// # Errors
    /// If a ring is not valid.
    pub fn selector(self) -> Result<Selector, Invalid> {
        let each = |sets: Vec<Self>| {
            sets.into_iter()
                .map(Self::selector)
                .collect::<Result<Vec<_>, _>>()
        };
        Ok(Selector(match self {
            Self::All(sets) => {
                let sets = each(sets)?;
                Box::new(move |key| sets.iter().all(|set| set.has(key)))
            }
            Self::Any(sets) => {
                let sets = each(sets)?;
                Box::new(move |key| sets.iter().any(|set| set.has(key)))
            }
            Self::Not(set) => {
                let set = set.selector()?;
                Box::new(move |key| !set.has(key))
            }
            Self::Matching(parts) => Box::new(move |key| matches(&parts, key)),
            Self::Held(ring, mut by) => {
                let ring = Holders::of(*ring)?;
                by.sort_unstable();
                Box::new(move |key| ring.any(key, |place| by.binary_search(&place).is_ok()))
            }
            Self::Gained {
                before,
                after,
                mut by,
            } => {
                let before = Holders::of(*before)?;
                let after = Holders::of(*after)?;
                by.sort_unstable();
                Box::new(move |key| {
                    let had =
                        |old: Option<usize>| old.is_some_and(|old| before.any(key, |place| place == old));
                    let found = |place| by.binary_search_by_key(&place, |(new, _)| *new);
                    after.any(key, |place| found(place).is_ok_and(|at| !had(by[at].1)))
                })
            }
        }))
    }
}

/// Whether `key` consists of these parts, with any bytes between them. The first part is a prefix and the last a
/// suffix. Either may be empty. A single part must equal the key.
#[must_use]
pub fn matches(parts: &[Vec<u8>], key: &[u8]) -> bool {
    let (prefix, middle, suffix) = match parts {
        [] => return false,
        [whole] => return key == whole,
        [prefix, middle @ .., suffix] => (prefix.as_slice(), middle, suffix.as_slice()),
    };
    let between = key
        .strip_prefix(prefix)
        .and_then(|rest| rest.strip_suffix(suffix));
    let rest = middle.iter().fold(between, |rest, part| {
        let rest = rest?;
        Some(&rest[memchr::memmem::find(rest, part)? + part.len()..])
    });
    rest.is_some()
}

struct Holders {
    hashing: Hashing,
    placement: Placement,
    /// `None` if each key has one copy.
    owners: Option<Owners>,
}

impl Holders {
    fn of(ring: Ring) -> Result<Self, Invalid> {
        let Ring {
            hashing,
            copies: replicas,
            ..
        } = ring;
        if !(1..=SLOTS_MAX).contains(&hashing.slots.saturating_mul(ring.servers.len())) {
            return Err(invalid(format!("a ring must have 1 to {SLOTS_MAX} places")));
        }
        if !hashing.buckets.as_ref().is_none_or(Buckets::are_valid) {
            return Err(invalid("a ring has a wrong number of buckets"));
        }
        let server = |(name, bits): (String, u64)| {
            Ok(Server::weighted(
                name,
                Weight::new(f64::from_bits(bits)).map_err(invalid)?,
            ))
        };
        let servers = ring
            .servers
            .into_iter()
            .map(server)
            .collect::<Result<Vec<_>, Invalid>>()?;
        let zones = Vec::from_iter(ring.zones.iter().map(Option::as_deref));
        Ok(Self {
            owners: (replicas > 1).then(|| Owners::new(&servers, &zones, replicas.min(servers.len()))),
            placement: hashing
                .placement(&Topology::new(ring.hash, servers))
                .map_err(invalid)?,
            hashing,
        })
    }

    /// Whether `is_it` accepts the index of a server that holds `key`.
    fn any(&self, key: &[u8], is_it: impl Fn(usize) -> bool) -> bool {
        let first = self.hashing.owner(&self.placement, key);
        match &self.owners {
            None => is_it(first),
            Some(owners) => owners
                .of(self.hashing.part(key), Some(first))
                .into_iter()
                .any(is_it),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{HashKind, Hashing, Ring, Selection, Server, Topology};

    #[test]
    fn a_ring_that_no_router_would_send_is_refused() {
        let topology = Topology::new(HashKind::Rendezvous, ["a", "b"].map(Server::new));
        let held = Selection::Held(
            Box::new(Ring::new(&topology, Hashing::default(), 1, Vec::new())),
            vec![0],
        );
        let json = serde_json::to_string(&held).unwrap();
        assert!(held.selector().is_ok());
        for (right, wrong) in [
            (r#""slots":1"#, r#""slots":0"#),
            (r#""slots":1"#, r#""slots":18446744073709551615"#),
            (
                r#""buckets":null"#,
                r#""buckets":{"total":0,"by_prefix":[],"keyspace":""}"#,
            ),
            (&1.0_f64.to_bits().to_string(), &f64::NAN.to_bits().to_string()),
        ] {
            let selection: Selection = serde_json::from_str(&json.replace(right, wrong)).unwrap();
            assert!(selection.selector().is_err(), "{wrong}");
        }
    }
}
