//! Streaming replies: key dumps, `stats sizes` and `watch` events. They are produced in bounded pieces, so
//! other clients are served in between. The connection does the sending.

mod dump;
mod on_flash;
mod sizes;

use std::task::Waker;

use bytes::BytesMut;

use crate::node::Node;
use crate::store::ScanCursor;
use crate::watch::{EventKinds, Subscription};

use dump::Dump;
pub(crate) use dump::{DumpFormat, Selected};
use sizes::Sizes;

/// A request with a streaming reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamRequest {
    /// A listing of all keys (`lru_crawler metadump` or `mgdump`).
    Dump(DumpFormat),
    /// A listing of the keys that a router has selected (`hearth list`).
    Selected,
    /// A histogram of item sizes (`stats sizes`).
    Sizes,
    /// A stream of events that runs until the client disconnects (`watch`).
    Watch(EventKinds),
}

/// A streaming reply in progress.
pub(crate) enum ReplyStream<'n> {
    Dump(Dump),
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

/// Number of store scan steps per piece of a streaming reply. Each step locks a shard for some hundred items.
const PIECE_STEPS: usize = 2;
/// The size in bytes at which one piece of a streaming reply, such as a key dump, ends and is sent.
const PIECE_BYTES: usize = 64 << 10;

impl<'n> ReplyStream<'n> {
    /// Starts a stream and writes its header. On failure, writes an error reply and returns `None`.
    pub(crate) fn begin(
        order: StreamRequest,
        selected: Option<Selected>,
        node: &'n Node,
        out: &mut BytesMut,
    ) -> Option<Self> {
        match order {
            // memcached sends an `OK` before a key dump only from 1.6.43 on. The node reports an earlier version.
            StreamRequest::Dump(style) => Some(Self::Dump(Dump::new(style, None, node))),
            StreamRequest::Selected => Some(Self::Dump(Dump::new(DumpFormat::Short, selected, node))),
            StreamRequest::Sizes => Some(Self::Sizes(Sizes::default())),
            StreamRequest::Watch(classes) => {
                let Some(subscription) = node.watchers.subscribe(classes) else {
                    out.extend_from_slice(b"WATCHER_TOO_MANY log watcher limit reached\r\n");
                    return None;
                };
                out.extend_from_slice(b"OK\r\n");
                Some(Self::Watch(subscription))
            }
        }
    }

    /// Appends the next piece of the streaming reply to `out`.
    pub(crate) fn go_on(&mut self, node: &Node, out: &mut BytesMut, waker: &Waker) -> StreamProgress {
        match self {
            Self::Dump(dump) => dump.go_on(node, out, waker),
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

/// An incremental scan over all items in the store.
#[derive(Debug)]
struct Scan(Option<ScanCursor>);

impl Scan {
    fn new() -> Self {
        Self(Some(ScanCursor::default()))
    }

    /// Scans one piece, stopping early if `full` returns `true`. Returns `false` when the scan is complete.
    fn go_on<T>(
        &mut self,
        node: &Node,
        state: &mut T,
        mut visit: impl FnMut(&mut T, &[u8], crate::store::Item<'_>),
        full: impl Fn(&T) -> bool,
    ) -> bool {
        let now = node.store.seconds(node.now());
        for _step in 0..PIECE_STEPS {
            let Some(cursor) = self.0 else { return false };
            self.0 = node
                .store
                .scan(cursor, now, &mut |key, item| visit(state, key, item));
            if full(state) {
                break;
            }
        }
        self.0.is_some()
    }
}
