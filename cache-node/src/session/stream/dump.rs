//! Key dumps (`lru_crawler metadump` and `mgdump`), used by operators and by scripts that warm another cache.
//! See protocol.txt, "LRU_Crawler".

use std::io;
use std::task::{Poll, Waker};

use bytes::BytesMut;
use protocol::Key;
use protocol::meta::{Base64Scratch, MetaKey};
use tracing::warn;

use super::on_flash::OnFlash;
use super::{PIECE_BYTES, Scan, StreamProgress};
use crate::drives::Listed;
use crate::node::Node;
use crate::selections::Prepared;
use crate::store::{self, Item, Seconds};
use crate::watch::percent_encode;

/// The line format of a key dump.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DumpFormat {
    /// The `metadump` format: `key=… exp=… la=…`, with the key percent-encoded.
    Meta,
    /// `mg KEY`, ready to be sent as a request. Binary keys are in base64.
    MetaGet,
    /// The fields of `metadump` that a router needs for a copy. A key that is in use also has `turns=`,
    /// which the router passes on to the copy.
    Short,
}

/// A listing of selected keys reports its progress each time it has looked at this many.
const EXAMINED_STEP: u64 = 256;

/// The keys on flash that take about as long to list as an index bucket in memory.
const KEYS_PER_BUCKET: usize = 8;

/// The keys that a listing is limited to.
#[derive(Debug)]
struct Selected {
    selection: Prepared,
    /// The keys that were looked at since the last report.
    examined: u64,
}

impl Selected {
    /// The report stands among the lines of its keys, so that a router's progress follows what it has migrated.
    fn examine(&mut self, key: &[u8], out: &mut BytesMut) -> bool {
        self.report(EXAMINED_STEP, out);
        self.examined += 1;
        self.selection.keys.has(key)
    }

    fn report(&mut self, at_least: u64, out: &mut BytesMut) {
        if self.examined >= at_least {
            out.extend_from_slice(b"examined=");
            protocol::encode::number(out, std::mem::take(&mut self.examined));
            out.extend_from_slice(b"\n");
        }
    }
}

/// A key dump in progress. It lists the items in memory first, then those on flash.
#[derive(Debug)]
pub(crate) struct Dump {
    style: DumpFormat,
    selected: Option<Selected>,
    walk: Scan,
    on_flash: Option<OnFlash>,
}

/// The fields of one dump line. Times are Unix seconds.
struct Line<'a> {
    key: &'a [u8],
    expires: Option<u64>,
    accessed: u64,
    cas: u64,
    fetched: bool,
    turns_left: Option<u8>,
    size_bytes: u64,
    flags: u32,
}

impl Dump {
    /// Returns `None` if too many scans are running.
    pub(super) fn begin(style: DumpFormat, selection: Option<Prepared>, node: &Node) -> Option<Self> {
        let walk = Scan::begin(
            node,
            selection.as_ref().map_or(0, |selection| selection.key_steps),
        )?;
        Some(Self {
            style,
            selected: selection.map(|selection| Selected {
                selection,
                examined: 0,
            }),
            walk,
            on_flash: OnFlash::new(node),
        })
    }

    pub(super) fn go_on(&mut self, node: &Node, out: &mut BytesMut, waker: &Waker) -> StreamProgress {
        self.list_piece(node, out, waker).unwrap_or_else(|error| {
            // Without `END`, the client knows that it does not have all keys.
            warn!(%error, "the keys on flash could not all be listed");
            out.extend_from_slice(b"SERVER_ERROR the keys on flash could not all be listed\r\n");
            StreamProgress::Done
        })
    }

    fn list_piece(&mut self, node: &Node, out: &mut BytesMut, waker: &Waker) -> io::Result<StreamProgress> {
        let epoch = node.store.unix_seconds(Seconds(0)).0;
        let style = self.style;
        let mut is_listed = |key: &[u8], out: &mut BytesMut| {
            self.selected
                .as_mut()
                .is_none_or(|selected| selected.examine(key, out))
        };
        let write_line = |out: &mut BytesMut, key: &[u8], item: Item<'_>| {
            if !is_listed(key, out) {
                return;
            }
            let unix = |at: Seconds| epoch + u64::from(at.0);
            style.write(out, || Line {
                key,
                expires: item.expires.map(unix),
                accessed: unix(item.last_access),
                cas: item.cas(),
                fetched: item.fetched,
                turns_left: item.turns_left(),
                size_bytes: u64::from(item.size_bytes()),
                flags: item.flags,
            });
        };
        let mut progress = self
            .walk
            .go_on(node, out, write_line, |out| out.len() >= PIECE_BYTES)
            .then_some(StreamProgress::More);
        if let Some(on_flash) = &mut self.on_flash {
            let mut items = Vec::new();
            if progress.is_none() {
                progress = match on_flash.poll(node, self.walk.buckets() * KEYS_PER_BUCKET, waker)? {
                    Poll::Pending => Some(StreamProgress::Soon),
                    Poll::Ready(Some(piece)) => {
                        items = piece;
                        Some(StreamProgress::More)
                    }
                    Poll::Ready(None) => None,
                };
            }
            for item in items.iter().chain(&on_flash.returned()?) {
                if is_listed(&item.key, out) {
                    style.write(out, || Line::of(item, node));
                }
            }
        }
        // A segment of flash may hold only one item, and the router must hear that the list goes on.
        if let Some(selected) = self.selected.as_mut()
            && self.walk.is_done()
        {
            selected.report(1, out);
        }
        if let Some(progress) = progress {
            return Ok(progress);
        }
        out.extend_from_slice(match style {
            DumpFormat::Meta | DumpFormat::Short => b"END\r\n",
            DumpFormat::MetaGet => b"EN\r\n",
        });
        Ok(StreamProgress::Done)
    }
}

impl DumpFormat {
    fn write<'a>(self, out: &mut BytesMut, line: impl FnOnce() -> Line<'a>) {
        match self {
            Self::Meta => meta_line(out, &line()),
            Self::Short => short_line(out, &line()),
            Self::MetaGet => get_line(out, line().key),
        }
    }
}

impl<'a> Line<'a> {
    fn of(item: &'a Listed, node: &Node) -> Self {
        let unix = |at| node.store.unix_seconds(node.store.of_flash_time(at)).0;
        let Listed { key, attributes, len } = item;
        Self {
            key,
            expires: (attributes.expires != 0).then(|| unix(attributes.expires)),
            accessed: unix(attributes.accessed),
            cas: attributes.cas,
            fetched: store::was_read(attributes),
            turns_left: store::was_read(attributes).then_some(0),
            size_bytes: (key.len() + len) as u64,
            flags: attributes.flags,
        }
    }
}

fn meta_line(out: &mut BytesMut, line: &Line<'_>) {
    out.extend_from_slice(b"key=");
    percent_encode(out, line.key);
    out.extend_from_slice(b" exp=");
    match line.expires {
        Some(expires) => protocol::encode::number(out, expires),
        None => out.extend_from_slice(b"-1"),
    }
    for (name, number) in [(" la=", line.accessed), (" cas=", line.cas)] {
        out.extend_from_slice(name.as_bytes());
        protocol::encode::number(out, number);
    }
    out.extend_from_slice(if line.fetched { b" fetch=yes" } else { b" fetch=no" });
    out.extend_from_slice(b" cls=1 size=");
    protocol::encode::number(out, line.size_bytes);
    out.extend_from_slice(b" flags=");
    protocol::encode::number(out, u64::from(line.flags));
    // A `metadump` line ends with LF and no CR, as in memcached.
    out.extend_from_slice(b" \n");
}

fn short_line(out: &mut BytesMut, line: &Line<'_>) {
    out.extend_from_slice(b"key=");
    percent_encode(out, line.key);
    out.extend_from_slice(b" la=");
    protocol::encode::number(out, line.accessed);
    if line.fetched {
        out.extend_from_slice(b" fetch=yes");
    }
    if let Some(turns) = line.turns_left {
        out.extend_from_slice(b" turns=");
        protocol::encode::number(out, turns.into());
    }
    out.extend_from_slice(b" cls=1 size=");
    protocol::encode::number(out, line.size_bytes);
    out.extend_from_slice(b"\n");
}

fn get_line(out: &mut BytesMut, key: &[u8]) {
    let mut scratch = Base64Scratch::default();
    // Skip a binary key that is too long for base64: no `mg` could name it.
    let Some(key) = Key::new(key)
        .ok()
        .and_then(|key| MetaKey::sendable(key, &mut scratch).ok())
    else {
        return;
    };
    out.extend_from_slice(b"mg ");
    out.extend_from_slice(key.wire());
    out.extend_from_slice(if key.is_base64() { b" b\r\n" } else { b"\r\n" });
}
