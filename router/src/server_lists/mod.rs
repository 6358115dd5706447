//! Publishes the server list to clients (`config get cluster`), and checks that routers which share servers
//! have the same list.

pub(crate) mod config_history;
pub(crate) mod other_routers;
mod version;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use config_history::{ConfigHistory, PublishedList};
use parking_lot::Mutex;
use servers::clock;
use servers::run_all::run_all;
use servers::tls::Tls;
use tracing::warn;

use crate::route::tree::Config;
use other_routers::{Differences, Line};
pub(crate) use version::VersionBy;

#[derive(Debug)]
pub(crate) struct ServerLists {
    /// The server list and version that `config get cluster` returns to clients.
    published: Mutex<PublishedList>,
    /// Saves the published list across restarts.
    history: Option<Arc<ConfigHistory>>,
    /// This router's name, as other routers see it.
    router: String,
    /// Other routers that use the same servers but have a different server list.
    differences: Mutex<Differences>,
    /// The differences that were already logged.
    reported: Mutex<BTreeSet<String>>,
    /// How long the server lists of routers may differ while a change is rolled out.
    pub rollout: Duration,
}

impl ServerLists {
    pub(crate) fn new(history: Option<Arc<ConfigHistory>>, rollout: Duration) -> Self {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let published = history.as_ref().and_then(|history| history.published());
        Self {
            published: Mutex::new(published.unwrap_or_default()),
            history,
            router: format!("{}/{:04x}", host.replace([' ', '\n'], "-"), rand::random::<u16>()),
            differences: Mutex::default(),
            reported: Mutex::default(),
            rollout,
        }
    }

    /// Publishes the servers of `config` to clients.
    pub(crate) fn publish(&self, config: &Config) {
        let servers = version::listed(config);
        let mut told = self.published.lock();
        if told.version == 0 || told.servers != servers {
            let next = version::next(told.version, clock::unix().as_secs());
            *told = PublishedList {
                version: next,
                servers,
            };
            if let Some(history) = &self.history {
                history.publish(&told);
            }
        }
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

    /// Compares the server lists of `config` with those of other routers that use the same servers. This call
    /// blocks.
    pub(crate) fn compare(&self, config: &Config, tls: &Tls) -> io::Result<()> {
        let version = self.published.lock().version;
        let own = Line::of(config, &self.router, version, clock::unix().as_secs());
        let asked = other_routers::places(config).into_iter().map(|server| {
            let (own, tls) = (own.clone(), tls.clone());
            async move {
                other_routers::exchange(&server, &own, &tls)
                    .await
                    .unwrap_or_default()
            }
        });
        let others: Vec<Line> = run_all(asked)?.into_iter().flatten().collect();
        // Routers with the same list give it the same version.
        let same = others.iter().filter(|other| other.list == own.list);
        if let Some(version) = same.map(|other| other.version).max() {
            let mut told = self.published.lock();
            if version > told.version {
                told.version = version;
                if let Some(history) = &self.history {
                    history.publish(&told);
                }
            }
        }
        self.differences.lock().record(&own, &others, clock::now());
        let told = BTreeSet::from_iter(self.differing(config));
        let reported = std::mem::replace(&mut *self.reported.lock(), told.clone());
        for why in told.difference(&reported) {
            warn!(why, "routers use different servers");
        }
        Ok(())
    }

    /// Warnings about routers that have used a different server list for longer than a rollout takes.
    pub(crate) fn differing(&self, config: &Config) -> Vec<String> {
        self.differences
            .lock()
            .describe(config, self.rollout, clock::now())
    }

    /// The number of routers whose list has differed for longer than a rollout takes.
    pub(crate) fn differing_routers(&self) -> usize {
        self.differences.lock().routers(self.rollout, clock::now())
    }
}
