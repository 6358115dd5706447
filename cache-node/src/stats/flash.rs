//! Flash tier statistics under the names of memcached's extstore, so that existing tools can read them.

use super::lines::Lines;
use crate::drives::Drives;

/// The flash tier's write unit in bytes. Statistics report it as an extstore page.
const PAGE_BYTES: u64 = 1 << 20;

/// Writes the flash tier's part of the plain `stats`.
pub(super) fn general(flash: &Drives, lines: &mut Lines<'_>) {
    let figures = flash.figures();
    let pages = figures.size_bytes / PAGE_BYTES;
    let used = figures.used_bytes.div_ceil(PAGE_BYTES).min(pages);
    lines
        .line("get_extstore", figures.reads)
        .line("get_aborted_extstore", figures.reads_refused + figures.reads_late)
        .zeros("get_oom_extstore recache_from_extstore")
        .line("miss_from_extstore", figures.read_errors + figures.damaged)
        .line("badcrc_from_extstore", figures.damaged)
        .zeros("extstore_compact_lost")
        .line("extstore_compact_rescues", figures.rescued)
        .zeros("extstore_compact_skipped")
        .line("extstore_page_allocs", figures.written_bytes / PAGE_BYTES)
        .line("extstore_page_evictions", figures.segments_evicted)
        .line("extstore_page_reclaims", figures.segments_reclaimed)
        .line("extstore_pages_free", pages - used)
        .line("extstore_pages_used", used)
        .line("extstore_objects_evicted", figures.dropped)
        .line("extstore_objects_read", figures.reads)
        .line("extstore_objects_written", figures.stored)
        .line("extstore_objects_used", figures.items)
        .zeros("extstore_bytes_evicted")
        .line("extstore_bytes_written", figures.written_bytes)
        .line("extstore_bytes_read", figures.read_bytes)
        .line("extstore_bytes_used", figures.used_bytes)
        .line(
            "extstore_bytes_fragmented",
            figures.used_bytes.saturating_sub(figures.live_bytes),
        )
        .line("extstore_limit_maxbytes", figures.size_bytes)
        .line("extstore_io_queue", figures.reads_waiting);
    own(flash, lines);
}

/// Writes the statistics that memcached lacks. They are also the reply to `stats extstore`.
pub(super) fn own(flash: &Drives, lines: &mut Lines<'_>) {
    let figures = flash.figures();
    lines
        .line("hearth_flash_items_refused", figures.refused)
        .line("hearth_flash_write_errors", figures.write_errors)
        .line("hearth_flash_memory_bytes", figures.memory_bytes);
}
