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
async fn stalled_readers_over_the_memory_budget_block_no_other_client_before_they_close() {
    let mut honest = connect(1 << 16, |config| config.connection_memory_bytes = 18_000);
    let set = [b"set big 0 0 4000\r\n", &[b'v'; 4000][..], b"\r\n"].concat();
    honest.pipe.write_all(&set).await.unwrap();
    honest.expect(b"STORED\r\n").await;
    let mut greedy: Vec<ServeOutcome> = (10..13)
        .map(|number| connect_to(&honest.node, 100, number))
        .collect();
    for served in &mut greedy {
        // The close callback does nothing, so this test would hang if the node waited for the task to end.
        let clients = &honest.node.workers[0].clients;
        clients.insert(Arc::clone(&served.client), Box::new(|| {}));
        served.pipe.write_all(b"get big big\r\n").await.unwrap();
        served.settle().await;
        honest.pipe.write_all(b"mn\r\n").await.unwrap();
        honest.expect(b"MN\r\n").await;
    }
    assert!(
        greedy
            .iter()
            .all(|served| served.client.close_reason() == CloseReason::Normal)
    );
    honest.node.advance_clock(6);
    honest.node.tick_connection_memory();
    assert!(honest.node.connection_memory.held_bytes() <= 18_000);
    let reasons = greedy.iter().map(|served| served.client.close_reason());
    assert_eq!(
        reasons.collect::<Vec<_>>(),
        [CloseReason::Memory, CloseReason::Memory, CloseReason::Normal]
    );
    // The dropped reply is not sent: the connection closes after a truncated reply.
    let mut told = Vec::new();
    greedy[0].pipe.read_to_end(&mut told).await.unwrap();
    assert!(told.len() < 1000, "{}", told.len());
}

/// A value in which each position has its own content.
fn numbered(len: usize, seed: usize) -> Vec<u8> {
    (0..len).map(|at| ((at + seed) % 251).to_le_bytes()[0]).collect()
}

fn set_request(key: &str, value: &[u8]) -> Vec<u8> {
    [
        format!("set {key} 0 0 {}\r\n", value.len()).as_bytes(),
        value,
        b"\r\n",
    ]
    .concat()
}

impl ServeOutcome {
    async fn set(&mut self, key: &str, value: &[u8]) {
        self.pipe.write_all(&set_request(key, value)).await.unwrap();
        self.expect(b"STORED\r\n").await;
    }

    /// Opens another connection over a narrow pipe, and sends a request whose replies it does not read yet.
    async fn ask_without_reading(&self, number: i32, request: &[u8]) -> Self {
        self.ask_over(5000, number, request).await
    }

    /// Opens and registers another connection over a pipe of `width` bytes, and sends `request`.
    async fn ask_over(&self, width: usize, number: i32, request: &[u8]) -> Self {
        let mut reader = connect_to(&self.node, width, number);
        let clients = &self.node.workers[0].clients;
        clients.insert(Arc::clone(&reader.client), Box::new(|| {}));
        reader.pipe.write_all(request).await.unwrap();
        reader.settle().await;
        reader
    }

    async fn rest(mut self) -> Vec<u8> {
        let mut received = Vec::new();
        self.pipe.shutdown().await.unwrap();
        self.pipe.read_to_end(&mut received).await.unwrap();
        received
    }
}

#[tokio::test]
async fn a_waiting_reader_of_any_protocol_holds_no_copy_of_a_large_value() {
    let mut first = connect(1 << 16, |_| {});
    let value = numbered(300_000, 0);
    first.set("k", &value).await;
    let classic = [b"VALUE k 0 300000\r\n", &value[..], b"\r\n"].concat();
    let meta = [b"VA 300000\r\n", &value[..], b"\r\n"].concat();
    let binary_get = [&[0x80, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1][..], &[0; 12], b"k"].concat();
    for (request, ending) in [
        (&b"get k\r\n"[..], [&classic[..], b"END\r\n"].concat()),
        (
            b"get k none k\r\nmn\r\n",
            [&classic[..], &classic, b"END\r\nMN\r\n"].concat(),
        ),
        (b"gat 0 k k\r\n", [&classic[..], &classic, b"END\r\n"].concat()),
        (b"mg k v\r\nmg k v T0\r\n", meta.repeat(2)),
        (b"get k\r\nmg k v\r\n", [&classic[..], b"END\r\n", &meta].concat()),
        (&binary_get, value.clone()),
    ] {
        let reader = first.ask_without_reading(10, request).await;
        let held = first.node.connection_memory.held_bytes();
        assert!(held < 1000, "{}: {held}", request.escape_ascii());
        let received = reader.rest().await;
        // The binary reply begins with a header that has the cas unique.
        let header_bytes = if request == binary_get { 28 } else { 0 };
        assert!(received[header_bytes..] == ending, "{}", request.escape_ascii());
    }
}

#[tokio::test]
async fn many_waiting_readers_of_shorter_values_fit_into_little_memory() {
    for len in [3000, 100_000] {
        let mut first = connect(1 << 16, |config| config.connection_memory_bytes = 2 << 20);
        let value = numbered(len, 0);
        first.set("k", &value).await;
        let keys = 400_000 / len;
        let request = format!("get{}\r\n", " k".repeat(keys));
        let mut readers = Vec::new();
        for number in 10..60 {
            readers.push(first.ask_without_reading(number, request.as_bytes()).await);
        }
        let reply = [format!("VALUE k 0 {len}\r\n").as_bytes(), &value, b"\r\n"].concat();
        for reader in readers {
            assert!(reader.rest().await == [&reply.repeat(keys)[..], b"END\r\n"].concat());
        }
    }
}

fn get_reply(key: &str, value: &[u8]) -> Vec<u8> {
    let header = format!("VALUE {key} 0 {}\r\n", value.len());
    [header.as_bytes(), value, b"\r\nEND\r\n"].concat()
}

/// Replaces one key again and again, with a waiting reader for each version, until a write must wait. Returns the
/// writer and the readers.
async fn replace_until_the_writer_waits() -> (ServeOutcome, Vec<ServeOutcome>) {
    let mut writer = connect(1 << 20, |config| {
        config.memory_limit_bytes = 8 << 20;
        config.connection_memory_bytes = 3 << 20;
    });
    let mut readers = Vec::new();
    for (version, number) in (10..40).enumerate() {
        let request = set_request("k", &numbered(400_000, version));
        writer.pipe.write_all(&request).await.unwrap();
        writer.settle().await;
        if writer.client.state() == State::Queued {
            return (writer, readers);
        }
        writer.expect(b"STORED\r\n").await;
        readers.push(writer.ask_without_reading(number, b"get k\r\n").await);
    }
    panic!("the writer never waits");
}

#[tokio::test]
async fn a_writer_waits_for_the_readers_of_the_values_that_it_has_replaced() {
    let (mut writer, readers) = replace_until_the_writer_waits().await;
    writer.node.advance_clock(4);
    writer.node.tick_connection_memory();
    for (version, reader) in readers.into_iter().enumerate() {
        assert!(reader.rest().await == get_reply("k", &numbered(400_000, version)));
    }
    writer.expect(b"STORED\r\n").await;
    let store = &writer.node.store;
    let now = store.seconds(writer.node.now());
    store.flush(now, now);
    while store.tick(now, 256) {}
    let held = writer.node.connection_memory.held_bytes();
    assert_eq!((store.counters().large_bytes, held), (0, 0));
}

#[tokio::test]
async fn stalled_readers_are_closed_if_a_writer_waits_for_their_memory() {
    let (mut writer, readers) = replace_until_the_writer_waits().await;
    writer.node.advance_clock(6);
    for _tick in 0..2 {
        writer.node.tick_connection_memory();
        writer.settle().await;
    }
    writer.expect(b"STORED\r\n").await;
    let reasons: Vec<_> = readers
        .iter()
        .map(|reader| reader.client.close_reason())
        .collect();
    assert_eq!(reasons.first(), Some(&CloseReason::Memory));
    // The value of the last reader is still that of the item.
    assert_eq!(reasons.last(), Some(&CloseReason::Normal));
}

#[tokio::test]
async fn readers_get_their_values_although_all_items_are_deleted() {
    let mut writer = connect(1 << 16, |config| {
        config.memory_limit_bytes = 16 << 20;
        config.connection_memory_bytes = 2 << 20;
    });
    let mut readers = Vec::new();
    for (version, number) in (10..35).enumerate() {
        writer.set("k", &numbered(400_000, version)).await;
        readers.push(writer.ask_without_reading(number, b"get k\r\n").await);
        writer.pipe.write_all(b"delete k\r\n").await.unwrap();
        writer.expect(b"DELETED\r\n").await;
    }
    for (version, reader) in readers.into_iter().enumerate() {
        assert!(reader.rest().await == get_reply("k", &numbered(400_000, version)));
    }
}

#[tokio::test]
async fn short_writes_go_on_while_long_ones_wait_for_readers() {
    let (writer, readers) = replace_until_the_writer_waits().await;
    let mut other = connect_to(&writer.node, 1 << 16, 8);
    for number in 0..1000 {
        other.set(&format!("other{number}"), &[0; 2000]).await;
        writer.node.tick_connection_memory();
    }
    for (version, reader) in readers.into_iter().enumerate() {
        assert!(reader.rest().await == get_reply("k", &numbered(400_000, version)));
    }
}

/// Fills nearly all of a store with values that clients are reading. Returns an idle connection and the readers.
async fn lend_all_memory() -> (ServeOutcome, Vec<ServeOutcome>) {
    let mut writer = connect(1 << 20, |config| config.memory_limit_bytes = 4 << 20);
    let mut readers = Vec::new();
    for (version, number) in (10..47).enumerate() {
        writer
            .set(&format!("k{version}"), &numbered(100_000, version))
            .await;
        let request = format!("get k{version}\r\n");
        readers.push(writer.ask_without_reading(number, request.as_bytes()).await);
    }
    (writer, readers)
}

#[tokio::test]
async fn a_write_of_any_kind_waits_if_readers_hold_all_memory_and_runs_once() {
    let set = |len| move |number: usize| set_request(&format!("new{number}"), &vec![0; len]);
    let count = |number: usize| format!("ma {number:0200} N0 J7 v\r\n").into_bytes();
    let lease = |number: usize| format!("mg {number:0200} N0\r\n").into_bytes();
    type Request<'a> = &'a dyn Fn(usize) -> Vec<u8>;
    let kinds: [(Request<'_>, &[u8]); 5] = [
        (&set(3000), b"STORED\r\n"),
        (&set(10_000), b"STORED\r\n"),
        (&set(200_000), b"STORED\r\n"),
        (&count, b"VA 1\r\n7\r\n"),
        (&lease, b"HD W\r\n"),
    ];
    for (request, reply) in kinds {
        let (mut writer, readers) = lend_all_memory().await;
        writer.pipe.write_all(b"flush_all\r\n").await.unwrap();
        writer.expect(b"OK\r\n").await;
        let mut replies = vec![0; reply.len()];
        for number in 0.. {
            assert!(number < 20_000, "the writer never waits");
            writer.pipe.write_all(&request(number)).await.unwrap();
            tokio::select! {
                biased;
                read = writer.pipe.read_exact(&mut replies) => assert_eq!(&replies[..read.unwrap()], reply),
                () = until_queued(&writer.client) => break,
            }
        }
        for (version, reader) in readers.into_iter().enumerate() {
            assert!(reader.rest().await == get_reply(&format!("k{version}"), &numbered(100_000, version)));
        }
        writer.expect(reply).await;
        assert_eq!(writer.node.totals().store_no_memory, 0);
    }
}

async fn until_queued(client: &Client) {
    while client.state() != State::Queued {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn readers_that_only_keep_other_items_out_are_closed_after_a_long_stall() {
    let (mut writer, mut readers) = lend_all_memory().await;
    for version in 0..15 {
        writer
            .pipe
            .write_all(format!("delete k{version}\r\n").as_bytes())
            .await
            .unwrap();
        writer.expect(b"DELETED\r\n").await;
    }
    let node = &writer.node;
    for (seconds, closed) in [(20, 0), (20, 14)] {
        node.advance_clock(seconds);
        readers[0].pipe.read_exact(&mut [0; 5000]).await.unwrap();
        writer.settle().await;
        node.store.tick(node.store.seconds(node.now()), 256);
        node.tick_connection_memory();
        let reasons = readers.iter().map(|reader| reader.client.close_reason());
        assert_eq!(
            reasons.filter(|reason| *reason == CloseReason::Memory).count(),
            closed
        );
    }
}

#[tokio::test]
async fn an_unfinished_upload_is_invisible_and_leaves_nothing() {
    let mut first = connect(1 << 16, |_| {});
    first.set("k", b"old").await;
    let request = set_request("k", &numbered(500_000, 0));
    let writer = first.ask_over(1 << 20, 10, &request[..400_000]).await;
    assert_eq!(writer.client.state(), State::Uploading);
    assert!(first.node.connection_memory.held_bytes() < 100);
    first.pipe.write_all(b"get k\r\n").await.unwrap();
    first.expect(&get_reply("k", b"old")).await;
    assert_eq!(writer.rest().await, b"");
    assert_eq!(first.node.store.counters().large_bytes, 0);
}

#[tokio::test]
async fn an_upload_that_finds_no_memory_is_read_to_its_end_and_refused() {
    let mut first = connect(1 << 16, |config| {
        (config.memory_limit_bytes, config.evict) = (4 << 20, false)
    });
    for number in 0..7 {
        first.set(&format!("k{number}"), &numbered(500_000, number)).await;
    }
    let request = [set_request("k0", &numbered(900_000, 0)), b"get k0\r\n".to_vec()].concat();
    first.pipe.write_all(&request).await.unwrap();
    first
        .expect(b"SERVER_ERROR out of memory storing object\r\nEND\r\n")
        .await;
    assert_eq!(first.node.store.counters().large_bytes, 3_000_000);
}

/// Opens 20 connections that have each sent most of a long request. Returns them and the end of the request.
async fn slow_writers() -> (Vec<ServeOutcome>, Vec<u8>) {
    let first = connect(1 << 16, |config| {
        // The values are too large for the share of uploads, so they need buffers.
        config.memory_limit_bytes = 3 << 19;
        config.connection_memory_bytes = 3 << 20;
    });
    let mut request = set_request("k", &numbered(500_000, 0));
    let end = request.split_off(400_000);
    let mut writers = Vec::new();
    for number in 10..30 {
        writers.push(first.ask_over(1 << 20, number, &request).await);
    }
    (writers, end)
}

#[tokio::test]
async fn long_requests_wait_for_room_and_a_slow_one_gives_way() {
    let (mut writers, end) = slow_writers().await;
    let mut last = writers.pop().unwrap();
    last.pipe.write_all(&end).await.unwrap();
    assert!(!last.is_idle_after(1000).await);
    assert_eq!(last.client.state(), State::Queued);
    for _tick in 0..49 {
        last.node.tick_connection_memory();
        last.settle().await;
    }
    last.expect(b"STORED\r\n").await;
    for writer in &mut writers {
        writer.pipe.write_all(&end).await.unwrap();
    }
    for writer in &mut writers {
        writer.expect(b"STORED\r\n").await;
    }
}

#[tokio::test]
async fn stalled_writers_are_closed_if_others_wait_for_their_memory() {
    let (writers, _end) = slow_writers().await;
    for _tick in 0..51 {
        writers[0].node.tick_connection_memory();
        writers[0].settle().await;
    }
    let closed = writers
        .iter()
        .map(|writer| writer.client.close_reason() == CloseReason::Memory);
    assert!(closed.eq((0..20).map(|number| number < 2)));
}

#[tokio::test]
async fn stalled_uploads_are_closed_if_others_wait_for_memory() {
    let first = connect(1 << 16, |config| {
        config.memory_limit_bytes = 4 << 20;
        config.connection_memory_bytes = 2 << 20;
    });
    let (request, mut writers) = (set_request("k", &numbered(400_000, 0)), Vec::new());
    for number in 10..20 {
        writers.push(first.ask_over(1 << 20, number, &request[..100_000]).await);
    }
    first.node.advance_clock(6);
    for _tick in 0..25 {
        first.node.tick_connection_memory();
        first.settle().await;
    }
    let closed = writers
        .iter()
        .map(|writer| writer.client.close_reason() == CloseReason::Memory);
    assert!(closed.eq((0..10).map(|number| number < 2)));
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
    assert!(served.node.store.counters().segment_bytes <= 1 << 20);
    // If the node allocated the declared length up front, a hundred such requests would exhaust its memory.
    drop(served.pipe);
    assert!(matches!(served.task.await.unwrap(), ConnectionEnd::Closed));
}

#[tokio::test]
async fn a_long_burst_is_broken_up() {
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
