//! Proves a key on a connection whose handshake has shown certificates, because one handshake cannot show both.
//!
//! Each end signs the connection's channel binding (RFC 9266), so a proof is worthless on any other connection.

use std::io;

use rustls::ConnectionCommon;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::key::Key;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Side {
    Client,
    Server,
}

pub(crate) fn of<Data>(session: &ConnectionCommon<Data>) -> io::Result<[u8; 32]> {
    (session.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", None)).map_err(io::Error::other)
}

/// Sends this end's proof, and checks that of the other end.
pub(crate) async fn exchange(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    key: &Key,
    binding: &[u8],
    side: Side,
) -> io::Result<()> {
    let (own, other) = match side {
        Side::Client => ("client", "server"),
        Side::Server => ("server", "client"),
    };
    let proof = key.sign(own, binding);
    stream.write_all(proof.as_bytes()).await?;
    stream.flush().await?;
    let mut received = vec![0; proof.len()];
    stream.read_exact(&mut received).await?;
    if !key.has_signed(other, binding, &received) {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "its proof of the admin token is wrong",
        ));
    }
    Ok(())
}
