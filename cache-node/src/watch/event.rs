//! `watch` events and their log lines, with memcached's fields and order (logger.c).

use std::io::Write as _;
use std::time::Duration;

use super::EventKinds;
use crate::clients::{Client, CloseReason, Peer};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};

/// A `watch` event. Each `len` is the length of a value.
#[derive(Debug)]
pub(crate) enum Event<'a> {
    /// A client looked up a key. `len` is `None` on a miss.
    Fetched {
        key: &'a [u8],
        len: Option<usize>,
        client: i32,
    },
    /// A client tried to store an item.
    Stored {
        key: &'a [u8],
        status: &'static str,
        command: &'static str,
        ttl: u32,
        len: usize,
        client: i32,
    },
    /// A client deleted an item.
    Deleted {
        key: &'a [u8],
        command: &'static str,
        len: usize,
    },
    /// An item was evicted.
    Evicted {
        key: &'a [u8],
        fetched: bool,
        ttl: Option<u32>,
        idle: u32,
        len: usize,
    },
    /// A client connected.
    Opened(&'a Client),
    /// A client disconnected.
    Closed(&'a Client, CloseReason),
}

impl Event<'_> {
    pub(super) const fn class(&self) -> EventKinds {
        match self {
            Self::Fetched { .. } => EventKinds::FETCHERS,
            Self::Stored { .. } => EventKinds::MUTATIONS,
            Self::Deleted { .. } => EventKinds::DELETIONS,
            Self::Evicted { .. } => EventKinds::EVICTIONS,
            Self::Opened(_) | Self::Closed(..) => EventKinds::CONNEVENTS,
        }
    }

    /// Formats the event as a `watch` log line, with the Unix time `at` and the sequence number `number`.
    pub(super) fn line(&self, at: Duration, number: u64) -> Vec<u8> {
        let mut line = Vec::with_capacity(256);
        let seconds = at.as_secs();
        let micros = at.subsec_micros();
        // Writing to memory cannot fail.
        let _infallible = write!(line, "ts={seconds}.{micros} gid={number} type=");
        let _infallible = match self {
            Self::Fetched { key, len, client } => {
                line.extend_from_slice(b"item_get");
                key_of(&mut line, key);
                let status = if len.is_some() { "found" } else { "not_found" };
                let len = len.unwrap_or(0);
                writeln!(line, " status={status} clsid=1 cfd={client} size={len}")
            }
            Self::Stored {
                key,
                status,
                command,
                ttl,
                len,
                client,
            } => {
                line.extend_from_slice(b"item_store");
                key_of(&mut line, key);
                writeln!(
                    line,
                    " status={status} cmd={command} ttl={ttl} clsid=1 cfd={client} size={len}"
                )
            }
            Self::Deleted { key, command, len } => {
                line.extend_from_slice(b"deleted");
                key_of(&mut line, key);
                writeln!(line, " cmd={command} clsid=1 size={len}")
            }
            Self::Evicted {
                key,
                fetched,
                ttl,
                idle,
                len,
            } => {
                line.extend_from_slice(b"eviction");
                key_of(&mut line, key);
                let fetched = if *fetched { "yes" } else { "no" };
                let ttl = ttl.map_or(-1, i64::from);
                writeln!(line, " fetch={fetched} ttl={ttl} la={idle} clsid=1 size={len}")
            }
            Self::Opened(client) => {
                line.extend_from_slice(b"conn_new");
                peer_of(&mut line, client.peer());
                writeln!(line, " cfd={}", client.number())
            }
            Self::Closed(client, reason) => {
                line.extend_from_slice(b"conn_close");
                peer_of(&mut line, client.peer());
                writeln!(line, " reason={} cfd={}", reason.word(), client.number())
            }
        };
        line
    }
}

fn peer_of(line: &mut Vec<u8>, peer: &Peer) {
    let _infallible = match peer {
        Peer::Tcp { remote, .. } => {
            write!(line, " rip={} rport={} transport=tcp", remote.ip(), remote.port())
        }
        Peer::Unix { .. } | Peer::Local => write!(line, " rip=unix rport=0 transport=local"),
    };
}

fn key_of(line: &mut Vec<u8>, key: &[u8]) {
    line.extend_from_slice(b" key=");
    percent_encode(line, key);
}

/// Appends a percent-encoded key (RFC 3986), so that it is a single word whatever bytes it contains.
pub(crate) fn percent_encode(out: &mut impl Extend<u8>, key: &[u8]) {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    percent_encoding::percent_encode(key, RESERVED).for_each(|part| out.extend(part.bytes()));
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Event;

    fn line(event: &Event<'_>) -> String {
        String::from_utf8(event.line(Duration::new(5, 6_000), 7)).unwrap()
    }

    #[test]
    fn event_lines_have_memcacheds_format() {
        let event = Event::Fetched {
            key: b"a\x01\xff/",
            len: None,
            client: 9,
        };
        assert_eq!(
            line(&event),
            "ts=5.6 gid=7 type=item_get key=a%01%FF%2F status=not_found clsid=1 cfd=9 size=0\n"
        );
        let event = Event::Stored {
            key: b"k",
            status: "stored",
            command: "set",
            ttl: 10,
            len: 4,
            client: 9,
        };
        assert_eq!(
            line(&event),
            "ts=5.6 gid=7 type=item_store key=k status=stored cmd=set ttl=10 clsid=1 cfd=9 size=4\n"
        );
        let event = Event::Evicted {
            key: b"k",
            fetched: true,
            ttl: None,
            idle: 3,
            len: 4,
        };
        assert_eq!(
            line(&event),
            "ts=5.6 gid=7 type=eviction key=k fetch=yes ttl=-1 la=3 clsid=1 size=4\n"
        );
    }
}
