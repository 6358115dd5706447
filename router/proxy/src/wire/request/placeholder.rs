//! Requests that create and end claims. A placeholder is an empty placeholder item on a server. Its holder knows
//! the cas unique and replaces the placeholder by compare-and-swap, which fails if another write came first.
//!
//! The client flags [`CLAIM_FLAGS`] mark a placeholder, and routers return a miss for it. `mg KEY … N<seconds>`
//! could read and claim in one request, but it cannot set client flags.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
pub(crate) use client::PLACEHOLDER_FLAGS as CLAIM_FLAGS;
use placement::transition::CLAIM_TTL;
use protocol::meta::{Base64Scratch, Flags};
use protocol::{Expiry, Exptime, Store, StoreVerb, UnixSeconds, encode, meta};

use super::item::sendable;
use super::rewrite::flags_with;
use super::{KeyRequest, Op, OwnedRequest, ReplyFormat, Value};

/// Bytes to reserve for an `ms` in addition to its key and value.
const AROUND_BYTES: usize = 64;

/// The condition under which a placeholder is stored: always, if the key is missing, or if its
/// item has a given cas unique.
#[derive(Clone, Copy)]
pub enum Condition {
    None,
    Missing,
    Cas(u64),
}

/// Appends a request that stores a placeholder for the time `span`. Returns `None` if the key is too long to send.
pub fn write_placeholder(
    wire: &mut BytesMut,
    key: &[u8],
    condition: Condition,
    span: Duration,
) -> Option<Op> {
    encode::meta::begin_set(wire, sendable(key, &mut Base64Scratch::new())?, 0);
    let op = match condition {
        Condition::None => Op::Set,
        Condition::Missing => {
            encode::meta::flag_bytes(wire, b'M', b"E");
            Op::Add
        }
        Condition::Cas(cas) => {
            encode::meta::flag_number(wire, b'C', cas);
            Op::Cas
        }
    };
    encode::meta::flag_number(wire, b'F', u64::from(CLAIM_FLAGS));
    encode::meta::flag_number(wire, b'T', span.as_secs());
    encode::meta::flag(wire, b'c');
    encode::meta::end_with_data(wire, &[]);
    Some(op)
}

/// Appends the request of `OwnedRequest::store_under`.
pub fn write_store_under(
    wire: &mut BytesMut,
    key: &[u8],
    cas: u64,
    (flags, exptime, data): &Value,
) -> Option<()> {
    encode::meta::begin_set(wire, sendable(key, &mut Base64Scratch::new())?, data.len());
    encode::meta::flag_number(wire, b'C', cas);
    encode::meta::flag_number(wire, b'F', u64::from(*flags));
    encode::meta::flag_signed(wire, b'T', exptime.0);
    encode::meta::end_with_data(wire, data);
    Some(())
}

impl OwnedRequest {
    /// Builds a request that replaces any item of the key with a placeholder, which is an empty placeholder. Like
    /// the builders below, it returns `None` if the key is too long to send.
    pub(crate) fn placeholder_over(&self) -> Option<Self> {
        self.store_placeholder(Condition::None, CLAIM_TTL)
    }

    /// Builds a request that stores a placeholder, which is an empty placeholder, for the time `span` if the key is
    /// missing.
    pub(crate) fn placeholder_if_missing(&self, span: Duration) -> Option<Self> {
        self.store_placeholder(Condition::Missing, span)
    }

    /// Builds a request that replaces the item with a placeholder, if it has this cas unique.
    pub(crate) fn placeholder_under(&self, cas: u64) -> Option<Self> {
        self.store_placeholder(Condition::Cas(cas), CLAIM_TTL)
    }

    fn store_placeholder(&self, condition: Condition, span: Duration) -> Option<Self> {
        let mut wire = BytesMut::with_capacity(self.key.len() + AROUND_BYTES);
        let op = write_placeholder(&mut wire, &self.key, condition, span)?;
        Some(self.with_meta(op, ReplyFormat::MetaSet, wire))
    }

    /// Builds a request that stores a value only if the key still holds the placeholder with the cas unique
    /// `cas`.
    pub(crate) fn store_under(&self, cas: u64, value: &Value) -> Option<Self> {
        let mut wire = BytesMut::with_capacity(self.key.len() + value.2.len() + AROUND_BYTES);
        write_store_under(&mut wire, &self.key, cas, value)?;
        Some(self.with_meta(Op::Cas, ReplyFormat::MetaSet, wire))
    }

    /// Like [`Self::store_under`], and asks for the copy's cas unique. `assigned` chooses it.
    pub(crate) fn store_copy(
        &self,
        cas: u64,
        (flags, exptime, data): &Value,
        assigned: Option<u64>,
    ) -> Option<Self> {
        let mut wire = BytesMut::with_capacity(self.key.len() + data.len() + 2 * AROUND_BYTES);
        encode::meta::begin_set(&mut wire, self.sendable(&mut Base64Scratch::new())?, data.len());
        encode::meta::flag_number(&mut wire, b'C', cas);
        encode::meta::flag_number(&mut wire, b'F', u64::from(*flags));
        encode::meta::flag_signed(&mut wire, b'T', exptime.0);
        assigned.inspect(|unique| encode::meta::flag_number(&mut wire, b'E', *unique));
        encode::meta::flag(&mut wire, b'c');
        encode::meta::end_with_data(&mut wire, data);
        // A set also goes to a server with a pending delete for the key. Skipping it would only add another one.
        Some(self.with_meta(Op::Set, ReplyFormat::MetaSet, wire))
    }

    /// Builds a request that stores the marker of late stores under this key. It replaces the item with the cas
    /// unique `cas`, or else is stored only if the key is missing.
    pub(crate) fn store_marker(&self, cas: Option<u64>, lasts: Duration, data: &[u8]) -> Option<Self> {
        let mut wire = BytesMut::with_capacity(self.key.len() + data.len() + AROUND_BYTES);
        let mut scratch = Base64Scratch::new();
        encode::meta::begin_set(&mut wire, self.sendable(&mut scratch)?, data.len());
        match cas {
            Some(cas) => encode::meta::flag_number(&mut wire, b'C', cas),
            None => encode::meta::flag_bytes(&mut wire, b'M', b"E"),
        }
        encode::meta::flag_number(&mut wire, b'T', lasts.as_secs());
        encode::meta::flag(&mut wire, b'c');
        encode::meta::end_with_data(&mut wire, data);
        Some(self.with_meta(cas.map_or(Op::Add, |_| Op::Cas), ReplyFormat::MetaSet, wire))
    }

    /// Builds a store of this key that always fails, because no item has its cas unique.
    pub(crate) fn store_nothing(&self) -> Option<Self> {
        self.store_under(u64::MAX, &(0, Exptime(-1), Bytes::new()))
    }

    /// Builds a request that removes the key's placeholder if it still has the cas unique `cas`.
    pub fn give_back(&self, cas: u64) -> Option<Self> {
        let mut wire = BytesMut::new();
        let mut scratch = Base64Scratch::new();
        encode::meta::begin_delete(&mut wire, self.sendable(&mut scratch)?);
        encode::meta::flag_number(&mut wire, b'C', cas);
        encode::meta::end(&mut wire);
        Some(self.with_meta(Op::Delete, ReplyFormat::MetaDelete, wire))
    }

    /// Rewrites a store that creates its item, so that it replaces the placeholder with the cas unique `cas`
    /// instead of failing on it. Returns `None` for other commands.
    pub(crate) fn add_under(&self, cas: u64) -> Option<Self> {
        if !self.creates_item() {
            return None;
        }
        self.read(|single| match single {
            KeyRequest::Store(store) => Some(Self {
                op: Op::Add,
                ..self.like(&KeyRequest::Store(Store {
                    verb: StoreVerb::Cas(cas),
                    ..store
                }))
            }),
            KeyRequest::MetaSet(set) => {
                let mut wire = flags_with(set.flags, b'C', cas);
                if let Some(exptime) = set.vivify
                    && set.mode != meta::SetMode::Add
                {
                    wire = flags_with(Flags::parse(&wire).ok()?, b'T', exptime.0);
                }
                // Drop the mode flag that makes this `ms` an add. An add would fail, because the placeholder
                // already occupies the key.
                let kept: Vec<&[u8]> = wire
                    .split(|byte| *byte == b' ')
                    .filter(|flag| !matches!(flag.first(), Some(b'M' | b'N')))
                    .collect();
                let wire = kept.join(&b' ');
                let flags = Flags::parse(&wire).ok()?;
                Some(self.like(&KeyRequest::MetaSet(meta::Set { flags, ..set })))
            }
            _ => None,
        })
        .flatten()
    }

    /// Rewrites a `replace`, `append` or `prepend` so that it changes only the item with this cas unique, and never a
    /// claim. The result is a meta request. Returns `None` for other commands, and if another route has chosen the item.
    pub(crate) fn change_under(&self, cas: u64) -> Option<Self> {
        let mode: &[u8] = match self.op {
            _ if self.has_condition() => return None,
            Op::Replace => b"R",
            Op::Append => b"A",
            Op::Prepend => b"P",
            _ => return None,
        };
        let op = self.op;
        if self.expect.is_meta() {
            return Some(Self {
                op,
                ..self.with_cas_compared(cas)?
            });
        }
        let (flags, exptime, data) = self.value()?;
        let mut wire = BytesMut::with_capacity(self.key.len() + data.len() + AROUND_BYTES);
        let mut scratch = Base64Scratch::new();
        encode::meta::begin_set(&mut wire, self.sendable(&mut scratch)?, data.len());
        encode::meta::flag_bytes(&mut wire, b'M', mode);
        encode::meta::flag_number(&mut wire, b'C', cas);
        if op == Op::Replace {
            encode::meta::flag_number(&mut wire, b'F', u64::from(flags));
            encode::meta::flag_signed(&mut wire, b'T', exptime.0);
        }
        encode::meta::end_with_data(&mut wire, &data);
        Some(self.with_meta(op, ReplyFormat::MetaSet, wire))
    }

    /// Whether this conditional command creates an item if the key is missing, as `add` and meta commands
    /// with the flag `N` do.
    pub(crate) fn creates_item(&self) -> bool {
        let creates = |single: KeyRequest<'_>| match single {
            KeyRequest::MetaSet(set) => {
                set.vivify.is_some() && self.extends_item() || set.mode == meta::SetMode::Add
            }
            _ => false,
        };
        self.op == Op::Add || self.makes_item() || self.read(creates).unwrap_or(false)
    }

    /// Whether this is an `append` or a `prepend`, also with a cas unique.
    pub(crate) fn extends_item(&self) -> bool {
        let extends = |single: KeyRequest<'_>| matches!(single, KeyRequest::MetaSet(set) if matches!(set.mode, meta::SetMode::Append | meta::SetMode::Prepend));
        matches!(self.op, Op::Append | Op::Prepend) || self.op == Op::Cas && self.read(extends) == Some(true)
    }

    /// Rewrites a delete so that it removes or changes only the item with this cas unique.
    pub(crate) fn delete_under(&self, cas: u64) -> Option<Self> {
        match self.expect.is_meta() {
            true => self.with_cas_compared(cas),
            false => self.give_back(cas),
        }
    }

    /// Rewrites an `md` with a cas unique as a store of an item that has expired. The replies have the same words.
    pub fn delete_as_store(&self) -> Option<Self> {
        let store = |single: KeyRequest<'_>| match single {
            KeyRequest::MetaDelete(delete) if delete.cas_compare.is_some() && !self.keeps_item() => {
                let mut wire = BytesMut::new();
                encode::meta::begin_set(&mut wire, delete.key, 0);
                for flag in delete.flags.iter().filter(|flag| b"CkO".contains(&flag.letter)) {
                    encode::meta::flag_bytes(&mut wire, flag.letter, flag.arg);
                }
                encode::meta::flag_signed(&mut wire, b'T', -1);
                encode::meta::end_with_data(&mut wire, &[]);
                Some(self.with_meta(self.op, ReplyFormat::MetaSet, wire))
            }
            _ => None,
        };
        self.read(store).flatten()
    }

    /// Whether this is an `md` that marks the item as stale or empties it, and leaves it in place.
    pub(crate) fn keeps_item(&self) -> bool {
        let keeps = |single: KeyRequest<'_>| match single {
            KeyRequest::MetaDelete(delete) => delete.invalidate || delete.remove_value,
            _ => false,
        };
        self.expect == ReplyFormat::MetaDelete && self.read(keeps).unwrap_or(false)
    }

    /// Whether this is a `touch`, `gat` or `mg` whose new exptime makes the item expire immediately.
    pub(crate) fn expires_at_once(&self, now: UnixSeconds) -> bool {
        self.new_exptime()
            .is_some_and(|exptime| exptime.expiry(now) == Expiry::Immediately)
    }

    /// Whether this is an `mg` or `ma` with `N`, which creates a missing item.
    pub(crate) fn makes_item(&self) -> bool {
        let makes = |single: KeyRequest<'_>| match single {
            KeyRequest::MetaGet(get) => get.flags.has(b'N'),
            KeyRequest::MetaArith(arith) => arith.flags.has(b'N'),
            _ => false,
        };
        self.read(makes).unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use protocol::Exptime;

    use super::{CLAIM_TTL, OwnedRequest};

    fn wire(request: Option<OwnedRequest>) -> String {
        request.map_or_else(
            || "none".to_owned(),
            |request| String::from_utf8_lossy(&request.wire).replace("\r\n", "~"),
        )
    }

    #[test]
    fn no_route_replaces_the_cas_unique_that_another_has_chosen() {
        for write in ["replace k 0 0 1~x~", "append k 0 0 1~x~", "ms k 1 MP~x~"] {
            let guarded = OwnedRequest::spelled(write).change_under(7).expect(write);
            assert_eq!(wire(guarded.change_under(8)), "none", "{write}");
        }
    }

    #[test]
    fn a_placeholder_is_taken_and_ends_by_a_copy_an_add_or_nothing() {
        let get = OwnedRequest::spelled("get k~");
        assert_eq!(wire(get.give_back(92)), "md k C92~");
        let value = (7, Exptime(1052), Bytes::from_static(b"x"));
        assert_eq!(wire(get.store_under(92, &value)), "ms k 1 C92 F7 T1052~x~");
        assert_eq!(wire(get.placeholder_over()), "ms k 0 F1213355080 T5 c~~");
        assert_eq!(
            wire(get.placeholder_if_missing(CLAIM_TTL)),
            "ms k 0 ME F1213355080 T5 c~~"
        );
        for (line, under) in [
            ("add k 7 60 1~x~", "cas k 7 60 1 92~x~"),
            ("ms k 1 ME T60 c~x~", "ms k 1 T60 c C92~x~"),
            ("set k 7 60 1~x~", "none"),
            ("incr k 1~", "none"),
        ] {
            assert_eq!(wire(OwnedRequest::spelled(line).add_under(92)), under, "{line}");
        }
        assert!(OwnedRequest::spelled("ma k N0 J1~").makes_item());
        assert!(!OwnedRequest::spelled("mg k v~").makes_item());
    }
}
