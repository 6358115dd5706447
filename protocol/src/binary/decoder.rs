//! A client's bytes to requests.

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
    /// Bytes at the start of the input that are nobody's: the rest of a refused request.
    skip: usize,
}

/// What the decoder found at the start of the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step<'a> {
    /// A whole request.
    Request {
        /// It borrows from the input.
        request: Request<'a>,
        /// `&input[..consumed]` are its exact bytes.
        consumed: usize,
    },
    /// A request that cannot be carried out; those behind it can.
    Reject {
        /// What its reply is found again by.
        tag: Tag,
        /// What to answer.
        status: Status,
        /// The item that has to go, lest it outlive the value that was too large to replace it.
        outdated: Option<Key<'a>>,
        /// How many bytes are done with.
        consumed: usize,
    },
    /// A piece of a refused request.
    Skipped {
        /// How many bytes are done with.
        consumed: usize,
    },
    /// The input ends inside a request.
    NeedMore {
        /// At least this many bytes are missing; a hint for the next read. Never more than the longest value and what
        /// stands before it.
        additional: usize,
    },
    /// The stream cannot go on.
    Close {
        /// What to answer before; `None`: nothing, since this is no request.
        answer: Option<(Tag, Status)>,
    },
}

/// No frame may announce a longer body (`try_read_command_binary`).
const BODY_LEN_MAX: usize = 1 << 30;
/// The longest name of a login's mechanism (`MAX_SASL_MECH_LEN`).
const MECHANISM_LEN_MAX: usize = 32;
/// The longest piece of a login, in bytes. Clients are strangers until it is over; a user and a password are short.
const LOGIN_LEN_MAX: usize = 4096;

/// Whether a frame may have so many bytes of extras, key and value.
#[inline]
const fn fits(operation: Operation, extras: usize, key: usize, value: usize) -> bool {
    match operation {
        Operation::Get | Operation::Delete => extras == 0 && key > 0 && value == 0,
        Operation::GetAndTouch | Operation::Touch => extras == 4 && key > 0 && value == 0,
        Operation::Store(SetMode::Append | SetMode::Prepend) => extras == 0 && key > 0,
        Operation::Store(SetMode::Set | SetMode::Add | SetMode::Replace) => extras == 8 && key > 0,
        Operation::Arith(_) => extras == 20 && key > 0 && value == 0,
        Operation::FlushAll => matches!(extras, 0 | 4) && key == 0 && value == 0,
        // memcached ignores a value; so do we, if it is a short one.
        Operation::Stats => extras == 0 && value <= LOGIN_LEN_MAX,
        Operation::SaslAuth | Operation::SaslStep => extras == 0 && key > 0 && value <= LOGIN_LEN_MAX,
        Operation::Noop | Operation::Version | Operation::Quit | Operation::SaslList => {
            extras == 0 && key == 0 && value == 0
        }
    }
}

impl RequestDecoder {
    /// A decoder at the start of a connection. Of the limits only that of values has a meaning here.
    #[must_use]
    pub const fn new(limits: RequestLimits) -> Self {
        Self {
            value_len_bytes: limits.value_len_bytes,
            skip: 0,
        }
    }

    /// Looks at `input`, which must start at the first byte not yet consumed. Everything it answers but
    /// [`Step::NeedMore`] and [`Step::Close`] is done with at least one byte.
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

    /// Refuses a request whose body is passed over.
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

    /// Refuses a value over the limit, once its key is there.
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
            outdated: Key::new(key).ok().filter(|_| mode == SetMode::Set),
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

/// Reads the body of a frame whose lengths [`fits`]. `None`: the name of a mechanism is too long.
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

/// Expiries are unsigned here: a client's −1 is the year 2106.
#[inline]
fn exptime_of(extras: &[u8]) -> Option<Exptime> {
    let (seconds, _) = extras.split_first_chunk()?;
    Some(Exptime(i64::from(u32::from_be_bytes(*seconds))))
}
