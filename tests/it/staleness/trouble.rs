//! The faults that the history checker injects and later repairs.

use rand::{RngExt, rngs::SmallRng};
use rustix::process::Signal;
use tests::{
    client::Client,
    cluster::Layout,
    etcd::Etcd,
    fault::{Fault, Side},
    fleet::{Agreement, Fleet, Plan},
    scrape,
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Trouble {
    Server(usize, Outage),
    /// Exhaust a server's connection limit.
    FillServer(usize),
    Router(usize, Outage),
    /// A new process takes over a router's sockets and state directory.
    TakeOver(usize),
    /// Drain a server at a router.
    Drain(usize, usize),
    /// Spoil the link between a router and a server.
    Link(usize, usize, Fault),
    /// Spoil a router's links to all servers.
    NoServers(usize, Fault),
    /// The open connections to a server deliver late, and new ones work.
    Stick(usize),
    /// One connection to a server breaks after this many bytes.
    Cut(usize, Side, usize),
    /// Spoil the link between a router and the coordinator.
    NoStore(usize, Fault),
    KillStore,
    FreezeStore,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Outage {
    Kill,
    /// SIGTERM, after which a node with `--persist` has its items again.
    Stop,
    Freeze,
}

/// A part of the fleet that can have only one trouble at a time.
#[derive(Clone, Copy, PartialEq)]
enum Part {
    Server(usize),
    Router(usize),
    LinksOf(usize),
    StoreLinkOf(usize),
    Store,
}

fn pick<T: Copy>(rng: &mut SmallRng, all: &[T]) -> T {
    all[rng.random_range(0..all.len())]
}

impl Trouble {
    pub(super) fn random(rng: &mut SmallRng, plan: &Plan) -> Self {
        let router = rng.random_range(0..plan.routers);
        let server = rng.random_range(0..plan.servers);
        let outage = pick(rng, &[Outage::Kill, Outage::Stop, Outage::Freeze]);
        let side = pick(rng, &[Side::Client, Side::Server]);
        let one_way = pick(rng, &[Fault::StallRequests, Fault::StallReplies]);
        let fault = pick(rng, &[Fault::Cut, Fault::Stall, one_way, Fault::Lag]);
        let mut all = vec![
            Self::Server(server, outage),
            Self::Server(server, outage),
            Self::FillServer(server),
            Self::Router(router, outage),
            Self::Router(router, outage),
            Self::Drain(router, server),
            Self::Link(router, server, fault),
            Self::Link(router, server, fault),
            Self::Stick(server),
            Self::Cut(server, side, rng.random_range(1..3000)),
        ];
        // The first router's store of records would be handed over too.
        if plan.agreement != Agreement::First {
            all.push(Self::TakeOver(router));
        }
        if plan.agreement != Agreement::None {
            all.extend([Self::NoServers(router, fault), Self::NoStore(router, fault)]);
        }
        if plan.agreement == Agreement::Etcd {
            all.extend([Self::KillStore, Self::FreezeStore]);
        }
        pick(rng, &all)
    }

    /// Returns the connections that must stay open while the trouble lasts.
    pub(super) fn begin(self, fleet: &mut Fleet, picked: &[usize]) -> Vec<Client> {
        match self {
            Self::Server(server, Outage::Kill) => fleet.kill_server(server),
            Self::Server(server, Outage::Stop) => fleet.stop_server(server),
            Self::Server(server, Outage::Freeze) => fleet.freeze_server(server, true),
            Self::FillServer(server) => return fleet.fill_server(server),
            Self::Router(router, Outage::Kill) => fleet.kill_router(router),
            Self::Router(router, Outage::Stop) => fleet.stop_router(router),
            Self::Router(router, Outage::Freeze) => signal(fleet, router, Signal::STOP),
            Self::TakeOver(router) => fleet.take_over(router, picked),
            Self::Drain(router, server) => order(fleet, router, "/servers/drain", server),
            Self::Link(router, server, fault) => fleet.fault(router, server, fault),
            Self::NoServers(router, fault) => {
                (0..fleet.plan.servers).for_each(|server| fleet.fault(router, server, fault));
            }
            Self::Stick(server) => fleet.link(server).forget_open(),
            Self::Cut(server, side, bytes) => fleet.link(server).cut_after(side, bytes),
            Self::NoStore(router, fault) => fleet.cut_off(router, fault),
            Self::KillStore => fleet.etcd.iter_mut().for_each(Etcd::kill),
            Self::FreezeStore => fleet.etcd.iter().for_each(|etcd| etcd.signal(Signal::STOP)),
        }
        Vec::new()
    }

    /// Repairs the fault. A restarted router gets the servers `picked` on its command line.
    pub(super) fn end(self, fleet: &mut Fleet, picked: &[usize]) {
        match self {
            Self::Server(server, Outage::Freeze) => fleet.freeze_server(server, false),
            Self::Server(server, _) => fleet.restart_server(server),
            Self::Router(router, Outage::Freeze) => signal(fleet, router, Signal::CONT),
            Self::Router(router, _) => fleet.start_router(router, picked),
            Self::FillServer(_) | Self::TakeOver(_) => {}
            Self::Drain(router, server) => order(fleet, router, "/servers/undrain", server),
            Self::Link(_, server, _) | Self::Stick(server) => fleet.mend(server),
            Self::NoServers(..) => (0..fleet.plan.servers).for_each(|server| fleet.mend(server)),
            Self::Cut(server, side, _) => fleet.link(server).cut_after(side, usize::MAX),
            Self::NoStore(router, _) => fleet.cut_off(router, Fault::None),
            Self::KillStore => fleet.etcd.iter_mut().for_each(Etcd::restart),
            Self::FreezeStore => fleet.etcd.iter().for_each(|etcd| etcd.signal(Signal::CONT)),
        }
    }

    /// Whether two faults may overlap. A replicated pool never has two spoiled links at once, because routers
    /// that reach no common server are a documented exception.
    pub(super) fn goes_with(self, other: Self, layout: Layout) -> bool {
        match (self.part(), other.part()) {
            (Part::LinksOf(_), Part::LinksOf(_)) if layout == Layout::Replicated => false,
            (one, other) => one != other,
        }
    }

    const fn part(self) -> Part {
        match self {
            Self::Server(server, _) | Self::FillServer(server) => Part::Server(server),
            Self::Router(router, _) | Self::TakeOver(router) | Self::Drain(router, _) => Part::Router(router),
            Self::Link(_, server, _) | Self::Stick(server) | Self::Cut(server, ..) => Part::LinksOf(server),
            Self::NoServers(..) => Part::LinksOf(usize::MAX),
            Self::NoStore(router, _) => Part::StoreLinkOf(router),
            Self::KillStore | Self::FreezeStore => Part::Store,
        }
    }
}

fn signal(fleet: &Fleet, router: usize, signal: Signal) {
    fleet.router(router).expect("it runs").signal(signal);
}

/// A router refuses the order for a server that it does not use, which does no harm.
fn order(fleet: &Fleet, router: usize, path: &str, server: usize) {
    let admin = fleet.router(router).expect("it runs").admin();
    scrape::post(admin, path, &format!(r#"{{"server": "n{server}"}}"#));
}
