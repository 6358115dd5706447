//! Connections of any kind, for code that waits for its replies.

use tokio::io::{AsyncRead, AsyncWrite};

/// TCP, TLS over it, or a unix socket.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}
