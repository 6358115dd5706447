//! One client's conversation without its socket: bytes in, reply bytes and the next wish out. Keeps nothing but its
//! place in the stream, so that an idle client costs almost nothing.

mod binary;
mod observe;
pub(crate) mod stream;
mod text;

use bytes::BytesMut;
use protocol::RequestLimits;
use protocol::binary::MAGIC;

use crate::config::Protocol;
use crate::execute::Context;

use stream::StreamRequest;

#[cfg(test)]
mod tests;

/// Replies gathered before they are sent although more requests wait: bounds the buffer to this and one value.
pub(crate) const REPLIES_HIGH_BYTES: usize = 256 << 10;

/// Where the conversation stands.
#[derive(Debug, Default)]
pub(crate) struct Session(ClientProtocol);

/// The first byte decides in which protocol a client is talked to for as long as it is there.
#[derive(Debug, Default)]
enum ClientProtocol {
    /// It has said nothing yet.
    #[default]
    New,
    Text(text::Talk),
    Binary(binary::Talk),
}

/// What one call of [`Session::serve`] did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ServeOutcome {
    /// Bytes of input done with.
    pub(crate) consumed: usize,
    /// Whole requests executed.
    pub(crate) requests: usize,
    /// What the connection should do once the replies are sent.
    pub(crate) next: Next,
}

/// What a connection should do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    /// Read at least this many bytes more.
    Read { additional: usize },
    /// Serve again: the input holds more, and the replies or the turn were full.
    Again,
    /// The same, after items were read from flash.
    Fetch,
    /// Send what is queued, then close.
    Close,
    /// The same, because of bytes that could not be followed.
    HangUp,
    /// Send what is queued, close, and stop the node.
    Shutdown,
    /// Send what is queued, then a feed.
    ReplyStream(StreamRequest),
}

/// How far a call of [`Session::serve`] has come.
#[derive(Clone, Copy)]
struct ServeState<'a> {
    input: &'a [u8],
    at: usize,
    requests: usize,
    requests_max: usize,
}

impl ServeState<'_> {
    /// What comes next where no request has said so: `None`, the next request.
    #[inline(always)]
    fn goes_on(&self, out: &BytesMut) -> Option<Next> {
        if self.at == self.input.len() {
            Some(Next::Read { additional: 1 })
        } else if self.requests >= self.requests_max || out.len() > REPLIES_HIGH_BYTES {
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
    /// Begins a conversation. `None`: this protocol is not spoken here.
    #[cold]
    fn begin(cx: &Context<'_>, first: u8) -> Option<Self> {
        let config = &cx.node.config;
        let limits = RequestLimits {
            value_len_bytes: usize::try_from(config.item_size_max_bytes).unwrap_or(usize::MAX),
            ..RequestLimits::default()
        };
        let must_log_in = cx.node.users.is_some();
        match (config.protocol, first) {
            (Protocol::Auto | Protocol::Binary, MAGIC) => {
                Some(Self::Binary(binary::Talk::new(limits, must_log_in)))
            }
            (Protocol::Binary, _) => None,
            // What the decoder says of a binary frame is what there is to say.
            (Protocol::Auto | Protocol::Ascii, _) => Some(Self::Text(text::Talk::new(limits, must_log_in))),
        }
    }
}

impl Session {
    /// Executes every complete request at the start of `input`, up to `requests_max`, and appends the replies.
    #[inline]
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
            match ClientProtocol::begin(cx, *first) {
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
