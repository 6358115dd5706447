//! The connections that were waiting in the accept queues when a worker started, and how long each has waited. A service
//! manager keeps these queues open while the router is down.

use std::io;
use std::net::{IpAddr, TcpListener};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixListener;
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, utimensat};
use servers::clock;
use socket2::SockRef;
use tokio::net::{TcpStream, UnixStream};

use super::socket::Socket;

/// A connection from before the start.
pub(crate) struct Waiting {
    pub socket: Socket,
    pub peer: Option<IpAddr>,
    /// None of its requests has waited longer. `None` if it has sent nothing yet.
    pub waited: Option<Duration>,
}

/// The listening sockets whose queues have not been empty since the start. TLS has no requests before its handshake.
#[derive(Default)]
pub(crate) struct AcceptQueues(Vec<socket2::Socket>);

impl AcceptQueues {
    pub(crate) fn new(tcp: &[TcpListener], unix: Option<&UnixListener>) -> io::Result<Self> {
        let all = tcp.iter().map(SockRef::from).chain(unix.map(SockRef::from));
        let copies = all.map(|listener| listener.try_clone());
        Ok(Self(copies.collect::<io::Result<_>>()?))
    }

    /// Accepts the next connection, or returns `None` for good. It asks the kernel, because the runtime knows nothing of a
    /// socket before its first poll.
    pub(crate) fn accept(&mut self) -> io::Result<Option<Waiting>> {
        while let Some(listener) = self.0.last() {
            match listener.accept() {
                Ok((socket, peer)) => {
                    return waiting(socket, listener, peer.as_socket().map(|address| address.ip())).map(Some);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.0.pop(),
                Err(error) => return Err(error),
            };
        }
        Ok(None)
    }
}

fn waiting(socket: socket2::Socket, listener: &socket2::Socket, peer: Option<IpAddr>) -> io::Result<Waiting> {
    socket.set_nonblocking(true)?;
    let has_requests = rustix::io::ioctl_fionread(&socket)? > 0;
    let (waited, socket) = if peer.is_some() {
        let _only_slower = socket.set_tcp_nodelay(true);
        let age = tcp_info::of(socket.as_fd()).map_or(Duration::ZERO, |info| info.silent_for);
        (age, Socket::Tcp(TcpStream::from_std(socket.into())?))
    } else {
        let age = time_since_stop(listener).unwrap_or(Duration::MAX);
        (age, Socket::Unix(UnixStream::from_std(socket.into())?))
    };
    Ok(Waiting {
        socket,
        peer,
        waited: has_requests.then_some(waited),
    })
}

/// Writes the time to the file of a Unix socket that is no longer served. The kernel keeps no age for its connections,
/// so the next process takes them to be as old as this. After a crash, the file has an earlier time, which is safe.
pub(crate) fn note_stop(listener: &tokio::net::UnixListener) {
    let now = Timespec {
        tv_sec: 0,
        tv_nsec: UTIME_NOW,
    };
    let times = Timestamps {
        last_access: now,
        last_modification: now,
    };
    if let Ok(address) = listener.local_addr()
        && let Some(path) = address.as_pathname()
    {
        let _as_after_a_crash = utimensat(CWD, path, &times, AtFlags::empty());
    }
}

fn time_since_stop(listener: &socket2::Socket) -> Option<Duration> {
    let file = std::fs::metadata(listener.local_addr().ok()?.as_pathname()?).ok()?;
    clock::unix().checked_sub(file.modified().ok()?.duration_since(UNIX_EPOCH).ok()?)
}
