//! Translates the classic writes into commands, and their outcomes into reply lines.

use protocol::encode::response as reply;
use protocol::meta::SetMode;
use protocol::{Store, StoreVerb};

use crate::execute::{Arith, Put, Status};

/// The reply line for a status. `done` is that of a success.
#[inline(always)]
pub(super) fn status_line(status: Status, done: &'static [u8]) -> &'static [u8] {
    match status {
        Status::Done => done,
        Status::NotFound => reply::NOT_FOUND,
        Status::Exists => reply::EXISTS,
        Status::NotStored => reply::NOT_STORED,
        failure => failure_line(failure),
    }
}

/// The error line for a non-numeric value, a value that is too large, or out of memory.
pub(super) fn failure_line(status: Status) -> &'static [u8] {
    match status {
        Status::NonNumeric => reply::NON_NUMERIC,
        Status::TooLarge => reply::VALUE_TOO_LARGE,
        _no_memory => reply::OUT_OF_MEMORY_STORING,
    }
}

#[inline(always)]
pub(super) fn put_of<'a>(store: &Store<'a>) -> Put<'a> {
    let (mode, compare) = match store.verb {
        StoreVerb::Set => (SetMode::Set, None),
        StoreVerb::Add => (SetMode::Add, None),
        StoreVerb::Replace => (SetMode::Replace, None),
        StoreVerb::Append => (SetMode::Append, None),
        StoreVerb::Prepend => (SetMode::Prepend, None),
        StoreVerb::Cas(unique) => (SetMode::Set, Some(unique)),
    };
    Put {
        key: store.key.as_bytes(),
        mode,
        flags: store.flags,
        exptime: store.exptime,
        data: store.data,
        compare,
        ..Put::default()
    }
}

#[inline(always)]
pub(super) fn arith_of<'a>(request: &protocol::Arith<'a>) -> Arith<'a> {
    Arith {
        key: request.key.as_bytes(),
        verb: request.verb,
        delta: request.delta,
        compare: None,
        initial: None,
        returns_cas: false,
        touch: None,
        assign: None,
    }
}
