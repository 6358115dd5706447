//! The miniature servers of one layout, and the places of each key's replicas on them.

use crate::mix;
use crate::replicas::{self, Found, Replicas};
use crate::server::{Replica, Server};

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
    /// The servers below this number are down.
    first_up: usize,
    now: u32,
    /// The number of gets so far, from which their random numbers follow.
    gets: u64,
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
            first_up: 0,
            now: 0,
            gets: 0,
        }
    }

    /// The places of the key's replicas on the servers that are up, each with the number of its server.
    ///
    /// Keys are dealt out in turn. A hash would spread the few keys of a miniature less evenly than those of real servers.
    fn places(&self, key: u32) -> impl Iterator<Item = (u32, usize)> + use<> {
        let first_place = key * self.replicas;
        let servers = self.servers.len() as u32;
        let first_up = self.first_up;
        (0..self.replicas)
            .map(move |replica| (first_place + replica, ((key + replica) % servers) as usize))
            .filter(move |(_, server)| *server >= first_up)
    }

    /// Takes the first server down. Its clients move to the other machines, and no server takes over its replicas.
    pub(crate) fn stop_one(&mut self) {
        self.first_up = 1;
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
        places
            .filter(|(place, _)| self.all[*place as usize].is_held())
            .count()
    }

    /// A client on any machine reads the key. Returns whether it gets a hit.
    pub(crate) fn get(&mut self, key: u32) -> bool {
        self.gets += 1;
        let mut random = mix(self.gets);
        let machines_up = (self.servers.len() - self.first_up).max(1);
        let machine = self.first_up + (random % machines_up as u64) as usize;
        let local = match self.has_local_reads {
            true => self.places(key).position(|(_, server)| server == machine),
            false => None,
        };
        let draw = || {
            random = mix(random);
            (random >> 32) as f64 / (1_u64 << 32) as f64
        };
        replicas::get(&mut OfKey { cluster: self, key }, local, draw)
    }

    pub(crate) fn store(&mut self, key: u32, bytes: u32, expires: u32) {
        for (place, server) in self.places(key) {
            self.servers[server].store(&mut self.all, place, bytes, expires);
        }
    }

    /// Adds an item from before the trace.
    pub(crate) fn inherit(&mut self, key: u32, bytes: u32) {
        for (place, server) in self.places(key) {
            self.servers[server].inherit(&mut self.all, place, bytes);
        }
    }

    pub(crate) fn touch(&mut self, key: u32, expires: u32) {
        for (place, server) in self.places(key) {
            self.servers[server].set_expiry(&mut self.all[place as usize], place, expires);
        }
    }

    pub(crate) fn delete(&mut self, key: u32) {
        for (place, server) in self.places(key) {
            self.servers[server].delete(&mut self.all[place as usize]);
        }
    }
}

/// The replicas of one key.
struct OfKey<'c> {
    cluster: &'c mut Cluster,
    key: u32,
}

impl OfKey<'_> {
    /// The place of a replica, and the number of its server.
    fn locate(&self, replica: usize) -> (u32, usize) {
        let found = self.cluster.places(self.key).nth(replica);
        found.expect("the replica is below the count")
    }
}

impl Replicas for OfKey<'_> {
    fn count(&self) -> usize {
        self.cluster.places(self.key).count()
    }

    fn is_on_full_server(&self, replica: usize) -> bool {
        let (_, server) = self.locate(replica);
        self.cluster.servers[server].is_full()
    }

    fn read(&mut self, replica: usize) -> Found {
        let (place, server) = self.locate(replica);
        self.cluster.servers[server].read(&mut self.cluster.all[place as usize])
    }

    fn copy(&mut self, from: usize, to: usize) {
        let (source, _) = self.locate(from);
        let Replica { bytes, expires, .. } = self.cluster.all[source as usize];
        let (place, server) = self.locate(to);
        self.cluster.servers[server].store(&mut self.cluster.all, place, bytes, expires);
    }
}
