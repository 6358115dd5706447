//! The reply types, one variant per kind of reply. They borrow from the input buffer.

use crate::meta;

/// A single reply, or one part of a multi-part reply such as that of `get` or `stats` (protocol.txt, all "the
/// server replies").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Response<'a> {
    /// `VALUE key flags n [cas]` and n bytes: one hit of a retrieval, which [`Response::End`] closes.
    Value {
        /// The key as the server sent it. Its length is not checked.
        key: &'a [u8],
        /// The client flags.
        flags: u32,
        /// The cas unique, present in replies to `gets` and `gats`.
        cas: Option<u64>,
        /// The value.
        data: &'a [u8],
    },
    /// `END`: of a retrieval, of `stats`, of a dump.
    End,
    /// `STORED`.
    Stored,
    /// `NOT_STORED`.
    NotStored,
    /// `EXISTS`: the item has another cas unique.
    Exists,
    /// `NOT_FOUND`.
    NotFound,
    /// `DELETED`.
    Deleted,
    /// `TOUCHED`.
    Touched,
    /// `OK`.
    Ok,
    /// A bare number: the answer to `incr` and `decr`.
    Number(u64),
    /// `VERSION` and what follows it.
    Version(&'a [u8]),
    /// `STAT name value`; [`Response::End`] closes them.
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
    /// `CLIENT_ERROR` and what follows it.
    ClientError(&'a [u8]),
    /// `SERVER_ERROR` and what follows it.
    ServerError(&'a [u8]),
    /// Any other line, without its end: `ITEM …`, `BUSY …`, `CONFIG …`, lines of a dump or a watcher.
    Line(&'a [u8]),
}
