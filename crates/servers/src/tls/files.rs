//! Loads certificates and keys, and builds the TLS configurations from them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use certificates::{Authorities, Identity, KeyFormat, Presence, Purpose, anybody, provider};
use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::TlsError;

/// CA, certificate and key files for server connections. Each comes from the command line or from a pool's
/// settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct ServerFiles {
    /// CA certificates used to verify servers.
    pub ca: Option<PathBuf>,
    /// Our certificate chain, for servers that request one.
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
}

impl ServerFiles {
    fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.ca, &self.cert, &self.key].into_iter().flatten()
    }
}

/// The command-line settings for TLS with clients.
#[derive(Debug, Clone, Default)]
pub struct ClientFiles {
    /// Whether the router accepts TLS from clients.
    pub is_enabled: bool,
    /// The certificate chain that clients see.
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    /// CA certificates used to verify clients. Without them, clients need no certificate.
    pub ca: Option<PathBuf>,
}

/// TLS connectors for server connections, one per verification level.
#[derive(Clone)]
pub(super) struct UpstreamTls {
    /// The TLS connector that verifies a server's certificate and its name. `None` without a CA file.
    pub(super) verified: Option<TlsConnector>,
    /// The TLS connector that verifies a server's certificate, but accepts any name. `None` without a CA
    /// file.
    pub(super) signed: Option<TlsConnector>,
    /// The TLS connector that accepts any server certificate.
    pub(super) unverified: TlsConnector,
    /// Expiry of our client certificate, in Unix seconds.
    own_ends: Option<u64>,
}

impl UpstreamTls {
    pub(super) fn of(files: &ServerFiles) -> Result<Self, TlsError> {
        let own = identity(files.cert.as_deref(), files.key.as_deref())?;
        let authorities = files.ca.as_deref().map(Authorities::load).transpose()?;
        if let Some(own) = &own {
            own.check(authorities.as_ref(), Purpose::Either)?;
        }
        let by = |verifier: Option<Arc<dyn ServerCertVerifier>>| {
            verifier
                .map(|verifier| connector(verifier, own.as_ref()))
                .transpose()
        };
        Ok(Self {
            verified: by(authorities.as_ref().map(Authorities::of_servers))?,
            signed: by(authorities.as_ref().map(Authorities::of_servers_with_any_name))?,
            unverified: connector(anybody(), own.as_ref())?,
            own_ends: own.and_then(|own| own.ends),
        })
    }
}

/// The TLS connectors for servers and the acceptor for clients.
#[derive(Clone, Default)]
pub(super) struct SessionConfigs {
    pub(super) towards: HashMap<ServerFiles, UpstreamTls>,
    pub(super) acceptor: Option<TlsAcceptor>,
    /// The file and expiry of the certificate that clients see.
    shown: Option<(PathBuf, u64)>,
}

impl SessionConfigs {
    /// Builds the acceptor for `clients`, and connectors for each set of server files.
    pub(super) fn of<'f>(
        clients: &ClientFiles,
        servers: impl IntoIterator<Item = &'f ServerFiles>,
    ) -> Result<Self, TlsError> {
        let towards = servers
            .into_iter()
            .map(|files| Ok((files.clone(), UpstreamTls::of(files)?)));
        let mut made = Self {
            towards: towards.collect::<Result<_, TlsError>>()?,
            acceptor: None,
            shown: None,
        };
        if clients.is_enabled {
            let own = identity(clients.cert.as_deref(), clients.key.as_deref())?;
            let own = own.ok_or(TlsError::NoIdentity)?;
            made.shown = clients.cert.clone().zip(own.ends);
            let authorities = clients.ca.as_deref().map(Authorities::load).transpose()?;
            // Most clients use OpenSSL, so their CAs say nothing about what they accept.
            own.check(None, Purpose::Server)?;
            let required = authorities.map(|authorities| (authorities, Presence::Required));
            let config =
                own.server_config(required.as_ref(), Arc::new(provider()), rustls::DEFAULT_VERSIONS)?;
            made.acceptor = Some(TlsAcceptor::from(Arc::new(config)));
        }
        Ok(made)
    }
}

impl SessionConfigs {
    /// The certificates in use, as (`clients` or `servers`, file, expiry in Unix seconds).
    pub(super) fn ends(&self) -> BTreeSet<(&'static str, PathBuf, u64)> {
        let shown = self
            .shown
            .iter()
            .map(|(file, end)| ("clients", file.clone(), *end));
        let towards = self.towards.iter().filter_map(|(files, towards)| {
            let (file, end) = files.cert.as_ref().zip(towards.own_ends)?;
            Some(("servers", file.clone(), end))
        });
        shown.chain(towards).collect()
    }
}

/// Reads the current contents of the certificate and key files, to detect changes. An unreadable file gives
/// `None`.
pub(super) fn texts<'f>(
    clients: &'f ClientFiles,
    servers: impl IntoIterator<Item = &'f ServerFiles>,
) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let of_clients = [&clients.cert, &clients.key, &clients.ca].into_iter().flatten();
    let of_servers = servers.into_iter().flat_map(ServerFiles::paths);
    let all = of_clients.chain(of_servers).cloned();
    all.map(|path| {
        let text = service::secret_file::bytes(&path).ok();
        (path, text)
    })
    .collect()
}

/// A connector that verifies servers with `verifier`, and presents our certificate on request.
fn connector(
    verifier: Arc<dyn ServerCertVerifier>,
    own: Option<&Identity>,
) -> Result<TlsConnector, rustls::Error> {
    let config = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let config = match own {
        Some(own) => config.with_client_cert_resolver(Arc::clone(&own.shown) as _),
        None => config.with_no_client_auth(),
    };
    Ok(TlsConnector::from(Arc::new(config)))
}

fn identity(chain: Option<&Path>, key: Option<&Path>) -> Result<Option<Identity>, TlsError> {
    match (chain, key) {
        (None, None) => Ok(None),
        (Some(chain), Some(key)) => Ok(Some(Identity::load(chain, key, KeyFormat::Pem)?)),
        _ => Err(TlsError::HalfAnIdentity),
    }
}
