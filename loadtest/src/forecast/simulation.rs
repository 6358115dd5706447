//! Simulates a fleet and its clients. Each get goes to the key's owner, and a miss stores the key there.

use cluster::{HashKind, Placement, PlacementError, Server, Topology};
use rand::RngExt as _;

use super::cache::{Cache, Capacity};
use super::population::Population;
use super::traffic::Traffic;
use crate::workload::seed::{Random, mix, stream};

/// Number of sample keys whose placement is computed with the clients' hash.
const PLACES: u64 = 1 << 14;

/// A server of the fleet.
#[derive(Debug, Clone, PartialEq)]
pub struct Member {
    /// The server name that clients hash.
    pub name: String,
    pub capacity: Capacity,
}

/// The factors by which the simulation scales down a fleet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scale {
    /// The fraction of keys simulated. The request rate is scaled by the same factor.
    pub(super) keys: f64,
    pub(super) memory: f64,
}

/// The state of a simulated fleet and of the traffic that it receives.
pub(super) struct Simulation<'a> {
    traffic: &'a Traffic,
    population: Population,
    scale: Scale,
    hash: HashKind,
    members: Vec<Member>,
    caches: Vec<Cache>,
    /// The owners of the [`PLACES`] sample keys. Every simulated key maps to one of those samples.
    owners: Vec<u16>,
    random: Random,
    now: f64,
}

impl<'a> Simulation<'a> {
    /// Creates a simulation in which all servers are empty.
    pub(super) fn new(
        traffic: &'a Traffic,
        population: Population,
        scale: Scale,
        hash: HashKind,
        members: &[Member],
        seed: u64,
    ) -> Result<Self, PlacementError> {
        let mut simulation = Self {
            traffic,
            population,
            scale,
            hash,
            members: Vec::new(),
            caches: Vec::new(),
            owners: Vec::new(),
            random: stream(seed, "forecast", 0),
            now: 0.0,
        };
        simulation.become_these(members)?;
        Ok(simulation)
    }

    /// Replaces the member list. A server whose name remains keeps its items.
    pub(super) fn become_these(&mut self, members: &[Member]) -> Result<(), PlacementError> {
        let topology = Topology::new(self.hash, members.iter().map(|member| Server::new(&member.name)));
        let placement = Placement::new(&topology)?;
        self.owners = (0..PLACES)
            .map(|place| {
                let name = format!("{:016x}", mix(place));
                u16::try_from(placement.owner(name.as_bytes())).expect("a fleet has fewer servers")
            })
            .collect();
        let mut before: Vec<(Member, Option<Cache>)> = std::mem::take(&mut self.members)
            .into_iter()
            .zip(self.caches.drain(..).map(Some))
            .collect();
        for member in members {
            let capacity = member.capacity.times(self.scale.memory);
            let kept = before.iter_mut().find(|(old, _)| old.name == member.name);
            self.caches
                .push(match kept.and_then(|(old, cache)| Some((old, cache.take()?))) {
                    Some((old, cache)) if old.capacity == member.capacity => cache,
                    Some((_, mut cache)) => {
                        cache.resize(capacity);
                        cache
                    }
                    None => Cache::empty(capacity),
                });
        }
        self.members = members.to_vec();
        Ok(())
    }

    /// Removes all items from one simulated server.
    pub(super) fn empty(&mut self, number: usize) {
        self.caches[number] = Cache::empty(self.members[number].capacity.times(self.scale.memory));
    }

    /// Simulates the equivalent of `gets` gets on the full fleet and returns the hit rate.
    pub(super) fn run(&mut self, gets: f64) -> f64 {
        let (mut done, mut hits) = (0_u32, 0_u32);
        let Traffic {
            sets, deletes, rate, ..
        } = *self.traffic;
        while f64::from(done) < gets * self.scale.keys {
            self.now += 1.0 / (rate * self.scale.keys);
            let key = self.population.draw(&mut self.random);
            let place = usize::try_from(mix(u64::from(key)) % PLACES).expect("few");
            let name = key.to_le_bytes();
            let cache = &mut self.caches[usize::from(self.owners[place])];
            let kind: f64 = self.random.random();
            if kind < deletes {
                cache.delete(&name, self.now);
                continue;
            }
            if kind >= deletes + sets {
                done += 1;
                if cache.get(&name, self.now) {
                    hits += 1;
                    continue;
                }
            }
            let (size, ttl) = self.traffic.item(key);
            cache.set(&name, size, ttl, self.now);
        }
        f64::from(hits) / f64::from(done.max(1))
    }
}
