//! The image of a store that survives a restart: a head (memory layout, hash seeds, epoch) and each shard's
//! tables and frames. The bytes are saved unchanged, so positions, cas uniques, expiries and read counts are
//! preserved. The caller handles files, checksums and versions.

mod head;

// A real mutex, because shuttle does not schedule scoped threads.
use parking_lot::Mutex as PlainMutex;
use protocol::UnixSeconds;

use super::shard::{RestoredShard, Shard, ShardImage, ShardReader};
use super::words::ImageError;
use super::{Padded, Store, StoreConfig};
use crate::sync::Mutex;
use head::hash_check;

pub(crate) use head::Head;
pub(super) use head::hasher;

impl Store {
    /// Returns the store-wide metadata for saving. `drift` is how many seconds the wall clock is ahead of the
    /// node's clock. Store time is shifted by it to preserve remaining TTLs.
    pub(crate) fn head(&self, drift: i64) -> Head {
        Head {
            shards: u32::try_from(self.shards.len()).unwrap_or(u32::MAX),
            segment_bytes: u32::try_from(self.geometry.frame_bytes).unwrap_or(u32::MAX),
            item_size_max_bytes: self.config.item_size_max_bytes,
            seeds: self.seeds,
            hash_check: hash_check(&self.hasher),
            epoch: UnixSeconds(self.epoch.0.saturating_add_signed(drift)),
        }
    }

    pub(crate) fn shards(&self) -> usize {
        self.shards.len()
    }

    /// Removes a shard from the store as an image for saving, and replaces it with an empty shard.
    pub(crate) fn take_shard(&self, number: usize) -> ShardImage {
        let mut held = self.shards[number].0.lock();
        let empty = Shard::new(&self.config, &self.geometry, self.hasher.clone(), 0, None);
        let shard = std::mem::replace(&mut *held, empty);
        drop(held);
        ShardImage::of(shard)
    }

    /// Restores a store from an image. `read` is called from several threads with each shard's number, and
    /// loads it with the [`ShardReader`].
    pub(crate) fn from_image<E: From<ImageError> + Send>(
        head: &Head,
        config: &StoreConfig,
        read: impl Fn(usize, &ShardReader<'_>) -> Result<RestoredShard, E> + Sync,
    ) -> Result<Self, E> {
        let (geometry, hasher) = head.fit(config)?;
        let reader = ShardReader {
            config,
            geometry: &geometry,
            hasher: &hasher,
        };
        let shards = in_parallel(geometry.shards, |number| read(number, &reader))?;
        let shards = shards.into_iter().map(|shard| Padded(Mutex::new(shard.into())));
        Ok(Self::assemble(
            config,
            geometry,
            head.seeds,
            head.epoch,
            shards.collect(),
        ))
    }
}

/// Runs the jobs `0..jobs` on one thread per processor and returns their results in order. Stops at the first
/// error.
pub(crate) fn in_parallel<T: Send, E: Send>(
    jobs: usize,
    job: impl Fn(usize) -> Result<T, E> + Sync,
) -> Result<Vec<T>, E> {
    let threads = std::thread::available_parallelism()
        .map_or(1, usize::from)
        .min(jobs);
    let next = std::sync::atomic::AtomicUsize::new(0);
    let done = PlainMutex::new(Ok((0..jobs).map(|_| None).collect::<Vec<Option<T>>>()));
    let work = || loop {
        let number = next.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        if number >= jobs || done.lock().is_err() {
            return;
        }
        let result = job(number);
        let mut done = done.lock();
        match (result, &mut *done) {
            (Ok(value), Ok(values)) => values[number] = Some(value),
            (Err(error), Ok(_)) => *done = Err(error),
            (_, Err(_)) => {}
        }
    };
    std::thread::scope(|scope| {
        for _helper in 1..threads {
            scope.spawn(work);
        }
        work();
    });
    done.into_inner()
        .map(|values| values.into_iter().flatten().collect())
}
