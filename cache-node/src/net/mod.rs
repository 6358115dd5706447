//! The network server: binds sockets on one thread, then runs one worker thread per core and a control loop
//! (admin port, store maintenance, idle timeouts, shutdown).

mod bind;
mod connection;
mod control;
mod link;
mod member_port;
mod rounds;
mod socket;
mod strangers;
mod wire;
mod worker;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

pub(crate) use bind::{bind, probe, raise_file_limit};
pub(crate) use control::serve;
pub use link::Link;
pub(crate) use member_port::MemberPort;

use crate::config::{Transport, UnixSocket};
use crate::node::{Node, NodeError};

/// Why a node did not start. The text is one line that names the address or limit.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The node cannot listen on an address.
    #[error("cannot listen on {what}: {source}{}", service::listening_advice(source))]
    Listen {
        /// The TCP address or Unix socket path that could not be bound.
        what: String,
        /// The error from the operating system.
        source: io::Error,
    },
    /// A file that is not a socket already exists at the Unix socket's path.
    #[error("cannot listen on {path}: another file has this name; remove it or choose another path (-s)")]
    NotASocket {
        /// The configured path of the Unix socket.
        path: PathBuf,
    },
    /// A file or directory of the configuration cannot be used.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// Another system call failed during startup.
    #[error("cannot {what}: {source}")]
    System {
        /// The action that failed, such as "start a thread".
        what: String,
        /// The error from the operating system.
        source: io::Error,
    },
}

impl StartError {
    fn listen(what: impl ToString, source: io::Error) -> Self {
        Self::Listen {
            what: what.to_string(),
            source,
        }
    }

    pub(crate) fn system(what: impl ToString, source: io::Error) -> Self {
        Self::System {
            what: what.to_string(),
            source,
        }
    }
}

/// A node whose sockets are bound and listening, but whose worker threads have not started yet.
pub(crate) struct Bound {
    pub(crate) node: Arc<Node>,
    /// The TCP listen addresses, with port 0 replaced by the port that the kernel assigned.
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) admin_address: Option<SocketAddr>,
    /// Set by a program that shows the node's figures itself.
    pub(crate) reports: Option<crate::admin::Reports>,
    /// Set if the TCP listeners are those of a member.
    pub(crate) member_port: Option<Arc<MemberPort>>,
    /// One set of listeners per worker.
    tcp: Vec<Vec<BoundListener>>,
    unix: Option<(std::os::unix::net::UnixListener, UnixSocket)>,
    admin: Option<std::net::TcpListener>,
}

/// A listener and its transport: plain or TLS.
struct BoundListener {
    listener: std::net::TcpListener,
    transport: Transport,
}

/// The shutdown phase of a node. It only moves forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Serving,
    /// No new clients are accepted. Requests already received are answered.
    Draining,
    /// All remaining connections are closed.
    Cutting,
}
