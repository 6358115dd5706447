//! The settings of mcrouter and twemproxy that change what is hashed for a key.

use serde::{Deserialize, Serialize};

use super::ch3;
use super::error::PlacementError;
use super::hash_stop::{hashed_part, whole_key};
use super::placement::Placement;
use super::topology::Topology;

/// What a pool does to a key before its [`Placement`] sees it. The default does nothing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hashing {
    /// Bytes that are hashed behind the key.
    pub salt: Vec<u8>,
    /// A beginning of keys that is not hashed.
    pub skip_prefix: Vec<u8>,
    /// Of a key that has both bytes, only what stands between them is hashed.
    pub hash_tag: Option<[u8; 2]>,
    /// How many places each server has in the list, one after the other. At least 1.
    pub slots: usize,
    /// If set, the number of the key's bucket is hashed instead of the key.
    pub buckets: Option<Buckets>,
    /// Whether the text after a hash stop is hashed too. Nodes that do not know this field refuse it, so it is sent only
    /// if it is set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub whole_key: bool,
}

impl Default for Hashing {
    fn default() -> Self {
        Self {
            salt: Vec::new(),
            skip_prefix: Vec::new(),
            hash_tag: None,
            slots: 1,
            buckets: None,
            whole_key: false,
        }
    }
}

impl Hashing {
    /// Builds the placement for [`Self::owner`]. `topology` lists each server once.
    ///
    /// # Errors
    /// As for [`Placement::new`].
    pub fn placement(&self, topology: &Topology) -> Result<Placement, PlacementError> {
        if self.slots == 1 {
            return Placement::new(topology);
        }
        let servers = topology.servers.iter();
        let slots = servers.flat_map(|server| std::iter::repeat_n(server.clone(), self.slots));
        Placement::new(&Topology {
            servers: slots.collect(),
            ..topology.clone()
        })
    }

    /// The index of the server that owns `key`.
    #[must_use]
    pub fn owner(&self, placement: &Placement, key: &[u8]) -> usize {
        let place = if self.salt.is_empty() && self.buckets.is_none() {
            placement.owner_of_part(self.part(key))
        } else {
            let mut part = match self.bucket(key) {
                Some(bucket) => bucket.to_string().into_bytes(),
                None => self.part(key).to_vec(),
            };
            part.extend_from_slice(&self.salt);
            placement.owner_of_part(&part)
        };
        place / self.slots
    }

    /// The part of `key` that is hashed, after the skipped prefix and the hash tag or hash stop.
    #[must_use]
    pub fn part<'key>(&self, key: &'key [u8]) -> &'key [u8] {
        let key = key.strip_prefix(&*self.skip_prefix).unwrap_or(key);
        let tagged = self.hash_tag.and_then(|tag| between(key, tag));
        tagged.unwrap_or_else(|| match self.whole_key {
            true => whole_key(key),
            false => hashed_part(key),
        })
    }

    /// The bucket of `key`, if buckets are in use.
    #[must_use]
    pub fn bucket(&self, key: &[u8]) -> Option<u32> {
        Some(self.buckets.as_ref()?.bucket(self.part(key)))
    }
}

/// Returns the hash tag: the bytes between the first `open` and the next `close`, as in twemproxy. Returns
/// `None` if it is missing or empty.
fn between(key: &[u8], [open, close]: [u8; 2]) -> Option<&[u8]> {
    let inside = &key[memchr::memchr(open, key)? + 1..];
    let end = memchr::memchr(close, inside).filter(|end| *end > 0)?;
    Some(&inside[..end])
}

/// The buckets of mcrouter's `bucketize`. Saved checksums depend on the `Debug` text.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Buckets {
    total: u32,
    /// Number of buckets for the keys of each prefix, longest prefix first.
    by_prefix: Vec<(String, u32)>,
    keyspace: String,
}

impl Buckets {
    /// Returns `None` unless each prefix has from 1 to `total` buckets.
    #[must_use]
    pub fn new(total: u32, mut by_prefix: Vec<(String, u32)>, keyspace: String) -> Option<Self> {
        by_prefix.sort_by_key(|(prefix, _)| std::cmp::Reverse(prefix.len()));
        let buckets = Self {
            total,
            by_prefix,
            keyspace,
        };
        buckets.are_valid().then_some(buckets)
    }

    pub(crate) fn are_valid(&self) -> bool {
        (1..=ch3::BUCKETS_MAX).contains(&self.total)
            && self
                .by_prefix
                .iter()
                .all(|(_, few)| (1..=self.total).contains(few))
    }

    pub(crate) fn prefixes(&self) -> usize {
        self.by_prefix.len()
    }

    /// The name of this set of buckets.
    #[must_use]
    pub fn keyspace(&self) -> &str {
        &self.keyspace
    }

    /// Text after a hash stop is ignored.
    fn bucket(&self, key: &[u8]) -> u32 {
        let part = hashed_part(key);
        let mut prefixes = self.by_prefix.iter();
        match prefixes.find(|(prefix, _)| part.starts_with(prefix.as_bytes())) {
            Some((prefix, few)) => {
                let stands_for = format!("{prefix}{}", ch3::bucket(part, *few));
                ch3::bucket(stands_for.as_bytes(), self.total)
            }
            None => ch3::bucket(part, self.total),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::between;

    #[test]
    fn a_hash_tag_is_what_stands_between_its_characters() {
        for (key, tag, part) in [
            ("user:{123}:name", "{}", Some("123")),
            ("{}x{y}", "{}", None),
            ("}a{b}", "{}", Some("b")),
            ("a$b$c", "$$", Some("b")),
            ("plain", "{}", None),
            ("{open", "{}", None),
        ] {
            let tag = tag.as_bytes().try_into().expect("two characters");
            assert_eq!(between(key.as_bytes(), tag), part.map(str::as_bytes), "{key}");
        }
    }
}
