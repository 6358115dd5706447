//! Reads a server's item count and key list.

use std::borrow::BorrowMut;
use std::io;
use std::time::Duration;

use bytes::BytesMut;

use super::plain::{Connection, connection};
use crate::server::Server;
use crate::tls::Tls;

/// The read timeout while a server lists its keys. It is generous, because the server serves clients at the
/// same time.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long to wait for another client's LRU crawl to finish.
const BUSY_MAX: Duration = Duration::from_secs(60);
/// Retry interval while the LRU crawler is busy.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
/// Silence after which a key list may have ended. memcached 1.4.31 to 1.5.3 send no end marker.
const QUIET: Duration = Duration::from_millis(300);

/// Why a server's items could not be listed or deleted.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// The server is unreachable, so clients cannot read its items either.
    #[error("it cannot be reached: {0}")]
    Unreachable(#[from] io::Error),
    /// The server is up but refuses to flush or to list its keys.
    #[error("it says {0:?}")]
    Refused(String),
}

impl InspectError {
    /// Whether the same call can succeed later, without a change by the operator.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unreachable(_))
    }
}

/// Opens a connection with a timeout that suits long replies.
pub async fn open(server: &Server, tls: &Tls) -> io::Result<Connection> {
    connection(server, tls, SILENCE_MAX).await
}

/// Reads a server's listing of its items, which has one line for each item.
pub struct KeyList<C> {
    connection: C,
    /// The first line, which was read ahead to check that the server sends a list.
    first: Option<BytesMut>,
    /// Whether `version` was sent to detect the end of the list.
    asked_version: bool,
    is_over: bool,
}

impl<C: BorrowMut<Connection>> KeyList<C> {
    /// Requests the list of all keys.
    pub async fn begin(connection: C) -> Result<Self, InspectError> {
        let mut list = Self {
            connection,
            first: None,
            asked_version: false,
            is_over: false,
        };
        let mut waited = Duration::ZERO;
        loop {
            // Do not use `metadump hash`. With a slow reader, memcached would hold a lock that other requests
            // need, including our deletes.
            let ask = b"lru_crawler metadump all\r\n";
            list.connection.borrow_mut().ask_for_lines(ask).await?;
            let mut line = list.next().await?;
            // Newer memcached versions send `OK` before the list.
            if line.as_deref() == Some(b"OK") {
                line = list.next().await?;
            }
            match line {
                None => return Ok(list),
                Some(line) if line.starts_with(b"key=") => {
                    list.first = Some(line);
                    return Ok(list);
                }
                Some(line) if line.starts_with(b"BUSY") && waited < BUSY_MAX => {}
                Some(line) => return Err(InspectError::Refused(String::from_utf8_lossy(&line).into_owned())),
            }
            tokio::time::sleep(BUSY_PAUSE).await;
            waited += BUSY_PAUSE;
        }
    }

    /// Returns the next line, or `None` at the end of the list. The connection can then be reused.
    pub async fn next(&mut self) -> io::Result<Option<BytesMut>> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        if self.is_over {
            return Ok(None);
        }
        loop {
            let connection = self.connection.borrow_mut();
            let line = match tokio::time::timeout(QUIET, connection.line()).await {
                Ok(line) => line?,
                Err(_) if self.asked_version => connection.line().await?,
                Err(_) => {
                    // The reply to `version` arrives after the list and so marks its end.
                    self.asked_version = true;
                    connection
                        .ask_for_lines(protocol::encode::request::VERSION)
                        .await?;
                    continue;
                }
            };
            let is_version = self.asked_version && line.starts_with(b"VERSION ");
            if &line[..] == b"END" && self.asked_version {
                // Read on after `END`, because the reply to the `version` command that followed the listing
                // is still to come.
                continue;
            }
            self.is_over = is_version || &line[..] == b"END";
            return Ok((!self.is_over).then_some(line));
        }
    }
}

/// Extracts and percent-decodes the key from a line such as `key=a%20b exp=-1 …`.
pub fn listed_key(line: &[u8]) -> Option<Vec<u8>> {
    let written = line.strip_prefix(b"key=")?.split(|byte| *byte == b' ').next()?;
    let key: Vec<u8> = percent_encoding::percent_decode(written).collect();
    // Reject a key with an invalid percent escape, which the decoder leaves as text. Each valid escape makes
    // the key two bytes shorter.
    let escapes = written.iter().filter(|byte| **byte == b'%').count();
    (key.len() + 2 * escapes == written.len()).then_some(key)
}

/// Returns the number of items on a server, from its `curr_items` statistic.
pub async fn items(server: &Server, tls: &Tls) -> io::Result<u64> {
    let stats = open(server, tls).await?.stats().await?;
    Ok(stats
        .get("curr_items")
        .and_then(|count| count.parse().ok())
        .unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::listed_key;

    #[test]
    fn keys_are_listed_with_their_odd_bytes_written_as_numbers() {
        for (line, key) in [
            ("key=a exp=-1 la=1 cas=1 fetch=no cls=1 size=61", Some(&b"a"[..])),
            ("key=a%20b%25c exp=-1", Some(b"a b%c")),
            ("key=%FF%00 exp=0", Some(b"\xff\0")),
            ("key=a%2 exp=0", None),
            ("END", None),
        ] {
            assert_eq!(listed_key(line.as_bytes()).as_deref(), key, "{line}");
        }
    }
}
