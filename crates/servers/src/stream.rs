//! A common trait for async TCP, TLS and Unix socket connections, used by code that awaits each reply.

use tokio::io::{AsyncRead, AsyncWrite};

/// An async connection over TCP, TLS or a Unix socket.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}
