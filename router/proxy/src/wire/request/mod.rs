//! The router's request types, with each request's operation, key, reply format and canonical encoding.
//!
//! Requests always reach the server in canonical form. If the client's bytes were passed on unchecked, a
//! server that parses them differently could disagree with the router about where the next request starts.

mod classic;
mod item;
mod lease;
mod owned;
mod placeholder;
mod rewrite;
mod stage;
mod view;

use bytes::{BufMut, BytesMut};

pub use client::ReplyFormat;
use protocol::encode;
use protocol::meta::{self, KeyScratch};
use protocol::{Arith, ArithVerb, Delete, Exptime, Get, Key, Request, Store, StoreVerb, Touch};
use servers::server::{FailureReply, Server};

pub use item::CopiedItem;
pub(crate) use item::Value;
pub use item::begin_meta_get;
pub use item::write_meta_get;
pub(crate) use lease::LEASE_TTL;
pub use lease::write_ask_for_lease;
pub use owned::OwnedRequest;
pub(crate) use placeholder::CLAIM_FLAGS;
pub use placeholder::Condition;
pub use placeholder::write_placeholder;
pub use placeholder::write_store_under;
pub(crate) use stage::Steps;
pub use view::RequestRef;

/// The client address hash (`from`) that marks a request as made by the router itself.
pub(crate) const FROM_ROUTER: u64 = u64::MAX;
/// The same for a request that a router of another region has passed on. It must not leave this region again.
pub(crate) const FROM_REGION: u64 = u64::MAX - 1;
/// The same for a request from a router that is also a server of this one. It must not go back to such a router.
pub(crate) const FROM_PEER: u64 = u64::MAX - 2;

/// The operation of a request, named as in mcrouter's `operation_policies`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Op {
    Get,
    Gets,
    Gat,
    Gats,
    Set,
    Add,
    Replace,
    Append,
    Prepend,
    Cas,
    Delete,
    Incr,
    Decr,
    Touch,
}

/// Groups of operations with similar cost, used to label latency metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LatencyClass {
    Read,
    Store,
    Delete,
    /// The latency class of `incr`, `decr` and `touch`.
    Update,
}

impl LatencyClass {
    pub const ALL: [Self; 4] = [Self::Read, Self::Store, Self::Delete, Self::Update];

    pub const fn index(self) -> usize {
        self as usize
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Store => "store",
            Self::Delete => "delete",
            Self::Update => "update",
        }
    }
}

impl Op {
    pub const ALL: [Self; 14] = [
        Self::Get,
        Self::Gets,
        Self::Gat,
        Self::Gats,
        Self::Set,
        Self::Add,
        Self::Replace,
        Self::Append,
        Self::Prepend,
        Self::Cas,
        Self::Delete,
        Self::Incr,
        Self::Decr,
        Self::Touch,
    ];

    pub(crate) const fn index(self) -> usize {
        self as usize
    }

    pub(crate) const fn family(self) -> LatencyClass {
        match self {
            Self::Get | Self::Gets | Self::Gat | Self::Gats => LatencyClass::Read,
            Self::Set | Self::Add | Self::Replace | Self::Append | Self::Prepend | Self::Cas => {
                LatencyClass::Store
            }
            Self::Delete => LatencyClass::Delete,
            Self::Incr | Self::Decr | Self::Touch => LatencyClass::Update,
        }
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Gets => "gets",
            Self::Gat => "gat",
            Self::Gats => "gats",
            Self::Set => "set",
            Self::Add => "add",
            Self::Replace => "replace",
            Self::Append => "append",
            Self::Prepend => "prepend",
            Self::Cas => "cas",
            Self::Delete => "delete",
            Self::Incr => "incr",
            Self::Decr => "decr",
            Self::Touch => "touch",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|op| op.name() == name)
    }

    /// Whether this is a read. A failed read may be returned as a miss or retried on another server.
    #[inline]
    pub(crate) const fn is_get(self) -> bool {
        matches!(self, Self::Get | Self::Gets | Self::Gat | Self::Gats)
    }

    /// What the client gets if this operation fails at `server`.
    pub(crate) const fn failure_at(self, server: &Server) -> FailureReply {
        match self {
            Self::Set | Self::Delete => server.set_failure(),
            _ if self.is_get() => server.get_errors,
            _ => server.change_failure(),
        }
    }

    /// Whether the operation's effect is independent of the existing item.
    pub(crate) const fn ignores_item(self) -> bool {
        matches!(self, Self::Set | Self::Delete)
    }

    /// The operation's mcrouter group, as used by `failover_errors` and routing groups.
    pub(crate) const fn group(self) -> OpGroup {
        match self {
            Self::Get | Self::Gets | Self::Gat | Self::Gats => OpGroup::Gets,
            Self::Set | Self::Add | Self::Replace | Self::Append | Self::Prepend | Self::Cas => {
                OpGroup::Updates
            }
            Self::Delete => OpGroup::Deletes,
            Self::Incr | Self::Decr | Self::Touch => OpGroup::Others,
        }
    }
}

/// Groups of operations that share a setting in the configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OpGroup {
    Gets,
    Updates,
    Deletes,
    Others,
}

/// A single-key request that borrows from the client's receive buffer.
#[derive(Debug, Clone, Copy)]
pub(crate) enum KeyRequest<'a> {
    Get {
        with_cas: bool,
        touch: Option<Exptime>,
        key: Key<'a>,
    },
    Store(Store<'a>),
    Delete(Delete<'a>),
    Arith(Arith<'a>),
    Touch(Touch<'a>),
    MetaGet(meta::Get<'a>),
    MetaSet(meta::Set<'a>),
    MetaDelete(meta::Delete<'a>),
    MetaArith(meta::Arith<'a>),
    MetaDebug(meta::Debug<'a>),
}

impl<'a> KeyRequest<'a> {
    /// Converts a parsed request to a single-key request. Returns `None` unless it has exactly one key.
    #[inline(always)]
    pub(crate) fn of(request: &Request<'a>) -> Option<Self> {
        Some(match *request {
            Request::Get(get) if get.keys.len() == 1 => Self::Get {
                with_cas: get.with_cas,
                touch: get.touch,
                key: get.keys.first(),
            },
            Request::Store(store) => Self::Store(store),
            Request::Delete(delete) => Self::Delete(delete),
            Request::Arith(arith) => Self::Arith(arith),
            Request::Touch(touch) => Self::Touch(touch),
            Request::MetaGet(get) => Self::MetaGet(get),
            Request::MetaSet(set) => Self::MetaSet(set),
            Request::MetaDelete(delete) => Self::MetaDelete(delete),
            Request::MetaArith(arith) => Self::MetaArith(arith),
            Request::MetaDebug(debug) => Self::MetaDebug(debug),
            Request::Get(_)
            | Request::FlushAll(_)
            | Request::Version
            | Request::Verbosity(_)
            | Request::Stats(_)
            | Request::Quit
            | Request::Admin(_)
            | Request::MetaNoop => return None,
        })
    }

    #[inline]
    pub(crate) fn op(&self) -> Op {
        match self {
            Self::Get { with_cas, touch, .. } => retrieval_op(*with_cas, touch.is_some()),
            Self::Store(store) => match store.verb {
                StoreVerb::Set => Op::Set,
                StoreVerb::Add => Op::Add,
                StoreVerb::Replace => Op::Replace,
                StoreVerb::Append => Op::Append,
                StoreVerb::Prepend => Op::Prepend,
                StoreVerb::Cas(_) => Op::Cas,
            },
            Self::Delete(_) => Op::Delete,
            Self::Arith(arith) => match arith.verb {
                ArithVerb::Incr => Op::Incr,
                ArithVerb::Decr => Op::Decr,
            },
            Self::Touch(_) => Op::Touch,
            // A meta get counts as a retrieval even if it may create (vivify) or touch the item.
            Self::MetaGet(get) => retrieval_op(get.flags.has(b'c'), get.touch.is_some()),
            Self::MetaSet(set) => match set.mode {
                _ if set.cas_compare.is_some() => Op::Cas,
                meta::SetMode::Set => Op::Set,
                meta::SetMode::Add => Op::Add,
                meta::SetMode::Append => Op::Append,
                meta::SetMode::Prepend => Op::Prepend,
                meta::SetMode::Replace => Op::Replace,
            },
            Self::MetaDelete(_) => Op::Delete,
            Self::MetaArith(arith) => match arith.mode {
                meta::ArithMode::Incr => Op::Incr,
                meta::ArithMode::Decr => Op::Decr,
            },
            Self::MetaDebug(_) => Op::Get,
        }
    }

    /// Returns the request's key. A base64 key is decoded into `scratch`.
    pub(crate) fn key<'b>(&'b self, scratch: &'b mut KeyScratch) -> &'b [u8] {
        match self {
            Self::Get { key, .. } => key.as_bytes(),
            Self::Store(store) => store.key.as_bytes(),
            Self::Delete(delete) => delete.key.as_bytes(),
            Self::Arith(arith) => arith.key.as_bytes(),
            Self::Touch(touch) => touch.key.as_bytes(),
            Self::MetaGet(get) => get.key.decode(scratch).as_bytes(),
            Self::MetaSet(set) => set.key.decode(scratch).as_bytes(),
            Self::MetaDelete(delete) => delete.key.decode(scratch).as_bytes(),
            Self::MetaArith(arith) => arith.key.decode(scratch).as_bytes(),
            Self::MetaDebug(debug) => debug.key.decode(scratch).as_bytes(),
        }
    }

    #[inline]
    pub(crate) const fn expect(&self) -> ReplyFormat {
        match self {
            Self::Get { .. } => ReplyFormat::Retrieval,
            Self::Store(_) => ReplyFormat::Store,
            Self::Delete(_) => ReplyFormat::Delete,
            Self::Arith(_) => ReplyFormat::Arith,
            Self::Touch(_) => ReplyFormat::Touch,
            Self::MetaGet(_) => ReplyFormat::MetaGet,
            Self::MetaSet(_) => ReplyFormat::MetaSet,
            Self::MetaDelete(_) => ReplyFormat::MetaDelete,
            Self::MetaArith(_) => ReplyFormat::MetaArith,
            Self::MetaDebug(_) => ReplyFormat::MetaDebug,
        }
    }

    /// Whether the client sent `noreply`.
    #[inline]
    pub(crate) const fn noreply(&self) -> bool {
        match self {
            Self::Store(store) => store.noreply,
            Self::Delete(delete) => delete.noreply,
            Self::Arith(arith) => arith.noreply,
            Self::Touch(touch) => touch.noreply,
            _ => false,
        }
    }

    /// Whether the client set the meta flag `q`, which suppresses the normal reply.
    #[inline]
    pub(crate) const fn quiet(&self) -> bool {
        match self {
            Self::MetaGet(get) => get.flags.quiet(),
            Self::MetaSet(set) => set.flags.quiet(),
            Self::MetaDelete(delete) => delete.flags.quiet(),
            Self::MetaArith(arith) => arith.flags.quiet(),
            _ => false,
        }
    }

    /// Appends the request in canonical form, without `noreply` and `q`. The router needs a reply to every
    /// request in order to match replies to requests.
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::Get { with_cas, touch, key } => {
                encode::request::get(out, *with_cas, *touch, std::iter::once(*key))
            }
            Self::Store(store) => encode::request::store(
                out,
                &Store {
                    noreply: false,
                    ..*store
                },
            ),
            Self::Delete(delete) => encode::request::delete(
                out,
                &Delete {
                    noreply: false,
                    ..*delete
                },
            ),
            Self::Arith(arith) => encode::request::arith(
                out,
                &Arith {
                    noreply: false,
                    ..*arith
                },
            ),
            Self::Touch(touch) => encode::request::touch(
                out,
                &Touch {
                    noreply: false,
                    ..*touch
                },
            ),
            Self::MetaGet(get) => {
                encode::meta::begin_get(out, get.key);
                loud_flags(out, get.flags);
                encode::meta::end(out);
            }
            Self::MetaSet(set) => {
                encode::meta::begin_set(out, set.key, set.data.len());
                loud_flags(out, set.flags);
                encode::meta::end_with_data(out, set.data);
            }
            Self::MetaDelete(delete) => {
                encode::meta::begin_delete(out, delete.key);
                loud_flags(out, delete.flags);
                encode::meta::end(out);
            }
            Self::MetaArith(arith) => {
                encode::meta::begin_arith(out, arith.key);
                loud_flags(out, arith.flags);
                encode::meta::end(out);
            }
            Self::MetaDebug(debug) => {
                encode::meta::begin_debug(out, debug.key);
                encode::meta::end(out);
            }
        }
    }

    /// Appends the bytes needed to handle the reply. For `get`, that is the key that the reply must name. For
    /// `mg`, it is the flags that follow `EN` on a miss. With `N`, a line feed and the [reply to a miss](won_reply) follow.
    pub(crate) fn note(&self, note: &mut Vec<u8>) {
        match self {
            Self::Get { key, .. } => note.extend_from_slice(key.as_bytes()),
            Self::MetaGet(get) => {
                if get.flags.has(b'k') || get.flags.has(b'O') {
                    miss_flags(note, get);
                }
                if let Some(exptime) = get.vivify {
                    won_reply(note, get, exptime);
                }
            }
            Self::Store(_)
            | Self::Delete(_)
            | Self::Arith(_)
            | Self::Touch(_)
            | Self::MetaSet(_)
            | Self::MetaDelete(_)
            | Self::MetaArith(_)
            | Self::MetaDebug(_) => {}
        }
    }
}

/// Whether a get with this reply is a client's. The routers read for themselves with [`ReplyFormat::MetaPeek`].
#[inline]
pub(crate) const fn is_clients_read(expect: ReplyFormat) -> bool {
    matches!(expect, ReplyFormat::Retrieval | ReplyFormat::MetaGet)
}

/// Selects `get`, `gets`, `gat` or `gats` by whether the request wants the cas unique and whether it touches
/// the item.
pub(crate) const fn retrieval_op(with_cas: bool, touches: bool) -> Op {
    match (with_cas, touches) {
        (false, false) => Op::Get,
        (true, false) => Op::Gets,
        (false, true) => Op::Gat,
        (true, true) => Op::Gats,
    }
}

/// Appends all meta flags except `q`, which the router handles itself, and `b`, which is written with the
/// key.
fn loud_flags(out: &mut BytesMut, flags: meta::Flags<'_>) {
    for flag in flags {
        if !matches!(flag.letter, b'q' | b'b') {
            out.put_slice(&[b' ', flag.letter]);
            out.put_slice(flag.arg);
        }
    }
}

/// Appends the flags that an `mg` miss echoes: opaque and key, in request order.
fn miss_flags(note: &mut Vec<u8>, get: &meta::Get<'_>) {
    get.flags
        .into_iter()
        .for_each(|flag| echo(note, get, flag.letter, flag.arg));
}

/// Appends a flag that each reply to `get` repeats.
fn echo(note: &mut Vec<u8>, get: &meta::Get<'_>, letter: u8, arg: &[u8]) {
    match letter {
        b'O' => {
            note.extend_from_slice(b" O");
            note.extend_from_slice(arg);
        }
        b'k' => {
            note.extend_from_slice(b" k");
            note.extend_from_slice(get.key.wire());
            if get.key.is_base64() {
                note.extend_from_slice(b" b");
            }
        }
        _ => {}
    }
}

/// Appends what memcached answers if an `mg` with `N` misses: an empty item, and the flag `W`. No server has the cas
/// unique, so a conditional store with it fails.
#[cold]
fn won_reply(note: &mut Vec<u8>, get: &meta::Get<'_>, Exptime(ttl): Exptime) {
    let has_value = get.flags.has(b'v');
    note.extend_from_slice(if has_value { b"\nVA 0" } else { b"\nHD" });
    for flag in get.flags {
        let number = match flag.letter {
            b'c' => i64::MAX,
            b'f' | b'h' | b'l' | b's' => 0,
            b't' if ttl == 0 => -1,
            b't' => ttl.clamp(0, Exptime::RELATIVE_MAX),
            letter => {
                echo(note, get, letter, flag.arg);
                continue;
            }
        };
        note.extend_from_slice(format!(" {}{number}", char::from(flag.letter)).as_bytes());
    }
    note.extend_from_slice(if has_value { b" W\r\n\r\n" } else { b" W\r\n" });
}

/// Builds the single-key get for one key of a multiget.
#[inline]
pub(crate) fn one_key<'a>(get: &Get<'a>, key: Key<'a>) -> KeyRequest<'a> {
    KeyRequest::Get {
        with_cas: get.with_cas,
        touch: get.touch,
        key,
    }
}
