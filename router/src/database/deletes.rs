//! Sends the deletes for database changes over a client connection to one of this router's workers. They
//! therefore reach every server that a client's delete reaches.

use std::io;
use std::os::unix::net::UnixStream as StdStream;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Buf as _, BytesMut};
use changes::Template;
use servers::clock;
use servers::key_list::listed_key;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tracing::warn;

use super::kept::SavedDeletes;
use super::outbox::{Delete, Outbox, Outcome};
use super::{Database, Durability};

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
pub(crate) type Connect = Arc<dyn Fn() -> io::Result<StdStream> + Send + Sync>;

fn connect(connect: &Connect) -> io::Result<UnixStream> {
    let stream = connect()?;
    stream.set_nonblocking(true)?;
    UnixStream::from_std(stream)
}

fn is_plain(key: &[u8]) -> bool {
    key.iter().all(|byte| *byte > b' ' && *byte != 0x7F)
}

/// Whether `key` has a valid length for a memcached key.
pub(super) fn is_key(key: &[u8]) -> bool {
    let max = if is_plain(key) {
        KEY_MAX_BYTES
    } else {
        ENCODED_KEY_MAX_BYTES
    };
    (1..=max).contains(&key.len())
}

/// Writes the request that deletes a key.
fn encode(key: &[u8], out: &mut BytesMut) {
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

/// Classifies the reply to a delete. `None` means that the router rejected it permanently.
fn outcome(reply: &[u8]) -> Option<Outcome> {
    let word = reply.split(|byte| *byte == b' ').next().unwrap_or_default();
    match word {
        b"DELETED" | b"NOT_FOUND" | b"HD" | b"NF" => Some(Outcome::Done),
        b"SERVER_ERROR" => Some(Outcome::Failed),
        _ => None,
    }
}

/// Sends deletes until the router accepts no more requests.
pub(super) async fn run(
    database: Arc<Database>,
    open: Connect,
    mut kept: SavedDeletes,
    mut outbox: Outbox,
    mut orders: mpsc::Receiver<(Delete, Durability)>,
) {
    loop {
        match connect(&open) {
            Ok(stream) => {
                let ended = send_deletes(&database, stream, &mut kept, &mut outbox, &mut orders).await;
                outbox.disconnected();
                if let Ok(()) = ended {
                    return;
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotConnected => return,
            // Probably too many open files. The deletes stay queued for the retry.
            Err(_) => {}
        }
        tokio::time::sleep(RECONNECT).await;
    }
}

/// Sends deletes over one connection. Returns `Ok` when the order channel closes, and an error when the
/// connection ends.
async fn send_deletes(
    database: &Database,
    mut stream: UnixStream,
    kept: &mut SavedDeletes,
    outbox: &mut Outbox,
    orders: &mut mpsc::Receiver<(Delete, Durability)>,
) -> io::Result<()> {
    let (mut read, mut write) = stream.split();
    let (mut input, mut out) = (BytesMut::new(), BytesMut::new());
    loop {
        let now = clock::now();
        while outbox.in_flight() < IN_FLIGHT_MAX
            && out.len() < WRITE_BYTES
            && let Some(key) = outbox.next(now)
        {
            encode(key, &mut out);
        }
        database.counts.waiting.set(outbox.len());
        let wakeup = outbox
            .next_wakeup()
            .filter(|_| outbox.in_flight() < IN_FLIGHT_MAX);
        tokio::select! {
            order = orders.recv() => match order {
                None => return Ok(()),
                Some((delete, Durability::Own)) => outbox.add_kept(delete, kept),
                Some((delete, Durability::Log)) => outbox.add(delete),
            },
            length = read.read_buf(&mut input) => {
                if length? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                let now = clock::now();
                let repeat_after = database.rules.load().repeat_after;
                while let Some(end) = input.iter().position(|byte| *byte == b'\n') {
                    let reply = input[..end].trim_ascii_end();
                    let outcome = outcome(reply).unwrap_or_else(|| {
                        warn!(reply = %String::from_utf8_lossy(reply), "a delete for a change of the database was refused");
                        Outcome::Done
                    });
                    match outcome {
                        Outcome::Done => database.counts.deletes.add(1),
                        Outcome::Failed => database.counts.failures.add(1),
                    }
                    outbox.answered(outcome, repeat_after, now, kept);
                    input.advance(end + 1);
                }
            }
            length = write.write_buf(&mut out), if !out.is_empty() => {
                length?;
            }
            () = until(wakeup), if wakeup.is_some() => {}
        }
    }
}

async fn until(at: Option<std::time::Instant>) {
    if let Some(at) = at {
        tokio::time::sleep_until(at.into()).await;
    }
}

/// Adds the keys that match one of the templates `forms`, from all servers that answer. After an error, the
/// list is incomplete.
pub(super) async fn keys_like(open: &Connect, forms: &[Template], keys: &mut Vec<Vec<u8>>) -> io::Result<()> {
    let mut stream = connect(open)?;
    stream.write_all(b"lru_crawler metadump all\r\n").await?;
    let mut lines = BufReader::new(stream);
    let mut line = Vec::new();
    loop {
        line.clear();
        if lines.read_until(b'\n', &mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let text = line.trim_ascii_end();
        if text == b"END" {
            return Ok(());
        }
        let Some(key) = listed_key(text) else {
            return Err(io::Error::other(String::from_utf8_lossy(text).into_owned()));
        };
        if forms.iter().any(|form| form.may_make(&key)) {
            keys.push(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::{Outcome, encode, is_key, outcome};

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
    fn a_server_error_means_try_again() {
        for (reply, expected) in [
            ("DELETED", Some(Outcome::Done)),
            ("NF", Some(Outcome::Done)),
            ("SERVER_ERROR timeout", Some(Outcome::Failed)),
            ("CLIENT_ERROR bad command line format", None),
        ] {
            assert_eq!(outcome(reply.as_bytes()), expected, "{reply}");
        }
    }
}
