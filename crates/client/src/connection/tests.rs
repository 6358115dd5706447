//! Tests of `Connection` against a scripted server on an in-memory stream.

use std::io;
use std::time::Duration;

use protocol::{FlushAll, Get, Key, Keys, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::Connection;
use crate::ReplyKind;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Connects to a fake server that expects each request in `said` and sends the paired reply. After that the
/// server stays silent.
fn before(said: &'static [(&'static str, &'static str)]) -> Connection<DuplexStream> {
    patient(TIMEOUT, said)
}

fn patient(timeout: Duration, said: &'static [(&'static str, &'static str)]) -> Connection<DuplexStream> {
    let (ours, mut theirs) = duplex(1 << 16);
    tokio::spawn(async move {
        for (request, answer) in said {
            let mut came = vec![0; request.len()];
            theirs.read_exact(&mut came).await?;
            assert_eq!(String::from_utf8_lossy(&came), *request);
            theirs.write_all(answer.as_bytes()).await?;
        }
        std::future::pending::<io::Result<()>>().await
    });
    Connection::over(ours, timeout)
}

#[tokio::test]
async fn queued_requests_are_sent_together_and_answered_in_order() {
    let mut connection = before(&[(
        "delete a\r\nmd YSBi b\r\nflush_all\r\n",
        "DELETED\r\nNF\r\nOK\r\n",
    )]);
    assert!(connection.queue_delete(b"a") && connection.queue_delete(b"a b"));
    assert!(!connection.queue_delete(b"") && !connection.queue_delete(&[b'a'; 251]));
    let delay = None;
    let noreply = false;
    connection.queue(&Request::FlushAll(FlushAll { delay, noreply }));
    for kind in [ReplyKind::Deleted, ReplyKind::NotFound, ReplyKind::Ok] {
        assert_eq!(connection.reply().await.expect("a reply").kind, kind);
    }
}

#[tokio::test]
async fn an_unexpected_reply_is_reported_after_all_replies_arrive() {
    let mut connection = before(&[
        ("delete a\r\ndelete b\r\n", "SERVER_ERROR no\r\nDELETED\r\n"),
        ("get a\r\n", "VALUE a 0 1\r\nx\r\nEND\r\n"),
    ]);
    assert!(connection.queue_delete(b"a") && connection.queue_delete(b"b"));
    let error = connection.expect(&[ReplyKind::Deleted]).await.expect_err("no");
    assert!(error.to_string().contains("SERVER_ERROR no"), "{error}");
    let get = Request::Get(Get {
        with_cas: false,
        touch: None,
        keys: Keys::one(Key::new(b"a").expect("a key")).expect("without a blank"),
    });
    assert_eq!(connection.ask(&get).await.expect("the next").kind, ReplyKind::Hit);
}

#[tokio::test]
async fn statistics_and_lists_are_read_however_long() {
    let mut connection = before(&[
        ("stats\r\n", "STAT pid 1\r\nSTAT version 1 2\r\nEND\r\n"),
        ("list\r\n", "key=a\r\nkey=b\nEND\r\n"),
    ]);
    let stats = connection.stats().await.expect("statistics");
    assert_eq!((stats.len(), stats["version"].as_str()), (2, "1 2"));
    connection.ask_for_lines(b"list\r\n").await.expect("sent");
    for line in ["key=a", "key=b", "END"] {
        assert_eq!(connection.line().await.expect("a line"), line);
    }
}

#[tokio::test]
async fn a_request_to_a_silent_server_times_out() {
    let mut connection = patient(Duration::from_millis(1), &[]);
    let error = connection.ask(&Request::Version).await.expect_err("silence");
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
}
