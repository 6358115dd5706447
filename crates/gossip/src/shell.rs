//! A member on a network: its packets, its timers, and where its seeds are.

use std::collections::HashMap;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::net::{UdpSocket, lookup_host};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{interval, sleep, sleep_until};
use tracing::{info, warn};

use crate::clock::Clock;
use crate::envelope::{Envelope, PACKET_MAX, Refused};
use crate::member::{Gossip, Now};
use crate::node::gossip_port;
use crate::reach::{Role, has_moved, listen};
use crate::roster::{GossipPeer, Roster};

/// The port of a seed that has none: memcached's.
const DEFAULT_PORT: u16 = 11211;
/// How often names of seeds are looked up, and how soon again when none was found.
const LOOK_UP: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(1);
/// Addresses that one seed may have.
const SEED_ADDRESSES_MAX: usize = 16;
/// Packets read before timers have their turn.
const PACKETS_A_TURN: usize = 256;
/// How often estimates of round trips are told anew, when nothing else has changed.
const TELL: Duration = Duration::from_secs(5);
/// How often a member looks whether its machine has another address or another time: it begins anew then.
const LOOK_AROUND: Duration = Duration::from_secs(5);
/// Who has heard of nobody for so long says so.
const ALONE: Duration = Duration::from_secs(15);
/// How often the log says that a kind of packet was refused.
const COMPLAINT_PAUSE: Duration = Duration::from_secs(60);

/// The settings with which a member joins a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipConfig {
    pub cluster: String,
    /// The secret that all members share; empty: everybody may be one.
    pub key: Vec<u8>,
    /// `HOST[:PORT]` of other members, as their clients know them. One that is there is enough.
    pub seeds: Vec<String>,
    pub role: Role,
}

/// What went over the network: in, and out.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub packets: [AtomicU64; 2],
    pub bytes: [AtomicU64; 2],
    /// Packets that nothing was made of, by [`Refused::REASONS`].
    pub refused: [AtomicU64; Refused::REASONS.len()],
}

impl Traffic {
    fn count(&self, direction: usize, packet_bytes: usize) {
        self.packets[direction].fetch_add(1, Ordering::Relaxed);
        self.bytes[direction].fetch_add(packet_bytes as u64, Ordering::Relaxed);
    }
}

enum Order {
    Leave,
    End,
}

/// A cluster as one of its members sees it. Dropping the last of its clones ends the membership.
#[derive(Clone)]
pub struct Membership {
    members: watch::Receiver<Arc<Vec<GossipPeer>>>,
    orders: mpsc::Sender<Order>,
    traffic: Arc<Traffic>,
}

impl Membership {
    /// Everybody else.
    #[must_use]
    pub fn members(&self) -> Arc<Vec<GossipPeer>> {
        self.members.borrow().clone()
    }

    /// Wakes when members have changed, or their round trips are told anew.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Arc<Vec<GossipPeer>>> {
        self.members.clone()
    }

    pub(crate) fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Tells the others that this member is about to end, and still answers.
    pub async fn leave(&self) {
        let _ended_already = self.orders.send(Order::Leave).await;
    }

    /// Tells the others that this member ends, and waits until they have been told.
    pub async fn end(&self) {
        let _ended_already = self.orders.send(Order::End).await;
        self.orders.closed().await;
    }
}

/// Joins a cluster. The future keeps the membership up, and ends with it.
pub fn join(config: GossipConfig) -> (Membership, impl Future<Output = ()> + Send + 'static) {
    let (tell, members) = watch::channel(Arc::default());
    let (orders, ordered) = mpsc::channel(4);
    let traffic = Arc::<Traffic>::default();
    let part = take_part(config, tell, ordered, Arc::clone(&traffic));
    (
        Membership {
            members,
            orders,
            traffic,
        },
        part,
    )
}

async fn take_part(
    config: GossipConfig,
    tell: watch::Sender<Arc<Vec<GossipPeer>>>,
    mut orders: mpsc::Receiver<Order>,
    traffic: Arc<Traffic>,
) {
    // Aborted with this future.
    let mut lookups = JoinSet::new();
    let (found, mut seeds) = watch::channel(Vec::new());
    lookups.spawn(look_up(config.seeds.clone(), found));
    let clock = Clock::start();
    loop {
        let socket = tokio::select! {
            socket = listen(config.role, &mut seeds) => socket,
            // Nobody knows of us yet.
            () = async { while !matches!(orders.recv().await, None | Some(Order::End)) {} } => return,
        };
        let Some((socket, me)) = socket else { return };
        info!(cluster = config.cluster, udp = %me.address(), "gossip");
        let begun = clock.now();
        let envelope = Envelope::new(&config.cluster, &config.key);
        let known = seeds.borrow_and_update().clone();
        let mut part = Part {
            gossip: Gossip::new(me, envelope, known, rand::random(), begun),
            roster: Roster::default(),
            complaints: HashMap::new(),
            clock,
            socket,
            traffic: Arc::clone(&traffic),
            tell: tell.clone(),
            told: Duration::ZERO,
        };
        match part.run(config.role, begun, &mut orders, &mut seeds).await {
            Outcome::Ended => return,
            Outcome::Rejoin => {}
        }
    }
}

/// Why a member stopped using its socket.
enum Outcome {
    /// The membership is over.
    Ended,
    /// The machine has another address, or its clock was set.
    Rejoin,
}

struct Part {
    gossip: Gossip,
    roster: Roster,
    /// When the log last told of each reason to refuse a packet.
    complaints: HashMap<usize, Duration>,
    clock: Clock,
    socket: UdpSocket,
    traffic: Arc<Traffic>,
    tell: watch::Sender<Arc<Vec<GossipPeer>>>,
    told: Duration,
}

impl Part {
    /// Handles packets, timers and orders for the member that started at `begun`.
    async fn run(
        &mut self,
        role: Role,
        begun: Now,
        orders: &mut mpsc::Receiver<Order>,
        seeds: &mut watch::Receiver<Vec<SocketAddr>>,
    ) -> Outcome {
        let clock = self.clock;
        let address = self.gossip.me().address();
        let mut look_around = interval(LOOK_AROUND);
        let mut has_complained = false;
        let mut is_leaving = false;
        loop {
            self.send().await;
            tokio::select! {
                order = orders.recv() => match order {
                    Some(Order::Leave) => {
                        is_leaving = true;
                        self.gossip.leave(clock.now());
                    }
                    Some(Order::End) | None => {
                        self.gossip.end(clock.now());
                        self.send().await;
                        return Outcome::Ended;
                    }
                },
                Ok(()) = seeds.changed() => self.gossip.seeded(seeds.borrow_and_update().clone()),
                // Who goes does not join again.
                _ = look_around.tick(), if !is_leaving => {
                    let is_elsewhere = has_moved(role, address.ip(), &seeds.borrow());
                    if is_elsewhere || clock.now().was_set_since(begun) {
                        return Outcome::Rejoin;
                    }
                    let others = seeds.borrow().iter().any(|seed| *seed != address);
                    let is_alone = others && self.tell.borrow().is_empty();
                    if is_alone && !has_complained && clock.now().monotonic > begun.monotonic + ALONE {
                        has_complained = true;
                        warn!(seeds = ?*seeds.borrow(), "nobody answers gossip: are they there, and does UDP pass both ways?");
                    }
                }
                _ = self.socket.readable() => {}
                () = sleep_until(clock.at(self.gossip.next_wakeup()).into()) => {}
            }
            // What came in is read before anybody is judged for not having answered.
            self.receive();
            self.wake();
        }
    }

    async fn send(&mut self) {
        for (to, packet) in self.gossip.take_packets() {
            // What is lost is sent again.
            if self.socket.send_to(&packet, to).await.is_ok() {
                self.traffic.count(1, packet.len());
            }
        }
    }

    fn receive(&mut self) {
        let mut buffer = [0; PACKET_MAX + 1];
        for _ in 0..PACKETS_A_TURN {
            let Ok((length, from)) = self.socket.try_recv_from(&mut buffer) else {
                return;
            };
            self.traffic.count(0, length);
            match self.gossip.on_packet(&buffer[..length], from, self.clock.now()) {
                Ok(()) => self.look(Some(from)),
                Err(why) => self.complain(&why, from),
            }
        }
    }

    fn wake(&mut self) {
        let now = self.clock.now();
        if now.monotonic >= self.gossip.next_wakeup() {
            self.gossip.on_wakeup(now);
            self.look(None);
        }
    }

    /// Looks whether members have changed.
    fn look(&mut self, told_by: Option<SocketAddr>) {
        let now = self.clock.now();
        let has_changed = self.gossip.has_news() && self.roster.update(&self.gossip, told_by, now.unix);
        if has_changed || now.monotonic >= self.told + TELL {
            self.told = now.monotonic;
            self.tell.send_replace(Arc::new(self.roster.peers(&self.gossip)));
        }
    }

    fn complain(&mut self, why: &Refused, from: SocketAddr) {
        let reason = why.reason();
        self.traffic.refused[reason].fetch_add(1, Ordering::Relaxed);
        let now = self.clock.now().monotonic;
        let last = self.complaints.get(&reason);
        // Packets that overtake each other are no news.
        if *why != Refused::Replayed && last.is_none_or(|last| now > *last + COMPLAINT_PAUSE) {
            self.complaints.insert(reason, now);
            warn!(%from, %why, "gossip refused");
        }
    }
}

/// Keeps up to date where the seeds gossip.
async fn look_up(seeds: Vec<String>, found: watch::Sender<Vec<SocketAddr>>) {
    loop {
        let mut addresses = Vec::new();
        for seed in &seeds {
            let with_port = match seed.rsplit_once(':') {
                Some((_, port)) if port.parse::<u16>().is_ok() && seed.parse::<Ipv6Addr>().is_err() => {
                    seed.clone()
                }
                _ => format!("{seed}:{DEFAULT_PORT}"),
            };
            match lookup_host(&with_port).await {
                Ok(known) => addresses.extend(known.take(SEED_ADDRESSES_MAX)),
                Err(error) if found.borrow().is_empty() => warn!(seed, %error, "seed not found"),
                Err(_) => {}
            }
        }
        for address in &mut addresses {
            address.set_port(gossip_port(address.port()));
        }
        let pause = if addresses.is_empty() { RETRY } else { LOOK_UP };
        // What was known stays known when nothing is found.
        found.send_if_modified(|known| {
            let is_news = !addresses.is_empty() && *known != addresses;
            if is_news {
                *known = addresses;
            }
            is_news
        });
        sleep(pause).await;
    }
}
