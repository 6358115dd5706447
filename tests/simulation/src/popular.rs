//! The fault profile in which many clients share one key, and nothing fails. One router is farther from the servers than the
//! others, and must get its leases all the same.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use host::simulation::{Dice, Link, elapsed};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::layouts::FIRST_SEED;
use super::plan::{Coordinator, Event, Extra, FaultProfile, Plan, Process, What};
use super::talk::Talk;
use super::world::{Broken, World};

const CLIENTS_OF_A_ROUTER: usize = 6;
/// The round trips of the first router, and of the others.
const FAR: Duration = Duration::from_millis(4);
const NEAR: Duration = Duration::from_millis(1);
/// A lease takes six round trips with its handover. Timers add a millisecond to each.
const LEASE_ROUND_TRIPS: u32 = 6;
const TICK: Duration = Duration::from_millis(1);
/// A write waits for one turn of each router, and for this many more: its own, and two until the others notice it.
const FURTHER_LEASES_MAX: u32 = 3;

impl Plan {
    /// Gives some seeds this fault profile in place of their events.
    pub(super) fn draw_popular(&mut self) {
        if self.seed % 32 != 13 || self.seed < FIRST_SEED {
            return;
        }
        let mut dice = Dice(self.seed.rotate_left(24) ^ 0x90_91A2);
        let cluster = &mut self.cluster;
        cluster.profile = FaultProfile::Popular;
        cluster.extra = Extra::Nothing;
        (cluster.routers, cluster.workers) = (dice.pick(&[2, 3]), dice.pick(&[1, 4]));
        cluster.coordinator = Coordinator::Separate;
        cluster.idle_router = None;
        cluster.latency_max_ms = 0;
        cluster.has_second_pool = false;
        if !cluster.has_copies() {
            cluster.copies = dice.pick(&[2, 3]);
        }
        self.events = vec![Event {
            at: Duration::ZERO,
            lasts: Duration::from_millis(1500),
            what: What::ShareKeys,
            seed: dice.roll(),
        }];
    }
}

#[derive(Clone, Copy)]
enum Use {
    Counter,
    Page,
    Lock,
}

struct Sharing {
    world: Rc<World>,
    increments: Cell<u64>,
    is_locked: Cell<bool>,
}

impl Sharing {
    async fn ask(&self, talk: &mut Talk, request: &str) -> String {
        let (mut reply, took) = talk.ask(request, 1).await;
        let leases_max = u32::try_from(self.world.cluster.routers).unwrap() + FURTHER_LEASES_MAX;
        let reply = reply.swap_remove(0);
        if reply.contains("ERROR") || took > (FAR + TICK) * LEASE_ROUND_TRIPS * leases_max {
            self.world.fail(
                Broken::SlowWrites,
                format!("`{request}` got {reply} after {took:?}"),
            );
        }
        reply
    }

    async fn work(self: Rc<Self>, router: usize, how: Use, until: Duration, mut dice: Dice) {
        let mut talk = Talk::with(&self.world, router).await;
        while elapsed() < until {
            match how {
                Use::Counter => {
                    self.ask(&mut talk, "incr shared:counter 1~").await;
                    self.increments.update(|count| count + 1);
                }
                Use::Page => drop(self.ask(&mut talk, "set shared:page 0 60 1~x~").await),
                Use::Lock if self.ask(&mut talk, "add shared:lock 0 60 1~x~").await == "STORED" => {
                    if self.is_locked.replace(true) {
                        self.world
                            .fail(Broken::LockGivenTwice, "the shared lock has two holders");
                    }
                    sleep(dice.millis_up_to(5)).await;
                    self.is_locked.set(false);
                    self.ask(&mut talk, "delete shared:lock~").await;
                }
                Use::Lock => {}
            }
            sleep(dice.millis_up_to(10)).await;
        }
    }
}

fn set_distances(world: &World, link: impl Fn(usize) -> Link) {
    for (number, router) in world.routers.iter().enumerate() {
        for server in 0..world.cluster.servers {
            router
                .machine
                .set_link(world.machine(Process::Server(server)), link(number));
        }
    }
}

pub(super) async fn happen(world: &Rc<World>, lasts: Duration, mut dice: Dice) {
    let sharing = Rc::new(Sharing {
        world: Rc::clone(world),
        increments: Cell::new(0),
        is_locked: Cell::new(false),
    });
    let mut talk = Talk::with(world, 0).await;
    sharing.ask(&mut talk, "set shared:counter 0 0 1~0~").await;
    set_distances(world, |router| Link::Slow(if router == 0 { FAR } else { NEAR }));
    for how in [Use::Counter, Use::Page, Use::Lock] {
        let mut clients = JoinSet::new();
        let until = elapsed() + lasts / 3;
        for router in (0..world.cluster.routers).flat_map(|router| [router; CLIENTS_OF_A_ROUTER]) {
            clients.spawn_local(Rc::clone(&sharing).work(router, how, until, Dice(dice.roll())));
        }
        clients.join_all().await;
    }
    set_distances(world, |_| Link::Open);
    let counted = sharing.ask(&mut talk, "incr shared:counter 0~").await;
    let sent = sharing.increments.get();
    if counted != sent.to_string() {
        world.fail(
            Broken::WrongReply,
            format!("{sent} increments have given {counted}"),
        );
    }
}
