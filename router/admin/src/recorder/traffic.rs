//! What clients have requested in the last minute: in all, by prefix and by key. The figures of several routers
//! can be added up.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use admin_api::key_text;
use miss_reason::{ByReason, Causes, add_causes, sentence};
use serde::{Deserialize, Serialize};
use service::history::Counted;

use crate::misses::report;
use proxy::counters::hot_keys::{FOLLOW_EVERY, HotKey};
use proxy::counters::large_keys::Carried;
use proxy::counters::prefixes::ByPrefix;

const WINDOW: Duration = Duration::from_secs(60);
/// How many keys are listed for their requests, and how many for their bytes.
const KEYS_SHOWN: usize = 20;

/// A router's counters at one time.
#[derive(Debug, Clone)]
pub(crate) struct Reading {
    pub at: Instant,
    pub all: Counted,
    pub prefixes: ByPrefix,
}

/// The readings of each second of the last minute, oldest first. With longer steps, the rates would not cover a minute.
#[derive(Debug, Default)]
pub(crate) struct Readings(VecDeque<Reading>);

impl Readings {
    pub(crate) fn add(&mut self, reading: Reading) {
        self.0.retain(|old| reading.at <= old.at + WINDOW);
        self.0.push_back(reading);
    }

    /// The time that the rates cover at `now`.
    pub(crate) fn period(&self, now: Instant) -> Duration {
        let first = self.0.front().map_or(now, |first| first.at);
        (now - first).max(Duration::from_secs(1))
    }

    /// The counts by prefix at the oldest reading.
    pub(crate) fn first_prefixes(&self) -> ByPrefix {
        self.0
            .front()
            .map(|first| first.prefixes.clone())
            .unwrap_or_default()
    }

    /// The traffic between the oldest reading and `now`. `sampled` has the samples of that time, and `reasons` the misses
    /// per second of each prefix.
    #[expect(clippy::cast_precision_loss, reason = "rates")]
    pub(crate) fn until(
        &self,
        now: &Reading,
        sampled: &ByPrefix,
        (hot_keys, large_keys): (&[HotKey], &BTreeMap<Vec<u8>, Carried>),
        (reasons, miss_causes): (&report::ByPrefix, Causes),
    ) -> Traffic {
        let before = self.0.front().unwrap_or(now);
        let seconds = self.period(now.at).as_secs_f64();
        let rate = |now: u64, before: u64| now.saturating_sub(before) as f64 / seconds;
        let mut large_bytes = BTreeMap::<_, f64>::new();
        for (key, carried) in large_keys {
            let prefixes = sampled.keys().filter(|prefix| key.starts_with(prefix));
            *large_bytes
                .entry(prefixes.max_by_key(|prefix| prefix.len()))
                .or_default() += rate(carried.bytes, 0);
        }
        let prefixes = sampled.iter().map(|(prefix, counts)| {
            let large_bytes = large_bytes.get(&Some(prefix)).copied().unwrap_or(0.0);
            let rate = |samples| rate(samples, 0) * FOLLOW_EVERY as f64;
            Share {
                name: key_text::write(prefix),
                requests_per_second: rate(counts.requests),
                hits_per_second: rate(counts.hits),
                misses_per_second: rate(counts.misses),
                bytes_per_second: rate(counts.bytes).max(large_bytes),
                miss_reasons: reasons.get(prefix).copied(),
                main_reason: None,
            }
        });
        let requests_per_second = rate(now.all.requests, before.all.requests);
        let large = large_keys.iter().map(|(key, carried)| Share {
            name: key_text::write(key),
            requests_per_second: rate(carried.values, 0),
            bytes_per_second: rate(carried.bytes, 0),
            ..Share::default()
        });
        let keys = hot_keys.iter().map(|hot| Share {
            name: key_text::write(&hot.key),
            requests_per_second: hot.share * requests_per_second,
            bytes_per_second: hot.share * requests_per_second * hot.bytes as f64,
            ..Share::default()
        });
        Traffic {
            requests_per_second,
            hits_per_second: rate(now.all.hits, before.all.hits),
            misses_per_second: rate(now.all.misses, before.all.misses),
            errors_per_second: rate(now.all.errors, before.all.errors),
            miss_reasons: report::sum(reasons.values().copied()),
            miss_causes,
            prefixes: merged(prefixes),
            keys: largest(merged(larger(keys.chain(large)))),
        }
    }
}

/// The traffic of one prefix or key, estimated from samples. A key's hits and misses are not counted.
#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Share {
    /// The prefix or key, with escapes for bytes that cannot be printed. It is empty for all other keys.
    name: String,
    requests_per_second: f64,
    #[serde(default, skip_serializing_if = "is_zero")]
    hits_per_second: f64,
    #[serde(default, skip_serializing_if = "is_zero")]
    misses_per_second: f64,
    bytes_per_second: f64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    miss_reasons: Option<ByReason>,
    /// The largest of `miss_reasons` in plain words.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    main_reason: Option<String>,
}

fn is_zero(rate: &f64) -> bool {
    *rate == 0.0
}

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Traffic {
    pub requests_per_second: f64,
    pub hits_per_second: f64,
    pub misses_per_second: f64,
    pub errors_per_second: f64,
    /// The misses per second by reason.
    #[serde(default)]
    pub miss_reasons: ByReason,
    #[serde(default)]
    pub miss_causes: Causes,
    /// The most requested comes first.
    prefixes: Vec<Share>,
    keys: Vec<Share>,
}

impl Traffic {
    pub(crate) fn sum(parts: &[&Self]) -> Self {
        let sum = |of: fn(&Self) -> f64| parts.iter().fold(0.0, |sum, part| sum + of(part));
        let mut miss_causes = Causes::new();
        for part in parts {
            add_causes(&mut miss_causes, &part.miss_causes, 1.0);
        }
        Self {
            miss_causes,
            requests_per_second: sum(|part| part.requests_per_second),
            hits_per_second: sum(|part| part.hits_per_second),
            misses_per_second: sum(|part| part.misses_per_second),
            errors_per_second: sum(|part| part.errors_per_second),
            miss_reasons: report::sum(parts.iter().map(|part| part.miss_reasons)),
            prefixes: merged(parts.iter().flat_map(|part| part.prefixes.iter().cloned())),
            keys: largest(merged(parts.iter().flat_map(|part| part.keys.iter().cloned()))),
        }
    }

    /// Why reads miss, and what helps.
    pub(crate) fn sentence(&self) -> Option<String> {
        let gets = self.hits_per_second + self.misses_per_second;
        sentence(&self.miss_reasons, &self.miss_causes, gets)
    }
}

/// Adds up the shares of the same name, leaves out those without requests, and sorts the rest.
fn merged(shares: impl Iterator<Item = Share>) -> Vec<Share> {
    let mut by_name: BTreeMap<String, Share> = BTreeMap::new();
    for share in shares.filter(|share| share.requests_per_second > 0.0) {
        let sum = by_name.entry(share.name.clone()).or_default();
        sum.name = share.name;
        sum.requests_per_second += share.requests_per_second;
        sum.hits_per_second += share.hits_per_second;
        sum.misses_per_second += share.misses_per_second;
        sum.bytes_per_second += share.bytes_per_second;
        if let Some(reasons) = share.miss_reasons {
            let all = sum.miss_reasons.get_or_insert_default();
            *all += reasons;
            sum.main_reason = all.main().map(|(reason, _)| reason.words().to_owned());
        }
    }
    let mut shares: Vec<Share> = by_name.into_values().collect();
    shares.sort_by(|one, other| other.requests_per_second.total_cmp(&one.requests_per_second));
    shares
}

/// Takes the larger figures of a key that was both sampled and counted.
fn larger(keys: impl Iterator<Item = Share>) -> impl Iterator<Item = Share> {
    let mut by_name: BTreeMap<String, Share> = BTreeMap::new();
    for key in keys {
        let known = by_name.entry(key.name.clone()).or_default();
        known.name = key.name;
        known.requests_per_second = known.requests_per_second.max(key.requests_per_second);
        known.bytes_per_second = known.bytes_per_second.max(key.bytes_per_second);
    }
    by_name.into_values()
}

/// Keeps the first keys, and those with the most bytes.
fn largest(keys: Vec<Share>) -> Vec<Share> {
    let mut by_bytes: Vec<usize> = (0..keys.len()).collect();
    by_bytes.sort_by(|one, other| {
        keys[*other]
            .bytes_per_second
            .total_cmp(&keys[*one].bytes_per_second)
    });
    by_bytes.truncate(KEYS_SHOWN);
    let keys = keys.into_iter().enumerate();
    let kept = keys.filter(|(place, _)| *place < KEYS_SHOWN || by_bytes.contains(place));
    kept.map(|(_, key)| key).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use service::history::Counted;

    use super::{KEYS_SHOWN, Reading, Readings, Traffic};
    use proxy::counters::hot_keys::HotKey;

    #[test]
    fn the_hit_rate_is_that_of_the_last_minute_and_a_large_key_is_listed_among_popular_ones() {
        let start = servers::clock::now();
        let mut readings = Readings::default();
        // All gets hit for five minutes. Then one in four does.
        let reading = |seconds: u64| Reading {
            at: start + Duration::from_secs(seconds),
            all: Counted {
                requests: 4 * seconds,
                hits: 4 * seconds - 3 * seconds.saturating_sub(300),
                misses: 3 * seconds.saturating_sub(300),
                errors: 0,
            },
            prefixes: [].into(),
        };
        (0..=36).for_each(|step| readings.add(reading(10 * step)));
        let hot = (1..=100_u8).map(|number| HotKey {
            key: [b'k', number].into(),
            share: 0.1 / f64::from(number),
            bytes: if number == 100 { 1_000_000 } else { 10 },
        });
        let traffic = readings.until(
            &reading(365),
            &[].into(),
            (&Vec::from_iter(hot), &[].into()),
            (&[].into(), [].into()),
        );
        let both = Traffic::sum(&[&traffic, &traffic]);
        assert_eq!((both.hits_per_second, both.misses_per_second), (2.0, 6.0));
        assert_eq!(both.requests_per_second, 8.0);
        assert_eq!(both.keys.len(), KEYS_SHOWN + 1);
        assert_eq!(
            (&*both.keys[0].name, &*both.keys[KEYS_SHOWN].name),
            ("k\\x01", "kd")
        );
    }
}
