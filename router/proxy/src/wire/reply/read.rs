//! Extracts items and their metadata from replies.

use bytes::{Bytes, BytesMut};
use protocol::stage::Answer;
use protocol::{Response, encode, meta, responses};

use super::{Kind, Reply, ReplyRef};
use crate::wire::request::{CLAIM_FLAGS, CopiedItem, OwnedRequest, ReplyFormat};

/// Whether a meta hit is the empty placeholder that `mg … N` creates, and not a real value.
fn is_placeholder(meta: &meta::Response<'_>) -> bool {
    let has = |letter| meta.flag(letter).is_some();
    meta.data.is_none_or(<[u8]>::is_empty) && (has(b'W') || has(b'Z')) && !has(b'X')
}

impl<'a> ReplyRef<'a> {
    /// The value of a hit, if the reply contains it.
    pub(crate) fn value(self) -> Option<&'a [u8]> {
        let Self::Encoded { bytes, .. } = self else {
            return None;
        };
        match responses(bytes).next()? {
            Response::Value { data, .. } => Some(data),
            Response::Meta(meta) => meta.data,
            _ => None,
        }
    }

    /// Whether the reply is a hit with an empty value.
    pub(crate) fn is_empty_value(self) -> bool {
        let is_empty = |bytes: &[u8]| {
            memchr::memchr(b'\r', bytes).is_some_and(|end| bytes[end..].starts_with(b"\r\n\r\n"))
        };
        matches!(self, Self::Encoded { kind: Kind::Hit, bytes, .. } if is_empty(bytes))
    }

    /// Whether a hit may be a placeholder, the empty placeholder item of a key that is being filled. The result is
    /// exact for a classic reply. An `mg` reply may lack the client flags, so any empty value counts.
    pub(crate) fn may_be_placeholder(self) -> bool {
        // Fast path: most hits have a non-empty value, so their flags need no parsing.
        let Some(Self::Encoded { bytes, .. }) = self.is_empty_value().then_some(self) else {
            return false;
        };
        let line = bytes.split(|byte| *byte == b'\r').next().unwrap_or_default();
        match line.strip_prefix(b"VA ") {
            // An empty value with the flag `W`, `Z` or `X` is memcached's own lease, and not a placeholder
            // that a router has stored.
            Some(received) => !received
                .split(|byte| *byte == b' ')
                .any(|flag| matches!(flag, b"W" | b"Z" | b"X")),
            None => self.client_flags() == Some(CLAIM_FLAGS),
        }
    }
}

impl Reply {
    /// Builds the reply that returns `item` to a plain `get`.
    pub(crate) fn hit(request: &OwnedRequest, item: &CopiedItem) -> Self {
        let mut bytes = BytesMut::with_capacity(item.data.len() + request.key.len() + 48);
        encode::response::value(&mut bytes, &request.key, item.flags, &item.data, None);
        bytes.extend_from_slice(encode::response::END);
        Self::encoded(Kind::Hit, bytes.freeze())
    }

    /// Extracts the item from a hit: a `VALUE` reply, or the `VA` reply to [`OwnedRequest::read_item`]. A
    /// `VALUE` reply has no TTL, so the item gets none.
    pub fn item(&self) -> Option<CopiedItem> {
        let Self::Encoded {
            kind: Kind::Hit,
            bytes,
            ..
        } = self
        else {
            return None;
        };
        let item = match responses(bytes).next()? {
            Response::Value { flags, data, .. } => Some(CopiedItem {
                flags,
                ttl: None,
                data: bytes.slice_ref(data),
                is_stale: false,
            }),
            Response::Meta(meta) if is_placeholder(&meta) => None,
            Response::Meta(meta) => {
                let number = |letter| {
                    let text = std::str::from_utf8(meta.flag(letter)?).ok()?;
                    text.parse::<i64>().ok()
                };
                Some(CopiedItem {
                    flags: number(b'f')
                        .and_then(|flags| u32::try_from(flags).ok())
                        .unwrap_or(0),
                    // A TTL of -1 means that the item never expires.
                    ttl: number(b't').and_then(|ttl| u64::try_from(ttl).ok()),
                    data: bytes.slice_ref(meta.data?),
                    is_stale: meta.flag(b'X').is_some(),
                })
            }
            _ => None,
        };
        item.filter(|item| item.flags != CLAIM_FLAGS || !item.data.is_empty())
    }

    /// Whether a reply to `OwnedRequest::read_metadata` or [`OwnedRequest::read_item`] shows a placeholder, the
    /// placeholder item of a key that is being filled.
    pub fn is_placeholder(&self) -> bool {
        let is_empty = |reply: &meta::Response<'_>| match reply.data {
            Some(data) => data.is_empty(),
            None => reply.flag(b's') == Some(b"0"),
        };
        self.meta_flag(b'f') == Some(CLAIM_FLAGS.into()) && self.meta().is_some_and(|reply| is_empty(&reply))
    }

    /// Whether the read has won the right to recache a stale item, which only one reader gets.
    pub fn has_won_stale_item(&self) -> bool {
        self.meta_flag_is_there(b'W') && self.meta_flag_is_there(b'X')
    }

    /// Replaces the flag `Z` of a stale item with `W`, so that the client recaches it. `None` for other replies.
    pub(crate) fn as_winner(&self) -> Option<Self> {
        if !(self.meta_flag_is_there(b'Z') && self.meta_flag_is_there(b'X')) {
            return None;
        }
        let plain = self.clone().without_flags(b"Z");
        let bytes = plain.bytes()?;
        let (line, rest) = bytes.split_at(memchr::memchr(b'\r', bytes)?);
        Some(Self::encoded(plain.kind(), [line, b" W", rest].concat().into()))
    }

    /// Removes the flags named in `letters` from a meta reply.
    pub(crate) fn without_flags(self, letters: &[u8]) -> Self {
        let Self::Encoded { kind, bytes, .. } = &self else {
            return self;
        };
        if letters.is_empty() {
            return self;
        }
        let Some(end) = memchr::memchr(b'\r', bytes) else {
            return self;
        };
        let mut out = Vec::with_capacity(bytes.len());
        for (place, token) in bytes[..end].split(|byte| *byte == b' ').enumerate() {
            // Always keep the first token of the meta reply, which is its return code. The value size is
            // never mistaken for a flag, because it starts with a digit.
            if place == 0 {
                out.extend_from_slice(token);
            } else if token.first().is_none_or(|letter| !letters.contains(letter)) {
                out.push(b' ');
                out.extend_from_slice(token);
            }
        }
        out.extend_from_slice(&bytes[end..]);
        Self::Encoded {
            kind: *kind,
            bytes: out.into(),
            found_placeholder: self.as_ref().found_placeholder(),
        }
    }

    fn meta(&self) -> Option<meta::Response<'_>> {
        match responses(self.bytes()?).next()? {
            Response::Meta(reply) => Some(reply),
            _ => None,
        }
    }

    /// The numeric argument of a flag in a meta reply.
    pub fn meta_flag(&self, letter: u8) -> Option<u64> {
        std::str::from_utf8(self.meta()?.flag(letter)?).ok()?.parse().ok()
    }

    /// Whether a meta reply contains the flag `letter`.
    pub(crate) fn meta_flag_is_there(&self, letter: u8) -> bool {
        self.meta().is_some_and(|reply| reply.flag(letter).is_some())
    }

    /// Parses the reply to [`OwnedRequest::inspect`] into the cas unique and the TTL in seconds. The TTL is
    /// negative if the item never expires.
    pub(crate) fn inspected(&self) -> Option<(u64, i64)> {
        let line = std::str::from_utf8(self.bytes()?.strip_prefix(b"ME ")?).ok()?;
        // Skip the first word, which is the key.
        let field = |name: &str| line.split(' ').skip(1).find_map(|word| word.strip_prefix(name));
        Some((field("cas=")?.parse().ok()?, field("exp=")?.parse().ok()?))
    }

    /// Replaces the cas unique in a meta reply, if it has one.
    pub(crate) fn with_cas(self, cas: u64) -> Self {
        let Self::Encoded { kind, bytes, .. } = &self else {
            return self;
        };
        let Some(end) = memchr::memchr(b'\r', bytes) else {
            return self;
        };
        let mut out = Vec::with_capacity(bytes.len() + 20);
        for (place, token) in bytes[..end].split(|byte| *byte == b' ').enumerate() {
            if place > 0 {
                out.push(b' ');
            }
            // Only the cas flag starts with `c`. The return code and the value size do not.
            if place > 0 && token.first() == Some(&b'c') {
                out.extend_from_slice(format!("c{cas}").as_bytes());
            } else {
                out.extend_from_slice(token);
            }
        }
        out.extend_from_slice(&bytes[end..]);
        Self::encoded(*kind, out.into())
    }

    /// Replaces the cas unique of a `VALUE` line or a meta reply, if it has one.
    pub(crate) fn with_cas_changed(self, change: impl FnOnce(u64) -> u64) -> Self {
        let Some(bytes) = self.bytes().filter(|bytes| bytes.starts_with(b"VALUE ")) else {
            return match self.meta_flag(b'c').map(|cas| (cas, change(cas))) {
                Some((cas, changed)) if changed != cas => self.with_cas(changed),
                _ => self,
            };
        };
        let (line, rest) = bytes.split_at(memchr::memchr(b'\r', bytes).unwrap_or(0));
        let (Some(cas), Some(space)) = (self.cas(), memchr::memrchr(b' ', line)) else {
            return self;
        };
        Self::encoded(
            self.kind(),
            [&line[..=space], change(cas).to_string().as_bytes(), rest]
                .concat()
                .into(),
        )
    }

    /// The cas unique of a classic `VALUE` reply, if it has one.
    pub(crate) fn cas(&self) -> Option<u64> {
        match responses(self.bytes()?).next()? {
            Response::Value { cas, .. } => cas,
            _ => None,
        }
    }

    /// Rewrites an `mg` hit for an item that only points to its real value. The reply gets that value's size and
    /// client flags, and loses the flags named in `added`. It carries `data` unless `v` is among them, or was not
    /// requested.
    pub(crate) fn with_value(self, (client_flags, data): (u32, &[u8]), added: &[u8]) -> Self {
        if self.kind() != Kind::Hit {
            return self;
        }
        let Some(bytes) = self.bytes() else {
            return self;
        };
        let line = &bytes[..memchr::memchr(b'\r', bytes).unwrap_or(bytes.len())];
        let had_value = line.starts_with(b"VA ");
        let has_value = had_value && !added.contains(&b'v');
        let mut out = match has_value {
            true => format!("VA {}", data.len()).into_bytes(),
            false => b"HD".to_vec(),
        };
        for token in line.split(|byte| *byte == b' ').skip(1 + usize::from(had_value)) {
            match token.first() {
                Some(letter) if added.contains(letter) => {}
                Some(b's') => out.extend_from_slice(format!(" s{}", data.len()).as_bytes()),
                Some(b'f') => out.extend_from_slice(format!(" f{client_flags}").as_bytes()),
                _ => out.extend_from_slice(&[b" ", token].concat()),
            }
        }
        out.extend_from_slice(b"\r\n");
        if has_value {
            out.extend_from_slice(data);
            out.extend_from_slice(b"\r\n");
        }
        Self::encoded(Kind::Hit, out.into())
    }

    /// Takes out of an `mg` reply what the flags named in `added` have asked for.
    pub(crate) fn without_added(self, added: &[u8]) -> Self {
        let value = if added.contains(&b'v') {
            self.as_ref().value()
        } else {
            None
        };
        match value.zip(self.meta_client_flags()) {
            Some((data, client_flags)) => self.clone().with_value((client_flags, data), added),
            None if self.kind() == Kind::Hit => self.without_flags(added),
            None => self,
        }
    }

    /// Words the reply to an `ma` with the flag `v` as the reply to one without it.
    pub(crate) fn without_number(self) -> Self {
        let Some(rest) = self.bytes().and_then(|bytes| bytes.strip_prefix(b"VA ")) else {
            return self;
        };
        let line = &rest[..memchr::memchr(b'\r', rest).unwrap_or(rest.len())];
        let flags = &line[memchr::memchr(b' ', line).unwrap_or(line.len())..];
        Self::encoded(self.kind(), [b"HD", flags, b"\r\n"].concat().into())
    }

    /// The client flags of an `mg` hit, if it has them.
    pub(crate) fn meta_client_flags(&self) -> Option<u32> {
        u32::try_from(self.meta_flag(b'f')?).ok()
    }

    /// The answer to a step of a staged write, or `None` for a failure.
    pub(crate) fn answer(&self) -> Option<Answer<'_>> {
        self.bytes().map(|bytes| Answer::decode(bytes))
    }

    /// The reply of this format that a step's answer carries. `inner` is a part of this reply.
    pub(crate) fn carried(&self, inner: &[u8], expect: ReplyFormat) -> Self {
        let kind = match responses(inner).next() {
            Some(Response::Value { .. }) => Some(Kind::Hit),
            Some(Response::End) => Some(Kind::Miss),
            Some(response) => Kind::of(&response, expect),
            None => None,
        };
        match (kind, self.bytes()) {
            (Some(kind), Some(bytes)) => Self::encoded(kind, bytes.slice_ref(inner)),
            _ => Self::server_error("the server has sent a malformed reply"),
        }
    }

    /// The reply's bytes, or `None` for a failure.
    pub(crate) fn bytes(&self) -> Option<&Bytes> {
        match self {
            Self::Encoded { bytes, .. } => Some(bytes),
            Self::Failed { .. } => None,
        }
    }
}
