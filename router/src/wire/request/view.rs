//! A request as route handles see it, whether it stands in a client's bytes or has bytes of its own.

use std::rc::Rc;

use bytes::{BufMut as _, BytesMut};
use protocol::encode::CRLF;
use protocol::{Store, StoreVerb};

use super::{CLAIM_FLAGS, KeyRequest, Op, OwnedRequest, ReplyFormat};

/// A request for one key on its way through the tree.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestRef<'a> {
    pub op: Op,
    pub expect: ReplyFormat,
    /// The key itself, decoded if it came as base64.
    pub key: &'a [u8],
    /// What hashes look at: the key, or its beginning as far as a route says.
    pub hashed: &'a [u8],
    /// A hash of the client's address, for routes that choose by it; 0 if nobody knows.
    pub from: u64,
    body: Body<'a>,
    /// The client's own line, where it may be what a server is sent: nothing else says so.
    line: &'a [u8],
}

#[derive(Debug, Clone, Copy)]
enum Body<'a> {
    KeyRequest(&'a KeyRequest<'a>),
    Owned(&'a Rc<OwnedRequest>),
}

impl<'a> RequestRef<'a> {
    /// What a client at `from` asks about `key`: see [`KeyRequest::key`].
    #[inline]
    pub(crate) fn new(single: &'a KeyRequest<'a>, key: &'a [u8], from: u64) -> Self {
        Self::spelled(single, key, from, &[])
    }

    /// The same, where `line` is what the client wrote.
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

    /// Whether it stands in a client's bytes.
    pub(crate) const fn is_borrowed(&self) -> bool {
        matches!(self.body, Body::KeyRequest(_))
    }

    /// Whether it stands in a client's bytes and can share a line with others of its kind.
    pub(crate) const fn shares_a_line(&self) -> bool {
        matches!(self.body, Body::KeyRequest(KeyRequest::Get { .. }))
    }

    /// The routing prefix that was taken off its key.
    pub(crate) fn routing_prefix(&self) -> &'a [u8] {
        match self.body {
            Body::KeyRequest(_) => &[],
            Body::Owned(request) => &request.routing_prefix,
        }
    }

    /// The request with bytes of its own.
    pub(crate) fn owned(self) -> Rc<OwnedRequest> {
        match self.body {
            Body::KeyRequest(single) => Rc::new(OwnedRequest {
                from: self.from,
                ..OwnedRequest::new(single)
            }),
            Body::Owned(request) => Rc::clone(request),
        }
    }

    /// Whether it is an `mg` that is told the item's client flags.
    pub(crate) fn asks_for_flags(&self) -> bool {
        let asks = |single: KeyRequest<'_>| match single {
            KeyRequest::MetaGet(get) => get.flags.has(b'f'),
            _ => false,
        };
        self.read(asks).unwrap_or(false)
    }

    /// Whether it is an `mg` that takes a lease of the server's on a missing key.
    pub(crate) fn asks_for_lease(&self) -> bool {
        let asks = |single: KeyRequest<'_>| match single {
            KeyRequest::MetaGet(get) => get.vivify.is_some(),
            _ => false,
        };
        self.read(asks).unwrap_or(false)
    }

    /// Whether it stores a [claim](super::claim).
    pub(crate) fn is_claim(&self) -> bool {
        let is_claim = |single: KeyRequest<'_>| match single {
            KeyRequest::MetaSet(set) => set.client_flags == CLAIM_FLAGS && set.data.is_empty(),
            _ => false,
        };
        self.read(is_claim).unwrap_or(false)
    }

    /// Shows the request to `read`, taken apart. `None` if it is none for one key.
    pub(crate) fn read<R>(&self, read: impl FnOnce(KeyRequest<'_>) -> R) -> Option<R> {
        match self.body {
            Body::KeyRequest(single) => Some(read(*single)),
            Body::Owned(request) => request.read(read),
        }
    }

    /// Appends the request for a server: see [`KeyRequest::encode`].
    #[inline]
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
                    // There is room for nothing but one blank: it is what we would write.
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
            Body::Owned(request) => out.put_slice(&request.wire),
        }
    }

    /// Appends what has to be remembered until the reply: see [`KeyRequest::note`]. Of what writes that is the key, as the server
    /// may turn out to have missed it.
    #[inline]
    pub(crate) fn note(&self, note: &mut Vec<u8>) {
        match self.body {
            Body::KeyRequest(KeyRequest::Get { .. }) => note.extend_from_slice(self.key),
            _ if !self.op.is_get() => note.extend_from_slice(self.key),
            Body::KeyRequest(single) => single.note(note),
            Body::Owned(request) => note.extend_from_slice(&request.note),
        }
    }
}

/// Whether `line`, from which `store` was read, is what we would write: nothing in it can be shorter than that, so its length
/// tells, once it is known that its lines end in CR LF.
fn is_plain_set(line: &[u8], store: &Store<'_>) -> bool {
    let digits = |number: u64| number.checked_ilog10().map_or(1, |log| log as usize + 1);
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
