//! Maps a key to the index of its owner. It adds mcrouter's salt, buckets and repeated slots to a
//! [`Placement`].

use placement::{Hashing, Placement, PlacementError, Topology, diff};

use super::HashSettings;

/// Maps each key to one child of a hash route, according to the hash settings.
#[derive(Debug, Clone)]
pub struct Placing {
    placement: Placement,
    settings: HashSettings,
    hashing: Hashing,
    /// Whether keys go to the placement unmodified, which is the fast path.
    is_plain: bool,
}

impl Placing {
    /// Builds the mapping from keys to children. `topology` must list each child once.
    pub(crate) fn new(settings: &HashSettings, topology: &Topology) -> Result<Self, PlacementError> {
        let hashing = Hashing {
            salt: settings.salt.clone(),
            skip_prefix: settings.skip_prefix.clone(),
            hash_tag: settings.hash_tag,
            slots: settings.copies,
            whole_key: settings.whole_key,
            buckets: settings.buckets.as_deref().cloned(),
        };
        Ok(Self {
            placement: hashing.placement(topology)?,
            settings: settings.clone(),
            is_plain: hashing == Hashing::default(),
            hashing,
        })
    }

    pub(super) const fn hashing(&self) -> &Hashing {
        &self.hashing
    }

    pub(super) const fn settings(&self) -> &HashSettings {
        &self.settings
    }

    /// The hash, as a configuration names it.
    pub fn hash(&self) -> String {
        self.settings.name()
    }

    /// The index of the child that owns `key`.
    #[inline(always)]
    pub(crate) fn owner(&self, key: &[u8]) -> usize {
        match self.is_plain {
            true => self.placement.owner(key),
            false => self.hashing.owner(&self.placement, key),
        }
    }

    /// The part of `key` that is hashed, after applying the skip prefix and the hash tag or hash stop.
    pub(crate) fn part<'key>(&self, key: &'key [u8]) -> &'key [u8] {
        self.hashing.part(key)
    }

    /// The bucket of `key`, if buckets are in use.
    pub(crate) fn bucket(&self, key: &[u8]) -> Option<u32> {
        self.hashing.bucket(key)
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

/// Measures which of `keys` change owner when `new` replaces `old`.
pub fn moved<K: AsRef<[u8]>>(
    old: &Placing,
    new: &Placing,
    keys: impl IntoIterator<Item = (K, u64)>,
) -> diff::Moved {
    let owners = (|key: &[u8]| old.owner(key), |key: &[u8]| new.owner(key));
    diff::moved_by((&old.names(), &new.names()), owners, keys)
}
