//! Servers that a configuration writes in another way than the one before it: `localhost` for `127.0.0.1`, a name for an
//! address. They are the same servers, and have what they had.

use std::borrow::Cow;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use servers::server::Address;

use crate::route::tree::Config;

/// How the newer of two configurations writes the addresses that only the older one has.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Renames(HashMap<Address, Address>);

/// Where the servers of a configuration are.
fn places(config: &Config) -> HashMap<&Address, &[SocketAddr]> {
    let servers = config.servers();
    servers
        .map(|(_, server)| (&server.address, server.at.as_slice()))
        .collect()
}

impl Renames {
    pub(crate) fn between(old: &Config, new: &Config) -> Self {
        let (before, after) = (places(old), places(new));
        let mut renamed = HashMap::new();
        for (from, place) in before.iter().filter(|(from, _)| !after.contains_key(*from)) {
            let is_there = |(to, other): &(&&Address, &&[SocketAddr])| {
                !place.is_empty() && *other == place && !before.contains_key(**to)
            };
            // The first of several names, for two routers to choose the same.
            let to = after.iter().filter(is_there).map(|(to, _)| *to);
            if let Some(to) = to.min_by_key(|to| to.to_string()) {
                renamed.insert((*from).clone(), to.clone());
            }
        }
        Self(renamed)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Address, &Address)> {
        self.0.iter()
    }

    /// How the newer configuration writes `address`.
    pub(crate) fn now(&self, address: &Address) -> Address {
        self.0.get(address).unwrap_or(address).clone()
    }

    /// The older configuration as if it had been written like the newer one.
    pub(crate) fn applied<'c>(&self, old: &'c Config) -> Cow<'c, Config> {
        if self.is_empty() {
            return Cow::Borrowed(old);
        }
        let mut renamed = old.clone();
        for view in &mut renamed.pools {
            for server in &mut view.pool.servers {
                if let Some(to) = self.0.get(&server.address) {
                    Arc::make_mut(server).address = to.clone();
                }
            }
            for ring in &mut view.rings {
                *ring = Arc::new(ring.readdressed(|address| self.now(address)));
            }
        }
        Cow::Owned(renamed)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use discovery::table::{Answer, Query, Table};

    use super::Renames;
    use crate::route::config::defaults::Defaults;
    use crate::route::config::live_state::LiveState;
    use crate::route::tree::Config;

    /// One pool of `servers`; the names in it stand for these addresses.
    fn config(servers: &str, names: &[(&str, [u8; 4])]) -> Config {
        let mut table = Table::default();
        for (name, address) in names {
            let found = Answer::addresses([(*address).into()]);
            table.learn(Query::Host((*name).to_owned()), found);
        }
        let live = LiveState {
            names: Arc::new(table),
            ..LiveState::default()
        };
        let servers: Vec<&str> = servers.split(' ').collect();
        let source = serde_json::json!({
            "pools": {"main": {"servers": servers, "hash": "Ch3"}},
            "route": "PoolRoute|main",
        });
        Config::check(source, &Defaults::default(), &live, 1).unwrap()
    }

    #[test]
    fn a_server_is_the_same_under_another_name() {
        let local = ("localhost", [127, 0, 0, 1]);
        let other = ("cache-1", [10, 0, 0, 1]);
        for (old, new, renamed, has_the_same_servers) in [
            ("127.0.0.1:1 127.0.0.1:2", "localhost:1 localhost:2", 2, true),
            ("localhost:1 localhost:2", "127.0.0.1:1 127.0.0.1:2", 2, true),
            ("127.0.0.1:1 127.0.0.1:2", "localhost:1 127.0.0.1:2", 1, true),
            ("127.0.0.1:1", "cache-1:1", 0, false),
            ("127.0.0.1:1", "localhost:3", 0, false),
            ("127.0.0.1:1", "127.0.0.1:1 localhost:1", 0, false),
            ("127.0.0.1:1", "unknown:1", 0, false),
            ("unknown:1", "nobody:1", 0, false),
        ] {
            let (old_config, new_config) = (config(old, &[local, other]), config(new, &[local, other]));
            let renames = Renames::between(&old_config, &new_config);
            assert_eq!(renames.iter().count(), renamed, "{old} -> {new}");
            let before = renames.applied(&old_config);
            let nobody_joins = before.joining(&new_config).is_empty();
            assert_eq!(nobody_joins, has_the_same_servers, "{old} -> {new}");
            assert!(before.alarming_loss(&new_config).is_none(), "{old} -> {new}");
        }
    }
}
