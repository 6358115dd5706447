//! The settings that `hearth serve` gives its server. They override a configuration file, and `--server-args` override
//! them.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The settings of a member's server. `None` leaves a setting to the configuration file, or to the server's default.
#[derive(Debug, Clone)]
pub struct ServerSettings {
    pub address: SocketAddr,
    pub threads: u16,
    pub connections_max: u32,
    pub drain_timeout: Duration,
    pub memory_limit_bytes: Option<u64>,
    pub item_size_max_bytes: Option<u64>,
    pub ttl_jitter_permille: Option<u32>,
    pub persist: Option<PathBuf>,
    pub auth_file: Option<PathBuf>,
    pub tls: Option<MutualTls>,
}

/// The PEM files of a server whose clients all need a certificate.
#[derive(Debug, Clone)]
pub struct MutualTls {
    pub chain: PathBuf,
    pub key: PathBuf,
    pub client_ca: PathBuf,
}
