//! The protocol state of one connection, without I/O: takes input bytes and returns reply bytes and the next
//! action. It keeps only parser state, so an idle client costs almost nothing.

mod binary;
mod detach;
mod observe;
mod reads;
pub(crate) mod stream;
mod text;

use bytes::BytesMut;
use protocol::RequestLimits;
use protocol::binary::MAGIC;

use crate::clients::Rights;
use crate::config::Protocol;
use crate::execute::Context;
use crate::node::Node;

pub(crate) use detach::Detached;
use stream::{ReplyStream, StreamRequest};

#[cfg(test)]
mod tests;

/// The protocol state of one connection.
#[derive(Debug, Default)]
pub(crate) struct Session(ClientProtocol, Rights);

/// The connection's protocol, fixed by its first byte.
#[derive(Debug, Default)]
enum ClientProtocol {
    /// No input has arrived yet.
    #[default]
    New,
    Text(text::TextSession),
    Binary(binary::BinarySession),
}

/// The result of one call of [`Session::serve`]: how much input it processed, and what to do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ServeOutcome {
    /// Bytes of input consumed.
    pub(crate) consumed: usize,
    /// Number of complete requests executed.
    pub(crate) requests: usize,
    /// What the connection should do once the replies are sent.
    pub(crate) next: Next,
}

/// What a connection should do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    /// Read at least `additional` more bytes from the client.
    Read { additional: usize },
    /// Serve again: there is more input, but the reply size limit or the request limit was reached.
    Again,
    /// Read items from flash, then serve again.
    Fetch,
    /// Wait until readers have freed memory of the store, then serve again.
    AwaitMemory,
    /// Send the queued replies, then close the connection.
    Close,
    /// Send the queued replies, then close because the input could not be parsed.
    HangUp,
    /// Send the queued replies, close the connection, and stop the node.
    Shutdown,
    /// Send the queued replies, then start a streaming reply.
    ReplyStream(StreamRequest),
}

impl Next {
    /// What a connection waits for if [`Context::must_wait`].
    fn waiting(cx: &Context<'_>) -> Self {
        if cx.awaits_memory.get() {
            Self::AwaitMemory
        } else {
            Self::Fetch
        }
    }
}

/// The progress of one call of [`Session::serve`]: its position in the input and its request count.
#[derive(Clone, Copy)]
struct ServeState<'a> {
    input: &'a [u8],
    at: usize,
    requests: usize,
    requests_max: usize,
}

impl ServeState<'_> {
    /// Returns the next action if the batch must end, or `None` to continue with the next request.
    #[inline(always)]
    fn goes_on(&self, cx: &Context<'_>, out: &BytesMut) -> Option<Next> {
        if self.at == self.input.len() {
            Some(Next::Read { additional: 1 })
        } else if self.requests >= self.requests_max || cx.replies.is_reached(out) {
            Some(Next::Again)
        } else {
            None
        }
    }

    fn served(self, next: Next) -> ServeOutcome {
        ServeOutcome {
            consumed: self.at,
            requests: self.requests,
            next,
        }
    }
}

impl ClientProtocol {
    /// Picks the protocol from the first byte. Returns `None` if that protocol is disabled.
    #[cold]
    fn begin(cx: &Context<'_>, first: u8, rights: Rights) -> Option<Self> {
        let config = &cx.node.config;
        let limits = RequestLimits {
            value_len_bytes: usize::try_from(config.item_size_max_bytes).unwrap_or(usize::MAX),
            ..RequestLimits::default()
        };
        let must_log_in = cx.node.users.is_some();
        match (config.protocol, first) {
            (Protocol::Auto | Protocol::Binary, MAGIC) => Some(Self::Binary(binary::BinarySession::new(
                limits,
                must_log_in,
                rights,
            ))),
            (Protocol::Binary, _) => None,
            // With `-B ascii`, the text decoder rejects a binary frame itself.
            (Protocol::Auto | Protocol::Ascii, _) => {
                Some(Self::Text(text::TextSession::new(limits, must_log_in, rights)))
            }
        }
    }
}

impl Session {
    pub(crate) const fn new(rights: Rights) -> Self {
        Self(ClientProtocol::New, rights)
    }

    /// Starts the streaming reply that [`Self::serve`] has asked for. On failure, writes an error and returns `None`.
    pub(crate) fn begin_stream<'n>(
        &mut self,
        order: StreamRequest,
        node: &'n Node,
        out: &mut BytesMut,
    ) -> Option<ReplyStream<'n>> {
        let handover = match &mut self.0 {
            ClientProtocol::Text(talk) => talk.take_handover(),
            ClientProtocol::New | ClientProtocol::Binary(_) => None,
        };
        ReplyStream::begin(order, handover, node, out)
    }

    /// Separates the request at the start of `input` from its value, if it stores a whole one. [`Self::serve`] must
    /// just have asked for `missing` more bytes of it.
    pub(crate) fn detach(&self, input: &[u8], missing: usize) -> Option<Detached> {
        match &self.0 {
            _ if self.1 == Rights::Read => None,
            ClientProtocol::Text(talk) if talk.is_logged_in() => detach::text(input, missing),
            ClientProtocol::Binary(talk) if talk.is_logged_in() => detach::binary(input, missing),
            ClientProtocol::New | ClientProtocol::Text(_) | ClientProtocol::Binary(_) => None,
        }
    }

    /// Forgets the unfinished request, because other input takes its place. The binary decoder keeps nothing of it.
    pub(crate) fn rewind(&mut self) {
        if let ClientProtocol::Text(talk) = &mut self.0 {
            talk.rewind();
        }
    }

    /// Executes every complete request at the start of `input`, up to `requests_max`, and appends the replies.
    #[inline(always)]
    pub(crate) fn serve(
        &mut self,
        cx: &mut Context<'_>,
        input: &[u8],
        requests_max: usize,
        out: &mut BytesMut,
    ) -> ServeOutcome {
        let run = ServeState {
            input,
            at: 0,
            requests: 0,
            requests_max,
        };
        if matches!(self.0, ClientProtocol::New)
            && let Some(first) = input.first()
        {
            match ClientProtocol::begin(cx, *first, self.1) {
                Some(begun) => self.0 = begun,
                None => {
                    cx.counters.protocol_closes.add(1);
                    return run.served(Next::HangUp);
                }
            }
        }
        match &mut self.0 {
            ClientProtocol::Text(talk) => talk.serve(cx, run, out),
            ClientProtocol::Binary(talk) => talk.serve(cx, run, out),
            ClientProtocol::New => run.served(Next::Read { additional: 1 }),
        }
    }
}
