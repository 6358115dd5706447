//! Each test waits as a caller does, so a lost wake-up makes it hang until its timeout.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use protocol::UnixSeconds;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::{Link, REPLY_BYTES_MAX, REQUEST_BYTES_MAX, close_all};
use crate::clock::Clock;
use crate::config::Config;
use crate::node::{Node, Secrets};

const TIMEOUT: Duration = Duration::from_secs(120);

fn node(callers: usize) -> Arc<Node> {
    let clock = Clock::manual(UnixSeconds(1_700_000_000));
    let mut node = Node::new(Config::embedded(), Secrets::default(), clock).unwrap();
    node.add_callers(callers);
    Arc::new(node)
}

/// Writes and reads side by side, in one task.
async fn exchange(link: &mut Link, requests: &[u8], expected: &[u8]) {
    let (mut reader, mut writer) = tokio::io::split(link);
    let mut replies = vec![0; expected.len()];
    let both =
        async { tokio::try_join!(biased; writer.write_all(requests), reader.read_exact(&mut replies)) };
    timeout(TIMEOUT, both).await.unwrap().unwrap();
    assert!(
        replies == expected,
        "{}",
        replies[..replies.len().min(200)].escape_ascii()
    );
}

async fn rest_of(mut link: Link) -> Vec<u8> {
    let mut rest = Vec::new();
    timeout(TIMEOUT, link.read_to_end(&mut rest))
        .await
        .unwrap()
        .unwrap();
    rest
}

#[tokio::test]
async fn values_and_pipelines_of_any_size_pass() {
    let mut link = Link::open(&node(1), 0).unwrap();
    for len in [
        0,
        10,
        REQUEST_BYTES_MAX - 20,
        REQUEST_BYTES_MAX,
        REPLY_BYTES_MAX,
        1_000_000,
    ] {
        let value = "v".repeat(len);
        let requests = format!("set k 0 0 {len}\r\n{value}\r\nget k\r\nget k\r\n");
        let hit = format!("VALUE k 0 {len}\r\n{value}\r\nEND\r\n");
        exchange(
            &mut link,
            requests.as_bytes(),
            format!("STORED\r\n{hit}{hit}").as_bytes(),
        )
        .await;
    }
    exchange(
        &mut link,
        &b"get a\r\n".repeat(100_000),
        &b"END\r\n".repeat(100_000),
    )
    .await;
}

#[tokio::test]
async fn each_caller_has_its_own_counters_and_all_are_summed() {
    let node = node(2);
    for caller in 0..2 {
        exchange(&mut Link::open(&node, caller).unwrap(), b"get a\r\n", b"END\r\n").await;
        assert_eq!(
            node.workers[node.config.threads + caller]
                .counters
                .get_misses
                .get(),
            1
        );
    }
    assert_eq!(node.totals().get_misses, 2);
    assert!(Link::open(&node, 2).is_none());
}

#[tokio::test]
async fn the_replies_before_a_close_arrive() {
    let mut link = Link::open(&node(1), 0).unwrap();
    link.write_all(b"get a\r\nquit\r\nget b\r\n").await.unwrap();
    assert_eq!(rest_of(link).await, b"END\r\n");
}

#[tokio::test]
async fn a_fenced_link_executes_nothing_more_although_the_same_thread_fences_it() {
    let node = node(1);
    let [mut old, mut new] = [(); 2].map(|()| Link::open(&node, 0).unwrap());
    exchange(&mut old, b"hearth hello router run 1\r\n", b"HELLO ").await;
    old.write_all(b"set k 0 0 4\r\nlate\r\n").await.unwrap();
    exchange(&mut new, b"hearth fence router run 1\r\n", b"OK\r\n").await;
    assert!(!rest_of(old).await.ends_with(b"STORED\r\n"));
    exchange(&mut new, b"get k\r\n", b"END\r\n").await;
}

#[tokio::test]
async fn a_stop_ends_only_when_no_link_can_use_the_store() {
    let node = node(1);
    let mut link = Link::open(&node, 0).unwrap();
    exchange(&mut link, b"get a\r\n", b"END\r\n").await;
    let waiting = tokio::spawn(rest_of(link));
    tokio::task::yield_now().await;
    node.draining.store(true, Ordering::Relaxed);
    timeout(TIMEOUT, close_all(&node)).await.unwrap();
    assert_eq!(Arc::strong_count(&node), 1);
    assert_eq!(waiting.await.unwrap(), b"");
    assert!(Link::open(&node, 0).is_none());
}
