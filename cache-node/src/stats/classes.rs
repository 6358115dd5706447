//! `stats items` and `stats slabs`. Hearth has no slab classes, so it reports the whole store as one class.

use bytes::BytesMut;

use super::lines::Lines;
use crate::node::Node;

/// The number of the single slab class under which the whole store is reported, for tools that expect
/// classes.
const CLASS: u32 = 1;

/// Writes the reply to `stats items`. As in memcached, it has no lines while the store is empty.
pub(super) fn items(node: &Node, out: &mut BytesMut) {
    let store = node.store.counters();
    let items = node.items();
    if items == 0 {
        return;
    }
    Lines::with_prefix(out, format_args!("items:{CLASS}:"))
        .line("number", items)
        .line("number_hot", 0)
        .line("number_warm", 0)
        .line("number_cold", items)
        .line("number_temp", 0)
        .zeros("age_hot age_warm age")
        .line("mem_requested", store.item_bytes)
        .line("evicted", store.evicted)
        .line("evicted_nonzero", store.evicted_with_expiry)
        .line("evicted_time", store.last_evicted_idle_seconds)
        .line("outofmemory", store.out_of_memory)
        .line("tailrepairs", 0)
        .line("reclaimed", store.expired + store.flushed)
        .line("expired_unfetched", store.expired_unfetched)
        .line("evicted_unfetched", store.evicted_unfetched)
        .line(
            "evicted_active",
            store.evicted.saturating_sub(store.evicted_unfetched),
        )
        .line("crawler_reclaimed", store.expired + store.flushed)
        .zeros("crawler_items_checked lrutail_reflocked moves_to_cold")
        .line("moves_to_warm", store.moved)
        .zeros("moves_within_lru direct_reclaims hits_to_hot hits_to_warm")
        .line("hits_to_cold", node.totals_since_reset().get_hits)
        .zeros("hits_to_temp");
}

/// Writes the reply to `stats slabs`. Each item counts as a chunk, and each mebibyte of segments as a page.
pub(super) fn slabs(node: &Node, out: &mut BytesMut) {
    let totals = node.totals_since_reset();
    let store = node.store.counters();
    // As in memcached, the class stays listed after its items are gone.
    let in_use = store.items > 0 || store.items_stored > 0;
    if in_use {
        let mean_item = store.item_bytes.div_ceil(store.items.max(1)).max(1);
        let per_page = (1 << 20) / mean_item;
        Lines::with_prefix(out, format_args!("{CLASS}:"))
            .line("chunk_size", mean_item)
            .line("chunks_per_page", per_page)
            .line("total_pages", store.segment_bytes.div_ceil(1 << 20))
            .line("total_chunks", store.items)
            .line("used_chunks", store.items)
            .zeros("free_chunks free_chunks_end")
            .line("get_hits", totals.get_hits)
            .line("cmd_set", totals.cmd_set)
            .line("delete_hits", totals.delete_hits)
            .line("incr_hits", totals.incr_hits)
            .line("decr_hits", totals.decr_hits)
            .line("cas_hits", totals.cas_hits)
            .line("cas_badval", totals.cas_badval)
            .line("touch_hits", totals.touch_hits);
    }
    Lines::new(out)
        .line("active_slabs", u8::from(in_use))
        .line("total_malloced", store.used_bytes);
}
