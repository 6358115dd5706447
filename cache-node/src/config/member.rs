//! The settings that `hearth serve` gives its server. They override a configuration file, and `--server-args` override
//! them.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::settings::{Parsed, Settings};

/// `ssl_verify_mode` for clients that need a certificate.
const REQUIRES_CLIENT_CERTIFICATE: u8 = 2;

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

impl ServerSettings {
    /// Replaces what a configuration file says about these settings, and all its addresses.
    pub(super) fn override_file(&self, file: &mut Settings) {
        file.listen = None;
        file.port = None;
        file.unix_socket = None;
        file.threads = Some(self.threads.into());
        file.conn_limit = Some(self.connections_max.into());
        file.parsed = Parsed {
            drain_timeout: Some(self.drain_timeout),
            memory_limit_bytes: self.memory_limit_bytes,
            item_size_max_bytes: self.item_size_max_bytes,
            ttl_jitter_permille: self.ttl_jitter_permille,
        };
        file.drain_timeout = None;
        if self.memory_limit_bytes.is_some() {
            file.memory_limit = None;
        }
        if self.item_size_max_bytes.is_some() {
            file.max_item_size = None;
        }
        if self.ttl_jitter_permille.is_some() {
            file.ttl_jitter = None;
        }
        if self.persist.is_some() {
            file.persist.clone_from(&self.persist);
        }
        if self.auth_file.is_some() {
            file.auth_file.clone_from(&self.auth_file);
        }
        if let Some(tls) = self.tls.clone() {
            file.tls.enable = Some(true);
            file.tls.chain_cert = Some(tls.chain);
            file.tls.key = Some(tls.key);
            file.tls.ca_cert = Some(tls.client_ca);
            file.tls.verify_mode = Some(REQUIRES_CLIENT_CERTIFICATE);
        }
    }

    /// Puts the member's address before those of `-l`, because the other members use the first one.
    pub(super) fn add_address(&self, settings: &mut Settings) {
        let addresses = settings.listen.get_or_insert_default();
        addresses.insert(0, self.address.ip().to_string());
        settings.port.get_or_insert(self.address.port().into());
    }
}
