//! Messages to systemd (sd_notify(3)). Its file descriptor store keeps a member's client sockets open during a restart,
//! so that clients wait in the accept queue and do not ban their only address.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::net::TcpListener;
use std::os::fd::{AsFd as _, BorrowedFd, RawFd};

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use socket2::{Domain, SockAddr, Socket, Type};
use tracing::warn;

use super::inherited;

/// The name of the sockets in the store. Those of a socket unit have another.
const STORED_NAME: &str = "hearth-clients";

/// The descriptors that systemd has passed: those from its store, and the others.
pub(crate) fn passed() -> (Vec<RawFd>, Vec<RawFd>) {
    let names = std::env::var("LISTEN_FDNAMES").unwrap_or_default();
    let mut names = names.split(':');
    let all = inherited::systemds(std::process::id(), |name| std::env::var(name).ok());
    all.into_iter().partition(|_| names.next() == Some(STORED_NAME))
}

/// Whether a service manager may hold the sockets of this process, and starts it again if it fails.
pub fn is_supervised() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some() || passed() != Default::default()
}

pub(crate) fn report_ready() {
    tell("READY=1", &[]);
}

/// Replaces the sockets in the store.
pub(crate) fn store(sockets: &[TcpListener]) {
    tell(&format!("FDSTOREREMOVE=1\nFDNAME={STORED_NAME}"), &[]);
    for socket in sockets {
        tell(&format!("FDSTORE=1\nFDNAME={STORED_NAME}"), &[socket.as_fd()]);
    }
}

/// `descriptor` has at most one.
fn tell(message: &str, descriptor: &[BorrowedFd<'_>]) {
    let Ok(path) = std::env::var("NOTIFY_SOCKET") else {
        return;
    };
    let send = || -> io::Result<()> {
        // `@` begins a name in the abstract namespace.
        let path = path
            .strip_prefix('@')
            .map_or_else(|| path.clone(), |name| format!("\0{name}"));
        let socket = Socket::new(Domain::UNIX, Type::DGRAM, None)?;
        socket.connect(&SockAddr::unix(path)?)?;
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !descriptor.is_empty() {
            control.push(SendAncillaryMessage::ScmRights(descriptor));
        }
        sendmsg(
            &socket,
            &[IoSlice::new(message.as_bytes())],
            &mut control,
            SendFlags::empty(),
        )?;
        Ok(())
    };
    if let Err(error) = send() {
        warn!(%error, "cannot notify the service manager");
    }
}
