//! The fault profile in which clients ask for more than the servers can do. The servers' work must reach the clients, and all
//! must be well soon afterwards. Clients that wait get no miss.

use std::rc::Rc;
use std::time::Duration;

use host::simulation::{Dice, DiskState};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::capacity::Limit;
use super::crowd::{Crowd, Get};
use super::layouts::FIRST_SEED;
use super::plan::{End, Event, Extra, FaultProfile, Plan, Stores, Way, What};
use super::world::{Broken, World};

/// Each server can send or store so many pages a second.
const PAGES_A_SECOND: u32 = 100;
/// The load before and after the spike, in tenths of the capacity.
const USUAL_TENTHS: u32 = 5;
const BEFORE: Duration = Duration::from_secs(1);
const SPIKE: Duration = Duration::from_secs(4);
const RECOVERY_MAX: Duration = Duration::from_secs(2);
/// Clients give up after this time. In half of the smaller spikes they wait, so the servers have a backlog afterwards.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);
const PATIENT_TIMES_MAX: u32 = 2;
const PATIENT_TIMEOUT: Duration = Duration::from_secs(60);
/// An even spread of the pages would need half of this.
pub(super) const BACKLOG_MAX: Duration = Duration::from_secs(16);
const AFTER: Duration = Duration::from_secs(1);
/// This long after the load has ended, no edited page is old.
const CLEAN_UP_MAX: Duration = Duration::from_secs(2);
/// In the spike, this share of the capacity reaches clients, if they only read.
const DELIVERED_MIN: f64 = 0.85;
/// Clients that store after a miss get this part of that.
const STORING_PART: f64 = 0.8;
/// The same while a server leaves or is refilled, and for stores with `noreply`, which cost their items.
const CHANGING_PART: f64 = 0.5;
const NO_REPLY_PART: f64 = 0.3;
/// The servers send at most so many pages for each one that a client gets.
const SENT_MAX: f64 = 1.15;

impl Plan {
    /// Gives some seeds this fault profile in place of their events.
    pub(super) fn draw_spike(&mut self) {
        if self.seed % 32 != 29 {
            return;
        }
        let mut dice = Dice(self.seed.rotate_left(24) ^ 0x5_B1CE);
        let cluster = &mut self.cluster;
        cluster.profile = FaultProfile::Spike;
        cluster.zones = 0;
        cluster.has_second_pool = false;
        cluster.idle_router = None;
        cluster.server_timeout = Duration::from_secs(1);
        if !cluster.has_rows() {
            cluster.extra = Extra::Nothing;
        }
        let event = |what, seed| Event {
            at: Duration::ZERO,
            lasts: BEFORE + SPIKE,
            what,
            seed,
        };
        let times = dice.pick(&[2, 10]);
        self.events = vec![event(What::Spike { times }, dice.roll())];
        if dice.one_in(2) {
            let slow = DiskState::Slow(Duration::from_millis(25));
            self.events
                .push(event(What::Disk(dice.below(cluster.routers), slow), 0));
        }
        if self.seed < FIRST_SEED || dice.one_in(4) {
            return;
        }
        let server = dice.below(cluster.servers);
        let stores = dice.pick(&[Stores::Awaited, Stores::Awaited, Stores::NoReply]);
        let change = match dice.below(4) {
            _ if stores == Stores::NoReply => None,
            0 if cluster.has_changes() => Some(What::List {
                router: 0,
                without: Some(server),
                way: Way::Api,
            }),
            1 if cluster.has_copies() => Some(What::Roll(server, End::Kill)),
            _ => None,
        };
        let meets_change = change.is_some();
        self.events[0].what = What::StoringSpike {
            times,
            stores,
            meets_change,
        };
        self.events.extend(change.map(|what| Event {
            at: BEFORE + dice.millis_up_to(2000),
            lasts: Duration::from_millis(100),
            what,
            seed: dice.roll(),
        }));
    }
}

pub(super) async fn happen(
    world: &Rc<World>,
    times: u32,
    stores: Option<Stores>,
    meets_change: bool,
    mut dice: Dice,
) {
    let page_bytes = dice.pick(&[2000, 4000]);
    let is_patient = times <= PATIENT_TIMES_MAX && dice.one_in(2);
    let (timeout, recovery_max) = match is_patient {
        true => (PATIENT_TIMEOUT, BACKLOG_MAX),
        // The spike ends with the stores of the last clients that give up.
        false if stores.is_some() => (CLIENT_TIMEOUT, CLIENT_TIMEOUT + RECOVERY_MAX),
        false => (CLIENT_TIMEOUT, RECOVERY_MAX),
    };
    let crowd = Crowd::new(world, stores, timeout, page_bytes);
    let is_stored = crowd.fill().await;
    let page_time = Duration::from_secs(1) / PAGES_A_SECOND;
    // The other clients and the routers themselves use the link too.
    let byte_time = page_time / u32::try_from(page_bytes + page_bytes / 4).unwrap();
    let limit = dice.pick(&[Limit::Link(byte_time), Limit::Processor(page_time)]);
    let capacities = || world.servers.iter().map(|server| &server.capacity);
    for capacity in capacities() {
        capacity.limit.set(limit);
        capacity
            .stored_byte
            .set(page_time / u32::try_from(page_bytes).unwrap());
    }

    let capacity = PAGES_A_SECOND * u32::try_from(world.cluster.servers).unwrap();
    let pause = |tenths| Duration::from_secs(10) / (tenths * capacity);
    let clients = &mut JoinSet::new();
    let dice = &mut dice;
    crowd.offer(pause(USUAL_TENTHS), BEFORE, clients, dice).await;
    let spike = crowd.offer(pause(10 * times), SPIKE, clients, dice).await;
    crowd
        .offer(pause(USUAL_TENTHS), recovery_max, clients, dice)
        .await;
    let after = crowd.offer(pause(USUAL_TENTHS), AFTER, clients, dice).await;
    std::mem::take(clients).join_all().await;
    capacities().for_each(|capacity| capacity.limit.set(Limit::Nothing));

    let in_time = |get: &Get| get.is_hit && get.answered - get.sent <= 2 * world.cluster.server_timeout;
    let delivered = crowd.count(|get| get.is_hit && spike.contains(&get.answered));
    let share = delivered / f64::from(capacity) / SPIKE.as_secs_f64();
    let sent = u32::try_from(capacities().map(|capacity| capacity.pages.get()).sum::<u64>()).unwrap();
    let sent = f64::from(sent) / crowd.count(|get| get.is_hit);
    let is_hindered = meets_change || stores == Some(Stores::NoReply);
    let part = match stores {
        None => 1.0,
        Some(Stores::NoReply) => NO_REPLY_PART,
        Some(Stores::Awaited) if meets_change => CHANGING_PART,
        Some(Stores::Awaited) => STORING_PART,
    };
    let missed = crowd.count(|get| after.contains(&get.sent) && !in_time(get) && !get.may_miss);
    if !is_stored || share < part * DELIVERED_MIN || sent > SENT_MAX && !is_hindered {
        let how =
            format!("clients got {share:.2} of the capacity, and servers sent {sent:.2} pages for each hit");
        world.fail(Broken::WastedWork, how);
    }
    let false_misses = crowd.count(|get| !get.is_hit && !get.has_timed_out && !get.may_miss);
    // The work of another router, or a change in the database, can close a server for a moment.
    let has_other_causes = meets_change || world.cluster.routers > 1 || world.cluster.has_rows();
    if false_misses > 0.0 && (is_patient || stores.is_none()) && !has_other_causes {
        world.fail(
            Broken::NoRecovery,
            format!("{false_misses} gets have missed a stored page"),
        );
    }
    sleep(CLEAN_UP_MAX).await;
    if let Some(how) = crowd.old_page().await {
        world.fail(Broken::OldValue, how);
    }
    if missed > 0.0 && !is_hindered {
        world.fail(
            Broken::NoRecovery,
            format!("{missed} gets failed, {recovery_max:?} after the spike"),
        );
    }
}
