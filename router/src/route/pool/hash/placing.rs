//! Maps a key to the index of its owner. It adds mcrouter's salt, buckets and repeated slots to a
//! [`Placement`].

use cluster::{HashKind, Placement, PlacementError, Topology, diff, hashed_part};

use super::HashSettings;

/// Maps each key to one child of a hash route, according to the hash settings.
#[derive(Debug, Clone)]
pub(crate) struct Placing {
    placement: Placement,
    settings: HashSettings,
    /// Whether keys go to the placement unmodified, which is the fast path.
    is_plain: bool,
}

impl Placing {
    /// Builds the mapping from keys to children. `topology` must list each child once.
    pub(crate) fn new(settings: &HashSettings, topology: &Topology) -> Result<Self, PlacementError> {
        let placement = if settings.copies > 1 {
            let servers = topology.servers.iter();
            let each = servers.flat_map(|server| std::iter::repeat_n(server.clone(), settings.copies));
            Placement::new(&Topology {
                servers: each.collect(),
                ..topology.clone()
            })?
        } else {
            Placement::new(topology)?
        };
        Ok(Self {
            placement,
            settings: settings.clone(),
            is_plain: settings.copies == 1
                && settings.salt.is_empty()
                && settings.buckets.is_none()
                && settings.skip_prefix.is_empty()
                && settings.hash_tag.is_none(),
        })
    }

    pub(super) const fn settings(&self) -> &HashSettings {
        &self.settings
    }

    pub(crate) fn hash(&self) -> HashKind {
        self.placement.hash()
    }

    /// The index of the child that owns `key`.
    #[inline(always)]
    pub(crate) fn owner(&self, key: &[u8]) -> usize {
        match self.is_plain {
            true => self.placement.owner(key),
            false => self.owner_by_settings(key),
        }
    }

    fn owner_by_settings(&self, key: &[u8]) -> usize {
        let settings = &self.settings;
        let place = if settings.salt.is_empty() && settings.buckets.is_none() {
            self.placement.owner_of_part(self.part(key))
        } else {
            let part = match self.bucket(key) {
                Some(bucket) => bucket.to_string().into_bytes(),
                None => self.part(key).to_vec(),
            };
            self.placement
                .owner_of_part(&[part, settings.salt.clone()].concat())
        };
        place / settings.copies
    }

    /// The part of `key` that is hashed, after applying the skip prefix and the hash tag or hash stop.
    pub(crate) fn part<'key>(&self, key: &'key [u8]) -> &'key [u8] {
        let key = key.strip_prefix(&*self.settings.skip_prefix).unwrap_or(key);
        let tagged = self.settings.hash_tag.and_then(|tag| between(key, tag));
        tagged.unwrap_or_else(|| hashed_part(key))
    }

    /// The bucket of `key`, if buckets are in use.
    pub(crate) fn bucket(&self, key: &[u8]) -> Option<u32> {
        let buckets = self.settings.buckets.as_ref()?;
        Some(buckets.bucket(self.part(key)))
    }

    /// The name of the bucket keyspace.
    pub(crate) fn keyspace(&self) -> Option<&str> {
        Some(self.settings.buckets.as_ref()?.keyspace())
    }

    /// Returns the names of the hash route's children, in order.
    pub(crate) fn names(&self) -> Vec<&str> {
        let names = self.placement.names().iter();
        names.step_by(self.settings.copies).map(|name| &**name).collect()
    }
}

/// Returns the hash tag: the bytes between the first `open` and the next `close`, as in twemproxy. Returns
/// `None` if it is missing or empty.
fn between(key: &[u8], [open, close]: [u8; 2]) -> Option<&[u8]> {
    let inside = &key[memchr::memchr(open, key)? + 1..];
    let end = memchr::memchr(close, inside).filter(|end| *end > 0)?;
    Some(&inside[..end])
}

/// Measures which of `keys` change owner when `new` replaces `old`.
pub(crate) fn moved<K: AsRef<[u8]>>(
    old: &Placing,
    new: &Placing,
    keys: impl IntoIterator<Item = (K, u64)>,
) -> diff::Moved {
    let owners = (|key: &[u8]| old.owner(key), |key: &[u8]| new.owner(key));
    diff::moved_by((&old.names(), &new.names()), owners, keys)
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
