//! TLS for server and client connections. Certificates and CAs are reloaded while the router runs. Servers
//! are verified unless `--tls-insecure-skip-verify`, or the same setting in a pool, turns that off.
//!
//! [`Tls`] also holds the login for servers and a member's token, because every new connection needs them too.

mod files;
mod session;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use cluster_link::{Certified, Port, Wire};
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use service::admin::Token;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, TlsStream};
use tracing::{error, info, warn};

use crate::login::Login;

/// Whether to reload certificate and configuration files always, or only if they changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReloadMode {
    IfChanged,
    Always,
}

pub use cluster_link::Rest;
pub use files::{ClientFiles, ServerFiles};
use files::{SessionConfigs, UpstreamTls, texts};
pub use session::Session;

/// Why TLS cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error(transparent)]
    Certificates(#[from] certificates::Error),
    #[error("{0}")]
    Rejected(#[from] rustls::Error),
    #[error("--tls-port needs --tls-cert and --tls-key")]
    NoIdentity,
    #[error("a certificate needs its key, and a key needs its certificate")]
    HalfAnIdentity,
    #[error("--server-login {path}: {1}", path = service::secret_file::name(.0))]
    Login(PathBuf, io::Error),
}

/// TLS settings for connections to a server.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct ServerTls {
    /// The name that the server's certificate must contain. Defaults to the configured host.
    pub name: Option<String>,
    pub verify: Verification,
    pub files: ServerFiles,
}

/// How a server's certificate is verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Verification {
    /// The server's certificate must be signed by a trusted CA, and must contain the server's name.
    #[default]
    Identity,
    /// The server's certificate must be signed by a trusted CA, but may have any name.
    Signature,
    /// The server's certificate is not verified. This must be configured explicitly.
    Nothing,
}

/// A router's TLS certificates and settings, for both client and server connections.
#[derive(Clone, Default)]
pub struct Tls(Arc<Inner>);

#[derive(Default)]
struct Inner {
    clients: ClientFiles,
    /// The certificate and key files for server connections, from the command line.
    servers: ServerFiles,
    made: ArcSwap<SessionConfigs>,
    /// The contents of the certificate and key files when they were last read. This lock also serialises
    /// changes to the TLS configurations.
    seen: Mutex<PemFiles>,
    reload: ReloadOutcome,
    handshakes: Arc<Handshakes>,
    login: OnceLock<Login>,
    link: OnceLock<MemberLink>,
}

/// How a member reaches all its servers, whatever the pool's list says about TLS.
#[derive(Debug, Clone)]
pub struct MemberLink {
    pub token: Token,
    /// Set if members show certificates too.
    pub certificates: Option<ServerTls>,
}

/// File contents by path. `None` for an unreadable file.
type PemFiles = BTreeMap<PathBuf, Option<Vec<u8>>>;

/// Results of certificate reloads.
#[derive(Debug, Default)]
pub struct ReloadOutcome {
    pub reloads: AtomicU64,
    pub failures: AtomicU64,
    /// Why the current certificate files were rejected, if they were.
    pub last_error: Mutex<Option<String>>,
}

/// TLS handshake statistics.
#[derive(Debug, Default)]
pub struct Handshakes {
    pub clients: HandshakeCounts,
    pub servers: HandshakeCounts,
    /// The server and error of the last failed server handshake. Cleared by a successful one with that server.
    pub last_error: Mutex<Option<(String, String)>>,
}

/// Counts of successful and failed handshakes.
#[derive(Debug, Default)]
pub struct HandshakeCounts {
    pub made: AtomicU64,
    pub failed: AtomicU64,
}

impl HandshakeCounts {
    fn of<T, E>(&self, outcome: &Result<T, E>) {
        let counter = if outcome.is_ok() { &self.made } else { &self.failed };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls").field("servers", &self.0.servers).finish()
    }
}

impl Tls {
    /// Loads the TLS certificates and keys that the options name.
    pub fn new(clients: ClientFiles, servers: ServerFiles) -> Result<Self, TlsError> {
        let seen = texts(&clients, [&servers]);
        let made = SessionConfigs::of(&clients, [&servers])?;
        Ok(Self(Arc::new(Inner {
            clients,
            servers,
            made: ArcSwap::from_pointee(made),
            seen: Mutex::new(seen),
            ..Inner::default()
        })))
    }

    /// Sets the login for servers that ask for one. Only the first call has an effect.
    pub fn use_login(&self, login: Login) {
        self.0.login.get_or_init(|| login);
    }

    /// Makes this the TLS of a member. Only the first call has an effect.
    pub fn use_link(&self, link: MemberLink) {
        self.0.link.get_or_init(|| link);
    }

    /// `None` unless this is the TLS of a member.
    pub fn member_token(&self) -> Option<&Token> {
        self.0.link.get().map(|link| &link.token)
    }

    /// Logs in on a new connection to `server`, if there is a login and the server asks for it.
    pub async fn log_in(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        server: &str,
    ) -> io::Result<()> {
        match self.0.login.get() {
            Some(login) => login.perform(stream, server).await,
            None => Ok(()),
        }
    }

    /// Returns the certificate and key files for server connections, from the command line.
    pub fn server_files(&self) -> ServerFiles {
        self.0.servers.clone()
    }

    /// Checks that these certificate and key files are usable for TLS connections to servers.
    pub fn check(files: &ServerFiles) -> Result<(), TlsError> {
        UpstreamTls::of(files).map(drop)
    }

    /// Loads the TLS configuration for servers that use `files`, unless it is already loaded.
    pub fn prepare(&self, files: &ServerFiles) -> Result<(), TlsError> {
        let inner = &*self.0;
        let mut seen = inner.seen.lock();
        let made = inner.made.load();
        if made.towards.contains_key(files) {
            return Ok(());
        }
        // Snapshot the files before loading them, so that a change in between triggers a reload.
        let fresh = texts(&ClientFiles::default(), [files]);
        let mut more = SessionConfigs::clone(&made);
        more.towards.insert(files.clone(), UpstreamTls::of(files)?);
        for (path, text) in fresh {
            seen.entry(path).or_insert(text);
        }
        inner.made.store(Arc::new(more));
        Ok(())
    }

    /// Drops the TLS configurations that no server in `used` needs.
    pub fn keep<'f>(&self, used: impl IntoIterator<Item = &'f ServerFiles>) {
        let inner = &*self.0;
        let used: HashSet<&ServerFiles> = used.into_iter().collect();
        let mut seen = inner.seen.lock();
        let mut made = SessionConfigs::clone(&inner.made.load());
        let before = made.towards.len();
        made.towards
            .retain(|files, _| *files == inner.servers || used.contains(files));
        if made.towards.len() < before {
            let needed = texts(&inner.clients, made.towards.keys());
            seen.retain(|path, _| needed.contains_key(path));
            inner.made.store(Arc::new(made));
        }
    }

    /// Reloads the login and the certificates, always or only if the files changed. Existing connections keep the old ones.
    /// On an error, nothing changes and the reason is logged and returned.
    pub fn reread(&self, force: ReloadMode) -> Result<(), String> {
        let inner = &*self.0;
        inner.login.get().inspect(|login| login.reread());
        let reload = &inner.reload;
        let mut seen = inner.seen.lock();
        let known: Vec<ServerFiles> = inner.made.load().towards.keys().cloned().collect();
        let texts = texts(&inner.clients, &known);
        if texts.is_empty() || (force == ReloadMode::IfChanged && *seen == texts) {
            return Ok(());
        }
        *seen = texts;
        match SessionConfigs::of(&inner.clients, &known) {
            Ok(fresh) => {
                inner.made.store(Arc::new(fresh));
                reload.reloads.fetch_add(1, Ordering::Relaxed);
                *reload.last_error.lock() = None;
                info!("new certificates loaded");
                Ok(())
            }
            Err(why) => {
                reload.failures.fetch_add(1, Ordering::Relaxed);
                *reload.last_error.lock() = Some(why.to_string());
                error!(%why, "the new certificates have an error: the router keeps using the old ones");
                Err(why.to_string())
            }
        }
    }

    /// The certificates in use, as (`clients` or `servers`, file, expiry in Unix seconds).
    pub fn ends(&self) -> BTreeSet<(&'static str, PathBuf, u64)> {
        self.0.made.load().ends()
    }

    /// Results of certificate reloads.
    pub fn last_reload(&self) -> &ReloadOutcome {
        &self.0.reload
    }

    /// TLS handshake statistics.
    pub fn handshakes(&self) -> &Handshakes {
        &self.0.handshakes
    }

    /// Opens the link of a member, or the TLS that `how` asks for, to a server with the configured name `host`. Returns the
    /// socket if it needs neither.
    pub async fn secure(
        &self,
        how: Option<&ServerTls>,
        host: &str,
        socket: TcpStream,
    ) -> io::Result<Result<TlsStream<Wire>, TcpStream>> {
        match (self.0.link.get(), how) {
            (Some(link), _) => self.count(host, self.open_link(link, host, socket).await).map(Ok),
            (None, Some(how)) => self.stream(how, host, socket).await.map(Ok),
            (None, None) => Ok(Err(socket)),
        }
    }

    /// Opens the link to a member's server.
    pub async fn open_link(
        &self,
        link: &MemberLink,
        host: &str,
        socket: TcpStream,
    ) -> io::Result<TlsStream<Wire>> {
        let certified = link.certificates.as_ref().map(|how| self.certified(how, host));
        let stream =
            cluster_link::connect(link.token.keyring(), Port::Server, socket, certified.transpose()?);
        stream.await.map(TlsStream::Client)
    }

    /// Performs the TLS handshake with a server, and returns a stream for async code.
    pub async fn stream(
        &self,
        how: &ServerTls,
        host: &str,
        socket: TcpStream,
    ) -> io::Result<TlsStream<Wire>> {
        let handshake = async {
            let Certified { config, name } = self.certified(how, host)?;
            let stream = TlsConnector::from(config).connect(name, Wire::new(socket));
            stream.await.map(TlsStream::Client)
        };
        self.count(host, handshake.await)
    }

    fn count<T>(&self, host: &str, outcome: io::Result<T>) -> io::Result<T> {
        let handshakes = &self.0.handshakes;
        handshakes.servers.of(&outcome);
        let mut last = handshakes.last_error.lock();
        match &outcome {
            Ok(_) => drop(last.take_if(|(failed, _)| failed == host)),
            // Several servers that fail for one reason must not fill the log.
            Err(error) => {
                let why = error.to_string();
                if last.as_ref().is_none_or(|(_, logged)| *logged != why) {
                    warn!(server = host, why, "TLS handshake with a server failed");
                }
                *last = Some((host.to_owned(), why));
            }
        }
        outcome
    }

    fn certified(&self, how: &ServerTls, host: &str) -> io::Result<Certified> {
        let made = self.0.made.load_full();
        let towards = made.towards.get(&how.files);
        let connector = match how.verify {
            Verification::Identity => towards.and_then(|towards| towards.verified.as_ref()),
            Verification::Signature => towards.and_then(|towards| towards.signed.as_ref()),
            Verification::Nothing => towards.map(|towards| &towards.unverified),
        };
        let connector = connector.ok_or_else(|| io::Error::other("TLS to servers needs --tls-ca"))?;
        let name = how.name.as_deref().unwrap_or(host);
        let name = name.trim_start_matches('[').trim_end_matches(']').to_owned();
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        let config = Arc::clone(connector.config());
        Ok(Certified { config, name })
    }

    /// Starts a TLS session with a newly accepted client. The handshake runs during the first reads.
    pub fn accept(&self, stream: TcpStream) -> Option<Session> {
        let accept = (self.0.made.load().acceptor.as_ref()?).accept(Wire::unbuffered(stream));
        Some(Session::accepting(accept, Arc::clone(&self.0.handshakes)))
    }
}
