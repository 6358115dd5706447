//! The reply types, one variant per kind of reply. They borrow from the input buffer.

use crate::meta;

/// A single reply, or one part of a multi-part reply such as that of `get` or `stats` (protocol.txt, all "the
/// server replies").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Response<'a> {
    /// One hit of a retrieval: the line `VALUE key flags n [cas]` and n bytes of data. [`Response::End`]
    /// follows the last hit.
    Value {
        /// The key as the server sent it. Its length is not checked.
        key: &'a [u8],
        /// The client flags.
        flags: u32,
        /// The cas unique, present in replies to `gets` and `gats`.
        cas: Option<u64>,
        /// The item's value.
        data: &'a [u8],
    },
    /// `END`: the last line of the reply to a retrieval, `stats` or a key dump.
    End,
    /// The reply `STORED`: the item was stored.
    Stored,
    /// The reply `NOT_STORED`: the condition of a storage command was not met.
    NotStored,
    /// `EXISTS`: a `cas` failed because the item's cas unique has changed.
    Exists,
    /// The reply `NOT_FOUND`: there is no item with this key.
    NotFound,
    /// The reply `DELETED`: the item was deleted.
    Deleted,
    /// The reply `TOUCHED`: the item has its new expiry.
    Touched,
    /// The reply `OK`: a command such as `flush_all` succeeded.
    Ok,
    /// A bare number: the answer to `incr` and `decr`.
    Number(u64),
    /// A `VERSION` reply with the server's version text.
    Version(&'a [u8]),
    /// One `STAT name value` line of a `stats` reply. [`Response::End`] follows the last one.
    Stat {
        /// The name of the statistic, which contains no spaces.
        name: &'a [u8],
        /// The value of the statistic. It may be empty or contain spaces.
        value: &'a [u8],
    },
    /// `RESET`: the answer to `stats reset`.
    Reset,
    /// A reply to a meta command.
    Meta(meta::Response<'a>),
    /// `ERROR`, optionally followed by a message.
    Error,
    /// A `CLIENT_ERROR` reply with its message.
    ClientError(&'a [u8]),
    /// A `SERVER_ERROR` reply with its message.
    ServerError(&'a [u8]),
    /// Any other reply line, without its line ending. Examples are `ITEM …`, `BUSY …`, `CONFIG …`, key dump
    /// lines and `watch` events.
    Line(&'a [u8]),
}
