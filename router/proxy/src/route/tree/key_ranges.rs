//! Sets of keys that prefixes describe, such as "all but those that begin with `user:`".

use std::collections::BTreeSet;

use ahash::AHashMap;
use serde::{Deserialize, Serialize};

/// The borders of ranges of keys, in order. A range begins at the first border, and ends before the second.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KeyRanges(Vec<Vec<u8>>);

/// The first key behind all that begin with `prefix`, if there is one.
fn end_of(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat())
}

impl KeyRanges {
    pub(crate) fn beginning_with(prefix: &[u8]) -> Self {
        Self([prefix.to_vec()].into_iter().chain(end_of(prefix)).collect())
    }

    pub fn all() -> Self {
        Self::beginning_with(b"")
    }

    /// For each of `prefixes`, the keys for which it is the longest match. The last set has the other keys.
    pub(crate) fn by_longest(prefixes: &[String]) -> Vec<Self> {
        let places = AHashMap::from_iter(prefixes.iter().map(String::as_bytes).zip(0..));
        let lengths = BTreeSet::from_iter(prefixes.iter().map(String::len));
        let ranges = prefixes
            .iter()
            .map(|prefix| Self::beginning_with(prefix.as_bytes()));
        let mut borders = Vec::from_iter(ranges.chain([Self::all()]).flat_map(|range| range.0));
        borders.sort();
        let mut sets = vec![Self::default(); prefixes.len() + 1];
        let mut open = None;
        for border in borders {
            let mut lengths = lengths.range(..=border.len()).rev();
            let longest = lengths.find_map(|length| places.get(&border[..*length]));
            let place = longest.copied().unwrap_or(prefixes.len());
            if open != Some(place) {
                for changed in open.replace(place).into_iter().chain([place]) {
                    sets[changed].0.push(border.clone());
                }
            }
        }
        sets
    }

    pub fn has(&self, key: &[u8]) -> bool {
        self.0.partition_point(|border| **border <= *key) % 2 == 1
    }

    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The same keys with `prefix` before each.
    pub(crate) fn behind(&self, prefix: &[u8]) -> Self {
        let mut borders = Vec::from_iter(self.0.iter().map(|border| [prefix, border].concat()));
        if self.0.len() % 2 == 1 {
            borders.extend(end_of(prefix));
        }
        Self(borders)
    }

    /// The keys for which the weights of the sets that have them add up to at least `least`.
    fn weighing<'s>(sets: impl IntoIterator<Item = (&'s Self, i64)>, least: i64) -> Self {
        let steps_of =
            |(set, weight): (&'s Self, i64)| set.0.iter().zip([weight, -weight].into_iter().cycle());
        let mut steps = Vec::from_iter(sets.into_iter().flat_map(steps_of));
        // The borders of each set are in order, and this sort only merges such runs.
        steps.sort_by_key(|(border, _)| *border);
        let mut borders = Vec::new();
        let mut sum = 0;
        for at_border in steps.chunk_by(|one, next| one.0 == next.0) {
            let step: i64 = at_border.iter().map(|(_, step)| step).sum();
            if (sum >= least) != (sum + step >= least) {
                borders.push(at_border[0].0.clone());
            }
            sum += step;
        }
        Self(borders)
    }

    pub fn union<'s>(sets: impl IntoIterator<Item = &'s Self>) -> Self {
        Self::weighing(sets.into_iter().map(|set| (set, 1)), 1)
    }

    pub fn within(&self, other: &Self) -> Self {
        Self::weighing([(self, 1), (other, 1)], 2)
    }

    pub fn without(&self, other: &Self) -> Self {
        Self::weighing([(self, 1), (other, -1)], 1)
    }
}

#[cfg(test)]
mod tests {
    use super::KeyRanges;

    #[test]
    fn a_set_has_the_keys_that_its_prefixes_describe() {
        let prefixes = ["a", "ab", "abc", "b", "ac"].map(str::to_owned);
        let sets = KeyRanges::by_longest(&prefixes);
        let [a, ab] = [b"a".as_slice(), b"ab"].map(KeyRanges::beginning_with);
        for key in [
            "0", "a", "aa", "ab", "abb", "abc", "abcd", "abd", "ac", "ad", "b", "bz", "c",
        ] {
            let matching = (0..prefixes.len()).filter(|place| key.starts_with(&prefixes[*place]));
            let longest = matching.max_by_key(|place| prefixes[*place].len());
            for (place, set) in sets.iter().enumerate() {
                let has = place == longest.unwrap_or(prefixes.len());
                assert_eq!(set.has(key.as_bytes()), has, "{key} in {place}");
                assert_eq!(set.behind(b"v1:").has(format!("v1:{key}").as_bytes()), has);
                assert!(!set.behind(b"v1:").has(format!("v2:{key}").as_bytes()));
            }
        }
        assert_eq!(KeyRanges::union(&sets), KeyRanges::all());
        assert_eq!(a.within(&ab), ab);
        assert_eq!(a.without(&ab), KeyRanges::union([&sets[0], &sets[4]]));
    }
}
