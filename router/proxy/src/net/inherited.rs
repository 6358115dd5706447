//! Listening sockets inherited from systemd (`LISTEN_FDS`) or from a parent process. Clients that connect
//! during a restart wait in their accept queues.

use std::io;
use std::net::TcpListener;
use std::os::fd::{OwnedFd, RawFd};
use std::os::unix::net::UnixListener;

use service_binding::{Binding, Listener};
use socket2::Socket;

/// The first descriptor that systemd passes on (sd_listen_fds(3)).
const SYSTEMD_FIRST: RawFd = 3;

/// The inherited listeners: at most one TCP and one Unix socket.
#[derive(Debug, Default)]
pub struct Inherited {
    pub tcp: Option<TcpListener>,
    pub unix: Option<UnixListener>,
}

/// Returns the file descriptors that systemd has passed to process `pid`, according to its environment
/// variables.
pub fn systemds(pid: u32, variable: impl Fn(&str) -> Option<String>) -> Vec<RawFd> {
    let number = |name| variable(name)?.parse::<u32>().ok();
    // Ignore systemd's variables unless `LISTEN_PID` names this process. They may have been meant for a
    // parent process.
    if number("LISTEN_PID") != Some(pid) {
        return Vec::new();
    }
    let count = number("LISTEN_FDS").unwrap_or(0);
    (SYSTEMD_FIRST..).take(count as usize).collect()
}

/// Takes ownership of one descriptor.
pub fn take_one(descriptor: RawFd) -> io::Result<Socket> {
    socket(descriptor)
        .ok_or_else(|| io::Error::other(format!("descriptor {descriptor} is no listening socket")))
}

/// Takes ownership of the descriptors. Nothing else may use them afterwards.
///
/// # Errors
/// Fails if a descriptor is not a listening socket, or if there are two TCP or two Unix sockets.
pub fn take(descriptors: &[RawFd]) -> io::Result<Inherited> {
    let mut inherited = Inherited::default();
    for &descriptor in descriptors {
        let socket = take_one(descriptor)?;
        let second = if socket.local_addr()?.is_unix() {
            inherited.unix.replace(socket.into()).is_some()
        } else {
            inherited.tcp.replace(socket.into()).is_some()
        };
        if second {
            return Err(io::Error::other(format!(
                "descriptor {descriptor} is the second socket of its kind"
            )));
        }
    }
    Ok(inherited)
}

fn socket(descriptor: RawFd) -> Option<Socket> {
    // Check that the descriptor is an open socket before taking ownership of it.
    let open = std::fs::read_link(format!("/proc/self/fd/{descriptor}")).ok()?;
    if !open.to_string_lossy().starts_with("socket:") {
        return None;
    }
    // The library returns every socket as `Listener::Unix`, whatever its address family.
    let Ok(Listener::Unix(listener)) = Binding::FileDescriptor(descriptor).try_into() else {
        return None;
    };
    let socket = Socket::from(OwnedFd::from(listener));
    socket.set_nonblocking(true).ok()?;
    socket.set_cloexec(true).ok()?;
    // Only Linux can report whether a socket is listening.
    #[cfg(target_os = "linux")]
    if !socket.is_listener().is_ok_and(|listens| listens) {
        return None;
    }
    Some(socket)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::IntoRawFd as _;
    use std::os::unix::net::UnixListener;

    use super::{systemds, take};

    #[test]
    fn what_systemd_passes_to_another_process_is_not_taken() {
        let variable = |name: &str| match name {
            "LISTEN_PID" => Some("7".to_owned()),
            "LISTEN_FDS" => Some("2".to_owned()),
            _ => None,
        };
        assert_eq!(systemds(7, variable), [3, 4]);
        assert!(systemds(8, variable).is_empty());
        assert!(systemds(7, |_| None).is_empty());
    }

    #[test]
    fn sockets_are_told_apart_by_their_kind() {
        let directory = tempfile::tempdir().expect("a folder");
        let unix = UnixListener::bind(directory.path().join("s")).expect("bound");
        let tcp = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let addr = tcp.local_addr().expect("bound");
        let inherited = take(&[unix.into_raw_fd(), tcp.into_raw_fd()]).expect("two listening sockets");
        assert!(inherited.unix.is_some());
        TcpStream::connect(addr).expect("it still listens");
        assert_eq!(inherited.tcp.expect("one").local_addr().expect("bound"), addr);
    }

    #[test]
    fn a_socket_that_accepts_no_connections_is_refused() {
        let file = tempfile::tempfile().expect("a file").into_raw_fd();
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let client = TcpStream::connect(listener.local_addr().expect("bound")).expect("connected");
        for descriptor in [file, client.into_raw_fd(), 1_000_000] {
            let error = take(&[descriptor]).expect_err("no listening socket");
            assert!(error.to_string().contains(&descriptor.to_string()), "{error}");
        }
    }
}
