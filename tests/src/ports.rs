//! Ports that stay free while a test restarts their program.
//!
//! The system gives a port from its own range to any other socket as soon as the port is closed. These ports
//! lie below that range (32768 and up on Linux), and a test program hands out each of them once.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

const PORTS: Range<u32> = 12_000..32_000;
/// Distance between the first ports of test programs with consecutive process ids.
const STRIDE: u32 = 7_919;

/// A TCP port of 127.0.0.1 on which no program listens.
pub fn unused() -> u16 {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    let count = PORTS.end - PORTS.start;
    let first = std::process::id() % count * STRIDE;
    let candidates = PORTS.map(|_| PORTS.start + (first + TAKEN.fetch_add(1, Ordering::Relaxed)) % count);
    // A probe by `bind` could leak into a child that another thread is starting, and block the port.
    candidates
        .filter_map(|port| u16::try_from(port).ok())
        .find(|port| TcpStream::connect((Ipv4Addr::LOCALHOST, *port)).is_err())
        .expect("a free port")
}

/// The loopback address with an [`unused`] port.
pub fn unused_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, unused()).into()
}
