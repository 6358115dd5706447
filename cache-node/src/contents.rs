//! Estimates the distribution of item sizes, TTLs and key prefixes from a sample of the items.

use std::collections::HashMap;
use std::sync::atomic::Ordering;

use key_kinds::Kinds;
use serde::Serialize;
use service::charts::dashboard;

use crate::node::Node;
use crate::reuse::{Forecast, Period};
use crate::store::{ScanCursor, Seconds};

/// Number of items sampled for the memory report. It makes the share of a key prefix accurate to one percent.
const ITEMS_MAX: usize = 20_000;
/// Maximum number of prefixes listed. The rest are summed into one entry.
const PREFIXES_SHOWN: usize = 10;
/// A prefix with less than this share of the memory is not listed separately.
const SHARE_MIN: f64 = 0.01;

/// Upper bounds of the size buckets, in bytes.
const SIZES: [u64; 6] = [100, 1000, 10_000, 100_000, 1_000_000, u64::MAX];
/// Upper bounds of the time buckets, in seconds.
const TIMES: [u64; 6] = [60, 600, 3600, 86_400, 604_800, u64::MAX];

/// One histogram bucket of items.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Class {
    /// The inclusive upper bound, or `None` if unbounded.
    pub up_to: Option<u64>,
    /// The fraction of all items that fall into this class.
    pub items: f64,
    /// The fraction of all item memory that the items in this bucket use.
    pub memory: f64,
}

/// Statistics for the items with one key prefix.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct PrefixShare {
    /// The key prefix, or `None` for the entry that sums up all other keys.
    pub prefix: Option<String>,
    pub items: f64,
    pub memory: f64,
    /// The fraction of this prefix's items that were never read.
    pub unread: f64,
}

/// Statistics from a sample of the stored items, such as their sizes, TTLs and key prefixes.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Contents {
    pub sizes: Vec<Class>,
    /// Buckets by remaining TTL. The last is unbounded, but items without an expiry are in `never_expire`.
    pub times_left: Vec<Class>,
    pub never_expire: Class,
    pub prefixes: Vec<PrefixShare>,
}

/// Memory statistics for the dashboard and the metrics.
#[derive(Debug)]
pub(crate) struct MemoryReport {
    pub contents: Contents,
    /// Evicted items by idle time, and the median idle time in seconds.
    pub evicted_after: Vec<Class>,
    pub evicted_after_seconds: Option<u64>,
    pub limit_bytes: u64,
    /// Memory limits to forecast: a smaller one, the current one, a larger one, and double.
    pub limits_bytes: Vec<u64>,
    /// The hit rate forecast for each memory limit in `limits_bytes`, once enough requests have been sampled.
    pub forecast: Option<Forecast>,
}

impl MemoryReport {
    /// Builds the node's memory report. `ages` are the idle times of evicted items, in seconds.
    pub(crate) fn of(node: &Node, mut ages: Vec<u64>) -> Self {
        let limit_bytes = node.memory_limit_bytes.load(Ordering::Relaxed).max(1);
        let mut limits_bytes = dashboard::memory_limits(limit_bytes).to_vec();
        limits_bytes.dedup();
        #[expect(clippy::cast_precision_loss, reason = "a ratio")]
        let factors: Vec<f64> = limits_bytes
            .iter()
            .map(|other| *other as f64 / limit_bytes as f64)
            .collect();
        ages.sort_unstable();
        Self {
            contents: sample_contents(node),
            evicted_after_seconds: ages.get(ages.len() / 2).copied(),
            evicted_after: classes_of_times(ages.into_iter()),
            limit_bytes,
            limits_bytes,
            forecast: node.forecast(Period::Hour, &factors),
        }
    }
}

/// One sampled item.
struct Sample {
    /// The whole key, until the kinds of keys are known.
    prefix: Box<[u8]>,
    bytes: u64,
    left: Option<u64>,
    is_read: bool,
}

#[expect(clippy::cast_precision_loss, reason = "shares")]
fn share(part: u64, whole: u64) -> f64 {
    (1e4 * part as f64 / whole.max(1) as f64).round() / 1e4
}

/// Samples the first items of a scan. Scan order follows the key hash, so the sample is unbiased.
fn sample_contents(node: &Node) -> Contents {
    let now: Seconds = node.store.seconds(node.now());
    let mut samples = Vec::new();
    let mut cursor = Some(ScanCursor::default());
    while let Some(at) = cursor
        && samples.len() < ITEMS_MAX
    {
        cursor = node.store.scan(at, now, &mut |key, item| {
            samples.push(Sample {
                prefix: key.into(),
                bytes: u64::from(item.size_bytes()),
                left: item.expires.map(|at| u64::from(at.0.saturating_sub(now.0))),
                is_read: item.fetched,
            });
        });
    }
    let keys = samples.iter().map(|sample| &*sample.prefix);
    let kinds = Kinds::of_keys(keys, node.config.prefix_delimiter);
    for sample in &mut samples {
        sample.prefix = kinds.name(&sample.prefix).into();
    }
    summary(&samples)
}

fn summary(samples: &[Sample]) -> Contents {
    let all_bytes: u64 = samples.iter().map(|sample| sample.bytes).sum();
    let class = |up_to: u64, is_in: &dyn Fn(&Sample) -> bool| {
        let mut items = 0;
        let mut bytes = 0;
        for sample in samples.iter().filter(|sample| is_in(sample)) {
            items += 1;
            bytes += sample.bytes;
        }
        Class {
            up_to: Some(up_to).filter(|end| *end < u64::MAX),
            items: share(items, samples.len() as u64),
            memory: share(bytes, all_bytes),
        }
    };
    let classes = |ends: &[u64], value: &dyn Fn(&Sample) -> Option<u64>| {
        let starts = std::iter::once(0).chain(ends.iter().map(|end| end.saturating_add(1)));
        let ranges = starts.zip(ends);
        ranges
            .map(|(start, end)| {
                class(*end, &|sample| {
                    value(sample).is_some_and(|value| (start..=*end).contains(&value))
                })
            })
            .collect()
    };
    Contents {
        sizes: classes(&SIZES, &|sample| Some(sample.bytes)),
        times_left: classes(&TIMES, &|sample| sample.left),
        never_expire: class(u64::MAX, &|sample| sample.left.is_none()),
        prefixes: prefixes(samples, all_bytes),
    }
}

fn prefixes(samples: &[Sample], all_bytes: u64) -> Vec<PrefixShare> {
    #[derive(Default, Clone, Copy)]
    struct Sum {
        items: u64,
        bytes: u64,
        unread: u64,
    }
    let mut sums: HashMap<&[u8], Sum> = HashMap::new();
    for sample in samples {
        let sum = sums.entry(&sample.prefix).or_default();
        sum.items += 1;
        sum.bytes += sample.bytes;
        sum.unread += u64::from(!sample.is_read);
    }
    let mut others = sums.remove(&b""[..]).unwrap_or_default();
    let mut sums: Vec<(&[u8], Sum)> = sums.into_iter().collect();
    sums.sort_by_key(|(prefix, sum)| (std::cmp::Reverse(sum.bytes), *prefix));
    let is_shown = |(_, sum): &(&[u8], Sum)| share(sum.bytes, all_bytes) >= SHARE_MIN;
    let shown = sums
        .iter()
        .take(PREFIXES_SHOWN)
        .take_while(|sum| is_shown(sum))
        .count();
    for (_, sum) in sums.drain(shown..) {
        others.items += sum.items;
        others.bytes += sum.bytes;
        others.unread += sum.unread;
    }
    let share_of = |prefix: Option<String>, sum: Sum| PrefixShare {
        prefix,
        items: share(sum.items, samples.len() as u64),
        memory: share(sum.bytes, all_bytes),
        unread: share(sum.unread, sum.items),
    };
    let named = sums
        .iter()
        .map(|(prefix, sum)| share_of(Some(prefix.escape_ascii().to_string()), *sum));
    named
        .chain((others.items > 0).then(|| share_of(None, others)))
        .collect()
}

/// Buckets evicted items by idle time.
fn classes_of_times(seconds: impl Iterator<Item = u64>) -> Vec<Class> {
    let mut counts = [0; TIMES.len()];
    for time in seconds {
        let class = TIMES.iter().position(|end| time <= *end);
        counts[class.unwrap_or(TIMES.len() - 1)] += 1;
    }
    let all = counts.iter().sum();
    let classes = TIMES.iter().zip(counts).map(|(end, count)| Class {
        up_to: Some(*end).filter(|end| *end < u64::MAX),
        items: share(count, all),
        memory: 0.0,
    });
    if all == 0 {
        return Vec::new();
    }
    classes.collect()
}

#[cfg(test)]
mod tests {
    use super::{Sample, classes_of_times, summary};

    #[test]
    fn shares_are_of_items_and_of_memory() {
        let sample = |prefix: &str, bytes, left, is_read| Sample {
            prefix: prefix.as_bytes().into(),
            bytes,
            left,
            is_read,
        };
        let mut samples = vec![
            sample("user:", 900, Some(60), true),
            sample("page:", 9000, None, false),
        ];
        samples.extend((0..98).map(|number| sample(&format!("{number}:"), 1, Some(100_000), false)));
        let contents = summary(&samples);
        assert_eq!(
            (contents.sizes[0].items, contents.sizes[0].memory),
            (0.98, 0.0098)
        );
        assert_eq!(
            (contents.sizes[2].up_to, contents.sizes[2].memory),
            (Some(10_000), 0.9002)
        );
        assert_eq!(
            (contents.times_left[0].items, contents.times_left[4].items),
            (0.01, 0.98)
        );
        assert_eq!(contents.never_expire.memory, 0.9002);
        let prefixes: Vec<_> = contents
            .prefixes
            .iter()
            .map(|share| (share.prefix.as_deref(), share.unread))
            .collect();
        assert_eq!(
            prefixes,
            [(Some("page:"), 1.0), (Some("user:"), 0.0), (None, 1.0)]
        );
        assert!(summary(&[]).prefixes.is_empty());
    }

    #[test]
    fn eviction_ages_are_sorted_into_time_buckets() {
        let ages: Vec<f64> = classes_of_times([5, 60, 61, 1_000_000].into_iter())
            .iter()
            .map(|class| class.items)
            .collect();
        assert_eq!(ages, [0.5, 0.25, 0.0, 0.0, 0.0, 0.25]);
        assert!(classes_of_times(std::iter::empty()).is_empty());
    }
}
