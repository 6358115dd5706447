//! Decides who gets into the server of a member.
//!
//! | caller | gets |
//! |---|---|
//! | by the [link](cluster_link) | everything |
//! | without it, from this machine | reads. A member with certificates demands one |
//! | without it, from elsewhere | one line that says why not |
//!
//! Callers without the token have limits of their own, so that they cannot lock the other members out.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use cluster_link::{Keyring, Port};
use parking_lot::Mutex;
use rustls::ServerConfig;
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::sleep;

use super::wire::Wire;

/// Undecided connections may take this part of the limit of connections, and so may those that only read.
const UNPROVEN_PART: usize = 8;
const UNPROVEN_MIN: usize = 32;
/// An undecided connection from another machine is closed at its third sweep, so after 10 to 15 s. An agent on this machine
/// may connect long before its first request.
const SWEEP_EVERY: Duration = Duration::from_secs(5);
const SWEEPS_MAX: u8 = 3;
const STRANGER: &[u8] =
    b"SERVER_ERROR this port is for members, and needs their token; applications use a member's port for clients\r\n";
const NO_CERTIFICATE: &[u8] = b"SERVER_ERROR this port needs TLS with a certificate\r\n";

pub(crate) struct MemberPort {
    keyring: Arc<Keyring>,
    limit: usize,
    /// The undecided connections, the oldest first.
    undecided: Mutex<VecDeque<Undecided>>,
    readers: Arc<Semaphore>,
}

/// Dropping it closes its connection.
struct Undecided {
    handle: oneshot::Sender<()>,
    is_local: bool,
    sweeps: u8,
}

/// A connection that may go on.
pub(super) struct Greeted {
    pub wire: Wire,
    /// The place of a caller that may only read.
    pub reader: Option<OwnedSemaphorePermit>,
}

impl MemberPort {
    pub(crate) fn new(keyring: Arc<Keyring>, connections_max: usize) -> Arc<Self> {
        let limit = UNPROVEN_MIN.max(connections_max / UNPROVEN_PART);
        Arc::new(Self {
            keyring,
            limit,
            undecided: Mutex::default(),
            readers: Arc::new(Semaphore::new(limit)),
        })
    }

    /// Closes the connections that stay undecided. The workers have no timers, so another thread runs this.
    pub(super) async fn sweep(self: Arc<Self>) {
        loop {
            sleep(SWEEP_EVERY).await;
            self.undecided.lock().retain_mut(|connection| {
                connection.sweeps += u8::from(!connection.is_local);
                connection.sweeps < SWEEPS_MAX
            });
        }
    }

    /// Returns `None` for a connection that has ended, was refused, or has made room for a newer one.
    pub(super) async fn greet(
        &self,
        socket: TcpStream,
        certified: Option<Arc<ServerConfig>>,
    ) -> io::Result<Option<Greeted>> {
        let (Ok(remote), Ok(local)) = (socket.peer_addr(), socket.local_addr()) else {
            return Ok(None);
        };
        let is_local = service::listen::is_own_machine(remote.ip(), local.ip());
        let (handle, displaced) = oneshot::channel();
        {
            let mut undecided = self.undecided.lock();
            undecided.retain(|connection| !connection.handle.is_closed());
            if undecided.len() >= self.limit {
                undecided.pop_front();
            }
            undecided.push_back(Undecided {
                handle,
                is_local,
                sweeps: 0,
            });
        }
        tokio::select! {
            greeted = self.decide(socket, certified, is_local) => greeted,
            _dropped = displaced => Ok(None),
        }
    }

    async fn decide(
        &self,
        mut socket: TcpStream,
        certified: Option<Arc<ServerConfig>>,
        is_local: bool,
    ) -> io::Result<Option<Greeted>> {
        let Ok(is_tls) = cluster_link::begins_handshake(&socket).await else {
            return Ok(None);
        };
        let mut wire = if is_tls {
            let accepted = cluster_link::accept(&self.keyring, Port::Server, socket, certified).await?;
            if accepted.admission.is_some() {
                let wire = Wire::from(accepted);
                return Ok(Some(Greeted { wire, reader: None }));
            }
            Wire::from(accepted)
        } else if is_local && certified.is_none() {
            Wire::Plain(socket)
        } else {
            // A close with unread input would reset the connection, and the client might not get the line.
            let _request = socket.read(&mut vec![0; 4096]).await;
            return refuse(&mut socket, if is_local { NO_CERTIFICATE } else { STRANGER }).await;
        };
        if !is_local {
            return refuse(&mut wire, STRANGER).await;
        }
        match Arc::clone(&self.readers).try_acquire_owned() {
            Ok(place) => Ok(Some(Greeted {
                wire,
                reader: Some(place),
            })),
            Err(_full) => refuse(&mut wire, protocol::encode::response::TOO_MANY_CONNECTIONS).await,
        }
    }
}

async fn refuse(stream: &mut (impl AsyncWrite + Unpin), line: &[u8]) -> io::Result<Option<Greeted>> {
    if stream.write_all(line).await.is_ok() {
        let _gone_already = stream.shutdown().await;
    }
    Ok(None)
}
