//! TCP connections to a database. After a failover, the old server may vanish without closing them.

use std::io;
#[cfg(target_os = "linux")]
use std::time::Duration;

use tokio::net::TcpStream;

use super::url::{DatabaseUrl, Host};
use servers::host_name;
use servers::plain::keep_alive;
use servers::stream::Stream;
use servers::tls::{ServerTls, Tls, Verification};

/// `TCP_USER_TIMEOUT`: how long sent data may stay unacknowledged before the connection is closed.
#[cfg(target_os = "linux")]
const UNCONFIRMED_MAX: Duration = Duration::from_secs(30);

/// Connects with keepalive and timeouts, so that a dead server is detected quickly.
pub(crate) async fn tcp(host: &Host) -> io::Result<TcpStream> {
    let stream = match host.address {
        Some(address) => TcpStream::connect(address).await?,
        None => host_name::connect(&format!("{}:{}", host.name, host.port)).await?,
    };
    stream.set_nodelay(true)?;
    keep_alive(&stream)?;
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(UNCONFIRMED_MAX))?;
    Ok(stream)
}

/// Performs the TLS handshake on a connection whose server has agreed to it.
pub(crate) async fn secure(
    stream: TcpStream,
    url: &DatabaseUrl,
    host: &Host,
    tls: &Tls,
    verify: Verification,
) -> io::Result<Box<dyn Stream>> {
    let files = url.files.clone();
    tls.prepare(&files).map_err(io::Error::other)?;
    let how = ServerTls {
        name: None,
        verify,
        files,
    };
    Ok(Box::new(tls.stream(&how, &host.name, stream).await?))
}
