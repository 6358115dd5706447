//! The head of a store image, and its compatibility check against the current configuration.

use protocol::UnixSeconds;

use super::super::StoreConfig;
use super::super::geometry::Geometry;
use super::super::words::ImageError;

/// The store-wide metadata of a saved store: its memory layout, hash seeds and the start time of its clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) shards: u32,
    pub(crate) segment_bytes: u32,
    pub(crate) item_size_max_bytes: u64,
    /// The seeds of the key hash.
    pub(crate) seeds: [u64; 4],
    /// The hash of fixed test keys under the saved seeds. It detects a build or machine that hashes keys
    /// differently.
    pub(crate) hash_check: u64,
    /// The Unix time at which store time is zero.
    pub(crate) epoch: UnixSeconds,
}

/// The range of segments per shard in which a layout made for another memory limit still works well.
const SEGMENTS_PER_SHARD: std::ops::RangeInclusive<u32> = 64..=65_536;

impl Head {
    /// Checks that the image is compatible with this configuration, and returns its geometry and hasher.
    pub(super) fn fit(&self, config: &StoreConfig) -> Result<(Geometry, ahash::RandomState), ImageError> {
        if self.item_size_max_bytes != config.item_size_max_bytes {
            return Err(ImageError::ItemSize {
                was: self.item_size_max_bytes,
                is: config.item_size_max_bytes,
            });
        }
        let fresh = Geometry::new(config);
        let cut_alike = StoreConfig {
            shards: Some(self.shards as usize),
            segment_bytes: Some(self.segment_bytes as usize),
            ..config.clone()
        };
        let geometry = Geometry::new(&cut_alike);
        let is_alike =
            (geometry.shards, geometry.frame_bytes) == (self.shards as usize, self.segment_bytes as usize);
        let is_fresh = (geometry.shards, geometry.frame_bytes) == (fresh.shards, fresh.frame_bytes);
        let segments = geometry.frames_per_shard(config.memory_limit_bytes);
        let is_asked = config.shards.is_none_or(|_| fresh.shards == geometry.shards)
            && config
                .segment_bytes
                .is_none_or(|_| fresh.frame_bytes == geometry.frame_bytes);
        if !is_alike || !is_asked || (!is_fresh && !SEGMENTS_PER_SHARD.contains(&segments)) {
            return Err(ImageError::Geometry {
                shards: self.shards,
                segment_bytes: self.segment_bytes,
            });
        }
        let hasher = hasher(self.seeds);
        if hash_check(&hasher) != self.hash_check {
            return Err(ImageError::Hashing);
        }
        Ok((geometry, hasher))
    }
}

pub(in crate::store) fn hasher([a, b, c, d]: [u64; 4]) -> ahash::RandomState {
    ahash::RandomState::with_seeds(a, b, c, d)
}

/// Computes a check value for the hash function from keys of several lengths, because each length takes a
/// different code path.
pub(super) fn hash_check(hasher: &ahash::RandomState) -> u64 {
    let key = [b'k'; 250];
    [1, 7, 12, 30, 100, 250].iter().fold(0_u64, |check, &len| {
        check.rotate_left(9) ^ hasher.hash_one(&key[..len])
    })
}
