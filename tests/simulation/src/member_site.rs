//! The machines of a simulated cluster of `hearth serve`, and what can be done to them.
//!
//! The world's routers stand for addresses, at which machines with a name and a disk boot.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use cache_node::simulated::{Saved, Snapshot};
use futures_util::future::join_all;
use host::simulation::{Dice, DiskImage, Link, Machine, elapsed, fingerprint};
use tokio::time::sleep;

use super::cache_server::CacheServer;
use super::member_host::{Dns, MemberStart};
use super::member_plan::Join;
use super::plan::{Cluster, Coordinator, End, FaultProfile, Plan};
use super::story::{Verdict, eventually};
use super::world::{Broken, World};
use control::role::Force;
use coordination::records::OnPartition;
use decisions::role::Report;

/// Enough for eleven machines, or for five and two more in each event.
const ADDRESSES: usize = 12;
const ONE_NAME: &str = "cache.test";
/// After an event, all replicas are in sync within this time. It includes the default of `--router-dead-after`.
pub(super) const SYNC_MAX: Duration = Duration::from_secs(100);
/// A restart of a server is noticed within this time.
pub(super) const NOTICE_MAX: Duration = Duration::from_secs(3);

/// A voter that has gone is replaced within this time.
const VOTERS_MAX: Duration = Duration::from_secs(15);

/// A machine, wherever it boots.
#[derive(Clone)]
pub(super) struct Host {
    pub name: String,
    pub join: Vec<String>,
    pub disk: DiskImage,
    pub items: Option<Saved>,
}

pub(super) struct Site {
    pub world: Rc<World>,
    join: Join,
    /// Whether the members reach their own servers by sockets.
    dials: bool,
    dns: Dns,
    /// The machines that are switched on, by the number of their address.
    pub running: RefCell<BTreeMap<usize, (Host, CacheServer)>>,
    /// The addresses and names that were ever used.
    used: RefCell<(usize, usize)>,
    pub retired: RefCell<Option<Host>>,
    /// The periods in which reads may be stale.
    pub excused: RefCell<Vec<Range<Duration>>>,
}

impl Site {
    pub(super) fn new(join: Join, stages: bool, dice: &mut Dice) -> Rc<Self> {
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
            clocks_differ_ms: dice.pick(&[0, 200]),
            stages,
            ..Plan::draw(0).cluster
        };
        Rc::new(Self {
            world: World::new(cluster, dice),
            join,
            dials: Dice(dice.0 ^ 0xD1A1).below(4) == 0,
            dns: Dns::default(),
            running: RefCell::default(),
            used: RefCell::default(),
            retired: RefCell::default(),
            excused: RefCell::default(),
        })
    }

    /// What the run has found, with the first stale read that is not excused.
    pub(super) fn verdict(&self) -> Verdict {
        let history = self.world.history.borrow();
        let mut broken = self.world.broken.take();
        let is_excused = |at| self.excused.borrow().iter().any(|period| period.contains(&at));
        if let Some(stale) = history
            .old_reads
            .iter()
            .find(|stale| !is_excused(stale.began.time))
        {
            broken.insert(Broken::OldValue, stale.to_string());
        }
        Verdict {
            broken,
            hits: history.hits,
            lasted: elapsed(),
            fingerprint: fingerprint(),
            stages: self.world.stages.counts.get(),
            ..Verdict::default()
        }
    }

    pub(super) fn machine(&self, address: usize) -> Machine {
        self.world.routers[address].machine
    }

    pub(super) fn addresses(&self) -> Vec<usize> {
        self.running.borrow().keys().copied().collect()
    }

    pub(super) fn new_address(&self) -> usize {
        let used = &mut self.used.borrow_mut().0;
        *used += 1;
        *used - 1
    }

    pub(super) fn new_name(&self) -> String {
        let used = &mut self.used.borrow_mut().1;
        *used += 1;
        format!("web{used}")
    }

    /// A machine with an empty disk, whose `--join` has these machines.
    pub(super) fn new_host(&self, name: String, others: &[(usize, String)]) -> Host {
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

    pub(super) fn present(&self) -> Vec<(usize, String)> {
        Vec::from_iter(
            self.running
                .borrow()
                .iter()
                .map(|(address, (host, _))| (*address, host.name.clone())),
        )
    }

    /// Sets the addresses of a machine's name, and of the name for all.
    pub(super) fn set_name(&self, name: &str, address: Option<usize>) {
        let mut dns = self.dns.lock();
        dns.remove(ONE_NAME);
        dns.insert(
            name.to_owned(),
            Vec::from_iter(address.map(|address| self.machine(address).address())),
        );
        let all = dns.values().flatten().copied().collect();
        dns.insert(ONE_NAME.to_owned(), all);
    }

    pub(super) fn boot(&self, address: usize, host: Host) {
        self.boot_with(address, host, CacheServer::new(&self.world.stages), None);
    }

    fn boot_with(&self, address: usize, host: Host, server: CacheServer, snapshot: Option<Snapshot>) {
        self.set_name(&host.name, Some(address));
        self.machine(address).set_disk_image(host.disk.clone());
        let start = MemberStart {
            name: host.name.clone(),
            join: host.join.clone(),
            dns: Dns::clone(&self.dns),
            server: server.clone(),
            items: host.items.clone(),
            snapshot,
            dials: self.dials,
        };
        self.world.routers[address].frozen_until.set(elapsed());
        self.world.start_router(address, Some(start));
        self.running.borrow_mut().insert(address, (host, server));
    }

    /// Takes a snapshot of a machine with its memory, and returns what reverts it. No write may be under way.
    ///
    /// Until the revert, a double stands in for the member. Its server goes on unchanged, and its router starts from the disk.
    pub(super) fn take_snapshot(&self, address: usize) -> impl FnOnce() {
        let machine = self.machine(address);
        let (mut host, server) = self.running.borrow()[&address].clone();
        let process = self.world.routers[address].process.borrow().clone();
        let snapshot = machine.take_snapshot();
        host.disk = machine.disk_image();
        self.boot_with(address, host.clone(), server.double(), server.snapshot());
        move || {
            snapshot.revert();
            self.world.routers[address].process.replace(process);
            self.running.borrow_mut().insert(address, (host, server));
        }
    }

    /// Only an orderly stop leaves the items.
    pub(super) async fn stop(&self, address: usize, end: End) -> Host {
        let (mut host, server) = self.running.borrow_mut().remove(&address).expect("it runs");
        let machine = self.machine(address);
        if let Some(running) = self.world.running(address)
            && end == End::Orderly
        {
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
        let items = server.save();
        host.items = if end == End::Orderly { items } else { None };
        host.disk = machine.disk_image();
        host
    }

    /// Stops machines at once, and boots them at the addresses `to`, a moment apart.
    pub(super) async fn restart(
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
    pub(super) async fn found(&self, members: usize) -> bool {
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
                .find(|member| world.running(*member).is_none())
                .map(|member| format!("web{} does not start", member + 1))
        };
        eventually(world, Broken::NoStart, SYNC_MAX, have_started).await;
        let init = |at| {
            world.ask(at, async |running| {
                running.member.clone().expect("a member").found(Force::No).await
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

    /// Waits until each machine has its place, all follow one coordinator, and all replicas are in sync.
    pub(super) async fn await_sync(&self) -> bool {
        sleep(NOTICE_MAX).await;
        let world = &self.world;
        let present = self.present();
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
            let problems = running.member.as_ref()?.own().problems;
            let servers = running.servers();
            let why = (problems.first().map(|problem| problem.what.clone()))
                .or_else(|| (servers != wanted).then(|| format!("it uses {servers:?}, not {wanted:?}")))
                .or_else(|| running.shared.proxy.cluster.as_ref()?.trouble.lock().clone())
                .or_else(|| running.unrest())?;
            Some(format!("{name}: {why}"))
        };
        let rivals = async || super::story::two_coordinators(world);
        eventually(world, Broken::NoRest, SYNC_MAX, async || {
            present
                .iter()
                .find_map(|member| self.machine(member.0).inspect(|| unrest(member)))
        })
        .await
            && eventually(world, Broken::NoRest, VOTERS_MAX, async || self.unfit_voters()).await
            && eventually(world, Broken::TwoCoordinators, NOTICE_MAX, rivals).await
    }

    /// What the member at `address` reports of the coordinator's role.
    pub(super) fn report(&self, address: usize) -> Option<Report> {
        let role = self.world.running(address)?.shared.role.clone()?;
        Some(self.machine(address).inspect(|| role.report()))
    }

    /// The report of the running member with the highest claim among those that have the role.
    pub(super) fn coordinator(&self) -> Option<Report> {
        let reports = self
            .addresses()
            .into_iter()
            .filter_map(|address| self.report(address));
        reports
            .filter(Report::is_coordinator)
            .max_by_key(|report| report.claim.clone())
    }

    /// Says so unless as many running members vote as the manual says, and each of them knows that.
    fn unfit_voters(&self) -> Option<String> {
        let wanted = [0, 0, 0, 3, 3].get(self.addresses().len()).copied().unwrap_or(5);
        let Some(coordinator) = self.coordinator() else {
            return Some("no member is the coordinator".to_owned());
        };
        let voters = coordinator.voting.map_or_default(|own| own.voters);
        let reports = self
            .addresses()
            .into_iter()
            .filter_map(|address| self.report(address));
        let voting = reports.filter(|report| {
            let name = report.presence.as_ref().map_or("", |own| own.voter_name());
            voters.contains(name) && report.voting.as_ref().is_some_and(|own| own.voters == voters)
        });
        let voting = voting.count();
        ((voting, voters.len()) != (wanted, wanted))
            .then(|| format!("{voting} of {voters:?} vote, not {wanted}"))
    }

    pub(super) fn leads(&self, address: usize) -> bool {
        self.report(address).is_some_and(|report| report.is_coordinator())
    }

    pub(super) async fn cut(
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
}
