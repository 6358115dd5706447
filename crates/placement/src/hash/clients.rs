//! The key placement schemes of client libraries that differ from those of libmemcached and the proxies.
//!
//! A server's name must be the text that the library hashes: `HOST:PORT`, even for port 11211. Java clients
//! that are given host names use `NAME/IP:PORT`.

use sha1::{Digest as _, Sha1};
use xxhash_rust::xxh64::xxh64;

use super::ketama::digests;
use super::key_hash::{Murmur3, md5_words};
use super::ring::{HashRing, whole};
use super::twemproxy::without_default_port;
use super::{jump, natural};
use crate::server::Server;

/// The placement scheme of a client library.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Client {
    /// `pymemcache`: the `HashClient` of this Python client. It uses rendezvous hashing with MurmurHash3 of
    /// `SERVER-KEY`.
    Pymemcache,
    /// `python-memcached`: 15 bits of CRC-32 modulo the servers, each listed as often as its weight says.
    PythonMemcached,
    /// `dalli`: the Ruby client. A server of average weight has 160 SHA-1 points, and keys are hashed with
    /// CRC-32.
    Dalli,
    /// `spymemcached`: the default of spymemcached and xmemcached, Java's `String.hashCode` modulo the servers.
    Spymemcached,
    /// `memjs`: the absolute value of Java's `String.hashCode`, modulo the number of servers.
    Memjs,
    /// `spymemcached-ketama`: the `KetamaConnectionFactory` of the Java client spymemcached.
    SpymemcachedKetama,
    /// `xmemcached-ketama`: the `KetamaMemcachedSessionLocator` of the Java client xmemcached.
    XmemcachedKetama,
    /// `xmemcached-ketama-nginx`: `KetamaMemcachedSessionLocator(true)`, which matches nginx's `consistent`.
    /// It equals `ketama` if all weights are 1.
    XmemcachedKetamaNginx,
    /// `enyim`: the default of .NET's EnyimMemcached (and of EnyimMemcachedCore with `UseLegacyNodeLocator`).
    Enyim,
    /// `enyim-ketama`: the `KetamaNodeLocator` of the .NET client EnyimMemcached.
    EnyimKetama,
    /// `enyimcore`: the default of EnyimMemcachedCore. With host names or TLS, the library names a server
    /// `Unspecified/HOST:PORT`.
    EnyimCore,
    /// `loki`: the clients of Loki, Mimir, Tempo and Thanos. Jump hash over XXH64, by position in the natural order of the names.
    Loki,
    /// `swift`: the client of OpenStack Swift, 50 MD5 points a server. It also stores each key under its MD5.
    Swift,
}

impl Client {
    /// All client schemes with their configuration names.
    pub(super) const ALL: &[(&str, Self)] = &[
        ("pymemcache", Self::Pymemcache),
        ("python-memcached", Self::PythonMemcached),
        ("dalli", Self::Dalli),
        ("spymemcached", Self::Spymemcached),
        ("memjs", Self::Memjs),
        ("spymemcached-ketama", Self::SpymemcachedKetama),
        ("xmemcached-ketama", Self::XmemcachedKetama),
        ("xmemcached-ketama-nginx", Self::XmemcachedKetamaNginx),
        ("enyim", Self::Enyim),
        ("enyim-ketama", Self::EnyimKetama),
        ("enyimcore", Self::EnyimCore),
        ("loki", Self::Loki),
        ("swift", Self::Swift),
    ];

    pub(super) fn name(self) -> &'static str {
        let named = Self::ALL.iter().find(|(_, client)| *client == self);
        named.expect("all are listed").0
    }

    pub(crate) const fn is_by_name(self) -> bool {
        !matches!(
            self,
            Self::PythonMemcached | Self::Spymemcached | Self::Memjs | Self::Loki
        )
    }

    pub(super) const fn uses_weights(self) -> bool {
        matches!(
            self,
            Self::PythonMemcached
                | Self::Dalli
                | Self::SpymemcachedKetama
                | Self::XmemcachedKetama
                | Self::XmemcachedKetamaNginx
        )
    }
}

/// The precomputed lookup table for a client library's scheme.
#[derive(Debug, Clone)]
pub(super) enum ClientPlacement {
    /// For each server, the hash state after `SERVER-`, which is continued with the key, and the server's
    /// rank by name, which breaks ties.
    Rendezvous(Box<[(Murmur3, usize)]>),
    Slots(Box<[u32]>, fn(&[u8]) -> u32),
    Ring(HashRing<u32>, fn(&[u8]) -> u32),
    /// The list position of the server for each jump hash bucket.
    Jump(Box<[u32]>),
}

impl ClientPlacement {
    pub(super) fn new(client: Client, servers: &[Server]) -> Self {
        match client {
            Client::Pymemcache => {
                let rank = |server: &Server| servers.iter().filter(|other| other.name < server.name).count();
                let begun = |server: &Server| Murmur3::new(0).over(server.name.as_bytes()).over(b"-");
                Self::Rendezvous(
                    servers
                        .iter()
                        .map(|server| (begun(server), rank(server)))
                        .collect(),
                )
            }
            Client::PythonMemcached => Self::Slots(slots(client, servers).into(), |key| {
                ((crc32fast::hash(key) >> 16) & 0x7fff).max(1)
            }),
            Client::Spymemcached => Self::Slots(slots(client, servers).into(), java_hash),
            Client::Memjs => Self::Slots(slots(client, servers).into(), |key| {
                java_hash(key).cast_signed().unsigned_abs()
            }),
            Client::Dalli => {
                // Dalli assigns a key to the last point at or before its hash. Mirroring the ring turns that
                // into the usual first point at or after.
                let turned = points(client, servers)
                    .into_iter()
                    .map(|(at, owner)| (!at, owner));
                Self::Ring(HashRing::new(turned.collect()), |key| !crc32fast::hash(key))
            }
            Client::SpymemcachedKetama | Client::XmemcachedKetama | Client::XmemcachedKetamaNginx => {
                Self::Ring(HashRing::new(points(client, servers)), |key| md5_words(key)[0])
            }
            Client::Enyim => Self::Ring(open_ring(points(client, servers)), |key| fnv1a(0, key)),
            Client::EnyimKetama => Self::Ring(open_ring(points(client, servers)), |key| md5_words(key)[0]),
            Client::EnyimCore => Self::Ring(open_ring(points(client, servers)), |key| fnv1a(FNV_START, key)),
            Client::Swift => Self::Ring(HashRing::new(points(client, servers)), swift_position),
            Client::Loki => Self::Jump(natural::sorted(servers.iter().map(|server| server.name.as_str()))),
        }
    }

    pub(super) fn owner(&self, key: &[u8]) -> usize {
        match self {
            Self::Rendezvous(servers) => {
                let draws = servers
                    .iter()
                    .map(|(begun, rank)| (begun.over(key).finish(), rank));
                let best = draws.enumerate().max_by_key(|(_, draw)| *draw);
                best.expect("a topology has servers").0
            }
            Self::Slots(slots, hash) => slots[hash(key) as usize % slots.len()] as usize,
            Self::Ring(ring, hash) => ring.owner(hash(key)),
            Self::Jump(order) => {
                let servers = u32::try_from(order.len()).expect("a topology is bounded");
                order[jump::bucket(xxh64(key, 0), servers) as usize] as usize
            }
        }
    }

    pub(super) fn ring_shares(&self, servers: usize) -> Option<Vec<f64>> {
        match self {
            Self::Ring(ring, _) => Some(ring.shares(servers)),
            Self::Rendezvous(_) | Self::Slots(..) | Self::Jump(_) => None,
        }
    }
}

/// Sorts the servers by name in natural order, which is the bucket order of the `loki` scheme.
pub(crate) fn in_natural_order(servers: &[Server]) -> Vec<Server> {
    let order = natural::sorted(servers.iter().map(|server| server.name.as_str()));
    order
        .iter()
        .map(|position| servers[*position as usize].clone())
        .collect()
}

/// For a client that uses modulo hashing, the list position of the server that owns each slot.
pub(super) fn slots(client: Client, servers: &[Server]) -> Vec<u32> {
    let listed = |(index, server): (u32, &Server)| {
        let times = match client {
            Client::PythonMemcached => server.weight.whole().unwrap_or_default(),
            _ => 1,
        };
        std::iter::repeat_n(index, times as usize)
    };
    (0..).zip(servers).flat_map(listed).collect()
}

/// The points of a client's hash ring as (position, server index). Empty if the client uses no ring.
pub(super) fn points(client: Client, servers: &[Server]) -> Vec<(u32, u32)> {
    const MD5_EACH: u32 = 40;
    const FNV_EACH: u32 = 100;
    const SWIFT_EACH: u32 = 50;
    let total: f64 = servers.iter().map(|server| server.weight.get()).sum();
    let by_share = |server: &Server| digests(server.weight.get(), total, servers.len(), 4 * MD5_EACH);
    let by_weight = |server: &Server| MD5_EACH * server.weight.whole().unwrap_or(1);
    let mut points = Vec::new();
    for (index, server) in (0..).zip(servers) {
        let name = &server.name;
        let mut add = |positions: &[u32]| points.extend(positions.iter().map(|at| (*at, index)));
        match client {
            Client::Pymemcache
            | Client::PythonMemcached
            | Client::Spymemcached
            | Client::Memjs
            | Client::Loki => {}
            Client::Dalli => {
                let each = servers.len() as f64 * f64::from(4 * MD5_EACH) * server.weight.get() / total;
                for point in 0..whole(each) {
                    let digest: [u8; 20] = Sha1::digest(format!("{name}:{point}")).into();
                    add(&[u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])]);
                }
            }
            Client::SpymemcachedKetama => {
                (0..by_share(server))
                    .for_each(|digest| add(&md5_words(format!("{name}-{digest}").as_bytes())));
            }
            Client::XmemcachedKetama => {
                // For a server without a host name, xmemcached writes the IP address twice: `IP/IP:PORT`.
                let host = name.rsplit_once(':').map_or(name.as_str(), |(host, _)| host);
                let name = if host.contains('/') {
                    name.clone()
                } else {
                    format!("{host}/{name}")
                };
                (0..by_weight(server))
                    .for_each(|digest| add(&md5_words(format!("{name}-{digest}").as_bytes())));
            }
            Client::XmemcachedKetamaNginx => {
                let name = without_default_port(name);
                (0..by_weight(server))
                    .for_each(|digest| add(&md5_words(format!("{name}-{digest}").as_bytes())));
            }
            Client::EnyimKetama => {
                (0..MD5_EACH).for_each(|digest| add(&md5_words(format!("{name}-{digest}").as_bytes())));
            }
            // The Enyim client starts its FNV hash from zero for a server's first ring point, and from the
            // standard start value for the others.
            Client::Enyim => (0..FNV_EACH).for_each(|point| {
                let start = if point == 0 { 0 } else { FNV_START };
                add(&[fnv1a(start, format!("{name}-{point}").as_bytes())]);
            }),
            Client::EnyimCore => {
                (0..FNV_EACH).for_each(|point| add(&[fnv1a(FNV_START, format!("{point}-{name}").as_bytes())]))
            }
            Client::Swift => {
                (0..SWIFT_EACH).for_each(|point| add(&[md5_start(format!("{name}-{point}").as_bytes())]));
            }
        }
    }
    if client == Client::Swift {
        points = one_point_on(points);
    }
    points
}

/// Gives each point the owner of the next point, because Swift picks the second point after a key.
fn one_point_on(mut points: Vec<(u32, u32)>) -> Vec<(u32, u32)> {
    points.sort_unstable();
    let owners = points.iter().map(|(_, owner)| *owner).cycle().skip(1);
    points.iter().map(|(at, _)| *at).zip(owners).collect()
}

/// A key's position on Swift's ring. Swift sends the key's MD5 in hexadecimal, so a key of that form is not
/// hashed again.
fn swift_position(key: &[u8]) -> u32 {
    let is_digest = key.len() == 32 && key.iter().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    let start = str::from_utf8(&key[..key.len().min(8)]).ok();
    let position = start.and_then(|digits| u32::from_str_radix(digits, 16).ok());
    match position {
        Some(position) if is_digest => position,
        _ => md5_start(key),
    }
}

/// The first 32 bits of the MD5, in the order in which its hexadecimal digits sort.
fn md5_start(text: &[u8]) -> u32 {
    md5_words(text)[0].swap_bytes()
}

/// Builds a ring that wraps like Enyim's search: a key before the first point belongs to the last point, and
/// a key after the last point belongs to the first.
fn open_ring(mut points: Vec<(u32, u32)>) -> HashRing<u32> {
    let first = points.iter().min().copied();
    let last = points.iter().max().copied();
    if let (Some((first, first_owner)), Some((last, last_owner))) = (first, last) {
        points.extend(first.checked_sub(1).map(|before| (before, last_owner)));
        points.extend((last < u32::MAX).then_some((u32::MAX, first_owner)));
    }
    HashRing::new(points)
}

const FNV_START: u32 = 0x811c_9dc5;

fn fnv1a(start: u32, text: &[u8]) -> u32 {
    text.iter().fold(start, |hash, &byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    })
}

/// Java's `String.hashCode`.
fn java_hash(key: &[u8]) -> u32 {
    let add = |hash: u32, unit: u32| hash.wrapping_mul(31).wrapping_add(unit);
    match str::from_utf8(key) {
        Ok(text) => text.encode_utf16().map(u32::from).fold(0, add),
        Err(_) => key.iter().copied().map(u32::from).fold(0, add),
    }
}
