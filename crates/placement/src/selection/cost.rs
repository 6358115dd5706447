//! Estimates what a selection would cost a node, before anything is built for it. A few bytes can describe a ring of
//! millions of points.

use super::{Ring, Selection};
use crate::hash::clients::Client;
use crate::hash::kind::HashKind;
use crate::hash::placement;
use crate::hash::topology::Topology;
use crate::server::{Server, Weight};

/// The memory of one point of a ring, and what it takes in addition while the ring is built.
const POINT_BYTES: u64 = 16;
const POINT_BUILD_BYTES: u64 = 40;
/// The memory of one place in a list of servers, apart from its name.
const PLACE_BYTES: u64 = 128;
/// The steps to hash a key or 64 bytes of a name with the slowest hash, and to look for a part in a key.
const HASH_STEPS: u64 = 64;
const SEARCH_STEPS: u64 = 32;
/// The steps to enter one set of a selection.
const SET_STEPS: u64 = 4;
/// `WeightedCh3` hashes a key up to this many times.
const WEIGHTED_TRIES: u64 = 32;

/// Upper estimates. A step takes a few nanoseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cost {
    /// The memory of the tables of the rings.
    pub table_bytes: u64,
    /// The memory that is needed in addition while they are built.
    pub build_bytes: u64,
    /// The time to build them.
    pub build_steps: u64,
    /// The time to test one key.
    pub key_steps: u64,
}

impl Cost {
    /// The cost of [`Selection::selector`], and of its result.
    #[must_use]
    pub fn of(selection: &Selection) -> Self {
        let own = match selection {
            Selection::All(sets) | Selection::Any(sets) => {
                sets.iter().map(Self::of).fold(Self::default(), Self::and)
            }
            Selection::Not(set) => Self::of(set),
            Selection::Matching(parts) => Self::for_key(parts.len().saturating_sub(2) as u64 * SEARCH_STEPS),
            Selection::Held(ring, _by) => Self::of_ring(ring),
            Selection::Gained { before, after, .. } => {
                // The ring before the change is asked for each copy.
                let mut before = Self::of_ring(before);
                before.key_steps = before.key_steps.saturating_mul(replicas(after));
                before.and(Self::of_ring(after))
            }
        };
        own.and(Self::for_key(SET_STEPS))
    }

    fn for_key(key_steps: u64) -> Self {
        Self {
            key_steps,
            ..Self::default()
        }
    }

    fn and(self, other: Self) -> Self {
        Self {
            table_bytes: self.table_bytes.saturating_add(other.table_bytes),
            build_bytes: self.build_bytes.max(other.build_bytes),
            build_steps: self.build_steps.saturating_add(other.build_steps),
            key_steps: self.key_steps.saturating_add(other.key_steps),
        }
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "floats saturate"
    )]
    fn of_ring(ring: &Ring) -> Self {
        let Ring { hash, hashing, .. } = ring;
        let unnamed = |(_name, bits): &(String, u64)| {
            Server::weighted(
                String::new(),
                Weight::new(f64::from_bits(*bits)).unwrap_or_default(),
            )
        };
        let topology = Topology::new(*hash, ring.servers.iter().map(unnamed));
        // The products can exceed every integer.
        let [servers, slots, salt] =
            [ring.servers.len(), hashing.slots, hashing.salt.len()].map(|count| count as f64);
        let name = ring
            .servers
            .iter()
            .map(|(name, _bits)| name.len())
            .max()
            .unwrap_or(0) as f64;
        let places = servers * slots;
        let points = placement::size(&topology).0 as f64 * slots;
        let hashed = |bytes: f64| HASH_STEPS as f64 * (1.0 + bytes / 64.0);
        let (owner_steps, pairs) = match hash {
            HashKind::Rendezvous | HashKind::McrouterRendezvous | HashKind::McrouterWeightedRendezvous => {
                (hashed(salt) + 2.0 * places, 0.0)
            }
            HashKind::Client(Client::Pymemcache) => (places * hashed(salt) / 4.0, places * places),
            HashKind::WeightedCh3 => (WEIGHTED_TRIES as f64 * hashed(salt), 0.0),
            _by_table => (hashed(salt), 0.0),
        };
        let (copy_steps, zone_pairs) = match replicas(ring) as f64 {
            ..=1.0 => (0.0, 0.0),
            replicas => (servers * replicas * replicas, servers * servers),
        };
        let prefixes = hashing
            .buckets
            .as_ref()
            .map_or(0, |buckets| buckets.prefixes() + 1) as f64;
        let place_bytes = places * (PLACE_BYTES as f64 + name);
        Self {
            table_bytes: (points * POINT_BYTES as f64 + place_bytes) as u64,
            build_bytes: (points * POINT_BUILD_BYTES as f64 + 2.0 * place_bytes) as u64,
            build_steps: (points * hashed(name) + (pairs + zone_pairs) * (1.0 + name / 16.0)) as u64,
            key_steps: (owner_steps + copy_steps + prefixes * SEARCH_STEPS as f64) as u64,
        }
    }
}

fn replicas(ring: &Ring) -> u64 {
    ring.copies.min(ring.servers.len()).max(1) as u64
}
