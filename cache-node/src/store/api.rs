//! Types of the store's interface: lookups, changes and counters. They do not depend on the layout of items in memory.

/// Coarse time inside one store: whole seconds since shortly before its creation (so "now" is never zero).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Seconds(pub u32);

/// Configuration of a store.
#[derive(Debug, Clone)]
pub struct StoreConfig {
    /// Memory limit for segments, index, eviction history and large values together (`-m`).
    pub memory_limit_bytes: u64,
    /// The largest key, flags and value together (`-I`).
    pub item_size_max_bytes: u64,
    /// Shards, a power of two; `None`: chosen from the memory and the threads.
    pub shards: Option<usize>,
    /// Bytes per segment, a power of two; `None`: chosen from the memory of one shard.
    pub segment_bytes: Option<usize>,
    /// `false` (`-M`): a full store answers [`StoreError::OutOfMemory`] instead of evicting.
    pub evict: bool,
    /// Threads that will call the store.
    pub threads: usize,
}

impl Default for StoreConfig {
    /// The defaults of memcached: 64 MiB, items up to 1 MiB, eviction, four threads.
    fn default() -> Self {
        Self {
            memory_limit_bytes: 64 << 20,
            item_size_max_bytes: 1 << 20,
            shards: None,
            segment_bytes: None,
            evict: true,
            threads: 4,
        }
    }
}

/// A key with its hash, made once per request by [`Store::lookup`](super::Store::lookup).
#[derive(Debug, Clone, Copy)]
pub struct Lookup<'k> {
    /// 1 to 250 bytes.
    pub key: &'k [u8],
    /// The store's own hash of the key.
    pub hash: u64,
}

/// How a visit counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Read {
    /// An access: raises the item's standing, marks it fetched, notes the time.
    Plain,
    /// As `Plain`, and the client is told the cas unique, which must from then on stay the same until the item
    /// changes. In [`update`](super::Store::update): the cas unique in the result will be told.
    WithCas,
    /// Leaves no trace (`me`, `mg` with `u`) ...
    Peek,
    /// ... except that the client is told the cas unique.
    PeekWithCas,
}

/// What [`update`](super::Store::update) shall do with the item.
#[derive(Debug)]
pub enum Change<'a> {
    /// Leave everything as it is.
    Keep,
    /// Delete the item, if there is one.
    Delete,
    /// Store an item: a new one, or in place of the one seen.
    Put(NewItem<'a>),
    /// Store an item that is on flash, where it stays. Nothing happens if memory has one.
    Restore(NewItem<'a>),
    /// Change the item's marks and expiry; nothing happens if there is none.
    Patch(Patch),
}

/// An item to store.
#[derive(Debug)]
pub struct NewItem<'a> {
    /// The client's opaque number.
    pub flags: u32,
    /// When it stops being visible; a second not after now means at once.
    pub expires: Option<Seconds>,
    /// The value.
    pub body: NewValue<'a>,
    /// A cas unique given by the client (meta flag `E`); else the store makes one.
    pub cas: Option<u64>,
    /// Marked stale.
    pub stale: bool,
    /// A client has been told to refill it.
    pub win_sent: bool,
    /// Carries the mark of having been read.
    pub fetched: bool,
}

impl<'a> NewItem<'a> {
    /// A plain item with this value: no flags, no expiry, no marks.
    #[must_use]
    pub fn new(value: &'a [u8]) -> Self {
        Self {
            flags: 0,
            expires: None,
            body: NewValue::Replace(value),
            cas: None,
            stale: false,
            win_sent: false,
            fetched: false,
        }
    }
}

/// The value of an item to store.
#[derive(Debug, Clone, Copy)]
pub enum NewValue<'a> {
    /// These bytes.
    Replace(&'a [u8]),
    /// The old value (empty if there is none), then these bytes.
    Append(&'a [u8]),
    /// These bytes, then the old value.
    Prepend(&'a [u8]),
}

/// Where bytes are added to a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// As `prepend` does.
    Front,
    /// As `append` does.
    Back,
}

/// Changes that leave the value alone.
#[derive(Debug, Clone, Copy, Default)]
pub struct Patch {
    /// A new expiry (`Some(None)`: never).
    pub expires: Option<Option<Seconds>>,
    /// A new stale mark.
    pub stale: Option<bool>,
    /// A new win mark.
    pub win_sent: Option<bool>,
    /// A new fetched mark; `Some(true)` also counts as an access (`gat`, `touch`, `mg T`).
    pub fetched: Option<bool>,
    /// What happens to the cas unique.
    pub cas: CasPatch,
}

/// What a [`Patch`] does to the cas unique.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum CasPatch {
    /// Nothing.
    #[default]
    Keep,
    /// The store makes a new one.
    New,
    /// The client gave one (meta flag `E`).
    Set(u64),
}

/// The result of an [`update`](super::Store::update).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Updated<R> {
    /// What `decide` said.
    pub result: R,
    /// The cas unique of the item made, changed or kept, if the update was made [`Read::WithCas`]: else nobody may be
    /// told. Zero if there is no item.
    pub cas: u64,
}

/// Why nothing was stored. The item that was there is still there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// Above the item size limit, or above what one shard can hold.
    #[error("item is too large")]
    TooLarge,
    /// The store is full and may not evict (`-M`), or all of it is being written to at this moment.
    #[error("out of memory")]
    OutOfMemory,
}

macro_rules! store_counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Gauges and totals of a store, summed over its shards.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        pub struct StoreCounters {
            $($(#[$doc])* pub $name: u64,)*
            /// Seconds since the last access of the item evicted last.
            pub last_evicted_idle_seconds: u64,
        }

        impl StoreCounters {
            /// Adds those of another shard.
            pub(super) fn add(&mut self, other: &Self) {
                $(self.$name += other.$name;)*
                self.last_evicted_idle_seconds =
                    self.last_evicted_idle_seconds.max(other.last_evicted_idle_seconds);
            }
        }
    };
}

store_counters! {
    /// Items in the index, including expired items that are not removed yet.
    items,
    /// Size of those items in segments, bytes.
    item_bytes,
    /// Items stored since the start.
    items_stored,
    /// The limit, in bytes.
    limit_bytes,
    /// Bytes of memory in use: segments, index, ghosts and tables.
    used_bytes,
    /// Of those, segments with items.
    segment_bytes,
    /// Of those, index pages.
    index_bytes,
    /// Of those, ghost fingerprints.
    ghost_bytes,
    /// Bytes of large values (they lie in segments, too).
    large_bytes,
    /// Evicted items.
    evicted,
    /// Evicted items that were never read.
    evicted_unfetched,
    /// Evicted items that had an expiry in the future.
    evicted_with_expiry,
    /// Expired items whose memory was freed.
    expired,
    /// Of those, items that were never read.
    expired_unfetched,
    /// Flushed items whose memory was freed.
    flushed,
    /// Reads that found an expired item.
    get_expired,
    /// Reads that found a flushed item.
    get_flushed,
    /// Items moved within the store to free memory.
    moved,
    /// Items that were stored again while the eviction history still had their key.
    ghost_hits,
    /// Stores refused because memory was full.
    out_of_memory,
    /// Stores refused because the item was too large.
    too_large,
}
