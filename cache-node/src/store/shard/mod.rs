//! One shard: the index, log, eviction history and large values under one lock. Its layout is private: other
//! modules see only items, bytes and seconds.

mod arena;
mod bucket;
mod by_hash;
mod evict;
mod expiry;
mod forget;
mod ghost;
mod heap;
mod idle_times;
mod image;
mod index;
mod item;
mod large;
mod leases;
mod loans;
mod pieces;
mod put;
mod queue;
mod segment;
mod stages;
mod tier;
mod ttl_class;
mod usage;
mod view;

use std::sync::Arc;

use ahash::RandomState;
use eviction::Policy;
use mapped::MappedFile;

use self::arena::{Arena, Location};
use self::evict::Reclaim;
use self::expiry::Window;
use self::forget::Order;
use self::ghost::Ghosts;
use self::heap::Heap;
use self::idle_times::IdleTimes;
use self::index::{Index, Slot};
use self::item::{Header, PackedExpiry};
use self::large::LargeTable;
use self::loans::Loans;
use self::segment::Log;
use self::stages::Stages;
use super::api::{Change, Lookup, Read, Seconds, StoreConfig, StoreCounters, StoreError, Updated};
use super::geometry::Geometry;

pub(crate) use self::image::{RestoredShard, ShardImage, ShardReader, Tables};
pub(super) use self::index::IndexHit;
pub(super) use self::item::Handle;
pub(crate) use self::leases::Untaken;
pub(super) use self::loans::LentValue;
pub(super) use self::pieces::PARTS_MAX;
pub(super) use self::put::Drafted;
pub(crate) use self::stages::{Adoption, Committed, Needs, Sight, Ticket, Unstaged};
pub(super) use self::tier::Tier;
pub(crate) use self::tier::was_read;
pub use self::view::{EvictionListener, Item, Value, Visit};
pub(super) use self::view::{ItemValue, Source, Worth};

/// The longest value that is copied in one step under the shard lock. Longer values are copied piece by
/// piece.
pub(super) const LOCKED_COPY_BYTES_MAX: usize = 128 << 10;

/// The bytes of such a longer value that are copied in one step.
pub(super) const STEP_BYTES: usize = 32 << 10;

/// One independently locked part of the store.
pub(super) struct Shard {
    arena: Arena,
    index: Index,
    ghosts: Ghosts,
    log: Log,
    window: Window,
    large: LargeTable,
    heap: Heap,
    loans: Loans,
    reclaim: Reclaim,
    policy: Policy,
    counters: StoreCounters,
    idle_times: IdleTimes,
    /// The time of a pending delayed flush.
    flush_at: Option<u32>,
    /// The orders to forget keys that are being carried out, oldest first.
    orders: Vec<Order>,
    stages: Stages,
    hasher: RandomState,
    evict: bool,
    item_bytes_max: usize,
    /// Scratch buffer for append and prepend.
    scratch: Vec<u8>,
    eviction_listener: Option<Arc<dyn EvictionListener>>,
    /// The flash tier, which takes evicted items.
    tier: Option<Tier>,
}

/// The position of an item in the index and the log.
#[derive(Debug, Clone, Copy)]
pub(super) struct FoundItem {
    slot: Slot,
    loc: Location,
    header: Header,
    /// The item's read count at the time of the lookup.
    freq: u8,
}

impl FoundItem {
    #[inline]
    fn new(near: IndexHit, header: Header) -> Self {
        Self {
            slot: near.slot,
            loc: near.loc,
            header,
            freq: near.freq,
        }
    }
}

/// The result of an index lookup.
pub(super) enum LookupOutcome {
    Alive(FoundItem),
    /// The item was expired, flushed or forgotten, and has been removed.
    Dropped,
    Missing,
}

/// Cache lines of a cell to prefetch: header, key and about 100 bytes of value. The hardware prefetcher
/// handles longer values.
const CELL_LINES_AHEAD: usize = 3;

impl Shard {
    /// Creates an empty shard. If `file` is given, the shard's memory is mapped from it.
    pub(super) fn new(
        config: &StoreConfig,
        geometry: &Geometry,
        hasher: RandomState,
        cas_base: u64,
        file: Option<MappedFile>,
    ) -> Self {
        let frames = geometry.frames_per_shard(config.memory_limit_bytes);
        let mut arena = Arena::new(geometry.frame_bytes, geometry.extent_bytes, frames, file);
        let mut ghosts = Ghosts::new(&arena);
        let index = Index::new(&mut arena, &mut ghosts);
        let log = Log::new(frames, cas_base);
        Self::of_parts(config, arena, index, ghosts, log, LargeTable::new(), hasher)
    }

    fn of_parts(
        config: &StoreConfig,
        arena: Arena,
        index: Index,
        ghosts: Ghosts,
        log: Log,
        large: LargeTable,
        hasher: RandomState,
    ) -> Self {
        Self {
            index,
            ghosts,
            log,
            window: Window::FIRST,
            large,
            heap: Heap::default(),
            loans: Loans::default(),
            reclaim: Reclaim::new(arena.limit()),
            policy: Policy::default(),
            counters: StoreCounters::default(),
            idle_times: IdleTimes::default(),
            flush_at: None,
            orders: Vec::new(),
            stages: Stages::default(),
            hasher,
            evict: config.evict,
            item_bytes_max: usize::try_from(config.item_size_max_bytes).unwrap_or(usize::MAX),
            scratch: Vec::new(),
            eviction_listener: None,
            tier: None,
            arena,
        }
    }

    /// Finds a live item. Removes the item if it is expired or flushed.
    #[inline(always)]
    pub(super) fn find_alive(&mut self, key: Lookup<'_>, now: u32, by_read: bool) -> Option<FoundItem> {
        self.flush_if_due(now);
        let line = self.index.first_line(&self.arena, key.hash);
        match self.seek(line, None, key, now, by_read) {
            LookupOutcome::Alive(found) => Some(found),
            LookupOutcome::Dropped | LookupOutcome::Missing => None,
        }
    }

    /// Finds a live item like `find_alive`, using a prefetched index bucket `line` and its first tag match
    /// `near`. The caller must ensure that no delayed flush is due.
    #[inline(always)]
    pub(super) fn seek(
        &mut self,
        line: usize,
        near: Option<IndexHit>,
        key: Lookup<'_>,
        now: u32,
        by_read: bool,
    ) -> LookupOutcome {
        if !self.orders.is_empty() && self.drop_if_forgotten(key) {
            return LookupOutcome::Dropped;
        }
        let found = match near.and_then(|near| self.found_at(near, key)) {
            Some(found) => found,
            None => match self.find_from(line, key) {
                Some(found) => found,
                None => {
                    if by_read {
                        self.note_miss(key.hash);
                    }
                    return LookupOutcome::Missing;
                }
            },
        };
        if self.is_gone(&found, now) {
            self.drop_gone(key.hash, &found, now, by_read);
            return LookupOutcome::Dropped;
        }
        LookupOutcome::Alive(found)
    }

    /// Notifies the eviction policy if a read has missed a key that was evicted lately.
    #[inline(never)]
    fn note_miss(&mut self, hash: u64) {
        if let Some(ghost) = self
            .ghosts
            .count(&mut self.arena, self.index.bucket_of(hash), hash)
        {
            self.policy.note_miss(ghost);
        }
    }

    /// Returns the item that an index entry points to, if it has this key.
    #[inline(always)]
    fn found_at(&self, near: IndexHit, key: Lookup<'_>) -> Option<FoundItem> {
        let header = self.header_if(near.loc, key)?;
        Some(FoundItem::new(near, header))
    }

    /// Returns the header of the item stored at `loc`, if that item has this key.
    #[inline(always)]
    fn header_if(&self, loc: Location, key: Lookup<'_>) -> Option<Header> {
        let cell = self.arena.tail(loc.pos());
        let header = Header::read(cell);
        let same = header.key_len() == key.key.len()
            && cell.get(item::HEADER_BYTES..item::HEADER_BYTES + key.key.len()) == Some(key.key);
        same.then_some(header)
    }

    /// Updates the item's metadata for a read.
    #[inline(always)]
    pub(super) fn note(&mut self, found: &FoundItem, now: u32, read: Read) {
        let mut header = found.header;
        if matches!(read, Read::WithCas | Read::PeekWithCas) {
            header.set(item::OBSERVED, true);
            self.log.note_cas_sent(self.cas_of(found));
        }
        if matches!(read, Read::Plain | Read::WithCas) {
            Index::bump(&mut self.arena, found.slot, found.freq);
            header.set(item::FETCHED, true);
            header.touch(now);
        }
        if header != found.header {
            header.write(self.arena.tail_mut(found.loc.pos()));
        }
    }

    /// Finds the item with this key, even if it is expired or flushed.
    fn find(&self, key: Lookup<'_>) -> Option<FoundItem> {
        self.find_from(self.index.first_line(&self.arena, key.hash), key)
    }

    #[inline(always)]
    fn find_from(&self, line: usize, key: Lookup<'_>) -> Option<FoundItem> {
        let found = self
            .index
            .find_from(&self.arena, line, key.hash, |loc| self.header_if(loc, key));
        found.map(|(near, header)| FoundItem::new(near, header))
    }

    /// Whether the item has expired or was flushed.
    #[inline(always)]
    fn is_gone(&self, found: &FoundItem, now: u32) -> bool {
        self.window.has_expired(found.header, now) || self.log.is_flushed(&self.arena, found.loc.pos())
    }

    /// Builds the read-only view of an item that the store passes to callers.
    #[inline(always)]
    pub(super) fn view(&self, found: &FoundItem, now: u32) -> Item<'_> {
        let header = found.header;
        let cell = self.arena.tail(found.loc.pos());
        let value = if header.has(item::LARGE) {
            let Handle { row, number } = Handle::read(cell, header);
            ItemValue::Pieces {
                shard: self,
                row,
                len: number as usize,
            }
        } else {
            let value_at = header.value_at();
            ItemValue::Whole(&cell[value_at..value_at + header.value_len()])
        };
        Item {
            flags: if header.has(item::FLAGS) {
                item::read_u32(cell, header.flags_at())
            } else {
                0
            },
            value: Value(value),
            expires: (header.expiry() != PackedExpiry::NEVER).then(|| Seconds(self.window.expires(header))),
            fetched: header.has(item::FETCHED),
            stale: header.has(item::STALE),
            win_sent: header.has(item::WIN_SENT),
            last_access: Seconds(header.last_access(now)),
            source: Source::Shard(self, *found),
        }
    }

    #[inline(always)]
    pub(super) fn cas_of(&self, found: &FoundItem) -> u64 {
        let pos = found.loc.pos();
        if found.header.has(item::CAS) {
            item::read_u64(self.arena.tail(pos), found.header.cas_at())
        } else {
            self.log.cas_at(&self.arena, pos)
        }
    }

    /// Returns the bytes that an item occupies, including the pieces of a large value.
    pub(super) fn size_of(&self, found: &FoundItem) -> usize {
        let large = self.large_value(found).map_or(0, |handle| handle.number as usize);
        found.header.cell_bytes() + large
    }

    /// Passes the item to `decide` and applies the returned change. `drafted` is a large value that was
    /// written in advance. The caller frees it if no item takes it.
    pub(super) fn update<'c, R>(
        &mut self,
        key: Lookup<'_>,
        now: Seconds,
        read: Read,
        drafted: Option<Drafted<'c>>,
        decide: impl FnOnce(Option<Item<'_>>) -> (Change<'c>, R),
    ) -> Result<Updated<R>, StoreError> {
        if let Some(shown) = self.shown_stage(key, now.0) {
            let apply = |shard: &mut Self, change| shard.replace_hidden(key, now, read, drafted, change);
            return self.update_staged(key, now, &shown, decide(Some(shown)), apply);
        }
        self.update_item(key, now, read, drafted, decide)
    }

    /// Applies a change to the item that a stage hides. Returns its cas unique.
    #[cold]
    fn replace_hidden<'c>(
        &mut self,
        key: Lookup<'_>,
        now: Seconds,
        read: Read,
        drafted: Option<Drafted<'c>>,
        change: Change<'c>,
    ) -> Result<u64, StoreError> {
        let updated = self.update_item(key, now, read, drafted, |_hidden| (change, ()))?;
        Ok(updated.cas)
    }

    #[inline(always)]
    fn update_item<'c, R>(
        &mut self,
        key: Lookup<'_>,
        now: Seconds,
        read: Read,
        drafted: Option<Drafted<'c>>,
        decide: impl FnOnce(Option<Item<'_>>) -> (Change<'c>, R),
    ) -> Result<Updated<R>, StoreError> {
        let now = now.0;
        let reserve = self.ensure_reserve(now);
        let found = self.find_alive(key, now, false);
        let told = matches!(read, Read::WithCas | Read::PeekWithCas);
        let (change, result) = decide(found.as_ref().map(|found| self.view(found, now)));
        let cas = match (change, found) {
            (Change::Put(new), found) => {
                if !reserve {
                    return Err(self.refuse_write(now));
                }
                if !self.orders.is_empty() {
                    self.note_written(key);
                }
                let stored = self.put(key, found, &new, drafted, told, now);
                // Remove the flash copy after the write, because eviction may just have moved the old item to
                // flash.
                self.forget_on_flash(key);
                stored?
            }
            (Change::Restore(new), None) if reserve => self.restore(key, &new, drafted, now)?,
            (Change::Restore(_), _) => 0,
            (Change::Keep, Some(found)) if told => {
                self.note(&found, now, Read::PeekWithCas);
                self.cas_of(&found)
            }
            (Change::Patch(patch), Some(found)) => {
                let patched = self.patch(&found, patch, told, now);
                self.forget_on_flash(key);
                patched?
            }
            (Change::Delete, found) => {
                if let Some(found) = found {
                    self.unlink(key.hash, &found);
                }
                self.forget_on_flash(key);
                0
            }
            (Change::Keep, Some(_)) | (Change::Keep | Change::Patch(_), None) => 0,
        };
        if told {
            self.log.note_cas_sent(cas);
        }
        Ok(Updated { result, cas })
    }

    /// Removes an item from the index and frees its cell.
    fn unlink(&mut self, hash: u64, found: &FoundItem) {
        self.index.remove(&mut self.arena, hash, found.slot);
        self.kill(found.loc, found.header);
    }

    /// Frees the cell of an item that was removed from the index, and the pieces of its value if it is large.
    fn kill(&mut self, loc: Location, header: Header) {
        if header.has(item::LARGE) {
            let handle = Handle::read(self.arena.tail(loc.pos()), header);
            self.disown_large(handle.row);
        }
        self.counters.item_bytes -= header.cell_bytes() as u64;
        self.log.kill(&mut self.arena, loc.pos(), header);
    }

    /// Removes and counts an expired or flushed item. `by_read` is true if a read request found it.
    fn drop_gone(&mut self, hash: u64, found: &FoundItem, now: u32, by_read: bool) {
        let flushed = self.log.is_flushed(&self.arena, found.loc.pos());
        self.counters.get_flushed += u64::from(by_read && flushed);
        self.counters.get_expired +=
            u64::from(by_read && !flushed && self.window.has_expired(found.header, now));
        self.count_gone(found, flushed);
        self.unlink(hash, found);
    }

    fn count_gone(&mut self, found: &FoundItem, flushed: bool) {
        let header = found.header;
        if flushed {
            self.counters.flushed += 1;
        } else {
            self.forget_copy(found.loc, header);
            self.counters.expired += 1;
            self.counters.expired_unfetched += u64::from(!header.has(item::FETCHED));
        }
    }

    /// Schedules a flush for time `at`, replacing any pending one.
    pub(super) fn flush(&mut self, at: u32, now: u32) {
        // A flush that is due has happened for the clients, even if this shard has not applied it yet.
        self.flush_if_due(now);
        self.flush_at = Some(at);
        self.flush_if_due(now);
    }

    /// The time of the delayed flush that is still pending at `now`.
    pub(super) fn pending_flush(&mut self, now: u32) -> Option<u32> {
        self.flush_if_due(now);
        self.flush_at
    }

    /// Returns an upper bound of the cas uniques that this shard has generated.
    pub(super) fn cas_max(&self) -> u64 {
        self.log.cas_max(&self.arena)
    }

    pub(super) fn continue_after_cas(&mut self, cas: u64) {
        self.log.note_cas_sent(cas);
    }

    /// If the item's value is large and stored in pieces, returns its length and its index in the table of
    /// large values.
    #[inline]
    pub(super) fn large_value(&self, found: &FoundItem) -> Option<Handle> {
        let is_large = found.header.has(item::LARGE);
        is_large.then(|| Handle::read(self.arena.tail(found.loc.pos()), found.header))
    }

    /// Returns a handle to the item's value, if the value is too long to copy while holding the shard lock.
    #[inline]
    pub(super) fn is_long(&self, found: &FoundItem) -> Option<Handle> {
        self.large_value(found)
            .filter(|handle| handle.number as usize > LOCKED_COPY_BYTES_MAX)
    }

    /// Prefetches the first index bucket for `hash` and returns its position.
    #[inline(always)]
    pub(super) fn line_ahead(&self, hash: u64) -> usize {
        let line = self.index.first_line(&self.arena, hash);
        self.arena.fetch_ahead(line, 1);
        line
    }

    /// Returns the first tag match for `hash` in this bucket and prefetches its cell.
    #[inline(always)]
    pub(super) fn cell_ahead(&self, line: usize, hash: u64) -> Option<IndexHit> {
        let near = Index::first_match(&self.arena, line, hash)?;
        self.arena.fetch_ahead(near.loc.pos(), CELL_LINES_AHEAD);
        Some(near)
    }

    #[inline]
    pub(super) fn flush_if_due(&mut self, now: u32) {
        if self.flush_at.is_some_and(|at| at <= now) {
            self.flush_at = None;
            if let Some(tier) = &self.tier {
                tier.drives.remove_all();
            }
            self.log.flush(&mut self.arena);
            self.stages.drop_where(|_| true);
            self.idle_times = IdleTimes::default();
            self.reclaim.restart_expiry_scan();
        }
    }

    #[inline]
    fn hash_at(&self, loc: Location) -> u64 {
        self.hasher.hash_one(key_of(&self.arena, loc))
    }

    /// Adds a bucket to the index if its load is too high.
    fn grow_index(&mut self) {
        let hasher = &self.hasher;
        self.index.grow(&mut self.arena, &mut self.ghosts, |arena, loc| {
            hasher.hash_one(key_of(arena, loc))
        });
    }

    /// Visits the live items of `buckets` buckets, starting at `from`. Returns the next position, if any.
    pub(super) fn scan(
        &mut self,
        from: usize,
        buckets: usize,
        now: u32,
        visit: &mut impl FnMut(&[u8], Item<'_>),
    ) -> Option<usize> {
        self.flush_if_due(now);
        if from == 0 {
            self.stages.scan(now, visit);
        }
        self.index.scan(&self.arena, from, buckets, |slot, loc| {
            let found = FoundItem {
                slot,
                loc,
                header: Header::read(self.arena.tail(loc.pos())),
                freq: Index::freq(&self.arena, slot),
            };
            let key = key_of(&self.arena, loc);
            if !self.is_gone(&found, now) && !self.is_forgotten(key) {
                visit(key, self.view(&found, now));
            }
        })
    }

    /// Registers a listener for evictions.
    pub(super) fn report_evictions_to(&mut self, listener: Arc<dyn EvictionListener>) {
        self.eviction_listener = Some(listener);
    }

    /// How many seconds the latest evicted items that were in use had been idle.
    pub(super) fn idle_times(&self, now: u32) -> &[u32] {
        self.idle_times.current(now)
    }

    /// This shard's gauges and counters.
    pub(super) fn counters(&self) -> StoreCounters {
        let frame = self.arena.frame_bytes() as u64;
        let segments = u64::from(self.log.segments() + self.heap.frames) * frame;
        let index = self.index.frames() as u64 * frame;
        let ghosts = self.ghosts.frames() as u64 * frame;
        StoreCounters {
            items: self.index.items() as u64,
            used_bytes: segments + index + ghosts,
            segment_bytes: segments,
            index_bytes: index,
            ghost_bytes: ghosts,
            large_bytes: self.large.bytes as u64,
            ..self.counters
        }
    }
}

/// Returns the key of the item stored at `loc`.
#[inline]
fn key_of(arena: &Arena, loc: Location) -> &[u8] {
    let cell = arena.tail(loc.pos());
    &cell[item::HEADER_BYTES..item::HEADER_BYTES + usize::from(cell[0])]
}
