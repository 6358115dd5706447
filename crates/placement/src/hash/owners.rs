//! Chooses the servers that hold the replicas of a key.
//!
//! Servers are ranked by rendezvous hashing. The next owner is the best server of the zones that have the fewest
//! copies so far. So copies lie in different zones, and each zone shards its keys by itself.

use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use super::rendezvous::Contender;
use crate::server::Server;

/// One entry for each replica of a key. A usual number of them needs no allocation.
pub type PerReplica<T> = SmallVec<[T; 4]>;

/// The owners of each key in a pool with several replicas.
///
/// ```
/// use placement::{Owners, Server};
///
/// let servers = ["a1", "a2", "b1", "b2"].map(Server::new);
/// let owners = Owners::new(&servers, &["a", "a", "b", "b"].map(Some), 2);
/// let mut found = owners.of(b"user:1", None);
/// found.sort_unstable();
/// assert!(found[0] < 2 && found[1] >= 2, "one copy in each zone");
/// ```
#[derive(Debug, Clone)]
pub struct Owners {
    contenders: Box<[Contender]>,
    are_equal: bool,
    /// The number of each server's zone. `None` for a server of weight 0, which owns no keys.
    zones: Box<[Option<usize>]>,
    zone_count: usize,
    replicas: usize,
}

impl Owners {
    /// `zones` names the zone of each server. A server without a zone is a zone of its own.
    pub fn new(servers: &[Server], zones: &[Option<&str>], replicas: usize) -> Self {
        let mut names: Vec<Option<&str>> = Vec::new();
        let number = |(place, server): (usize, &Server)| {
            let zone = zones.get(place).copied().flatten();
            let known = names.iter().position(|known| zone.is_some() && *known == zone);
            (server.weight.get() > 0.0).then(|| {
                known.unwrap_or_else(|| {
                    names.push(zone);
                    names.len() - 1
                })
            })
        };
        let zones: Box<[Option<usize>]> = servers.iter().enumerate().map(number).collect();
        Self {
            contenders: servers.iter().map(Contender::new).collect(),
            are_equal: servers.windows(2).all(|pair| pair[0].weight == pair[1].weight),
            replicas: replicas.min(zones.iter().flatten().count()),
            zone_count: names.len(),
            zones,
        }
    }

    /// The owners of a key, as positions in the list of servers. `part` is the hashed part of the key. The first
    /// owner is `leader`, if another hash has chosen one.
    pub fn of(&self, part: &[u8], leader: Option<usize>) -> PerReplica<usize> {
        let key = xxh3_64(part);
        let places = (0..self.zones.len()).filter(|place| self.zones[*place].is_some());
        let mut ranked: PerReplica<usize> = PerReplica::new();
        if let Some(leader) = leader {
            ranked.push(leader);
        }
        while ranked.len() < self.replicas {
            let taken = |place: usize| {
                let same = |owner: &&usize| self.zones[**owner] == self.zones[place];
                ranked.iter().filter(same).count()
            };
            let free = places.clone().filter(|place| !ranked.contains(place));
            let best = free.min_by_key(|place| (taken(*place), !self.score(key, *place)));
            ranked.push(best.expect("there are no more replicas than servers"));
        }
        ranked
    }

    /// Whether there are enough copies for each zone to hold every key. A zone's highest-ranked server for a
    /// key then always has a copy.
    pub const fn cover_all_zones(&self) -> bool {
        self.replicas >= self.zone_count
    }

    /// Returns the server that ranks highest for a key by rendezvous hashing, among those at the list
    /// positions `places`.
    #[inline]
    pub fn best_of(&self, part: &[u8], places: &[usize]) -> Option<usize> {
        if let [only] = places {
            return self.zones[*only].map(|_| *only);
        }
        let key = xxh3_64(part);
        let places = places
            .iter()
            .copied()
            .filter(|place| self.zones[*place].is_some());
        places.max_by_key(|place| self.score(key, *place))
    }

    /// Returns how many replicas the worst-placed key has, counting only the servers whose list position
    /// `counts` accepts.
    pub fn copies_on(&self, counts: impl Fn(usize) -> bool) -> usize {
        let mut sizes = vec![0; self.zone_count];
        let mut lacking = vec![0; self.zone_count];
        for (place, zone) in self.zones.iter().enumerate() {
            if let Some(zone) = *zone {
                sizes[zone] += 1;
                lacking[zone] += usize::from(!counts(place));
            }
        }
        // Replicas are assigned in rounds, one per zone and round. In the worst case, a key's replicas land on
        // the uncounted servers of each zone, and the last, partial round picks zones with such servers.
        let mut left = self.replicas;
        let mut lost = 0;
        for round in 0..self.replicas {
            let above = |counts: &[usize]| counts.iter().filter(|count| **count > round).count();
            let taken = above(&sizes).min(left);
            lost += above(&lacking).min(taken);
            left -= taken;
        }
        self.replicas - lost
    }

    #[inline]
    fn score(&self, key: u64, place: usize) -> u64 {
        let contender = &self.contenders[place];
        match self.are_equal {
            true => contender.draw(key),
            // With weights, the server with the smallest rendezvous "time" wins. Positive floats sort like
            // their bits, so inverting the bits gives it the highest score.
            false => !contender.time(key).to_bits(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{Owners, PerReplica};
    use crate::{HashKind, Placement, Preference, Server, Topology, Weight};

    /// A pool such as `a1 a2 b1`. The letter is the zone, and `x` means no zone.
    fn owners(names: &str, replicas: usize) -> Owners {
        let servers: Vec<Server> = names.split(' ').map(Server::new).collect();
        let zones = names
            .split(' ')
            .map(|name| Some(&name[..1]).filter(|zone| *zone != "x"));
        Owners::new(&servers, &Vec::from_iter(zones), replicas)
    }

    fn keys() -> impl Iterator<Item = Vec<u8>> {
        (0..3000).map(|number| format!("user:{number}").into_bytes())
    }

    fn named<'n>(names: &'n str, replicas: usize, key: &[u8]) -> Vec<&'n str> {
        let all: Vec<&str> = names.split(' ').collect();
        let places = owners(names, replicas).of(key, None);
        places.into_iter().map(|place| all[place]).collect()
    }

    /// Routers of different releases must pick the same owners for a key, so the expected lists must never
    /// change.
    #[test]
    fn owners_are_the_same_everywhere_and_always() {
        let lists = ["user:1", "user:2", "user:3"].map(|key| named("a1 a2 b1 b2 c1 c2", 3, key.as_bytes()));
        assert_eq!(
            lists.map(|list| list.join(" ")),
            ["b2 a2 c2", "a2 c2 b1", "a2 b1 c1"]
        );
    }

    #[test]
    fn without_zones_the_owners_are_the_best_by_rendezvous_hashing() {
        let preference = Preference::new(["x1", "x2", "x3", "x4"]);
        for key in keys() {
            let mut ranks: Vec<(u64, usize)> = preference.draws(&key).zip(0..).collect();
            ranks.sort_unstable_by(|one, other| other.cmp(one));
            let order: Vec<usize> = ranks.into_iter().map(|(_, place)| place).collect();
            assert_eq!(owners("x1 x2 x3 x4", 9).of(&key, None)[..], order);
            assert_eq!(owners("x1 x2 x3 x4", 2).of(&key, None)[..], order[..2]);
        }
    }

    #[test]
    fn copies_lie_in_different_zones_and_each_zone_shards_by_itself() {
        for key in keys() {
            let before = named("a1 a2 b1 b2 c1 c2", 3, &key);
            let zones: BTreeSet<&str> = before.iter().map(|name| &name[..1]).collect();
            assert_eq!(zones.len(), 3, "{before:?}");
            let after = named("a1 a2 a3 b1 b2 c1 c2", 3, &key);
            assert!(after.iter().all(|name| before.contains(name) || *name == "a3"));
            assert_eq!(named("a1 a2 b1 b2 c1 c2", 2, &key), before[..2]);
            let local = owners("a1 a2 b1 b2 c1 c2", 3).best_of(&key, &[2, 3]);
            assert!(before.contains(&["b1", "b2"][local.unwrap() - 2]));
            assert!(named("a1 a2 a3 b1", 3, &key).contains(&"b1"));
        }
    }

    #[test]
    fn weights_count_and_the_first_owner_is_that_of_a_sharded_pool() {
        let server = |(name, weight)| Server::weighted(name, Weight::new(weight).unwrap());
        let servers = [("a", 1.0), ("b", 3.0), ("c", 1.0), ("none", 0.0)].map(server);
        let sharded = Placement::new(&Topology::new(HashKind::Rendezvous, servers.clone())).unwrap();
        let owners = Owners::new(&servers, &[], 4);
        for key in keys() {
            let found = owners.of(&key, None);
            assert_eq!((found[0], found.len()), (sharded.owner(&key), 3));
            assert_eq!(owners.of(&key, Some(2))[0], 2);
        }
    }

    #[test]
    fn the_count_of_replicas_is_that_of_the_worst_key() {
        for names in ["a1 a2 b1 b2", "a1 a2 a3 b1", "a1 a2 b1 c1 c2", "x1 x2 x3 x4"] {
            let count = names.split(' ').count();
            for replicas in 1..=count {
                let owners = owners(names, replicas);
                let lists: BTreeSet<_> = keys().map(|key| owners.of(&key, None)).collect();
                for good in 0..1_usize << count {
                    let counts = |place: usize| good >> place & 1 == 1;
                    let of_key =
                        |list: &PerReplica<usize>| list.iter().filter(|place| counts(**place)).count();
                    let worst = lists.iter().map(of_key).min();
                    assert_eq!(
                        Some(owners.copies_on(counts)),
                        worst,
                        "{names}, {replicas}, {good:b}"
                    );
                }
            }
        }
    }
}
