//! An item that is being copied between servers, and the requests that read it.

use bytes::{Bytes, BytesMut};
use protocol::meta::{Base64Scratch, MetaKey};
use protocol::{Exptime, Key, UnixSeconds, encode};

use super::{Op, OwnedRequest, ReplyFormat};

/// The longest `exptime` that means "seconds from now" (protocol.txt, "Expiration times").
const RELATIVE_MAX_SECONDS: u64 = 60 * 60 * 24 * 30;

/// A value with its client flags and TTL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopiedItem {
    pub flags: u32,
    /// Remaining TTL in seconds, or `None` if the item never expires.
    pub ttl: Option<u64>,
    pub data: Bytes,
    /// Whether the item was marked stale by `md KEY I`. A stale item is not copied, because the copy could not
    /// be stored with this mark.
    pub is_stale: bool,
}

impl CopiedItem {
    /// The exptime for a copy, or `None` if the item is stale or its TTL has run out.
    ///
    /// The exptime is relative, because the server's clock may differ from the router's. Only TTLs above 30
    /// days use a Unix time, as the protocol requires.
    pub fn exptime(&self, now: UnixSeconds) -> Option<Exptime> {
        match self.ttl {
            _ if self.is_stale && !host::without(host::Rule::StaleItemsAreNotCopied) => None,
            None => Some(Exptime::NEVER),
            // The item expires in less than a second. That cannot be written as an exptime, because 0 means
            // "never".
            Some(0) => None,
            Some(ttl) if ttl <= RELATIVE_MAX_SECONDS => i64::try_from(ttl).ok().map(Exptime),
            Some(ttl) => i64::try_from(now.0.saturating_add(ttl)).ok().map(Exptime),
        }
    }
}

/// The payload of a store request: client flags, exptime and data.
pub(crate) type Value = (u32, Exptime, Bytes);

impl OwnedRequest {
    /// Builds an `mg` that reads everything needed for a [`CopiedItem`]. Returns `None` if the key is too
    /// long to send.
    ///
    /// Unlike client requests, this request and those below also see placeholders.
    pub fn read_item(&self) -> Option<Self> {
        self.meta_get(b"tfv")
    }

    /// Like `read_item`, and also reads the cas unique.
    pub(crate) fn read_with_cas(&self) -> Option<Self> {
        // memcached can lose the new time to live of `ma` while it moves an item that was just read.
        match matches!(self.op, Op::Incr | Op::Decr) && self.has_flag(b'T') {
            true => self.meta_get(b"tfcvu"),
            false => self.meta_get(b"tfcv"),
        }
    }

    /// Builds an `mg` that reads only the client flags, to check whether an item exists and what kind it is.
    pub(crate) fn peek(&self) -> Option<Self> {
        self.meta_get(b"f")
    }

    /// Builds an `mg` that asks whether the item was read since it was stored, and does not count as a read.
    pub(crate) fn ask_if_fetched(&self) -> Option<Self> {
        self.meta_get(b"fhu")
    }

    /// Builds an `mg` that reads the client flags, cas unique and size.
    pub(crate) fn read_metadata(&self) -> Option<Self> {
        self.meta_get(b"cfs")
    }

    /// Like `read_metadata`, and also reads the TTL.
    pub(crate) fn describe(&self) -> Option<Self> {
        self.meta_get(b"cfstu")
    }

    /// Builds an `me` for the key. Unlike `mg`, it does not take away a client's right to recache a stale
    /// item.
    pub fn inspect(&self) -> Option<Self> {
        let mut wire = BytesMut::new();
        let mut scratch = Base64Scratch::new();
        encode::meta::begin_debug(&mut wire, self.sendable(&mut scratch)?);
        encode::meta::end(&mut wire);
        Some(self.with_meta(Op::Get, ReplyFormat::MetaPeek, wire))
    }

    /// Builds an `md` that gives back the recache token (flag `W`) of the stale item with cas unique `cas`, so
    /// that the next client gets it. The item's cas unique becomes `new_cas`, or a new one.
    pub fn return_win(&self, cas: u64, new_cas: Option<u64>) -> Option<Self> {
        let mut wire = BytesMut::new();
        let mut scratch = Base64Scratch::new();
        encode::meta::begin_delete(&mut wire, self.sendable(&mut scratch)?);
        encode::meta::flag(&mut wire, b'I');
        encode::meta::flag_number(&mut wire, b'C', cas);
        if let Some(new_cas) = new_cas {
            encode::meta::flag_number(&mut wire, b'E', new_cas);
        }
        encode::meta::end(&mut wire);
        Some(Self {
            op: Op::Delete,
            expect: ReplyFormat::MetaDelete,
            wire: wire.freeze(),
            note: Bytes::new(),
            ..self.clone()
        })
    }

    /// Builds a meta get (`mg`) for this request's key, with the given flags.
    fn meta_get(&self, letters: &[u8]) -> Option<Self> {
        let mut wire = BytesMut::new();
        write_meta_get(&mut wire, &self.key, letters)?;
        Some(self.with_meta(Op::Get, ReplyFormat::MetaPeek, wire))
    }

    pub(super) fn sendable<'s>(&'s self, scratch: &'s mut Base64Scratch) -> Option<MetaKey<'s>> {
        sendable(&self.key, scratch)
    }
}

pub(super) fn sendable<'s>(key: &'s [u8], scratch: &'s mut Base64Scratch) -> Option<MetaKey<'s>> {
    MetaKey::sendable(Key::new(key).ok()?, scratch).ok()
}

/// Appends an `mg` with the flags `letters`. Returns `None` if the key is too long to send.
pub fn write_meta_get(wire: &mut BytesMut, key: &[u8], letters: &[u8]) -> Option<()> {
    begin_meta_get(wire, key, letters)?;
    encode::meta::end(wire);
    Some(())
}

/// The same without the end of the line, so that more flags can follow.
pub fn begin_meta_get(wire: &mut BytesMut, key: &[u8], letters: &[u8]) -> Option<()> {
    encode::meta::begin_get(wire, sendable(key, &mut Base64Scratch::new())?);
    for letter in letters {
        encode::meta::flag(wire, *letter);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use protocol::{Exptime, UnixSeconds};

    use super::CopiedItem;

    #[test]
    fn a_copy_ends_with_its_original_whatever_the_clock_of_its_server() {
        const DAY: u64 = 86_400;
        let now = UnixSeconds(1_767_225_600);
        for (ttl, exptime) in [
            (None, Some(0)),
            (Some(0), None),
            (Some(1), Some(1)),
            (Some(30 * DAY), Some(2_592_000)),
            (Some(30 * DAY + 1), Some(1_767_225_600 + 2_592_001)),
        ] {
            let flags = 0;
            let data = Bytes::new();
            let item = CopiedItem {
                flags,
                ttl,
                data,
                is_stale: false,
            };
            assert_eq!(item.exptime(now), exptime.map(Exptime), "{ttl:?}");
            assert_eq!(
                CopiedItem {
                    is_stale: true,
                    ..item
                }
                .exptime(now),
                None
            );
        }
    }
}
