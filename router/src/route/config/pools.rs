//! Pools: what is written of them and what they inherit, who their servers are.

use std::num::NonZeroU16;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster::{Topology, Weight};
use serde_json::{Map, Value};

use super::amounts::{Count, TimeOrOff, Timeout};
use super::announced::SrvWeights;
use super::check::{Checker, HANDLE};
use super::read;
use super::servers::{Listing, PoolDefaults};
use crate::args::CONNECTIONS_MAX;
use crate::health::eject::Ejecting;
use crate::invalidation::replayers::ReplicatedPool;
use crate::pool::{Destination, GetErrors};
use crate::route::hash::{HashSettings, weights};
use crate::route::{Blueprint, FailureDomain, keep_prefix, server as server_route};
use crate::source::error::{ConfigError, unknown};

/// What is written of a pool.
type Fields = Map<String, Value>;

/// A named list of servers with their settings. With `inherit`, the pool uses the settings of another pool where it
/// has none.
#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct PoolSettings {
    /// The servers: `HOST:PORT`, `NAME=HOST:PORT` or `unix:/PATH`. `dns+HOST:PORT` and `srv+NAME` stand for several
    /// servers. A route handle can take the place of a server. Example: `["cache1=10.0.0.1:11211"]`
    #[schemars(with = "Vec<Blueprint>")]
    servers: Vec<Value>,
    /// A number for each server, in the order of `servers`. Default: equal weights. Example: `[1, 2]`
    weights: Option<Vec<f64>>,
    /// A name for each server, which rendezvous hashes use instead of the server's own name.
    tags: Option<Vec<String>>,
    /// A host name for each server. It has no effect.
    hostnames: Option<Vec<String>>,
    /// A number or name for each server. Servers with the same value are likely to fail together, for example in one
    /// rack. 0 means none.
    failure_domains: Option<Vec<Domain>>,
    /// How keys are placed on servers. The `hash` of a route overrides it. Example: `"rendezvous"`
    hash: Option<HashSettings>,
    /// What a get returns if no server answers: `miss` or `error`. Default: that of `--get-errors`.
    get_errors: Option<GetErrors>,
    /// While one client fills a missing key, the others get its last value, if a server returned it no longer ago than this.
    /// Deletes through other routers do not remove that value. Default: off. Example: `"30s"`
    serve_stale: Option<TimeOrOff>,
    /// Returns errors instead of misses while the pool has no servers. Default: true.
    error_on_empty: Option<bool>,
    /// How long a server may take to answer. Milliseconds, or a text with a unit. Default: that of
    /// `--server-timeout`. Example: `"250ms"`
    pub(super) server_timeout: Option<Timeout>,
    /// How long a connection to a server may take to open. Default: that of `--connect-timeout`.
    pub(super) connect_timeout: Option<Timeout>,
    /// Region of the servers. `--cross-region-timeout` and similar options use `region` and `cluster`.
    pub(super) region: Option<String>,
    pub(super) cluster: Option<String>,
    /// Removes servers that keep failing from the key placement, as in twemproxy.
    #[serde(default)]
    auto_eject_hosts: bool,
    /// Number of errors in a row after which a server is removed. Default: 2.
    server_failure_limit: Option<u64>,
    /// How long a server stays removed at least. Default: 30 s.
    server_retry_timeout: Option<Timeout>,
    /// Connections of each thread to a server. Default: that of `--connections-per-server`.
    connections_per_server: Option<Count<1, CONNECTIONS_MAX>>,
    /// Additional connections to each server. **Warning:** this also gives each server more places in the key
    /// placement, as in mcrouter. Changing it moves two thirds of the keys. Use `connections_per_server` instead.
    additional_fanout: Option<Count<0, { CONNECTIONS_MAX - 1 }>>,
    /// Sends keys to the servers with their routing prefix.
    #[serde(default)]
    keep_routing_prefix: bool,
    /// Port of all servers. It overrides the ports in `servers`.
    port_override: Option<NonZeroU16>,
    /// Protocol of the servers. Only `ascii` is supported.
    protocol: Option<String>,
    #[serde(rename = "...")]
    #[schemars(flatten)]
    tls: TlsSettings,
}

/// TLS settings of connections to the servers of a pool.
#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(super) struct TlsSettings {
    /// `tls` for encrypted connections, or `plain`. mcrouter's `ssl`, `fizz` and `ktls12` mean the same as `tls`.
    pub security_mech: Option<SecurityMechanism>,
    /// Uses encrypted connections.
    #[serde(default)]
    pub use_ssl: bool,
    /// Name that the certificates of the servers must contain. Default: the host in `servers`.
    pub tls_server_name: Option<String>,
    /// Does not verify the certificates of the servers. An attacker in the network can then read and change everything.
    pub tls_insecure_skip_verify: Option<bool>,
    /// File with the CA certificates that verify the servers, in PEM.
    pub tls_ca: Option<PathBuf>,
    /// File with the certificate that the router presents to the servers, in PEM.
    pub tls_cert: Option<PathBuf>,
    /// File with the private key of `tls_cert`, in PEM.
    pub tls_key: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum SecurityMechanism {
    Plain,
    Tls,
    Ssl,
    Fizz,
    Ktls12,
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
#[serde(untagged, expecting = "expected a name or a whole number")]
enum Domain {
    Number(u64),
    Name(String),
}

/// A pool, checked.
#[derive(Clone)]
pub(crate) struct Pool {
    pub name: String,
    pub servers: Vec<Arc<Destination>>,
    /// What hashes know its children by: more than there are servers if routes stand among them.
    pub(super) names: Vec<String>,
    pub(super) weights: Option<Vec<Weight>>,
    /// What DNS says of weights, where the file says nothing.
    pub(super) announced: Option<SrvWeights>,
    /// What rendezvous hashes know the servers by, instead of their names.
    pub(super) tags: Option<Vec<String>>,
    /// The hash the pool names itself, else mcrouter's default where it is used.
    pub hash: Option<HashSettings>,
    pub(super) blueprints: Vec<Blueprint>,
    pub(super) error_on_empty: bool,
    /// mcrouter's `additional_fanout` gives each server so many places in a list that is hashed by place.
    pub(super) copies: usize,
    /// Which servers fail together, as far as the file says.
    pub domains: Vec<Option<FailureDomain>>,
    /// Whether servers that keep failing leave the ring.
    pub eject: Option<Ejecting>,
    /// How old a value may be that clients get while its key is being filled.
    pub serve_stale: Option<Duration>,
}

impl Pool {
    /// For routes that reach its servers in a way of their own: their deletes would not remove the last values.
    pub(crate) fn expect_no_stale_values(&self) -> Result<(), ConfigError> {
        match self.serve_stale {
            None => Ok(()),
            Some(_) => Err(ConfigError::here(format_args!(
                "pool {:?} has \"serve_stale\", which needs a PoolRoute or a ReplicatedPoolRoute: move the setting into a LeaseRoute around this route",
                self.name
            ))),
        }
    }

    /// As what holds every key on every server.
    pub(crate) fn replicated(&self) -> ReplicatedPool {
        ReplicatedPool {
            name: self.name.clone(),
            servers: self.servers.clone(),
        }
    }

    /// The routes to its servers, in order.
    pub(crate) fn blueprints(&self) -> Vec<Blueprint> {
        self.blueprints.clone()
    }

    /// Puts something around the route to each server; `around` is told its place in the list.
    pub(crate) fn wrap(&mut self, around: impl Fn(usize, Blueprint) -> Blueprint) {
        for (index, blueprint) in self.blueprints.iter_mut().enumerate() {
            *blueprint = around(index, blueprint.clone());
        }
    }

    /// Whether routes stand among its servers: then nobody can say whose a key is.
    pub(crate) fn has_routes(&self) -> bool {
        self.names.len() > self.servers.len()
    }

    /// Where its keys are under `settings`.
    pub(crate) fn topology(&self, settings: &HashSettings) -> Topology {
        let announced = || self.announced.as_ref()?.under(settings.kind);
        let weights = self.weights.clone().or_else(announced);
        settings.topology(self.names.clone(), weights.as_deref())
    }
}

impl<'v> Checker<'v> {
    /// The pool of that name, or (as mcrouter has it) the one that is defined here.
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

    /// The pool of that name, which is read now if a route among another's servers is the first to ask for it.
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

    /// The name of a pool as its definition has it. Blanks around a name mean nothing.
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

    /// Reads what is written of a pool, after those that it inherits from.
    fn define_pool(&mut self, name: &str, written: Option<Fields>) -> Result<Pool, ConfigError> {
        let written = self.inherited(written, &mut vec![name.to_owned()])?;
        let settings = self.settings(&Value::Object(written), &HANDLE)?;
        let pool = self.read_pool(name, settings)?;
        self.pools.insert(name.to_owned(), pool.clone());
        Ok(pool)
    }

    /// What is written of a pool, and of those that it inherits from where it says nothing.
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

    fn read_pool(&mut self, name: &str, given: PoolSettings) -> Result<Pool, ConfigError> {
        if given
            .protocol
            .as_ref()
            .is_some_and(|protocol| protocol != "ascii")
        {
            let why = "only the protocol \"ascii\" is supported";
            self.leave_out(self.error_in("protocol", why))?;
        }
        let timeouts = self.timeouts_of(&given);
        let fanout = given.additional_fanout.map_or(0, |more| more.0);
        let connections = match (given.connections_per_server, given.additional_fanout) {
            (Some(count), _) => count.0,
            (None, Some(_)) => fanout + 1,
            (None, None) => self.defaults.connections,
        };
        let (tls, tls_if_written) = self.tls_of(given.tls)?;
        let alike = PoolDefaults {
            tls,
            tls_if_written,
            server_timeout: timeouts.server,
            connect_timeout: timeouts.connect,
            get_errors: given.get_errors.unwrap_or(self.defaults.get_errors),
            connections,
            port: given.port_override.map(NonZeroU16::get),
        };
        let found = self.read_servers(&given.servers, &alike)?;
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
        let weights = given.weights.map(weights).transpose();
        let domains: Vec<Option<FailureDomain>> = match given.failure_domains {
            None => vec![None; count],
            Some(domains) => domains
                .into_iter()
                .map(|domain| match domain {
                    Domain::Number(0) => None,
                    Domain::Number(number) => Some(number.to_string().into()),
                    Domain::Name(name) => Some(name.into()),
                })
                .collect(),
        };
        let announced = found.announced();
        let (mut names, mut blueprints) = (Vec::new(), Vec::new());
        let (mut servers, mut server_domains) = (Vec::new(), Vec::new());
        for (listed, domain) in found.all.into_iter().zip(domains) {
            let route = match listed {
                Listing::Server(server) => {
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
        Ok(Pool {
            name: name.to_owned(),
            blueprints,
            servers,
            names,
            weights: weights.map_err(|why| self.error_in("weights", why))?,
            announced,
            tags: given.tags,
            hash: given.hash,
            error_on_empty: given.error_on_empty.unwrap_or(true),
            copies: fanout + 1,
            domains: server_domains,
            serve_stale: given.serve_stale.and_then(|time| time.0),
            eject: given.auto_eject_hosts.then_some(Ejecting {
                failure_limit: given.server_failure_limit.unwrap_or(2).max(1),
                rest: given.server_retry_timeout.map_or(REST, |rest| rest.0),
            }),
        })
    }
}

/// How long an ejected server stays away, unless its pool says.
const REST: Duration = Duration::from_secs(30);
