//! Changes that no file and no operator asks for: discovery finds other servers, or a server is ejected.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use coordination::records::DesiredState;
use discovery::table::DiscoveredServer;
use futures_util::future::join_all;
use servers::clock;
use tokio::time::timeout;
use tracing::{info, warn};

use super::state::Driver;
use crate::layout::Layout;

impl Driver {
    pub(super) fn poll_sources(&mut self) {
        if self.sources.is_check_due(clock::now()) {
            self.adopt_discovered();
        }
        self.update_ejections();
    }

    /// Rebuilds the router's own configuration after DNS or discovery results have changed, because its pools
    /// may now have different servers.
    pub(super) fn names_changed(&mut self) {
        let used = self.shared.proxy.config.load_full();
        if self.own.config.queries.is_empty() && used.queries.is_empty() && self.zone_query().is_none() {
            return;
        }
        let config = match self.builder.check(&self.own.config.definition) {
            Ok(config) => config,
            Err(error) => return self.cannot_apply(&error.into()),
        };
        let layout = Layout::of(&config, self.deployment);
        let before = self.set_own(config, layout);
        for (name, pool) in self.own.layout.pools.clone() {
            if self.deployment.configuration_is_desired_state
                && before.pools.get(&name).is_some_and(|known| *known != pool)
            {
                let leaving = used
                    .servers()
                    .filter(|(_, server)| self.sources.is_leaving(&server.name));
                let desired = DesiredState {
                    leaving: leaving.map(|(_, server)| server.address.to_string()).collect(),
                    ..self.desired_state_of(&name, &pool, "discovery")
                };
                self.request(&name, desired);
            }
        }
        if self.layout.places_like(&self.own.layout) {
            self.layout = self.own.layout.clone();
        }
        let built = self
            .builder
            .build(&self.base(), &self.layout, &self.seen.followed);
        self.is_stale |= built.is_ok_and(|config| !config.has_the_servers_of(&used));
    }

    /// Adopts the server lists from DNS and other discovery sources once they have stopped changing.
    pub(super) fn adopt_discovered(&mut self) {
        let unlisted = self.shared.names.unlisted();
        let refusing = self.tasks.refusal_check.try_join_next();
        self.sources
            .on_check(&unlisted, refusing.and_then(Result::ok), clock::now());
        self.check_unlisted(&unlisted);
        let shared = &self.shared;
        let standing = |DiscoveredServer { name, .. }: &DiscoveredServer| {
            self.sources.standing(
                name,
                shared.proxy.registry.state(name),
                &shared.proxy.drained.lock(),
            )
        };
        shared
            .names
            .adopt_stable_lists(standing, shared.proxy.settings.replace_after);
    }

    /// Tries to connect to the servers that discovery no longer lists, unless the last attempts are still under way.
    fn check_unlisted(&mut self, unlisted: &BTreeSet<String>) {
        if unlisted.is_empty() || !self.tasks.refusal_check.is_empty() {
            return;
        }
        let config = self.shared.proxy.config.load();
        let servers = config
            .servers()
            .filter(|(_, server)| unlisted.contains(&server.name));
        let checks = servers.map(|(_, server)| {
            let server = Arc::clone(server);
            async move {
                let connected = timeout(server.connect_timeout, servers::plain::tcp(&server.at)).await;
                (!matches!(connected, Ok(Ok(_)))).then(|| server.name.clone())
            }
        });
        let checks = join_all(Vec::from_iter(checks));
        let check = async { checks.await.into_iter().flatten().collect() };
        self.tasks.refusal_check.spawn_local(host::ordered(check));
    }

    /// Whether a pool ejects servers that keep failing.
    pub(super) fn ejects(&self) -> bool {
        let config = self.shared.proxy.config.load();
        config.pools.iter().any(|view| view.pool.eject.is_some())
    }

    fn update_ejections(&mut self) {
        // Eject nothing before the router serves. It would not note that the server needs a cleaning on its return.
        if !self.serving.has_records() {
            return;
        }
        let config = self.shared.proxy.config.load_full();
        let before = self.shared.ejected.load_full();
        let mut pools = BTreeSet::new();
        for (pool, settings) in config
            .pools
            .iter()
            .filter_map(|view| Some((&view.pool, view.pool.eject?)))
        {
            pools.insert(pool.name.as_str());
            let seen = pool.servers.iter().map(|server| {
                let seen = self.shared.proxy.registry.seen(&server.name);
                // Count a server as failing if deleting its stale values fails. Reads of those keys are
                // blocked, so they would not reveal the failure.
                let is_failing = self.cannot_be_cleaned(&server.address.to_string());
                (
                    server.name.as_str(),
                    if is_failing { seen.failing(settings) } else { seen },
                )
            });
            let seen: Vec<_> = seen.collect();
            self.ejector.update(&pool.name, settings, &seen, clock::now());
        }
        self.ejector.keep(&pools);
        let out = self.ejector.ejected();
        if *before == out {
            return;
        }
        for (pool, servers) in &out {
            for server in servers
                .iter()
                .filter(|server| !before.get(pool).is_some_and(|out| out.contains(*server)))
            {
                self.shared.ejections.fetch_add(1, Relaxed);
                warn!(
                    event = "server_ejected",
                    pool,
                    server,
                    "server ejected from the ring because it stays down: the other servers get its keys until it returns"
                );
            }
        }
        for (pool, servers) in before.iter() {
            let is_back = |server: &&String| !out.get(pool).is_some_and(|out| out.contains(*server));
            for server in servers.iter().filter(is_back) {
                info!(
                    event = "ejection_ended",
                    pool, server, "server is no longer ejected from the ring"
                );
            }
        }
        self.shared.ejected.store(Arc::new(out));
        self.is_stale = true;
    }

    fn cannot_be_cleaned(&self, address: &str) -> bool {
        let mut awaited = self.seen.doubts.iter().filter(|cleaning| cleaning.is_awaited);
        let cleaning = awaited.find(|cleaning| cleaning.address == address);
        cleaning.is_some_and(|cleaning| self.has_failed(&decisions::Job::Clean(cleaning.clone())))
    }
}
