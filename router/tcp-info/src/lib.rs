//! Reads `TCP_INFO` (tcp(7)). Nothing else shows how long a connection has waited in an accept queue, and neither
//! rustix nor socket2 offers it.

use std::os::fd::BorrowedFd;
use std::time::Duration;

/// What the kernel knows of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Info {
    /// The time since this side last sent data. Before its first data, that is the age of the connection.
    pub silent_for: Duration,
    /// Whether neither side has closed or reset the connection. Unread data does not hide a close that has arrived.
    pub is_established: bool,
}

/// Returns `None` for another kind of socket.
#[cfg(target_os = "linux")]
#[must_use]
#[expect(unsafe_code, reason = "no safe library reads this option")]
pub fn of(socket: BorrowedFd<'_>) -> Option<Info> {
    use std::os::fd::AsRawFd as _;

    // The start of `struct tcp_info` in linux/tcp.h, which only grows at its end. Its first byte is the state.
    const ESTABLISHED: u8 = 1;
    const LAST_DATA_SENT_MS: usize = 11;
    let mut words = [0_u32; LAST_DATA_SENT_MS + 1];
    let mut len_bytes = libc::socklen_t::try_from(size_of_val(&words)).ok()?;
    // SAFETY: The descriptor is open while it is borrowed. The kernel writes at most `len_bytes` to `words`, for which
    // all bit patterns are valid, and keeps neither pointer.
    let result = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            words.as_mut_ptr().cast(),
            &raw mut len_bytes,
        )
    };
    (result == 0).then(|| Info {
        silent_for: Duration::from_millis(words[LAST_DATA_SENT_MS].into()),
        is_established: words[0].to_ne_bytes()[0] == ESTABLISHED,
    })
}

/// Only Linux is asked.
#[cfg(not(target_os = "linux"))]
#[must_use]
pub fn of(_socket: BorrowedFd<'_>) -> Option<Info> {
    None
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd as _;
    use std::os::unix::net::UnixStream;

    #[test]
    fn a_close_is_seen_and_only_tcp_has_an_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let mut client = TcpStream::connect(listener.local_addr().expect("bound")).expect("connected");
        let (mut accepted, _) = listener.accept().expect("a client");
        client.write_all(b"request").expect("sent");
        assert!(super::of(accepted.as_fd()).expect("TCP").is_established);
        drop(client);
        accepted.read_to_end(&mut Vec::new()).expect("read");
        assert!(!super::of(accepted.as_fd()).expect("TCP").is_established);
        let (unix, _) = UnixStream::pair().expect("a pair");
        assert_eq!(super::of(unix.as_fd()), None);
    }
}
