//! Types of the store's interface: lookups, changes and counters. They do not depend on the layout of items in memory.

/// A time on the store's clock: whole seconds since shortly before the store was created, so that "now" is
/// never zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Seconds(pub u32);

/// Configuration of a store.
#[derive(Debug, Clone)]
pub struct StoreConfig {
    /// Memory limit for segments, index, eviction history and large values together (`-m`).
    pub memory_limit_bytes: u64,
    /// The maximum item size in bytes, counting key, flags and value (`-I`).
    pub item_size_max_bytes: u64,
    /// The number of shards, a power of two. With `None` it is derived from the memory limit and the thread
    /// count.
    pub shards: Option<usize>,
    /// The segment size in bytes, a power of two. With `None` it is derived from the memory per shard.
    pub segment_bytes: Option<usize>,
    /// Whether a full store evicts items. If `false` (`-M`), writes fail with [`StoreError::OutOfMemory`]
    /// instead.
    pub evict: bool,
    /// The number of threads that will use the store. It influences the number of shards.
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
    /// The key, 1 to 250 bytes long.
    pub key: &'k [u8],
    /// The store's own hash of the key.
    pub hash: u64,
}

/// How a read affects the item's metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Read {
    /// A normal access: raises the item's read count, marks it fetched and updates its access time.
    Plain,
    /// A normal access whose cas unique is sent to the client and must stay stable until the item changes. In
    /// [`update`](super::Store::update), this applies to the resulting cas unique.
    WithCas,
    /// A read that does not count as an access to the item (`me`, or `mg` with the `u` flag).
    Peek,
    /// A read that does not count as an access, but whose cas unique is sent to the client.
    PeekWithCas,
}

/// The change that [`update`](super::Store::update) applies to an item.
#[derive(Debug)]
pub enum Change<'a> {
    /// Leave the item unchanged.
    Keep,
    /// Delete the item, if there is one.
    Delete,
    /// Store a new item, replacing the existing one if there is one.
    Put(NewItem<'a>),
    /// Copy an item from flash into memory, keeping the flash copy. Does nothing if the key is in memory.
    Restore(NewItem<'a>),
    /// Change only the item's metadata, such as its expiry or stale flag. This does nothing if the item does
    /// not exist.
    Patch(Patch),
}

/// The value and metadata of an item that is about to be stored.
#[derive(Debug)]
pub struct NewItem<'a> {
    /// The opaque client flags.
    pub flags: u32,
    /// The expiry time. A time at or before now means already expired.
    pub expires: Option<Seconds>,
    /// The new value, or the bytes to append or prepend to the old value.
    pub body: NewValue<'a>,
    /// A cas unique assigned by the client (meta flag `E`). With `None` the store generates one.
    pub cas: Option<u64>,
    /// Whether the item is marked stale.
    pub stale: bool,
    /// A client has won the lease to refill the item.
    pub win_sent: bool,
    /// Whether the item is marked as fetched.
    pub fetched: bool,
}

impl<'a> NewItem<'a> {
    /// Creates an item with this value, and without flags, expiry or state marks.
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
    /// Replace the whole value with these bytes.
    Replace(&'a [u8]),
    /// Append these bytes to the old value. A missing item counts as empty.
    Append(&'a [u8]),
    /// Prepend these bytes to the old value.
    Prepend(&'a [u8]),
}

/// The end of a value at which bytes are added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// Add the bytes before the value, as `prepend` does.
    Front,
    /// Add the bytes after the value, as `append` does.
    Back,
}

/// A change to an item's metadata that keeps its value. Fields that are `None` stay unchanged.
#[derive(Debug, Clone, Copy, Default)]
pub struct Patch {
    /// The item's new expiry. `Some(None)` means that it never expires.
    pub expires: Option<Option<Seconds>>,
    /// Sets or clears the item's stale flag.
    pub stale: Option<bool>,
    /// Sets or clears the flag that a client has won the lease to refill the item.
    pub win_sent: Option<bool>,
    /// Sets or clears the item's fetched flag. Setting it also counts as an access (`gat`, `touch`, `mg T`).
    pub fetched: Option<bool>,
    /// Whether the item keeps its cas unique or gets a new one.
    pub cas: CasPatch,
}

/// What a [`Patch`] does to the cas unique.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum CasPatch {
    /// Keep the current cas unique.
    #[default]
    Keep,
    /// The store generates a new cas unique.
    New,
    /// Use the client's cas unique (meta flag `E`).
    Set(u64),
}

/// The result of an [`update`](super::Store::update).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Updated<R> {
    /// The value that the update's `decide` callback returned.
    pub result: R,
    /// The item's cas unique after the update, or zero if there is no item. It may be sent to a client only
    /// if the update used [`Read::WithCas`].
    pub cas: u64,
}

/// Why a write failed. The previous item is unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The item exceeds the item size limit, or is too large for one shard.
    #[error("item is too large")]
    TooLarge,
    /// The store is full and may not evict (`-M`), or all memory is held by writes in progress.
    #[error("out of memory")]
    OutOfMemory,
}

/// Why the store cannot grow to its memory limit at present.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// The file system from which its memory is mapped is full.
    NoSpace,
    /// The system refuses to map more memory.
    NoMemory,
}

impl Shortage {
    /// The value of `hearth_memory_shortage` in `stats`. Routers read it.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::NoSpace => "no_space",
            Self::NoMemory => "no_memory",
        }
    }
}

macro_rules! store_counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Gauges and totals of a store, summed over its shards.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        pub struct StoreCounters {
            $($(#[$doc])* pub $name: u64,)*
            /// How many seconds the most recently evicted item had gone without an access.
            pub last_evicted_idle_seconds: u64,
        }

        impl StoreCounters {
            /// Adds another shard's counters.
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
    /// Total size in bytes of all items in the store's segments.
    item_bytes,
    /// Items stored since the start.
    items_stored,
    /// The store's memory limit in bytes.
    limit_bytes,
    /// Bytes of memory in use for item segments, the index and the eviction history.
    used_bytes,
    /// The part of the used memory that holds items: segments, and the pieces of large values.
    segment_bytes,
    /// The part of the used memory that holds index pages.
    index_bytes,
    /// The part of the used memory that holds the eviction history (ghost fingerprints).
    ghost_bytes,
    /// Total bytes of large values, which are stored in pieces.
    large_bytes,
    /// Number of items evicted to free memory.
    evicted,
    /// Evicted items that were never read.
    evicted_unfetched,
    /// Evicted items that had an expiry in the future.
    evicted_with_expiry,
    /// Expired items whose memory was freed.
    expired,
    /// Expired items that were never read.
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
    /// Number of writes refused because memory was full.
    out_of_memory,
    /// Number of writes refused because the item was too large.
    too_large,
}
