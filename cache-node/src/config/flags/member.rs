//! Puts the settings of `hearth serve` between those of the file and those of the flags.

use crate::config::member::ServerSettings;
use crate::config::settings::Settings;

/// `ssl_verify_mode` for clients that need a certificate.
const REQUIRES_CLIENT_CERTIFICATE: u8 = 2;

impl ServerSettings {
    /// Replaces what a configuration file says about these settings, and all its addresses.
    pub(super) fn override_file(&self, file: &mut Settings) {
        file.listen = None;
        file.port = None;
        file.unix_socket = None;
        file.threads = Some(self.threads.into());
        file.conn_limit = Some(self.connections_max.into());
        file.member = Some(self.clone());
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
