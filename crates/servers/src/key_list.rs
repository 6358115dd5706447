//! Looks into a server: how many items it has, and which keys.

use std::borrow::BorrowMut;
use std::io;
use std::time::Duration;

use bytes::BytesMut;

use super::plain::{Connection, connection};
use crate::server::Server;
use crate::tls::Tls;

/// How long a server may be silent. It lists keys while it serves clients.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long it may take until another's crawl is over.
const BUSY_MAX: Duration = Duration::from_secs(60);
/// How often that is looked at.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
/// When a list has been silent for so long, it may be over: memcached 1.4.31 to 1.5.3 do not say so.
const QUIET: Duration = Duration::from_millis(300);

/// Why a server does not show, or delete, what it has.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// Nobody can read it either, at the moment.
    #[error("it cannot be reached: {0}")]
    Unreachable(#[from] io::Error),
    /// It serves, and will neither be emptied nor list its keys.
    #[error("it says {0:?}")]
    Refused(String),
}

/// A connection for long answers.
pub async fn open(server: &Server, tls: &Tls) -> io::Result<Connection> {
    connection(server, tls, SILENCE_MAX).await
}

/// The items that a server lists, one to a line.
pub struct KeyList<C> {
    connection: C,
    /// A line that was read to see whether there is a list.
    first: Option<BytesMut>,
    /// `version` was sent behind the list, to see where that ends.
    asked_version: bool,
    is_over: bool,
}

impl<C: BorrowMut<Connection>> KeyList<C> {
    /// Asks for the list of all keys.
    pub async fn begin(connection: C) -> Result<Self, InspectError> {
        let mut list = Self {
            connection,
            first: None,
            asked_version: false,
            is_over: false,
        };
        let mut waited = Duration::ZERO;
        loop {
            // Not by `hash`: while the reader takes its time, memcached then keeps a lock that other requests need, our deletes
            // among them.
            let ask = b"lru_crawler metadump all\r\n";
            list.connection.borrow_mut().ask_for_lines(ask).await?;
            let mut line = list.next().await?;
            // Newer ones say so first.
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

    /// The next line; nothing at the end. The connection can then be used for something else.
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
                    // The reply comes behind the list.
                    self.asked_version = true;
                    connection
                        .ask_for_lines(protocol::encode::request::VERSION)
                        .await?;
                    continue;
                }
            };
            let is_version = self.asked_version && line.starts_with(b"VERSION ");
            if &line[..] == b"END" && self.asked_version {
                // The reply to `version` is still to come.
                continue;
            }
            self.is_over = is_version || &line[..] == b"END";
            return Ok((!self.is_over).then_some(line));
        }
    }
}

/// The key of `key=a%20b exp=-1 …`.
pub fn listed_key(line: &[u8]) -> Option<Vec<u8>> {
    let written = line.strip_prefix(b"key=")?.split(|byte| *byte == b' ').next()?;
    Some(percent_encoding::percent_decode(written).collect())
}

/// How many items the server has.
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
