//! Reads a server's item count and key list.

use std::borrow::BorrowMut;
use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::BytesMut;
use client::Version;
use placement::selection::Selection;
use tracing::info;

use super::plain::{Connection, connection};
use crate::selection;
use crate::server::Server;
use crate::spool::Spool;
use crate::stats::ServerStats;
use crate::tls::Tls;

/// The read timeout while a server lists its keys. It is generous, because the server serves clients at the
/// same time.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The first and the longest pause before a busy server is asked again.
const BUSY_PAUSE_MIN: Duration = Duration::from_millis(100);
const BUSY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Silence after which a key list may have ended without `END`.
const QUIET: Duration = Duration::from_millis(300);
/// The first memcached release that ends a key list with `END`.
const ENDS_LISTS: Version = Version(1, 5, 4);
/// The beginnings of replies that refuse a key list only for the moment.
const PASSING: [&[u8]; 5] = [
    b"NOTSTARTED",
    b"ERROR Too many open connections",
    b"ERROR locked",
    b"ERROR an unknown error",
    b"SERVER_ERROR out of memory",
];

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

/// Reads a server's listing of its items, which has one line for each item. The list is complete, or reading it
/// fails.
pub struct KeyList<C> {
    connection: C,
    /// The first line, which was read ahead to check that the server sends a list.
    first: Option<BytesMut>,
    /// Whether the reply to a `version` is still to come. It was sent to detect the end of the list.
    awaits_version: bool,
    is_over: bool,
    /// Whether a node filters the list, and reports how many keys it has looked at.
    is_selected: bool,
    examined: u64,
    /// The lines that were read ahead.
    spool: Spool,
}

impl<C: BorrowMut<Connection>> KeyList<C> {
    /// Requests the list of all keys.
    ///
    /// memcached sends one list at a time, and answers `BUSY` meanwhile. This waits for its turn, which takes
    /// minutes on a large server. A caller that cannot wait must drop the future.
    pub async fn begin(connection: C) -> Result<Self, InspectError> {
        Self::request(connection, b"lru_crawler metadump all\r\n", false).await
    }

    /// Requests the list of `keys` from a server that [takes selections](selection::Forgotten::of). The list also has
    /// lines without a key, which show that the server is at work.
    pub async fn of(connection: C, keys: &Selection) -> Result<Self, InspectError> {
        Self::request(connection, &selection::command(keys, "list")?, true).await
    }

    async fn request(connection: C, ask: &[u8], is_selected: bool) -> Result<Self, InspectError> {
        let mut list = Self {
            connection,
            first: None,
            awaits_version: false,
            is_over: false,
            is_selected,
            examined: 0,
            spool: Spool::default(),
        };
        let mut pause = BUSY_PAUSE_MIN;
        loop {
            list.connection.borrow_mut().ask_for_lines(ask).await?;
            let mut line = list.line().await?;
            // Newer memcached versions send `OK` before the list.
            if line.as_deref() == Some(b"OK") {
                line = list.line().await?;
            }
            match line {
                Some(line) if line.starts_with(b"BUSY") => list.skip_version().await?,
                Some(line) if PASSING.iter().any(|start| line.starts_with(start)) => {
                    return Err(incomplete(&line).into());
                }
                Some(line) if list.count(&line).is_none() => {
                    return Err(InspectError::Refused(String::from_utf8_lossy(&line).into_owned()));
                }
                first => return Ok(Self { first, ..list }),
            }
            tokio::time::sleep(pause).await;
            if pause < BUSY_PAUSE_MAX && pause * 2 >= BUSY_PAUSE_MAX {
                info!("a server is busy with another key list: the router waits for its turn");
            }
            pause = BUSY_PAUSE_MAX.min(pause * 2);
        }
    }

    /// Returns the next line, or `None` at the end of the list. The connection can then be reused.
    pub async fn next(&mut self) -> io::Result<Option<BytesMut>> {
        match self.spool.pop().await? {
            None => self.receive().await,
            line => Ok(line),
        }
    }

    /// How many of its keys the server has listed or passed over so far.
    pub const fn examined(&self) -> u64 {
        self.examined
    }

    /// Whether the server sends only selected keys.
    pub const fn is_selected(&self) -> bool {
        self.is_selected
    }

    /// Reads the list at full speed, and keeps the lines that are `wanted` for [`Self::next`]. While a slow reader has
    /// memcached's list, any other request for a list blocks a thread of that server.
    ///
    /// If neither `directory` nor a temporary directory has room for all lines, the rest stays with the server, and is not filtered.
    pub async fn read_ahead(
        &mut self,
        directory: &Path,
        mut wanted: impl FnMut(&[u8]) -> bool,
    ) -> io::Result<()> {
        while let Some(line) = self.receive().await? {
            if wanted(&line) && !self.spool.push(&line, directory).await {
                info!(folder = %directory.display(), "the directory has no room for a whole key list, so the server sends it slowly");
                break;
            }
        }
        Ok(())
    }

    async fn receive(&mut self) -> io::Result<Option<BytesMut>> {
        let line = match self.first.take() {
            None => self.line().await?,
            first => first,
        };
        if let Some(line) = &line {
            self.examined += self.count(line).ok_or_else(|| incomplete(line))?;
        }
        Ok(line)
    }

    /// How many examined keys a line stands for. `None` if it is no line of a list.
    fn count(&self, line: &[u8]) -> Option<u64> {
        match line.starts_with(b"key=") {
            true => Some(u64::from(!self.is_selected)),
            false => str::from_utf8(line.strip_prefix(b"examined=")?)
                .ok()?
                .parse()
                .ok(),
        }
    }

    /// Returns the next line of the reply, or `None` at its end.
    async fn line(&mut self) -> io::Result<Option<BytesMut>> {
        while !self.is_over {
            let connection = self.connection.borrow_mut();
            // Most lines have arrived already, and need no timer.
            let line = match connection.buffered_line() {
                Some(line) => Ok(Ok(line)),
                None => tokio::time::timeout(QUIET, connection.line()).await,
            };
            let line = match line {
                Ok(line) => line?,
                Err(_) if self.awaits_version => connection.line().await?,
                Err(_) => {
                    // The reply to `version` arrives after the list and so marks its end.
                    self.awaits_version = true;
                    connection
                        .ask_for_lines(protocol::encode::request::VERSION)
                        .await?;
                    continue;
                }
            };
            let version = if self.awaits_version {
                line.strip_prefix(b"VERSION ")
            } else {
                None
            };
            match version {
                Some(version) if Version::read(version).is_some_and(|version| version < ENDS_LISTS) => {
                    self.awaits_version = false;
                }
                Some(_) => return Err(incomplete(&line)),
                None if &line[..] == b"END" => self.skip_version().await?,
                None => return Ok(Some(line)),
            }
            self.is_over = true;
        }
        Ok(None)
    }

    /// Reads the reply to a `version` that was sent, so that it is not taken for a part of the next list.
    async fn skip_version(&mut self) -> io::Result<()> {
        if !std::mem::take(&mut self.awaits_version) {
            return Ok(());
        }
        match self.connection.borrow_mut().line().await? {
            line if line.starts_with(b"VERSION ") => Ok(()),
            line => Err(incomplete(&line)),
        }
    }
}

/// Before this release, memcached holds a lock that other requests need while the reader of `metadump hash` is slow.
const LISTS_HASH_TABLE: Version = Version(1, 6, 19);

/// Requests the list of all keys in memcached's hash table. Unlike the list of its queues, it leaves out no item.
/// Returns `None` if the server does not offer it.
pub async fn exact_key_list(
    connection: &mut Connection,
) -> Result<Option<KeyList<&mut Connection>>, InspectError> {
    if connection
        .version()
        .await?
        .is_none_or(|version| version < LISTS_HASH_TABLE)
    {
        return Ok(None);
    }
    match KeyList::request(connection, b"lru_crawler metadump hash\r\n", false).await {
        Err(InspectError::Refused(_)) => Ok(None),
        list => list.map(Some),
    }
}

/// Whether a server refuses to list its keys. It is asked for the last slab class, which has few items or none.
pub async fn refuses_key_lists(connection: Connection) -> bool {
    let list = KeyList::request(connection, b"lru_crawler metadump 63\r\n", false).await;
    matches!(list, Err(InspectError::Refused(_)))
}

fn incomplete(line: &[u8]) -> io::Error {
    let line = String::from_utf8_lossy(line);
    io::Error::other(format!("its key list is not complete: it says {line:?}"))
}

/// Extracts and percent-decodes the key from a line such as `key=a%20b exp=-1 …`.
pub fn listed_key(line: &[u8]) -> Option<Vec<u8>> {
    let written = line.strip_prefix(b"key=")?.split(|byte| *byte == b' ').next()?;
    if !written.contains(&b'%') {
        return Some(written.to_vec());
    }
    let key: Vec<u8> = percent_encoding::percent_decode(written).collect();
    // Reject a key with an invalid percent escape, which the decoder leaves as text. Each valid escape makes
    // the key two bytes shorter.
    let escapes = written.iter().filter(|byte| **byte == b'%').count();
    (key.len() + 2 * escapes == written.len()).then_some(key)
}

/// Returns the number of items on a server, from its `curr_items` statistic.
pub async fn items(server: &Server, tls: &Tls) -> io::Result<u64> {
    let stats = ServerStats::ask(&mut open(server, tls).await?).await?;
    Ok(stats.items.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

    use super::{Connection, InspectError, KeyList, listed_key};

    /// Lists the keys of a server that gives `replies` to the requests for a list, one after the other. The last
    /// one repeats. `~` stands for a line end, and `…` for a second of silence.
    async fn keys(version: &'static str, replies: &'static [&'static str]) -> Result<usize, InspectError> {
        let (near, far) = tokio::io::duplex(1024);
        tokio::spawn(async move {
            let mut far = BufReader::new(far);
            let mut line = String::new();
            let mut round = 0;
            while far.read_line(&mut line).await.unwrap() > 0 {
                let reply = match std::mem::take(&mut line).trim_end() {
                    "version" => format!("VERSION {version}~"),
                    _ => {
                        round += 1;
                        replies[round.min(replies.len()) - 1].to_owned()
                    }
                };
                for (number, part) in reply.replace('~', "\r\n").split('…').enumerate() {
                    tokio::time::sleep(Duration::from_secs(number.min(1) as u64)).await;
                    let _ = far.write_all(part.as_bytes()).await;
                }
            }
        });
        let connection = Connection::over(Box::new(near), Duration::from_secs(5));
        let mut list = KeyList::begin(connection).await?;
        let mut count = 0;
        while list.next().await?.is_some() {
            count += 1;
        }
        Ok(count)
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_is_complete_or_fails() {
        const BUSY_FOR_MINUTES: [&str; 700] = {
            let mut replies = ["BUSY~"; 700];
            replies[699] = "key=a~END~";
            replies
        };
        let cases: [(_, &[&str], _); 10] = [
            ("1.6.18", &["key=a~…key=b~…END~"], "2"),
            ("1.6.45", &["OK~END~"], "0"),
            ("1.6.18", &["…BUSY~", "key=a~key=b~END~"], "2"),
            ("1.6.18", &["…BUSY~", "…BUSY~", "…key=a~END~"], "1"),
            ("1.6.18", &BUSY_FOR_MINUTES, "1"),
            ("1.4.33", &["…BUSY~", "key=a~"], "1"),
            ("1.6.18", &["key=a~"], "try again"),
            (
                "1.6.18",
                &["key=a~ERROR locked try again later~END~"],
                "try again",
            ),
            ("1.6.18", &["ERROR Too many open connections~"], "try again"),
            ("1.6.18", &["ERROR metadump not allowed~"], "refused"),
        ];
        for (version, replies, expected) in cases {
            let found = match keys(version, replies).await {
                Ok(count) => count.to_string(),
                Err(error) if error.is_retryable() => "try again".to_owned(),
                Err(_) => "refused".to_owned(),
            };
            assert_eq!(found, expected, "{version}: {:?}", replies[0]);
        }
    }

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
