//! Parses one complete command line into a request.
//!
//! The full grammar uses nom and is in the submodules. `hot.rs` is a hand-written fast path for the most
//! frequent lines, and `testing::check_requests` checks that the two agree. Waiting for more input is the
//! decoder's job.

mod admin;
mod arith;
pub(crate) mod hot;
pub(crate) mod hot_reply;
mod meta;
mod number;
pub(crate) mod reply;
mod retrieval;
mod storage;
mod token;
mod usual;

use crate::error::ProtocolError;
use crate::meta::MetaKey;
use crate::request::Request;

/// The result of parsing a command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Command<'a> {
    /// The line is a complete request, without a data block.
    Request(Request<'a>),
    /// A storage command line, which is followed by `block_len` bytes of data and CR LF.
    Block { request: Request<'a>, block_len: usize },
    /// An invalid request. Parsing continues with the next line.
    Reject { error: ProtocolError, reply: bool },
    /// An invalid request whose `block_len` bytes of data must be discarded. `oversized` is the key to delete
    /// if the value was too large.
    RejectBlock {
        error: ProtocolError,
        reply: bool,
        block_len: usize,
        oversized: Option<MetaKey<'a>>,
    },
    /// The connection must be closed.
    Close(ProtocolError),
}

impl Command<'_> {
    /// A rejection whose error is sent even if the request has `noreply`.
    const fn reject(error: ProtocolError) -> Self {
        Self::Reject { error, reply: true }
    }
}

/// Parses one command line, given without its line ending. The caller has checked that it had at least 4 bytes
/// including the ending.
pub(crate) fn command(line: &[u8], value_len_bytes: usize) -> Command<'_> {
    let (verb, args) = crate::scan::token(line);
    let parsed = match verb {
        b"get" => retrieval::get(args, false),
        b"gets" => retrieval::get(args, true),
        b"gat" => retrieval::gat(args, false),
        b"gats" => retrieval::gat(args, true),
        b"set" => storage::storage(args, storage::Kind::Set, value_len_bytes),
        b"add" => storage::storage(args, storage::Kind::Add, value_len_bytes),
        b"replace" => storage::storage(args, storage::Kind::Replace, value_len_bytes),
        b"append" => storage::storage(args, storage::Kind::Append, value_len_bytes),
        b"prepend" => storage::storage(args, storage::Kind::Prepend, value_len_bytes),
        b"cas" => storage::storage(args, storage::Kind::Cas, value_len_bytes),
        b"delete" => arith::delete(args),
        b"incr" => arith::incr(args),
        b"decr" => arith::decr(args),
        b"touch" => arith::touch(args),
        b"mg" => meta::get(args),
        b"ms" => meta::set(args, value_len_bytes),
        b"md" => meta::delete(args),
        b"ma" => meta::arith(args),
        b"me" => meta::debug(args),
        b"mn" => Ok(Command::Request(Request::MetaNoop)),
        b"version" => Ok(Command::Request(Request::Version)),
        b"quit" => Ok(Command::Request(Request::Quit)),
        b"stats" => Ok(Command::Request(Request::Stats(token::trim(args)))),
        b"watch" => Ok(admin::watch(args)),
        _ => Ok(admin::command(line)),
    };
    parsed.unwrap_or_else(Command::reject)
}
