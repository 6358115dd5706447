//! The statistics of memcached that do not mean what their names suggest. Each comment names the place in its source.

use std::io;

use crate::plain::Connection;
use crate::stats::ServerStats;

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

/// Like [`ServerStats::ask`], but `flushes` is 0 if the server has carried out no flush.
pub async fn stats_without_refused_flushes(connection: &mut Connection) -> io::Result<ServerStats> {
    let mut stats = ServerStats::ask(connection).await?;
    if stats.flushes > 0
        && (stats.is_flush_disabled || stats.process.is_memcached && has_refused_flushes(connection).await)
    {
        stats.flushes = 0;
    }
    Ok(stats)
}
