//! Publishes the server list to clients (`config get cluster`), and checks that routers which share servers
//! have the same list.

pub(crate) mod advertised;
pub mod other_routers;
mod strangers;
mod version;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use coordination::records::View;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use servers::clock;
use servers::tls::Tls;
use tokio::time::timeout;
use tracing::warn;

use crate::route::engine::task::join_all;
use crate::route::tree::Config;
use other_routers::{Differences, Line, fingerprint};
pub use strangers::COMPARISON_TICK;
pub use strangers::Company;
use strangers::{EXCHANGE_TIMEOUT, Strangers};
pub(crate) use version::VersionBy;

/// A server list as the router returns it for `config get cluster`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedList {
    pub version: u64,
    pub servers: String,
}

#[derive(Debug)]
pub struct ServerLists {
    /// The server list and version that `config get cluster` returns to clients.
    published: Mutex<PublishedList>,
    /// The same for the list of routers.
    advertised: Mutex<PublishedList>,
    /// How many other routers have lately used the same servers.
    others: AtomicUsize,
    /// This router's name, as other routers see it.
    router: String,
    /// Other routers that use the same servers but have a different server list.
    differences: Mutex<Differences>,
    strangers: Mutex<Strangers>,
    /// The differences between routers' server lists that were already logged.
    reported: Mutex<BTreeSet<String>>,
    /// How long the server lists of routers may differ while a change is rolled out.
    pub rollout: Duration,
}

impl ServerLists {
    pub fn new(published: Option<PublishedList>, rollout: Duration, router_id: &str) -> Self {
        // With a state directory, a router does not take its earlier process for another router.
        let drawn = format!("{:04x}", host::random::u64() >> 48);
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        Self {
            published: Mutex::new(published.unwrap_or_default()),
            advertised: Mutex::default(),
            others: AtomicUsize::new(0),
            router: format!(
                "{}/{}",
                host.replace([' ', '\n'], "-"),
                router_id.get(..4).unwrap_or(&drawn)
            ),
            differences: Mutex::default(),
            strangers: Mutex::new(Strangers::new(clock::unix().as_secs())),
            reported: Mutex::default(),
            rollout,
        }
    }

    /// Publishes the servers of `config` to clients.
    pub fn publish(&self, config: &Config) {
        let servers = version::listed(config);
        let mut told = self.published.lock();
        if told.version == 0 || told.servers != servers {
            let next = version::next(told.version, clock::unix().as_secs());
            *told = PublishedList {
                version: next,
                servers,
            };
        }
    }

    /// The server list that `config get cluster` currently returns, for saving in the state file.
    pub fn last_published(&self) -> PublishedList {
        self.published.lock().clone()
    }

    /// Returns the reply to `config get cluster`: the version of the server list in use, and the servers of
    /// `config`.
    pub(crate) fn published(&self, config: &Config, by: &VersionBy<'_>) -> (u64, String) {
        let number = match by {
            VersionBy::Cluster(rings) => version::of_rings(rings),
            VersionBy::Unknown => version::LOWEST,
            VersionBy::ThisRouter => self.published.lock().version,
        };
        (number, version::listed(config))
    }

    /// Like [`Self::published`], for the `addresses` of routers. The version is the time at which this router last
    /// listed other addresses. It also exceeds that of the servers, which a client may still have.
    pub(crate) fn advertised(&self, addresses: Vec<String>, by: &VersionBy<'_>) -> (u64, String) {
        let servers = version::written(addresses.into_iter());
        let mut told = self.advertised.lock();
        if told.servers != servers {
            let before = told.version.max(self.published.lock().version);
            let version = version::next(before, clock::unix().as_secs());
            *told = PublishedList { version, servers };
        }
        let number = match by {
            VersionBy::Cluster(rings) => told.version + version::of_rings(rings),
            VersionBy::Unknown => version::LOWEST,
            VersionBy::ThisRouter => told.version,
        };
        (number, told.servers.clone())
    }

    /// How many other routers have lately used the same servers.
    pub fn other_routers(&self) -> usize {
        self.others.load(Ordering::Relaxed)
    }

    /// Compares the server lists of `config` with those of other routers that use the same servers. With a
    /// coordinator, `cluster` has this router's name there and the records.
    pub async fn compare(&self, config: &Config, tls: &Tls, cluster: Option<(&str, &View)>) {
        let version = self.published.lock().version;
        let process = cluster.map_or(0, |(id, _)| fingerprint(id));
        let own = Line::of(config, (&self.router, process), version, clock::unix().as_secs());
        let places = other_routers::places(config);
        let asked = places.iter().map(|server| {
            Box::pin(timeout(
                EXCHANGE_TIMEOUT,
                other_routers::exchange(server, &own, tls),
            ))
        });
        let others: Vec<Line> = join_all(asked.collect())
            .await
            .into_iter()
            .flatten()
            .flatten()
            .flatten()
            .collect();
        let members = cluster.map(|(_, view)| Vec::from_iter(view.routers.keys().map(|id| fingerprint(id))));
        // A router that has not reached its coordinator knows no members.
        if members.as_ref().is_none_or(|members| members.contains(&process)) {
            let beside = Vec::from_iter(others.iter().filter(|other| !other.is_forwarded).cloned());
            (self.strangers.lock()).record(&beside, members.as_deref(), clock::now());
        }
        // A coordinator keeps the lists equal.
        if cluster.is_some() {
            return;
        }
        let routers: BTreeSet<&str> = others.iter().map(|other| other.router.as_str()).collect();
        self.others.store(routers.len(), Ordering::Relaxed);
        // Routers with the same server list must give clients the same version number for it.
        let same = others.iter().filter(|other| other.list == own.list);
        if let Some(version) = same.map(|other| other.version).max() {
            let mut told = self.published.lock();
            if version > told.version {
                told.version = version;
            }
        }
        self.differences.lock().record(&own, &others, clock::now());
        let told = BTreeSet::from_iter(self.differing(config));
        let reported = std::mem::replace(&mut *self.reported.lock(), told.clone());
        for why in told.difference(&reported) {
            warn!(why, "routers use different servers");
        }
    }

    /// Why Fresh does not hold and what to do, if routers without a common coordinator use these servers.
    pub fn strangers(&self) -> Option<(String, &'static str)> {
        self.strangers.lock().reason(clock::now())
    }

    /// Remembers the processes that share this router's coordinator.
    pub fn note_members(&self, view: &View) {
        let processes = view.routers.keys().map(|id| fingerprint(id));
        self.strangers.lock().note_members(processes);
    }

    /// Whether a router uses these servers that would not follow this one's resize, as of the last comparison.
    pub fn company(&self) -> Company {
        self.strangers.lock().company(clock::now())
    }

    /// A router that uses these servers under another coordinator.
    pub fn rival(&self) -> Option<String> {
        self.strangers.lock().rival(clock::now())
    }

    /// Warnings about routers that have used a different server list for longer than a rollout takes.
    pub fn differing(&self, config: &Config) -> Vec<String> {
        self.differences
            .lock()
            .describe(config, self.rollout, clock::now())
    }

    /// The number of routers whose list has differed for longer than a rollout takes.
    pub fn differing_routers(&self) -> usize {
        self.differences.lock().routers(self.rollout, clock::now())
    }
}
