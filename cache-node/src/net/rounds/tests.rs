//! Tests of batched I/O with real sockets. Clients and node share one thread, so several clients' requests
//! land in the same batch.

use std::sync::Arc;

use protocol::UnixSeconds;
use socket_ring::Ring;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::{JoinSet, yield_now};

use super::{Agenda, ConnectionEnd, ROUND_READ_BYTES, Registration, Rounds};
use crate::clients::{Client, CloseReason, Peer, State};
use crate::clock::Clock;
use crate::config::Config;
use crate::node::{Node, Secrets};
use crate::store::Seconds;

impl Registration for Arc<Client> {
    fn client(&self) -> &Arc<Client> {
        self
    }

    fn leave(&self, _end: &ConnectionEnd) {}
}

struct Server {
    node: Arc<Node>,
    agenda: Arc<Agenda>,
}

/// Starts two test servers: one with io_uring, if the system allows it, and one without.
fn servers() -> [Server; 2] {
    [Ring::new().ok(), None].map(|ring| {
        let clock = Clock::manual(UnixSeconds(1_700_000_000));
        let node = Arc::new(Node::new(Config::embedded(), Secrets::default(), clock).unwrap());
        let agenda = Arc::<Agenda>::default();
        let server = Server {
            node: Arc::clone(&node),
            agenda: Arc::clone(&agenda),
        };
        tokio::spawn(async move { Rounds::new(&node, 0, agenda, ring).run().await });
        server
    })
}

impl Server {
    /// Connects a client. The node's send buffer for it is small.
    async fn connect(&self) -> (TcpStream, Arc<Client>) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_send_buffer_size(16 << 10).unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(1).unwrap();
        let local = listener.local_addr().unwrap();
        let stream = TcpStream::connect(local).await.unwrap();
        let (served, remote) = listener.accept().await.unwrap();
        [&stream, &served]
            .map(|end| end.set_nodelay(true))
            .into_iter()
            .for_each(Result::unwrap);
        let client = Arc::new(Client::new(Peer::Tcp { remote, local }, 9, Seconds(0)));
        self.agenda
            .admit(super::Wire::Plain(served), Box::new(Arc::clone(&client)));
        (stream, client)
    }
}

/// Returns a `set` request for `key` with a value of `len` bytes, and the expected reply to a `get` of that
/// key.
fn item(key: usize, len: usize) -> (String, String) {
    let value: String = (key..key + len)
        .map(|at| ["a", "b", "c", "d", "e"][at % 5])
        .collect();
    (
        format!("set {key} 0 0 {len} noreply\r\n{value}\r\n"),
        format!("VALUE {key} 0 {len}\r\n{value}\r\nEND\r\n"),
    )
}

async fn expect(stream: &mut TcpStream, reply: &str) {
    let mut found = vec![0; reply.len()];
    stream.read_exact(&mut found).await.unwrap();
    assert!(
        found == reply.as_bytes(),
        "{:.80}",
        found.escape_ascii().to_string()
    );
}

#[tokio::test]
async fn each_client_gets_its_own_replies_whatever_the_size_of_its_requests() {
    for server in servers() {
        let mut streams = Vec::new();
        for _client in 0..70 {
            streams.push(server.connect().await.0);
        }
        let mut clients = JoinSet::new();
        for (key, mut stream) in streams.into_iter().enumerate() {
            clients.spawn(async move {
                // The lengths vary by client, so that one client's request exactly fills the buffer of a
                // batched read.
                for len in [10, ROUND_READ_BYTES - key, 10, 10, 20_000, 10, 300] {
                    let (set, reply) = item(key, len);
                    let request = format!("{set}get {key}\r\n");
                    let (first, second) = request.split_at(if len == 300 { 4 * key } else { 0 });
                    stream.write_all(first.as_bytes()).await.unwrap();
                    yield_now().await;
                    stream.write_all(second.as_bytes()).await.unwrap();
                    expect(&mut stream, &reply).await;
                }
                // The last request and the end of the stream arrive together.
                stream
                    .write_all([&b"mn\r\n"[..], b"mn\r\nquit\r\n"][key % 2])
                    .await
                    .unwrap();
                stream.shutdown().await.unwrap();
                let mut rest = String::new();
                stream.read_to_string(&mut rest).await.unwrap();
                assert_eq!(rest, "MN\r\n");
            });
        }
        clients.join_all().await;
    }
}

#[tokio::test]
async fn replies_that_a_socket_does_not_take_are_sent_later_and_in_order() {
    for server in servers() {
        let mut clients = JoinSet::new();
        let connections = [
            server.connect().await,
            server.connect().await,
            server.connect().await,
        ];
        for (key, (mut stream, client)) in connections.into_iter().enumerate() {
            clients.spawn(async move {
                let (set, reply) = item(key, 3_000);
                stream.write_all(set.as_bytes()).await.unwrap();
                let mut asked = 0;
                while client.state() != State::Writing {
                    stream
                        .write_all(format!("get {key}\r\n").as_bytes())
                        .await
                        .unwrap();
                    asked += 1;
                    yield_now().await;
                }
                stream.write_all(b"mn\r\n").await.unwrap();
                expect(&mut stream, &(reply.repeat(asked) + "MN\r\n")).await;
            });
        }
        clients.join_all().await;
        while server.node.connection_memory.held_bytes() > 0 {
            yield_now().await;
        }
    }
}

#[tokio::test]
async fn ending_a_closed_client_again_leaves_the_next_one_in_its_seat() {
    for server in servers() {
        let clients = &server.node.workers[0].clients;
        let (mut stream, first) = server.connect().await;
        for _time in 0..2 {
            stream.write_all(b"mn\r\n").await.unwrap();
            expect(&mut stream, "MN\r\n").await;
            if clients.end(CloseReason::Idle, |client| std::ptr::eq(client, &*first)) == clients.len() {
                assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
                stream = server.connect().await.0;
            }
        }
        stream.write_all(b"mn\r\n").await.unwrap();
        expect(&mut stream, "MN\r\n").await;
    }
}
