//! The entry point for key placement: builds a lookup structure from a topology and finds each key's owner.

use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_64;

use super::ch3::{self, WeightedCh3};
use super::clients::{Client, ClientPlacement};
use super::error::PlacementError;
use super::hash_stop::{hashed_part, whole_key};
use super::ketama::{self, KETAMA_POINTS};
use super::key_hash::KeyHash;
use super::kind::HashKind;
use super::mcrouter_rendezvous::McrouterRendezvous;
use super::modulo::{self, Modulo};
use super::php::{self, PhpClient};
use super::rendezvous::Rendezvous;
use super::ring::{HashRing, own_point_count, own_points, whole};
use super::topology::Topology;
use super::{const_shard, jump, twemproxy};

/// A topology made ready for lookups. Immutable: a change of topology makes a new one.
#[derive(Debug, Clone)]
pub struct Placement {
    hash: HashKind,
    names: Box<[Box<str>]>,
    scheme: Scheme,
}

#[derive(Debug, Clone)]
enum Scheme {
    Rendezvous(Rendezvous),
    Ring(HashRing<u64>),
    Ketama { ring: HashRing<u32>, key_hash: KeyHash },
    Modulo(Modulo),
    Jump { servers: u32 },
    Ch3 { servers: u32 },
    ConstShard { servers: u32 },
    WeightedCh3(WeightedCh3),
    Crc32 { servers: u32 },
    McrouterRendezvous(McrouterRendezvous),
    Client(ClientPlacement),
    Php(PhpClient, Box<[u32]>),
}

/// The maximum number of points or slots in a placement. They take 64 MiB. Realistic pools need about 1 % of
/// that.
const POINTS_MAX: u64 = 1 << 22;

impl Placement {
    /// Validates the topology and builds the lookup structure for its hash scheme.
    pub fn new(topology: &Topology) -> Result<Self, PlacementError> {
        let servers = &topology.servers;
        check_names(topology)?;
        check_weights(topology)?;
        let count = check_size(topology)?;
        let ring = || {
            let flavour = topology
                .hash
                .ketama_points()
                .expect("a scheme of the ketama family");
            HashRing::new(ketama::points(servers, flavour))
        };
        let scheme = match topology.hash {
            HashKind::Rendezvous => Scheme::Rendezvous(Rendezvous::new(servers)),
            HashKind::Ring { points } => Scheme::Ring(HashRing::new(own_points(servers, points))),
            HashKind::Ketama { .. } => Scheme::Ketama {
                ring: ring(),
                key_hash: KeyHash::Md5,
            },
            HashKind::KetamaLibmemcached(key_hash)
            | HashKind::KetamaSpy(key_hash)
            | HashKind::KetamaTwemproxy(key_hash) => Scheme::Ketama {
                ring: ring(),
                key_hash,
            },
            HashKind::Modulo(hash) => Scheme::Modulo(Modulo::new(hash, (0..count).map(|index| (index, 1)))),
            HashKind::ModuloTwemproxy(hash) => Scheme::Modulo(Modulo::new(hash, twemproxy::slots(servers))),
            HashKind::Jump => Scheme::Jump { servers: count },
            HashKind::Ch3 => Scheme::Ch3 { servers: count },
            HashKind::ConstShard => Scheme::ConstShard { servers: count },
            HashKind::WeightedCh3 => Scheme::WeightedCh3(WeightedCh3::new(servers)),
            HashKind::Crc32 => Scheme::Crc32 { servers: count },
            HashKind::McrouterRendezvous => {
                Scheme::McrouterRendezvous(McrouterRendezvous::new(servers, false))
            }
            HashKind::McrouterWeightedRendezvous => {
                Scheme::McrouterRendezvous(McrouterRendezvous::new(servers, true))
            }
            HashKind::Client(client) => Scheme::Client(ClientPlacement::new(client, servers)),
            HashKind::Php(client) => Scheme::Php(client, client.slots(servers).into()),
        };
        let names = servers.iter().map(|server| server.name.as_str().into()).collect();
        Ok(Self {
            hash: topology.hash,
            names,
            scheme,
        })
    }

    /// The position, in the topology's list, of the server that owns `key`. Allocates nothing for keys memcached allows.
    #[inline(always)]
    pub fn owner(&self, key: &[u8]) -> usize {
        let part = hashed_part(key);
        match &self.scheme {
            // The default hash takes the shortest way.
            Scheme::Rendezvous(scheme) => scheme.owner(part),
            Scheme::Php(..) => self.owner_of_part(whole_key(key)),
            _ => self.owner_of_part(part),
        }
    }

    /// Finds the owner by hashing all of `part`. Use this for a key that is already cut at its hash stop, or
    /// has a salt appended.
    #[inline]
    pub fn owner_of_part(&self, part: &[u8]) -> usize {
        match &self.scheme {
            Scheme::Rendezvous(scheme) => scheme.owner(part),
            Scheme::Ring(ring) => ring.owner(xxh3_64(part)),
            Scheme::Ketama { ring, key_hash } => ring.owner(key_hash.hash(part)),
            Scheme::Modulo(scheme) => scheme.owner(part),
            Scheme::Jump { servers } => jump::bucket(xxh3_64(part), *servers) as usize,
            Scheme::Ch3 { servers } => ch3::bucket(part, *servers) as usize,
            Scheme::ConstShard { servers } => {
                const_shard::named(part, *servers).unwrap_or_else(|| ch3::bucket(part, *servers)) as usize
            }
            Scheme::WeightedCh3(scheme) => scheme.owner(part),
            Scheme::Crc32 { servers } => modulo::crc32(part, *servers) as usize,
            Scheme::McrouterRendezvous(scheme) => scheme.owner(part),
            Scheme::Client(scheme) => scheme.owner(part),
            Scheme::Php(client, slots) => client.owner(slots, part),
        }
    }

    /// The servers' names, in list order.
    pub fn names(&self) -> &[Box<str>] {
        &self.names
    }

    /// The hash scheme.
    pub fn hash(&self) -> HashKind {
        self.hash
    }

    /// For a ring scheme, each server's exact share of the keyspace in list order, computed from the ring's
    /// arcs. `None` for other schemes, whose shares are even or follow the weights.
    pub fn ring_shares(&self) -> Option<Vec<f64>> {
        match &self.scheme {
            Scheme::Ring(ring) => Some(ring.shares(self.names.len())),
            Scheme::Ketama { ring, .. } => Some(ring.shares(self.names.len())),
            Scheme::Client(scheme) => scheme.ring_shares(self.names.len()),
            Scheme::Php(client, slots) => client.is_consistent().then(|| {
                let mut shares = vec![0.0; self.names.len()];
                let each = 1.0 / slots.len() as f64;
                slots.iter().for_each(|owner| shares[*owner as usize] += each);
                shares
            }),
            Scheme::Rendezvous(_)
            | Scheme::Modulo(_)
            | Scheme::Jump { .. }
            | Scheme::Ch3 { .. }
            | Scheme::ConstShard { .. }
            | Scheme::WeightedCh3(_)
            | Scheme::Crc32 { .. }
            | Scheme::McrouterRendezvous(_) => None,
        }
    }
}

fn check_names(topology: &Topology) -> Result<(), PlacementError> {
    let servers = &topology.servers;
    if servers.is_empty() {
        return Err(PlacementError::NoServers);
    }
    let mut seen = HashMap::with_capacity(servers.len());
    for (position, server) in servers.iter().enumerate() {
        if server.name.is_empty() {
            return Err(PlacementError::EmptyName { position });
        }
        if let Some(first) = seen.insert(server.name.as_str(), position)
            && !topology.hash.is_by_place()
        {
            return Err(PlacementError::DuplicateName {
                name: server.name.clone(),
                first,
                second: position,
            });
        }
    }
    Ok(())
}

fn check_weights(topology: &Topology) -> Result<(), PlacementError> {
    let hash = topology.hash;
    if !hash.uses_weights() {
        return Ok(());
    }
    for server in &topology.servers {
        let name = server.name.clone();
        let weight = server.weight;
        match hash {
            HashKind::WeightedCh3 if weight.get() > 1.0 => {
                return Err(PlacementError::WeightAboveOne { hash, name, weight });
            }
            HashKind::Ketama { .. }
            | HashKind::KetamaLibmemcached(_)
            | HashKind::KetamaSpy(_)
            | HashKind::KetamaTwemproxy(_)
            | HashKind::ModuloTwemproxy(_)
            | HashKind::Client(_)
            | HashKind::Php(_)
                if hash.uses_weights() && weight.whole().is_none() =>
            {
                return Err(PlacementError::FractionalWeight { hash, name, weight });
            }
            _ => {}
        }
    }
    // WeightedCh3 allows all weights to be zero. Like mcrouter, it picks a server anyway after 32 rejections.
    if hash != HashKind::WeightedCh3 && topology.servers.iter().all(|server| server.weight.get() == 0.0) {
        return Err(PlacementError::NoWeight);
    }
    Ok(())
}

/// The size of a topology's placement, the most that its scheme allows, and their unit.
pub(crate) fn size(topology: &Topology) -> (u64, u64, &'static str) {
    let servers = &topology.servers;
    let each = |points: u32| servers.len() as u64 * u64::from(points);
    let weights = || -> u64 {
        let weights = servers.iter().filter_map(|server| server.weight.whole());
        weights.map(u64::from).sum()
    };
    match topology.hash {
        HashKind::Ring { points } => (
            servers
                .iter()
                .map(|server| whole(own_point_count(server, points)))
                .sum(),
            POINTS_MAX,
            "points",
        ),
        HashKind::Ketama { points } => (each(points), POINTS_MAX, "points"),
        HashKind::Client(Client::XmemcachedKetama | Client::XmemcachedKetamaNginx) => {
            (weights() * u64::from(KETAMA_POINTS), POINTS_MAX, "points")
        }
        HashKind::Php(client) if client.is_consistent() => (
            weights() * u64::from(php::POINTS_PER_WEIGHT),
            POINTS_MAX,
            "points",
        ),
        HashKind::ModuloTwemproxy(_) | HashKind::Client(Client::PythonMemcached) | HashKind::Php(_) => {
            (weights(), POINTS_MAX, "slots")
        }
        HashKind::KetamaLibmemcached(_)
        | HashKind::KetamaSpy(_)
        | HashKind::KetamaTwemproxy(_)
        | HashKind::Client(_) => (each(KETAMA_POINTS), POINTS_MAX, "points"),
        _ => (each(1), u64::from(ch3::BUCKETS_MAX), "servers"),
    }
}

/// Checks the topology against the scheme's size limit, and returns the number of servers.
fn check_size(topology: &Topology) -> Result<u32, PlacementError> {
    let (given, max, what) = size(topology);
    if given > max {
        return Err(PlacementError::TooLarge {
            hash: topology.hash,
            given,
            max,
            what,
        });
    }
    Ok(u32::try_from(topology.servers.len()).expect("bounded just above"))
}
