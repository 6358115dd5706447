//! The errors that prevent the router from starting.

use std::io;
use std::path::PathBuf;

use config_file::error::ConfigError;
use invalidation::SpoolError;
use servers::tls::TlsError;
use service::admin::{TokenError, client};
use service::secret_file;

use control::ChangeError;
use proxy::database::DatabaseError;

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("{0}")]
    Config(#[from] ConfigError),
    #[error("no servers: add --sharded, --replicated, --embedded, --config or --gossip-seed")]
    NothingToDo,
    #[error("--embedded {given}: expected 1 to 64 nodes")]
    EmbeddedCount { given: usize },
    #[error("embedded node: {0}")]
    Embedded(String),
    #[error("cannot listen on {addr}: {source}{}", service::listening_advice(source))]
    Listen { addr: String, source: io::Error },
    #[error("the server {0} has the address of this router: give the router another port, such as -p 11311")]
    OwnAddress(String),
    #[error("-p off leaves no way in for clients: add --tls-port or --unix-socket")]
    NoSocket,
    #[error("cannot take over: {0}")]
    TakeOver(client::RequestError),
    #[error("--admin-token: {0}")]
    AdminToken(#[from] TokenError),
    #[error("--cluster-key: {0}")]
    ClusterKey(TokenError),
    #[error("--auth-file {}: {source}", secret_file::name(path))]
    Users { path: PathBuf, source: io::Error },
    #[error("--coordinator etcds://…: add --coordinator-ca FILE with the CA certificates that verify etcd")]
    NobodyVouches,
    #[error("--coordinator kubernetes: {0}")]
    Kubernetes(String),
    #[error("--coordinator-login {}: {source}", secret_file::name(path))]
    CoordinatorLogin { path: PathBuf, source: io::Error },
    #[error("--enable-sasl: no users are configured; add --auth-file FILE with lines of user:password")]
    NobodyMayLogIn,
    #[error("{0}")]
    Database(#[from] DatabaseError),
    #[error("{kind}{0}", kind = if matches!(.0, TlsError::Login(..)) { "" } else { "TLS: " })]
    Tls(#[from] TlsError),
    #[error("{0}")]
    Spool(#[from] SpoolError),
    #[error(transparent)]
    Continue(#[from] ChangeError),
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
}
