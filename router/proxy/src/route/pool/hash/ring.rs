//! A pool's ring, which maps keys to server addresses and can be compared with the ring that replaces it.

use std::collections::HashMap;
use std::sync::Arc;

use placement::selection::{self, Selection};
use placement::{HashKind, Owners, PerReplica, PlacementError, Topology, Weight};
use serde::{Deserialize, Serialize};
use servers::server::{Address, Server};

use super::bucket::Buckets;
use super::{HashSettings, Placing};
use crate::route::engine::effect::Parts;

/// The mapping from a pool's keys to its servers, without ejected servers.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(into = "SavedRing", try_from = "SavedRing")]
pub struct KeyRing {
    placing: Arc<Placing>,
    /// Checksums of the topology and the hash settings. Rings with equal checksums map every key to the same
    /// index.
    checksum: (u64, u64),
    kind: HashKind,
    /// Each server's name for hashing, weight and address, in the order of the hash's server indexes.
    servers: Vec<(String, Weight, Address)>,
    copies: Replicas,
    /// The zone of each server, in the order of `servers`.
    zones: Vec<Option<String>>,
    /// Chooses the servers that hold the replicas of a key. `None` if the pool keeps only one copy.
    owners: Option<Owners>,
    /// The indexes of all servers if the pool is replicated. Otherwise it is empty.
    places: Vec<usize>,
    /// What the KeyParseRoutes above the pool leave of a key, outermost first.
    parts: Vec<Parts>,
}

/// How many servers hold each key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Replicas {
    #[default]
    One,
    /// This many servers hold each key. The pool's hash chooses the first, and rendezvous hashing chooses the
    /// others.
    Several(usize),
    /// Every server holds every key. Rendezvous hashing of the whole key gives the servers' order of
    /// preference.
    All,
}

/// A hash ring in the form in which it is saved in the state directory.
#[derive(Serialize, Deserialize)]
struct SavedRing {
    topology: Topology,
    addresses: Vec<String>,
    salt: Vec<u8>,
    skip_prefix: Vec<u8>,
    hash_tag: Option<[u8; 2]>,
    copies: usize,
    buckets: Option<Buckets>,
    #[serde(default)]
    owners: Replicas,
    #[serde(default)]
    zones: Vec<Option<String>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    parts: Vec<Parts>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    whole_key: bool,
}

impl From<KeyRing> for SavedRing {
    fn from(ring: KeyRing) -> Self {
        let settings = ring.placing.settings().clone();
        Self {
            topology: ring.topology(),
            addresses: ring.addresses().map(Address::to_string).collect(),
            salt: settings.salt,
            skip_prefix: settings.skip_prefix,
            hash_tag: settings.hash_tag,
            copies: settings.copies,
            buckets: settings.buckets.as_deref().cloned(),
            owners: ring.copies,
            zones: ring.zones,
            parts: ring.parts,
            whole_key: settings.whole_key,
        }
    }
}

impl TryFrom<SavedRing> for KeyRing {
    type Error = String;

    fn try_from(saved: SavedRing) -> Result<Self, String> {
        if saved.addresses.len() != saved.topology.servers.len() {
            return Err("a ring has not one address for each server".to_owned());
        }
        let settings = HashSettings {
            salt: saved.salt,
            skip_prefix: saved.skip_prefix,
            hash_tag: saved.hash_tag,
            whole_key: saved.whole_key,
            copies: saved.copies.max(1),
            buckets: saved.buckets.map(Arc::new),
            ..HashSettings::of(saved.topology.hash)
        };
        let addresses = saved.addresses.iter().map(|address| Address::written(address));
        let ring = Self::new(&settings, &saved.topology, addresses).map_err(|error| error.to_string())?;
        Ok(ring
            .with_replicas(saved.owners, saved.zones)
            .with_parts(saved.parts))
    }
}

impl KeyRing {
    /// Builds a ring. `addresses` lists the addresses of `topology`'s servers in order.
    pub(crate) fn new(
        settings: &HashSettings,
        topology: &Topology,
        addresses: impl Iterator<Item = Address>,
    ) -> Result<Self, PlacementError> {
        let servers = topology.servers.iter().zip(addresses);
        Ok(Self {
            placing: Arc::new(Placing::new(settings, topology)?),
            checksum: (topology.checksum(), settings.checksum()),
            kind: topology.hash,
            servers: servers
                .map(|(server, address)| (server.name.clone(), server.weight, address))
                .collect(),
            copies: Replicas::One,
            zones: Vec::new(),
            owners: None,
            places: Vec::new(),
            parts: Vec::new(),
        })
    }

    /// Sets how many servers of this hash ring hold each key. `zones` has the zone of each server.
    pub(crate) fn with_replicas(mut self, replicas: Replicas, zones: Vec<Option<String>>) -> Self {
        let servers = self.topology().servers;
        let named: Vec<_> = zones.iter().map(Option::as_deref).collect();
        self.owners = match replicas {
            Replicas::One => None,
            Replicas::Several(count) => Some(Owners::new(&servers, &named, count)),
            Replicas::All => Some(Owners::new(&servers, &[], servers.len())),
        };
        let place_count = if replicas == Replicas::All {
            servers.len()
        } else {
            0
        };
        self.places = (0..place_count).collect();
        Self {
            copies: replicas,
            zones,
            ..self
        }
    }

    /// The ring of a pool in which every one of `servers` holds every key.
    pub(crate) fn of_all(
        servers: &[Arc<Server>],
        zones: Vec<Option<String>>,
    ) -> Result<Self, PlacementError> {
        let settings = HashSettings::of(HashKind::Rendezvous);
        let names = servers.iter().map(|server| server.name.clone()).collect();
        let addresses = servers.iter().map(|server| server.address.clone());
        let ring = Self::new(&settings, &settings.topology(names, None), addresses)?;
        Ok(ring.with_replicas(Replicas::All, zones))
    }

    /// The ring that places whole keys as this one places their `parts`.
    pub(crate) fn with_parts(self, parts: Vec<Parts>) -> Self {
        Self { parts, ..self }
    }

    #[inline]
    fn cut<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        self.parts.iter().fold(key, |key, parts| parts.of(key))
    }

    /// Whether a `cache-node` can find the keys of this ring by [`Self::described`].
    pub const fn is_describable(&self) -> bool {
        self.parts.is_empty()
    }

    /// Whether two rings come from the same route, perhaps with other servers.
    pub fn hashes_like(&self, other: &Self) -> bool {
        (self.kind, self.checksum.1, &self.parts) == (other.kind, other.checksum.1, &other.parts)
    }

    /// Equal for rings with the same hash function and settings.
    pub(crate) fn hash_name(&self) -> String {
        format!("{:?} {:x}", self.kind, self.checksum.1)
    }

    fn topology(&self) -> Topology {
        let servers = self.servers.iter();
        Topology::new(
            self.kind,
            servers.map(|(name, weight, _)| placement::Server::weighted(name.clone(), *weight)),
        )
    }

    /// The ring in the form in which a `cache-node` takes it.
    pub fn described(&self) -> Box<selection::Ring> {
        let hashing = self.placing.hashing().clone();
        Box::new(selection::Ring::new(
            &self.topology(),
            hashing,
            self.replicas(),
            self.zones.clone(),
        ))
    }

    /// The indexes of the servers at `address`.
    pub fn places_of(&self, address: &Address) -> Vec<usize> {
        Vec::from_iter((0..self.servers.len()).filter(|place| self.servers[*place].2 == *address))
    }

    /// The keys of which the server at `address` is an owner.
    pub fn keys_of(&self, address: &Address) -> Selection {
        match self.places_of(address) {
            places if self.is_replicated() && !places.is_empty() => Selection::All(Vec::new()),
            places => Selection::Held(self.described(), places),
        }
    }

    /// Whether the server at `address` keeps all its keys when `next` replaces this ring. Returns false if that
    /// cannot be proved without checking every key.
    pub fn leaves_keys_to(&self, address: &Address, next: &Self) -> bool {
        let had = self.places_of(address);
        let has = next.places_of(address);
        let has_same_places = self.places_alike(next) && had.iter().all(|place| has.contains(place));
        has_same_places || !has.is_empty() && (next.is_replicated() || self.only_takes_from(next))
    }

    /// Whether two rings give each key the same indexes.
    pub fn places_alike(&self, other: &Self) -> bool {
        let have_same_zones = !matches!(self.copies, Replicas::Several(_)) || self.zones == other.zones;
        self.checksum == other.checksum
            && self.copies == other.copies
            && have_same_zones
            && self.parts == other.parts
    }

    pub fn has_copies(&self) -> bool {
        self.copies != Replicas::One
    }

    pub fn is_replicated(&self) -> bool {
        self.copies == Replicas::All
    }

    /// How many servers hold each key.
    #[inline]
    pub fn replicas(&self) -> usize {
        match self.copies {
            Replicas::One => 1,
            Replicas::Several(count) => count.min(self.servers.len()),
            Replicas::All => self.servers.len(),
        }
    }

    /// Returns the index of the first server that holds the key. `hashed` is the part of the key that is
    /// hashed.
    #[inline]
    pub(crate) fn leader(&self, key: &[u8], hashed: &[u8]) -> usize {
        let owners = if self.is_replicated() {
            self.owners.as_ref()
        } else {
            None
        };
        let best = owners.and_then(|owners| owners.best_of(key, &self.places));
        best.unwrap_or_else(|| self.placing.owner(hashed))
    }

    /// Returns the indexes of all servers that hold a copy of the key, starting with its first owner.
    pub fn owners(&self, key: &[u8], hashed: &[u8]) -> PerReplica<usize> {
        let hashed = self.cut(hashed);
        match &self.owners {
            None => PerReplica::from_elem(self.placing.owner(hashed), 1),
            Some(owners) if self.is_replicated() => owners.of(key, None),
            Some(owners) => owners.of(self.placing.part(hashed), Some(self.placing.owner(hashed))),
        }
    }

    /// Returns the indexes of this hash ring's servers that are in `zone`.
    pub(crate) fn in_zone(&self, zone: &str) -> Vec<usize> {
        let places = 0..self.zones.len().min(self.servers.len());
        places
            .filter(|place| self.zones[*place].as_deref() == Some(zone))
            .collect()
    }

    /// Returns the index of the first server in one zone that holds a copy of the key. `zone` lists the
    /// indexes of that zone's servers.
    #[inline]
    pub(crate) fn owner_among(&self, key: &[u8], hashed: &[u8], zone: &[usize]) -> Option<usize> {
        if zone.is_empty() {
            return None;
        }
        let owners = self.owners.as_ref()?;
        if self.is_replicated() {
            return owners.best_of(key, zone);
        }
        let leader = self.placing.owner(hashed);
        if zone.contains(&leader) {
            Some(leader)
        } else if owners.cover_all_zones() {
            owners.best_of(self.placing.part(hashed), zone)
        } else {
            self.owners(key, hashed)
                .into_iter()
                .find(|owner| zone.contains(owner))
        }
    }

    /// Whether the server at `address` is an owner of `key`.
    pub fn is_owner(&self, address: &Address, key: &[u8]) -> bool {
        match self.copies {
            Replicas::One => self.owner(key) == address,
            _ => self
                .owners(key, key)
                .into_iter()
                .any(|place| self.servers[place].2 == *address),
        }
    }

    pub(crate) const fn placing(&self) -> &Arc<Placing> {
        &self.placing
    }

    /// The address of the server that owns `key`, if the pool has one copy.
    pub(crate) fn owner(&self, key: &[u8]) -> &Address {
        let (.., address) = &self.servers[self.placing.owner(self.cut(key))];
        address
    }

    /// The addresses of the ring's servers.
    pub fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.servers.iter().map(|(.., address)| address)
    }

    /// Returns a copy of the ring with each address mapped through `now`.
    pub fn readdressed(&self, now: impl Fn(&Address) -> Address) -> Self {
        let mut ring = self.clone();
        for (.., address) in &mut ring.servers {
            *address = now(address);
        }
        ring
    }

    /// Looks up each server of this hash ring in `servers` by its address, and returns them in the ring's
    /// order.
    pub fn servers_of(&self, servers: &[Arc<Server>]) -> Option<Vec<Arc<Server>>> {
        let by_address: HashMap<_, _> = servers.iter().map(|server| (&server.address, server)).collect();
        let at = |address| by_address.get(address).copied().cloned();
        self.addresses().map(at).collect()
    }

    /// Whether two hash rings place every key on the same server.
    pub fn is_same(&self, other: &Self) -> bool {
        self.places_alike(other) && self.servers == other.servers
    }

    /// Whether keys move only to new servers when this ring replaces `other`. Returns false if that cannot be
    /// proved without checking every key.
    pub(crate) fn only_takes_from(&self, other: &Self) -> bool {
        if self.is_same(other) {
            return true;
        }
        // These hashes score each server independently, so adding a server moves keys only to that server.
        let independent = matches!(self.kind, HashKind::Rendezvous | HashKind::Ring { .. });
        let here: HashMap<_, _> = self
            .servers
            .iter()
            .map(|(name, weight, address)| (name, (weight, address)))
            .collect();
        independent
            && !self.has_copies()
            && !other.has_copies()
            && self.hashes_like(other)
            && other
                .servers
                .iter()
                .all(|(name, weight, address)| here.get(name) == Some(&(weight, address)))
    }
}

#[cfg(test)]
mod tests {
    use placement::{HashKind, Server};
    use servers::server::Address;

    use super::{HashSettings, KeyRing};

    fn ring(hash: &str, servers: &[&str]) -> KeyRing {
        let kind: HashKind = hash.parse().unwrap();
        let settings = HashSettings::of(kind);
        let topology = placement::Topology::new(kind, servers.iter().copied().map(Server::new));
        let addresses = servers.iter().map(|name| Address::Tcp(format!("{name}:1")));
        KeyRing::new(&settings, &topology, addresses).unwrap()
    }

    #[test]
    fn a_node_selects_the_keys_that_the_router_places_on_it() {
        let pools = [
            r#""hash": "rendezvous""#,
            r#""hash": "ketama", "copies": 2"#,
            r#""hash": "ketama-twemproxy+whole-key", "copies": 2"#,
            r#""hash": "php-memcache", "weights": [1, 2, 0, 1]"#,
            r#""hash": {"hash_func": "rendezvous", "weights": [0.1, 0.7, 3, 1.1], "hash_tag": "{}"}, "copies": 3"#,
            r#""hash": {"hash_func": "Ch3", "salt": "pepper", "skip_prefix": "k"}"#,
        ];
        for settings in pools {
            let pool = format!(r#"{{"servers": ["a:1", "b:1", "c:1", "d:1"], {settings}}}"#);
            let config = format!(r#"{{"pools": {{"p": {pool}}}, "route": "PoolRoute|p"}}"#);
            let config = crate::route::tree::Config::for_tests(config_file::parse(&config).unwrap()).unwrap();
            let ring = config.pools[0].ring().unwrap();
            let saved: KeyRing = serde_json::from_str(&serde_json::to_string(&**ring).unwrap()).unwrap();
            assert!(saved.is_same(ring), "{settings}");
            for address in ring.addresses() {
                let sent = serde_json::to_string(&ring.keys_of(address)).unwrap();
                let selector = serde_json::from_str::<super::Selection>(&sent)
                    .unwrap()
                    .selector()
                    .unwrap();
                for key in (0..500).flat_map(|n| [format!("k{n}"), format!("a{{{n}}}b"), format!("{n}|#|x")])
                {
                    let key = key.as_bytes();
                    assert_eq!(selector.has(key), ring.is_owner(address, key), "{settings}");
                }
            }
        }
    }

    #[test]
    fn a_replacement_moves_no_key_of_the_other_servers() {
        let before = ring("ketama", &["a", "b", "c"]);
        let [a, b, new] = ["a:1", "b:1", "new:1"].map(Address::written);
        let after = before.readdressed(|address| if *address == a { &new } else { address }.clone());
        assert!(before.leaves_keys_to(&b, &after) && !before.leaves_keys_to(&a, &after));
        assert!(!before.leaves_keys_to(&b, &ring("ketama", &["a", "b", "c", "d"])));
    }

    #[test]
    fn a_larger_ring_takes_from_a_smaller_one_where_that_is_sure() {
        for (hash, sure) in [
            ("rendezvous", true),
            ("ring", true),
            ("ketama", false),
            ("jump", false),
        ] {
            let (small, large) = (ring(hash, &["a", "b"]), ring(hash, &["c", "a", "b"]));
            assert_eq!(large.only_takes_from(&small), sure, "{hash}");
            assert!(!small.only_takes_from(&large), "{hash}");
            assert!(small.only_takes_from(&small), "{hash}");
            if sure {
                let keys = (0..5000).map(|key| format!("key-{key}"));
                let taken = keys.filter(|key| {
                    let (before, after) = (small.owner(key.as_bytes()), large.owner(key.as_bytes()));
                    assert!(
                        before == after || small.addresses().all(|address| address != after),
                        "{hash}: {key} went to {after}"
                    );
                    before != after
                });
                assert!(taken.count() > 1000, "{hash}");
            }
        }
    }
}
