//! TLS on the way to servers and from clients: what proves who we are and whom we believe, read again while the router
//! runs. Verified by default: only `--tls-insecure-skip-verify`, or its namesake in a pool, talks to a server whose
//! certificate nobody vouches for.

mod files;
mod session;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tracing::{error, info, warn};

/// When files are read again: certificates here, the configuration elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReloadMode {
    IfChanged,
    Always,
}

pub use files::{ClientFiles, ServerFiles};
use files::{SessionConfigs, UpstreamTls, texts};
pub use session::Session;

/// Why TLS cannot be had.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error(transparent)]
    Certificates(#[from] certificates::Error),
    #[error("{0}")]
    Rejected(#[from] rustls::Error),
    #[error("{0}")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
    #[error("--tls-port needs --tls-cert and --tls-key")]
    NoIdentity,
    #[error("a certificate needs its key, and a key needs its certificate")]
    HalfAnIdentity,
}

/// How a server is spoken to over TLS.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct ServerTls {
    /// The name its certificate has to bear; else the host it is configured by.
    pub name: Option<String>,
    pub verify: Verification,
    pub files: ServerFiles,
}

/// What a server has to prove.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Verification {
    /// Who it is.
    #[default]
    Identity,
    /// That an authority has signed its certificate, whatever name that contains.
    Signature,
    /// Nothing: somebody said so by name.
    Nothing,
}

/// The TLS of one router.
#[derive(Clone, Default)]
pub struct Tls(Arc<Inner>);

#[derive(Default)]
struct Inner {
    clients: ClientFiles,
    /// What the command line says of servers.
    servers: ServerFiles,
    made: ArcSwap<SessionConfigs>,
    /// What the files held when they were last read; held while what is made of them changes.
    seen: Mutex<PemFiles>,
    told: ReloadOutcome,
    handshakes: Arc<Handshakes>,
}

/// What files hold; nothing for one that cannot be read.
type PemFiles = BTreeMap<PathBuf, Option<Vec<u8>>>;

/// How reading the files again went.
#[derive(Debug, Default)]
pub struct ReloadOutcome {
    pub reloads: AtomicU64,
    pub failures: AtomicU64,
    /// Why the files as they are now are not in use, if they are not.
    pub last_error: Mutex<Option<String>>,
}

/// How hands were shaken so far.
#[derive(Debug, Default)]
pub struct Handshakes {
    pub clients: HandshakeCounts,
    pub servers: HandshakeCounts,
    /// Why the last one with a server failed, if no other has succeeded since, and which server it was.
    pub last_error: Mutex<Option<(String, String)>>,
}

/// Handshakes that were made, and those that were not.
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
    /// Reads certificates and keys.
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

    /// What the command line says of servers.
    pub fn server_files(&self) -> ServerFiles {
        self.0.servers.clone()
    }

    /// Whether sessions can be made with these files.
    pub fn check(files: &ServerFiles) -> Result<(), TlsError> {
        UpstreamTls::of(files).map(drop)
    }

    /// Makes ready for servers that are known, and we to them, by `files`.
    pub fn prepare(&self, files: &ServerFiles) -> Result<(), TlsError> {
        let inner = &*self.0;
        let mut seen = inner.seen.lock();
        let made = inner.made.load();
        if made.towards.contains_key(files) {
            return Ok(());
        }
        // Before what is made of them: a change in between is seen as one.
        let fresh = texts(&ClientFiles::default(), [files]);
        let mut more = SessionConfigs::clone(&made);
        more.towards.insert(files.clone(), UpstreamTls::of(files)?);
        for (path, text) in fresh {
            seen.entry(path).or_insert(text);
        }
        inner.made.store(Arc::new(more));
        Ok(())
    }

    /// Lets go of what no server in `used` needs any more.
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

    /// Reads them again; without `force` only if they have changed. New connections see the new ones, old connections
    /// keep theirs; if anything is wrong with them, nothing changes and the reason is told.
    pub fn reread(&self, force: ReloadMode) -> Result<(), String> {
        let inner = &*self.0;
        let told = &inner.told;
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
                told.reloads.fetch_add(1, Ordering::Relaxed);
                *told.last_error.lock() = None;
                info!("new certificates loaded");
                Ok(())
            }
            Err(why) => {
                told.failures.fetch_add(1, Ordering::Relaxed);
                *told.last_error.lock() = Some(why.to_string());
                error!(%why, "the new certificates have an error: the router keeps using the old ones");
                Err(why.to_string())
            }
        }
    }

    /// The certificates in use: to whom they are shown, their files, and when they end in seconds of Unix time.
    pub fn ends(&self) -> BTreeSet<(&'static str, PathBuf, u64)> {
        self.0.made.load().ends()
    }

    /// How reading them again went.
    pub fn last_reload(&self) -> &ReloadOutcome {
        &self.0.told
    }

    /// How hands were shaken.
    pub fn handshakes(&self) -> &Handshakes {
        &self.0.handshakes
    }

    /// A session with a server configured as `host`.
    pub async fn connect(&self, how: &ServerTls, host: &str, stream: TcpStream) -> io::Result<Session> {
        Ok(Session::open(self.stream(how, host, stream).await?))
    }

    /// The same, for whoever reads and writes without polling.
    pub async fn stream(
        &self,
        how: &ServerTls,
        host: &str,
        stream: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        let handshakes = &self.0.handshakes;
        let shaken = self.shake(how, host, stream).await;
        handshakes.servers.of(&shaken);
        let why = shaken
            .as_ref()
            .err()
            .map(|error| (host.to_owned(), error.to_string()));
        let mut last = handshakes.last_error.lock();
        if why.is_some() && *last != why {
            warn!(server = host, why = ?shaken.as_ref().err(), "TLS handshake with a server failed");
        }
        *last = why;
        shaken.map(TlsStream::Client)
    }

    async fn shake(
        &self,
        how: &ServerTls,
        host: &str,
        stream: TcpStream,
    ) -> io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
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
        connector.connect(name, stream).await
    }

    /// A session with a client that has just come; its handshake is part of the first reads.
    pub fn accept(&self, stream: TcpStream) -> Option<Session> {
        let accept = self.0.made.load().acceptor.as_ref()?.accept(stream);
        Some(Session::accepting(accept, Arc::clone(&self.0.handshakes)))
    }
}
