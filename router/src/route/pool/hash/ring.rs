//! A pool's ring, which maps keys to server addresses and can be compared with the ring that replaces it.

use std::collections::HashMap;
use std::sync::Arc;

use cluster::{HashKind, PlacementError, Topology, Weight};
use serde::{Deserialize, Serialize};
use servers::server::{Address, Server};

use super::bucket::Buckets;
use super::{HashSettings, Placing};

/// The mapping from a pool's keys to its servers, without ejected servers.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(into = "SavedRing", try_from = "SavedRing")]
pub(crate) struct KeyRing {
    placing: Arc<Placing>,
    /// Checksums of the topology and the hash settings. Rings with equal checksums map every key to the same
    /// index.
    checksum: (u64, u64),
    kind: HashKind,
    /// Each server's hashed name, weight and address, in the placing's order.
    servers: Vec<(String, Weight, Address)>,
}

/// A ring in the state folder.
#[derive(Serialize, Deserialize)]
struct SavedRing {
    topology: Topology,
    addresses: Vec<String>,
    salt: Vec<u8>,
    skip_prefix: Vec<u8>,
    hash_tag: Option<[u8; 2]>,
    copies: usize,
    buckets: Option<Buckets>,
}

impl From<KeyRing> for SavedRing {
    fn from(ring: KeyRing) -> Self {
        let settings = ring.placing.settings().clone();
        let servers = ring.servers.iter();
        let servers = servers.map(|(name, weight, _)| cluster::Server::weighted(name.clone(), *weight));
        Self {
            topology: Topology::new(ring.kind, servers),
            addresses: ring.addresses().map(Address::to_string).collect(),
            salt: settings.salt,
            skip_prefix: settings.skip_prefix,
            hash_tag: settings.hash_tag,
            copies: settings.copies,
            buckets: settings.buckets.as_deref().cloned(),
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
            copies: saved.copies.max(1),
            buckets: saved.buckets.map(Arc::new),
            ..HashSettings::of(saved.topology.hash)
        };
        let addresses = saved.addresses.iter().map(|address| Address::written(address));
        Self::new(&settings, &saved.topology, addresses).map_err(|error| error.to_string())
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
        })
    }

    pub(crate) const fn placing(&self) -> &Arc<Placing> {
        &self.placing
    }

    /// The address of the server that owns `key`.
    pub(crate) fn owner(&self, key: &[u8]) -> &Address {
        let (.., address) = &self.servers[self.placing.owner(key)];
        address
    }

    /// The addresses of the ring's servers.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.servers.iter().map(|(.., address)| address)
    }

    /// Returns a copy of the ring with each address mapped through `now`.
    pub(crate) fn readdressed(&self, now: impl Fn(&Address) -> Address) -> Self {
        let mut ring = self.clone();
        for (.., address) in &mut ring.servers {
            *address = now(address);
        }
        ring
    }

    /// Looks up the ring's servers in `servers` by address and returns them in the placing's order.
    pub(crate) fn servers_of(&self, servers: &[Arc<Server>]) -> Option<Vec<Arc<Server>>> {
        let by_address: HashMap<_, _> = servers.iter().map(|server| (&server.address, server)).collect();
        let at = |address| by_address.get(address).copied().cloned();
        self.addresses().map(at).collect()
    }

    /// Whether two hash rings place every key on the same server.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.checksum == other.checksum && self.servers == other.servers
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
            && self.kind == other.kind
            && self.checksum.1 == other.checksum.1
            && other
                .servers
                .iter()
                .all(|(name, weight, address)| here.get(name) == Some(&(weight, address)))
    }
}

#[cfg(test)]
mod tests {
    use cluster::{HashKind, Server};
    use servers::server::Address;

    use super::{HashSettings, KeyRing};

    fn ring(hash: &str, servers: &[&str]) -> KeyRing {
        let kind: HashKind = hash.parse().unwrap();
        let settings = HashSettings::of(kind);
        let topology = cluster::Topology::new(kind, servers.iter().copied().map(Server::new));
        let addresses = servers.iter().map(|name| Address::Tcp(format!("{name}:1")));
        KeyRing::new(&settings, &topology, addresses).unwrap()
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
