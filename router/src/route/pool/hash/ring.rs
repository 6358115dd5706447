//! A pool's ring: who owns which of its keys, to be compared with the one that takes its place.

use std::collections::HashMap;
use std::sync::Arc;

use cluster::{HashKind, PlacementError, Topology, Weight};
use servers::server::{Address, Server};

use super::{HashSettings, Placing};

/// Who owns the keys of a pool: its servers without those that are out of the ring.
#[derive(Debug, Clone)]
pub(crate) struct KeyRing {
    placing: Arc<Placing>,
    /// Equal where every key has the same place in the list.
    checksum: (u64, u64),
    kind: HashKind,
    /// In the order of the placing: the name by which it places keys, the weight, and where the server is.
    servers: Vec<(String, Weight, Address)>,
}

impl KeyRing {
    /// The servers of `topology` are at `addresses`.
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

    /// Where the owner of `key` is.
    pub(crate) fn owner(&self, key: &[u8]) -> &Address {
        let (.., address) = &self.servers[self.placing.owner(key)];
        address
    }

    /// Where its servers are.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.servers.iter().map(|(.., address)| address)
    }

    /// The same ring with its servers written in another way.
    pub(crate) fn readdressed(&self, now: impl Fn(&Address) -> Address) -> Self {
        let mut ring = self.clone();
        for (.., address) in &mut ring.servers {
            *address = now(address);
        }
        ring
    }

    /// Its servers in the order of the placing, found among `servers`.
    pub(crate) fn servers_of(&self, servers: &[Arc<Server>]) -> Option<Vec<Arc<Server>>> {
        let by_address: HashMap<_, _> = servers.iter().map(|server| (&server.address, server)).collect();
        let at = |address| by_address.get(address).copied().cloned();
        self.addresses().map(at).collect()
    }

    /// Whether every key has the same owner.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.checksum == other.checksum && self.servers == other.servers
    }

    /// Whether no server of `other` owns a key here that it does not own there. False where nobody can say without
    /// looking at every key.
    pub(crate) fn only_takes_from(&self, other: &Self) -> bool {
        if self.is_same(other) {
            return true;
        }
        // Under these a server draws for each key on its own: whoever comes wins keys, and nobody else does.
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
