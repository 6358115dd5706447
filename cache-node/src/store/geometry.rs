//! Derives the numbers and sizes of shards, frames and extents from the memory limit. Valid from 1 MiB to 1
//! TiB.

use super::api::StoreConfig;

/// The target number of memory frames per shard. About seven frames of each shard are free or partly filled,
/// and more frames need more bookkeeping.
const FRAMES_PER_SHARD: u64 = 512;
/// A shard has half as many frames if they would be smaller than this. In small frames, too much space stays
/// unused behind the last item.
const FRAME_BYTES_WANTED: u64 = 32 << 10;
/// The range of frame sizes in bytes from which the store chooses if none is configured.
const FRAME_BYTES: (u64, u64) = (8 << 10, 1 << 20);
/// The range of frame sizes in bytes that a configuration may set.
const FRAME_BYTES_ALLOWED: (usize, usize) = (4 << 10, 4 << 20);
/// The minimum shard size. A smaller shard has too few frames for its eviction queues to work well.
const SHARD_BYTES_MIN: u64 = 4 << 20;
/// The maximum initial shard size. A shard can address 16 GiB with 32-bit locations in units of four bytes.
/// Using half of that allows the memory limit to be raised later.
const SHARD_BYTES_MAX: u64 = 8 << 30;
/// The largest shard that 32-bit locations can address.
const SHARD_BYTES_NAMEABLE: u64 = (16 << 30) - (64 << 20);
/// Shards per thread, enough to make lock contention rare.
const SHARDS_PER_THREAD: usize = 4;
/// Shards below this size use their memory less well. A store has only two of them for each thread beyond the
/// first.
const SHARD_BYTES_WANTED: u64 = 64 << 20;
/// A shard should hold at least this many items of the largest size.
const LARGEST_ITEMS_PER_SHARD: u64 = 4;
/// The smallest memory limit of a store.
pub(super) const LIMIT_BYTES_MIN: u64 = 1 << 20;
/// Fixed bytes per shard outside its frames: the shard struct and the initial capacity of its tables.
const SHARD_FIXED_BYTES: u64 = 4 << 10;
/// Bookkeeping bytes per frame: its row in the segment table and its entry in the free list. A higher number
/// would refuse the saved memory of a full store.
const FRAME_TABLE_BYTES: u64 = 44;

/// The memory layout of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Geometry {
    /// The number of shards, a power of two.
    pub(super) shards: usize,
    /// The frame size, a power of two.
    pub(super) frame_bytes: usize,
    /// The unit in which memory is mapped from the system, a power of two.
    pub(super) extent_bytes: usize,
}

impl Geometry {
    pub(super) fn new(config: &StoreConfig) -> Self {
        let limit = config.memory_limit_bytes.max(LIMIT_BYTES_MIN);
        let shards = config
            .shards
            .map_or_else(|| shards_for(config, limit), |n| n.max(1).next_power_of_two());
        let shard_bytes = limit / shards as u64;
        let frame_bytes = config.segment_bytes.map_or_else(
            || {
                let bytes = shard_bytes / FRAMES_PER_SHARD;
                let bytes = bytes.max(FRAME_BYTES_WANTED.min(2 * bytes));
                to_usize(power_of_two_below(bytes).clamp(FRAME_BYTES.0, FRAME_BYTES.1))
            },
            |n| {
                n.next_power_of_two()
                    .clamp(FRAME_BYTES_ALLOWED.0, FRAME_BYTES_ALLOWED.1)
            },
        );
        let extent_bytes =
            to_usize(power_of_two_below(shard_bytes / 8).clamp(1 << 20, 1 << 30)).max(frame_bytes);
        Self {
            shards,
            frame_bytes,
            extent_bytes,
        }
    }

    /// Returns how many frames one shard may use if the whole store is limited to `limit_bytes`.
    pub(super) fn frames_per_shard(&self, limit_bytes: u64) -> u32 {
        let shard_bytes = (limit_bytes.max(LIMIT_BYTES_MIN) / self.shards as u64).min(SHARD_BYTES_NAMEABLE);
        let frames =
            shard_bytes.saturating_sub(SHARD_FIXED_BYTES) / (self.frame_bytes as u64 + FRAME_TABLE_BYTES);
        u32::try_from(frames).unwrap_or(u32::MAX).max(FRAMES_MIN)
    }
}

/// The minimum number of frames that a shard needs for its active segments, index pages and reserve.
const FRAMES_MIN: u32 = 24;

fn shards_for(config: &StoreConfig, limit: u64) -> usize {
    let threads = config.threads.max(1);
    let [fewest, most] = [2 * (threads - 1), SHARDS_PER_THREAD * threads].map(usize::next_power_of_two);
    let wanted = to_usize(power_of_two_below(limit / SHARD_BYTES_WANTED)).clamp(fewest, most);
    let roomy = limit / SHARD_BYTES_MIN.max(LARGEST_ITEMS_PER_SHARD * config.item_size_max_bytes);
    let needed = to_usize(limit.div_ceil(SHARD_BYTES_MAX)).next_power_of_two();
    to_usize(power_of_two_below(roomy)).min(wanted).max(needed)
}

fn power_of_two_below(n: u64) -> u64 {
    if n == 0 { 1 } else { 1 << n.ilog2() }
}

fn to_usize(n: u64) -> usize {
    usize::try_from(n).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_limit_from_one_mebibyte_to_one_tebibyte_has_a_fitting_layout() {
        for shift in 20..=40 {
            for threads in [1, 4, 64] {
                let config = StoreConfig {
                    memory_limit_bytes: 1 << shift,
                    threads,
                    ..StoreConfig::default()
                };
                let geometry = Geometry::new(&config);
                let frames = u64::from(geometry.frames_per_shard(config.memory_limit_bytes));
                let bytes = frames * geometry.frame_bytes as u64 * geometry.shards as u64;
                assert!(
                    bytes <= config.memory_limit_bytes,
                    "2^{shift}: {geometry:?} takes {bytes}"
                );
                assert!(
                    bytes * 100 >= config.memory_limit_bytes * 95,
                    "2^{shift}: {geometry:?} uses {bytes}"
                );
                assert!(
                    frames * geometry.frame_bytes as u64 / 4 < u64::from(u32::MAX),
                    "locations fit"
                );
            }
        }
    }

    #[test]
    fn shards_are_small_only_where_threads_need_them() {
        for (mebibytes, threads, shards) in [(64, 1, 1), (1024, 1, 4), (64, 4, 8), (1024, 4, 16)] {
            let config = StoreConfig {
                memory_limit_bytes: mebibytes << 20,
                threads,
                ..StoreConfig::default()
            };
            assert_eq!(Geometry::new(&config).shards, shards, "{config:?}");
        }
    }

    #[test]
    fn small_stores_have_one_shard_and_small_frames() {
        let config = StoreConfig {
            memory_limit_bytes: 4 << 20,
            ..StoreConfig::default()
        };
        let geometry = Geometry::new(&config);
        assert_eq!((geometry.shards, geometry.frame_bytes), (1, 16 << 10));
    }
}
