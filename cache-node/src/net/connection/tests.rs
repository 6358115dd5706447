//! Tests of the connection loop over an in-memory pipe with a chosen capacity.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use protocol::UnixSeconds;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::task::JoinHandle;

use super::{ConnectionEnd, serve};
use crate::clients::{Client, CloseReason, Peer, State};
use crate::clock::Clock;
use crate::config::Config;
use crate::node::{Node, Secrets};
use crate::store::Seconds;

struct ServeOutcome {
    pipe: DuplexStream,
    node: Arc<Node>,
    client: Arc<Client>,
    task: JoinHandle<ConnectionEnd>,
}

/// Starts a node and serves one connection over a pipe that buffers `width` bytes in each direction.
fn connect(width: usize, change: impl FnOnce(&mut Config)) -> ServeOutcome {
    let mut config = Config {
        shutdown_enabled: true,
        ..Config::embedded()
    };
    change(&mut config);
    let clock = Clock::manual(UnixSeconds(1_700_000_000));
    let node = Node::new(config, Secrets::default(), clock).unwrap();
    connect_to(&Arc::new(node), width, 9)
}

/// Opens another connection, with this client id.
fn connect_to(node: &Arc<Node>, width: usize, number: i32) -> ServeOutcome {
    let path = Arc::new("/test".into());
    let client = Arc::new(Client::new(Peer::Unix { path }, number, Seconds(0)));
    let (pipe, served) = duplex(width);
    let task = {
        let (node, client) = (Arc::clone(node), Arc::clone(&client));
        tokio::spawn(async move { serve(served, &node, 0, &client).await })
    };
    ServeOutcome {
        pipe,
        node: Arc::clone(node),
        client,
        task,
    }
}

impl ServeOutcome {
    async fn expect(&mut self, expected: &[u8]) {
        let mut told = vec![0; expected.len()];
        self.pipe.read_exact(&mut told).await.unwrap();
        assert_eq!(
            told.escape_ascii().to_string(),
            expected.escape_ascii().to_string()
        );
    }

    /// Lets `seconds` pass, and returns whether an idle timeout of 3 seconds closes the client then.
    async fn is_idle_after(&self, seconds: u64) -> bool {
        self.settle().await;
        self.node.advance_clock(seconds);
        let now = self.node.store.seconds(self.node.now());
        self.client.is_idle_for(Duration::from_secs(3), now)
    }

    /// Yields until the connection's task has processed all available input.
    async fn settle(&self) {
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
    }
}

#[tokio::test]
async fn requests_are_answered_in_order_and_the_end_is_clean() {
    let mut served = connect(1 << 16, |_| {});
    served
        .pipe
        .write_all(b"set a 0 0 1\r\nx\r\nget a\r\nversion\r\n")
        .await
        .unwrap();
    served
        .expect(b"STORED\r\nVALUE a 0 1\r\nx\r\nEND\r\nVERSION 1.6.40\r\n")
        .await;
    drop(served.pipe);
    assert!(matches!(served.task.await.unwrap(), ConnectionEnd::Closed));
}

#[tokio::test]
async fn quit_closes_after_the_replies() {
    let mut served = connect(1 << 16, |_| {});
    served.pipe.write_all(b"mn\r\nquit\r\n").await.unwrap();
    let mut told = Vec::new();
    served.pipe.read_to_end(&mut told).await.unwrap();
    assert_eq!(told, b"MN\r\n");
    assert!(matches!(served.task.await.unwrap(), ConnectionEnd::Closed));
}

#[tokio::test]
async fn shutdown_ends_the_connection_and_requests_a_stop() {
    let mut served = connect(1 << 16, |_| {});
    served.pipe.write_all(b"shutdown\r\n").await.unwrap();
    assert!(matches!(served.task.await.unwrap(), ConnectionEnd::Shutdown));
}

#[tokio::test]
async fn a_request_may_come_one_byte_at_a_time() {
    let mut served = connect(1 << 16, |_| {});
    for byte in b"set key 5 0 5\r\nhello\r\ngets key none\r\n" {
        served.pipe.write_all(&[*byte]).await.unwrap();
        served.settle().await;
    }
    served.expect(b"STORED\r\nVALUE key 5 5 ").await;
}

#[tokio::test]
async fn a_value_longer_than_any_buffer_comes_and_goes_whole() {
    let value: Vec<u8> = (0..900_000_u32).map(|n| n.to_le_bytes()[0]).collect();
    let mut served = connect(3000, |_| {});
    let request = [
        b"set big 0 0 900000\r\n".as_slice(),
        &value,
        b"\r\nget big\r\nmn\r\n",
    ]
    .concat();
    let (mut read, mut write) = tokio::io::split(served.pipe);
    let writer = tokio::spawn(async move {
        write.write_all(&request).await.unwrap();
        write
    });
    let expected = [
        b"STORED\r\nVALUE big 0 900000\r\n".as_slice(),
        &value,
        b"\r\nEND\r\nMN\r\n",
    ]
    .concat();
    let mut told = vec![0; expected.len()];
    read.read_exact(&mut told).await.unwrap();
    assert!(told == expected);
    drop((read, writer.await.unwrap()));
    served.pipe = duplex(1).0;
    assert!(matches!(served.task.await.unwrap(), ConnectionEnd::Closed));
}

#[tokio::test]
async fn a_client_that_does_not_read_is_not_read_from() {
    let mut served = connect(4096, |_| {});
    let value = "v".repeat(100_000);
    let (mut read, mut write) = tokio::io::split(served.pipe);
    let writer = tokio::spawn(async move {
        write
            .write_all(format!("set k 0 0 100000\r\n{value}\r\n").as_bytes())
            .await
            .unwrap();
        // The replies to this many gets exceed every buffer, so the write must block until the client reads.
        write.write_all(&b"get k\r\n".repeat(1_000)).await.unwrap();
        write
    });
    for _ in 0..2000 {
        tokio::task::yield_now().await;
    }
    assert!(
        !writer.is_finished(),
        "a thousand requests were taken in, and no reply was read"
    );
    assert_eq!(served.client.state(), State::Writing);
    let read_so_far = served.node.totals().bytes_read;
    for _ in 0..2000 {
        tokio::task::yield_now().await;
    }
    assert_eq!(served.node.totals().bytes_read, read_so_far, "went on reading");
    // Once the client starts reading, all replies arrive.
    let mut told = vec![0; 1 << 16];
    let mut total = 0;
    let wanted = 8 + 1_000 * (b"VALUE k 0 100000\r\n".len() + 100_000 + b"\r\nEND\r\n".len());
    while total < wanted {
        total += read.read(&mut told).await.unwrap();
    }
    assert_eq!(total, wanted);
    drop((read, writer.await.unwrap()));
    served.pipe = duplex(1).0;
    assert!(matches!(served.task.await.unwrap(), ConnectionEnd::Closed));
}

#[tokio::test]
async fn a_client_over_the_memory_budget_blocks_no_other_client_before_it_closes() {
    let mut honest = connect(1 << 16, |config| config.connection_memory_bytes = 500_000);
    let set = [b"set big 0 0 400000\r\n", &[b'v'; 400_000][..], b"\r\n"].concat();
    honest.pipe.write_all(&set).await.unwrap();
    honest.expect(b"STORED\r\n").await;
    let mut greedy: Vec<ServeOutcome> = (10..13)
        .map(|number| connect_to(&honest.node, 4096, number))
        .collect();
    for served in &mut greedy {
        // The close callback does nothing, so this test would hang if the node waited for the task to end.
        let clients = &honest.node.workers[0].clients;
        clients.insert(Arc::clone(&served.client), Box::new(|| {}));
        served.pipe.write_all(b"get big\r\n").await.unwrap();
        served.settle().await;
        honest.pipe.write_all(b"mn\r\n").await.unwrap();
        honest.expect(b"MN\r\n").await;
        assert!(honest.node.connection_memory.held_bytes() <= 500_000);
    }
    let reasons = greedy.iter().map(|served| served.client.close_reason());
    assert_eq!(
        reasons.collect::<Vec<_>>(),
        [CloseReason::Memory, CloseReason::Memory, CloseReason::Normal]
    );
    // The dropped reply is not sent: the connection closes after a truncated reply.
    let mut told = Vec::new();
    greedy[0].pipe.read_to_end(&mut told).await.unwrap();
    assert!(told.len() < 10_000, "{}", told.len());
}

#[tokio::test]
async fn a_client_is_idle_except_during_a_partial_request() {
    let mut served = connect(1 << 20, |_| {});
    assert_eq!(served.client.state(), State::Idle);
    served.pipe.write_all(b"set k 0 0 10\r\nhalf").await.unwrap();
    served.settle().await;
    assert_eq!(served.client.state(), State::Reading);
    served.pipe.write_all(b"+other\r\n").await.unwrap();
    served.expect(b"STORED\r\n").await;
    served.settle().await;
    assert_eq!(served.client.state(), State::Idle);
}

#[tokio::test]
async fn a_declared_value_length_allocates_nothing_until_the_data_arrives() {
    let mut served = connect(1 << 20, |config| {
        config.memory_limit_bytes = 4 << 30;
        config.item_size_max_bytes = 1 << 30;
    });
    served
        .pipe
        .write_all(b"set k 0 0 1000000000\r\nfirst bytes")
        .await
        .unwrap();
    served.settle().await;
    assert_eq!(served.client.state(), State::Reading);
    // If the node allocated the declared length up front, a hundred such requests would exhaust its memory.
    drop(served.pipe);
    assert!(matches!(served.task.await.unwrap(), ConnectionEnd::Closed));
}

#[tokio::test]
async fn a_long_turn_is_broken_up() {
    let mut served = connect(1 << 20, |config| config.requests_per_turn = 10);
    served.pipe.write_all(&b"mn\r\n".repeat(95)).await.unwrap();
    served.expect(&b"MN\r\n".repeat(95)).await;
    assert_eq!(served.node.totals().conn_yields, 9);
}

#[tokio::test]
async fn a_draining_node_lets_clients_go_once_they_are_answered() {
    let mut served = connect(1 << 16, |_| {});
    served.pipe.write_all(b"set k 0 0 3\r\na").await.unwrap();
    served.settle().await;
    served.node.draining.store(true, Ordering::Relaxed);
    served.pipe.write_all(b"bc\r\n").await.unwrap();
    let mut told = Vec::new();
    served.pipe.read_to_end(&mut told).await.unwrap();
    assert_eq!(told, b"STORED\r\n");
    assert!(matches!(served.task.await.unwrap(), ConnectionEnd::Closed));
}

#[tokio::test]
async fn a_draining_node_reads_the_requests_that_arrived_during_a_long_pipeline() {
    let mut served = connect(1 << 16, |config| config.requests_per_turn = 1);
    served.pipe.write_all(&b"mn\r\n".repeat(1000)).await.unwrap();
    served.expect(b"MN\r\n").await;
    served.pipe.write_all(b"delete k\r\n").await.unwrap();
    assert_ne!(served.client.state(), State::Idle);
    served.node.draining.store(true, Ordering::Relaxed);
    let mut told = Vec::new();
    served.pipe.read_to_end(&mut told).await.unwrap();
    assert!(told.ends_with(b"MN\r\nNOT_FOUND\r\n"), "{} bytes", told.len());
}

#[tokio::test]
async fn bytes_are_counted_both_ways() {
    let mut served = connect(1 << 16, |_| {});
    served.pipe.write_all(b"version\r\n").await.unwrap();
    served.expect(b"VERSION 1.6.40\r\n").await;
    let totals = served.node.totals();
    assert_eq!((totals.bytes_read, totals.bytes_written), (9, 16));
}

#[tokio::test]
async fn a_slow_upload_is_idle_only_when_it_stops() {
    let mut served = connect(1 << 16, |_| {});
    for byte in b"set key 0 0 5\r\nhel" {
        served.pipe.write_all(&[*byte]).await.unwrap();
        assert!(!served.is_idle_after(3).await);
    }
    assert!(served.is_idle_after(1).await);
}

#[tokio::test]
async fn a_slow_reader_is_idle_only_when_it_stops() {
    for request in ["get 0 1 2 3 4 5 6 7 8 9\r\n", "lru_crawler metadump all\r\n"] {
        let mut served = connect(500, |_| {});
        for key in 0..100 {
            let set = format!("set {key} 0 0 400\r\n{}\r\n", "v".repeat(400));
            served.pipe.write_all(set.as_bytes()).await.unwrap();
            served.expect(b"STORED\r\n").await;
        }
        served.pipe.write_all(request.as_bytes()).await.unwrap();
        for _part in 0..5 {
            served.pipe.read_exact(&mut [0; 500]).await.unwrap();
            assert!(!served.is_idle_after(200).await, "{request}");
        }
        assert!(served.is_idle_after(200).await, "{request}");
    }
}
