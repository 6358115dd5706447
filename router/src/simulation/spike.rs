//! The weather in which clients ask for more than the servers can do. The servers' work must reach the clients, and all
//! must be well soon afterwards.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use host::simulation::{Dice, DiskState, elapsed};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::capacity::{Limit, PAGE};
use super::plan::{Event, Extra, Plan, Weather, What};
use super::talk::Talk;
use super::world::{Broken, World};

/// Each server can send so many pages a second.
const PAGES_A_SECOND: u32 = 100;
const PAGES: usize = 240;
/// The load before and after the spike, in tenths of the capacity.
const USUAL_TENTHS: u32 = 5;
const BEFORE: Duration = Duration::from_secs(1);
const SPIKE: Duration = Duration::from_secs(4);
const RECOVERY_MAX: Duration = Duration::from_secs(2);
const AFTER: Duration = Duration::from_secs(1);
/// In the spike, this share of the capacity reaches clients within twice the timeout.
const DELIVERED_MIN: f64 = 0.85;
/// The servers send at most so many pages for each one that a client gets.
const SENT_MAX: f64 = 1.15;

impl Plan {
    /// Gives some seeds this weather in place of their events.
    pub(super) fn draw_spike(&mut self) {
        if self.seed % 32 != 29 {
            return;
        }
        let (mut dice, cluster) = (Dice(self.seed.rotate_left(24) ^ 0x5_B1CE), &mut self.cluster);
        (
            cluster.weather,
            cluster.zones,
            cluster.has_second_pool,
            cluster.idle_router,
        ) = (Weather::Spike, 0, false, None);
        cluster.server_timeout = Duration::from_secs(1);
        if !cluster.has_rows() {
            cluster.extra = Extra::Nothing;
        }
        let event = |what, luck| Event {
            at: Duration::ZERO,
            lasts: BEFORE + SPIKE,
            what,
            luck,
        };
        self.events = vec![event(
            What::Spike {
                times: dice.pick(&[2, 10]),
            },
            dice.roll(),
        )];
        if dice.one_in(2) {
            let slow = DiskState::Slow(Duration::from_millis(25));
            self.events
                .push(event(What::Disk(dice.below(cluster.routers), slow), 0));
        }
    }
}

/// One get of a page.
struct Get {
    sent: Duration,
    answered: Duration,
    is_hit: bool,
}

/// Clients that do not wait for each other. A new one connects whenever all are busy.
struct Crowd {
    world: Rc<World>,
    idle: RefCell<Vec<Talk>>,
    gets: RefCell<Vec<Get>>,
}

impl Crowd {
    async fn get(self: Rc<Self>, page: usize) {
        let (sent, idle) = (elapsed(), self.idle.borrow_mut().pop());
        let mut talk = match idle {
            Some(talk) => talk,
            None => Talk::with(&self.world, page % self.world.cluster.routers).await,
        };
        let is_hit = talk.ask(&format!("get {PAGE}{page}~"), 1).await.0.len() > 1;
        self.gets.borrow_mut().push(Get {
            sent,
            answered: elapsed(),
            is_hit,
        });
        self.idle.borrow_mut().push(talk);
    }

    /// Sends gets at `tenths` of the capacity. Returns when it did.
    async fn offer(
        self: &Rc<Self>,
        tenths: u32,
        lasts: Duration,
        clients: &mut JoinSet<()>,
        dice: &mut Dice,
    ) -> Range<Duration> {
        let (began, pause) = (elapsed(), Duration::from_secs(10) / (tenths * self.capacity()));
        for due in (0..).map(|number| pause * number).take_while(|due| *due < lasts) {
            if began + due > elapsed() {
                sleep(began + due - elapsed()).await;
            }
            clients.spawn_local(Rc::clone(self).get(dice.below(PAGES)));
        }
        began..elapsed()
    }

    fn capacity(&self) -> u32 {
        PAGES_A_SECOND * u32::try_from(self.world.cluster.servers).unwrap()
    }

    fn count(&self, is_meant: impl Fn(&Get) -> bool) -> f64 {
        u32::try_from(self.gets.borrow().iter().filter(|get| is_meant(get)).count())
            .unwrap()
            .into()
    }
}

pub(super) async fn happen(world: &Rc<World>, times: u32, mut dice: Dice) {
    let (page_bytes, mut talk) = (dice.pick(&[2000, 4000]), Talk::with(world, 0).await);
    let stores =
        (0..PAGES).map(|page| format!("set {PAGE}{page} 0 0 {page_bytes}~{}~", "x".repeat(page_bytes)));
    let is_stored = talk.ask(&String::from_iter(stores), PAGES).await.0 == ["STORED"; PAGES];
    let page_time = Duration::from_secs(1) / PAGES_A_SECOND;
    // The other clients and the routers themselves use the link too.
    let byte_time = page_time / u32::try_from(page_bytes + page_bytes / 4).unwrap();
    let limit = dice.pick(&[Limit::Link(byte_time), Limit::Processor(page_time)]);
    let capacities = || world.servers.iter().map(|server| &server.capacity);
    capacities().for_each(|capacity| capacity.limit.set(limit));

    let crowd = Rc::new(Crowd {
        world: Rc::clone(world),
        idle: RefCell::default(),
        gets: RefCell::default(),
    });
    let (clients, dice) = (&mut JoinSet::new(), &mut dice);
    crowd.offer(USUAL_TENTHS, BEFORE, clients, dice).await;
    let spike = crowd.offer(10 * times, SPIKE, clients, dice).await;
    crowd.offer(USUAL_TENTHS, RECOVERY_MAX, clients, dice).await;
    let after = crowd.offer(USUAL_TENTHS, AFTER, clients, dice).await;
    std::mem::take(clients).join_all().await;
    capacities().for_each(|capacity| capacity.limit.set(Limit::Nothing));

    let in_time = |get: &Get| get.is_hit && get.answered - get.sent <= 2 * world.cluster.server_timeout;
    let delivered = crowd.count(|get| in_time(get) && spike.contains(&get.answered));
    let share = delivered / f64::from(crowd.capacity()) / SPIKE.as_secs_f64();
    let sent = u32::try_from(capacities().map(|capacity| capacity.pages.get()).sum::<u64>()).unwrap();
    let sent = f64::from(sent) / crowd.count(|get| get.is_hit);
    if !is_stored || share < DELIVERED_MIN || sent > SENT_MAX {
        let how =
            format!("clients got {share:.2} of the capacity, and servers sent {sent:.2} pages for each hit");
        world.fail(Broken::WastedWork, how);
    }
    if let missed @ 1.0.. = crowd.count(|get| after.contains(&get.sent) && !in_time(get)) {
        world.fail(
            Broken::NoRecovery,
            format!("{missed} gets failed, {RECOVERY_MAX:?} after the spike"),
        );
    }
}
