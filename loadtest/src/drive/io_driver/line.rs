//! The task that maintains one connection and reads its replies.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::AsyncReadExt;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

use super::connections::Command;
use super::{At, Core, Failure, Inner, State};
use crate::access::Endpoint;

const READ_LEN: usize = 16 * 1024;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const RECONNECT_MIN: Duration = Duration::from_millis(5);
const RECONNECT_MAX: Duration = Duration::from_millis(250);

/// Connects, reads replies until the connection fails, and reconnects with backoff.
pub(super) async fn keep_connected<C: Core>(inner: Rc<Inner<C>>, number: usize, endpoint: Endpoint) {
    let mut pause = RECONNECT_MIN;
    loop {
        match connect(&endpoint).await {
            Ok((read, write)) => {
                pause = RECONNECT_MIN;
                {
                    let mut state = inner.state.borrow_mut();
                    state.connections.lines[number].socket = Some(write);
                    state.connections.lines[number].up = true;
                    let now = inner.now();
                    inner.iterate(&mut state, now);
                }
                inner.connected.notify_waiters();
                let error = serve(&inner, number, read).await;
                inner.hang_up(number, error);
            }
            Err(error) => inner.state.borrow_mut().connections.lines[number].last_error = Some(error),
        }
        if inner.state.borrow().connections.lines[number].command == Command::End {
            return;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(RECONNECT_MAX);
    }
}

async fn connect(endpoint: &Endpoint) -> io::Result<(OwnedReadHalf, OwnedWriteHalf)> {
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, endpoint.socket()).await??;
    Ok(stream.into_split())
}

/// Reads replies until the connection closes or fails, and returns the cause.
async fn serve<C: Core>(inner: &Inner<C>, number: usize, mut read: OwnedReadHalf) -> io::Error {
    poll_fn(|cx| {
        loop {
            let state = &mut inner.state.borrow_mut();
            let line = &mut state.connections.lines[number];
            if line.command != Command::Serve {
                return Poll::Ready(io::ErrorKind::ConnectionAborted.into());
            }
            if line.blocked && read.as_ref().poll_write_ready(cx).is_ready() {
                line.flush();
            }
            match poll_read(&mut read, line.requests.input(), cx) {
                Poll::Pending => {
                    match &mut line.waker {
                        Some(waker) => waker.clone_from(cx.waker()),
                        none => *none = Some(cx.waker().clone()),
                    }
                    return Poll::Pending;
                }
                Poll::Ready(Ok(0)) => return Poll::Ready(io::ErrorKind::UnexpectedEof.into()),
                Poll::Ready(Err(error)) => return Poll::Ready(error),
                Poll::Ready(Ok(_)) => {
                    let now = inner.now();
                    let State {
                        core, connections, ..
                    } = &mut **state;
                    let heard = connections.lines[number]
                        .requests
                        .read(core, At { now, line: number });
                    if let Err(broken) = heard {
                        return Poll::Ready(io::Error::new(io::ErrorKind::InvalidData, broken));
                    }
                    inner.iterate(state, now);
                }
            }
        }
    })
    .await
}

fn poll_read(
    read: &mut OwnedReadHalf,
    input: &mut BytesMut,
    cx: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    input.reserve(READ_LEN);
    // The `read_buf` future keeps no state between polls, so recreating it each time loses no data.
    pin!(read.read_buf(input)).poll(cx)
}

impl<C: Core> Inner<C> {
    /// Handles a lost connection: fails its pending requests and lets the load generator continue.
    fn hang_up(&self, number: usize, error: io::Error) {
        let now = self.now();
        let mut state = self.state.borrow_mut();
        let State {
            core, connections, ..
        } = &mut *state;
        let line = &mut connections.lines[number];
        line.socket = None;
        line.up = false;
        line.blocked = false;
        if line.command == Command::Break {
            line.command = Command::Serve;
        }
        let why = if error.kind() == io::ErrorKind::InvalidData {
            Failure::Nonsense
        } else {
            Failure::Disconnected
        };
        tracing::debug!(address = %line.address, %error, "connection ended");
        line.last_error = Some(error);
        line.requests.reset(why, core, At { now, line: number });
        self.iterate(&mut state, now);
    }
}
