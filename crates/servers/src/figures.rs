//! The statistics of memcached that do not mean what their names suggest. Each comment names the place in its source.

use std::io;

use crate::plain::Connection;
use crate::stats::ServerStats;

/// The memory that holds the items of a memcached with extstore.
///
/// Its `bytes` counts the whole value of an item that has only its header in memory (`storage_write`), even after the
/// value was overwritten on disk. Its `total_malloced` is the limit from the start.
pub async fn bytes_in_slabs(connection: &mut Connection) -> io::Result<u64> {
    Ok(SlabBytes::ask(connection).await?.used)
}

/// The memory in the chunks of all slab classes of a memcached.
#[derive(Debug, Clone, Copy, Default)]
pub struct SlabBytes {
    pub used: u64,
    pub total: u64,
}

impl SlabBytes {
    /// Sends `stats slabs`, and reads the reply.
    pub async fn ask(connection: &mut Connection) -> io::Result<Self> {
        let slabs = connection.stats_of(b"slabs").await?;
        let mut bytes = Self::default();
        for class in slabs.keys().filter_map(|name| name.strip_suffix(":chunk_size")) {
            let number = |name: &str| match slabs.get(&format!("{class}:{name}")) {
                Some(value) => value.parse::<u64>().unwrap_or(0),
                None => 0,
            };
            let size = number("chunk_size");
            bytes.used = bytes
                .used
                .saturating_add(number("used_chunks").saturating_mul(size));
            bytes.total = bytes
                .total
                .saturating_add(number("total_chunks").saturating_mul(size));
        }
        Ok(bytes)
    }
}

/// Whether a memcached has refused each `flush_all` that it has got.
///
/// `cmd_flush` counts the command before `-F` or a bad argument rejects it (`process_flush_all_command`). Only one that
/// is accepted sets `oldest`.
async fn has_refused_flushes(connection: &mut Connection) -> bool {
    let settings = connection.stats_of(b"settings").await;
    settings.is_ok_and(|settings| settings.get("oldest").is_some_and(|oldest| oldest == "0"))
}

/// Sets `stats.flushes` to 0 if the server has carried out no flush.
pub async fn discount_refused_flushes(connection: &mut Connection, stats: &mut ServerStats) {
    if stats.flushes > 0
        && (stats.is_flush_disabled || stats.process.is_memcached && has_refused_flushes(connection).await)
    {
        stats.flushes = 0;
    }
}

/// Like [`ServerStats::ask`], but `flushes` is 0 if the server has carried out no flush.
pub async fn stats_without_refused_flushes(connection: &mut Connection) -> io::Result<ServerStats> {
    let mut stats = ServerStats::ask(connection).await?;
    discount_refused_flushes(connection, &mut stats).await;
    Ok(stats)
}
