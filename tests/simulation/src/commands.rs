//! Clients that send every command in every protocol, and meet at a few keys. The crate `one-server` makes up their
//! requests, and checks the replies.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use host::simulation::{Dice, elapsed};
use one_server::{Allowances, Connection, Faults, Protocol, Workload};
use placement::transition::Phase;
use tokio::sync::Notify;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::client::Client;
use super::impossible::Situation;
use super::plan::{Edit, FaultProfile, Plan, Process, What};
use super::router::CHECKED_PREFIX;
use super::rules::routes_have;
use super::world::{Broken, World};

const CLIENTS: usize = 4;
/// The default of `failover_exptime`, in seconds.
const FAILOVER_EXPTIME: i64 = 60;
/// How many times in a row a client sends requests once it is woken.
const ROUNDS_MAX: usize = 4;
/// The clients slow down after this time, because simulating traffic costs real time.
const BUSY_FOR: Duration = Duration::from_secs(8);

pub(super) struct Commands {
    world: Rc<World>,
    workload: RefCell<Workload>,
    /// Wakes all clients at once, so that their requests overlap.
    start: Notify,
}

impl Commands {
    pub(super) fn begin(world: &Rc<World>, mut dice: Dice) -> Rc<Self> {
        let commands = Rc::new(Self {
            world: Rc::clone(world),
            workload: RefCell::new(Workload::new(CHECKED_PREFIX)),
            start: Notify::new(),
        });
        let routers = world.cluster.routers - usize::from(world.cluster.idle_router.is_some());
        for client in 0..CLIENTS {
            let protocol = if client == 0 {
                Protocol::Binary
            } else {
                Protocol::Text
            };
            spawn_local(Rc::clone(&commands).work(client % routers, protocol, Dice(dice.roll())));
        }
        spawn_local(Rc::clone(&commands).conduct(dice));
        commands
    }

    /// Wakes the clients now and then, and often at the start of each phase of a change of servers.
    async fn conduct(self: Rc<Self>, mut dice: Dice) {
        let world = &self.world;
        let began = elapsed();
        let mut phase = Phase::Steady;
        let mut hurries = 0;
        let mut due = began;
        while !world.is_over.get() {
            let running = (0..world.cluster.routers).find_map(|router| world.running(router));
            let (now, is_waiting) = running.map_or((phase, false), |running| {
                let progress = running.shared.change.progress.borrow();
                (progress.phase, progress.is_waiting)
            });
            if std::mem::replace(&mut phase, now) != now {
                hurries = 4;
                due = elapsed();
            }
            if elapsed() < due {
                let is_changing = hurries > 0 || is_waiting || phase != Phase::Steady;
                sleep(Duration::from_millis(if is_changing { 2 } else { 25 })).await;
                continue;
            }
            let pause_ms = match hurries {
                1.. => 4 + 4 * world.cluster.latency_max_ms,
                _ if elapsed() < began + BUSY_FOR => 600,
                _ => 3000,
            };
            hurries = usize::saturating_sub(hurries, 1);
            due = elapsed() + dice.millis_up_to(pause_ms);
            self.workload
                .borrow_mut()
                .shift_focus(&mut |limit| dice.below(limit));
            self.start.notify_waiters();
        }
    }

    async fn work(self: Rc<Self>, router: usize, protocol: Protocol, mut dice: Dice) {
        let mut client = Client::new(&self.world, router);
        let mut connection = None;
        loop {
            self.start.notified().await;
            for _ in 0..=dice.below(ROUNDS_MAX) {
                if !client.is_connected().await {
                    break;
                }
                let open = connection.get_or_insert_with(|| self.workload.borrow_mut().connect(protocol));
                let below = &mut |limit| dice.below(limit);
                let requests = self.workload.borrow_mut().send(open, elapsed(), below);
                if !self.exchange(&mut client, open, &requests).await {
                    connection = None;
                }
            }
        }
    }

    /// Returns false if the connection has ended.
    async fn exchange(&self, client: &mut Client, connection: &mut Connection, requests: &[u8]) -> bool {
        let receive = |bytes: &[u8]| {
            self.workload.borrow_mut().receive(connection, bytes, elapsed());
            connection.waiting()
        };
        client.pipeline(requests, receive).await
    }

    /// Reads every key through every router.
    pub(super) async fn read_all(&self) {
        for router in 0..self.world.cluster.routers {
            let mut client = Client::new(&self.world, router);
            if client.is_connected().await {
                let mut connection = self.workload.borrow_mut().connect(Protocol::Text);
                let requests = self
                    .workload
                    .borrow_mut()
                    .send_last_reads(&mut connection, elapsed());
                self.exchange(&mut client, &mut connection, &requests).await;
            }
        }
    }

    /// Checks the replies, and returns the situations that excuse wrong ones. The routes may not keep the promise Warm.
    pub(super) fn check(&self, plan: &Plan, is_warm: bool) -> Vec<Situation> {
        let situations = self.world.situations.borrow();
        let mut allowances = allowances(plan);
        if !is_warm && plan.has(|what| matches!(what, What::List { .. } | What::SecondList { .. })) {
            allowances.faults = Faults::LoseItems;
        }
        let mut excuses = Vec::new();
        let is_mirrored = |key: &str| situations.takes_all_sync(key);
        for wrong in self.workload.borrow().check_with_mirrors(allowances, is_mirrored) {
            let overlap = wrong
                .follows_overlap_in_mirrors()
                .then_some(Situation::OverlapInAllSync);
            match overlap.or_else(|| situations.between(wrong.since, wrong.at)) {
                Some(situation) => excuses.push(situation),
                None => self.world.fail(Broken::WrongReply, wrong.to_string()),
            }
        }
        excuses
    }
}

fn allowances(plan: &Plan) -> Allowances {
    let changes_copies =
        plan.has(|what| matches!(what, What::Copies(..) | What::Routes(Edit::OtherKindOfPool)));
    let ends_router = plan.has(|what| matches!(what, What::Restart(Process::Router(_), ..)));
    Allowances {
        has_copies: plan.cluster.has_copies() || changes_copies,
        moves_items: changes_copies
            || plan.has(|what| {
                matches!(
                    what,
                    What::List { .. } | What::SecondList { .. } | What::MoveName(..)
                )
            }),
        failover_ttl: (plan.cluster.profile != FaultProfile::Calm
            && routes_have(plan, "FailoverWithExptimeRoute"))
        .then_some(FAILOVER_EXPTIME),
        faults: match plan.cluster.profile {
            FaultProfile::Calm | FaultProfile::Popular => Faults::None,
            FaultProfile::Rolling | FaultProfile::ReplicaAway | FaultProfile::Slow => Faults::KeepItems,
            FaultProfile::ServerAway | FaultProfile::Stalls if plan.cluster.has_copies() && !ends_router => {
                Faults::KeepItems
            }
            _ => Faults::LoseItems,
        },
    }
}
