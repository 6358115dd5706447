//! The in-memory item store. It is split into shards, each a mutex around a hash index, a segmented log and
//! its eviction queues. It does not depend on commands, sockets or clocks.

mod api;
mod drafts;
mod flash;
mod forget;
mod geometry;
mod image;
mod loan;
mod shard;
mod stage_budget;
mod stages;
mod upload;
mod waits;
mod words;

#[cfg(test)]
mod tests;

use std::io;
use std::ops::Range;
use std::sync::Arc;

use mapped::{MappedFile, Region};
use protocol::UnixSeconds;

use crate::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use crate::sync::{Mutex, MutexGuard};
pub(crate) use api::Shortage;
pub use api::{
    CasPatch, Change, End, Lookup, NewItem, NewValue, Patch, Read, Seconds, StoreConfig, StoreCounters,
    StoreError, Updated,
};
use drafts::{Concatenation, Draft, Pin};
use geometry::Geometry;
pub(crate) use image::{Head, in_parallel};
pub(crate) use loan::{Excerpts, Loan};
pub(crate) use shard::{
    Adoption, Needs, RestoredShard, ShardReader, Sight, Tables, Ticket, Unstaged, was_read,
};
pub use shard::{EvictionListener, Item, Value, Visit};
use shard::{FoundItem, Handle, IndexHit, ItemValue, LookupOutcome, Shard, Source, Tier};
pub(crate) use upload::Upload;
pub(crate) use waits::Waits;
pub use words::Malformed;
pub(crate) use words::{ImageError, Reader, Writer};

/// Keys read in one batch under their shards' locks: enough to overlap CPU cache misses, and few enough to
/// keep lock times short.
const BATCH: usize = 16;
/// A store with more shards than this does not batch lookups, and reads one key at a time.
const BATCH_SHARDS_MAX: usize = 64;
/// The lowest bit of the key hash that selects the shard. The bits below it select the index bucket.
const SHARD_BIT: u32 = 26;
/// Cas uniques start at a random number of this many bits, so one from before a restart matches with a chance
/// of one in a billion. They grow with the bytes written. They fit the 32 bits that some clients read
/// (meta-memcache 4.3) for the first 12 GiB written to a shard, and always fit JavaScript's 53 bits.
const CAS_START_BITS: u32 = 30;
/// The store's clock starts this many seconds before the store is created, so that time zero can mean "never", and a copy can
/// keep a last access from before that. An item's header holds a last access for this long: 12 days.
const EPOCH_LEAD: u64 = 1 << 20;
/// How often an append or prepend tries to build a long value without holding the shard lock, before it does so
/// under the lock.
const JOIN_ATTEMPTS: usize = 3;
/// A longer value is written to its shard before the lock for its update is taken.
const STAGED_ABOVE_BYTES: usize = 16 << 10;
/// Maximum number of stored records or index buckets that background work and scans process before they release
/// a shard's lock.
const BITE: usize = 64;

/// The in-memory item store, with a memory limit. Threads share it by reference.
pub struct Store {
    shards: Box<[Padded]>,
    config: StoreConfig,
    /// The seeds of the store's key hash function.
    seeds: [u64; 4],
    hasher: ahash::RandomState,
    epoch: UnixSeconds,
    geometry: Geometry,
    limit_bytes: AtomicU64,
    /// The shard at which the next round of background maintenance starts.
    tick_shard: AtomicUsize,
    /// The flash tier, which takes evicted items.
    tier: Option<Tier>,
    waits: Arc<Waits>,
}

/// The prefetched index position of one key in a batch.
#[derive(Clone, Copy, Default)]
struct Prefetch {
    guard: usize,
    line: usize,
    near: Option<IndexHit>,
}

/// Pads a shard's lock, so that two locks never share a cache line or an adjacent pair of lines.
#[repr(align(128))]
struct Padded(Mutex<Shard>);

impl Store {
    /// Creates an empty store. `now` sets the epoch of the store's clock and helps to seed its cas uniques.
    #[must_use]
    pub fn new(config: StoreConfig, now: UnixSeconds) -> Self {
        Self::in_files(&config, now, |_shard| None)
    }

    /// Checks that the system grants what an empty store maps: an extent for each shard, and one for their tables. A
    /// store that is refused more memory later goes on with what it has, and asks again each second.
    pub(crate) fn check_memory(config: &StoreConfig) -> io::Result<()> {
        let geometry = Geometry::new(config);
        let extents = (0..=geometry.shards).map(|_| Region::anonymous(geometry.extent_bytes));
        extents.collect::<io::Result<Vec<_>>>().map(drop)
    }

    /// An empty store whose shards are mapped from the files that `file` returns, so that their memory
    /// outlives the process.
    pub(crate) fn in_files(
        config: &StoreConfig,
        now: UnixSeconds,
        file: impl FnMut(usize) -> Option<MappedFile>,
    ) -> Self {
        Self::build(config, now, rand::random(), file)
    }

    /// An empty store with fixed hash seeds, for reproducible tests and benchmarks. A server uses random
    /// seeds, so that attackers cannot choose colliding keys.
    #[must_use]
    pub fn with_seeds(config: &StoreConfig, now: UnixSeconds, seeds: [u64; 4]) -> Self {
        Self::build(config, now, seeds, |_shard| None)
    }

    fn build(
        config: &StoreConfig,
        now: UnixSeconds,
        seeds: [u64; 4],
        mut file: impl FnMut(usize) -> Option<MappedFile>,
    ) -> Self {
        let geometry = Geometry::new(config);
        let hasher = image::hasher(seeds);
        // Derive each shard's first cas unique from the random seeds, so that it differs between shards and
        // stores.
        let cas_base = |shard: usize| hasher.hash_one((now.0, shard as u64)) >> (u64::BITS - CAS_START_BITS);
        let shards = (0..geometry.shards)
            .map(|number| {
                Padded(Mutex::new(Shard::new(
                    config,
                    &geometry,
                    hasher.clone(),
                    cas_base(number),
                    file(number),
                )))
            })
            .collect();
        let epoch = UnixSeconds(now.0.saturating_sub(EPOCH_LEAD));
        Self::assemble(config, geometry, seeds, epoch, shards)
    }

    fn assemble(
        config: &StoreConfig,
        geometry: Geometry,
        seeds: [u64; 4],
        epoch: UnixSeconds,
        mut shards: Box<[Padded]>,
    ) -> Self {
        let waits = Arc::default();
        let stage_budget = Arc::new(stage_budget::StageBudget::of_shards(shards.len()));
        for shard in &mut shards {
            shard.0.get_mut().report_waits_to(&waits);
            shard.0.get_mut().share_stage_budget(&stage_budget);
        }
        Self {
            shards,
            config: config.clone(),
            seeds,
            hasher: image::hasher(seeds),
            epoch,
            geometry,
            limit_bytes: AtomicU64::new(config.memory_limit_bytes),
            tick_shard: AtomicUsize::new(0),
            tier: None,
            waits,
        }
    }

    pub(crate) fn waits(&self) -> &Waits {
        &self.waits
    }

    /// Registers a listener for evictions.
    pub(crate) fn report_evictions_to(&mut self, eviction_listener: &Arc<dyn EvictionListener>) {
        for shard in &mut self.shards {
            shard
                .0
                .get_mut()
                .report_evictions_to(Arc::clone(eviction_listener));
        }
    }

    /// Converts Unix time to store time, saturating at both ends.
    #[inline]
    #[must_use]
    pub fn seconds(&self, at: UnixSeconds) -> Seconds {
        Seconds(u32::try_from(at.0.saturating_sub(self.epoch.0)).unwrap_or(u32::MAX))
    }

    /// Converts store time to Unix time.
    #[inline]
    #[must_use]
    pub fn unix_seconds(&self, at: Seconds) -> UnixSeconds {
        UnixSeconds(self.epoch.0 + u64::from(at.0))
    }

    /// Hashes a key (1 to 250 bytes), once per request.
    #[inline]
    #[must_use]
    pub fn lookup<'k>(&self, key: &'k [u8]) -> Lookup<'k> {
        Lookup {
            key,
            hash: self.hasher.hash_one(key),
        }
    }

    #[inline]
    fn shard_number(&self, hash: u64) -> usize {
        let bits = (hash >> SHARD_BIT) as usize;
        bits & (self.shards.len() - 1)
    }

    #[inline]
    fn shard(&self, hash: u64) -> &Mutex<Shard> {
        &self.shards[self.shard_number(hash)].0
    }

    /// Looks up a key and calls `visit` with the item, or `None` on a miss. The shard may be locked
    /// meanwhile, so `visit` must not call the store.
    #[inline]
    pub fn get<R>(
        &self,
        key: Lookup<'_>,
        now: Seconds,
        read: Read,
        visit: impl FnOnce(Option<Item<'_>>) -> R,
    ) -> R {
        let lock = self.shard(key.hash);
        let mut shard = lock.lock();
        if let Some(placeholder) = shard.shown_stage(key, now.0) {
            return visit(Some(placeholder));
        }
        let Some(found) = shard.find_alive(key, now.0, true) else {
            drop(shard);
            return visit(None);
        };
        shard.note(&found, now.0, read);
        if shard.is_long(&found).is_some() {
            return Self::get_long(lock, shard, &found, now, visit);
        }
        visit(Some(shard.view(&found, now.0)))
    }

    /// Passes an item with a long value to `visit`. The value is pinned and read piece by piece, and the
    /// shard lock is released between pieces.
    #[cold]
    fn get_long<R>(
        lock: &Mutex<Shard>,
        mut shard: MutexGuard<'_, Shard>,
        found: &FoundItem,
        now: Seconds,
        visit: impl FnOnce(Option<Item<'_>>) -> R,
    ) -> R {
        let Some(Handle { row, .. }) = shard.is_long(found) else {
            return visit(None);
        };
        let item = shard.view(found, now.0);
        let item = Item {
            flags: item.flags,
            value: Value(ItemValue::Pinned {
                shard: lock,
                row,
                len: item.value.len(),
            }),
            expires: item.expires,
            fetched: item.fetched,
            stale: item.stale,
            win_sent: item.win_sent,
            last_access: item.last_access,
            source: Source::Detached {
                cas: item.cas(),
                size_bytes: item.size_bytes(),
                reads: item.reads(),
                queue: item.queue(),
            },
        };
        let _pin = Pin::new(lock, &mut shard, row);
        drop(shard);
        visit(Some(item))
    }

    /// Looks up many keys and visits the results in order. This is faster than single gets, because the CPU
    /// cache misses overlap. The visitor must not call the store.
    #[inline]
    pub fn get_many(&self, keys: &[Lookup<'_>], now: Seconds, read: Read, visitor: &mut impl Visit) {
        let mut done = 0;
        while done < keys.len() {
            if keys.len() - done > 1 && self.shards.len() <= BATCH_SHARDS_MAX {
                let batch = keys.len().min(done + BATCH);
                done = self.get_batch(keys, done..batch, now, read, visitor);
                if done == batch {
                    continue;
                }
            }
            // Read this key alone: a long value must not be copied while other shards are locked.
            self.get(keys[done], now, read, |item| visitor.visit(done, item));
            done += 1;
        }
    }

    /// Visits a batch of items, stopping at the first long value. Returns the index of the next key.
    #[inline]
    fn get_batch(
        &self,
        keys: &[Lookup<'_>],
        batch: Range<usize>,
        now: Seconds,
        read: Read,
        visitor: &mut impl Visit,
    ) -> usize {
        // Lock the shards in ascending order, so that two batches cannot deadlock.
        let mut wanted = keys[batch.clone()]
            .iter()
            .fold(0_u64, |wanted, key| wanted | 1 << self.shard_number(key.hash));
        let mut guards: [Option<MutexGuard<'_, Shard>>; BATCH] = [const { None }; BATCH];
        let mut guard_of = [0_u8; BATCH_SHARDS_MAX];
        for (number, guard) in (0_u8..).zip(&mut guards) {
            if wanted == 0 {
                break;
            }
            let shard = wanted.trailing_zeros() as usize;
            wanted &= wanted - 1;
            guard_of[shard] = number;
            let mut lock = self.shards[shard].0.lock();
            lock.flush_if_due(now.0);
            *guard = Some(lock);
        }
        let mut spots = [Prefetch::default(); BATCH];
        for (key, spot) in keys[batch.clone()].iter().zip(&mut spots) {
            spot.guard = usize::from(guard_of[self.shard_number(key.hash)]);
            let Some(shard) = &guards[spot.guard] else {
                continue;
            };
            spot.line = shard.line_ahead(key.hash);
        }
        for (key, spot) in keys[batch.clone()].iter().zip(&mut spots) {
            let Some(shard) = &guards[spot.guard] else {
                continue;
            };
            spot.near = shard.cell_ahead(spot.line, key.hash);
        }
        // Removing an index entry invalidates the prefetched positions.
        let mut intact = true;
        for (index, spot) in batch.clone().zip(&spots) {
            let key = keys[index];
            let Some(shard) = guards[spot.guard].as_mut() else {
                continue;
            };
            if let Some(placeholder) = shard.shown_stage(key, now.0) {
                visitor.visit(index, Some(placeholder));
                continue;
            }
            let near = if intact { spot.near } else { None };
            match shard.seek(spot.line, near, key, now.0, true) {
                LookupOutcome::Alive(found) => {
                    if shard.is_long(&found).is_some() {
                        return index;
                    }
                    shard.note(&found, now.0, read);
                    visitor.visit(index, Some(shard.view(&found, now.0)));
                }
                LookupOutcome::Dropped => {
                    intact = false;
                    visitor.visit(index, None);
                }
                LookupOutcome::Missing => visitor.visit(index, None),
            }
        }
        batch.end
    }

    /// Atomically updates one key. `decide` gets the live item under the shard lock (`None` if missing,
    /// expired or flushed) and returns the change. `decide` must not call the store.
    ///
    /// `incoming` is the data that `decide` may store, or empty. A large value is copied in before the final
    /// lock is taken, so that other threads do not wait for the copy. `decide` still returns
    /// `NewValue::Replace(incoming)`.
    ///
    /// # Errors
    /// If the item cannot be stored. The store is then unchanged.
    #[inline]
    pub fn update<'c, R>(
        &self,
        key: Lookup<'_>,
        now: Seconds,
        read: Read,
        incoming: &'c [u8],
        decide: impl FnOnce(Option<Item<'_>>) -> (Change<'c>, R),
    ) -> Result<Updated<R>, StoreError> {
        let lock = self.shard(key.hash);
        if incoming.len() > STAGED_ABOVE_BYTES {
            return Draft::write(lock, key, incoming, now)?.update(key, now, read, incoming, decide);
        }
        lock.lock().update(key, now, read, None, decide)
    }

    /// An update that appends or prepends `more`. `decide` returns `NewValue::Append(more)` or
    /// `NewValue::Prepend(more)`, matching `end`. Long values are concatenated before the final lock is
    /// taken, so that other threads do not wait for the copy.
    ///
    /// # Errors
    /// As for [`update`](Self::update).
    pub fn extend<'c, R>(
        &self,
        key: Lookup<'_>,
        now: Seconds,
        read: Read,
        more: &'c [u8],
        end: End,
        decide: impl FnOnce(Option<Item<'_>>) -> (Change<'c>, R),
    ) -> Result<Updated<R>, StoreError> {
        let lock = self.shard(key.hash);
        for _ in 0..JOIN_ATTEMPTS {
            let Some(joined) = Concatenation::write(lock, key, now, more, end)? else {
                break;
            };
            // Another thread may have changed the item while its value was being copied.
            if let Some(shard) = joined.if_current(key, now) {
                return joined.update(shard, key, now, read, decide);
            }
        }
        self.update(key, now, read, more, decide)
    }

    /// Invalidates all items at time `at`, or immediately if `at` is not after `now`. Items stored later are
    /// kept. A new call replaces a pending flush.
    pub fn flush(&self, at: Seconds, now: Seconds) {
        for shard in &self.shards {
            shard.0.lock().flush(at.0, now.0);
        }
    }

    /// Runs background maintenance in small steps: frees expired and flushed segments, refills the reserve
    /// and compacts. Examines about `budget` items and returns whether work remains.
    pub fn tick(&self, now: Seconds, budget: usize) -> bool {
        let mut left = budget;
        for _ in 0..self.shards.len() {
            let number = self.tick_shard.fetch_add(1, Ordering::Relaxed) % self.shards.len();
            // The lock is released after each step.
            while self.shards[number].0.lock().tick(now.0, BITE) {
                left = left.saturating_sub(BITE);
                if left == 0 {
                    return true;
                }
            }
        }
        false
    }

    /// Sums the gauges and counters of all shards, locking each shard briefly in turn.
    #[must_use]
    pub fn counters(&self) -> StoreCounters {
        let mut sum = StoreCounters::default();
        for shard in &self.shards {
            let counters = shard.0.lock().counters();
            sum.add(&counters);
        }
        sum.limit_bytes = self.limit_bytes.load(Ordering::Relaxed);
        sum
    }

    /// Gives a copy the use that its original has had: its [`Item::turns_left`], and the seconds since its last access.
    pub(crate) fn take_over_use(&self, key: Lookup<'_>, turns: u8, idle_seconds: Option<u32>, now: Seconds) {
        let mut shard = self.shard(key.hash).lock();
        shard.take_over_use(key, turns, idle_seconds, now.0);
    }

    /// After how many seconds without use an item that was in use gets evicted: the median of the latest such
    /// evictions. `None` while there are none.
    pub(crate) fn idle_eviction_seconds(&self, now: Seconds) -> Option<u32> {
        let mut seconds = Vec::new();
        for shard in &self.shards {
            seconds.extend_from_slice(shard.0.lock().idle_times(now.0));
        }
        let middle = seconds.len().checked_sub(1)? / 2;
        let (_shorter, median, _longer) = seconds.select_nth_unstable(middle);
        // The store's clock has whole seconds.
        Some((*median).max(1))
    }

    /// Changes the memory limit at run time. A lower limit is reached gradually, by evicting during writes
    /// and background maintenance.
    pub fn set_memory_limit(&self, bytes: u64) {
        self.limit_bytes.store(bytes, Ordering::Relaxed);
        let frames = self.geometry.frames_per_shard(bytes);
        for shard in &self.shards {
            shard.0.lock().set_limit(frames);
        }
    }

    /// Whether a shard has next to no room left, so that new items soon evict others.
    pub(crate) fn is_about_to_evict(&self) -> bool {
        self.shards.iter().any(|shard| shard.0.lock().is_about_to_evict())
    }

    /// Why a shard cannot grow to its share of the memory limit.
    pub(crate) fn shortage(&self) -> Option<Shortage> {
        self.shards.iter().find_map(|shard| shard.0.lock().shortage())
    }

    /// Returns the store's memory limit in bytes.
    pub(crate) fn memory_limit(&self) -> u64 {
        self.limit_bytes.load(Ordering::Relaxed)
    }

    /// Scans all live items in small steps (`lru_crawler metadump`). Start with `ScanCursor::default()` and
    /// pass the returned cursor until it is `None`. An item that exists during the whole scan is visited, seldom
    /// twice. The callback must not call the store.
    pub fn scan(
        &self,
        cursor: ScanCursor,
        now: Seconds,
        visit: &mut impl FnMut(&[u8], Item<'_>),
    ) -> Option<ScanCursor> {
        self.scan_buckets(cursor, BITE, now, visit)
    }

    /// One step of a [`scan`](Self::scan) over this many index buckets.
    pub(crate) fn scan_buckets(
        &self,
        cursor: ScanCursor,
        buckets: usize,
        now: Seconds,
        visit: &mut impl FnMut(&[u8], Item<'_>),
    ) -> Option<ScanCursor> {
        let shard = &self.shards.get(cursor.shard)?.0;
        let next = shard.lock().scan(cursor.position, buckets, now.0, visit);
        Some(cursor.at(next))
    }
}

/// The index buckets to examine under one lock, if a selection takes `key_steps` for each key.
pub(crate) fn buckets_per_step(key_steps: u64) -> usize {
    /// The steps of a change in a small pool.
    const USUAL_KEY_STEPS: u64 = 512;
    let share = usize::try_from(key_steps.div_ceil(USUAL_KEY_STEPS)).unwrap_or(usize::MAX);
    BITE.div_ceil(share.max(1))
}

/// The position at which a [`Store::scan`] continues.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ScanCursor {
    shard: usize,
    position: usize,
}

impl ScanCursor {
    /// The cursor at this position of the same shard, or without one at the start of the next shard.
    const fn at(self, position: Option<usize>) -> Self {
        match position {
            Some(position) => Self { position, ..self },
            None => Self {
                shard: self.shard + 1,
                position: 0,
            },
        }
    }
}
