//! A simulated operator, who changes server lists and routes, and remembers which servers the cluster should
//! end up with.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use admin_api::coordinator::How;
use host::simulation::{Dice, elapsed};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::plan::{Edit, Plan, Pool, Way};
use super::router::{File, POOL, SECOND_POOL};
use super::world::World;
use control::ListChange;
use control::role::Force;
use proxy::route::config::definition::ServerList;

/// How long the admin port waits for a change to finish. It then answers HTTP 202, and the change stays
/// pending.
const TIMEOUT: Duration = Duration::from_secs(8);
/// An unanswered server list request is assumed to take effect before any request that is made at least this
/// much later.
const WAITS_IN_LINE: Duration = Duration::from_secs(2);
/// Server list requests within this time of each other may take effect in either order, because clocks differ
/// and messages take time.
pub(super) const AT_ONCE: Duration = Duration::from_millis(100);

pub(super) struct Operator {
    world: Rc<World>,
    /// The newest version of the configuration file.
    file: Rc<RefCell<File>>,
    file_loaded: Cell<Option<Duration>>,
    last: RefCell<LastWish>,
    /// See [`Plan::needs_files`].
    needs_files: bool,
}

#[derive(Default)]
struct LastWish {
    number: u64,
    /// The time by which all earlier change requests have reached their routers.
    quiet_from: Duration,
    /// The unanswered change requests, each with the time after which a new request is sure to be ordered
    /// behind it.
    open: BTreeMap<u64, Duration>,
    /// The servers that the cluster must end with, if that is certain.
    servers: Option<Vec<String>>,
}

impl Operator {
    pub(super) fn new(world: &Rc<World>, plan: &Plan) -> Self {
        let file = world.routers[0].file.borrow().clone();
        let last = LastWish {
            servers: Some(file.servers.clone()),
            ..LastWish::default()
        };
        Self {
            world: Rc::clone(world),
            file: Rc::new(RefCell::new(file)),
            file_loaded: Cell::default(),
            last: RefCell::new(last),
            needs_files: plan.needs_files(),
        }
    }

    pub(super) fn wanted(&self) -> Option<Vec<String>> {
        self.last.borrow().servers.clone()
    }

    /// Stops expecting a particular final server list, because the cluster may legitimately have lost or
    /// dropped the last request.
    pub(super) fn doubt(&self) {
        let mut last = self.last.borrow_mut();
        last.number += 1;
        last.servers = None;
    }

    /// Runs a change request that reaches the routers within `spread`. If it is accepted and races with no
    /// other request, the cluster must end with `servers`.
    async fn wish(&self, servers: &[String], spread: Duration, request: impl Future<Output = bool>) {
        self.doubt();
        let awake = self.world.routers.iter().map(|router| router.frozen_until.get());
        let awake = awake.max().unwrap_or_default();
        let (number, has_rival, taken) = {
            let mut last = self.last.borrow_mut();
            let has_rival = last
                .open
                .values()
                .chain([&last.quiet_from])
                .any(|from| elapsed() < *from);
            let clocks = Duration::from_millis(self.world.cluster.clocks_differ_ms);
            let margin = if self.world.cluster.routers > 1 {
                AT_ONCE + clocks
            } else {
                Duration::ZERO
            };
            last.quiet_from = last.quiet_from.max(elapsed() + spread + margin);
            let number = last.number;
            let taken = awake.max(last.quiet_from);
            last.open.insert(number, taken + WAITS_IN_LINE + margin);
            (number, has_rival, taken)
        };
        let is_accepted = request.await;
        // A paused router still takes a request for which the operator has stopped waiting.
        if is_accepted && awake <= elapsed() || taken <= elapsed() {
            self.last.borrow_mut().open.remove(&number);
        }
        if is_accepted && !has_rival && self.last.borrow().number == number {
            self.last.borrow_mut().servers = Some(servers.to_vec());
        }
    }

    pub(super) async fn request(
        &self,
        router: usize,
        servers: Vec<String>,
        way: Way,
        spread: Duration,
        mut dice: Dice,
    ) {
        let post = || self.post(router, servers.clone(), way == Way::ApiWithForce);
        match if self.needs_files { Way::File } else { way } {
            Way::Api | Way::ApiWithForce => self.wish(&servers, Duration::ZERO, post()).await,
            Way::ApiTwice => {
                let gap_ms = dice.pick(&[0, 20, 300]);
                let gap = dice.millis_up_to(gap_ms);
                let again = async {
                    sleep(gap).await;
                    post().await
                };
                let both = async { tokio::join!(biased; post(), again).1 };
                self.wish(&servers, gap, both).await;
            }
            Way::File if self.file.borrow().servers == servers => {}
            Way::File => {
                self.file.borrow_mut().servers.clone_from(&servers);
                self.wish(&servers, spread, self.roll_out(spread, dice)).await;
                self.file_loaded.set(Some(elapsed()));
            }
        }
    }

    /// If server lists are changed through files, gives every router a file that lists all servers. An abort
    /// may have undone the previous file.
    pub(super) async fn restore_files(&self) {
        if self.needs_files {
            let mut file = self.file.borrow().clone();
            file.servers = self.world.list(None);
            file.edits += 1;
            self.file.replace(file);
            self.roll_out(Duration::ZERO, Dice(0)).await;
        }
    }

    /// Waits until a new request is sure to count as later than the last file that a router has loaded.
    pub(super) async fn await_files(&self) {
        if let Some(loaded) = self.file_loaded.get() {
            sleep((loaded + WAITS_IN_LINE).saturating_sub(elapsed())).await;
        }
    }

    /// Requests the full server list once the faults have ended. Returns whether the request was accepted.
    pub(super) async fn restore(&self) -> bool {
        let world = &self.world;
        let servers = self.world.list(None);
        let is_replicated = self.file.borrow().pool == Pool::Replicated;
        let has_switched = |router| {
            let running = world.running(router);
            running.is_some_and(|running| {
                running
                    .shared
                    .proxy
                    .config
                    .load()
                    .pool(POOL)
                    .is_some_and(|pool| pool.is_replicated() == is_replicated)
            })
        };
        let may_force = !self.needs_files || (0..world.cluster.routers).all(has_switched);
        let request = async { may_force && self.post(0, servers.clone(), true).await };
        self.last.borrow_mut().quiet_from = Duration::ZERO;
        self.wish(&servers, Duration::ZERO, request).await;
        self.wanted().is_some()
    }

    /// Requests a new number of replicas per key. This may overtake or replace a pending server list request,
    /// so the final list becomes uncertain.
    pub(super) async fn replicas(&self, router: usize, replicas: usize) {
        let change = ListChange {
            replicas: Some(replicas),
            ..ListChange::default()
        };
        let no_list = async {
            self.send(router, change).await;
            false
        };
        self.wish(&[], Duration::ZERO, no_list).await;
    }

    async fn post(&self, router: usize, servers: Vec<String>, force: bool) -> bool {
        let change = ListChange {
            list: ServerList {
                servers: self.world.cluster.in_zones(&servers),
                weights: None,
            },
            force,
            ..ListChange::default()
        };
        self.send(router, change).await
    }

    /// Gives the second pool its first `servers` servers.
    pub(super) async fn second_list(&self, router: usize, servers: usize) {
        let servers = self.file.borrow().second[..servers].to_vec();
        let change = ListChange {
            pool: SECOND_POOL.to_owned(),
            list: ServerList {
                servers,
                weights: None,
            },
            force: true,
            ..ListChange::default()
        };
        self.send(router, change).await;
    }

    async fn send(&self, router: usize, mut change: ListChange) -> bool {
        if change.pool.is_empty() {
            POOL.clone_into(&mut change.pool);
        }
        let answer = self.world.ask(router, async move |running| {
            running.control.change(change).await.is_ok()
        });
        timeout(TIMEOUT, answer).await.unwrap_or(Some(true)) == Some(true)
    }

    pub(super) async fn abort(&self, router: usize) {
        let abort = self
            .world
            .ask(router, async |running| drop(running.control.abort().await));
        let no_list = async {
            let _ = timeout(TIMEOUT, abort).await;
            false
        };
        self.wish(&[], Duration::ZERO, no_list).await;
    }

    /// Returns how the router has become the coordinator, if it has.
    pub(super) async fn promote(&self, router: usize, force: bool) -> Option<How> {
        let promote = self.world.ask(router, async move |running| {
            let role = running.shared.role.clone()?;
            // `hearth promote` never founds a cluster.
            let plan = role.promote(Force::DryRun).await.ok()?;
            let is_forced = force && plan.how == How::TakeOver;
            let promoted = role.promote(if is_forced { Force::Yes } else { Force::No });
            Some(promoted.await.ok()?.how)
        });
        timeout(TIMEOUT, promote).await.ok()??
    }

    pub(super) async fn edit(&self, edit: Edit, spread: Duration, dice: Dice) {
        let pool = self.file.borrow().pool;
        match (edit, pool) {
            (Edit::Harmless, _) => self.file.borrow_mut().edits += 1,
            (Edit::OtherKindOfPool, Pool::Sharded) => self.file.borrow_mut().pool = Pool::Replicated,
            (Edit::OtherKindOfPool, Pool::Replicated) => self.file.borrow_mut().pool = Pool::Sharded,
        }
        // Reloading the edited file also reapplies the file's server list, so the final list becomes
        // uncertain.
        let no_list = async {
            self.roll_out(spread, dice).await;
            false
        };
        self.wish(&[], spread, no_list).await;
    }

    /// Gives each router the newest configuration file, at a random time within `spread`. Returns whether all
    /// have loaded it.
    async fn roll_out(&self, spread: Duration, mut dice: Dice) -> bool {
        let mut replicas = JoinSet::new();
        for router in 0..self.world.cluster.routers {
            let (world, file) = (Rc::clone(&self.world), Rc::clone(&self.file));
            let delay = spread.mul_f64(dice.pick(&[0.0, 0.1, 0.5, 1.0]));
            replicas.spawn_local(async move {
                sleep(delay).await;
                let file = file.borrow().clone();
                copy_file(&world, router, file).await
            });
        }
        replicas.join_all().await.into_iter().all(|is_taken| is_taken)
    }
}

/// Replaces a router's configuration file. A router that is starting or paused loads it as soon as it can.
async fn copy_file(world: &World, router: usize, file: File) -> bool {
    world.routers[router].file.replace(file);
    while world.running(router).is_none() && world.routers[router].machine.is_alive() {
        sleep(AT_ONCE).await;
    }
    let json = world.routers[router].file.borrow().json(&world.cluster);
    let load = world.ask(router, async move |running| {
        running
            .control
            .load(json.into(), None, control::ListsInForce::Replace)
            .await
            .is_ok()
    });
    timeout(TIMEOUT, load).await == Ok(Some(true))
}
