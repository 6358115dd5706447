//! A request that owns its bytes, for suspended requests and for tasks.

use std::num::NonZeroU64;

use bytes::{Bytes, BytesMut};
use protocol::meta::{Base64Scratch, KeyScratch, MetaKey};
use protocol::{Delete, Exptime, Get, Key, Keys, Request, Store, StoreVerb, Touch};

use super::{KeyRequest, Op, ReplyFormat};

/// A single-key request that owns its bytes. Cloning it does not copy the value.
#[derive(Debug, Clone)]
pub struct OwnedRequest {
    pub op: Op,
    pub key: Bytes,
    /// The bytes that are hashed: the whole key, or a part chosen by a route.
    pub hashed: Bytes,
    pub expect: ReplyFormat,
    /// The request in canonical wire format, as sent to a server.
    pub wire: Bytes,
    /// The data that is needed to check or build the request's reply. See `KeyRequest::note`.
    pub note: Bytes,
    /// A hash of the client's address, for routes that choose by it. It is 0 if the address is unknown.
    pub from: u64,
    /// The routing prefix that was removed from the key. Pools with `keep_routing_prefix` restore it.
    pub routing_prefix: Bytes,
    /// Whether a get must not be answered with a value that the router has read earlier.
    pub needs_server: bool,
    /// Whether a server was asked for the key of this get before, and has counted it.
    pub is_repeat: bool,
    /// The id of the token that must hold the key's lease when the server runs this request. Requests that are
    /// built from it have none.
    pub token: Option<NonZeroU64>,
}

impl OwnedRequest {
    pub(crate) fn new(request: &KeyRequest<'_>) -> Self {
        let mut wire = BytesMut::new();
        request.encode(&mut wire);
        let mut note = Vec::new();
        request.note(&mut note);
        let key = Bytes::copy_from_slice(request.key(&mut KeyScratch::new()));
        Self {
            op: request.op(),
            hashed: key.clone(),
            key,
            expect: request.expect(),
            wire: wire.freeze(),
            note: note.into(),
            from: 0,
            routing_prefix: Bytes::new(),
            needs_server: false,
            is_repeat: false,
            token: None,
        }
    }

    /// Builds a dummy request for explanations, without a value, flags or exptime.
    pub fn sample(op: Op, key: &[u8]) -> Self {
        let (before, behind, expect) = match op {
            Op::Get | Op::Gets => ("", "", ReplyFormat::Retrieval),
            Op::Gat | Op::Gats => ("0 ", "", ReplyFormat::Retrieval),
            Op::Set | Op::Add | Op::Replace | Op::Append | Op::Prepend => {
                ("", " 0 0 0\r\n", ReplyFormat::Store)
            }
            Op::Cas => ("", " 0 0 0 0\r\n", ReplyFormat::Store),
            Op::Delete => ("", "", ReplyFormat::Delete),
            Op::Incr | Op::Decr => ("", " 1", ReplyFormat::Arith),
            Op::Touch => ("", " 0", ReplyFormat::Touch),
        };
        let wire = [
            op.name().as_bytes(),
            b" ",
            before.as_bytes(),
            key,
            behind.as_bytes(),
            b"\r\n",
        ]
        .concat();
        let key = Bytes::copy_from_slice(key);
        Self {
            op,
            hashed: key.clone(),
            note: key.clone(),
            key,
            expect,
            wire: wire.into(),
            from: 0,
            routing_prefix: Bytes::new(),
            needs_server: false,
            is_repeat: false,
            token: None,
        }
    }

    /// Builds the `flush_all` request that is broadcast to every server.
    pub(crate) fn flush_all(flush: &protocol::FlushAll) -> Self {
        let mut wire = BytesMut::new();
        protocol::encode::request::flush_all(
            &mut wire,
            &protocol::FlushAll {
                noreply: false,
                ..*flush
            },
        );
        Self::without_key(Op::Delete, ReplyFormat::Flush, wire)
    }

    /// Builds the `stats GROUP` request that is broadcast to every server.
    pub(crate) fn stats(group: &[u8]) -> Self {
        let mut wire = BytesMut::new();
        protocol::encode::request::stats(&mut wire, group);
        Self::without_key(Op::Get, ReplyFormat::Stats, wire)
    }

    /// Builds an admin command that is broadcast to every server.
    pub(crate) fn order(admin: &protocol::Admin<'_>) -> Self {
        let mut wire = BytesMut::new();
        protocol::encode::request::admin(&mut wire, admin);
        Self::without_key(Op::Touch, ReplyFormat::Order, wire)
    }

    fn without_key(op: Op, expect: ReplyFormat, wire: BytesMut) -> Self {
        Self {
            op,
            key: Bytes::new(),
            hashed: Bytes::new(),
            expect,
            wire: wire.freeze(),
            note: Bytes::new(),
            from: 0,
            routing_prefix: Bytes::new(),
            needs_server: false,
            is_repeat: false,
            token: None,
        }
    }

    /// Parses the request and passes it to `read`. Returns `None` if it is not a single-key request.
    pub(crate) fn read<R>(&self, read: impl FnOnce(KeyRequest<'_>) -> R) -> Option<R> {
        KeyRequest::of(&protocol::request(&self.wire)?).map(read)
    }

    /// Builds another request for the same key, keeping this one's client address and routing data.
    pub(super) fn like(&self, request: &KeyRequest<'_>) -> Self {
        Self {
            from: self.from,
            routing_prefix: self.routing_prefix.clone(),
            needs_server: false,
            is_repeat: self.is_repeat,
            hashed: self.hashed.clone(),
            ..Self::new(request)
        }
    }

    /// The same get for a second time.
    pub(crate) fn repeated(&self) -> Self {
        Self {
            is_repeat: true,
            ..self.clone()
        }
    }

    /// Builds a request for the same key and client from the encoded meta command `wire`.
    pub(super) fn with_meta(&self, op: Op, expect: ReplyFormat, wire: BytesMut) -> Self {
        Self {
            op,
            expect,
            wire: wire.freeze(),
            note: Bytes::new(),
            token: None,
            ..self.clone()
        }
    }

    /// The key, if it is valid in a classic command.
    pub(super) fn text_key(&self) -> Option<Key<'_>> {
        Key::new(&self.key).ok().filter(|key| key.is_text())
    }

    /// Converts a conditional store to a plain `set` of the same value. Returns `None` if the request does
    /// not carry a whole value, or may store it as stale.
    pub(crate) fn as_set(&self) -> Option<Self> {
        if !matches!(self.op, Op::Add | Op::Replace | Op::Cas | Op::Set) || self.may_store_stale() {
            return None;
        }
        self.read(|single| match single {
            KeyRequest::Store(store) => Some(self.like(&KeyRequest::Store(Store {
                verb: StoreVerb::Set,
                ..store
            }))),
            KeyRequest::MetaSet(set) => {
                let kept = set.flags.iter().filter(|flag| matches!(flag.letter, b'F' | b'T'));
                let mut wire = BytesMut::new();
                protocol::encode::meta::begin_set(&mut wire, set.key, set.data.len());
                for flag in kept {
                    protocol::encode::meta::flag_bytes(&mut wire, flag.letter, flag.arg);
                }
                protocol::encode::meta::end_with_data(&mut wire, set.data);
                Some(Self {
                    op: Op::Set,
                    wire: wire.freeze(),
                    ..self.clone()
                })
            }
            _ => None,
        })
        .flatten()
    }

    /// Whether this is an `ms` with `I`, whose value the server marks as stale if its cas unique is outdated.
    pub(crate) fn may_store_stale(&self) -> bool {
        let has_flag =
            |single: KeyRequest<'_>| matches!(single, KeyRequest::MetaSet(set) if set.flags.has(b'I'));
        self.expect == ReplyFormat::MetaSet && self.read(has_flag).unwrap_or(false)
    }

    /// Builds a delete of the same key, using `md` for a binary key. Returns `None` if the key cannot be sent
    /// to a server.
    pub(crate) fn delete(&self) -> Option<Self> {
        if let Some(key) = self.text_key() {
            return Some(self.like(&KeyRequest::Delete(Delete { key, noreply: false })));
        }
        let key = Key::new(&self.key).ok()?;
        let mut scratch = Base64Scratch::new();
        let mut wire = BytesMut::new();
        protocol::encode::meta::begin_delete(&mut wire, MetaKey::sendable(key, &mut scratch).ok()?);
        protocol::encode::meta::end(&mut wire);
        Some(self.with_meta(Op::Delete, ReplyFormat::MetaDelete, wire))
    }

    /// Whether the request is conditional on a cas unique, which is valid on one server only.
    pub(crate) fn has_condition(&self) -> bool {
        let meta = matches!(
            self.expect,
            ReplyFormat::MetaDelete | ReplyFormat::MetaSet | ReplyFormat::MetaArith
        );
        let line = memchr::memchr(b'\r', &self.wire).unwrap_or(self.wire.len());
        let mut words = self.wire[..line].split(|byte| *byte == b' ').skip(2);
        self.op == Op::Cas || meta && words.any(|word| word.first() == Some(&b'C'))
    }

    /// Builds a `get` or `gets` request for a key.
    pub(crate) fn retrieval(with_cas: bool, key: &[u8]) -> Option<Self> {
        let key = Key::new(key).ok().filter(|key| key.is_text())?;
        Some(Self::new(&KeyRequest::Get {
            with_cas,
            touch: None,
            key,
        }))
    }

    /// Builds a plain `get` of the same key. Like the builders below, it returns `None` if the key is not
    /// valid in a classic command.
    pub(crate) fn get(&self) -> Option<Self> {
        let keys = Keys::one(self.text_key()?)?;
        let get = Request::Get(Get {
            with_cas: false,
            touch: None,
            keys,
        });
        Some(self.like(&KeyRequest::of(&get)?))
    }

    /// Builds a `gets` of the same key.
    pub(crate) fn gets(&self) -> Option<Self> {
        self.retrieving(true, None)
    }

    /// Builds a `gat` of the same key.
    pub(crate) fn get_and_touch(&self, exptime: Exptime) -> Option<Self> {
        self.retrieving(false, Some(exptime))
    }

    /// Builds a `get`, `gets`, `gat` or `gats` of the same key.
    pub(crate) fn retrieving(&self, with_cas: bool, touch: Option<Exptime>) -> Option<Self> {
        let key = self.text_key()?;
        Some(self.like(&KeyRequest::Get { with_cas, touch, key }))
    }

    /// Builds a `touch` of the same key.
    pub(crate) fn touch(&self, exptime: Exptime) -> Option<Self> {
        let key = self.text_key()?;
        Some(self.like(&KeyRequest::Touch(Touch {
            key,
            exptime,
            noreply: false,
        })))
    }

    /// Builds a classic store under the same key.
    pub(crate) fn store(&self, verb: StoreVerb, flags: u32, exptime: Exptime, data: &[u8]) -> Option<Self> {
        let key = self.text_key()?;
        Some(self.like(&KeyRequest::Store(Store {
            verb,
            key,
            flags,
            exptime,
            data,
            noreply: false,
        })))
    }
}

#[cfg(any(test, feature = "simulation"))]
impl OwnedRequest {
    /// Parses a request from `line`, in which `~` stands for a line end.
    pub fn spelled(line: &str) -> Self {
        let bytes = line.replace('~', "\r\n");
        let request = protocol::request(bytes.as_bytes()).expect(line);
        Self::new(&KeyRequest::of(&request).expect("one key"))
    }
}

#[cfg(test)]
mod tests {
    use super::OwnedRequest;
    use protocol::Exptime;

    fn wire(request: &OwnedRequest) -> String {
        String::from_utf8_lossy(&request.wire).replace("\r\n", "~")
    }

    #[test]
    fn a_request_goes_on_under_another_key() {
        for (line, renamed) in [
            ("get k~", "get other~"),
            ("gat 7 7~", "gat 7 other~"),
            ("set k 5 60 1~k~", "set other 5 60 1~k~"),
            ("cas k 5 60 1 9 noreply~k~", "cas other 5 60 1 9~k~"),
            ("delete k~", "delete other~"),
            ("incr 1 1~", "incr other 1~"),
            ("touch 60 60~", "touch other 60~"),
            ("mg k v k q~", "mg other v k~"),
            ("ms k 1 T60~k~", "ms other 1 T60~k~"),
            ("md YWJj b q~", "md other~"),
            ("ma k N0 J5~", "ma other N0 J5~"),
        ] {
            let request = OwnedRequest::spelled(line).with_key(b"other").expect("a key");
            assert_eq!(wire(&request), renamed, "{line}");
            assert_eq!(&request.key[..], b"other");
        }
        assert!(OwnedRequest::spelled("get k~").with_key(&[b'x'; 251]).is_none());
        assert!(OwnedRequest::spelled("get k~").with_key(b"a b").is_none());
        let binary = OwnedRequest::spelled("mg YWJj b v~")
            .with_key(b"a b")
            .expect("base64");
        assert_eq!(wire(&binary), "mg YSBi b v~");
    }

    #[test]
    fn a_request_goes_on_with_another_expiry() {
        for (line, changed) in [
            ("set k 5 60 1~k~", "set k 5 61 1~k~"),
            ("append k 5 60 1~k~", "append k 5 60 1~k~"),
            ("touch k 60~", "touch k 61~"),
            ("gats 60 k~", "gats 61 k~"),
            ("get k~", "get k~"),
            ("ms k 1~k~", "ms k 1 T1~k~"),
            ("ms k 1 T60 F5~k~", "ms k 1 T61 F5~k~"),
            ("mg k v T60 t~", "mg k v T61 t~"),
            ("mg k v~", "mg k v~"),
            ("delete k~", "delete k~"),
        ] {
            let request = OwnedRequest::spelled(line).with_exptime(|exptime| Exptime(exptime.0 + 1));
            assert_eq!(wire(&request), changed, "{line}");
        }
    }
}
