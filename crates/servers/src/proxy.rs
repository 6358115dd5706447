//! Recognizes proxies among the servers of a pool: another router, mcrouter or twemproxy. What a proxy answers with belongs
//! to the servers behind it. A proxy is therefore never emptied by `flush_all`, and changes of servers neither copy nor clean there.
//!
//! ```text
//! get __mcrouter__.version     VALUE …                 Hearth's router, or mcrouter
//! stats                        closes the connection   twemproxy, which knows no such command
//! ```

use std::io;
use std::time::Duration;

use tokio::time::timeout;

use super::plain::connection;
use crate::server::Server;
use crate::tls::Tls;

/// What a server is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerKind {
    /// It has items of its own.
    Cache,
    /// Other servers have what it answers with.
    Proxy,
}

/// How long a server may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long a server is waited for when a change only wants to know what it is.
const GLANCE: Duration = Duration::from_millis(300);

/// Asks a server what it is.
pub async fn kind(server: &Server, tls: &Tls) -> io::Result<ServerKind> {
    match look(server, tls).await? {
        Seen::Router => Ok(ServerKind::Proxy),
        Seen::Cache => Ok(ServerKind::Cache),
        // A server that ends just now closes its connections as well: twice is no accident.
        Seen::ClosedOnStats => match look(server, tls).await? {
            Seen::Cache => Ok(ServerKind::Cache),
            Seen::Router | Seen::ClosedOnStats => Ok(ServerKind::Proxy),
        },
    }
}

/// Whether a server is known to be a proxy after a short look.
pub async fn is_proxy(server: &Server, tls: &Tls) -> bool {
    matches!(
        timeout(GLANCE, kind(server, tls)).await,
        Ok(Ok(ServerKind::Proxy))
    )
}

enum Seen {
    Router,
    Cache,
    ClosedOnStats,
}

async fn look(server: &Server, tls: &Tls) -> io::Result<Seen> {
    let mut connection = connection(server, tls, SILENCE_MAX).await?;
    connection.ask_for_lines(b"get __mcrouter__.version\r\n").await?;
    let line = connection.line().await?;
    if line.starts_with(b"VALUE ") {
        return Ok(Seen::Router);
    }
    if &line[..] != b"END" {
        // Such as a server that has too many connections.
        let said = String::from_utf8_lossy(&line).into_owned();
        return Err(io::Error::other(said));
    }
    connection.ask_for_lines(b"stats\r\n").await?;
    match connection.line().await {
        Ok(_) => Ok(Seen::Cache),
        Err(error) if error.kind() == io::ErrorKind::TimedOut => Err(error),
        Err(_closed) => Ok(Seen::ClosedOnStats),
    }
}
