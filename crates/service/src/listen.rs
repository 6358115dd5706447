//! Listening on all addresses, on kernels with and without IPv6.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use rustix::io::Errno;

/// Calls `bind` with `address`. If that is `[::]` and the kernel has no IPv6, calls it again with `0.0.0.0`.
///
/// Use it where `[::]` stands for all addresses of both families.
///
/// # Errors
///
/// Returns the error of the last call of `bind`.
pub fn or_ipv4<T>(address: SocketAddr, bind: impl Fn(SocketAddr) -> io::Result<T>) -> io::Result<T> {
    let is_all = address.is_ipv6() && address.ip().is_unspecified();
    let lacks_ipv6 = |error: &io::Error| {
        matches!(
            Errno::from_io_error(error),
            Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL)
        )
    };
    match bind(address) {
        Err(error) if is_all && lacks_ipv6(&error) => bind((Ipv4Addr::UNSPECIFIED, address.port()).into()),
        bound => bound,
    }
}

/// Whether a connection to `local` comes from this machine. A client that connects to an address of its own machine gets
/// that address as its source.
#[must_use]
pub fn is_own_machine(remote: std::net::IpAddr, local: std::net::IpAddr) -> bool {
    remote.to_canonical().is_loopback() || remote == local
}
