//! Counts a sample of the requests by the prefix of their key, for a bounded number of prefixes.

use std::collections::{BTreeMap, VecDeque};

use key_kinds::Kinds;

/// The most prefixes that are counted by name.
const NAMED_MAX: usize = 32;
/// After this many samples, frequent prefixes take the places of rare ones.
const ROUND: u32 = 2048;
/// The samples that a prefix needs in one round to take another's place: 1 %. Keys that begin with a random
/// word thus make no new series of metrics.
const ENOUGH: u32 = ROUND / 100;
/// The most samples of other keys that are kept, because their kinds may still get names.
const UNNAMED_MAX: usize = 256;

/// One sampled request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sampled {
    Hit {
        bytes: usize,
    },
    Miss,
    /// Any request that is not a get.
    Write {
        bytes: usize,
    },
}

/// The sampled requests of one prefix.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct PrefixCounts {
    pub requests: u64,
    pub hits: u64,
    pub misses: u64,
    /// The bytes of the writes, and of the values that gets returned.
    pub bytes: u64,
}

impl PrefixCounts {
    fn add(&mut self, sampled: Sampled) {
        self.requests += 1;
        self.hits += u64::from(matches!(sampled, Sampled::Hit { .. }));
        self.misses += u64::from(sampled == Sampled::Miss);
        if let Sampled::Hit { bytes } | Sampled::Write { bytes } = sampled {
            self.bytes += bytes as u64;
        }
    }

    const fn minus(self, other: Self) -> Self {
        Self {
            requests: self.requests.saturating_sub(other.requests),
            hits: self.hits.saturating_sub(other.hits),
            misses: self.misses.saturating_sub(other.misses),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }
}

/// Counts by prefix. The empty prefix stands for all keys that are not counted by name.
pub type ByPrefix = BTreeMap<Box<[u8]>, PrefixCounts>;

#[derive(Debug)]
pub struct Prefixes {
    kinds: Kinds,
    named: ByPrefix,
    others: PrefixCounts,
    /// The latest samples of `others`, oldest first.
    unnamed: VecDeque<(Vec<u8>, Sampled)>,
    /// The samples of each prefix in this round, and their sum.
    round: BTreeMap<Box<[u8]>, u32>,
    samples: u32,
}

impl Default for Prefixes {
    fn default() -> Self {
        Self {
            kinds: Kinds::new(b':'),
            named: ByPrefix::new(),
            others: PrefixCounts::default(),
            unnamed: VecDeque::new(),
            round: BTreeMap::new(),
            samples: 0,
        }
    }
}

impl Prefixes {
    /// Learns from a key without counting it, and returns the name of its kind.
    pub(crate) fn note<'k>(&mut self, key: &'k [u8]) -> &'k [u8] {
        if self.kinds.note(key) {
            self.drop_outdated();
        }
        let prefix = self.kinds.name(key);
        if !prefix.is_empty() && self.named.len() < NAMED_MAX && !self.named.contains_key(prefix) {
            self.named.insert(prefix.into(), PrefixCounts::default());
        }
        prefix
    }

    pub(crate) fn count(&mut self, key: &[u8], sampled: Sampled) {
        let prefix = self.note(key);
        if !prefix.is_empty() {
            match self.round.get_mut(prefix) {
                Some(count) => *count += 1,
                None => drop(self.round.insert(prefix.into(), 1)),
            }
        }
        if let Some(counts) = self.named.get_mut(prefix) {
            counts.add(sampled);
        } else {
            self.others.add(sampled);
            let is_full = self.unnamed.len() == UNNAMED_MAX;
            let oldest = self.unnamed.pop_front_if(|_| is_full);
            let mut kept = oldest.map(|(key, _)| key).unwrap_or_default();
            key.clone_into(&mut kept);
            self.unnamed.push_back((kept, sampled));
        }
        self.samples += 1;
        if self.samples == ROUND {
            self.end_round();
        }
    }

    /// Learns the kinds of keys anew. With light traffic, the samples alone would take long to cause that.
    pub fn learn(&mut self) {
        if self.kinds.learn() {
            self.drop_outdated();
        }
    }

    fn drop_outdated(&mut self) {
        self.named.retain(|prefix, _| !self.kinds.is_outdated(prefix));
        self.round.retain(|prefix, _| !self.kinds.is_outdated(prefix));
    }

    /// The prefix under which `key` is counted.
    pub fn prefix_of<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        let prefix = self.kinds.name(key);
        if self.named.contains_key(prefix) {
            prefix
        } else {
            &[]
        }
    }

    fn end_round(&mut self) {
        let round = std::mem::take(&mut self.round);
        self.samples = 0;
        let samples = |prefix: &[u8]| round.get(prefix).copied().unwrap_or(0);
        for (prefix, count) in round.iter().filter(|(_, count)| **count >= ENOUGH) {
            let rarest = self.named.keys().min_by_key(|named| samples(named));
            if let Some(rarest) = rarest.filter(|rarest| 2 * samples(rarest) < *count).cloned()
                && !self.named.contains_key(prefix)
            {
                self.named.remove(&rarest);
                self.named.insert(prefix.clone(), PrefixCounts::default());
            }
        }
    }

    /// The samples since the counts were `before`. Those of a kind that has got its name meanwhile are under that name.
    pub fn since(&self, before: &ByPrefix) -> ByPrefix {
        let mut since = self.all();
        for (prefix, counts) in &mut since {
            *counts = counts.minus(before.get(prefix).copied().unwrap_or_default());
        }
        let others = since.remove(&[][..]).unwrap_or_default();
        let latest = self.unnamed.iter().rev();
        let mut moved = PrefixCounts::default();
        for (key, sampled) in latest.take(usize::try_from(others.requests).unwrap_or(usize::MAX)) {
            if let Some(counts) = since.get_mut(self.prefix_of(key)) {
                counts.add(*sampled);
                moved.add(*sampled);
            }
        }
        since.insert(Box::default(), others.minus(moved));
        since
    }

    /// The counts under the names that the samples had at their time. They never fall, so they suit metrics.
    pub(crate) fn all(&self) -> ByPrefix {
        let mut all = self.named.clone();
        all.insert(Box::default(), self.others);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::{NAMED_MAX, PrefixCounts, Prefixes, ROUND, Sampled};

    fn word(number: u32) -> String {
        let digits = number.to_string().into_bytes();
        digits
            .iter()
            .map(|digit| char::from(digit + b'a' - b'0'))
            .collect()
    }

    #[test]
    fn hits_misses_and_bytes_are_counted_by_prefix() {
        let mut prefixes = Prefixes::default();
        // The sixteenth key gives the kind its name.
        for number in 100..115 {
            prefixes.count(format!("user:{number}").as_bytes(), Sampled::Miss);
        }
        prefixes.count(b"user:1", Sampled::Hit { bytes: 100 });
        prefixes.count(b"user:2", Sampled::Miss);
        prefixes.count(b"user:2", Sampled::Write { bytes: 20 });
        prefixes.count(b"plain", Sampled::Miss);
        let counts = |requests, hits, misses, bytes| PrefixCounts {
            requests,
            hits,
            misses,
            bytes,
        };
        let all = prefixes.all();
        assert_eq!(all[&b"user:"[..]], counts(3, 1, 1, 120));
        assert_eq!(all[&b""[..]], counts(16, 0, 16, 0));
    }

    #[test]
    fn a_prefix_that_all_keys_share_gives_way_to_longer_ones() {
        let mut prefixes = Prefixes::default();
        for number in 0..100 {
            let kind = ["user", "page"][number % 2];
            prefixes.count(format!("shop:{kind}:{number}").as_bytes(), Sampled::Miss);
        }
        let names = Vec::from_iter(prefixes.all().into_keys());
        assert_eq!(names.join(&b' '), b" shop:page: shop:user:");
    }

    #[test]
    fn a_frequent_prefix_gets_a_place_and_random_ones_take_no_further_places() {
        let mut prefixes = Prefixes::default();
        let mut names = std::collections::BTreeSet::new();
        for number in 0..10 * ROUND {
            let is_late = number > ROUND && number % 20 == 0;
            let prefix = if is_late {
                "late".to_owned()
            } else {
                word(number / 18)
            };
            prefixes.count(format!("{prefix}:{number}").as_bytes(), Sampled::Miss);
            if number % 100 == 0 {
                names.extend(prefixes.all().into_keys());
            }
        }
        assert_eq!(prefixes.all().len(), NAMED_MAX + 1);
        assert!(prefixes.all()[&b"late:"[..]].misses > 700);
        assert_eq!(names.len(), NAMED_MAX + 2);
    }

    #[test]
    fn the_samples_from_before_a_kind_had_its_name_count_under_it_in_a_span_of_time() {
        let mut prefixes = Prefixes::default();
        let count = |prefixes: &mut Prefixes, numbers: std::ops::Range<u32>| {
            for number in numbers {
                prefixes.count(format!("sess:{number}").as_bytes(), Sampled::Miss);
                prefixes.count(b"plain", Sampled::Miss);
            }
        };
        count(&mut prefixes, 0..5);
        let before = prefixes.all();
        count(&mut prefixes, 5..25);
        let requests = |counts: super::ByPrefix| [&b"sess:"[..], b""].map(|prefix| counts[prefix].requests);
        assert_eq!(requests(prefixes.since(&[].into())), [25, 25]);
        assert_eq!(requests(prefixes.since(&before)), [20, 20]);
        assert_eq!(requests(prefixes.all()), [10, 40]);
    }
}
