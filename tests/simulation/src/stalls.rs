//! The fault profile in which one server or router at a time stands still, and nothing else fails. Clients keep using
//! logins, locks, rate limits and pages, and hang up when a reply is late.
//!
//! Of the reasons in `docs/how-it-works/removed-items.md`, only one can occur here: a `set` fails at the router, in a
//! pool without replicas. No other item may vanish.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use host::simulation::{Dice, elapsed};
use tokio::time::{sleep, timeout};

use super::faults::Faults;
use super::layouts::FIRST_SEED;
use super::plan::{Coordinator, Event, Extra, FaultProfile, Plan, Process, What};
use super::talk::Talk;
use super::world::{Broken, World};
use coordination::records::OnPartition;

const USERS: usize = 24;
/// The clients work for this long before a stall, and after it.
const AROUND: Duration = Duration::from_millis(500);
/// This long after their work, all pending deletes are done.
const SETTLES_WITHIN: Duration = Duration::from_millis(2500);
const PATIENT: Duration = Duration::from_secs(20);
const FIRST_NUMBER: u64 = 100;

impl Plan {
    /// Gives some seeds this fault profile in place of their events.
    pub(super) fn draw_stalls(&mut self) {
        if self.seed % 16 != 6 || self.seed < FIRST_SEED {
            return;
        }
        let mut dice = Dice(self.seed.rotate_left(24) ^ 0x57_A115);
        let cluster = &mut self.cluster;
        cluster.profile = FaultProfile::Stalls;
        cluster.extra = Extra::Nothing;
        cluster.workers = dice.pick(&[1, 2, 4]);
        cluster.idle_router = None;
        cluster.server_timeout = Duration::from_secs(1);
        cluster.on_partition = OnPartition::Serve;
        cluster.router_dead_after = Duration::from_secs(60);
        if cluster.routers > 1 && cluster.coordinator == Coordinator::None {
            cluster.coordinator = Coordinator::FirstRouter;
        }
        let stall = |_| Event {
            at: Duration::ZERO,
            lasts: Duration::from_millis(dice.pick(&[400, 800, 1500, 4000])),
            what: What::Stall(match dice.one_in(3) {
                true => Process::Router(dice.below(cluster.routers)),
                false => Process::Server(dice.below(cluster.servers)),
            }),
            seed: dice.roll(),
        };
        self.events = (0..2).map(stall).collect();
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Use {
    Login,
    Lock,
    RateLimit,
    Page,
}

/// The only client of one key.
struct User<'w> {
    world: &'w World,
    key: String,
    router: usize,
    talk: Option<Talk>,
    timeout: Duration,
    /// The last number that the user has sent or got, and the least one that the item may have.
    number: u64,
    least: u64,
    has_unconfirmed_set: bool,
}

impl User<'_> {
    /// Returns the value of a hit, or else the reply. `None` stands for an error, and for a reply that was too late.
    async fn ask(&mut self, request: &str) -> Option<String> {
        let request = request.replace("KEY", &self.key);
        let known = self.talk.take();
        let exchange = async {
            let mut talk = match known {
                Some(talk) => talk,
                None => Talk::with(self.world, self.router).await,
            };
            (talk.ask(&request, 1).await.0, talk)
        };
        let (mut lines, talk) = timeout(self.timeout, exchange).await.ok()?;
        self.talk = Some(talk);
        Some(lines.swap_remove(lines.len() / 2)).filter(|line| !line.contains("ERROR"))
    }

    fn check(&self, is_right: bool, promise: Broken, reply: &str) {
        if !is_right {
            let Self { key, least, .. } = self;
            (self.world).fail(promise, format!("{key} was at least {least}, and got {reply}"));
        }
    }

    /// Returns whether the item is there.
    async fn read(&mut self) -> bool {
        let found = self
            .ask("get KEY~")
            .await
            .and_then(|value| value.parse::<u64>().ok());
        found
            .inspect(|found| self.check(*found >= self.least, Broken::OldValue, &found.to_string()))
            .is_some()
    }

    /// Sends a write that gives the item the next number, or deletes it.
    async fn write(&mut self, request: &str) {
        self.number += 1;
        let reply = self
            .ask(&request.replace("NUMBER", &self.number.to_string()))
            .await;
        match reply.as_deref() {
            Some("STORED" | "DELETED" | "NOT_FOUND") => self.least = self.number,
            _ => self.has_unconfirmed_set = true,
        }
    }

    async fn add_in_vain(&mut self, dice: &mut Dice) {
        if let Some(reply) = self.ask(dice.pick(&["add KEY 0 0 1~0~", "ms KEY 1 ME~0~"])).await {
            self.check(reply.starts_with('N'), Broken::LockGivenTwice, &reply);
        }
    }

    async fn visit(&mut self, what: Use, dice: &mut Dice) {
        match what {
            // A user whose login is missing does not store it again.
            Use::Login if !self.read().await => {}
            Use::Login => {
                sleep(dice.millis_up_to(300)).await;
                self.write("set KEY 0 0 3~NUMBER~").await;
            }
            Use::Lock => self.add_in_vain(dice).await,
            Use::RateLimit => {
                self.add_in_vain(dice).await;
                if let Some(reply) = self.ask("incr KEY 1~").await {
                    let count = reply.parse().unwrap_or(0);
                    self.check(count > self.least, Broken::LostItem, &reply);
                    self.least = count;
                }
            }
            Use::Page if dice.one_in(3) => drop(self.read().await),
            Use::Page => {
                let writes = ["set KEY 0 0 3~NUMBER~", "add KEY 0 0 3~NUMBER~", "delete KEY~"];
                self.write(dice.pick(&writes)).await;
            }
        }
    }
}

pub(super) async fn happen(faults: &Faults, process: Process, lasts: Duration, mut dice: Dice) {
    let world = &*faults.world;
    let is_over = &Cell::new(false);
    let cluster = &world.cluster;
    let began_ms = elapsed().as_millis();
    let sets_can_fail =
        matches!(process, Process::Server(_)) && lasts >= cluster.server_timeout && !cluster.has_copies();
    let work = async |number: usize, mut dice: Dice| {
        let what = [Use::Login, Use::Lock, Use::RateLimit, Use::Page][number % 4];
        let mut user = User {
            world,
            key: format!("{what:?}:{began_ms}:{number}"),
            router: dice.below(cluster.routers),
            talk: None,
            timeout: PATIENT,
            number: FIRST_NUMBER,
            least: 0,
            has_unconfirmed_set: false,
        };
        user.write("set KEY 0 0 3~NUMBER~").await;
        user.timeout = Duration::from_millis(dice.pick(&[250, 250, 500, 5000]));
        while !is_over.get() {
            user.visit(what, &mut dice).await;
            sleep(dice.millis_up_to(300)).await;
        }
        sleep(SETTLES_WITHIN).await;
        user.timeout = PATIENT;
        let may_be_gone = what == Use::Page || user.has_unconfirmed_set && sets_can_fail;
        let is_there = user.read().await;
        user.check(is_there || may_be_gone, Broken::LostItem, "a miss");
    };
    let stall = async {
        sleep(AROUND).await;
        faults.pause(process, lasts).await;
        sleep(AROUND).await;
        is_over.set(true);
    };
    let users = join_all((0..USERS).map(|number| work(number, Dice(dice.roll()))));
    tokio::join!(biased; users, stall);
}
