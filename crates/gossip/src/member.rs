//! The state machine of a gossip member. It takes packets and the time, and returns packets to send and its
//! next wakeup. Failure detection is SWIM (Das et al., DSN 2002), as implemented by `foca`. This module adds:
//!
//! - Repeated announcements to seeds and lost members, so that partitions merge again.
//! - Repeated pings to a suspected member until it answers or times out, so that a few lost packets do not
//!   mark it dead.
//! - Timers that pause while this process is stalled, so that it does not mark others dead afterwards.
//!
//! This module must not use sockets or clocks.

use std::collections::{BTreeMap, HashSet};
use std::net::SocketAddr;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _};
use foca::{
    Codec as _, Config, Foca, Header, Message, NoCustomBroadcast, Notification, PeriodicParams, Runtime,
    State, Timer,
};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::coordinate::{Coordinate, TIME_MAX};
use crate::envelope::{CLOCKS_APART_MAX, Envelope, MEMBERS_MAX, MESSAGE_MAX, Opened, Refused, Stamp, stamp};
use crate::node::{Codec, Node};

/// How often a member probes another member.
pub(crate) const PROBE_PERIOD: Duration = Duration::from_millis(500);
/// Probe timeout, after which other members are asked to probe indirectly.
const ROUND_TRIP: Duration = Duration::from_millis(200);
/// How long a suspected member has to refute the suspicion.
pub(crate) const SUSPICION: Duration = Duration::from_millis(1500);
/// How many times a suspected member is pinged during `SUSPICION`.
const APPEALS: u32 = 8;
/// The interval between announcements to absent members and seeds while this member is alone. The next
/// constant applies when it has live peers.
const ANNOUNCE_ALONE: Duration = Duration::from_secs(1);
const ANNOUNCE: Duration = Duration::from_secs(10);
/// How many absent members and seeds are contacted per round while this member is alone. The next constant
/// applies when it has live peers.
const LOOKED_FOR_ALONE: usize = 16;
const LOOKED_FOR: usize = 3;
/// How long dead members are remembered and contacted again.
const REMEMBERED: Duration = Duration::from_secs(24 * 60 * 60);
/// The limit for pending timers. Each member that dies adds a timer to forget it. Above the limit, that timer
/// is not set, and the dead member stays remembered.
const EVENTS_MAX: usize = 4 * MEMBERS_MAX;
/// If a timer fires later than this after it was due, the process is assumed to have been stalled.
const LATE: Duration = Duration::from_millis(100);

/// The message that asks a joining member to repeat its announcement, to prove that it is not a replayed
/// packet. A member that has just started cannot detect replays otherwise. SWIM has no such message, so we
/// reuse `Broadcast`, which `foca` never sends here.
const AGAIN: Message<Node> = Message::Broadcast;

/// The current time by the machine's monotonic clock and by its Unix clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Now {
    /// Monotonic time since an arbitrary start.
    pub monotonic: Duration,
    /// Wall-clock time, which is comparable between members.
    pub unix: Duration,
}

impl Now {
    /// Whether the wall clock has jumped since `then`. If so, other members would find the timestamps of this
    /// member's earlier identity too old or too new.
    pub(crate) fn was_set_since(self, then: Self) -> bool {
        let passed = self.monotonic.saturating_sub(then.monotonic);
        self.unix.abs_diff(then.unix + passed) > CLOCKS_APART_MAX
    }
}

/// A timer event.
#[derive(Debug)]
enum Event {
    Swim(Timer<Node>),
    /// The timer that notifies a member that it is suspected of being dead.
    Appeal {
        to: Node,
        incarnation: u16,
        left: u32,
    },
    /// The timer that contacts absent seeds and lost members.
    ContactAbsent,
}

/// The gossip protocol state of one cluster member.
pub(crate) struct Gossip {
    swim: Foca<Node, Codec, StdRng, NoCustomBroadcast>,
    outside: Outside,
    seeds: Vec<SocketAddr>,
    rng: StdRng,
    /// When this member started. It cannot detect replays of packets that were sent before then.
    started: Stamp,
    /// Total time for which this process was stalled.
    slept: Duration,
}

/// The runtime that `foca` uses to send packets and set timers.
struct Outside {
    envelope: Envelope,
    coordinate: Coordinate,
    /// Monotonic time minus stalls, and wall-clock time.
    time: Duration,
    unix: Duration,
    /// Sender and timestamp of the packet that is being answered.
    answering: Option<(SocketAddr, Stamp)>,
    packets: Vec<(SocketAddr, Vec<u8>)>,
    timers: BTreeMap<(Duration, u64), Event>,
    timers_set: u64,
}

impl Outside {
    fn set_timer(&mut self, event: Event, after: Duration) {
        self.timers_set += 1;
        self.timers.insert((self.time + after, self.timers_set), event);
    }
}

impl Runtime<Node> for Outside {
    fn notify(&mut self, _notification: Notification<'_, Node>) {}

    fn send_to(&mut self, to: Node, message: &[u8]) {
        let to = to.address();
        let answers = self.answering.filter(|(from, _)| *from == to);
        let answers = answers.map_or(0, |(_, sent)| sent);
        let packet = self.envelope.seal(message, answers, &self.coordinate, self.unix);
        self.packets.push((to, packet));
    }

    fn submit_after(&mut self, event: Timer<Node>, after: Duration) {
        if matches!(event, Timer::RemoveDown(_)) && self.timers.len() >= EVENTS_MAX {
            return;
        }
        if let Timer::ChangeSuspectToDown {
            member_id,
            incarnation,
            ..
        } = &event
        {
            let to = *member_id;
            let incarnation = *incarnation;
            self.set_timer(
                Event::Appeal {
                    to,
                    incarnation,
                    left: APPEALS,
                },
                Duration::ZERO,
            );
        }
        self.set_timer(Event::Swim(event), after);
    }
}

fn settings() -> Config {
    let number = |number| NonZeroUsize::new(number).expect("it is not 0");
    let every = |frequency, members| {
        Some(PeriodicParams {
            frequency,
            num_members: number(members),
        })
    };
    Config {
        probe_period: PROBE_PERIOD,
        probe_rtt: ROUND_TRIP,
        num_indirect_probes: number(3),
        // Each membership update is sent 12 times, which is three times the logarithm of the largest cluster
        // size.
        max_transmissions: NonZeroU8::new(12).expect("it is not 0"),
        suspect_to_down_after: SUSPICION,
        remove_down_after: Some(REMEMBERED),
        max_packet_size: number(MESSAGE_MAX),
        notify_down_members: true,
        periodic_announce: every(Duration::from_secs(30), 1),
        // Turn off `foca`'s announcements to dead members. `announce_to_absent` sends them instead, also to the
        // seeds.
        periodic_announce_to_down_members: None,
        periodic_gossip: every(Duration::from_millis(200), 3),
    }
}

impl Gossip {
    /// Creates a member that knows only `seeds`. `seed` initialises the random choice of peers and delays.
    pub(crate) fn new(me: Node, envelope: Envelope, seeds: Vec<SocketAddr>, seed: u64, now: Now) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let swim = Foca::new(me, settings(), StdRng::from_rng(&mut rng), Codec);
        let mut outside = Outside {
            envelope,
            coordinate: Coordinate::default(),
            time: now.monotonic,
            unix: now.unix,
            answering: None,
            packets: Vec::new(),
            timers: BTreeMap::new(),
            timers_set: 0,
        };
        outside.set_timer(Event::ContactAbsent, Duration::ZERO);
        Self {
            swim,
            outside,
            seeds,
            rng,
            started: stamp(now.unix),
            slept: Duration::ZERO,
        }
    }

    /// Returns this member's own identity.
    #[must_use]
    pub(crate) fn me(&self) -> &Node {
        self.swim.identity()
    }

    /// All other members, including dead ones.
    pub(crate) fn others(&self) -> impl Iterator<Item = &foca::Member<Node>> {
        self.swim.iter_membership_state()
    }

    /// Whether the member list may have changed: SWIM has updates left to spread.
    pub(crate) fn has_news(&self) -> bool {
        self.swim.updates_backlog() > 0
    }

    /// The estimated round-trip time to a member, if it sent a packet recently.
    pub(crate) fn round_trip(&self, to: SocketAddr) -> Option<Duration> {
        let there = self.outside.envelope.coordinate(to)?;
        Some(self.outside.coordinate.round_trip(there))
    }

    /// Takes the packets that are ready to send.
    pub(crate) fn take_packets(&mut self) -> Vec<(SocketAddr, Vec<u8>)> {
        std::mem::take(&mut self.outside.packets)
    }

    /// When to call [`on_wakeup`](Self::on_wakeup), by the monotonic clock.
    #[must_use]
    pub(crate) fn next_wakeup(&self) -> Duration {
        let next = self.outside.timers.first_key_value();
        // There is always a timer, because `Event::ContactAbsent` is always scheduled.
        next.map_or(Duration::MAX, |((due, _), _)| *due + self.slept)
    }

    /// Marks `others` as known and alive, to skip the joining phase.
    #[cfg(test)]
    pub(crate) fn acquainted(&mut self, others: impl Iterator<Item = Node>) {
        let met = self
            .swim
            .apply_many(others.map(foca::Member::alive), false, &mut self.outside);
        met.expect("others are members");
    }

    /// Replaces the seed addresses.
    pub(crate) fn seeded(&mut self, seeds: Vec<SocketAddr>) {
        self.seeds = seeds;
    }

    /// Handles a packet. After a stall, pass in all queued packets before calling `on_wakeup`.
    ///
    /// # Errors
    /// Returns the reason if the packet is rejected.
    pub(crate) fn on_packet(&mut self, packet: &[u8], from: SocketAddr, now: Now) -> Result<(), Refused> {
        self.set_time(now);
        let opened = self.outside.envelope.open(packet, now.unix)?;
        let mut message = opened.message;
        let header = Codec
            .decode_header(&mut message)
            .map_err(|_unreadable| Refused::Garbage)?;
        if header.src.address() != from {
            return Err(Refused::WrongSource);
        }
        self.outside.envelope.record_packet(from, &opened)?;
        if header.dst != *self.me() {
            // The packet is not addressed to our current identity. Accept only a join announcement for our
            // address, and only if it cannot be a replay from before our start.
            let asks_us = header.message == Message::Announce && header.dst.address() == self.me().address();
            if !asks_us {
                return Ok(());
            }
            if !opened.is_since(self.started) {
                self.write(header.src, AGAIN, None);
                return Ok(());
            }
        }
        if self.others().count() >= MEMBERS_MAX && self.names_others(&header, message) {
            return Err(Refused::Full);
        }
        self.measure(&opened, now);
        self.outside.answering = Some((from, opened.sent));
        let handled = self.swim.handle_data(opened.message, &mut self.outside);
        // Announce ourselves again. Either the sender marked us dead and we have a new identity, or it has
        // just started and needs a fresh reply.
        if [Message::TurnUndead, AGAIN].contains(&header.message) {
            self.look_at(from);
        }
        self.outside.answering = None;
        handled.map_err(|_unreadable| Refused::Garbage)
    }

    /// Runs the timers that are due.
    pub(crate) fn on_wakeup(&mut self, now: Now) {
        let late = now.monotonic.saturating_sub(self.next_wakeup());
        if late > LATE {
            self.slept += late;
        }
        self.set_time(now);
        while let Some(entry) = self.outside.timers.first_entry()
            && entry.key().0 <= self.outside.time
        {
            match entry.remove() {
                // The member has refuted the suspicion, but `foca` 2.0 would still notify it that it is dead.
                Event::Swim(Timer::ChangeSuspectToDown {
                    member_id,
                    incarnation,
                    ..
                }) if self.suspect(member_id, incarnation).is_none() => {}
                // Ignore errors of the SWIM library `foca`. Its timers fail only after clock jumps, and it
                // recovers by itself.
                Event::Swim(timer) => drop(self.swim.handle_timer(timer, &mut self.outside)),
                Event::Appeal {
                    to,
                    incarnation,
                    left,
                } => self.appeal(to, incarnation, left),
                Event::ContactAbsent => self.announce_to_absent(),
            }
        }
    }

    /// Announces that this member will stop soon but still serves requests.
    pub(crate) fn leave(&mut self, now: Now) {
        self.set_time(now);
        let leaving = self.me().leaving();
        drop(self.swim.change_identity(leaving, &mut self.outside));
    }

    /// Announces that this member stops now.
    pub(crate) fn end(&mut self, now: Now) {
        self.set_time(now);
        drop(self.swim.leave_cluster(&mut self.outside));
    }

    fn set_time(&mut self, now: Now) {
        self.outside.time = now.monotonic.saturating_sub(self.slept);
        self.outside.unix = now.unix;
    }

    /// Whether a message comes from, or mentions, an unknown member.
    fn names_others(&self, header: &Header<Node>, mut rest: &[u8]) -> bool {
        let known: HashSet<SocketAddr> = self.others().map(|member| member.id().address()).collect();
        let count = rest.try_get_u16().unwrap_or(0);
        let listed = (0..count).map_while(|_| Codec.decode_member(&mut rest).ok());
        let mut named = listed.map(|member| *member.id()).chain([header.src]);
        named.any(|node| !known.contains(&node.address()))
    }

    fn measure(&mut self, opened: &Opened<'_>, now: Now) {
        let took = stamp(now.unix)
            .checked_sub(opened.answers)
            .map(Duration::from_micros);
        if let Some(round_trip) = took.filter(|took| *took <= TIME_MAX) {
            let angle = self.rng.random_range(0.0..std::f32::consts::TAU);
            self.outside
                .coordinate
                .measured(round_trip, &opened.coordinate, angle);
        }
    }

    /// Returns the member if it is still suspected at this incarnation.
    fn suspect(&self, node: Node, incarnation: u16) -> Option<&foca::Member<Node>> {
        let known = self.others().find(|member| *member.id() == node);
        known.filter(|member| member.state() == State::Suspect && member.incarnation() == incarnation)
    }

    /// Pings a suspected member with the suspicion, repeatedly, so that it can refute it.
    fn appeal(&mut self, to: Node, incarnation: u16, left: u32) {
        let Some(suspect) = self.suspect(to, incarnation) else {
            return;
        };
        let suspect = suspect.clone();
        self.write(to, Message::Ping(0), Some(&suspect));
        if left > 1 {
            let again = Event::Appeal {
                to,
                incarnation,
                left: left - 1,
            };
            self.outside.set_timer(again, SUSPICION / APPEALS);
        }
    }

    /// Sends a gossip message without the SWIM library `foca`. The probe number and our incarnation in it are
    /// therefore dummy values.
    fn write(&mut self, to: Node, message: Message<Node>, about: Option<&foca::Member<Node>>) {
        let header = Header {
            src: *self.me(),
            src_incarnation: 0,
            dst: to,
            message,
        };
        let mut bytes = Vec::new();
        let mut written = Codec.encode_header(&header, &mut bytes);
        if let Some(member) = about {
            bytes.put_u16(1);
            written = written.and_then(|()| Codec.encode_member(member, &mut bytes));
        }
        written.expect("memory has room");
        self.outside.send_to(to, &bytes);
    }

    /// Announces this member to absent seeds and lost members.
    fn announce_to_absent(&mut self) {
        self.outside.envelope.forget(self.outside.unix);
        let is_alone = self.swim.num_members() == 0;
        let (pause, most) = match is_alone {
            true => (ANNOUNCE_ALONE, LOOKED_FOR_ALONE),
            false => (ANNOUNCE, LOOKED_FOR),
        };
        let me = self.me().address();
        let is_there = |address: &SocketAddr| {
            let mut active = self.swim.iter_members();
            *address == me || active.any(|member| member.id().address() == *address)
        };
        let seeds = self.seeds.iter().copied().filter(|seed| !is_there(seed));
        let lost = self.swim.iter_membership_state();
        let lost = lost.filter(|member| member.state() == State::Down && !member.id().is_leaving());
        let absent: Vec<SocketAddr> = seeds.chain(lost.map(|member| member.id().address())).collect();
        let chosen: Vec<SocketAddr> = absent.sample(&mut self.rng, most).copied().collect();
        chosen.into_iter().for_each(|address| self.look_at(address));
        // Jitter, so that members do not all announce at once.
        self.outside.set_timer(
            Event::ContactAbsent,
            pause.mul_f32(self.rng.random_range(0.8..1.2)),
        );
    }

    /// Sends a join request to `address`.
    fn look_at(&mut self, address: SocketAddr) {
        if let Some(there) = Node::unknown(address) {
            drop(self.swim.announce(there, &mut self.outside));
        }
    }
}
