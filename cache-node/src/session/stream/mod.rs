//! Streaming replies: key dumps, long statistics and `watch` events. They are produced in bounded pieces, so
//! other clients are served in between. The connection does the sending.

mod cachedump;
mod dump;
mod on_flash;
mod scan;
mod sizes;

use std::pin::Pin;
use std::task::{Context, Waker};

use bytes::BytesMut;
use protocol::binary::{self, Tag};
use protocol::encode::response as reply;
use tokio::sync::oneshot;

use crate::node::Node;
use crate::selections::Prepared;
use crate::stats::Connections;
use crate::watch::{EventKinds, Subscription};

use cachedump::CacheDump;
use dump::Dump;
pub(crate) use dump::DumpFormat;
use scan::Scan;
use sizes::Sizes;

/// A request with a streaming reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamRequest {
    /// A listing of all keys (`lru_crawler metadump` or `mgdump`).
    Dump(DumpFormat),
    /// A listing of the keys that a router has selected (`hearth list`).
    Selected,
    /// No reply yet: a thread prepares a selection of keys. The command that needs it is still in the input.
    Preparation,
    /// A listing of some keys (`stats cachedump`).
    CacheDump { keys_max: u64 },
    /// A listing of the connections (`stats conns`), for the client with this id.
    Connections { asking: i32 },
    /// The counts of `stats detail dump`.
    Prefixes,
    /// A histogram of item sizes (`stats sizes`).
    Sizes,
    /// The same in the binary protocol.
    BinarySizes(Tag),
    /// A stream of events that runs until the client disconnects (`watch`).
    Watch(EventKinds),
}

/// What a session has for its next streaming reply.
#[derive(Debug)]
pub(super) enum Handover {
    Keys(Prepared),
    /// The channel closes when the thread has finished.
    Thread(oneshot::Receiver<()>),
}

/// A streaming reply in progress.
pub(crate) enum ReplyStream<'n> {
    Dump(Dump),
    Preparation(oneshot::Receiver<()>),
    CacheDump(CacheDump),
    Connections(Connections),
    /// The last prefix that was listed.
    Prefixes(Option<Box<[u8]>>),
    Sizes(Sizes),
    Watch(Subscription<'n>),
}

/// The state of a streaming reply after one piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamProgress {
    /// The next piece of the streaming reply is ready. Call again after sending this piece and yielding.
    More,
    /// The next piece of the streaming reply is being read. The task is woken when it is ready.
    Soon,
    /// The `watch` stream has no events now. The task is woken by the next event, and client input is ignored
    /// meanwhile.
    Later,
    /// The reply is complete.
    Done,
}

impl StreamProgress {
    /// Goes on if there is `more`, and otherwise ends a list of statistics.
    fn or_end(more: bool, out: &mut BytesMut) -> Self {
        if more {
            return Self::More;
        }
        out.extend_from_slice(reply::END);
        Self::Done
    }
}

/// The reply to a key dump while too many scans are running. memcached sends it while one is.
const BUSY: &[u8] = b"BUSY currently processing crawler request\r\n";
/// The same for statistics. Clients read those up to `END` or an error.
const TOO_MANY_SCANS: &[u8] = b"SERVER_ERROR too many commands are walking over all items\r\n";
/// The size in bytes at which one piece of a streaming reply, such as a key dump, ends and is sent.
const PIECE_BYTES: usize = 64 << 10;

impl<'n> ReplyStream<'n> {
    /// Starts a stream and writes its header. On failure, writes an error reply and returns `None`.
    pub(super) fn begin(
        order: StreamRequest,
        handover: Option<Handover>,
        node: &'n Node,
        out: &mut BytesMut,
    ) -> Option<Self> {
        let begun = match (order, handover) {
            // memcached sends an `OK` before a key dump only from 1.6.43 on. The node reports an earlier version.
            (StreamRequest::Dump(style), _) => Dump::begin(style, None, node).map(Self::Dump).ok_or(BUSY),
            (StreamRequest::Selected, Some(Handover::Keys(keys))) => {
                Dump::begin(DumpFormat::Short, Some(keys), node)
                    .map(Self::Dump)
                    .ok_or(BUSY)
            }
            (StreamRequest::Preparation, Some(Handover::Thread(ended))) => Ok(Self::Preparation(ended)),
            (StreamRequest::Selected | StreamRequest::Preparation, _) => Err(reply::ERROR),
            (StreamRequest::CacheDump { keys_max }, _) => Scan::begin(node, 0)
                .map(|walk| Self::CacheDump(CacheDump::new(walk, keys_max)))
                .ok_or(TOO_MANY_SCANS),
            (StreamRequest::Connections { asking }, _) => {
                Ok(Self::Connections(Connections::begin(node, asking, out)))
            }
            (StreamRequest::Prefixes, _) => Ok(Self::Prefixes(None)),
            (StreamRequest::Sizes, _) => Scan::begin(node, 0)
                .map(|walk| Self::Sizes(Sizes::new(walk, None)))
                .ok_or(TOO_MANY_SCANS),
            (StreamRequest::BinarySizes(tag), _) => {
                let walk = Scan::begin(node, 0);
                if walk.is_none() {
                    binary::encode::error(out, tag, binary::Status::OutOfMemory);
                }
                return walk.map(|walk| Self::Sizes(Sizes::new(walk, Some(tag))));
            }
            (StreamRequest::Watch(classes), _) => match node.watchers.subscribe(classes) {
                Some(subscription) => {
                    out.extend_from_slice(reply::OK);
                    Ok(Self::Watch(subscription))
                }
                None => Err(&b"WATCHER_TOO_MANY log watcher limit reached\r\n"[..]),
            },
        };
        begun.inspect_err(|refusal| out.extend_from_slice(refusal)).ok()
    }

    /// Appends the next piece of the streaming reply to `out`.
    pub(crate) fn go_on(&mut self, node: &Node, out: &mut BytesMut, waker: &Waker) -> StreamProgress {
        match self {
            Self::Dump(dump) => dump.go_on(node, out, waker),
            Self::Preparation(ended) => {
                match Pin::new(ended).poll(&mut Context::from_waker(waker)).is_ready() {
                    true => StreamProgress::Done,
                    false => StreamProgress::Soon,
                }
            }
            Self::CacheDump(dump) => dump.go_on(node, out),
            Self::Connections(list) => StreamProgress::or_end(list.go_on(node, out), out),
            Self::Prefixes(last) => {
                *last = node.prefixes.dump_after(last.as_deref(), out);
                StreamProgress::or_end(last.is_some(), out)
            }
            Self::Sizes(sizes) => sizes.go_on(node, out),
            Self::Watch(subscription) => {
                if subscription.take(out, waker) {
                    StreamProgress::More
                } else {
                    StreamProgress::Later
                }
            }
        }
    }

    /// Whether the stream ends only when the client disconnects.
    pub(crate) fn is_endless(&self) -> bool {
        matches!(self, Self::Watch(_))
    }
}
