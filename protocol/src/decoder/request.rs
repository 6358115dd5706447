//! Decodes text protocol requests.

use super::{Block, block, line};
use crate::error::ProtocolError;
use crate::limits::{GET_LEADING_BLANKS_MAX, RequestLimits};
use crate::meta::{self, MetaKey};
use crate::parse::hot::{self, Verb};
use crate::parse::{self, Command};
use crate::request::{Get, Request, Store};

/// Reads requests from a client's bytes.
///
/// ```text
/// Start -- the first byte --> Line, or the end if it is the binary protocol's
/// Line --- a request, or an error without data ----> Line
/// Line --- a storage command, data incomplete -----> Block -- data complete --> Line
/// Line --- a bad storage command, length known ----> Swallow -- data passed --> Line
/// ```
#[derive(Debug)]
pub struct RequestDecoder {
    limits: RequestLimits,
    state: State,
}

#[derive(Debug, Clone, Copy)]
enum State {
    /// The decoder has not seen the connection's first byte yet. It will check that byte for the binary
    /// protocol's magic value.
    Start,
    /// The decoder is reading a command line, and has found no LF in its first `searched` bytes.
    Line { searched: usize },
    /// A valid command line of `line_len` bytes has been read, and its `block_len` bytes of data are
    /// incomplete.
    Block { line_len: usize, block_len: usize },
    /// The decoder is discarding the last `left` bytes of a rejected command's data. It reports the error
    /// afterwards.
    Swallow {
        left: usize,
        error: ProtocolError,
        reply: bool,
    },
}

impl State {
    /// The state at the start of a new line.
    const LINE: Self = Self::Line { searched: 0 };
}

/// What the decoder found at the start of the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step<'a> {
    /// The input starts with a complete request.
    Request {
        /// The request, which borrows from the input.
        request: Request<'a>,
        /// The request's length in bytes. `&input[..consumed]` is the request exactly as it was sent.
        consumed: usize,
    },
    /// An invalid request, which gets an error reply.
    Reject {
        /// The error, which determines the reply line.
        error: ProtocolError,
        /// Whether to send the error reply. It is `false` if the request had `noreply`.
        reply: bool,
        /// The number of input bytes consumed.
        consumed: usize,
    },
    /// A `set` or `ms` declared a value over the size limit. The caller must delete the key, so that the old
    /// value is not served any more. A [`Step::Reject`] follows once the data block has been discarded.
    Oversized {
        /// The key of the oversized value, as the client sent it.
        key: MetaKey<'a>,
        /// The number of input bytes consumed, which is the length of the command line.
        consumed: usize,
    },
    /// Part of a rejected storage command was discarded: its line or a piece of its data block. The last
    /// piece yields a [`Step::Reject`].
    Skipped {
        /// The number of input bytes consumed.
        consumed: usize,
    },
    /// The input ends inside a request.
    NeedMore {
        /// The minimum number of missing bytes, as a hint for the next read. It never exceeds the value size
        /// limit plus 2, or 16 KiB if that is larger.
        additional: usize,
    },
    /// The connection must be closed.
    Close {
        /// The protocol error that caused the close, if any.
        error: Option<ProtocolError>,
    },
}

/// The largest read hint while a data block is being discarded. Discarded data need not be buffered whole.
const SWALLOW_HINT_BYTES: usize = 16 * 1024;

/// The minimum length of a command line, including its line ending (memcached's `process_request`).
const LINE_LEN_MIN: usize = 4;

/// The first byte of every request of the binary protocol.
const BINARY_MAGIC: u8 = 0x80;

impl RequestDecoder {
    /// A decoder at the start of a connection.
    #[must_use]
    pub const fn new(limits: RequestLimits) -> Self {
        Self {
            limits,
            state: State::Start,
        }
    }

    /// The decoder's size limits.
    #[must_use]
    pub const fn limits(&self) -> RequestLimits {
        self.limits
    }

    /// Decodes the next step from `input`, which must start at the first unconsumed byte. Every step except
    /// [`Step::NeedMore`] and [`Step::Close`] consumes at least one byte.
    #[inline]
    pub fn next<'a>(&mut self, input: &'a [u8]) -> Step<'a> {
        if !matches!(self.state, State::Line { searched: 0 }) {
            return self.resume(input);
        }
        // Fast path for frequent commands. Each arm builds its `Step` directly, because passing a request
        // through several functions would copy it each time.
        let done = |rest: &[u8]| input.len() - rest.len();
        match hot::verb(input) {
            Verb::Get(args) => {
                if let Some((keys, rest)) = hot::keys(args)
                    && self.is_get_line(done(rest))
                {
                    let get = Get {
                        with_cas: false,
                        touch: None,
                        keys,
                    };
                    return Step::Request {
                        request: Request::Get(get),
                        consumed: done(rest),
                    };
                }
            }
            Verb::Set(args) => {
                if let Some(((store, block_len), rest)) = hot::set(args, self.limits.value_len_bytes)
                    && self.is_line(done(rest))
                    && let Block::Whole { data, end } = block(input, done(rest), block_len)
                {
                    let request = Request::Store(Store { data, ..store });
                    return Step::Request {
                        request,
                        consumed: end,
                    };
                }
            }
            Verb::MetaGet(args) => {
                if let Some((get, rest)) = hot::meta_get(args)
                    && self.is_line(done(rest))
                {
                    return Step::Request {
                        request: Request::MetaGet(get),
                        consumed: done(rest),
                    };
                }
            }
            Verb::MetaSet(args) => {
                if let Some(((set, block_len), rest)) = hot::meta_set(args, self.limits.value_len_bytes)
                    && self.is_line(done(rest))
                    && let Block::Whole { data, end } = block(input, done(rest), block_len)
                {
                    let request = Request::MetaSet(meta::Set { data, ..set });
                    return Step::Request {
                        request,
                        consumed: end,
                    };
                }
            }
            Verb::Gets(args) => {
                if let Some((keys, rest)) = hot::keys(args)
                    && self.is_get_line(done(rest))
                {
                    let get = Get {
                        with_cas: true,
                        touch: None,
                        keys,
                    };
                    return Step::Request {
                        request: Request::Get(get),
                        consumed: done(rest),
                    };
                }
            }
            Verb::Delete(args) => {
                if let Some((delete, rest)) = hot::delete(args)
                    && self.is_line(done(rest))
                {
                    return Step::Request {
                        request: Request::Delete(delete),
                        consumed: done(rest),
                    };
                }
            }
            Verb::MetaDelete(args) => {
                if let Some((delete, rest)) = hot::meta_delete(args)
                    && self.is_line(done(rest))
                {
                    return Step::Request {
                        request: Request::MetaDelete(delete),
                        consumed: done(rest),
                    };
                }
            }
            Verb::MetaNoop => {
                return Step::Request {
                    request: Request::MetaNoop,
                    consumed: "mn\r\n".len(),
                };
            }
            Verb::Seldom => {}
        }
        self.line(input, 0)
    }

    /// Decodes without the fast path. Tests compare [`RequestDecoder::next`] against this.
    pub(crate) fn next_by_grammar<'a>(&mut self, input: &'a [u8]) -> Step<'a> {
        self.resume(input)
    }

    /// Whether a line of `wire_len` bytes, including its line ending, is within the limit. The limit does not
    /// count the final LF.
    #[inline]
    const fn is_line(&self, wire_len: usize) -> bool {
        wire_len <= self.limits.line_len_bytes.saturating_add(1)
    }

    /// Whether a `get` or `gets` line of this length is within the limit.
    #[inline]
    const fn is_get_line(&self, wire_len: usize) -> bool {
        self.is_line(wire_len) || wire_len <= self.limits.get_line_len_bytes.saturating_add(1)
    }

    /// Continues decoding a request that was incomplete at the previous call.
    #[inline(never)]
    fn resume<'a>(&mut self, input: &'a [u8]) -> Step<'a> {
        match self.state {
            State::Start => match input.first() {
                None => Step::NeedMore { additional: 1 },
                Some(&BINARY_MAGIC) => Step::Close {
                    error: Some(ProtocolError::BinaryProtocol),
                },
                Some(_) => self.line(input, 0),
            },
            State::Line { searched } => self.line(input, searched),
            // Once the data is complete, parse the command line again. The first result borrowed from a
            // buffer that may have moved since.
            State::Block { line_len, block_len } => {
                match (line_len + block_len + 2).saturating_sub(input.len()) {
                    0 => self.line(input, line_len - 1),
                    additional => Step::NeedMore { additional },
                }
            }
            State::Swallow { left, error, reply } => self.swallow(input, left, error, reply),
        }
    }

    /// Parses any command line with the full grammar. The first `searched` bytes are known to contain no LF.
    #[inline(never)]
    fn line<'a>(&mut self, input: &'a [u8], searched: usize) -> Step<'a> {
        let Some(line) = line(input, searched) else {
            return self.no_line(input);
        };
        let consumed = line.wire_len;
        self.state = State::LINE;
        if consumed < LINE_LEN_MIN {
            return Step::Reject {
                error: ProtocolError::BadCommandLine,
                reply: true,
                consumed,
            };
        }
        if consumed - 1 > self.line_len_max(input) {
            return Step::Close {
                error: Some(ProtocolError::LineTooLong),
            };
        }
        match parse::command(line.text, self.limits.value_len_bytes) {
            Command::Request(request) => Step::Request { request, consumed },
            Command::Block { request, block_len } => self.with_block(input, consumed, request, block_len),
            Command::Reject { error, reply } => Step::Reject {
                error,
                reply,
                consumed,
            },
            Command::RejectBlock {
                error,
                reply,
                block_len,
                oversized,
            } => {
                self.state = State::Swallow {
                    left: block_len + 2,
                    error,
                    reply,
                };
                match oversized {
                    Some(key) => Step::Oversized { key, consumed },
                    None => Step::Skipped { consumed },
                }
            }
            Command::Close(error) => Step::Close { error: Some(error) },
        }
    }

    /// Completes a storage request with its data block, or waits for the rest of the block.
    fn with_block<'a>(
        &mut self,
        input: &'a [u8],
        line_len: usize,
        request: Request<'a>,
        block_len: usize,
    ) -> Step<'a> {
        match block(input, line_len, block_len) {
            Block::Whole { data, end } => Step::Request {
                request: with_data(request, data),
                consumed: end,
            },
            Block::Bad { end } => {
                let reply = !request.noreply();
                Step::Reject {
                    error: ProtocolError::BadDataChunk,
                    reply,
                    consumed: end,
                }
            }
            Block::Missing(additional) => {
                self.state = State::Block { line_len, block_len };
                Step::NeedMore { additional }
            }
        }
    }

    #[cold]
    fn swallow<'a>(&mut self, input: &'a [u8], left: usize, error: ProtocolError, reply: bool) -> Step<'a> {
        match left.saturating_sub(input.len()) {
            0 => {
                self.state = State::LINE;
                Step::Reject {
                    error,
                    reply,
                    consumed: left,
                }
            }
            left if input.is_empty() => Step::NeedMore {
                additional: left.min(SWALLOW_HINT_BYTES),
            },
            left => {
                self.state = State::Swallow { left, error, reply };
                Step::Skipped {
                    consumed: input.len(),
                }
            }
        }
    }

    /// Handles input without an LF: waits for more, or closes the connection if the line is already too long.
    #[cold]
    #[inline(never)]
    fn no_line<'a>(&mut self, input: &'a [u8]) -> Step<'a> {
        if input.len() > self.line_len_max(input) {
            return Step::Close {
                error: Some(ProtocolError::LineTooLong),
            };
        }
        self.state = State::Line {
            searched: input.len(),
        };
        Step::NeedMore { additional: 1 }
    }

    /// The length limit for the line at the start of `input`. Retrievals have a higher limit.
    fn line_len_max(&self, input: &[u8]) -> usize {
        let blanks = input
            .iter()
            .take(GET_LEADING_BLANKS_MAX)
            .take_while(|byte| **byte == b' ')
            .count();
        let verb = input.get(blanks..).unwrap_or_default();
        let is_get = [b"get ".as_slice(), b"gets ", b"gat ", b"gats "]
            .iter()
            .any(|get| verb.starts_with(get));
        if is_get {
            self.limits.get_line_len_bytes.max(self.limits.line_len_bytes)
        } else {
            self.limits.line_len_bytes
        }
    }
}

/// Parses a single stored request that was [encoded](crate::encode::request) earlier. Returns `None` unless
/// `bytes` is exactly one valid request.
#[must_use]
pub fn request(bytes: &[u8]) -> Option<Request<'_>> {
    // The request is already in memory, so no size limit is needed.
    let limits = RequestLimits {
        value_len_bytes: bytes.len(),
        line_len_bytes: bytes.len(),
        get_line_len_bytes: bytes.len(),
    };
    let mut decoder = RequestDecoder {
        limits,
        state: State::LINE,
    };
    match decoder.next(bytes) {
        Step::Request { request, consumed } if consumed == bytes.len() => Some(request),
        _ => None,
    }
}

/// Attaches the data block to a storage request.
#[inline]
fn with_data<'a>(request: Request<'a>, data: &'a [u8]) -> Request<'a> {
    match request {
        Request::Store(store) => Request::Store(Store { data, ..store }),
        Request::MetaSet(set) => Request::MetaSet(meta::Set { data, ..set }),
        other => other,
    }
}
