//! Runs the handshake on a new server connection, before any request. The ledger of pending deletes supplies
//! the commands.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use invalidation::{Greeting, Ledger, NamedConnection};
use servers::server::Server;

use crate::net::socket::{Read, Socket};

/// The read buffer size, and the maximum line length, for a server's reply to the handshake on a new
/// connection.
const LINE_MAX_BYTES: usize = 4096;

/// Runs the handshake on a new server connection: names the connection and checks whether the server may hold
/// stale values, as far as the server supports that.
pub(super) async fn greet(
    mut socket: Socket,
    ledger: Arc<Ledger>,
    server: Arc<Server>,
) -> io::Result<(Socket, NamedConnection)> {
    let mut greeting = ledger.greeting(server).await;
    if !greeting.request().is_empty() {
        let mut sent = 0;
        let mut input = Vec::new();
        poll_fn(
            |cx| match exchange(&mut socket, cx, &mut greeting, (&mut sent, &mut input)) {
                Ok(false) => Poll::Pending,
                done => Poll::Ready(done),
            },
        )
        .await?;
    }
    Ok((socket, greeting.finish()?))
}

/// Sends the handshake and reads its reply as far as possible without blocking. Returns whether the reply is
/// complete.
fn exchange(
    socket: &mut Socket,
    cx: &mut Context<'_>,
    greeting: &mut Greeting,
    (sent, input): (&mut usize, &mut Vec<u8>),
) -> io::Result<bool> {
    *sent += socket.write(cx, &greeting.request()[*sent..])?;
    let mut buffer = [0; LINE_MAX_BYTES];
    loop {
        let (length, is_drained) = match socket.read(cx, &mut buffer) {
            Ok(Read::Pending) => return Ok(false),
            Ok(Read::Full(length)) => (length, false),
            Ok(Read::Drained(length)) => (length, true),
            Ok(Read::Eof) | Err(_) => return Err(greeting.failed("the server has closed the connection")),
        };
        input.extend_from_slice(&buffer[..length]);
        let mut used = 0;
        for line in input
            .split_inclusive(|byte| *byte == b'\n')
            .filter(|line| line.ends_with(b"\n"))
        {
            used += line.len();
            if greeting.hear(line.trim_ascii_end())? {
                return Ok(true);
            }
        }
        input.drain(..used);
        if input.len() > LINE_MAX_BYTES {
            return Err(greeting.failed("a line without end"));
        }
        if is_drained {
            return Ok(false);
        }
    }
}
