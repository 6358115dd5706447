//! The fault profile in which one server is slow or uneven, but answers well within the timeout. Nothing times out, so
//! no request may fail, and no item may be lost.

use std::time::Duration;

use futures_util::future::join_all;
use host::simulation::{Dice, Link, elapsed};
use tokio::time::sleep;

use super::layouts::FIRST_SEED;
use super::plan::{Coordinator, Event, Extra, FaultProfile, Plan, Process, What};
use super::talk::Talk;
use super::world::{Broken, World};
use coordination::records::OnPartition;

const USERS: usize = 36;
/// How often the delay of the server's replies is drawn anew.
const DRAW_EVERY: Duration = Duration::from_millis(5);
/// The requests of one page save the same session at this interval.
const SAVES_APART: Duration = Duration::from_millis(20);

impl Plan {
    /// Gives some seeds this fault profile in place of their events.
    pub(super) fn draw_slow(&mut self) {
        if self.seed % 16 != 10 || self.seed < FIRST_SEED {
            return;
        }
        let mut dice = Dice(self.seed.rotate_left(24) ^ 0x5_1040);
        let cluster = &mut self.cluster;
        cluster.profile = FaultProfile::Slow;
        cluster.extra = Extra::Nothing;
        cluster.workers = dice.pick(&[1, 2, 4]);
        cluster.idle_router = None;
        cluster.server_timeout = Duration::from_secs(1);
        cluster.on_partition = OnPartition::Serve;
        cluster.router_dead_after = Duration::from_secs(60);
        if cluster.routers > 1 && cluster.coordinator == Coordinator::None {
            cluster.coordinator = Coordinator::FirstRouter;
        }
        // A write to replicas takes several round trips.
        let (least_ms, most_ms) = match cluster.has_copies() {
            true => dice.pick(&[(50, 300), (200, 200), (0, 150)]),
            false => dice.pick(&[(50, 300), (600, 600), (10, 700)]),
        };
        self.events = vec![Event {
            at: Duration::ZERO,
            lasts: Duration::from_secs(8),
            what: What::SlowReplies {
                server: dice.below(cluster.servers),
                least_ms,
                most_ms,
            },
            seed: dice.roll(),
        }];
    }
}

/// A user reads a session about once a second, and up to three requests of each page save it.
async fn browse(world: &World, key: &str, until: Duration, mut dice: Dice) {
    let router = dice.below(world.cluster.routers);
    let mut talks = join_all((0..dice.pick(&[1, 1, 3])).map(|_| Talk::with(world, router))).await;
    let save = async |(talk, number): (&mut Talk, u32)| {
        sleep(SAVES_APART * number).await;
        let reply = talk.ask(&format!("set {key} 0 0 1~x~"), 1).await.0;
        if reply != ["STORED"] {
            world.fail(Broken::NoService, format!("a save of {key} got {reply:?}"));
        }
    };
    while elapsed() < until {
        join_all(talks.iter_mut().zip(0..).map(save)).await;
        sleep(dice.millis_up_to(1000)).await;
        if talks[0].ask(&format!("get {key}~"), 1).await.0 == ["END"] {
            world.fail(Broken::LostItem, format!("router {router} has missed {key}"));
        }
    }
}

pub(super) async fn happen(
    world: &World,
    server: usize,
    (least_ms, most_ms): (u64, u64),
    lasts: Duration,
    mut dice: Dice,
) {
    let server = world.machine(Process::Server(server));
    let until = elapsed() + lasts;
    let keys = Vec::from_iter((0..USERS).map(|user| format!("session:{user}")));
    let users = join_all(
        keys.iter()
            .map(|key| browse(world, key, until, Dice(dice.roll()))),
    );
    let set_links = |link| (world.routers.iter()).for_each(|router| server.set_link(router.machine, link));
    let delays = async {
        while elapsed() < until {
            sleep(DRAW_EVERY).await;
            set_links(Link::Slow(
                Duration::from_millis(least_ms) + dice.millis_up_to(most_ms - least_ms),
            ));
        }
        set_links(Link::Open);
    };
    tokio::join!(biased; users, delays);
}
