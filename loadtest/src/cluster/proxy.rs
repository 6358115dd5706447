//! A TCP relay on loopback in front of one node. It partitions or slows the node without root and without
//! changing the node.
//!
//! During a partition, bytes are buffered rather than lost. This matches TCP, which retransmits dropped
//! packets once the network heals, so that a surviving connection resumes. The relay has its own thread,
//! because the load generator's thread is busy.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::clock;

/// Maximum number of bytes that the relay reads from a socket at once.
const CHUNK_LEN: usize = 16 * 1024;
/// Maximum number of buffered chunks per connection and direction. Reading pauses at this limit.
const DELAYED_MAX: usize = 256;

/// How the TCP relay in front of a node currently treats traffic. The relay simulates network faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Passage {
    #[default]
    Open,
    /// Holds all traffic, to simulate packet loss.
    Held,
    /// Forwards all traffic, and delays replies by this duration.
    Delayed(Duration),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    ToNode,
    ToClient,
}

/// A running relay. Dropping it stops the relay and closes all of its connections.
#[derive(Debug)]
pub(crate) struct Proxy {
    /// The relay's listening address, which clients connect to.
    pub address: SocketAddr,
    passage: watch::Sender<Passage>,
    _stop: mpsc::Sender<()>,
}

impl Proxy {
    /// Starts a relay that forwards connections to `target`.
    pub(crate) fn start(target: SocketAddr) -> io::Result<Self> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let (passage, passages) = watch::channel(Passage::Open);
        let (stop, stopped) = mpsc::channel(1);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        std::thread::Builder::new()
            .name(format!("relay {}", address.port()))
            .spawn(move || runtime.block_on(relay(listener, passages, target, stopped)))?;
        Ok(Self {
            address,
            passage,
            _stop: stop,
        })
    }

    pub(crate) fn set(&self, passage: Passage) {
        self.passage.send_replace(passage);
    }
}

async fn relay(
    listener: std::net::TcpListener,
    passages: watch::Receiver<Passage>,
    target: SocketAddr,
    mut stopped: mpsc::Receiver<()>,
) {
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(%error, "a relay could not listen");
            return;
        }
    };
    let mut connections = tokio::task::JoinSet::new();
    loop {
        tokio::select! {
            // No message is ever sent. Dropping the sender stops the relay.
            _ = stopped.recv() => return,
            accepted = listener.accept() => match accepted {
                Ok((client, _)) => {
                    connections.spawn(connection(client, passages.clone(), target));
                }
                Err(error) => tracing::warn!(%error, "a relay could not accept"),
            },
            Some(_) = connections.join_next(), if !connections.is_empty() => {}
        }
    }
}

/// Relays one client connection until either side closes it.
async fn connection(client: TcpStream, passages: watch::Receiver<Passage>, target: SocketAddr) {
    // If the node is down, reset the client's connection at once. That is the closest a relay can get to
    // refusing it.
    let Ok(node) = TcpStream::connect(target).await else {
        reset(&client);
        return;
    };
    let (Ok(()), Ok(())) = (client.set_nodelay(true), node.set_nodelay(true)) else {
        return;
    };
    let mut client = client;
    let mut node = node;
    let (from_client, to_client) = client.split();
    let (from_node, to_node) = node.split();
    tokio::select! {
        () = carry(from_client, to_node, passages.clone(), Way::ToNode) => {}
        () = carry(from_node, to_client, passages.clone(), Way::ToClient) => {}
    }
}

/// Makes the connection close with a TCP reset instead of a FIN.
fn reset(stream: &TcpStream) {
    // If setting the option fails, the connection closes normally, which the peer also notices.
    let _ = SockRef::from(stream).set_linger(Some(Duration::ZERO));
}

/// Forwards bytes in one direction until the source closes or a write fails.
async fn carry(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut passages: watch::Receiver<Passage>,
    way: Way,
) {
    let (sender, mut chunks) = mpsc::channel::<(Instant, Vec<u8>)>(DELAYED_MAX);
    let read = async move {
        let mut chunk = vec![0; CHUNK_LEN];
        loop {
            match from.read(&mut chunk).await {
                Ok(0) | Err(_) => return,
                Ok(n) => {
                    let came = clock::now().into();
                    if sender.send((came, chunk[..n].to_vec())).await.is_err() {
                        return;
                    }
                }
            }
        }
    };
    let write = async {
        while let Some((came, chunk)) = chunks.recv().await {
            if !may_pass(came, &mut passages, way).await || to.write_all(&chunk).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        // When the reader finishes, it closes the channel. Keep running, so that the buffered chunks are
        // still written.
        () = async { read.await; std::future::pending().await } => {}
        () = write => {}
    }
}

/// Waits until bytes received at `came` may be forwarded. Returns false if the relay has stopped.
async fn may_pass(came: Instant, passages: &mut watch::Receiver<Passage>, way: Way) -> bool {
    loop {
        let now = *passages.borrow_and_update();
        match now {
            Passage::Delayed(delay) if way == Way::ToClient => {
                tokio::time::sleep_until(came + delay).await;
                return true;
            }
            Passage::Open | Passage::Delayed(_) => return true,
            Passage::Held => {
                if passages.changed().await.is_err() {
                    return false;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::{Passage, Proxy};
    use crate::clock;

    const SHORT: Duration = Duration::from_millis(100);
    const LONG: Duration = Duration::from_secs(10);

    /// Starts an echo server and returns a relay in front of it.
    async fn echo() -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let (mut read, mut write) = stream.split();
                    let _ = tokio::io::copy(&mut read, &mut write).await;
                });
            }
        });
        Proxy::start(address).unwrap()
    }

    async fn comes_back(stream: &mut TcpStream, within: Duration) -> bool {
        let mut byte = [0];
        matches!(
            tokio::time::timeout(within, stream.read_exact(&mut byte)).await,
            Ok(Ok(_))
        )
    }

    #[tokio::test]
    async fn held_bytes_are_delivered_after_the_partition_ends() {
        let proxy = echo().await;
        let mut stream = TcpStream::connect(proxy.address).await.unwrap();
        stream.write_all(b"a").await.unwrap();
        assert!(comes_back(&mut stream, LONG).await);
        proxy.set(Passage::Held);
        stream.write_all(b"b").await.unwrap();
        assert!(!comes_back(&mut stream, SHORT).await);
        proxy.set(Passage::Open);
        assert!(comes_back(&mut stream, LONG).await);
    }

    #[tokio::test]
    async fn a_delay_adds_up_and_nothing_is_reordered() {
        let proxy = echo().await;
        proxy.set(Passage::Delayed(SHORT));
        let mut stream = TcpStream::connect(proxy.address).await.unwrap();
        let began = clock::now();
        stream.write_all(b"abc").await.unwrap();
        let mut heard = [0; 3];
        stream.read_exact(&mut heard).await.unwrap();
        assert_eq!(&heard, b"abc");
        assert!(began.elapsed() >= SHORT, "{:?}", began.elapsed());
    }

    #[tokio::test]
    async fn a_node_that_is_down_looks_down() {
        let proxy = Proxy::start(([127, 0, 0, 1], 1).into()).unwrap();
        // The relay may reset the connection before `connect` returns.
        if let Ok(mut stream) = TcpStream::connect(proxy.address).await {
            let mut byte = [0];
            assert!(stream.read_exact(&mut byte).await.is_err());
        }
    }
}
