//! Detects proxies among a pool's servers: another router, mcrouter or twemproxy. A proxy's items belong to
//! the servers behind it. The router therefore never empties a proxy with `flush_all`, and does not copy or
//! clean up there when servers change.
//!
//! ```text
//! get __mcrouter__.version     VALUE …                 Hearth's router, or mcrouter
//! stats                        closes the connection   twemproxy, which knows no such command
//! ```

use std::io;
use std::time::Duration;

use super::plain::connection;
use crate::authentication;
use crate::server::Server;
use crate::tls::Tls;

/// Whether a server is a cache or a proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerKind {
    /// The server stores items itself.
    Cache,
    /// The server forwards requests to other servers.
    Proxy,
}

/// Read timeout for proxy detection.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Detects whether a server is a cache or a proxy.
pub async fn kind(server: &Server, tls: &Tls) -> io::Result<ServerKind> {
    match probe_kind(server, tls).await? {
        Seen::Router => Ok(ServerKind::Proxy),
        Seen::Cache => Ok(ServerKind::Cache),
        // A proxy closes the connection on `stats`, but so does a server that is shutting down. Check a
        // second time.
        Seen::ClosedOnStats => match probe_kind(server, tls).await? {
            Seen::Cache => Ok(ServerKind::Cache),
            Seen::Router | Seen::ClosedOnStats => Ok(ServerKind::Proxy),
        },
    }
}

enum Seen {
    Router,
    Cache,
    ClosedOnStats,
}

async fn probe_kind(server: &Server, tls: &Tls) -> io::Result<Seen> {
    let mut connection = connection(server, tls, SILENCE_MAX).await?;
    connection.ask_for_lines(b"get __mcrouter__.version\r\n").await?;
    let line = connection.line().await?;
    if line.starts_with(b"VALUE ") {
        return Ok(Seen::Router);
    }
    if &line[..] != b"END" {
        // The reply to the get is neither a hit nor a miss, so it is an error. For example, the server may be
        // at its connection limit.
        let text = String::from_utf8_lossy(&line).into_owned();
        return Err(match authentication::is_demanded_by(&line) {
            true => authentication::refused(&text),
            false => io::Error::other(text),
        });
    }
    connection.ask_for_lines(b"stats\r\n").await?;
    match connection.line().await {
        Ok(_) => Ok(Seen::Cache),
        Err(error) if error.kind() == io::ErrorKind::TimedOut || connection.has_partial_reply() => Err(error),
        Err(_closed) => Ok(Seen::ClosedOnStats),
    }
}
