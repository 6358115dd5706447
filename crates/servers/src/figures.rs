//! The statistics of memcached that do not mean what their names suggest. Each comment names the place in its source.

use std::collections::HashMap;
use std::io;

use crate::plain::Connection;
use crate::process::Process;

/// The counters of live items that were removed to make room. No item is in two of them.
///
/// `evictions` counts only the tail of an LRU (`items.c`). The others count the items in a page that moves to another
/// slab class (`slabs.c`), those in an overwritten page of extstore (`extstore.c`), and those that its compaction
/// loses or leaves behind (`storage.c`). A `cache-node` reports its flash tier under the same names.
pub const EVICTIONS: [&str; 5] = [
    "evictions",
    "slab_reassign_evictions_nomem",
    "extstore_objects_evicted",
    "extstore_compact_lost",
    "extstore_compact_skipped",
];

/// A `cache-node` with `-F` reports this statistic, because it counts `cmd_flush` as memcached does.
pub const FLUSH_DISABLED: &str = "hearth_flush_disabled";

/// After how long without use a `cache-node` evicts items that were in use. It is missing while it evicts none.
///
/// `evicted_time` cannot tell that, because most evicted items were never read, and leave much sooner.
pub const IDLE_EVICTION_SECONDS: &str = "hearth_idle_eviction_seconds";

/// The memory that holds the items of a memcached with extstore.
///
/// Its `bytes` counts the whole value of an item that has only its header in memory (`storage_write`), even after the
/// value was overwritten on disk. Its `total_malloced` is the limit from the start.
pub async fn bytes_in_slabs(connection: &mut Connection) -> io::Result<u64> {
    let slabs = connection.stats_of(b"slabs").await?;
    let of_class = |(name, chunks): (&String, &String)| {
        let size = slabs.get(&format!("{}:chunk_size", name.strip_suffix(":used_chunks")?))?;
        Some(chunks.parse::<u64>().ok()?.saturating_mul(size.parse().ok()?))
    };
    Ok(slabs.iter().filter_map(of_class).fold(0, u64::saturating_add))
}

/// Whether a memcached has refused each `flush_all` that it has got.
///
/// `cmd_flush` counts the command before `-F` or a bad argument rejects it (`process_flush_all_command`). Only one that
/// is accepted sets `oldest`.
pub async fn has_refused_flushes(connection: &mut Connection) -> bool {
    let settings = connection.stats_of(b"settings").await;
    settings.is_ok_and(|settings| settings.get("oldest").is_some_and(|oldest| oldest == "0"))
}

/// Like [`Connection::stats`], but `cmd_flush` is 0 if the server has carried out no flush.
pub async fn stats_without_refused_flushes(
    connection: &mut Connection,
) -> io::Result<HashMap<String, String>> {
    let mut stats = connection.stats().await?;
    let has_flushes = stats.get("cmd_flush").is_some_and(|count| count != "0");
    let is_memcached = || Process::of(|name| stats.get(name)).is_memcached;
    if has_flushes
        && (stats.contains_key(FLUSH_DISABLED) || is_memcached() && has_refused_flushes(connection).await)
    {
        stats.insert("cmd_flush".to_owned(), "0".to_owned());
    }
    Ok(stats)
}
