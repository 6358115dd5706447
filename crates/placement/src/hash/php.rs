//! The key placement of MediaWiki and of PHP's extension `memcache`. Each is a table of slots, from which the hash of
//! the whole key picks one.
//!
//! PHP's other extension, `memcached`, places keys with libmemcached.

use super::key_hash::{KeyHash, md5_words};
use super::ring::HashRing;
use crate::server::Server;

/// The points of a server of weight 1 in the strategy `consistent`.
pub(super) const POINTS_PER_WEIGHT: u32 = 160;
/// The strategy `consistent` reads its ring at this many even steps, and uses only those slots.
const CONSISTENT_SLOTS: u32 = 1024;

/// The placement scheme of a client that is written in or for PHP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PhpClient {
    /// `mediawiki`: MediaWiki's own client, `CACHE_MEMCACHED`. 31 bits of MD5 modulo the servers, each listed as often
    /// as its weight says.
    MediaWiki,
    /// `php-memcache`: the extension `memcache` with its defaults, the strategy `consistent` and CRC-32.
    Memcache,
    /// `php-memcache-fnv`: the strategy `consistent` with `memcache.hash_function = fnv`.
    MemcacheFnv,
    /// `php-memcache-standard`: `memcache.hash_strategy = standard`, 15 bits of CRC-32 modulo the servers.
    MemcacheStandard,
    /// `php-memcache-standard-fnv`: the strategy `standard` with `memcache.hash_function = fnv`.
    MemcacheStandardFnv,
}

impl PhpClient {
    /// All schemes with their configuration names.
    pub(super) const ALL: &[(&str, Self)] = &[
        ("mediawiki", Self::MediaWiki),
        ("php-memcache", Self::Memcache),
        ("php-memcache-fnv", Self::MemcacheFnv),
        ("php-memcache-standard", Self::MemcacheStandard),
        ("php-memcache-standard-fnv", Self::MemcacheStandardFnv),
    ];

    pub(super) fn name(self) -> &'static str {
        let named = Self::ALL.iter().find(|(_, client)| *client == self);
        named.expect("all are listed").0
    }

    /// Whether the slots come from a ring of the servers' names, and not from the order of the list.
    pub(crate) const fn is_consistent(self) -> bool {
        matches!(self, Self::Memcache | Self::MemcacheFnv)
    }

    fn hash(self, text: &[u8]) -> u32 {
        let standard = |hash: KeyHash| ((hash.hash(text) >> 16) & 0x7fff).max(1);
        match self {
            Self::MediaWiki => md5_words(text)[0].swap_bytes() & 0x7fff_ffff,
            Self::Memcache => KeyHash::Crc32a.hash(text),
            Self::MemcacheFnv => KeyHash::Fnv1a32.hash(text),
            Self::MemcacheStandard => standard(KeyHash::Crc32a),
            Self::MemcacheStandardFnv => standard(KeyHash::Fnv1a32),
        }
    }

    /// The list position of the server that owns each slot. A server must have a weight above 0.
    pub(super) fn slots(self, servers: &[Server]) -> Vec<u32> {
        let weight = |server: &Server| server.weight.whole().unwrap_or_default();
        let listed = (0..).zip(servers);
        if !self.is_consistent() {
            return listed
                .flat_map(|(index, server)| std::iter::repeat_n(index, weight(server) as usize))
                .collect();
        }
        let points = listed.flat_map(|(index, server)| {
            (0..weight(server) * POINTS_PER_WEIGHT)
                .map(move |point| (self.hash(format!("{}-{point}", server.name).as_bytes()), index))
        });
        let ring = HashRing::new(points.collect());
        let step = u32::MAX / CONSISTENT_SLOTS;
        let owner = |slot| u32::try_from(ring.owner(slot * step)).expect("a topology is bounded");
        (0..CONSISTENT_SLOTS).map(owner).collect()
    }

    /// The owner of `key`, from the result of [`Self::slots`].
    pub(super) fn owner(self, slots: &[u32], key: &[u8]) -> usize {
        slots[self.hash(key) as usize % slots.len()] as usize
    }
}
