//! A hash ring. A key belongs to the first point at or after its hash, wrapping around after the last point.

use xxhash_rust::xxh3::xxh3_64;

use super::rendezvous::mix;
use crate::server::Server;

/// A position on a hash ring: `u32` for the ketama variants, `u64` for Hearth's `ring` scheme.
pub(super) trait Position: Copy + Ord {
    /// Returns the highest `bits` bits (1 to 31) of the ring position.
    fn top(self, bits: u32) -> usize;
}

impl Position for u32 {
    fn top(self, bits: u32) -> usize {
        (self >> (Self::BITS - bits)) as usize
    }
}

impl Position for u64 {
    #[expect(clippy::cast_possible_truncation, reason = "at most 31 bits are left")]
    fn top(self, bits: u32) -> usize {
        (self >> (Self::BITS - bits)) as usize
    }
}

/// The sorted points of a hash ring, and the server that owns each point.
#[derive(Debug, Clone)]
pub(super) struct HashRing<P> {
    points: Box<[P]>,
    owners: Box<[u32]>,
    /// How many of a ring position's highest bits select its entry in the lookup index `sectors`.
    sector_bits: u32,
    /// An index that splits the ring into equal sectors, about one per point. Each entry is the sector's
    /// first index in `points`. The last entry is the number of points.
    sectors: Box<[u32]>,
}

impl<P: Position> HashRing<P> {
    /// Builds a ring from 1 to 2^31 points given as (position, server). If two points have the same position,
    /// the first one wins, as with a stable sort in the original implementations.
    pub(super) fn new(mut points: Vec<(P, u32)>) -> Self {
        points.sort_by_key(|&(position, _)| position);
        points.dedup_by_key(|&mut (position, _)| position);
        let sector_bits = points.len().ilog2().clamp(1, 24);
        let mut sectors = vec![0; (1 << sector_bits) + 1];
        for (position, _) in &points {
            sectors[position.top(sector_bits) + 1] += 1;
        }
        let mut begin = 0;
        for sector in &mut sectors {
            begin += *sector;
            *sector = begin;
        }
        Self {
            points: points.iter().map(|&(position, _)| position).collect(),
            owners: points.iter().map(|&(_, owner)| owner).collect(),
            sector_bits,
            sectors: sectors.into(),
        }
    }

    pub(super) fn owner(&self, hash: P) -> usize {
        let sector = hash.top(self.sector_bits);
        let begin = self.sectors[sector] as usize;
        let end = self.sectors[sector + 1] as usize;
        let at = begin
            + self.points[begin..end]
                .iter()
                .take_while(|&&point| point < hash)
                .count();
        // Wrap around after the last point.
        let at = if at == self.points.len() { 0 } else { at };
        self.owners[at] as usize
    }
}

impl HashRing<u32> {
    /// The exact share of the circle each of `servers` servers owns.
    pub(super) fn shares(&self, servers: usize) -> Vec<f64> {
        const CIRCLE: f64 = (1_u64 << 32) as f64;
        self.arcs(servers, |from, to| f64::from(to.wrapping_sub(from)) / CIRCLE)
    }
}

impl HashRing<u64> {
    /// The share of the circle each of `servers` servers owns.
    #[expect(clippy::cast_precision_loss, reason = "53 bits of an arc are plenty")]
    pub(super) fn shares(&self, servers: usize) -> Vec<f64> {
        const CIRCLE: f64 = 18_446_744_073_709_551_616.0;
        self.arcs(servers, |from, to| to.wrapping_sub(from) as f64 / CIRCLE)
    }
}

impl<P: Copy> HashRing<P> {
    fn arcs(&self, servers: usize, arc: impl Fn(P, P) -> f64) -> Vec<f64> {
        let mut shares = vec![0.0; servers];
        if let [_] = *self.points {
            shares[self.owners[0] as usize] = 1.0;
            return shares;
        }
        let before = self.points.iter().cycle().skip(self.points.len() - 1);
        for ((&point, &owner), &from) in self.points.iter().zip(&self.owners).zip(before) {
            shares[owner as usize] += arc(from, point);
        }
        shares
    }
}

/// The points of Hearth's `ring` scheme. Point `i` of a server is `mix(seed + (i + 1) * 0x9e3779b97f4a7c15)`,
/// the SplitMix64 sequence seeded with the XXH3-64 of its name. A server has `points` times its weight
/// points, regardless of the other servers. So changing one weight moves keys only to or from that server.
pub(super) fn own_points(servers: &[Server], points: u32) -> Vec<(u64, u32)> {
    const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;
    let mut ring = Vec::new();
    for (index, server) in (0_u32..).zip(servers) {
        let mut state = xxh3_64(server.name.as_bytes());
        for _ in 0..whole(own_point_count(server, points)) {
            state = state.wrapping_add(GOLDEN);
            ring.push((mix(state), index));
        }
    }
    ring
}

/// How many points a server has on our own ring: at least one unless its weight is zero. A whole number.
pub(super) fn own_point_count(server: &Server, points: u32) -> f64 {
    let weight = server.weight.get();
    if weight > 0.0 {
        (weight * f64::from(points)).round().max(1.0)
    } else {
        0.0
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "at most a million times ten thousand"
)]
pub(super) fn whole(count: f64) -> u64 {
    count as u64
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::any;
    use proptest::{prop_assert_eq, proptest};

    use super::HashRing;

    #[test]
    fn a_key_belongs_to_the_next_point_and_past_the_last_to_the_first() {
        let ring = HashRing::new(vec![(30_u32, 2), (10, 0), (20, 1), (20, 0)]);
        for (hash, owner) in [
            (0, 0),
            (10, 0),
            (11, 1),
            (20, 1),
            (21, 2),
            (30, 2),
            (31, 0),
            (u32::MAX, 0),
        ] {
            assert_eq!(ring.owner(hash), owner, "{hash}");
        }
    }

    proptest! {
        #[test]
        fn the_sector_index_agrees_with_a_linear_search(
            points in vec((any::<u32>(), 0..5_u32), 1..200), narrow: bool, hashes in vec(any::<u32>(), 100),
        ) {
            // Also test the worst case, in which all points fall into one sector.
            let points: Vec<_> = points.into_iter().map(|(at, owner)| (if narrow { at >> 16 } else { at }, owner)).collect();
            let ring = HashRing::new(points.clone());
            for hash in hashes.into_iter().chain(points.iter().map(|point| point.0)) {
                let next = points.iter().map(|point| point.0.wrapping_sub(hash)).min().unwrap();
                let owner = points.iter().find(|point| point.0.wrapping_sub(hash) == next).unwrap().1;
                prop_assert_eq!(ring.owner(hash), owner as usize);
            }
        }
    }

    #[test]
    fn shares_are_the_arcs_before_the_points() {
        let ring = HashRing::new(vec![(0_u32, 0), (1 << 31, 1), (3 << 30, 0)]);
        assert_eq!(ring.shares(3), [0.5, 0.5, 0.0]);
        assert_eq!(HashRing::new(vec![(7_u64, 1)]).shares(2), [0.0, 1.0]);
    }
}
