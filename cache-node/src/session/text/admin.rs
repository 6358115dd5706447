//! Executes the administrative text commands, such as `stats`, `flush_all` and `verbosity` (see
//! protocol.txt).

use std::sync::atomic::Ordering;

use arrayvec::ArrayVec;
use bytes::BytesMut;
use gossip::Membership;
use protocol::encode::response as reply;
use protocol::{Admin, AdminVerb, Request, Verbosity};

use crate::clients::Peer;
use crate::discovery::View;
use crate::execute::{self, Context};
use crate::session::Next;
use crate::session::stream::{DumpFormat, StreamRequest};
use crate::watch::EventKinds;
use crate::{log, stats};

/// Executes a command that is not about a single item. Returning `Some` ends the batch of requests.
pub(super) fn answer(cx: &mut Context<'_>, request: &Request<'_>, out: &mut BytesMut) -> Option<Next> {
    let before = out.len();
    let mut next = None;
    match request {
        Request::FlushAll(flush) => out.extend_from_slice(if execute::flush_all(cx, flush.delay) {
            reply::OK
        } else {
            reply::FLUSH_NOT_ALLOWED
        }),
        Request::Version => reply::version(out, cx.node.config.version.as_bytes()),
        Request::Verbosity(verbosity) => set_verbosity(cx, verbosity, out),
        Request::Stats(args) => next = stats(cx, args, out),
        Request::Quit => next = Some(Next::Close),
        Request::Admin(command) => next = run(cx, command, out),
        _about_items => {}
    }
    if request.noreply() {
        out.truncate(before);
    }
    next
}

fn set_verbosity(cx: &Context<'_>, request: &Verbosity, out: &mut BytesMut) {
    let level = u8::try_from(request.level.min(2)).unwrap_or(2);
    cx.node.verbosity.store(level, Ordering::Relaxed);
    log::set_verbosity(level);
    out.extend_from_slice(reply::OK);
}

fn stats(cx: &Context<'_>, args: &[u8], out: &mut BytesMut) -> Option<Next> {
    let mut words = args.split(|byte| *byte == b' ').filter(|word| !word.is_empty());
    match words.next().unwrap_or_default() {
        b"sizes" => return Some(Next::ReplyStream(StreamRequest::Sizes)),
        b"conns" => {
            return Some(Next::ReplyStream(StreamRequest::Connections {
                asking: cx.client,
            }));
        }
        b"reset" => {
            cx.node.reset();
            out.extend_from_slice(reply::RESET);
            return None;
        }
        b"detail" => return detail(cx, words.next(), out),
        b"cachedump" => return cachedump(cx, words.next(), words.next(), out),
        group @ (b"findings" | b"sample") if stats::sample(cx.node, group, words.clone(), out) => {}
        b"first_hits" if stats::first_hits(cx.node, words.clone(), out) => {}
        group if stats::group(cx.node, group, out) => {}
        _unknown => {
            out.extend_from_slice(reply::ERROR);
            return None;
        }
    }
    out.extend_from_slice(reply::END);
    None
}

fn detail(cx: &Context<'_>, word: Option<&[u8]>, out: &mut BytesMut) -> Option<Next> {
    let prefixes = &cx.node.prefixes;
    if !cx.node.config.dump_enabled {
        reply::client_error(out, b"stats detail not allowed");
        return None;
    }
    match word {
        Some(b"on") => {
            prefixes.turn(true);
            out.extend_from_slice(reply::OK);
        }
        Some(b"off") => {
            prefixes.turn(false);
            out.extend_from_slice(reply::OK);
        }
        Some(b"dump") => return Some(Next::ReplyStream(StreamRequest::Prefixes)),
        _other => reply::client_error(out, b"usage: stats detail on|off|dump"),
    }
    None
}

/// Executes `stats cachedump CLASS LIMIT`. All items are in slab class 1.
fn cachedump(
    cx: &Context<'_>,
    class: Option<&[u8]>,
    limit: Option<&[u8]>,
    out: &mut BytesMut,
) -> Option<Next> {
    match (class.and_then(unsigned), limit.and_then(unsigned)) {
        _any if !cx.node.config.dump_enabled => reply::client_error(out, b"stats cachedump not allowed"),
        (Some(1), Some(limit)) => {
            let keys_max = if limit == 0 { u64::MAX } else { limit };
            return Some(Next::ReplyStream(StreamRequest::CacheDump { keys_max }));
        }
        (Some(..=CLASS_MAX), Some(_)) => out.extend_from_slice(reply::END),
        (Some(_), Some(_)) => reply::client_error(out, b"Illegal slab id"),
        _no_numbers if limit.is_some() => out.extend_from_slice(reply::BAD_COMMAND_LINE),
        _too_few => reply::client_error(out, b"bad command line"),
    }
    None
}

fn run(cx: &Context<'_>, command: &Admin<'_>, out: &mut BytesMut) -> Option<Next> {
    let mut words = command
        .args
        .split(|byte| *byte == b' ')
        .filter(|word| !word.is_empty());
    let first = words.next();
    let second = words.next();
    match command.verb {
        AdminVerb::Shutdown => return shutdown(cx, first, out),
        AdminVerb::CacheMemlimit => cache_memlimit(cx, first, out),
        AdminVerb::LruCrawler => return lru_crawler(cx, first, second, out),
        AdminVerb::Lru => out.extend_from_slice(lru(first, second, words)),
        AdminVerb::Slabs => slabs(first, second, words.next(), out),
        AdminVerb::Watch => return watch(cx, command.args, out),
        AdminVerb::RefreshCerts => refresh_certs(cx, out),
        AdminVerb::Config if command.args == b"get cluster" => {
            discover(cx, out);
        }
        AdminVerb::Extstore | AdminVerb::Config => out.extend_from_slice(reply::ERROR),
    }
    None
}

/// Executes `config get cluster`, ElastiCache's auto-discovery command.
fn discover(cx: &Context<'_>, out: &mut BytesMut) {
    let node = cx.node;
    let members = node.membership.get().map(Membership::members);
    let own = match node.peer(cx.client) {
        Some(Peer::Tcp { local, .. }) => Some(local),
        _unix => node.config.listen.first().map(|listen| listen.address),
    };
    let view = View {
        own,
        members: members.as_ref().map(|members| members.as_slice()),
        uptime: node.uptime(),
        now: cx.now.0,
    };
    node.discovery.answer(&view, out);
}

fn refresh_certs(cx: &Context<'_>, out: &mut BytesMut) {
    match cx.node.tls.as_ref().map(|tls| tls.refresh(cx.now)) {
        None => out.extend_from_slice(b"ERROR TLS not enabled\r\n"),
        Some(Ok(())) => out.extend_from_slice(reply::OK),
        Some(Err(error)) => reply::server_error(out, error.to_string().as_bytes()),
    }
}

fn shutdown(cx: &Context<'_>, mode: Option<&[u8]>, out: &mut BytesMut) -> Option<Next> {
    if !cx.node.config.shutdown_enabled {
        out.extend_from_slice(reply::SHUTDOWN_NOT_ENABLED);
        return None;
    }
    match mode {
        None | Some(b"graceful") => Some(Next::Shutdown),
        Some(_) => {
            reply::client_error(out, b"invalid shutdown mode");
            None
        }
    }
}

/// The smallest `cache_memlimit` that memcached accepts, in MiB.
const MEMLIMIT_MIN: u64 = 8;
/// A larger `cache_memlimit` was probably given in bytes by mistake.
const MEMLIMIT_MAX: u64 = 1_000_000_000;

fn cache_memlimit(cx: &Context<'_>, mebibytes: Option<&[u8]>, out: &mut BytesMut) {
    let line: &[u8] = match mebibytes.and_then(unsigned) {
        None => reply::ERROR,
        Some(..MEMLIMIT_MIN) => b"MEMLIMIT_TOO_SMALL cannot set maxbytes to less than 8m\r\n",
        Some(mebibytes) if mebibytes > MEMLIMIT_MAX => {
            b"MEMLIMIT_ADJUST_FAILED input value is megabytes not bytes\r\n"
        }
        Some(mebibytes) if mebibytes << 20 > crate::config::MEMORY_MAX => {
            b"MEMLIMIT_ADJUST_FAILED out of bounds or unable to adjust\r\n"
        }
        Some(mebibytes) => {
            cx.node.set_memory_limit(mebibytes << 20);
            reply::OK
        }
    };
    out.extend_from_slice(line);
}

/// Whether replies to earlier requests are still buffered, which forbids starting a stream. Replies to `mn`
/// and retrievals do not count, because memcached flushes them first.
fn is_behind_others(out: &BytesMut) -> bool {
    !out.is_empty() && !out.ends_with(b"MN\r\n") && !out.ends_with(reply::END)
}

fn watch(cx: &Context<'_>, args: &[u8], out: &mut BytesMut) -> Option<Next> {
    if !cx.node.config.watch_enabled {
        reply::client_error(out, b"watch commands not allowed");
    } else if is_behind_others(out) {
        out.extend_from_slice(b"ERROR cannot pipeline other commands before watch\r\n");
    } else if let Some(classes) = EventKinds::parse(args) {
        return Some(Next::ReplyStream(StreamRequest::Watch(classes)));
    } else {
        out.extend_from_slice(reply::ERROR);
    }
    None
}

/// Starts an `lru_crawler metadump` or `mgdump` of all items or of the named slab classes. Hearth reports
/// every item in class 1.
fn dump(cx: &Context<'_>, style: DumpFormat, what: Option<&[u8]>, out: &mut BytesMut) -> Option<Next> {
    let line: &[u8] = match what {
        _any if !cx.node.config.dump_enabled => b"ERROR metadump not allowed\r\n",
        _any if is_behind_others(out) => b"ERROR cannot pipeline other commands before metadump\r\n",
        None => reply::ERROR,
        Some(b"all" | b"hash") => return Some(Next::ReplyStream(StreamRequest::Dump(style))),
        Some(classes) => match classes_of(classes) {
            None => BAD_CLASS,
            Some(classes) if classes & (1 << 1) != 0 => {
                return Some(Next::ReplyStream(StreamRequest::Dump(style)));
            }
            Some(_others) if style == DumpFormat::Meta => reply::END,
            Some(_others) => b"EN\r\n",
        },
    };
    out.extend_from_slice(line);
    None
}

const BAD_CLASS: &[u8] = b"BADCLASS invalid class id\r\n";

/// Parses a comma-separated list of slab class numbers (1 to 63) into a bit set.
fn classes_of(text: &[u8]) -> Option<u64> {
    text.split(|byte| *byte == b',').try_fold(0, |classes, class| {
        let class = unsigned(class).filter(|class| (1..64).contains(class))?;
        Some(classes | 1 << class)
    })
}

/// `lru_crawler`. There is no crawler, because expired items are freed with their segments. Only the key
/// dumps do real work. The enabled flag is stored for `stats settings`.
fn lru_crawler(
    cx: &Context<'_>,
    word: Option<&[u8]>,
    arg: Option<&[u8]>,
    out: &mut BytesMut,
) -> Option<Next> {
    let enabled = &cx.node.crawler_enabled;
    let line: &[u8] = match word {
        Some(b"metadump") => return dump(cx, DumpFormat::Meta, arg, out),
        Some(b"mgdump") => return dump(cx, DumpFormat::MetaGet, arg, out),
        Some(b"enable") if enabled.swap(true, Ordering::Relaxed) => {
            b"ERROR failed to start lru crawler thread\r\n"
        }
        Some(b"enable") => reply::OK,
        Some(b"disable") => {
            enabled.store(false, Ordering::Relaxed);
            reply::OK
        }
        Some(b"crawl") if !enabled.load(Ordering::Relaxed) => b"CLIENT_ERROR lru crawler disabled\r\n",
        Some(b"crawl") => match arg {
            None => reply::ERROR,
            Some(b"all") => reply::OK,
            Some(classes) => classes_of(classes).map_or(BAD_CLASS, |_known| reply::OK),
        },
        Some(b"sleep" | b"tocrawl") if arg.is_none() => reply::ERROR,
        Some(b"sleep") => match arg.and_then(unsigned) {
            Some(..=1_000_000) => reply::OK,
            Some(_) => b"CLIENT_ERROR sleep must be one second or less\r\n",
            None => reply::BAD_COMMAND_LINE,
        },
        Some(b"tocrawl") => arg
            .and_then(unsigned)
            .map_or(reply::BAD_COMMAND_LINE, |_| reply::OK),
        _unknown => reply::ERROR,
    };
    out.extend_from_slice(line);
    None
}

/// `lru`: memcached's tuning commands are validated and ignored.
fn lru<'a>(
    word: Option<&[u8]>,
    first: Option<&'a [u8]>,
    rest: impl Iterator<Item = &'a [u8]>,
) -> &'static [u8] {
    match (word, first) {
        (Some(b"mode"), Some(b"flat" | b"segmented")) => reply::OK,
        (Some(b"temp_ttl"), Some(ttl)) if unsigned(ttl.strip_prefix(b"-").unwrap_or(ttl)).is_some() => {
            reply::OK
        }
        (Some(b"tune"), first) => {
            let numbers: ArrayVec<f64, 4> =
                first.into_iter().chain(rest).map_while(decimal).take(4).collect();
            match numbers.as_slice() {
                [hot, warm, _, _] if hot + warm > 80.0 => b"ERROR hot and warm pcts must not exceed 80\r\n",
                [_, _, hot_age, warm_age] if *hot_age <= 0.0 || *warm_age <= 0.0 => {
                    b"ERROR hot/warm age factors must be greater than 0\r\n"
                }
                [_, _, _, _] => reply::OK,
                _too_few => reply::ERROR,
            }
        }
        _unknown => reply::ERROR,
    }
}

fn slabs(word: Option<&[u8]>, arg: Option<&[u8]>, to: Option<&[u8]>, out: &mut BytesMut) {
    out.extend_from_slice(match word {
        Some(b"automove") => match arg {
            Some(b"ratio" | b"freeratio" | b"window") if to.and_then(decimal).is_some() => reply::OK,
            None | Some(b"ratio" | b"freeratio" | b"window") => reply::ERROR,
            Some(level) => match unsigned(level) {
                Some(..=2) => reply::OK,
                Some(_) => reply::ERROR,
                None => reply::BAD_COMMAND_LINE,
            },
        },
        Some(b"reassign") => reassign(arg, to),
        _unknown => reply::ERROR,
    });
}

/// `slabs reassign` moves nothing, but returns the same errors as memcached.
fn reassign(from: Option<&[u8]>, to: Option<&[u8]>) -> &'static [u8] {
    let (Some(from), Some(to)) = (from, to) else {
        return reply::ERROR;
    };
    // In `slabs reassign`, class -1 means any class.
    let class = |text: &[u8]| if text == b"-1" { Some(0) } else { unsigned(text) };
    match (class(from), class(to)) {
        (Some(from), Some(to)) if from == to => b"SAME src and dst class are identical\r\n",
        (Some(..=CLASS_MAX), Some(..=CLASS_MAX)) => b"NOSPARE source class has no spare pages\r\n",
        (Some(_), Some(_)) => b"BADCLASS invalid src or dst class id\r\n",
        _no_numbers => reply::BAD_COMMAND_LINE,
    }
}

/// The largest number of a slab class in memcached.
const CLASS_MAX: u64 = 63;

/// Parses a number that may have a decimal point.
fn decimal(text: &[u8]) -> Option<f64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Parses an unsigned decimal integer of at most ten digits.
fn unsigned(text: &[u8]) -> Option<u64> {
    if text.is_empty() || text.len() > 10 || !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    Some(
        text.iter()
            .fold(0, |number, digit| number * 10 + u64::from(digit - b'0')),
    )
}
