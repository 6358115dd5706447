//! The listening sockets. Each worker has its own TCP socket on the same port, so that the kernel spreads
//! clients over the workers. All workers share one Unix socket.

use std::fs::Permissions;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use socket2::{Domain, Protocol, Socket, Type};

/// The listen backlog. The kernel caps it at its own limit.
const BACKLOG: i32 = 4096;

/// `TCP_NOTSENT_LOWAT` for client sockets. Replies that a client does not read then stay in the router, where
/// their memory is counted.
#[cfg(target_os = "linux")]
const UNSENT_BYTES: u32 = 128 * 1024;

/// Whether another process may already be listening on the address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// The address must be free. Two routers on one port by mistake would each get half of the clients.
    Free,
    /// The address may be in use, because the router that this one replaces may still be listening on it.
    Predecessors,
}

/// The listening sockets of one worker.
#[derive(Debug, Default)]
pub struct Listeners {
    pub tcp: Vec<std::net::TcpListener>,
    pub tls: Vec<std::net::TcpListener>,
    pub unix: Option<UnixListener>,
    /// Whether the service manager has kept some of them during a restart.
    pub are_from_former_process: bool,
}

/// Opens `count` listening sockets on `addr`. With port 0, the first gets a free port and the others use the
/// same port.
pub fn listeners(addr: SocketAddr, count: usize, place: Place) -> io::Result<Vec<std::net::TcpListener>> {
    // Bind once without `SO_REUSEPORT` to check that the port is free.
    if addr.port() != 0 && place == Place::Free {
        drop(open(addr, false)?);
    }
    let first = open(addr, true)?;
    let addr = first.local_addr()?;
    let mut listeners = vec![first];
    for _ in 1..count {
        listeners.push(open(addr, true)?);
    }
    Ok(listeners)
}

fn open(addr: SocketAddr, shared: bool) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
    if addr.is_ipv6() {
        // `::` includes IPv4, whatever `net.ipv6.bindv6only` says.
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    if shared {
        socket.set_reuse_port(true)?;
    }
    socket.set_nonblocking(true)?;
    // Client connections inherit `TCP_NOTSENT_LOWAT` from the listening socket.
    #[cfg(target_os = "linux")]
    socket.set_tcp_notsent_lowat(UNSENT_BYTES)?;
    socket.bind(&addr.into())?;
    if shared {
        socket.listen(BACKLOG)?;
    }
    Ok(socket.into())
}

/// Opens a unix socket with permission bits `mode`. It replaces a stale socket left by a killed router.
pub fn unix(path: &Path, mode: u32, place: Place) -> io::Result<UnixListener> {
    if let Ok(found) = std::fs::symlink_metadata(path) {
        if !found.file_type().is_socket() {
            return Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                "there is a file that is no socket",
            ));
        }
        if place == Place::Free && UnixStream::connect(path).is_ok() {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        std::fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(mode))?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::{Place, listeners, unix};

    #[test]
    fn workers_share_a_port_and_strangers_do_not_get_it() {
        let open =
            listeners("127.0.0.1:0".parse().expect("an address"), 3, Place::Free).expect("a free port");
        let addr = open[0].local_addr().expect("bound");
        for listener in &open {
            assert_eq!(listener.local_addr().expect("bound"), addr);
        }
        assert!(listeners(addr, 1, Place::Free).is_err(), "the port is taken");
        assert!(
            listeners(addr, 1, Place::Predecessors).is_ok(),
            "but it can be taken over"
        );
    }

    #[test]
    fn a_unix_socket_replaces_what_was_left_behind_and_nothing_else() {
        let directory = tempfile::tempdir().expect("a folder");
        let path = directory.path().join("router.sock");
        let first = unix(&path, 0o700, Place::Free).expect("bound");
        assert!(unix(&path, 0o700, Place::Free).is_err(), "somebody listens there");
        drop(first);
        drop(unix(&path, 0o700, Place::Free).expect("nobody listens there any more"));
        std::fs::remove_file(&path).expect("there");
        std::fs::write(&path, "precious").expect("written");
        assert!(unix(&path, 0o700, Place::Predecessors).is_err());
    }
}
