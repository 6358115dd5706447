//! Metrics by the prefix of the key.

use service::exposition::Exposition;
use service::metrics;

use control::shared::Shared;
use proxy::counters::hot_keys::FOLLOW_EVERY;
use proxy::counters::prefixes::PrefixCounts;

pub(super) fn prefixes(page: &mut Exposition, shared: &Shared) {
    let named = shared
        .proxy
        .registry
        .prefixes()
        .into_iter()
        .map(|(prefix, counts)| match &*prefix {
            [] => ("other keys".to_owned(), counts),
            prefix => (prefix.escape_ascii().to_string(), counts),
        });
    let named: Vec<_> = named.collect();
    let each = |of: fn(&PrefixCounts) -> u64| {
        let named = named.iter();
        named.map(move |(prefix, counts)| (prefix.as_str(), of(counts) * FOLLOW_EVERY))
    };
    metrics! { page;
        counter "router_prefix_requests_total" by "prefix" = each(|counts| counts.requests),
            "Requests of clients for up to 32 prefixes of keys, estimated from one request in 64";
        counter "router_prefix_hits_total" by "prefix" = each(|counts| counts.hits),
            "Gets that found their key, estimated from one request in 64";
        counter "router_prefix_misses_total" by "prefix" = each(|counts| counts.misses),
            "Gets that missed or failed, estimated from one request in 64";
        counter "router_prefix_bytes_total" by "prefix" = each(|counts| counts.bytes),
            "Bytes of writes and of the values that gets returned, estimated from one request in 64";
    }
}
