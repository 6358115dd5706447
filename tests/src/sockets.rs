//! Asks the kernel about one TCP socket of this machine, as sock_diag(7) describes.
//!
//! `/proc/net/tcp` has the same facts. But it lists every socket, and beside busy tests that takes longer than a
//! router waits for a server.

use std::net::SocketAddr;

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const AF_INET: u8 = 2;
const IPPROTO_TCP: u8 = 6;
const REQUEST_BYTES: u32 = 72;
/// Where the reply has these numbers.
const SEND_QUEUE_AT: usize = 76;
const INODE_AT: usize = 84;

/// One end of a TCP connection.
#[derive(Debug, Clone, Copy)]
pub struct Socket {
    /// The bytes that were written to it, and that the other end has not acknowledged.
    pub unsent_bytes: u32,
    inode: u32,
}

impl Socket {
    /// Finds the socket at `local` that is connected to `peer`. Both must be IPv4 addresses.
    pub fn find(local: SocketAddr, peer: SocketAddr) -> Option<Self> {
        let kernel = rustix::net::socket_with(
            AddressFamily::NETLINK,
            SocketType::DGRAM,
            SocketFlags::CLOEXEC,
            Some(netlink::SOCK_DIAG),
        );
        let kernel = kernel.expect("a kernel with sock_diag");
        rustix::net::send(&kernel, &request(local, peer), SendFlags::empty()).expect("the kernel listens");
        let mut reply = [0; 512];
        rustix::net::recv(&kernel, &mut reply, RecvFlags::empty()).expect("the kernel answers");
        let number = |at: usize| u32::from_ne_bytes([0, 1, 2, 3].map(|byte| reply[at + byte]));
        (reply[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes()).then(|| Self {
            unsent_bytes: number(SEND_QUEUE_AT),
            inode: number(INODE_AT),
        })
    }

    /// Whether `process` has this socket open.
    pub fn is_of(self, process: u32) -> bool {
        let name = format!("socket:[{}]", self.inode);
        let files = std::fs::read_dir(format!("/proc/{process}/fd"));
        let files = files.into_iter().flatten().flatten();
        files
            .filter_map(|file| std::fs::read_link(file.path()).ok())
            .any(|target| target.as_os_str() == name.as_str())
    }
}

/// A `nlmsghdr` and an `inet_diag_req_v2`.
fn request(local: SocketAddr, peer: SocketAddr) -> Vec<u8> {
    let padded = |end: SocketAddr| match end {
        SocketAddr::V4(end) => [end.ip().octets(), [0; 4], [0; 4], [0; 4]].concat(),
        SocketAddr::V6(_) => panic!("{end} is not an IPv4 address"),
    };
    let sequence_and_sender = [0; 8];
    let any_state = [0xff; 4];
    let any_interface = [0; 4];
    let any_cookie = [0xff; 8];
    let parts: [&[u8]; 12] = [
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_sender,
        &[AF_INET, IPPROTO_TCP, 0, 0],
        &any_state,
        &local.port().to_be_bytes(),
        &peer.port().to_be_bytes(),
        &padded(local),
        &padded(peer),
        &any_interface,
        &any_cookie,
    ];
    parts.concat()
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::{TcpListener, TcpStream};

    use super::Socket;

    #[test]
    fn a_socket_is_found_with_its_process_and_its_unsent_bytes() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (local, peer) = (stream.local_addr().unwrap(), stream.peer_addr().unwrap());
        let socket = Socket::find(local, peer).unwrap();
        assert!(socket.is_of(std::process::id()));
        assert!(!socket.is_of(std::os::unix::process::parent_id()));
        assert_eq!(socket.unsent_bytes, 0);

        stream.set_nonblocking(true).unwrap();
        while stream.write(&[0; 4096]).is_ok() {}
        assert!(Socket::find(local, peer).unwrap().unsent_bytes > 0);
        assert!(Socket::find(local, local).is_none());
    }
}
