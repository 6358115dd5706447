//! The steps of a staged write, as a router sends them to a `cache-node`, and the server's answers.
//!
//! A step travels as the value of an `ms` that adds an expired item under the name of the key's lease. So every decoder
//! can frame it, and any other server answers it without an effect.
//!
//! ```text
//! ms LEASE 38 ME T-1 F1213355091      the client flags mark it as a step
//! prepare 92 1799000000000000         the verb, the id of the write, and a number: here its time
//! incr k 1                            the client's command, or its key
//!
//! VA 3 Os h1                          staged, and there was an item
//! 7                                   the reply to the command
//! ```

use std::time::Duration;

use bytes::{BufMut as _, BytesMut};

use crate::encode::{self, CRLF};
use crate::meta::{self, Code};
use crate::token::Token;

/// The client flags of the `ms` that carries a step.
pub(crate) const STEP_FLAGS: u32 = u32::from_be_bytes(*b"HRTS");
/// The TTL of a key's lease. Servers count whole seconds, so it lasts between one and two.
pub const LEASE_TTL: Duration = Duration::from_secs(2);
/// A lease lasts at least this long, and no stage is adopted sooner.
pub const LEASE_MIN: Duration = Duration::from_secs(1);
/// The largest value of a stage.
pub const VALUE_MAX_BYTES: usize = 64 << 10;
/// The line of `stats` by which a server shows that it stages writes. It counts the stages.
pub const STAT_STAGES: &str = "hearth_stages";
/// The line that counts the stages which have outlasted [`LEASE_TTL`]. `stats stages` lists their keys.
pub const STAT_OVERDUE: &str = "hearth_stages_overdue";

/// Every id has this bit, and no cas unique of a server's own has it.
const ID_BIT: u64 = 1 << 63;

/// Turns a random number into the id of a stage.
#[must_use]
pub const fn id_of(number: u64) -> u64 {
    number | ID_BIT
}

/// Whether a placeholder with this cas unique stands for a stage.
#[must_use]
pub const fn is_id(cas: u64) -> bool {
    cas & ID_BIT != 0
}

/// Whether this `ms` carries a step.
#[inline]
#[must_use]
pub fn is_step(set: &meta::Set<'_>) -> bool {
    resembles_step(set) && set.exptime.0 == -1
}

/// Whether this `ms` carries a step, or would if a router changed its TTL.
#[inline]
#[must_use]
pub fn resembles_step(set: &meta::Set<'_>) -> bool {
    set.client_flags == STEP_FLAGS && set.mode == meta::SetMode::Add
}

/// What a router asks of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step<'a> {
    /// Takes the lease, and keeps the result of the command as the key's stage, which hides the item.
    Prepare {
        /// Its id is that of the stage, and the cas unique of the lease.
        token: Token,
        /// The client's request.
        command: &'a [u8],
    },
    /// Takes the lease for the leader path.
    Take {
        /// Its id is the cas unique of the lease.
        token: Token,
        /// The server refuses all earlier tokens from now on, and breaks such a one if it is idle.
        floor: u64,
    },
    /// Applies the stage, and releases the lease.
    Commit {
        /// The id of the stage.
        id: u64,
        /// The TTL that another replica has drawn for a `set`.
        ttl: Option<u32>,
        /// The key of the write.
        key: &'a [u8],
    },
    /// Drops the stage, and releases the lease.
    Abort {
        /// The id of the stage.
        id: u64,
        /// The key of the write.
        key: &'a [u8],
    },
    /// Gives the key's stage a new id, so that its writer can no longer end it.
    Adopt {
        /// The new id.
        id: u64,
        /// The cas unique of the lease, which the router must hold.
        lease: u64,
        /// The key of the stage.
        key: &'a [u8],
    },
    /// Runs a get. If the key has another stage than the one that the get has `seen`, it reads the item beneath.
    Read {
        /// The id of the stage that the same get has met before.
        seen: Option<u64>,
        /// The client's request.
        command: &'a [u8],
    },
}

impl<'a> Step<'a> {
    /// Appends the request that carries this step. `lease` is the name of the key's lease.
    pub fn encode(&self, out: &mut BytesMut, lease: &[u8]) {
        let mut text = itoa::Buffer::new();
        let (verb, id, number, rest): (&[u8], u64, u64, &[u8]) = match *self {
            Self::Prepare { token, command } => (b"prepare ", token.id, token.time_us, command),
            Self::Take { token, floor } => (b"take ", token.id, token.time_us, text.format(floor).as_bytes()),
            Self::Commit { id, ttl, key } => (b"commit ", id, ttl.unwrap_or(0).into(), key),
            Self::Abort { id, key } => (b"abort ", id, 0, key),
            Self::Adopt { id, lease, key } => (b"adopt ", id, lease, key),
            Self::Read { seen, command } => (b"read ", seen.unwrap_or(0), 0, command),
        };
        let len = verb.len() + digits(id) + " ".len() + digits(number) + CRLF.len() + rest.len();
        out.reserve(lease.len() + len + AROUND_BYTES);
        out.put_slice(b"ms ");
        out.put_slice(lease);
        out.put_u8(b' ');
        encode::number(out, len as u64);
        out.put_slice(b" ME T-1 F");
        encode::number(out, STEP_FLAGS.into());
        out.put_slice(CRLF);
        out.put_slice(verb);
        encode::number(out, id);
        out.put_u8(b' ');
        encode::number(out, number);
        out.put_slice(CRLF);
        out.put_slice(rest);
        out.put_slice(CRLF);
    }

    /// Reads the value of an `ms` that [carries a step](is_step).
    #[must_use]
    pub fn decode(value: &'a [u8]) -> Option<Self> {
        let end = value.iter().position(|byte| *byte == b'\r')?;
        let (line, rest) = value.split_at(end);
        let rest = rest.strip_prefix(CRLF)?;
        let mut words = line.split(|byte| *byte == b' ');
        let verb = words.next()?;
        let id: u64 = parse(words.next()?)?;
        let number: u64 = parse(words.next()?)?;
        let is_key = crate::Key::new(rest).is_ok();
        let token = Token { id, time_us: number };
        Some(match verb {
            b"read" => Self::Read {
                seen: is_id(id).then_some(id),
                command: rest,
            },
            b"prepare" if is_id(id) => Self::Prepare { token, command: rest },
            b"take" if is_id(id) => Self::Take {
                token,
                floor: parse(rest)?,
            },
            b"commit" if is_key => Self::Commit {
                id,
                ttl: u32::try_from(number).ok().filter(|ttl| *ttl > 0),
                key: rest,
            },
            b"abort" if is_key => Self::Abort { id, key: rest },
            b"adopt" if is_id(id) && is_key => Self::Adopt {
                id,
                lease: number,
                key: rest,
            },
            _ => return None,
        })
    }
}

/// The bytes of a step's `ms` beside its key and value.
const AROUND_BYTES: usize = 48;

fn digits(number: u64) -> usize {
    number.checked_ilog10().unwrap_or(0) as usize + 1
}

fn parse<N: std::str::FromStr>(word: &[u8]) -> Option<N> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// The item that an adopted stage would leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StagedItem<'a> {
    /// The client flags.
    pub flags: u32,
    /// The seconds that it has left, or `None` if it never expires.
    pub ttl: Option<u32>,
    /// The value.
    pub data: &'a [u8],
}

/// A server's answer to a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer<'a> {
    /// `prepare` has staged the write.
    Staged {
        /// Whether the command has found an item.
        had_item: bool,
        /// The TTL of a `set`, with its jitter.
        ttl: Option<u32>,
        /// The reply for the client.
        reply: &'a [u8],
    },
    /// `take` has got the lease.
    Taken,
    /// The token is too old, or an idle one has the lease. Nothing was taken. The router must ask all replicas again with this
    /// floor, and with a token that is not below it.
    Floor(u64),
    /// The item refuses an `add` or a `cas`. Nothing was taken.
    Refused,
    /// Another write has the lease or the key. Nothing was taken.
    Busy,
    /// The server does not carry out this step, now or at all. Nothing was taken.
    Declined,
    /// The stage is gone after `commit` or `abort`, and no recovery has adopted it.
    Ended,
    /// A recovery has adopted the stage, so the write may have taken effect.
    Lost,
    /// `adopt` has found this stage.
    Adopted {
        /// The time since it was prepared.
        age: Duration,
        /// Whether its command has found an item.
        had_item: bool,
        /// Its result, or `None` if that is a missing item.
        item: Option<StagedItem<'a>>,
    },
    /// `adopt` has found neither a stage nor an item.
    Empty,
    /// The reply of a `read` that has met no stage.
    Visible(&'a [u8]),
    /// The reply of a `read` from beneath a stage that was prepared after the get had begun.
    Beneath(&'a [u8]),
    /// A `read` has found a placeholder.
    Placeholder,
    /// A `read` has met a stage.
    Hidden {
        /// The id of the stage.
        id: u64,
        /// Whether it has lost its lease, and can be adopted.
        is_abandoned: bool,
    },
}

impl<'a> Answer<'a> {
    /// Appends this answer as a meta reply, whose flag `O` names it. One that has neither a value nor a lease is an
    /// `NS`, from which a router that has timed out sees that nothing was stored.
    pub fn encode(&self, out: &mut BytesMut) {
        let (name, data) = match *self {
            Self::Staged { reply, .. } => (b's', Some(reply)),
            Self::Taken => (b't', None),
            Self::Floor(_) => (b'f', None),
            Self::Refused => (b'r', None),
            Self::Busy => (b'b', None),
            Self::Declined => (b'd', None),
            Self::Ended => (b'e', None),
            Self::Lost => (b'l', None),
            Self::Adopted { item, .. } => (b'a', item.map(|item| item.data)),
            Self::Empty => (b'n', None),
            Self::Visible(reply) => (b'v', Some(reply)),
            Self::Beneath(reply) => (b'u', Some(reply)),
            Self::Placeholder => (b'p', None),
            Self::Hidden { .. } => (b'h', None),
        };
        match data {
            Some(data) => encode::meta::begin_value(out, data.len()),
            None if *self == Self::Taken => encode::meta::begin_reply(out, Code::Hd),
            None => encode::meta::begin_reply(out, Code::Ns),
        }
        encode::meta::flag_bytes(out, b'O', &[name]);
        let mut number = |letter, number: Option<u64>| {
            if let Some(number) = number {
                encode::meta::flag_number(out, letter, number);
            }
        };
        match *self {
            Self::Staged { had_item, ttl, .. } => {
                number(b'h', Some(had_item.into()));
                number(b't', ttl.map(u64::from));
            }
            Self::Adopted { age, had_item, item } => {
                number(b'h', Some(had_item.into()));
                number(b'l', u64::try_from(age.as_millis()).ok());
                number(b'f', item.map(|item| item.flags.into()));
                number(b't', item.and_then(|item| item.ttl).map(u64::from));
            }
            Self::Floor(floor) => number(b'c', Some(floor)),
            Self::Hidden { id, is_abandoned } => {
                number(b'c', Some(id));
                number(b'h', Some(is_abandoned.into()));
            }
            _ => {}
        }
        match data {
            Some(data) => encode::meta::end_with_data(out, data),
            None => encode::meta::end(out),
        }
    }

    /// Reads the reply to a step. An error, and the reply of a server that knows no steps, count as [`Self::Declined`].
    #[must_use]
    pub fn decode(reply: &'a [u8]) -> Self {
        match crate::responses(reply).next() {
            Some(crate::Response::Meta(reply)) => Self::of(&reply).unwrap_or(Self::Declined),
            _ => Self::Declined,
        }
    }

    fn of(reply: &meta::Response<'a>) -> Option<Self> {
        let is_set = |letter| reply.flag(letter) == Some(b"1");
        let ttl = || reply.flag(b't').and_then(parse);
        Some(match reply.flag(b'O')? {
            b"s" => Self::Staged {
                had_item: is_set(b'h'),
                ttl: ttl(),
                reply: reply.data?,
            },
            b"t" => Self::Taken,
            b"f" => Self::Floor(parse(reply.flag(b'c')?)?),
            b"r" => Self::Refused,
            b"b" => Self::Busy,
            b"e" => Self::Ended,
            b"l" => Self::Lost,
            b"a" => Self::Adopted {
                age: Duration::from_millis(parse(reply.flag(b'l')?)?),
                had_item: is_set(b'h'),
                item: match reply.data {
                    Some(data) => Some(StagedItem {
                        flags: parse(reply.flag(b'f')?)?,
                        ttl: ttl(),
                        data,
                    }),
                    None => None,
                },
            },
            b"n" => Self::Empty,
            b"v" => Self::Visible(reply.data?),
            b"u" => Self::Beneath(reply.data?),
            b"p" => Self::Placeholder,
            b"h" => Self::Hidden {
                id: parse(reply.flag(b'c')?)?,
                is_abandoned: is_set(b'h'),
            },
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Request;

    #[test]
    fn each_step_is_one_request_that_comes_back_whole() {
        let id = id_of(7);
        let token = Token { id, time_us: 12 };
        let key = b"a \r\n\xff";
        let command = b"set k 0 0 4\r\n\r\n\r\n\r\n";
        let commit = |ttl| Step::Commit { id, ttl, key };
        let read = |seen| Step::Read { seen, command };
        for step in [
            Step::Prepare { token, command },
            Step::Take { token, floor: 11 },
            commit(None),
            commit(Some(54)),
            Step::Abort { id, key },
            Step::Adopt { id, lease: 10, key },
            read(None),
            read(Some(id)),
        ] {
            let mut wire = BytesMut::new();
            step.encode(&mut wire, b"lease");
            let Some(Request::MetaSet(set)) = crate::request(&wire) else {
                panic!("{step:?} is no ms");
            };
            assert!(is_step(&set), "{step:?}");
            assert_eq!(Step::decode(set.data), Some(step));
        }
    }

    #[test]
    fn a_malformed_step_is_none() {
        for value in [
            "",
            "abort 1 0",
            "abort 1\r\nk",
            "abort 1 0\r\n",
            "abort x 0\r\nk",
            "prepare 1 0\r\ndelete k\r\n",
            "undo 1 0\r\nk",
        ] {
            assert_eq!(Step::decode(value.as_bytes()), None, "{value}");
        }
    }

    #[test]
    fn each_answer_comes_back_whole() {
        let adopted = |item| Answer::Adopted {
            age: Duration::from_millis(1234),
            had_item: true,
            item,
        };
        let item = |ttl| StagedItem {
            flags: 7,
            ttl,
            data: b"",
        };
        for answer in [
            Answer::Staged {
                had_item: false,
                ttl: Some(54),
                reply: b"STORED\r\n",
            },
            Answer::Taken,
            Answer::Floor(u64::MAX),
            Answer::Refused,
            Answer::Busy,
            Answer::Declined,
            Answer::Ended,
            Answer::Lost,
            adopted(None),
            adopted(Some(item(None))),
            adopted(Some(item(Some(3)))),
            Answer::Empty,
            Answer::Visible(b"END\r\n"),
            Answer::Beneath(b"EN\r\n"),
            Answer::Placeholder,
            Answer::Hidden {
                id: id_of(1),
                is_abandoned: true,
            },
        ] {
            let mut wire = BytesMut::new();
            answer.encode(&mut wire);
            assert_eq!(Answer::decode(&wire), answer);
        }
    }

    #[test]
    fn the_replies_of_other_servers_decline() {
        for reply in ["HD\r\n", "NS\r\n", "ERROR\r\n", "SERVER_ERROR out of memory\r\n"] {
            assert_eq!(Answer::decode(reply.as_bytes()), Answer::Declined, "{reply}");
        }
    }
}
