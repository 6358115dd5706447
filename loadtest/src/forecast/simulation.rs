//! Simulates a fleet and its clients. Each get goes to the key's owners, and a miss stores the key there.

use placement::{HashKind, Owners, Placement, PlacementError, Server, Topology};
use rand::RngExt as _;

use super::cache::{Cache, Capacity};
use super::replicas::Wanted;
use super::stream::{Step, Stream};
use super::traffic::Traffic;
use crate::record::replicas::Layout;
use crate::workload::seed::{self, Random, mix};
use crate::workload::trace::Op;

/// Number of sample keys whose placement is computed with the clients' hash.
const PLACES: u64 = 1 << 13;

/// A server of the fleet.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Member {
    /// The server name that clients hash.
    pub name: String,
    pub capacity: Capacity,
}

/// What happens to the items whose keys move to another server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Moved {
    /// Items stay on their old server, where clients no longer look for them.
    Left,
    Copied,
}

/// The size and the expiry with which a key was last stored.
#[derive(Debug, Clone, Copy, Default)]
struct Stored {
    size: u32,
    expires: Option<f32>,
}

impl Stored {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "seconds, saturating"
    )]
    fn seconds_left(self, now: f64) -> Option<u32> {
        self.expires
            .map(|expires| (expires as u32).saturating_sub(now as u32).max(1))
    }
}

/// The state of a simulated fleet and of the traffic that it receives.
pub(super) struct Simulation<'a> {
    traffic: &'a Traffic,
    stream: &'a Stream,
    hash: HashKind,
    members: Vec<Member>,
    caches: Vec<Cache>,
    /// The indexes of the servers that own each of the [`PLACES`] sample keys. Every simulated key is placed
    /// like one of those samples.
    owners: Vec<Vec<usize>>,
    replicas: usize,
    /// The servers that run. They are the first ones.
    up: usize,
    random: Random,
    stored: Vec<Stored>,
    /// The next request to simulate: which replay of the recording it is in, and its index within that
    /// replay.
    next: (usize, usize),
    now: f64,
}

fn place_of(identity: u32) -> usize {
    usize::try_from(mix(u64::from(identity)) % PLACES).expect("few")
}

impl<'a> Simulation<'a> {
    /// Creates a simulation in which all servers are empty.
    pub(super) fn new(
        traffic: &'a Traffic,
        stream: &'a Stream,
        hash: HashKind,
        members: &[Member],
        replicas: usize,
    ) -> Result<Self, PlacementError> {
        let mut simulation = Self {
            traffic,
            stream,
            hash,
            members: Vec::new(),
            caches: Vec::new(),
            owners: Vec::new(),
            replicas,
            up: 0,
            random: seed::stream(1, "machines", 0),
            stored: vec![Stored::default(); stream.identities as usize],
            next: (0, 0),
            now: 0.0,
        };
        simulation.become_these(members, Moved::Left)?;
        Ok(simulation)
    }

    /// Replaces the member list. A server whose name and memory remain keeps its items.
    pub(super) fn become_these(&mut self, members: &[Member], moved: Moved) -> Result<(), PlacementError> {
        let topology = Topology::new(self.hash, members.iter().map(|member| Server::new(&member.name)));
        let placement = Placement::new(&topology)?;
        let replicas = Owners::new(&topology.servers, &[], self.replicas);
        let owners = (0..PLACES).map(|place| {
            let key = format!("{:016x}", mix(place));
            match self.replicas {
                1 => vec![placement.owner(key.as_bytes())],
                _ => replicas.of(key.as_bytes(), None).into_vec(),
            }
        });
        let owners = Vec::from_iter(owners);
        self.up = members.len();
        let former_names = Vec::from_iter(self.members.iter().map(|member| member.name.clone()));
        let mut before: Vec<(Member, Cache)> = self.members.drain(..).zip(self.caches.drain(..)).collect();
        for member in members {
            let capacity = member.capacity.times(self.stream.kept);
            let known = before.iter().position(|(old, _)| old.name == member.name);
            self.caches
                .push(match known.map(|place| before.swap_remove(place)) {
                    Some((old, cache)) if old.capacity == member.capacity => cache,
                    Some((_, mut cache)) => {
                        cache.resize(capacity);
                        cache
                    }
                    None => Cache::empty(capacity),
                });
        }
        self.members = members.to_vec();
        let former_owners = std::mem::replace(&mut self.owners, owners);
        if moved == Moved::Copied {
            // The servers that leave stand behind the others until their items have moved.
            let (leaving, caches): (Vec<Member>, Vec<Cache>) = before.into_iter().unzip();
            self.caches.extend(caches);
            let number = |name: &String| {
                members
                    .iter()
                    .chain(&leaving)
                    .position(|member| member.name == *name)
            };
            let numbers = Vec::from_iter(former_names.iter().filter_map(number));
            self.migrate(&Vec::from_iter(
                former_owners.iter().map(|owner| numbers[owner[0]]),
            ));
            self.caches.truncate(members.len());
        }
        Ok(())
    }

    /// Copies the items that move, in shuffled order. As behind a router, each stays on its former server until the
    /// end. `former` has that server for each of the [`PLACES`].
    fn migrate(&mut self, former: &[usize]) {
        let moves = |identity: &u32| former[place_of(*identity)] != self.owners[place_of(*identity)][0];
        let mut moving = Vec::from_iter((0..self.stream.identities).filter(moves));
        moving.sort_unstable_by_key(|identity| mix(u64::from(!*identity)));
        for &identity in &moving {
            let place = place_of(identity);
            let name = identity.to_le_bytes();
            if self.caches[former[place]].usage(&name, self.now).is_none() {
                continue;
            }
            let stored = self.stored[identity as usize];
            self.caches[self.owners[place][0]].set(
                &name,
                stored.size,
                stored.seconds_left(self.now),
                self.now,
            );
        }
        for identity in moving {
            self.caches[former[place_of(identity)]].delete(&identity.to_le_bytes(), self.now);
        }
    }

    /// Removes all items from one simulated server.
    pub(super) fn empty(&mut self, number: usize) {
        self.caches[number] = Cache::empty(self.members[number].capacity.times(self.stream.kept));
    }

    /// Stops the last server. The clients of its machine go to the others.
    pub(super) fn stop_last(&mut self) {
        self.up -= 1;
        for owners in &mut self.owners {
            owners.retain(|owner| *owner < self.up);
        }
    }

    /// Skips ahead to `start` without simulating requests. `start` is measured in replays of the recording.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "saturating"
    )]
    pub(super) fn skip_to(&mut self, start: f64) {
        let round = start as usize;
        let row = start.fract() * self.traffic.length();
        let steps = self.stream.rounds.get(round).map_or(&[][..], Vec::as_slice);
        self.next = (round, steps.partition_point(|step| f64::from(step.row) < row));
    }

    /// Simulates requests up to `end`, measured in replays of the recording. Returns their misses, scaled
    /// from the sampled keys to the whole fleet.
    pub(super) fn run_until(&mut self, end: f64) -> f64 {
        let mut misses = 0_u32;
        while let Some(round) = self.stream.rounds.get(self.next.0) {
            let Some(&step) = round.get(self.next.1) else {
                self.next = (self.next.0 + 1, 0);
                continue;
            };
            let at = self.next.0 as f64 + f64::from(step.row) / self.traffic.length();
            if at >= end {
                break;
            }
            self.next.1 += 1;
            self.now = at * self.traffic.seconds;
            misses += u32::from(self.misses(step));
        }
        f64::from(misses) / self.stream.kept
    }

    fn misses(&mut self, Step { identity, row }: Step) -> bool {
        let request = self.traffic.requests[row as usize];
        let key = &self.traffic.keys[request.key as usize];
        let name = identity.to_le_bytes();
        let owners = &self.owners[place_of(identity)];
        let has_missed = request.op == Op::Get && {
            let stored = self.stored[identity as usize];
            let wanted = Wanted {
                name: &name,
                size: stored.size,
                seconds_left: stored.seconds_left(self.now),
                now: self.now,
            };
            let machine =
                (self.traffic.layout == Layout::Members).then(|| self.random.random_range(0..self.up));
            !wanted.read(&mut self.caches, owners, machine, &mut self.random)
        };
        if request.op == Op::Delete {
            for owner in owners {
                self.caches[*owner].delete(&name, self.now);
            }
        } else if request.op == Op::Set || (has_missed && key.is_filled) {
            for owner in owners {
                self.caches[*owner].set(&name, request.size, key.ttl, self.now);
            }
            #[expect(clippy::cast_possible_truncation, reason = "precise enough")]
            let expires = key.ttl.map(|ttl| self.now as f32 + ttl as f32);
            self.stored[identity as usize] = Stored {
                size: request.size,
                expires,
            };
        }
        has_missed
    }
}
