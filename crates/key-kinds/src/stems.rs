//! Finds the beginnings of keys that tell no kinds apart.

use std::collections::BTreeMap;

use crate::parts::{name_end, part_end, without_address};

/// Fewer different keys show no pattern.
const KEYS_MIN: usize = 16;
/// The share of the keys, in percent, from which on a beginning counts as that of all keys. Once it does, the lower
/// share is enough, so that names do not change back and forth.
const SHARED_PERCENT: usize = 97;
const STILL_SHARED_PERCENT: usize = 85;
/// A place in the keys holds a version, a tenant or a site if it has at most this many values.
const VALUES_MAX: usize = 8;
/// The most parts that are skipped, and the most beginnings that are kept.
const DEPTH_MAX: usize = 12;
const STEMS_MAX: usize = 32;

struct Search<'s> {
    delimiter: u8,
    known: &'s [Box<[u8]>],
    found: Vec<Box<[u8]>>,
}

/// Returns the beginnings after which names should go on. `known` is the result for earlier keys.
pub(crate) fn find<'k>(
    keys: impl Iterator<Item = &'k [u8]>,
    delimiter: u8,
    known: &[Box<[u8]>],
) -> Vec<Box<[u8]>> {
    let mut keys = Vec::from_iter(keys);
    // A popular key must not look like a part that many keys share.
    keys.sort_unstable();
    keys.dedup();
    if keys.len() < KEYS_MIN {
        return known.to_vec();
    }
    let mut search = Search {
        delimiter,
        known,
        found: Vec::new(),
    };
    search.after(&keys, 0, 0);
    search.found.truncate(STEMS_MAX);
    search.found
}

type Groups<'k> = BTreeMap<&'k [u8], Vec<&'k [u8]>>;

/// Whether most of `all` keys are in groups that are more than chance.
fn are_few(groups: &Groups<'_>, all: usize) -> bool {
    let sizes = groups.values().map(Vec::len);
    2 * sizes.filter(|size| *size >= 3).sum::<usize>() > all
}

/// Whether a name is that of a cache or a site, not of a kind of item. Such a part is skipped even if other
/// applications use the same servers.
fn is_namespace(name: &[u8]) -> bool {
    let name = name.to_ascii_lowercase();
    let name = &name[..name
        .iter()
        .rposition(u8::is_ascii_alphanumeric)
        .map_or(0, |last| last + 1)];
    let endings: [&[u8]; 5] = [b"cache", b"wiki", b"global", b"laravel", b"wp"];
    endings.iter().any(|ending| name.ends_with(ending))
}

/// Whether all `keys` go on with the same small number, as they do after Django's `KEY_PREFIX`.
fn have_one_version(keys: &[&[u8]], from: usize) -> bool {
    let mut versions = keys.iter().map(|key| key.get(from..from + 2));
    let first = versions.next().flatten();
    matches!(first, Some([b'0'..=b'9', b':'])) && versions.all(|version| version == first)
}

impl Search<'_> {
    /// Looks at the parts of `keys` that follow their common first `from` bytes. Returns whether names that go on there
    /// tell kinds apart.
    fn after(&mut self, keys: &[&[u8]], from: usize, depth: usize) -> bool {
        let mut named = Groups::new();
        let mut unnamed = Groups::new();
        for key in keys {
            match (
                name_end(key, from, self.delimiter),
                part_end(without_address(key), from, self.delimiter),
            ) {
                (Some(end), _) => named.entry(&key[..end]).or_default().push(key),
                (None, Some(end)) => unnamed.entry(&key[..end]).or_default().push(key),
                (None, None) => {}
            }
        }
        // Behind a framework's prefix, most keys can be the ids of sessions. They must not hide the kinds among the rest.
        let is_kind = |(name, group): (&&[u8], &Vec<_>)| group.len() >= 3 && name[from].is_ascii_alphabetic();
        let has_ids = 4 * (keys.len() - named.values().map(Vec::len).sum::<usize>()) >= keys.len();
        let mut has_kinds =
            named.len() > 1 && are_few(&named, keys.len()) || has_ids && named.iter().any(is_kind);
        // Identifiers with few values are versions or tenants, and the kind may follow them.
        let are_constants = unnamed.len() <= VALUES_MAX;
        // Keys with and without a delimiter can have the same beginning, and names of different lengths.
        let beginning_with = |name: &[u8]| {
            let first = keys.partition_point(|key| *key < name);
            &keys[first..][..keys[first..].partition_point(|key| key.starts_with(name))]
        };
        let named = named.keys().map(|name| (name, beginning_with(name)));
        let named = named.filter(|(name, group)| {
            let is_known = self.known.iter().any(|stem| stem.starts_with(name));
            let percent = if is_known {
                STILL_SHARED_PERCENT
            } else {
                SHARED_PERCENT
            };
            100 * group.len() >= percent * keys.len()
                || is_namespace(name)
                || have_one_version(group, name.len())
        });
        let mut stems_found = Vec::from_iter(named.map(|group| (group, true)));
        if are_constants {
            stems_found.extend(unnamed.iter().map(|(stem, group)| ((stem, &group[..]), false)));
        }
        for ((stem, group), is_word) in stems_found {
            if group.len() < KEYS_MIN / 2 || depth == DEPTH_MAX {
                continue;
            }
            let has_more = self.after(group, stem.len(), depth + 1);
            // Two tenants differ, even if nothing after them does.
            let is_tenant = !is_word && from == 0 && unnamed.len() > 1;
            let is_known = is_word
                && self.known.iter().any(|known| **known == **stem)
                && self.has_few_names(group, stem);
            if has_more || is_tenant || is_known || is_namespace(stem) && self.has_few_names(group, stem) {
                self.found.push((*stem).into());
                has_kinds = true;
            }
        }
        has_kinds
    }

    /// Whether the `keys` that go on with a word after `stem` all have the same, or most have an identifier there.
    fn has_few_names(&self, keys: &[&[u8]], stem: &[u8]) -> bool {
        let names = keys
            .iter()
            .filter_map(|key| Some(&key[..name_end(key, stem.len(), self.delimiter)?]));
        let names = Vec::from_iter(names);
        let are_alike = |first| names.iter().all(|name| name == first);
        (names.first()).is_some_and(|first| 2 * names.len() < keys.len() || are_alike(first))
    }
}
