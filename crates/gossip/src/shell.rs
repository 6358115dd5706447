//! Runs a member on a real network: socket I/O, timers and DNS lookups of seeds.

use std::collections::HashMap;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use service::look_up_in_thread;
use tokio::net::UdpSocket;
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

/// The default port of a gossip seed, which is memcached's port.
const DEFAULT_PORT: u16 = 11211;
/// How often the host names of seeds are resolved, and how soon to retry when none resolves.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(1);
/// Maximum number of addresses used for one seed's host name.
const SEED_ADDRESSES_MAX: usize = 16;
/// Maximum packets read before timers get to run.
const PACKETS_PER_ITERATION: usize = 256;
/// How often new round-trip estimates are published when membership has not changed.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(5);
/// How often a member checks whether its address changed or its clock jumped. If so, it rejoins.
const ADDRESS_CHECK: Duration = Duration::from_secs(5);
/// A member that has found no other member for this long logs a warning.
const ALONE: Duration = Duration::from_secs(15);
/// Minimum interval between warnings about refused packets, per reason.
const COMPLAINT_PAUSE: Duration = Duration::from_secs(60);

/// The settings with which a member joins a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipConfig {
    pub cluster: String,
    /// The secret that all members share. If it is empty, any host can join.
    pub key: Vec<u8>,
    /// `HOST[:PORT]` of other members, with their client ports. One reachable seed is enough.
    pub seeds: Vec<String>,
    pub role: Role,
}

/// Network traffic counters. Index 0 is received, index 1 is sent.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub packets: [AtomicU64; 2],
    pub bytes: [AtomicU64; 2],
    /// Rejected packets, by [`Refused::REASONS`].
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
    /// All other members.
    #[must_use]
    pub fn members(&self) -> Arc<Vec<GossipPeer>> {
        self.members.borrow().clone()
    }

    /// A receiver that wakes when members change or new round-trip estimates are published.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Arc<Vec<GossipPeer>>> {
        self.members.clone()
    }

    pub(crate) fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Announces that this member will stop soon but still serves requests.
    pub async fn leave(&self) {
        let _ended_already = self.orders.send(Order::Leave).await;
    }

    /// Announces that this member stops, and waits until the announcement is sent.
    pub async fn end(&self) {
        let _ended_already = self.orders.send(Order::End).await;
        self.orders.closed().await;
    }
}

/// Joins a cluster. The returned future drives the membership and completes when it ends.
pub fn join(config: GossipConfig) -> (Membership, impl Future<Output = ()> + Send + 'static) {
    let (publisher, members) = watch::channel(Arc::default());
    let (orders, ordered) = mpsc::channel(4);
    let traffic = Arc::<Traffic>::default();
    let part = take_part(config, publisher, ordered, Arc::clone(&traffic));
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
    publisher: watch::Sender<Arc<Vec<GossipPeer>>>,
    mut orders: mpsc::Receiver<Order>,
    traffic: Arc<Traffic>,
) {
    // The DNS lookup task is aborted when this future is dropped.
    let mut lookups = JoinSet::new();
    let (found, mut seeds) = watch::channel(Vec::new());
    lookups.spawn(look_up(config.seeds.clone(), found));
    let clock = Clock::start();
    loop {
        let socket = tokio::select! {
            socket = listen(config.role, &mut seeds) => socket,
            // This member was told to stop before it joined the cluster, so it has nothing to announce.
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
            publisher: publisher.clone(),
            published_at: Duration::ZERO,
        };
        match part.run(config.role, begun, &mut orders, &mut seeds).await {
            Outcome::Ended => return,
            Outcome::Rejoin => {}
        }
    }
}

/// Why a member stopped using its socket.
enum Outcome {
    /// The member has stopped taking part in the cluster.
    Ended,
    /// The member must rejoin, because the machine's address changed or its clock was set.
    Rejoin,
}

struct Part {
    gossip: Gossip,
    roster: Roster,
    /// When each refusal reason was last logged.
    complaints: HashMap<usize, Duration>,
    clock: Clock,
    socket: UdpSocket,
    traffic: Arc<Traffic>,
    publisher: watch::Sender<Arc<Vec<GossipPeer>>>,
    published_at: Duration,
}

impl Part {
    /// Handles packets, timers and commands for the member that started at `begun`.
    async fn run(
        &mut self,
        role: Role,
        begun: Now,
        orders: &mut mpsc::Receiver<Order>,
        seeds: &mut watch::Receiver<Vec<SocketAddr>>,
    ) -> Outcome {
        let clock = self.clock;
        let address = self.gossip.me().address();
        let mut check_address = interval(ADDRESS_CHECK);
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
                // Check whether the member must rejoin because its address or clock changed. A member that is
                // leaving does not rejoin.
                _ = check_address.tick(), if !is_leaving => {
                    let is_elsewhere = has_moved(role, address.ip(), &seeds.borrow());
                    if is_elsewhere || clock.now().was_set_since(begun) {
                        return Outcome::Rejoin;
                    }
                    let others = seeds.borrow().iter().any(|seed| *seed != address);
                    let is_alone = others && self.publisher.borrow().is_empty();
                    if is_alone && !has_complained && clock.now().monotonic > begun.monotonic + ALONE {
                        has_complained = true;
                        warn!(seeds = ?*seeds.borrow(), "nobody answers gossip: are they there, and does UDP pass both ways?");
                    }
                }
                _ = self.socket.readable() => {}
                () = sleep_until(clock.at(self.gossip.next_wakeup()).into()) => {}
            }
            // Read pending packets first, so that no member times out while its reply is queued.
            self.receive();
            self.wake();
        }
    }

    async fn send(&mut self) {
        for (to, packet) in self.gossip.take_packets() {
            // Ignore send errors: the protocol tolerates lost packets.
            if self.socket.send_to(&packet, to).await.is_ok() {
                self.traffic.count(1, packet.len());
            }
        }
    }

    fn receive(&mut self) {
        let mut buffer = [0; PACKET_MAX + 1];
        for _ in 0..PACKETS_PER_ITERATION {
            let Ok((length, from)) = self.socket.try_recv_from(&mut buffer) else {
                return;
            };
            self.traffic.count(0, length);
            match self.gossip.on_packet(&buffer[..length], from, self.clock.now()) {
                Ok(()) => self.publish_members(Some(from)),
                Err(why) => self.complain(&why, from),
            }
        }
    }

    fn wake(&mut self) {
        let now = self.clock.now();
        if now.monotonic >= self.gossip.next_wakeup() {
            self.gossip.on_wakeup(now);
            self.publish_members(None);
        }
    }

    /// Publishes the member list if it changed or the round-trip estimates are due.
    fn publish_members(&mut self, told_by: Option<SocketAddr>) {
        let now = self.clock.now();
        let has_changed = self.gossip.has_news() && self.roster.update(&self.gossip, told_by, now.unix);
        if has_changed || now.monotonic >= self.published_at + PUBLISH_INTERVAL {
            self.published_at = now.monotonic;
            self.publisher
                .send_replace(Arc::new(self.roster.peers(&self.gossip)));
        }
    }

    fn complain(&mut self, why: &Refused, from: SocketAddr) {
        let reason = why.reason();
        self.traffic.refused[reason].fetch_add(1, Ordering::Relaxed);
        let now = self.clock.now().monotonic;
        let last = self.complaints.get(&reason);
        // Reordered packets are normal and not worth a warning.
        if *why != Refused::Replayed && last.is_none_or(|last| now > *last + COMPLAINT_PAUSE) {
            self.complaints.insert(reason, now);
            warn!(%from, %why, "gossip refused");
        }
    }
}

/// Resolves the seeds' gossip addresses periodically.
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
            match look_up_in_thread(&with_port).await {
                Ok(known) => addresses.extend(known.into_iter().take(SEED_ADDRESSES_MAX)),
                Err(error) if found.borrow().is_empty() => warn!(seed, %error, "seed not found"),
                Err(_) => {}
            }
        }
        for address in &mut addresses {
            address.set_port(gossip_port(address.port()));
        }
        let pause = if addresses.is_empty() {
            RETRY
        } else {
            RESOLVE_INTERVAL
        };
        // Keep the previous addresses if the lookup finds none.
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
