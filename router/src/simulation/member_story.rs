//! Runs a plan for `hearth serve` under load. After `hearth init`, the operator only runs `hearth remove`, and waits for
//! the replicas to be in sync before the next event, as the manual says.
//!
//! The world's routers stand for addresses, at which machines with a name and a disk boot.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use cache_node::simulated::Saved;
use futures_util::future::join_all;
use host::simulation::{Dice, DiskImage, DiskState, Link, Machine, elapsed, fingerprint};
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::cache_server::CacheServer;
use super::client::{Client, Write};
use super::member_host::{Dns, MemberStart};
use super::member_plan::{Happening, Join, MemberEvent, MemberPlan, Victim};
use super::plan::{Cluster, Coordinator, End, FaultProfile, Plan};
use super::story::{Verdict, eventually};
use super::world::{Broken, World};
use crate::role::Force;
use crate::{OnPartition, SyncPolicy};

/// Enough for five machines, and two more in each event.
const ADDRESSES: usize = 12;
const ONE_NAME: &str = "cache.test";
/// After an event, all replicas are in sync within this time. It includes the default of `--router-dead-after`.
const SYNC_MAX: Duration = Duration::from_secs(100);
/// A restart of a server is noticed within this time.
const NOTICE_MAX: Duration = Duration::from_secs(3);
/// A minority stops serving within this time.
const MINORITY_MAX: Duration = Duration::from_secs(4);
/// A majority has a new coordinator within this time.
const TAKEOVER_MAX: Duration = Duration::from_secs(20);
const ROWS: usize = 12;
const SESSIONS: usize = 24;

/// A machine, wherever it boots.
#[derive(Clone)]
struct Host {
    name: String,
    join: Vec<String>,
    disk: DiskImage,
    items: Option<Saved>,
}

struct Site {
    world: Rc<World>,
    join: Join,
    dns: Dns,
    /// The machines that are switched on, by the number of their address.
    running: RefCell<BTreeMap<usize, (Host, CacheServer)>>,
    /// The addresses and names that were ever used.
    used: RefCell<(usize, usize)>,
    retired: RefCell<Option<Host>>,
    /// The periods in which reads may be stale.
    excused: RefCell<Vec<Range<Duration>>>,
}

pub(super) async fn tell(plan: MemberPlan) -> Verdict {
    let mut dice = Dice(!plan.seed);
    let cluster = Cluster {
        profile: FaultProfile::Storm,
        routers: ADDRESSES,
        workers: 1,
        coordinator: Coordinator::FirstRouter,
        on_partition: OnPartition::Serve,
        pool: super::plan::Pool::Sharded,
        extra: super::plan::Extra::Nothing,
        copies: 2,
        // Only the configuration file has them, which a member ignores.
        servers: 1,
        server_timeout: Duration::from_secs(1),
        router_dead_after: Duration::from_secs(60),
        sync: SyncPolicy::Each,
        clocks_differ_ms: dice.pick(&[0, 200]),
        ..Plan::draw(0).cluster
    };
    let site = Rc::new(Site {
        world: World::new(cluster, &mut dice),
        join: plan.join,
        dns: Dns::default(),
        running: RefCell::default(),
        used: RefCell::default(),
        retired: RefCell::default(),
        excused: RefCell::default(),
    });
    let world = &site.world;
    if site.found(plan.members).await {
        for _ in 0..3 {
            spawn_local(Rc::clone(&site).work(Dice(dice.roll())));
        }
        site.store_sessions().await;
        for event in &plan.events {
            tracing::info!("begins: {event:?}");
            let keeps_items = site.happen(*event).await;
            tracing::info!("ends: {event:?}");
            if !site.await_sync().await {
                break;
            }
            match keeps_items {
                true => site.expect_sessions(event).await,
                false => site.store_sessions().await,
            }
        }
        world.is_over.set(true);
    }
    let (history, mut broken) = (world.history.borrow(), world.broken.take());
    let is_excused = |at| site.excused.borrow().iter().any(|period| period.contains(&at));
    broken.extend(
        history
            .old_reads
            .iter()
            .find(|old| !is_excused(old.began.time))
            .map(|old| (Broken::OldValue, old.to_string())),
    );
    Verdict {
        broken,
        hits: history.hits,
        lasted: elapsed(),
        fingerprint: fingerprint(),
        ..Verdict::default()
    }
}

fn keys(kind: &str, count: usize) -> Vec<String> {
    Vec::from_iter((0..count).map(|number| format!("{kind}:{number}")))
}

impl Site {
    fn machine(&self, address: usize) -> Machine {
        self.world.routers[address].machine
    }

    fn addresses(&self) -> Vec<usize> {
        self.running.borrow().keys().copied().collect()
    }

    fn new_address(&self) -> usize {
        let used = &mut self.used.borrow_mut().0;
        *used += 1;
        *used - 1
    }

    fn new_name(&self) -> String {
        let used = &mut self.used.borrow_mut().1;
        *used += 1;
        format!("web{used}")
    }

    /// A machine with an empty disk, whose `--join` has these machines.
    fn new_host(&self, name: String, others: &[(usize, String)]) -> Host {
        let word = |(address, name): &(usize, String)| match self.join {
            Join::Addresses => self.machine(*address).address().to_string(),
            Join::Names => name.clone(),
            Join::OneName => ONE_NAME.to_owned(),
        };
        let join = Vec::from_iter(BTreeSet::from_iter(others.iter().map(word)));
        Host {
            name,
            join,
            disk: DiskImage::default(),
            items: None,
        }
    }

    fn present(&self) -> Vec<(usize, String)> {
        Vec::from_iter(
            self.running
                .borrow()
                .iter()
                .map(|(address, (host, _))| (*address, host.name.clone())),
        )
    }

    /// Sets the addresses of a machine's name, and of the name for all.
    fn set_name(&self, name: &str, address: Option<usize>) {
        let mut dns = self.dns.lock();
        dns.remove(ONE_NAME);
        dns.insert(
            name.to_owned(),
            Vec::from_iter(address.map(|it| self.machine(it).address())),
        );
        let all = dns.values().flatten().copied().collect();
        dns.insert(ONE_NAME.to_owned(), all);
    }

    fn boot(&self, address: usize, host: Host) {
        self.set_name(&host.name, Some(address));
        self.machine(address).set_disk_image(host.disk.clone());
        let server = CacheServer::default();
        let start = MemberStart {
            name: host.name.clone(),
            join: host.join.clone(),
            dns: Dns::clone(&self.dns),
            server: server.clone(),
            items: host.items.clone(),
        };
        self.world.routers[address].frozen_until.set(elapsed());
        self.world.start_router(address, Some(start));
        self.running.borrow_mut().insert(address, (host, server));
    }

    /// Only an orderly stop leaves the items.
    async fn stop(&self, address: usize, end: End) -> Host {
        let (mut host, server) = self.running.borrow_mut().remove(&address).expect("it runs");
        let machine = self.machine(address);
        if let Some(running) = self.world.running(address).filter(|_| end == End::Orderly) {
            running.terminate.notify_one();
            let has_ended = async || {
                machine
                    .is_alive()
                    .then(|| format!("{} has not stopped", host.name))
            };
            eventually(&self.world, Broken::NoAnswer, Duration::from_secs(20), has_ended).await;
        }
        if end == End::PowerFailure {
            self.world.routers[address].frozen_until.set(Duration::MAX);
            machine.cut_power();
        }
        machine.kill();
        (host.items, host.disk) = (
            server.save().filter(|_| end == End::Orderly),
            machine.disk_image(),
        );
        host
    }

    /// Stops machines at once, and boots them at the addresses `to`, a moment apart.
    async fn restart(
        &self,
        (from, to): (&[usize], &[usize]),
        end: End,
        lasts: Duration,
        edit: impl Fn(&mut Host),
    ) {
        let hosts = join_all(from.iter().map(|address| self.stop(*address, end))).await;
        sleep(lasts).await;
        (hosts.iter().zip(to)).for_each(|(host, address)| self.set_name(&host.name, Some(*address)));
        for (mut host, address) in hosts.into_iter().zip(to).rev() {
            edit(&mut host);
            self.boot(*address, host);
            sleep(lasts / 8).await;
        }
    }

    /// Runs `hearth init` on two machines at once, as a tool for many machines does.
    async fn found(&self, members: usize) -> bool {
        let first = Vec::from_iter((0..members).map(|_| (self.new_address(), self.new_name())));
        first
            .iter()
            .for_each(|(address, name)| self.set_name(name, Some(*address)));
        for (address, name) in &first {
            self.boot(*address, self.new_host(name.clone(), &first));
        }
        let world = &self.world;
        let have_started = async || {
            (0..members)
                .find(|it| world.running(*it).is_none())
                .map(|it| format!("web{} does not start", it + 1))
        };
        eventually(world, Broken::NoStart, SYNC_MAX, have_started).await;
        let init = |at| {
            world.ask(at, async |it| {
                it.member.clone().expect("a member").found(Force::No).await
            })
        };
        let answers = join_all([0, members - 1].map(init)).await;
        match answers.iter().flatten().flatten().count() {
            1 => return self.await_sync().await,
            0 => world.fail(Broken::NoStart, format!("{answers:?}")),
            _ => world.fail(Broken::TwoCoordinators, "both have founded a cluster"),
        }
        false
    }

    /// Reads, sets and deletes a few keys through any machine.
    async fn work(self: Rc<Self>, mut dice: Dice) {
        let rows = keys("row", ROWS);
        while !self.world.is_over.get() {
            let addresses = self.addresses();
            let address = addresses.get(dice.below(addresses.len().max(1))).copied();
            let mut client = Client::new(&self.world, address.unwrap_or(0));
            for _ in 0..4 {
                let key = &rows[dice.below(ROWS)];
                match dice.below(6) {
                    0 | 1 => drop(client.write(Write::Set, key).await),
                    2 => drop(client.write(Write::Delete, key).await),
                    _ => drop(client.get("get", &rows).await),
                }
                sleep(dice.millis_up_to(400)).await;
            }
        }
    }

    async fn store_sessions(&self) {
        let store = async || {
            let mut client = Client::new(&self.world, self.addresses()[0]);
            for key in keys("session", SESSIONS) {
                if client.write(Write::Set, &key).await != Some(true) {
                    return Some(format!("{key} is not stored"));
                }
            }
            None
        };
        eventually(&self.world, Broken::NoRecovery, NOTICE_MAX, store).await;
    }

    async fn expect_sessions(&self, event: &MemberEvent) {
        for (address, name) in self.present() {
            let finds_all = async || {
                let found = Client::new(&self.world, address)
                    .get("get", &keys("session", SESSIONS))
                    .await;
                let found = found.map_or(0, |found| found.len());
                (found < SESSIONS)
                    .then(|| format!("{name} finds {found} of {SESSIONS} sessions after {event:?}"))
            };
            eventually(&self.world, Broken::LostItem, NOTICE_MAX, finds_all).await;
        }
    }

    /// Waits until each machine has its place, all follow one coordinator, and all replicas are in sync.
    async fn await_sync(&self) -> bool {
        sleep(NOTICE_MAX).await;
        let (world, present) = (&self.world, self.present());
        let place =
            |(address, name): &(usize, String)| format!("{name}={}:11212", self.machine(*address).address());
        let wanted = Vec::from_iter(BTreeSet::from_iter(present.iter().map(place)));
        let unrest = |(address, name): &(usize, String)| {
            let Some(running) = world.running(*address) else {
                let failure = world.routers[*address]
                    .process
                    .borrow()
                    .0
                    .borrow()
                    .clone()
                    .and_then(Result::err);
                return Some(format!("{name} does not run: {failure:?}"));
            };
            let (problems, servers) = (running.member.as_ref()?.own().problems, running.servers());
            let why = (problems.first().map(|it| it.what.clone()))
                .or_else(|| (servers != wanted).then(|| format!("it uses {servers:?}, not {wanted:?}")))
                .or_else(|| running.shared.cluster.as_ref()?.trouble.lock().clone())
                .or_else(|| running.unrest())?;
            Some(format!("{name}: {why}"))
        };
        let rivals = async || super::story::two_coordinators(world);
        eventually(world, Broken::NoRest, SYNC_MAX, async || {
            present.iter().find_map(unrest)
        })
        .await
            && eventually(world, Broken::TwoCoordinators, NOTICE_MAX, rivals).await
    }

    fn leads(&self, address: usize) -> bool {
        let role = self.world.running(address).and_then(|it| it.shared.role.clone());
        role.is_some_and(|it| it.report().is_coordinator())
    }

    async fn cut(
        &self,
        (these, those): (&[usize], &[usize]),
        links: (Link, Link),
        meanwhile: impl Future<Output = ()>,
    ) {
        let set = |(there, back)| {
            for (one, other) in these.iter().flat_map(|one| {
                those
                    .iter()
                    .map(move |other| (self.machine(*one), self.machine(*other)))
            }) {
                one.set_link(other, there);
                other.set_link(one, back);
            }
        };
        set(links);
        meanwhile.await;
        set((Link::Open, Link::Open));
    }

    async fn expect_coordinator(&self, majority: &[usize]) {
        let has_one = async || {
            (!majority.iter().any(|it| self.leads(*it))).then(|| "the majority has no coordinator".to_owned())
        };
        eventually(&self.world, Broken::NoRecovery, TAKEOVER_MAX, has_one).await;
    }

    /// Returns whether the manual promises that all items stay.
    async fn happen(&self, MemberEvent { what, victim, lasts }: MemberEvent) -> bool {
        let mut all = self.addresses();

        let first = match victim {
            Victim::Coordinator => all.iter().position(|it| self.leads(*it)).unwrap_or(0),
            Victim::Other(place) => place % all.len(),
        };
        all.rotate_left(first);
        let (one, reboots) = (&all[..1], |host: &mut Host| host.items = None);
        match what {
            Happening::Join(count) => {
                let others = self.present();
                (0..count)
                    .for_each(|_| self.boot(self.new_address(), self.new_host(self.new_name(), &others)));
            }
            Happening::Retire if all.len() <= 3 => {}
            Happening::Retire => {
                let name = self.running.borrow()[&all[0]].0.name.clone();
                let is_used = async || {
                    let (name, entry) = (name.clone(), format!("{name}="));
                    self.world
                        .ask(all[1], async move |it| it.control.leave(name).await)
                        .await;
                    let running = self.world.running(all[0])?;
                    (running
                        .servers()
                        .iter()
                        .any(|it| it.starts_with(&entry))
                        .then_some(entry))
                    .or_else(|| running.unrest())
                };
                eventually(&self.world, Broken::NoRest, SYNC_MAX, is_used).await;
                // The command hands the role on.
                let promote = async |it: Rc<super::router::Running>| {
                    it.shared.role.clone()?.promote(Force::No).await.ok()
                };
                self.world.ask(all[1], promote).await;
                self.retired.replace(Some(self.stop(all[0], End::Orderly).await));
                self.set_name(&name, None);
            }
            Happening::Restart => {
                let host = self.stop(all[0], End::Orderly).await;
                if !all[1..].iter().any(|it| self.leads(*it)) {
                    self.world.fail(
                        Broken::NoService,
                        "the coordinator has stopped without a hand-over",
                    );
                }
                sleep(lasts).await;
                self.boot(all[0], host);
            }
            Happening::RestartAll => self.restart((&all, &all), End::Orderly, lasts, |_| {}).await,
            Happening::Reboot(end) => self.restart((one, one), end, lasts, reboots).await,
            Happening::PowerFailure => {
                self.restart((&all, &all), End::PowerFailure, lasts, reboots)
                    .await
            }
            Happening::Reinstall => {
                let others = self.present();
                self.restart((one, one), End::PowerFailure, lasts, |host| {
                    *host = self.new_host(host.name.clone(), &others)
                })
                .await;
            }
            Happening::Clone => {
                let disk = self
                    .retired
                    .take()
                    .map_or_else(|| self.machine(all[0]).disk_image(), |host| host.disk);
                self.boot(
                    self.new_address(),
                    Host {
                        disk,
                        ..self.new_host(self.new_name(), &self.present())
                    },
                );
            }
            Happening::NewAddress => {
                self.restart((one, &[self.new_address()]), End::Orderly, lasts, |_| {})
                    .await
            }
            Happening::Exchange(count) | Happening::Shift(count) => {
                let from = &all[..count.min(all.len())];
                let last = if what == Happening::Shift(count) {
                    self.new_address()
                } else {
                    from[0]
                };
                self.restart(
                    (from, &[&from[1..], &[last]].concat()),
                    End::Orderly,
                    lasts,
                    |_| {},
                )
                .await;
            }
            Happening::Pause => {
                self.world.routers[all[0]].frozen_until.set(elapsed() + lasts);
                self.machine(all[0]).pause();
                sleep(lasts).await;
                self.machine(all[0]).resume();
            }
            Happening::Partition(count, there, back) => {
                let (minority, majority) = all.split_at(count.min(all.len() / 2));
                let is_even = minority.len() == majority.len();
                let stale_for = if is_even {
                    lasts + MINORITY_MAX
                } else {
                    MINORITY_MAX
                };
                self.excused.borrow_mut().push(elapsed()..elapsed() + stale_for);
                let meanwhile = async {
                    sleep(lasts).await;
                    if !is_even && lasts >= TAKEOVER_MAX {
                        self.expect_coordinator(majority).await;
                    }
                };
                self.cut((minority, majority), (there, back), meanwhile).await;
            }
            Happening::BrokenLink(there, back) => {
                let had_role = self.leads(all[0]);
                self.cut((one, &all[1..2]), (there, back), sleep(lasts)).await;
                if had_role != self.leads(all[0]) {
                    self.world
                        .fail(Broken::TwoCoordinators, "one broken link has moved the role");
                }
            }
            Happening::RebootInOutage => {
                let host = self.stop(all[0], End::PowerFailure).await;
                self.expect_coordinator(&all[1..]).await;
                self.restart((&all[1..2], &all[1..2]), End::Orderly, lasts, reboots)
                    .await;
                sleep(lasts).await;
                self.boot(all[0], host);
            }
            Happening::FullDisk => {
                self.machine(all[0]).set_disk_state(DiskState::Full);
                self.restart((one, one), End::Orderly, lasts / 4, |_| {}).await;
                sleep(lasts).await;
                self.machine(all[0]).set_disk_state(DiskState::Fine);
            }
        }
        !matches!(
            what,
            Happening::PowerFailure
                | Happening::RebootInOutage
                | Happening::Exchange(_)
                | Happening::Shift(_)
        )
    }
}
