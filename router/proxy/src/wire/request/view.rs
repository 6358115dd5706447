//! The view of a request that route handles use. It covers both borrowed and owned requests.

use std::rc::Rc;

use bytes::{BufMut as _, BytesMut};
use protocol::encode::CRLF;
use protocol::{Store, StoreVerb};

use super::{CLAIM_FLAGS, FROM_ROUTER, KeyRequest, Op, OwnedRequest, ReplyFormat};

/// A borrowed view of a single-key request as it passes through the route tree.
#[derive(Debug, Clone, Copy)]
pub struct RequestRef<'a> {
    pub op: Op,
    pub expect: ReplyFormat,
    /// The request's key, decoded if the client sent it as base64.
    pub key: &'a [u8],
    /// The bytes that are hashed: the whole key, or a prefix chosen by a route.
    pub hashed: &'a [u8],
    /// A hash of the client's address, for routes that choose by it. It is 0 if the address is unknown.
    pub from: u64,
    body: Body<'a>,
    /// The client's raw request bytes, or empty. They are forwarded directly if they are already in canonical
    /// form.
    line: &'a [u8],
}

#[derive(Debug, Clone, Copy)]
enum Body<'a> {
    KeyRequest(&'a KeyRequest<'a>),
    Owned(&'a Rc<OwnedRequest>),
}

impl<'a> RequestRef<'a> {
    /// Creates a view of a client's request. `from` is the hash of its address, and `key` comes from
    /// [`KeyRequest::key`].
    #[inline]
    pub(crate) fn new(single: &'a KeyRequest<'a>, key: &'a [u8], from: u64) -> Self {
        Self::spelled(single, key, from, &[])
    }

    /// Creates a view of a client's request that also keeps the request's raw bytes in `line`.
    #[inline]
    pub(crate) fn spelled(single: &'a KeyRequest<'a>, key: &'a [u8], from: u64, line: &'a [u8]) -> Self {
        Self {
            op: single.op(),
            expect: single.expect(),
            key,
            hashed: key,
            from,
            body: Body::KeyRequest(single),
            line,
        }
    }

    /// Whether this is a delete that the router makes itself, which no route may drop.
    #[inline]
    pub(crate) fn is_own_delete(&self) -> bool {
        self.from == FROM_ROUTER
            && self.op == Op::Delete
            && !host::without(host::Rule::NoRouteDropsOwnDeletes)
            && !self.owned().has_condition()
    }

    /// Whether the request borrows from the client's read buffer.
    pub(crate) const fn is_borrowed(&self) -> bool {
        matches!(self.body, Body::KeyRequest(_))
    }

    /// Whether this is a borrowed get that can be batched with other keys on one request line.
    pub(crate) const fn shares_a_line(&self) -> bool {
        matches!(self.body, Body::KeyRequest(KeyRequest::Get { .. }))
    }

    /// Returns the routing prefix that was stripped from the request's key.
    pub(crate) fn routing_prefix(&self) -> &'a [u8] {
        match self.body {
            Body::KeyRequest(_) => &[],
            Body::Owned(request) => &request.routing_prefix,
        }
    }

    /// Returns the request as an owned request, copying it if it is borrowed.
    pub(crate) fn owned(self) -> Rc<OwnedRequest> {
        match self.body {
            Body::KeyRequest(single) => Rc::new(OwnedRequest {
                from: self.from,
                ..OwnedRequest::new(single)
            }),
            Body::Owned(request) => Rc::clone(request),
        }
    }

    /// Whether this is an `mg` that requests the client flags.
    pub(crate) fn asks_for_flags(&self) -> bool {
        let asks = |single: KeyRequest<'_>| match single {
            KeyRequest::MetaGet(get) => get.flags.has(b'f'),
            _ => false,
        };
        self.read(asks).unwrap_or(false)
    }

    /// Whether this is an `mg` with `N`, which takes a server-side lease on a missing key.
    pub(crate) fn asks_for_lease(&self) -> bool {
        let asks = |single: KeyRequest<'_>| match single {
            KeyRequest::MetaGet(get) => get.vivify.is_some(),
            _ => false,
        };
        self.read(asks).unwrap_or(false)
    }

    /// Whether the request is conditional on a cas unique, like [`OwnedRequest::has_condition`].
    pub(crate) fn has_condition(&self) -> bool {
        let has_cas = |single: KeyRequest<'_>| match single {
            KeyRequest::MetaDelete(delete) => delete.cas_compare.is_some(),
            KeyRequest::MetaArith(arith) => arith.cas_compare.is_some(),
            _ => false,
        };
        let may_have = matches!(self.expect, ReplyFormat::MetaDelete | ReplyFormat::MetaArith);
        self.op == Op::Cas || may_have && self.read(has_cas) == Some(true)
    }

    /// Whether this is an [`OwnedRequest::store_copy`], the only `set` with a condition.
    pub(crate) fn is_copy(&self) -> bool {
        self.op == Op::Set && matches!(self.body, Body::Owned(request) if request.has_condition())
    }

    /// See [`OwnedRequest::is_repeat`].
    #[inline]
    pub(crate) fn is_repeat(&self) -> bool {
        matches!(self.body, Body::Owned(request) if request.is_repeat)
    }

    /// Whether this is a get of a client that no server has counted yet.
    pub(crate) fn counts_as_get(&self) -> bool {
        self.op.is_get() && super::is_clients_read(self.expect) && !self.is_repeat()
    }

    /// See [`OwnedRequest::needs_server`].
    pub(crate) fn needs_server(&self) -> bool {
        matches!(self.body, Body::Owned(request) if request.needs_server)
    }

    /// Whether this is the router's own `me`, which changes nothing on the server.
    pub(crate) fn is_inspection(&self) -> bool {
        matches!(self.body, Body::Owned(request) if request.wire.starts_with(b"me "))
    }

    /// Whether this request stores a [placeholder](super::placeholder) for a key that is being
    /// filled.
    pub(crate) fn is_placeholder(&self) -> bool {
        let is_placeholder = |single: KeyRequest<'_>| match single {
            KeyRequest::MetaSet(set) => set.client_flags == CLAIM_FLAGS && set.data.is_empty(),
            _ => false,
        };
        self.read(is_placeholder).unwrap_or(false)
    }

    /// Passes the parsed request to `read`. Returns `None` if it is not a single-key request.
    pub(crate) fn read<R>(&self, read: impl FnOnce(KeyRequest<'_>) -> R) -> Option<R> {
        match self.body {
            Body::KeyRequest(single) => Some(read(*single)),
            Body::Owned(request) => request.read(read),
        }
    }

    /// Appends the request to `out` in the form that is sent to a server. See [`KeyRequest::encode`].
    #[inline(always)]
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        match self.body {
            Body::KeyRequest(KeyRequest::Get {
                with_cas,
                touch: None,
                ..
            }) => {
                let verb: &[u8] = if *with_cas { b"gets " } else { b"get " };
                if self.line.len() == verb.len() + self.key.len() + CRLF.len()
                    && matches!(self.line, [.., b'\r', b'\n'])
                {
                    // A get line of this length has no extra spaces, so the client's bytes can be copied to
                    // the server unchanged.
                    return out.extend_from_slice(self.line);
                }
                out.reserve(verb.len() + self.key.len() + CRLF.len());
                out.put_slice(verb);
                out.put_slice(self.key);
                out.put_slice(CRLF);
            }
            Body::KeyRequest(KeyRequest::Store(store)) if is_plain_set(self.line, store) => {
                out.extend_from_slice(self.line);
            }
            Body::KeyRequest(single) => single.encode(out),
            Body::Owned(request) => {
                if let Some(id) = request.token {
                    request.write_guard(id, out);
                }
                out.put_slice(&request.wire);
            }
        }
    }

    /// Appends the bytes needed to handle the reply: see [`KeyRequest::note`]. For a write, that is the key,
    /// in case the server misses the write and needs a pending delete.
    #[inline(always)]
    pub(crate) fn note(&self, note: &mut Vec<u8>) {
        match self.body {
            Body::KeyRequest(KeyRequest::Get { .. }) => note.extend_from_slice(self.key),
            _ if !self.op.is_get() => note.extend_from_slice(self.key),
            Body::KeyRequest(single) => single.note(note),
            Body::Owned(request) => note.extend_from_slice(&request.note),
        }
    }
}

/// Whether `line`, from which `store` was parsed, is a `set` in canonical form. The canonical form is the
/// shortest, so checking the length and the CR LF line ends is enough.
fn is_plain_set(line: &[u8], store: &Store<'_>) -> bool {
    let digits = |number: u64| match number {
        0..10 => 1,
        10..100 => 2,
        100..1000 => 3,
        _ => number.ilog10() as usize + 1,
    };
    let (StoreVerb::Set, Ok(exptime)) = (store.verb, u64::try_from(store.exptime.0)) else {
        return false;
    };
    let data_len = store.data.len();
    let numbers = digits(u64::from(store.flags)) + digits(exptime) + digits(data_len as u64);
    let head_len = "set ".len() + store.key.as_bytes().len() + " ".len() * 3 + numbers;
    line.len() == head_len + data_len + CRLF.len() * 2
        && matches!(line[head_len..], [b'\r', b'\n', .., b'\r', b'\n'])
}

impl<'a> From<&'a Rc<OwnedRequest>> for RequestRef<'a> {
    fn from(request: &'a Rc<OwnedRequest>) -> Self {
        Self {
            op: request.op,
            expect: request.expect,
            key: &request.key,
            hashed: &request.hashed,
            from: request.from,
            body: Body::Owned(request),
            line: &[],
        }
    }
}
