//! Decodes binary protocol requests.

use super::request::{Arith, Command, Operation, Request, Store, Tag};
use super::{HEADER_LEN, MAGIC, Status};
use crate::exptime::Exptime;
use crate::key::Key;
use crate::limits::RequestLimits;
use crate::meta::SetMode;

/// Reads requests from a client's bytes, the first of which is [`MAGIC`].
#[derive(Debug)]
pub struct RequestDecoder {
    value_len_bytes: usize,
    /// How many bytes of a rejected request remain to be discarded.
    skip: usize,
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
    /// An invalid request. Reply with an error and continue with the next request.
    Reject {
        /// The opcode and opaque value to echo in the reply.
        tag: Tag,
        /// The status to reply with.
        status: Status,
        /// The key to delete after a set with an oversized value, so that the old value is not served any
        /// more.
        outdated: Option<Key<'a>>,
        /// The number of input bytes consumed.
        consumed: usize,
    },
    /// Part of a rejected request's body was discarded.
    Skipped {
        /// The number of input bytes consumed.
        consumed: usize,
    },
    /// The input ends inside a request.
    NeedMore {
        /// The minimum number of missing bytes, as a hint for the next read. It never exceeds the value size
        /// limit plus the extras and key.
        additional: usize,
    },
    /// The connection must be closed.
    Close {
        /// The error reply to send before closing. `None` if the input is not a binary request at all.
        answer: Option<(Tag, Status)>,
    },
}

/// The maximum body length that a binary request may declare, as in memcached's `try_read_command_binary`.
const BODY_LEN_MAX: usize = 1 << 30;
/// The maximum length of a SASL mechanism name (memcached's `MAX_SASL_MECH_LEN`).
const MECHANISM_LEN_MAX: usize = 32;
/// The maximum size of one SASL message, in bytes. It is small because the client is not yet authenticated
/// and credentials are short.
const LOGIN_LEN_MAX: usize = 4096;

/// Whether these lengths of extras, key and value are valid for the operation.
#[inline]
const fn fits(operation: Operation, extras: usize, key: usize, value: usize) -> bool {
    match operation {
        Operation::Get | Operation::Delete => extras == 0 && key > 0 && value == 0,
        Operation::GetAndTouch | Operation::Touch => extras == 4 && key > 0 && value == 0,
        Operation::Store(SetMode::Append | SetMode::Prepend) => extras == 0 && key > 0,
        Operation::Store(SetMode::Set | SetMode::Add | SetMode::Replace) => extras == 8 && key > 0,
        Operation::Arith(_) => extras == 20 && key > 0 && value == 0,
        Operation::FlushAll => matches!(extras, 0 | 4) && key == 0 && value == 0,
        // Like memcached, ignore a value in a STAT request, but only if it is short.
        Operation::Stats => extras == 0 && value <= LOGIN_LEN_MAX,
        Operation::SaslAuth | Operation::SaslStep => extras == 0 && key > 0 && value <= LOGIN_LEN_MAX,
        Operation::Noop | Operation::Version | Operation::Quit | Operation::SaslList => {
            extras == 0 && key == 0 && value == 0
        }
    }
}

impl RequestDecoder {
    /// Creates a decoder for a new connection. Only the value size limit applies to the binary protocol.
    #[must_use]
    pub const fn new(limits: RequestLimits) -> Self {
        Self {
            value_len_bytes: limits.value_len_bytes,
            skip: 0,
        }
    }

    /// Decodes the next step from `input`, which must start at the first unconsumed byte. Every step except
    /// [`Step::NeedMore`] and [`Step::Close`] consumes at least one byte.
    #[inline]
    pub fn next<'a>(&mut self, input: &'a [u8]) -> Step<'a> {
        if self.skip > 0 {
            return self.pass_over(input);
        }
        let Some((header, body)) = input.split_first_chunk::<HEADER_LEN>() else {
            return match input.first() {
                None | Some(&MAGIC) => Step::NeedMore {
                    additional: HEADER_LEN - input.len(),
                },
                Some(_) => Step::Close { answer: None },
            };
        };
        let &[
            magic,
            opcode,
            k0,
            k1,
            extras_len,
            _,
            _,
            _,
            b0,
            b1,
            b2,
            b3,
            o0,
            o1,
            o2,
            o3,
            c0,
            c1,
            c2,
            c3,
            c4,
            c5,
            c6,
            c7,
        ] = header;
        if magic != MAGIC {
            return Step::Close { answer: None };
        }
        let tag = Tag {
            opcode,
            opaque: [o0, o1, o2, o3],
        };
        let key_len = usize::from(u16::from_be_bytes([k0, k1]));
        let extras_len = usize::from(extras_len);
        let body_len = u32::from_be_bytes([b0, b1, b2, b3]) as usize;
        let Some(value_len) = body_len.checked_sub(extras_len + key_len) else {
            return close(tag, Status::UnknownCommand);
        };
        if body_len > BODY_LEN_MAX || key_len > Key::MAX_LEN {
            return close(tag, Status::InvalidArguments);
        }
        let Some(operation) = Operation::from_opcode(opcode) else {
            return self.reject(tag, Status::UnknownCommand, body_len);
        };
        if !fits(operation, extras_len, key_len, value_len) {
            return close(tag, Status::InvalidArguments);
        }
        if value_len > self.value_len_bytes
            && let Operation::Store(mode) = operation
        {
            return self.too_large(input, tag, mode, extras_len, key_len, value_len);
        }
        let Some(body) = body.get(..body_len) else {
            return Step::NeedMore {
                additional: body_len - body.len(),
            };
        };
        let (extras, rest) = body.split_at(extras_len);
        let (key, value) = rest.split_at(key_len);
        let Some(command) = command(operation, extras, key, value) else {
            return self.reject(tag, Status::InvalidArguments, body_len);
        };
        let cas = u64::from_be_bytes([c0, c1, c2, c3, c4, c5, c6, c7]);
        Step::Request {
            request: Request {
                tag,
                cas: (cas != 0).then_some(cas),
                command,
            },
            consumed: HEADER_LEN + body_len,
        }
    }

    /// Rejects a request and arranges for its body to be discarded.
    #[cold]
    fn reject<'a>(&mut self, tag: Tag, status: Status, body_len: usize) -> Step<'a> {
        self.skip = body_len;
        Step::Reject {
            tag,
            status,
            outdated: None,
            consumed: HEADER_LEN,
        }
    }

    /// Rejects a request with an oversized value, as soon as its key has arrived.
    #[cold]
    fn too_large<'a>(
        &mut self,
        input: &'a [u8],
        tag: Tag,
        mode: SetMode,
        extras_len: usize,
        key_len: usize,
        value_len: usize,
    ) -> Step<'a> {
        let key_start = HEADER_LEN + extras_len;
        let consumed = key_start + key_len;
        let Some(key) = input.get(key_start..consumed) else {
            return Step::NeedMore {
                additional: consumed - input.len(),
            };
        };
        self.skip = value_len;
        Step::Reject {
            tag,
            status: Status::TooLarge,
            outdated: if mode == SetMode::Set {
                Key::new(key).ok()
            } else {
                None
            },
            consumed,
        }
    }

    #[cold]
    fn pass_over<'a>(&mut self, input: &'a [u8]) -> Step<'a> {
        let consumed = self.skip.min(input.len());
        if consumed == 0 {
            return Step::NeedMore { additional: 1 };
        }
        self.skip -= consumed;
        Step::Skipped { consumed }
    }
}

#[cold]
fn close<'a>(tag: Tag, status: Status) -> Step<'a> {
    Step::Close {
        answer: Some((tag, status)),
    }
}

/// Parses the body of a frame that passed [`fits`]. Returns `None` if a SASL mechanism name is too long.
#[inline(always)]
fn command<'a>(operation: Operation, extras: &[u8], key: &'a [u8], value: &'a [u8]) -> Option<Command<'a>> {
    Some(match operation {
        Operation::Get => Command::Get {
            key: Key::new(key).ok()?,
        },
        Operation::Store(mode @ (SetMode::Set | SetMode::Add | SetMode::Replace)) => {
            let (flags, exptime) = extras.split_first_chunk()?;
            Command::Store(Store {
                mode,
                key: Key::new(key).ok()?,
                flags: u32::from_be_bytes(*flags),
                exptime: exptime_of(exptime)?,
                data: value,
            })
        }
        Operation::Store(mode) => Command::Store(Store {
            mode,
            key: Key::new(key).ok()?,
            flags: 0,
            exptime: Exptime::NEVER,
            data: value,
        }),
        Operation::GetAndTouch => Command::GetAndTouch {
            key: Key::new(key).ok()?,
            exptime: exptime_of(extras)?,
        },
        Operation::Touch => Command::Touch {
            key: Key::new(key).ok()?,
            exptime: exptime_of(extras)?,
        },
        Operation::Delete => Command::Delete {
            key: Key::new(key).ok()?,
        },
        Operation::Arith(verb) => {
            let (delta, rest) = extras.split_first_chunk()?;
            let (initial, exptime) = rest.split_first_chunk()?;
            let initial = (u64::from_be_bytes(*initial), exptime_of(exptime)?);
            Command::Arith(Arith {
                verb,
                key: Key::new(key).ok()?,
                delta: u64::from_be_bytes(*delta),
                initial: (exptime != [0xff; 4]).then_some(initial),
            })
        }
        Operation::FlushAll => Command::FlushAll {
            delay: exptime_of(extras).unwrap_or(Exptime::NEVER),
        },
        Operation::Stats => Command::Stats { group: key },
        Operation::SaslAuth if key.len() <= MECHANISM_LEN_MAX => Command::SaslAuth {
            mechanism: key,
            data: value,
        },
        Operation::SaslStep if key.len() <= MECHANISM_LEN_MAX => Command::SaslStep {
            mechanism: key,
            data: value,
        },
        Operation::SaslAuth | Operation::SaslStep => return None,
        Operation::Noop => Command::Noop,
        Operation::Version => Command::Version,
        Operation::Quit => Command::Quit,
        Operation::SaslList => Command::SaslList,
    })
}

/// Reads an exptime. It is unsigned in the binary protocol, so a client's −1 means the year 2106.
#[inline]
fn exptime_of(extras: &[u8]) -> Option<Exptime> {
    let (seconds, _) = extras.split_first_chunk()?;
    Some(Exptime(i64::from(u32::from_be_bytes(*seconds))))
}
