//! Turns other machines away from a node that has no `-l`, no password and no client certificates.

use std::io::Write as _;
use std::net::IpAddr;
use std::sync::Once;

use tokio::net::TcpStream;
use tracing::warn;

use crate::config::Transport;

const REFUSAL: &[u8] =
    b"SERVER_ERROR this server serves only its own machine; start it with -l ADDRESS, or with a password (-Y)\r\n";

/// Sends the reason and closes. The write is non-blocking and best effort.
pub(super) fn refuse(stream: TcpStream, transport: Transport, remote: IpAddr) {
    // A scanner must not fill the log.
    static LOGGED: Once = Once::new();
    LOGGED.call_once(|| {
        warn!(%remote, "refused a client of another machine: to serve those, name an address with -l, or set a password with -Y");
    });
    // A TLS client expects a handshake, and could not read the line.
    if transport == Transport::Plain
        && let Ok(mut stream) = stream.into_std()
    {
        let _too_bad = stream.write_all(REFUSAL);
    }
}
