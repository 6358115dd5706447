//! Messages to systemd (sd_notify(3)). Its file descriptor store keeps a member's client sockets open during a restart,
//! so that clients wait in the accept queue and do not ban their only address.
//!
//! A start [takes the sockets out of the store](take_stored), and [puts them back](store) only when it serves them. So
//! however a start fails, by a mistake or a crash, they close with its process, and clients are refused at once.

use std::io::{self, IoSlice, Read as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, BorrowedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use socket2::{Domain, SockAddr, Socket, Type};
use tracing::warn;

use super::inherited;

/// The name of the sockets in the store. Those of a socket unit have another.
const STORED_NAME: &str = "hearth-clients";
/// The most descriptors in one message.
const DESCRIPTORS_MAX: usize = 32;
/// How long a start waits for systemd to close its copies.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);

/// The client sockets of the member's former process. Dropping one refuses its clients, and frees its address.
#[derive(Debug, Default)]
pub struct KeptSockets(pub Vec<Socket>);

/// The descriptors that systemd has passed: those from its store, and the others.
fn passed() -> (Vec<RawFd>, Vec<RawFd>) {
    let names = std::env::var("LISTEN_FDNAMES").unwrap_or_default();
    let mut names = names.split(':');
    let all = inherited::systemds(std::process::id(), |name| std::env::var(name).ok());
    all.into_iter().partition(|_| names.next() == Some(STORED_NAME))
}

/// The descriptors of a socket unit.
pub fn of_socket_unit() -> Vec<RawFd> {
    passed().1
}

/// Whether a service manager may hold the sockets of this process, and starts it again if it fails.
pub fn is_supervised() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some() || passed() != Default::default()
}

/// Ends `systemctl start`.
pub fn report_ready() {
    tell("READY=1", &[]);
}

/// Makes this process the only holder of the stored sockets. Call it once, before anything that can fail.
pub fn take_stored() -> KeptSockets {
    let (stored, _) = passed();
    if !stored.is_empty() {
        tell(&format!("FDSTOREREMOVE=1\nFDNAME={STORED_NAME}"), &[]);
        // At worst an address still seems taken, and the next start gets it.
        let _ = await_earlier_messages();
    }
    KeptSockets(Vec::from_iter(stored.into_iter().flat_map(inherited::take_one)))
}

/// systemd closes the descriptor of a barrier when it has handled all messages before it.
fn await_earlier_messages() -> io::Result<()> {
    let (mut ours, theirs) = UnixStream::pair()?;
    tell("BARRIER=1", &[theirs.as_fd()]);
    drop(theirs);
    ours.set_read_timeout(Some(BARRIER_TIMEOUT))?;
    ours.read(&mut [0]).map(drop)
}

pub fn store(sockets: &[Socket]) {
    for some in sockets.chunks(DESCRIPTORS_MAX) {
        let descriptors = Vec::from_iter(some.iter().map(Socket::as_fd));
        tell(&format!("FDSTORE=1\nFDNAME={STORED_NAME}"), &descriptors);
    }
}

fn tell(message: &str, descriptors: &[BorrowedFd<'_>]) {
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
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !descriptors.is_empty() {
            control.push(SendAncillaryMessage::ScmRights(descriptors));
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
