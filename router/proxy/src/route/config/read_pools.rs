//! Parses pool definitions and resolves `inherit`.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use config_file::DEFAULT_PREFIX;
use config_file::error::{ConfigError, unknown};
use serde_json::{Map, Value};
use servers::health::eject::Ejecting;

use super::check::{Checker, HANDLE};
use super::pool_settings::{Domain, PoolSettings};
use super::read;
use super::read_servers::{Listing, PoolDefaults, Servers};
use crate::route::config::zone::OwnZone;
use crate::route::pool::amounts::Timeout;
use crate::route::pool::checked::Pool;
use crate::route::pool::hash::settings::weights;
use crate::route::pool::{keep_prefix, server as server_route};

/// A pool's raw JSON settings.
type Fields = Map<String, Value>;

impl<'v> Checker<'v> {
    /// Returns the pool that `value` names or, as mcrouter allows, defines inline.
    pub(super) fn pool(&mut self, value: &Value) -> Result<Pool, ConfigError> {
        if let Some(name) = value.as_str() {
            return self.known_pool(name);
        }
        let name = value
            .get("name")
            .ok_or_else(|| ConfigError::here("a pool that is defined here needs a \"name\""))?;
        let name: String = self.read(".name", name)?;
        self.define_pool(&name, value.as_object().cloned())
    }

    /// Returns the pool called `name`, and parses it first if needed. A route in one pool's server list can
    /// refer to a pool that is not parsed yet.
    pub(super) fn known_pool(&mut self, name: &str) -> Result<Pool, ConfigError> {
        let name = match self.pools.contains_key(name) {
            true => name,
            false => self.pool_as_written(name),
        };
        if let Some(pool) = self.pools.get(name) {
            return Ok(pool.clone());
        }
        if !self.is_written(name) {
            let known: Vec<&str> = self.pools.keys().map(String::as_str).collect();
            return Err(ConfigError::here(unknown("pool", name, &known)));
        }
        let place = [".pools", &read::step(name)].concat();
        self.defined(&place, |checker| {
            checker.define_pool(name, checker.definition.pool(name))
        })
    }

    fn is_written(&self, pool: &str) -> bool {
        self.written_pools.is_some_and(|pools| pools.contains_key(pool))
    }

    /// Returns a pool's name as spelled in its definition. Whitespace around names is ignored.
    fn pool_as_written<'n>(&self, name: &'n str) -> &'n str
    where
        'v: 'n,
    {
        let Some(pools) = self.written_pools.filter(|pools| !pools.contains_key(name)) else {
            return name;
        };
        let same = pools.keys().find(|written| written.trim() == name.trim());
        same.map_or(name, String::as_str)
    }

    /// Parses and registers a pool, including its inherited settings.
    fn define_pool(&mut self, name: &str, written: Option<Fields>) -> Result<Pool, ConfigError> {
        servers::server::check_name(name).map_err(ConfigError::here)?;
        let written = self.inherited(written, &mut vec![name.to_owned()])?;
        let settings = self.settings(&Value::Object(written), &HANDLE)?;
        let pool = self.read_pool(name, settings)?;
        self.pools.insert(name.to_owned(), pool.clone());
        Ok(pool)
    }

    /// Returns a pool's settings, with missing ones filled in from the pools that it inherits from.
    fn inherited(&self, written: Option<Fields>, heirs: &mut Vec<String>) -> Result<Fields, ConfigError> {
        let Some(mut fields) = written else {
            return Err(ConfigError::here(
                "expected an object with \"servers\", or \"file:PATH\"",
            ));
        };
        let Some(parent) = fields.shift_remove("inherit") else {
            return Ok(fields);
        };
        let parent = parent.as_str().unwrap_or_default();
        if !self.is_written(parent) {
            let known = self.written_pools.into_iter().flat_map(|pools| pools.keys());
            let known: Vec<&str> = known.map(String::as_str).collect();
            return Err(self.error_in("inherit", unknown("pool", parent, &known)));
        }
        heirs.push(parent.to_owned());
        if heirs[..heirs.len() - 1].iter().any(|heir| heir == parent) {
            let why = format!(
                "pools inherit from each other in a circle: {}",
                heirs.join(" from ")
            );
            return Err(self.error_in("inherit", why));
        }
        for (key, value) in self.inherited(self.definition.pool(parent), heirs)? {
            fields.entry(key).or_insert(value);
        }
        Ok(fields)
    }

    /// Returns the settings that all servers of a pool share, falling back to the command line. A region or
    /// cluster timeout overrides `server_timeout`.
    fn pool_defaults(&mut self, name: &str, given: &PoolSettings) -> Result<PoolDefaults, ConfigError> {
        let defaults = self.defaults;
        let own = defaults.route_prefix.as_deref().unwrap_or(DEFAULT_PREFIX);
        let place = given.region.as_ref().zip(given.cluster.as_ref());
        let far = place.and_then(|(region, cluster)| defaults.distances.to(region, cluster, own));
        let or = |given: Option<Timeout>, default| given.map_or(default, |timeout| timeout.0);
        let connections = match (given.connections_per_server, given.additional_fanout) {
            (Some(count), _) => count.0,
            (None, Some(more)) => more.0 + 1,
            (None, None) => defaults.connections,
        };
        let has_other_way = given.copies.is_some_and(|replicas| replicas.0 > 1)
            || self.backed_up.contains(name)
            || self.regions.routers.contains(name);
        let long = if !has_other_way && far.is_none() && given.server_timeout.is_none() {
            defaults.long_timeout
        } else {
            None
        };
        self.long_waiting.extend(long.map(|_| name.to_owned()));
        let (tls, tls_if_written) = self.tls_of(given.tls.clone())?;
        Ok(PoolDefaults {
            tls,
            tls_if_written,
            certified: self.definition.certified_name(name),
            server_timeout: far
                .or(long)
                .unwrap_or(or(given.server_timeout, defaults.server_timeout)),
            connect_timeout: or(given.connect_timeout, defaults.connect_timeout),
            get_errors: given.get_errors.unwrap_or(defaults.get_errors),
            set_errors: given.set_errors.unwrap_or(defaults.set_errors),
            connections,
            port: given.port_override.map(NonZeroU16::get),
        })
    }

    /// Checks that the per-server lists, such as `weights`, fit the servers in `found`.
    fn check_lists(&self, given: &PoolSettings, found: &Servers) -> Result<(), ConfigError> {
        let count = found.all.len();
        let of_each = [
            ("weights", given.weights.as_ref().map(Vec::len), false),
            ("tags", given.tags.as_ref().map(Vec::len), false),
            (
                "failure_domains",
                given.failure_domains.as_ref().map(Vec::len),
                true,
            ),
            ("hostnames", given.hostnames.as_ref().map(Vec::len), true),
        ];
        for (key, given, is_whole) in of_each {
            let Some(given) = given else { continue };
            if found.vary {
                let why = "this list needs a fixed number of servers: remove it, or replace the names that stand for several servers";
                return Err(self.error_in(key, why));
            }
            if is_whole && given != count {
                return Err(self.error_in(
                    key,
                    format!("expected one value for each of the {count} servers, not {given} values"),
                ));
            }
        }
        Ok(())
    }

    fn read_pool(&mut self, name: &str, given: PoolSettings) -> Result<Pool, ConfigError> {
        if given
            .protocol
            .as_ref()
            .is_some_and(|protocol| protocol != "ascii")
        {
            let why = "only the protocol \"ascii\" is supported";
            self.leave_out(self.error_in("protocol", why))?;
        }
        let alike = self.pool_defaults(name, &given)?;
        let found = self.read_servers(&given.servers, &alike)?;
        self.check_lists(&given, &found)?;
        let weights = given.weights.map(weights).transpose();
        let domains = given.failure_domains.into_iter().flatten().map(Domain::named);
        let domains = domains.chain(std::iter::repeat(None));
        if given.keep_routing_prefix && !self.regions.routers.contains(name) {
            self.key_changes.adds_prefix = true;
            self.failovers.add_hidden_way();
        }
        let replicas = given.copies.map_or(1, |replicas| replicas.0);
        if replicas > 1 && given.auto_eject_hosts {
            let why = "a pool with replicas reads another replica while a server fails: remove \"auto_eject_hosts\"";
            return Err(self.error_in("copies", why));
        }
        if replicas > found.all.len() && !found.vary && !found.all.is_empty() {
            let why = format!(
                "the pool has only {} servers, so each key has only that many replicas",
                found.all.len()
            );
            self.add_warning("copies", why);
        }
        let announced = found.announced();
        let mut zones = Vec::new();
        let mut names = Vec::new();
        let mut blueprints = Vec::new();
        let mut servers = Vec::new();
        let mut server_domains = Vec::new();
        for (listed, domain) in found.all.into_iter().zip(domains) {
            let route = match listed {
                Listing::Server(server, zone) => {
                    zones.push(zone);
                    names.push(server.name.clone());
                    servers.push(Arc::clone(&server));
                    server_domains.push(domain.clone());
                    server_route::blueprint(server, domain)
                }
                Listing::Route(route) => {
                    names.push(names.len().to_string());
                    route
                }
            };
            blueprints.push(match given.keep_routing_prefix {
                true => keep_prefix::blueprint(route),
                false => route,
            });
        }
        if let Some(OwnZone::Named(own)) = &self.defaults.zone
            && !found.vary
            && (replicas > 1 || zones.iter().any(Option::is_some))
            && !zones.iter().flatten().any(|zone| zone == own)
        {
            let why = format!(
                "no server is in the router's zone {own:?}, so gets leave it: check --zone and @ZONE"
            );
            self.add_warning("servers", why);
        }
        Ok(Pool {
            name: name.to_owned(),
            blueprints,
            keeps_routing_prefix: given.keep_routing_prefix,
            servers,
            names,
            weights: weights.map_err(|why| self.error_in("weights", why))?,
            announced,
            tags: given.tags,
            hash: given.hash,
            error_on_empty: given.error_on_empty.unwrap_or(true),
            slots: given.additional_fanout.map_or(1, |more| more.0 + 1),
            replicas,
            zones,
            domains: server_domains,
            serve_stale: given.serve_stale.and_then(|time| time.0),
            eject: given.auto_eject_hosts.then_some(Ejecting {
                failure_limit: given.server_failure_limit.unwrap_or(2).max(1),
                rest: given.server_retry_timeout.map_or(REST, |rest| rest.0),
            }),
        })
    }
}

/// Default time for which an ejected server stays out of the ring.
const REST: Duration = Duration::from_secs(30);
