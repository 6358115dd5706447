//! What a router knows of its cluster when it decides about machines.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use coordination::records::{DesiredState, PoolRecord, Standing, View};
use decisions::{Observed, Settings};
use discovery::table::{Table, literal};
use placement::transition::{Phase, Server, addresses};
use servers::server::{Address, unpinned};

use crate::entries::Entries;
use crate::layout::{Layout, Records};

/// What DNS answers for a host name.
pub(crate) trait Dns {
    fn ips(&self, host: &str) -> Vec<IpAddr>;
}

impl Dns for Table {
    fn ips(&self, host: &str) -> Vec<IpAddr> {
        self.addresses(host, 0).iter().map(SocketAddr::ip).collect()
    }
}

pub(crate) struct Facts<'f> {
    pub settings: &'f Settings,
    pub view: &'f View,
    pub seen: &'f Observed,
    pub layout: &'f Layout,
    pub entries: &'f Entries,
    pub dns: Arc<dyn Dns>,
    /// Whether names stay at their machines. Otherwise the router follows DNS at once.
    pub keeps_names: bool,
    /// Whether the coordinator has answered the last request.
    pub is_reachable: bool,
    /// Whether the router's session at the coordinator is valid.
    pub has_session: bool,
}

pub(crate) fn host_of(address: &str) -> String {
    Address::written(address).host().to_owned()
}

/// Whether two addresses have the same port, so that they are one server on the same machine.
pub(super) fn share_port(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|address| Some(address.rsplit_once(':')?.1));
    one == other
}

pub(super) fn has_name(address: &str) -> bool {
    !address.starts_with("unix:") && literal(&host_of(address)).is_none() && unpinned(address).is_none()
}

/// The machine that takes the place of the one at `address` in a change of servers.
pub(super) fn successor(records: &Records, address: &str) -> Option<IpAddr> {
    let servers = records.values().flat_map(|record| &record.new);
    let mut pinned = servers.filter_map(|server| unpinned(&server.address));
    pinned.find(|(plain, _)| plain == address).map(|(_, ip)| ip)
}

/// The addresses of the servers in `records`, also of those that leave.
pub(super) fn members(records: &Records) -> BTreeSet<String> {
    let lists = records.values().flat_map(|record| [&record.old, &record.new]);
    lists.flat_map(|servers| addresses(servers)).collect()
}

impl Facts<'_> {
    pub(super) fn leads(&self) -> bool {
        self.view.leader() == Some(&self.settings.id)
    }

    pub(super) fn open_request(&self, pool: &str) -> Option<&DesiredState> {
        decisions::requests::open_request(self.view, self.seen, pool)
    }

    pub(super) fn answer_for(&self, address: &str) -> Vec<IpAddr> {
        self.dns.ips(&host_of(address))
    }

    /// The IP addresses in the entry of `address`.
    pub(super) fn recorded(&self, address: &str) -> Option<&Vec<IpAddr>> {
        Some(&self.entries.machine(address)?.ips)
    }

    /// The servers of the pools without a record.
    fn unrecorded_servers(&self) -> impl Iterator<Item = &Server> {
        self.layout.shape.0.values().flat_map(|pool| &pool.servers)
    }

    /// Whether a change of servers can replace the machine at `address`. It cannot in a pool that finds its servers by
    /// discovery, or that has no record.
    pub(super) fn is_replaceable(&self, address: &str, records: &Records) -> bool {
        let is_it = |server: &Server| server.address == address;
        let is_listed = |pool: &String| {
            self.layout
                .pools
                .get(pool)
                .is_some_and(|pool| !pool.is_discovered)
        };
        let mut listed = records.iter().filter(|(pool, _)| is_listed(pool));
        listed.any(|(_, record)| record.new.iter().chain(&record.old).any(is_it))
            && !self.unrecorded_servers().any(is_it)
    }

    /// The addresses in use that have a host name and stay at their machines.
    pub(super) fn kept_addresses(&self, records: &Records) -> BTreeSet<String> {
        let mut kept = members(records);
        kept.extend(self.unrecorded_servers().map(|server| server.address.clone()));
        kept.retain(|address| self.keeps_names && has_name(address));
        kept
    }

    /// The addresses that pools have or are going to have, as far as the coordinator and this router's requests say.
    pub(crate) fn listed_addresses(&self) -> BTreeSet<String> {
        let rings = self.view.rings.values().map(|ring| &ring.record);
        let wants = self.view.wants.values().map(|desired| &desired.record);
        let others = self
            .view
            .routers()
            .filter_map(|router| Some(&router.routes.as_ref()?.shape));
        let shapes = others
            .chain([&self.layout.shape])
            .flat_map(|shape| shape.0.values());
        let lists = rings
            .flat_map(|record| [&record.old, &record.new])
            .chain(
                wants
                    .chain(self.seen.wants.values())
                    .map(|desired| &desired.servers),
            )
            .chain(shapes.map(|pool| &pool.servers));
        let mut listed: BTreeSet<String> = lists.flat_map(|servers| addresses(servers)).collect();
        listed.extend(Vec::from_iter(
            listed.iter().filter_map(|address| Some(unpinned(address)?.0)),
        ));
        listed
    }

    /// The machines that other routers may still send requests to, for each name.
    pub(super) fn machines_of_others(&self) -> BTreeMap<&str, BTreeSet<IpAddr>> {
        let mut machines = BTreeMap::<_, BTreeSet<_>>::new();
        for (id, router) in &self.view.routers {
            let serves = self.view.is_alive(&router.record) || self.seen.out_of_touch.contains(id);
            if serves
                && Standing::of(&router.record) != Standing::Joining
                && !id.starts_with(&self.settings.router)
            {
                for (address, ip) in router.record.machines() {
                    machines.entry(address).or_default().insert(ip);
                }
            }
        }
        machines
    }

    /// Whether a router serves of which the coordinator knows nothing.
    pub(super) fn has_unlisted_router(&self) -> bool {
        let mut routers = self.seen.out_of_touch.iter();
        routers.any(|id| !self.view.routers.contains_key(id))
    }

    /// The pools that this router may change by itself now.
    pub(super) fn idle_pools(&self) -> impl Iterator<Item = (&String, &PoolRecord)> {
        let records = self.seen.followed.iter();
        records.filter(|(_, record)| self.has_session && record.phase == Phase::Steady)
    }
}
