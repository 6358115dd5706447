//! Simulates clusters of real members on a network with loss, delay and partitions, driven by a random seed.
//! This prints the table in `docs/operate/discovery.md`:
//!
//! ```sh
//! cargo test --release -p gossip -- --ignored --nocapture table_of_100
//! ```

mod partial;

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::net::SocketAddr;
use std::time::Duration;

use foca::State;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::envelope::{Envelope, MEMBERS_MAX, Refused};
use crate::member::{Gossip, Now};
use crate::node::Node;

const UNIX: Duration = Duration::from_secs(1_700_000_000);

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The faults that a simulation injects: lost packets and slow members.
#[derive(Debug, Clone, Copy, Default)]
struct Faults {
    /// Fraction of packets that are lost.
    loss: f64,
    /// Fraction of members that stall for one second in ten, as when memory or CPU is short.
    slow: f64,
}

/// A simulated event at a member: a packet arrives or a timer fires.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Happens {
    Packet { from: SocketAddr, packet: Vec<u8> },
    Wakeup,
}

/// A simulated member, for any membership protocol.
trait Machine {
    fn address(&self) -> SocketAddr;
    fn on_packet(&mut self, packet: &[u8], from: SocketAddr, now: Now);
    fn on_wakeup(&mut self, now: Now);
    fn next_wakeup(&self) -> Duration;
    fn take_packets(&mut self) -> Vec<(SocketAddr, Vec<u8>)>;
    /// Whether this member considers the member at `address` dead.
    fn takes_for_dead(&self, address: SocketAddr) -> bool;
}

impl Machine for Gossip {
    fn address(&self) -> SocketAddr {
        self.me().address()
    }

    fn on_packet(&mut self, packet: &[u8], from: SocketAddr, now: Now) {
        // Ignore errors, because the simulated network delays packets and the member rightly refuses late
        // ones.
        let _ = self.on_packet(packet, from, now);
    }

    fn on_wakeup(&mut self, now: Now) {
        self.on_wakeup(now);
    }

    fn next_wakeup(&self) -> Duration {
        self.next_wakeup()
    }

    fn take_packets(&mut self) -> Vec<(SocketAddr, Vec<u8>)> {
        self.take_packets()
    }

    fn takes_for_dead(&self, address: SocketAddr) -> bool {
        let is_dead =
            |other: &foca::Member<Node>| other.id().address() == address && other.state() == State::Down;
        self.has_news() && self.others().any(is_dead)
    }
}

/// The address of member number `index`.
fn address(index: usize) -> SocketAddr {
    let [_, high, middle, low] = u32::try_from(index).unwrap().to_be_bytes();
    SocketAddr::from(([10, high, middle, low], 21_211))
}

struct Simulation<M> {
    members: Vec<M>,
    is_dead: Vec<bool>,
    /// Whether the network is partitioned, so that packets between its two halves are lost.
    is_cut: bool,
    faults: Faults,
    now: Duration,
    events: BinaryHeap<Reverse<(Duration, u64, usize, Happens)>>,
    events_made: u64,
    places: HashMap<SocketAddr, usize>,
    rng: StdRng,
    packets: u64,
    bytes: u64,
    /// The killed member, and when each other member learned of its death.
    watched: Option<(usize, HashMap<usize, Duration>)>,
}

impl Simulation<Gossip> {
    /// Simulates `count` members. Each starts out knowing all the others if `know_all` is set, and otherwise
    /// only the first member's address.
    fn new(count: usize, know_all: bool, faults: Faults, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let node = |index| Node::new(address(index), 11_211.try_into().ok(), 1).unwrap();
        let now = Now {
            monotonic: Duration::ZERO,
            unix: UNIX,
        };
        let members = (0..count).map(|index| {
            let envelope = Envelope::new("shop", b"");
            let mut member = Gossip::new(node(index), envelope, vec![address(0)], rng.random(), now);
            if know_all {
                member.acquainted((0..count).filter(|other| *other != index).map(node));
            }
            member
        });
        let members = members.collect();
        Self::of(members, faults, rng)
    }

    /// Whether all live members see each other as alive.
    fn agrees(&self) -> bool {
        let alive = self.is_dead.iter().filter(|is_dead| !**is_dead).count();
        let members = self
            .members
            .iter()
            .zip(&self.is_dead)
            .filter(|(_, is_dead)| !**is_dead);
        let mut active = members.map(|(member, _)| {
            let others = member.others().filter(|other| other.state() != State::Down);
            others
                .filter(|other| !self.is_dead[self.places[&other.id().address()]])
                .count()
        });
        active.all(|count| count + 1 == alive)
    }

    /// Runs until `agrees` holds, for at most `most`, and returns the time taken.
    fn time_to_agree(&mut self, most: Duration) -> Duration {
        let began = self.now;
        while !self.agrees() && self.now < began + most {
            self.run_until(self.now + Duration::from_millis(500));
        }
        self.now - began
    }

    /// How often a live member was marked dead. Each time increases its generation.
    fn false_deaths(&self) -> u32 {
        self.members.iter().map(|member| member.me().generation - 1).sum()
    }
}

impl<M: Machine> Simulation<M> {
    fn of(members: Vec<M>, faults: Faults, rng: StdRng) -> Self {
        let count = members.len();
        let mut simulation = Self {
            members,
            is_dead: vec![false; count],
            is_cut: false,
            faults,
            now: Duration::ZERO,
            events: BinaryHeap::new(),
            events_made: 0,
            places: (0..count).map(|index| (address(index), index)).collect(),
            rng,
            packets: 0,
            bytes: 0,
            watched: None,
        };
        // Stagger the members' start times.
        for index in 0..count {
            let at = Duration::from_secs_f64(simulation.rng.random_range(0.0..1.0));
            simulation.happens(index, at, Happens::Wakeup);
        }
        simulation
    }

    fn happens(&mut self, to: usize, at: Duration, what: Happens) {
        self.events_made += 1;
        self.events.push(Reverse((at, self.events_made, to, what)));
    }

    /// When a member handles an event that is due at `at`, given its stalls.
    fn runs_at(&self, member: usize, at: Duration) -> Duration {
        let is_slow = (member as f64) < self.faults.slow * self.members.len() as f64;
        let second = at.as_secs();
        match is_slow && (second + member as u64).is_multiple_of(10) {
            true => seconds(second + 1),
            false => at,
        }
    }

    fn run_until(&mut self, end: Duration) {
        while let Some(Reverse((at, ..))) = self.events.peek()
            && *at <= end
        {
            let Some(Reverse((at, _, index, what))) = self.events.pop() else {
                break;
            };
            self.now = at;
            if self.is_dead[index] {
                continue;
            }
            let runs_at = self.runs_at(index, at);
            if runs_at > at {
                // Deliver queued packets before timers fire.
                let margin = Duration::from_micros(u64::from(what == Happens::Wakeup));
                self.happens(index, runs_at + margin, what);
                continue;
            }
            let now = Now {
                monotonic: at,
                unix: UNIX + at,
            };
            let member = &mut self.members[index];
            let was_woken = what == Happens::Wakeup;
            match what {
                Happens::Packet { from, packet } => member.on_packet(&packet, from, now),
                Happens::Wakeup if member.next_wakeup() <= at => member.on_wakeup(now),
                Happens::Wakeup => {}
            }
            self.deliver(index);
            if was_woken {
                let next = self.members[index]
                    .next_wakeup()
                    .max(at + Duration::from_micros(100));
                self.happens(index, next, Happens::Wakeup);
            }
            self.watch(index);
        }
        self.now = end;
    }

    fn deliver(&mut self, from: usize) {
        let source = self.members[from].address();
        for (to, packet) in self.members[from].take_packets() {
            self.packets += 1;
            self.bytes += packet.len() as u64;
            let Some(&to) = self.places.get(&to) else { continue };
            let half = self.members.len() / 2;
            let is_cut = self.is_cut && (from < half) != (to < half);
            if is_cut || self.rng.random_bool(self.faults.loss) {
                continue;
            }
            let takes = Duration::from_micros(self.rng.random_range(100..1000));
            self.happens(to, self.now + takes, Happens::Packet { from: source, packet });
        }
    }

    /// Records when this member first considers the watched member dead.
    fn watch(&mut self, index: usize) {
        let Some((dead, known)) = &mut self.watched else {
            return;
        };
        let address = address(*dead);
        if !known.contains_key(&index) && self.members[index].takes_for_dead(address) {
            known.insert(index, self.now);
        }
    }

    /// Kills a member. Returns how long it takes until the first, half and all of the other members know of
    /// its death.
    fn kill(&mut self, dead: usize) -> [Duration; 3] {
        let died = self.now;
        self.is_dead[dead] = true;
        self.watched = Some((dead, HashMap::new()));
        let alive = self.is_dead.iter().filter(|is_dead| !**is_dead).count();
        let count = |simulation: &Self| simulation.watched.as_ref().map_or(0, |(_, known)| known.len());
        while count(self) < alive && self.now < died + seconds(60) {
            self.run_until(self.now + Duration::from_millis(100));
        }
        let (_, known) = self.watched.take().expect("it was watched");
        let mut known: Vec<Duration> = known.into_values().map(|at| at - died).collect();
        known.resize(alive, seconds(60));
        known.sort();
        [known[0], known[alive / 2], known[alive - 1]]
    }
}

#[test]
fn members_that_know_one_find_all_and_notice_who_dies() {
    for seed in 0..3 {
        let mut cluster = Simulation::new(
            20,
            false,
            Faults {
                loss: 0.05,
                slow: 0.0,
            },
            seed,
        );
        let took = cluster.time_to_agree(seconds(60));
        assert!(took < seconds(10), "seed {seed}: {took:?} to find each other");
        let [first, _, all] = cluster.kill(7);
        assert!(
            first < seconds(8) && all < seconds(10),
            "seed {seed}: {first:?}, {all:?}"
        );
        cluster.run_until(cluster.now + seconds(60));
        assert_eq!(cluster.false_deaths(), 0, "seed {seed}");
    }
}

#[test]
fn partitioned_halves_merge_again() {
    for seed in 0..3 {
        let mut cluster = Simulation::new(20, true, Faults::default(), seed);
        cluster.is_cut = true;
        cluster.run_until(seconds(60));
        assert!(!cluster.agrees());
        cluster.is_cut = false;
        let took = cluster.time_to_agree(seconds(120));
        assert!(took < seconds(60), "seed {seed}: {took:?}");
    }
}

#[test]
fn a_stalled_member_marks_no_others_dead() {
    let mut cluster = Simulation::new(20, true, Faults { loss: 0.0, slow: 0.2 }, 1);
    cluster.run_until(seconds(300));
    assert_eq!(cluster.false_deaths(), 0);
}

/// Starts member number `index` with member 0 as its seed. Returns the member and its first packets.
fn start(index: usize, now: Now) -> (Gossip, Vec<(SocketAddr, Vec<u8>)>) {
    let generation = u32::try_from(now.unix.as_secs()).unwrap();
    let node = Node::new(address(index), 11_211.try_into().ok(), generation).unwrap();
    let mut member = Gossip::new(node, Envelope::new("shop", b"secret"), vec![address(0)], 1, now);
    member.on_wakeup(now);
    let packets = member.take_packets();
    (member, packets)
}

const BEGIN: Now = Now {
    monotonic: Duration::ZERO,
    unix: UNIX,
};

#[test]
fn a_replayed_packet_adds_no_member_after_a_restart() {
    let (mut member, kept) = start(1, BEGIN);
    // The seed restarts, and packets from before the restart are replayed to it.
    let now = Now {
        monotonic: seconds(5),
        unix: UNIX + seconds(5),
    };
    let (mut seed, _) = start(0, now);
    for (_, packet) in &kept {
        assert_eq!(seed.on_packet(packet, address(1), now), Ok(()));
    }
    assert_eq!(seed.others().count(), 0, "it may have gone since");
    // A live member repeats its announcement, and then both know each other.
    for _ in 0..2 {
        for (_, packet) in seed.take_packets() {
            member.on_packet(&packet, address(0), now).unwrap();
        }
        for (_, packet) in member.take_packets() {
            seed.on_packet(&packet, address(1), now).unwrap();
        }
    }
    assert_eq!([&seed, &member].map(|one| one.others().count()), [1, 1]);
}

#[test]
fn a_clock_that_was_set_is_noticed() {
    let later = |monotonic, unix| Now {
        monotonic: seconds(monotonic),
        unix,
    };
    for (now, was_set) in [
        (later(3600, UNIX + seconds(3600)), false),
        (later(3600, UNIX + seconds(3630)), false),
        (later(10, UNIX + seconds(3600)), true),
        (later(3600, UNIX), true),
    ] {
        assert_eq!(now.was_set_since(BEGIN), was_set, "{now:?}");
    }
}

#[test]
fn packets_from_wrong_addresses_do_not_fill_the_member_table() {
    let (_, packets) = start(1, BEGIN);
    let (mut seed, _) = start(0, BEGIN);
    let (_, packet) = &packets[0];
    for port in 1..=u16::try_from(MEMBERS_MAX).unwrap() {
        let stranger = SocketAddr::from(([10, 9, 9, 9], port));
        assert_eq!(seed.on_packet(packet, stranger, BEGIN), Err(Refused::WrongSource));
    }
    assert_eq!(seed.on_packet(packet, address(1), BEGIN), Ok(()));
}

fn median(mut times: Vec<Duration>) -> f64 {
    times.sort();
    times[times.len() / 2].as_secs_f64()
}

/// How many live members are marked dead per hour.
fn false_deaths_an_hour(count: usize, faults: Faults, time: Duration) -> f64 {
    let mut cluster = Simulation::new(count, true, faults, 9);
    cluster.run_until(time);
    f64::from(cluster.false_deaths()) * 3600.0 / time.as_secs_f64()
}

/// Prints the figures in `docs/operate/discovery.md` for a cluster of `count` members.
fn print_row(count: usize) {
    // Use fewer rounds for large clusters.
    let (rounds, deaths) = match count {
        10 => (10, 3),
        100 => (3, 10),
        1000 => (1, 10),
        _ => (1, 3),
    };
    let mut known: [Vec<Duration>; 3] = Default::default();
    for seed in 0..rounds {
        let mut cluster = Simulation::new(count, true, Faults::default(), seed);
        cluster.run_until(seconds(5));
        let packets = cluster.packets;
        let bytes = cluster.bytes;
        cluster.run_until(seconds(15));
        if seed == 0 {
            let each = |sum: u64| sum as f64 / 10.0 / count as f64;
            let [packets, bytes] = [cluster.packets - packets, cluster.bytes - bytes].map(each);
            println!("{count}: {packets:.1} packets and {bytes:.0} bytes a member a second");
        }
        for dead in 0..deaths {
            let times = cluster.kill(dead * 3);
            known
                .iter_mut()
                .zip(times)
                .for_each(|(known, time)| known.push(time));
            cluster.run_until(cluster.now + seconds(3));
        }
    }
    let [first, half, all] = known.map(median);
    println!(
        "{count}: a death is known to the first after {first:.1} s, to half after {half:.1} s, to all after {all:.1} s"
    );
    let mut cluster = Simulation::new(count, true, Faults::default(), 5);
    cluster.is_cut = true;
    cluster.run_until(seconds(30));
    cluster.is_cut = false;
    let agree = cluster.time_to_agree(seconds(120)).as_secs_f64();
    println!("{count}: halves agree after {agree:.0} s");
    drop(cluster);
    for (name, loss, slow) in [
        ("5 % loss", 0.05, 0.0),
        ("20 %", 0.2, 0.0),
        ("50 %", 0.5, 0.0),
        ("a tenth slow", 0.0, 0.1),
    ] {
        let time = match count {
            10 | 100 if loss == 0.05 => seconds(3600),
            10 | 100 => seconds(600),
            1000 => seconds(60),
            _ => seconds(20),
        };
        let deaths = false_deaths_an_hour(count, Faults { loss, slow }, time);
        println!("{count}: {deaths:.0} false deaths an hour, {name} ({time:?} simulated)");
    }
}

#[test]
#[ignore = "for the table, in seconds"]
fn table_of_10() {
    print_row(10);
}

#[test]
#[ignore = "for the table, in a minute"]
fn table_of_100() {
    print_row(100);
}

#[test]
#[ignore = "for the table, in minutes"]
fn table_of_1000() {
    print_row(1000);
}

#[test]
#[ignore = "for the table, in an hour"]
fn table_of_5000() {
    print_row(5000);
}
