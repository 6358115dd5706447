//! The sockets that simulated processes use.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::machine_state::Machine;
use super::sockets::{Backlog, End, Link, Segment, Socket};
use super::world::{is_running, with};

/// One end of a simulated TCP connection. Its send buffer never fills.
#[derive(Debug)]
pub struct Stream(End);

/// Connects the current machine to `address`. Waits as long as the simulated link blocks traffic.
///
/// # Errors
/// No process listens there, or a link refuses.
pub async fn connect(address: SocketAddr) -> io::Result<Stream> {
    let here = Machine::current();
    let mut machines = (0..with(|world| world.machines.len())).map(Machine);
    let there = machines.find(|machine| machine.address() == address.ip());
    let there = there.ok_or(ErrorKind::HostUnreachable)?;
    let round_trip = with(|world| world.latency(here, there) + world.latency(there, here));
    if !round_trip.is_zero() {
        tokio::time::sleep(round_trip).await;
    }
    poll_fn(|cx| {
        with(|world| {
            let links = [world.link(here, there), world.link(there, here)];
            let network = &mut world.network;
            if links.contains(&Link::Holds) || !world.machines[here.0].is_alive {
                network.connecting.push(cx.waker().clone());
                return Poll::Pending;
            }
            let backlog = network.listeners.get_mut(&(there, address.port()));
            let backlog = match backlog {
                Some(backlog) if !links.contains(&Link::Refuses) => backlog,
                _ => return Poll::Ready(Err(ErrorKind::ConnectionRefused.into())),
            };
            let end = End(network.connections.len(), 0);
            network.connections.push([here, there].map(Socket::new));
            backlog.waiting.push_back(end.other());
            if let Some(acceptor) = backlog.acceptor.take() {
                acceptor.wake();
            }
            Poll::Ready(Ok(Stream(end)))
        })
    })
    .await
}

/// A port of the current machine. It stays open until the process ends.
#[derive(Debug)]
pub struct Listener(Machine, u16);

impl Listener {
    pub fn bind(port: u16) -> Self {
        with(|world| {
            if world.here().is_alive {
                world
                    .network
                    .listeners
                    .insert((world.current, port), Backlog::default());
            }
            Self(world.current, port)
        })
    }

    pub async fn accept(&self) -> Stream {
        poll_fn(|cx| {
            with(|world| {
                let Some(backlog) = world.network.listeners.get_mut(&(self.0, self.1)) else {
                    return Poll::Pending;
                };
                backlog.acceptor = Some(cx.waker().clone());
                backlog
                    .waiting
                    .pop_front()
                    .map(Stream)
                    .map_or(Poll::Pending, Poll::Ready)
            })
        })
        .await
    }
}

impl Stream {
    /// Both ends of a connection within the current process.
    pub fn pair() -> (Self, Self) {
        with(|world| {
            let end = End(world.network.connections.len(), 0);
            world
                .network
                .connections
                .push([world.current; 2].map(Socket::new));
            (Self(end), Self(end.other()))
        })
    }

    /// Lets the connection fail when a link has held its bytes for `held_max`, as `TCP_USER_TIMEOUT` does.
    pub fn give_up_after(&self, held_max: std::time::Duration) {
        with(|world| world.network.socket(self.0).held_max = Some(held_max));
    }

    /// Resets the connection, and drops the bytes that have not left the machine.
    pub fn abort(&self) {
        with(|world| world.close(self.0, true));
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if is_running() {
            with(|world| world.close(self.0, false));
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        with(|world| {
            let socket = world.network.socket(self.0);
            let length = socket.received.len().min(into.remaining());
            if length > 0 {
                into.put_slice(&socket.received.make_contiguous()[..length]);
                socket.received.drain(..length);
            } else if socket.is_reset && !socket.is_finished {
                return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
            } else if !socket.is_finished {
                socket.reader = Some(cx.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(Ok(()))
        })
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        with(|world| {
            let socket = world.network.socket(self.0);
            let machine = socket.machine;
            if !socket.is_open || socket.is_reset || !world.step(machine) {
                return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
            }
            world.write(self.0, bytes);
            Poll::Ready(Ok(bytes.len()))
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        with(|world| world.send(self.0, Segment::Finish));
        Poll::Ready(Ok(()))
    }
}
