//! The settings of a pool in the configuration file.

use std::num::NonZeroU16;
use std::path::PathBuf;

use serde_json::Value;
use servers::server::{FailureReply, SetErrors};

use crate::route::engine::{Blueprint, FailureDomain};
use crate::route::pool::amounts::{Count, TimeOrOff, Timeout};
use crate::route::pool::hash::settings::HashSettings;

/// Maximum number of connections from one worker to one server.
pub const CONNECTIONS_MAX: usize = 64;
/// The most copies that a pool keeps of each key.
pub const REPLICAS_MAX: usize = 16;

/// A named list of servers with their settings. With `inherit`, the pool uses the settings of another pool where it
/// has none.
#[derive(serde::Deserialize, schemars::JsonSchema)]
pub struct PoolSettings {
    /// The servers: `HOST:PORT`, `NAME=HOST:PORT` or `unix:/PATH`. `dns+HOST:PORT` and `srv+NAME` stand for several
    /// servers. A route handle can take the place of a server. Example: `["cache1=10.0.0.1:11211"]`
    #[schemars(with = "Vec<Blueprint>")]
    pub(super) servers: Vec<Value>,
    /// Replication factor: how many servers hold each key. If servers are written as `HOST:PORT@ZONE`, the replicas are in different zones.
    /// Default: 1. Example: `2`
    pub(super) copies: Option<Count<1, REPLICAS_MAX>>,
    /// A number for each server, in the order of `servers`. Default: equal weights. Example: `[1, 2]`
    pub(super) weights: Option<Vec<f64>>,
    /// A name for each server, which rendezvous hashes use instead of the server's own name.
    pub(super) tags: Option<Vec<String>>,
    /// A host name for each server. It has no effect.
    pub(super) hostnames: Option<Vec<String>>,
    /// A number or name for each server. Servers with the same value are likely to fail together, for example in one
    /// rack. 0 means none.
    pub(super) failure_domains: Option<Vec<Domain>>,
    /// How keys are placed on servers. The `hash` of a route overrides it. Example: `"rendezvous"`
    pub(super) hash: Option<HashSettings>,
    /// What a get returns if no server answers: `miss` or `error`. Default: that of `--get-errors`.
    pub(super) get_errors: Option<FailureReply>,
    /// What a write returns if its server has failed: `error`, `not-stored` or `miss`. Default: that of `--set-errors`.
    pub(super) set_errors: Option<SetErrors>,
    /// While one client fills a missing key, the others get its last value, if a server returned it no longer ago than this.
    /// Deletes through other routers do not remove that value. Default: off. Example: `"30s"`
    pub(super) serve_stale: Option<TimeOrOff>,
    /// Returns errors instead of misses while the pool has no servers. Default: true.
    pub(super) error_on_empty: Option<bool>,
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
    pub(super) auto_eject_hosts: bool,
    /// Number of errors in a row after which a server is removed. Default: 2.
    pub(super) server_failure_limit: Option<u64>,
    /// How long a server stays removed at least. Default: 30 s.
    pub(super) server_retry_timeout: Option<Timeout>,
    /// Connections of each thread to a server. Default: that of `--connections-per-server`.
    pub(super) connections_per_server: Option<Count<1, CONNECTIONS_MAX>>,
    /// Additional connections to each server. **Warning:** this also gives each server more places in the key
    /// placement, as in mcrouter. Changing it moves two thirds of the keys. Use `connections_per_server` instead.
    pub(super) additional_fanout: Option<Count<0, { CONNECTIONS_MAX - 1 }>>,
    /// Sends keys to the servers with their routing prefix.
    #[serde(default)]
    pub(super) keep_routing_prefix: bool,
    /// Port of all servers. It overrides the ports in `servers`.
    pub(super) port_override: Option<NonZeroU16>,
    /// Protocol of the servers. Only `ascii` is supported.
    pub(super) protocol: Option<String>,
    #[serde(rename = "...")]
    #[schemars(flatten)]
    pub(super) tls: TlsSettings,
}

/// TLS settings of connections to the servers of a pool.
#[derive(Clone, serde::Deserialize, schemars::JsonSchema)]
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
pub(super) enum Domain {
    Number(u64),
    Name(String),
}

impl Domain {
    pub(super) fn named(self) -> Option<FailureDomain> {
        match self {
            Self::Number(0) => None,
            Self::Number(number) => Some(number.to_string().into()),
            Self::Name(name) => Some(name.into()),
        }
    }
}
