//! The dashboard's memory breakdown and hit rate forecast, as metrics.

use service::{exposition::Exposition, metrics};

use crate::contents::{Class, MemoryReport};

/// Labels for the size buckets of [`crate::contents`], in bucket order.
const SIZES: [&str; 6] = [
    "up to 100 B",
    "up to 1 kB",
    "up to 10 kB",
    "up to 100 kB",
    "up to 1 MB",
    "over 1 MB",
];
const TIMES: [&str; 6] = [
    "up to 1 min",
    "up to 10 min",
    "up to 1 hour",
    "up to 1 day",
    "up to 1 week",
    "over 1 week",
];

/// Pairs each bucket label with that bucket's share. The shares are 0 if `classes` is empty.
fn shares(
    names: [&'static str; 6],
    classes: &[Class],
    of: fn(&Class) -> f64,
) -> impl Iterator<Item = (&'static str, f64)> {
    let shares = classes.iter().map(of).chain(std::iter::repeat(0.0));
    names.into_iter().zip(shares)
}

pub(crate) fn write(page: &mut Exposition, report: &MemoryReport) {
    let contents = &report.contents;
    let times = shares(TIMES, &contents.times_left, |class| class.memory);
    let prefixes = contents.prefixes.iter();
    let limits: Vec<String> = report.limits_bytes.iter().map(u64::to_string).collect();
    let hit_rates = report.forecast.iter().flat_map(|forecast| &forecast.hit_rates);
    let hit_rates = hit_rates.copied().chain(std::iter::repeat(f64::NAN));
    metrics! { page;
        gauge "cache_node_memory_by_size_ratio" by "size" = shares(SIZES, &contents.sizes, |class| class.memory),
            "Share of the memory by the size of its items, from a sample.";
        gauge "cache_node_memory_by_ttl_ratio" by "ttl" = times.chain([("never expires", contents.never_expire.memory)]),
            "Share of the memory by the time that its items have left, from a sample.";
        gauge "cache_node_memory_by_prefix_ratio" by "prefix" =
            prefixes.map(|one| (one.prefix.as_deref().unwrap_or("other keys"), one.memory)),
            "Share of the memory by the beginning of the keys, from a sample. Only the ten largest prefixes are named.";
        gauge "cache_node_evictions_by_age_ratio" by "age" = shares(TIMES, &report.evicted_after, |class| class.items),
            "Share of the recent evictions by the time for which the item had not been used.";
        gauge "cache_node_forecast_hit_ratio" by "limit_bytes" = limits.iter().map(String::as_str).zip(hit_rates),
            "Expected hit rate with another memory limit. NaN until the node has seen enough requests.";
    }
}
