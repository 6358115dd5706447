//! Sends the deletes for database changes over a connection to one of this router's workers. The routes
//! recognise them as the router's own, and take them to every server from which a client could read the key.
//!
//! A delete that fails only because a server is down is left to the ledger of pending deletes. After any
//! other failure, the change waits until the delete has been sent again.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::BytesMut;
use invalidation::{Ack, AckOutcome, Ledger};
use servers::clock;
use servers::stream::Stream;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tracing::warn;

use super::Database;
use super::outbox::{Delete, Key, Outbox, Outcome};
use crate::wire::failure::UpstreamError;

/// Maximum number of deletes awaiting a reply.
const IN_FLIGHT_MAX: usize = 1000;
/// How many bytes of delete requests are buffered for one write.
const WRITE_BYTES: usize = 64 * 1024;
/// How long to wait before reconnecting to a worker.
const RECONNECT: Duration = Duration::from_millis(20);
/// Maximum key length: for plain memcached keys, and for keys that need base64 encoding.
const KEY_MAX_BYTES: usize = 250;
const ENCODED_KEY_MAX_BYTES: usize = 186;

/// A callback that opens a client connection to a worker. The error `NotConnected` means that the router no
/// longer accepts requests.
pub type Connect = Arc<dyn Fn() -> io::Result<Box<dyn Stream>> + Send + Sync>;

fn is_plain(key: &[u8]) -> bool {
    key.iter().all(|byte| *byte > b' ' && *byte != 0x7F)
}

/// Whether `key` has a valid length for a memcached key.
pub fn is_key(key: &[u8]) -> bool {
    let max = if is_plain(key) {
        KEY_MAX_BYTES
    } else {
        ENCODED_KEY_MAX_BYTES
    };
    (1..=max).contains(&key.len())
}

/// Writes the request that deletes a key.
pub fn encode(key: &[u8], out: &mut BytesMut) {
    if is_plain(key) {
        out.extend_from_slice(b"delete ");
        out.extend_from_slice(key);
        out.extend_from_slice(b"\r\n");
    } else {
        out.extend_from_slice(b"md ");
        out.extend_from_slice(BASE64_STANDARD.encode(key).as_bytes());
        out.extend_from_slice(b" b\r\n");
    }
}

/// The outcome of a delete, as read from its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Said {
    Deleted,
    /// Some servers missed the delete, and a pending delete is queued for them.
    Pending,
    Failed,
    /// A server or a route rejected the delete. A retry may succeed after its settings have changed.
    Refused,
}

pub fn said(reply: &[u8]) -> Said {
    let is_pending = |error: UpstreamError| error.leaves_pending() && error.line().trim_ascii_end() == reply;
    match reply.split(|byte| *byte == b' ').next().unwrap_or_default() {
        b"DELETED" | b"NOT_FOUND" | b"HD" | b"NF" => Said::Deleted,
        _ if UpstreamError::ALL.into_iter().any(is_pending) => Said::Pending,
        b"SERVER_ERROR" => Said::Failed,
        _ => Said::Refused,
    }
}

/// Keys that have pending deletes, and whether those were saved to disk.
type Kept = (Vec<Key>, AckOutcome);

/// The task that sends the deletes.
pub(super) struct Sender<'d> {
    database: &'d Database,
    ledger: &'d Ledger,
    outbox: Outbox,
    /// The keys that wait for a reply, in the order of their requests.
    sent: VecDeque<Key>,
    /// The channel that reports when pending deletes have been saved. It is bounded in practice, because each
    /// queued key is in it at most once.
    kept: (mpsc::UnboundedSender<Kept>, mpsc::UnboundedReceiver<Kept>),
    was_refused: bool,
}

impl<'d> Sender<'d> {
    pub(super) fn new(database: &'d Database, ledger: &'d Ledger) -> Self {
        Self {
            database,
            ledger,
            outbox: Outbox::default(),
            sent: VecDeque::new(),
            kept: mpsc::unbounded_channel(),
            was_refused: false,
        }
    }

    /// Sends deletes until the router accepts no more requests.
    pub(super) async fn run(mut self, open: &Connect, mut orders: mpsc::Receiver<Delete>) {
        loop {
            match open() {
                Ok(stream) => {
                    if self.send(stream, &mut orders).await.is_ok() {
                        return;
                    }
                    while let Some(key) = self.sent.pop_front() {
                        self.answered(&key, Outcome::Failed);
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::NotConnected => return,
                // Connecting to a worker failed, probably because of too many open files. The deletes stay
                // queued for the next attempt.
                Err(_) => {}
            }
            tokio::time::sleep(RECONNECT).await;
        }
    }

    /// Sends deletes over one connection. Returns `Ok` when the order channel closes, and an error when the
    /// connection ends.
    async fn send(
        &mut self,
        stream: impl AsyncRead + AsyncWrite,
        orders: &mut mpsc::Receiver<Delete>,
    ) -> io::Result<()> {
        let (mut read, mut write) = tokio::io::split(stream);
        let mut input = BytesMut::new();
        let mut out = BytesMut::new();
        loop {
            let now = clock::now();
            let has_room =
                |sent: &VecDeque<Key>, out: &BytesMut| sent.len() < IN_FLIGHT_MAX && out.len() < WRITE_BYTES;
            while has_room(&self.sent, &out)
                && let Some(key) = self.outbox.next(now)
            {
                encode(&key, &mut out);
                self.sent.push_back(key);
            }
            self.database.counts.waiting.set(self.outbox.len());
            let wakeup = if has_room(&self.sent, &out) {
                self.outbox.next_wakeup()
            } else {
                None
            };
            tokio::select! {
                biased;
                length = read.read_buf(&mut input) => match length? {
                    0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                    _ => self.read_replies(&mut input),
                },
                length = write.write_buf(&mut out), if !out.is_empty() => {
                    length?;
                }
                Some((keys, kept)) = self.kept.1.recv() => {
                    let until = clock::now() + self.database.rules.load().store_within;
                    let outcome = if kept == AckOutcome::Durable { Outcome::Pending { until } } else { Outcome::Failed };
                    keys.iter().for_each(|key| self.answered(key, outcome));
                }
                order = orders.recv() => {
                    let Some(order) = order else { return Ok(()) };
                    let more = std::iter::from_fn(|| orders.try_recv().ok()).take(IN_FLIGHT_MAX);
                    [order].into_iter().chain(more).for_each(|order| self.outbox.add(order));
                }
                () = until(wakeup), if wakeup.is_some() => {}
            }
        }
    }

    fn read_replies(&mut self, input: &mut BytesMut) {
        let mut pending = Vec::new();
        while let Some(end) = memchr::memchr(b'\n', input) {
            let line = input.split_to(end + 1);
            let Some(key) = self.sent.pop_front() else {
                continue;
            };
            let reply = line.trim_ascii_end();
            match said(reply) {
                Said::Deleted => self.answered(&key, Outcome::Done),
                Said::Pending if self.ledger.are_durable() => pending.push(key),
                Said::Pending | Said::Failed => self.answered(&key, Outcome::Failed),
                Said::Refused => {
                    if !std::mem::replace(&mut self.was_refused, true) {
                        warn!(reply = %reply.escape_ascii(), "a delete for a change of the database was refused: trying again");
                    }
                    self.answered(&key, Outcome::Failed);
                }
            }
        }
        if !pending.is_empty() {
            let kept = self.kept.0.clone();
            let report = move |outcome| drop(kept.send((pending.clone(), outcome)));
            self.ledger.when_kept(Ack::new(report));
        }
    }

    fn answered(&mut self, key: &Key, outcome: Outcome) {
        match outcome {
            _ if self.outbox.is_unmarked(key) => {}
            Outcome::Done | Outcome::Pending { .. } => self.database.counts.deletes.add(1),
            Outcome::Failed => self.database.counts.failures.add(1),
        }
        if self.outbox.answered(key, outcome, clock::now()) {
            self.was_refused &= self.outbox.len() > 0;
        }
    }
}

async fn until(at: Option<std::time::Instant>) {
    if let Some(at) = at {
        tokio::time::sleep_until(at.into()).await;
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::{Said, UpstreamError, encode, is_key, said};

    #[test]
    fn keys_are_sent_so_that_any_byte_arrives() {
        for (key, line) in [
            (&b"user:7"[..], "delete user:7\r\n"),
            (b"a b", "md YSBi b\r\n"),
            (b"a\r\nflush_all", "md YQ0KZmx1c2hfYWxs b\r\n"),
            ("é".as_bytes(), "delete é\r\n"),
        ] {
            let mut out = BytesMut::new();
            encode(key, &mut out);
            assert_eq!(out, line.as_bytes());
            assert!(is_key(key));
        }
        for (key, good) in [
            (vec![], false),
            (vec![b'a'; 250], true),
            (vec![b'a'; 251], false),
            (vec![b' '; 187], false),
        ] {
            assert_eq!(is_key(&key), good, "{}", key.len());
        }
    }

    #[test]
    fn only_a_delete_that_was_executed_is_done() {
        for (reply, expected) in [
            (&b"DELETED"[..], Said::Deleted),
            (b"NF", Said::Deleted),
            (UpstreamError::Timeout.line(), Said::Pending),
            (UpstreamError::Busy.line(), Said::Failed),
            (b"CLIENT_ERROR unauthenticated", Said::Refused),
            (b"ERROR", Said::Refused),
        ] {
            assert_eq!(said(reply.trim_ascii_end()), expected, "{}", reply.escape_ascii());
        }
    }
}
