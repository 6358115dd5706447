//! The TLS server configuration and its reloading at runtime. This module has no async code. The
//! workers wrap their sockets with the result of [`Tls::server_config`].

mod ciphers;
mod farewell;
mod sessions;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use certificates::{Authorities, Identity, Presence, Purpose};
use parking_lot::RwLock;
use protocol::UnixSeconds;
use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;

use crate::config::{ClientCerts, Listen, TlsConfig, TlsVersion, Transport};
pub(crate) use farewell::CloseNotifyStream;
use sessions::Sessions;

/// Why TLS cannot be set up. The text is one line that names the file.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A certificate or key file cannot be loaded.
    #[error(transparent)]
    Certificates(#[from] certificates::Error),
    /// The `ssl_ciphers` option names an unknown cipher suite.
    #[error("-o ssl_ciphers: {0}")]
    Ciphers(String),
    /// rustls refused the settings.
    #[error("TLS cannot be set up: {0}")]
    Setup(String),
}

/// A node's TLS state: its settings, loaded certificates and session cache.
pub(crate) struct Tls {
    config: TlsConfig,
    /// The client certificate policies that the listeners use.
    kinds: Vec<ClientCerts>,
    loaded: RwLock<ServerConfigs>,
    sessions: Option<Arc<Sessions>>,
    /// The Unix time at which the certificate files were last loaded.
    refreshed_at: AtomicU64,
}

/// One rustls configuration per client certificate policy.
struct ServerConfigs {
    configs: Vec<Arc<ServerConfig>>,
    /// The server certificate's expiry, in Unix seconds.
    ends: Option<u64>,
}

impl Tls {
    /// Loads the certificates and builds a configuration for each client certificate policy in `listen`.
    pub(crate) fn load(config: &TlsConfig, listen: &[Listen], now: UnixSeconds) -> Result<Self, TlsError> {
        let mut kinds: Vec<ClientCerts> = Vec::new();
        for listen in listen {
            if let Transport::Tls(kind) = listen.transport
                && !kinds.contains(&kind)
            {
                kinds.push(kind);
            }
        }
        let sessions = config.session_cache.then(|| Arc::new(Sessions::default()));
        let loaded = build(config, &kinds, sessions.as_ref())?;
        Ok(Self {
            config: config.clone(),
            kinds,
            loaded: RwLock::new(loaded),
            sessions,
            refreshed_at: AtomicU64::new(now.0),
        })
    }

    /// The rustls configuration for this client certificate policy, or `None` if no listener uses it.
    pub(crate) fn server_config(&self, kind: ClientCerts) -> Option<Arc<ServerConfig>> {
        let at = self.kinds.iter().position(|known| *known == kind)?;
        self.loaded.read().configs.get(at).cloned()
    }

    /// Reloads the certificate files for new connections. Existing connections are not affected. On error,
    /// the old certificates stay in use.
    pub(crate) fn refresh(&self, now: UnixSeconds) -> Result<(), TlsError> {
        let loaded = build(&self.config, &self.kinds, self.sessions.as_ref())?;
        *self.loaded.write() = loaded;
        self.refreshed_at.store(now.0, Ordering::Relaxed);
        Ok(())
    }

    /// The server certificate's expiry in Unix seconds, or `None` if unknown.
    pub(crate) fn ends(&self) -> Option<u64> {
        self.loaded.read().ends
    }

    pub(crate) fn config(&self) -> &TlsConfig {
        &self.config
    }

    /// Returns the seconds since the certificate files were last loaded.
    pub(crate) fn age(&self, now: UnixSeconds) -> u64 {
        now.0.saturating_sub(self.refreshed_at.load(Ordering::Relaxed))
    }

    /// The number of resumable sessions created since startup, or `None` without a session cache.
    pub(crate) fn new_sessions(&self) -> Option<u64> {
        self.sessions.as_ref().map(|sessions| sessions.made())
    }
}

fn build(
    config: &TlsConfig,
    kinds: &[ClientCerts],
    sessions: Option<&Arc<Sessions>>,
) -> Result<ServerConfigs, TlsError> {
    let provider = Arc::new(ciphers::provider(config.ciphers.as_deref())?);
    let key = config.key.as_deref().unwrap_or(&config.chain);
    let identity = Identity::load(&config.chain, key, config.key_format)?;
    let verifies_clients = kinds.iter().any(|kind| *kind != ClientCerts::Ignore);
    let peers_ca = match &config.client_ca {
        Some(file) if verifies_clients => Some(Authorities::load(file)?),
        _ => None,
    };
    identity.check(peers_ca.as_ref(), Purpose::Server)?;
    let clients = |presence| {
        let authorities = match &peers_ca {
            Some(authorities) => authorities.clone(),
            // Without `ssl_ca_cert`, verify clients against the CA of the server's own chain.
            None => Authorities::behind(&config.chain)?,
        };
        Ok::<_, TlsError>((authorities, presence))
    };
    let versions: &[_] = match config.min_version {
        TlsVersion::V1_2 => &[&rustls::version::TLS13, &rustls::version::TLS12],
        TlsVersion::V1_3 => &[&rustls::version::TLS13],
    };
    let configs: Result<Vec<_>, TlsError> = kinds
        .iter()
        .map(|kind| {
            let clients = match kind {
                ClientCerts::Ignore => None,
                ClientCerts::Request => Some(clients(Presence::Optional)?),
                ClientCerts::Require => Some(clients(Presence::Required)?),
            };
            let mut server = identity
                .server_config(clients.as_ref(), Arc::clone(&provider), versions)
                .map_err(|error| TlsError::Setup(error.to_string()))?;
            match sessions {
                // TLS 1.3 tickets use the same session cache, so issue only one per handshake.
                Some(sessions) => {
                    server.session_storage = Arc::clone(sessions) as _;
                    server.send_tls13_tickets = 1;
                }
                None => {
                    server.session_storage = Arc::new(NoServerSessionStorage {});
                    server.send_tls13_tickets = 0;
                }
            }
            Ok(Arc::new(server))
        })
        .collect();
    Ok(ServerConfigs {
        configs: configs?,
        ends: identity.ends,
    })
}
