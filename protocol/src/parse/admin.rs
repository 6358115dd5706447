//! Parses admin commands and handles unknown commands.

use super::Command;
use super::arith::accept_or_reject;
use super::number::{strict_i32, strict_u32};
use super::token::{noreply, tokens, trim};
use crate::error::ProtocolError;
use crate::exptime::Exptime;
use crate::limits::TOKENS_MAX;
use crate::request::{Admin, AdminVerb, FlushAll, Request, Verbosity};
use crate::scan;

/// Parses a line that is not one of the regular client commands. As in memcached, only admin commands may
/// have leading spaces.
pub(super) fn command(line: &[u8]) -> Command<'_> {
    let line = trim(line);
    let noreply = noreply(line, 0);
    let (verb, args) = scan::token(line);
    match verb {
        b"flush_all" => flush_all(args, noreply),
        b"verbosity" => verbosity(args, noreply),
        b"cache_memlimit" => admin(AdminVerb::CacheMemlimit, args, noreply),
        b"shutdown" => admin(AdminVerb::Shutdown, args, noreply),
        b"lru_crawler" => admin(AdminVerb::LruCrawler, args, noreply),
        b"lru" => admin(AdminVerb::Lru, args, noreply),
        b"slabs" => admin(AdminVerb::Slabs, args, noreply),
        b"refresh_certs" => admin(AdminVerb::RefreshCerts, args, noreply),
        b"extstore" => admin(AdminVerb::Extstore, args, noreply),
        b"config" => admin(AdminVerb::Config, args, noreply),
        _ if is_http(args) => Command::Close(ProtocolError::HttpRequest),
        _ => Command::Reject {
            error: ProtocolError::UnknownCommand,
            reply: !noreply,
        },
    }
}

/// Parses `watch [class …]`, which does not support `noreply`.
pub(super) fn watch(args: &[u8]) -> Command<'_> {
    Command::Request(Request::Admin(Admin {
        verb: AdminVerb::Watch,
        args: trim(args),
        noreply: false,
    }))
}

/// Whether the line looks like an HTTP request line. An HTTP client would not understand `ERROR`, so the
/// connection is closed.
fn is_http(args: &[u8]) -> bool {
    tokens(args)
        .take(TOKENS_MAX - 1)
        .last()
        .is_some_and(|token| token.starts_with(b"HTTP/"))
}

fn admin(verb: AdminVerb, args: &[u8], noreply: bool) -> Command<'_> {
    let args = if noreply {
        args.strip_suffix(b"noreply").unwrap_or(args)
    } else {
        args
    };
    Command::Request(Request::Admin(Admin {
        verb,
        args: trim(args),
        noreply,
    }))
}

/// Parses `flush_all [exptime] [noreply]`.
fn flush_all(args: &[u8], noreply: bool) -> Command<'_> {
    let mut words = tokens(args);
    let first = words.next();
    let is_noreply = noreply && words.next().is_none();
    let delay = match first {
        Some(exptime) if !is_noreply => match strict_i32(exptime) {
            Some(exptime) => Ok(Some(Exptime(i64::from(exptime)))),
            None => Err(ProtocolError::InvalidExptime),
        },
        _ => Ok(None),
    };
    accept_or_reject(
        delay.map(|delay| Request::FlushAll(FlushAll { delay, noreply })),
        noreply,
    )
}

/// Parses `verbosity level [noreply]`.
fn verbosity(args: &[u8], noreply: bool) -> Command<'_> {
    let level = tokens(args)
        .next()
        .and_then(strict_u32)
        .ok_or(ProtocolError::BadCommandLine);
    accept_or_reject(
        level.map(|level| Request::Verbosity(Verbosity { level, noreply })),
        noreply,
    )
}
