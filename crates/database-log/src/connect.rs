//! Connections to a database. After a failover, the old server may be gone without a word.

use std::io;
#[cfg(target_os = "linux")]
use std::time::Duration;

use tokio::net::TcpStream;

use super::url::DatabaseUrl;
use servers::plain::keep_alive;

/// How long data may stay unconfirmed until the connection is closed.
#[cfg(target_os = "linux")]
const UNCONFIRMED_MAX: Duration = Duration::from_secs(30);

/// A connection that ends soon after its server does.
pub(crate) async fn tcp(url: &DatabaseUrl) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((url.host.as_str(), url.port)).await?;
    stream.set_nodelay(true)?;
    keep_alive(&stream)?;
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(UNCONFIRMED_MAX))?;
    Ok(stream)
}
