//! Decodes text protocol replies.

use super::{Block, Line, block, line};
use crate::error::ProtocolError;
use crate::meta;
use crate::parse::hot_reply::{self as hot, Hot};
use crate::parse::reply::{self, Reply};
use crate::response::Response;

/// Reads replies from a server's bytes.
#[derive(Debug)]
pub struct ResponseDecoder {
    reply_len_bytes: usize,
    state: State,
}

#[derive(Debug, Clone, Copy)]
enum State {
    /// The decoder is reading a reply line, and has found no LF in its first `searched` bytes.
    Line { searched: usize },
    /// A reply line of `line_len` bytes has been read, and its `block_len` bytes of data are incomplete.
    Block { line_len: usize, block_len: usize },
}

/// What the decoder found at the start of the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResponseStep<'a> {
    /// The input starts with a complete reply line, and its data block if it has one.
    Response {
        /// The reply, which borrows from the input.
        response: Response<'a>,
        /// The reply's length in bytes. `&input[..consumed]` is the reply exactly as it was sent.
        consumed: usize,
    },
    /// The input ends inside a reply.
    NeedMore {
        /// At least this many bytes are missing; a hint for the next read.
        additional: usize,
    },
    /// The start of the next reply cannot be found, so the connection must be closed.
    Broken(ProtocolError),
}

/// The maximum length of a reply line, in bytes. memcached's longest lines are those of a key dump, with a
/// percent-encoded key and a dozen numbers.
const LINE_LEN_BYTES: usize = 64 * 1024;

impl ResponseDecoder {
    /// The default size limit for a data block: 1 GiB, which is memcached's largest `-I`.
    pub const REPLY_LEN_BYTES: usize = 1024 * 1024 * 1024;

    /// Creates a decoder for a new connection. It accepts values of up to `reply_len_bytes` bytes.
    #[must_use]
    pub const fn new(reply_len_bytes: usize) -> Self {
        Self {
            reply_len_bytes,
            state: State::Line { searched: 0 },
        }
    }

    /// The size limit for a data block, in bytes.
    #[must_use]
    pub const fn reply_len_bytes(&self) -> usize {
        self.reply_len_bytes
    }

    /// Decodes the next reply from `input`, which must start at the first unconsumed byte. A reply consumes
    /// at least one byte.
    #[inline(always)]
    pub fn next<'a>(&mut self, input: &'a [u8]) -> ResponseStep<'a> {
        if !matches!(self.state, State::Line { searched: 0 }) {
            return self.resume(input);
        }
        match hot::reply(input) {
            Hot::Line(response, consumed) => return ResponseStep::Response { response, consumed },
            Hot::Value(rest) => {
                if let Some(((key, flags, len, cas), rest)) = hot::value(rest)
                    && let Some((data, consumed)) = self.hot_block(input, input.len() - rest.len(), len)
                {
                    return ResponseStep::Response {
                        response: Response::Value {
                            key,
                            flags,
                            cas,
                            data,
                        },
                        consumed,
                    };
                }
            }
            Hot::MetaValue(rest) => {
                if let Some(((len, flags), rest)) = hot::meta_value(rest)
                    && let Some((data, consumed)) = self.hot_block(input, input.len() - rest.len(), len)
                {
                    let response = meta::Response {
                        code: meta::Code::Va,
                        data: Some(data),
                        flags,
                    };
                    return ResponseStep::Response {
                        response: Response::Meta(response),
                        consumed,
                    };
                }
            }
            Hot::Seldom => {}
        }
        self.line(input, 0)
    }

    /// Fast path: returns a data block and its end offset. Returns `None` if the block is incomplete,
    /// malformed or too large.
    #[inline]
    fn hot_block<'a>(&self, input: &'a [u8], line_len: usize, block_len: usize) -> Option<(&'a [u8], usize)> {
        if line_len > LINE_LEN_BYTES || block_len > self.reply_len_bytes {
            return None;
        }
        match block(input, line_len, block_len) {
            Block::Whole { data, end } => Some((data, end)),
            Block::Bad { .. } | Block::Missing(_) => None,
        }
    }

    /// Decodes without the fast path. Tests compare [`ResponseDecoder::next`] against this.
    pub(crate) fn next_in_full<'a>(&mut self, input: &'a [u8]) -> ResponseStep<'a> {
        self.resume(input)
    }

    /// Continues decoding a reply that was incomplete at the previous call.
    #[inline(never)]
    fn resume<'a>(&mut self, input: &'a [u8]) -> ResponseStep<'a> {
        match self.state {
            State::Line { searched } => self.line(input, searched),
            State::Block { line_len, block_len } => {
                match (line_len + block_len + 2).saturating_sub(input.len()) {
                    0 => self.line(input, line_len - 1),
                    additional => ResponseStep::NeedMore { additional },
                }
            }
        }
    }

    /// Parses any reply line with the full grammar. The first `searched` bytes are known to contain no LF.
    #[inline(never)]
    fn line<'a>(&mut self, input: &'a [u8], searched: usize) -> ResponseStep<'a> {
        let Some(Line { text, wire_len }) = line(input, searched) else {
            return self.no_line(input);
        };
        if wire_len > LINE_LEN_BYTES {
            return ResponseStep::Broken(ProtocolError::ReplyTooLarge);
        }
        self.state = State::Line { searched: 0 };
        match reply::reply(text) {
            Reply::Line(response) => ResponseStep::Response {
                response,
                consumed: wire_len,
            },
            Reply::Block { response, block_len } => self.with_block(input, wire_len, response, block_len),
            Reply::Malformed => ResponseStep::Broken(ProtocolError::BadReplyLine),
        }
    }

    fn with_block<'a>(
        &mut self,
        input: &'a [u8],
        line_len: usize,
        response: Response<'a>,
        block_len: usize,
    ) -> ResponseStep<'a> {
        if block_len > self.reply_len_bytes {
            return ResponseStep::Broken(ProtocolError::ReplyTooLarge);
        }
        match block(input, line_len, block_len) {
            Block::Whole { data, end } => ResponseStep::Response {
                response: reply::with_data(response, data),
                consumed: end,
            },
            Block::Bad { .. } => ResponseStep::Broken(ProtocolError::BadReplyBlock),
            Block::Missing(additional) => {
                self.state = State::Block { line_len, block_len };
                ResponseStep::NeedMore { additional }
            }
        }
    }

    #[cold]
    #[inline(never)]
    fn no_line<'a>(&mut self, input: &'a [u8]) -> ResponseStep<'a> {
        if input.len() >= LINE_LEN_BYTES {
            return ResponseStep::Broken(ProtocolError::ReplyTooLarge);
        }
        self.state = State::Line {
            searched: input.len(),
        };
        ResponseStep::NeedMore { additional: 1 }
    }
}

/// Iterates over the responses in `bytes`, which must hold only complete replies.
pub fn responses(mut bytes: &[u8]) -> impl Iterator<Item = Response<'_>> {
    std::iter::from_fn(move || {
        let ResponseStep::Response { response, consumed } = ResponseDecoder::default().next(bytes) else {
            return None;
        };
        bytes = bytes.get(consumed..).unwrap_or_default();
        Some(response)
    })
}

impl Default for ResponseDecoder {
    fn default() -> Self {
        Self::new(Self::REPLY_LEN_BYTES)
    }
}
