//! Miniature servers with the router's rules for replicas: which one a get reads, read repair, and keep-alives.

use std::ops::Range;

use crate::server::{Found, Replica, Server};
use crate::{is_drawn, mix};

/// As in the router: the share of gets that go to another replica than the first, if none is on the client's machine.
const READ_OTHERS: f64 = 0.03;
/// As in the router: the share of gets of a local replica that also read the others.
const KEEP_ALIVE: f64 = 0.03;

/// The servers of a pool.
#[derive(Debug, Clone, PartialEq)]
pub struct Layout {
    /// What each server holds when it is full: keys, values, headers and index.
    pub capacities_bytes: Vec<f64>,
    /// From 1 to the number of servers.
    pub replicas: usize,
    /// Whether clients run beside the servers, and read a replica on their own machine first.
    pub has_local_reads: bool,
}

impl Layout {
    /// The memory for one replica of each key.
    pub(crate) fn room_bytes(&self) -> f64 {
        self.capacities_bytes.iter().sum::<f64>() / self.replicas as f64
    }
}

#[derive(Debug)]
pub(crate) struct Cluster {
    servers: Vec<Server>,
    /// The replicas of key 0 in their order, then those of key 1, and so on.
    all: Vec<Replica>,
    replicas: u32,
    has_local_reads: bool,
    now: u32,
    draws: u64,
}

#[expect(clippy::cast_possible_truncation, reason = "few keys, replicas and servers")]
impl Cluster {
    /// Empty servers with the share `scale` of their memory, for keys below `keys`.
    #[expect(clippy::cast_sign_loss, reason = "bytes")]
    pub(crate) fn new(layout: &Layout, scale: f64, keys: usize) -> Self {
        let capacities = layout.capacities_bytes.iter();
        Self {
            servers: capacities
                .map(|bytes| Server::new((bytes * scale) as u64))
                .collect(),
            all: vec![Replica::default(); keys * layout.replicas],
            replicas: layout.replicas as u32,
            has_local_reads: layout.has_local_reads,
            now: 0,
            draws: 0,
        }
    }

    fn places(&self, key: u32) -> Range<u32> {
        key * self.replicas..(key + 1) * self.replicas
    }

    /// Keys are dealt out in turn. A hash would spread the few keys of a miniature less evenly than those of real servers.
    fn server_of(&self, place: u32) -> usize {
        (place / self.replicas + place % self.replicas) as usize % self.servers.len()
    }

    fn draw(&mut self) -> u64 {
        self.draws += 1;
        self.draws
    }

    /// Sets the time in seconds.
    pub(crate) fn advance(&mut self, now: u32) {
        if std::mem::replace(&mut self.now, now) != now {
            for server in &mut self.servers {
                server.expire(&mut self.all, now);
            }
        }
    }

    /// How many servers hold the key.
    pub(crate) fn holders(&self, key: u32) -> usize {
        let places = self.places(key);
        places.filter(|place| self.all[*place as usize].is_held()).count()
    }

    fn read_at(&mut self, place: u32) -> Found {
        let server = self.server_of(place);
        self.servers[server].read(&mut self.all[place as usize])
    }

    /// A node protects an item from its second read on.
    fn read_twice_at(&mut self, place: u32) -> Found {
        self.read_at(place);
        self.read_at(place)
    }

    fn repair(&mut self, from: u32, to: u32) {
        if self.read_at(from) != Found::Nothing {
            let Replica { bytes, expires, .. } = self.all[from as usize];
            let server = self.server_of(to);
            self.servers[server].store(&mut self.all, to, bytes, expires);
        }
    }

    /// The keep-alive of a full pool, after a hit at `hit`.
    fn protect_others(&mut self, key: u32, hit: u32) {
        if !self
            .places(key)
            .any(|place| self.servers[self.server_of(place)].is_full())
        {
            return;
        }
        for other in self.places(key).filter(|place| *place != hit) {
            if self.read_twice_at(other) == Found::Nothing {
                self.repair(hit, other);
                self.read_twice_at(other);
            }
        }
    }

    /// A client on any machine reads the key. Returns whether it gets a hit.
    pub(crate) fn get(&mut self, key: u32) -> bool {
        let places = self.places(key);
        let machine = (mix(self.draw()) % self.servers.len() as u64) as usize;
        let local = match self.has_local_reads {
            true => places.clone().find(|place| self.server_of(*place) == machine),
            false => None,
        };
        let first = match local {
            Some(local) => local,
            None if self.replicas > 1 && is_drawn(self.draw(), READ_OTHERS) => {
                places.start + 1 + (mix(self.draw()) % u64::from(self.replicas - 1)) as u32
            }
            None => places.start,
        };
        let mut others = places.filter(|place| *place != first);
        let found = self.read_at(first);
        if found == Found::Nothing {
            // The second miss is final.
            let Some(second) = others.next() else { return false };
            if self.read_at(second) == Found::Nothing {
                return false;
            }
            self.repair(second, first);
            self.protect_others(key, second);
            return true;
        }
        if local.is_some() && is_drawn(self.draw(), KEEP_ALIVE) {
            for other in others {
                if self.read_twice_at(other) == Found::Nothing {
                    self.repair(first, other);
                }
            }
        }
        if found == Found::FirstHit {
            self.protect_others(key, first);
        }
        true
    }

    pub(crate) fn store(&mut self, key: u32, bytes: u32, expires: u32) {
        for place in self.places(key) {
            let server = self.server_of(place);
            self.servers[server].store(&mut self.all, place, bytes, expires);
        }
    }

    /// Adds an item from before the trace.
    pub(crate) fn inherit(&mut self, key: u32, bytes: u32) {
        for place in self.places(key) {
            let server = self.server_of(place);
            self.servers[server].inherit(&mut self.all, place, bytes);
        }
    }

    pub(crate) fn touch(&mut self, key: u32, expires: u32) {
        for place in self.places(key) {
            let server = self.server_of(place);
            self.servers[server].set_expiry(&mut self.all[place as usize], place, expires);
        }
    }

    pub(crate) fn delete(&mut self, key: u32) {
        for place in self.places(key) {
            let server = self.server_of(place);
            self.servers[server].delete(&mut self.all[place as usize]);
        }
    }
}
