//! A model of HyParView (Leitão et al., DSN 2007), to estimate the cost of members that know only a few
//! others. Each member probes a few neighbours, one per period as in SWIM, and forwards news to all of them.
//! Signatures and coordinates are modelled only by their size.

use std::collections::{BTreeSet, HashSet};
use std::net::SocketAddr;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::{Faults, Machine, Simulation, address, seconds};
use crate::member::{Now, PROBE_PERIOD, SUSPICION};

/// Sizes of the active view (neighbours) and the passive view (spares), as in the paper for 10,000 members.
const ACTIVE: usize = 5;
const PASSIVE: usize = 30;
/// How often a suspected neighbour is probed again.
const AGAIN: Duration = Duration::from_millis(200);
/// Bytes that the gossip crate's packet envelope adds to a message.
const ENVELOPE_BYTES: usize = 56;

const PING: u8 = 0;
const PONG: u8 = 1;
const DEAD: u8 = 2;
const NEIGHBOUR: u8 = 3;

struct Member {
    address: SocketAddr,
    active: BTreeSet<SocketAddr>,
    passive: BTreeSet<SocketAddr>,
    dead: HashSet<SocketAddr>,
    /// The neighbour that is being probed, and since when.
    asked: Option<(SocketAddr, Duration)>,
    next: Duration,
    packets: Vec<(SocketAddr, Vec<u8>)>,
    rng: StdRng,
}

impl Member {
    fn send(&mut self, to: SocketAddr, kind: u8, about: SocketAddr) {
        let (SocketAddr::V4(about), mut packet) = (about, vec![kind]) else {
            return;
        };
        packet.extend(about.ip().octets());
        packet.resize(packet.len() + ENVELOPE_BYTES, 0);
        self.packets.push((to, packet));
    }

    /// Records a death and forwards it to the neighbours. Replaces the dead member if it was a neighbour.
    fn learn_of_death(&mut self, dead: SocketAddr) {
        if dead == self.address || !self.dead.insert(dead) {
            return;
        }
        self.passive.remove(&dead);
        let was_neighbour = self.active.remove(&dead);
        for neighbour in self.active.clone() {
            self.send(neighbour, DEAD, dead);
        }
        let others: Vec<SocketAddr> = self.passive.difference(&self.active).copied().collect();
        if let (true, Some(other)) = (was_neighbour, others.choose(&mut self.rng)) {
            self.active.insert(*other);
            self.send(*other, NEIGHBOUR, self.address);
        }
    }
}

impl Machine for Member {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn on_packet(&mut self, packet: &[u8], from: SocketAddr, _now: Now) {
        let about = SocketAddr::from(([packet[1], packet[2], packet[3], packet[4]], self.address.port()));
        match packet[0] {
            PING => self.send(from, PONG, from),
            PONG => self.asked.take_if(|(asked, _)| *asked == from).map_or((), drop),
            DEAD => self.learn_of_death(about),
            _ => drop(self.active.insert(from)),
        }
    }

    fn on_wakeup(&mut self, now: Now) {
        let now = now.monotonic;
        match self.asked {
            Some((dead, since)) if now >= since + PROBE_PERIOD + SUSPICION => {
                self.asked = None;
                self.learn_of_death(dead);
            }
            Some((silent, _)) => self.send(silent, PING, silent),
            None => {
                let active: Vec<SocketAddr> = self.active.iter().copied().collect();
                if let Some(neighbour) = active.choose(&mut self.rng) {
                    self.asked = Some((*neighbour, now));
                    self.send(*neighbour, PING, *neighbour);
                }
                self.next = now + PROBE_PERIOD;
                return;
            }
        }
        self.next = now + AGAIN;
    }

    fn next_wakeup(&self) -> Duration {
        self.next
    }

    fn take_packets(&mut self) -> Vec<(SocketAddr, Vec<u8>)> {
        std::mem::take(&mut self.packets)
    }

    fn takes_for_dead(&self, address: SocketAddr) -> bool {
        self.dead.contains(&address)
    }
}

/// Builds a cluster with settled views. They are random, like those from the paper's long random walks.
fn cluster(count: usize, faults: Faults, seed: u64) -> Simulation<Member> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut views: Vec<BTreeSet<usize>> = vec![BTreeSet::new(); count];
    for one in 0..count {
        while views[one].len() < ACTIVE {
            let other = rng.random_range(0..count);
            if other != one {
                views[one].insert(other);
                views[other].insert(one);
            }
        }
    }
    let members = views.into_iter().enumerate().map(|(index, view)| Member {
        address: address(index),
        active: view.into_iter().map(address).collect(),
        passive: (0..PASSIVE)
            .map(|_| address(rng.random_range(0..count)))
            .collect(),
        dead: HashSet::new(),
        asked: None,
        next: Duration::ZERO,
        packets: Vec::new(),
        rng: StdRng::seed_from_u64(rng.random()),
    });
    let members = members.collect();
    Simulation::of(members, faults, rng)
}

#[test]
fn a_partial_view_learns_of_dead_members_too() {
    let mut cluster = cluster(100, Faults::default(), 1);
    cluster.run_until(seconds(5));
    let [first, .., all] = cluster.kill(3);
    assert!(first < seconds(8) && all < seconds(10), "{first:?} {all:?}");
}

#[test]
#[ignore = "compares a partial view of the members with a full one"]
fn partial_views() {
    for (count, loss) in [(100, 0.0), (1000, 0.0), (5000, 0.0), (5000, 0.05)] {
        let mut cluster = cluster(count, Faults { loss, slow: 0.0 }, 1);
        cluster.run_until(seconds(15));
        let each = |sum: u64| sum as f64 / 15.0 / count as f64;
        let [packets, bytes] = [cluster.packets, cluster.bytes].map(each);
        let mut known: [Vec<Duration>; 3] = Default::default();
        for dead in 0..10 {
            let times = cluster.kill(dead);
            known
                .iter_mut()
                .zip(times)
                .for_each(|(known, time)| known.push(time));
        }
        let [first, half, all] = known.map(super::median);
        println!(
            "{count}, {loss} lost: {packets:.1} packets, {bytes:.0} bytes; known after {first:.1}, {half:.1}, {all:.1} s"
        );
    }
}
