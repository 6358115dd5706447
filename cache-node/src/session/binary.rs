//! The binary protocol: decodes request frames, executes them, and encodes the replies.

use std::sync::Once;

use bytes::BytesMut;
use login::{Exchange, Verdict};
use miss_reason::Futile;
use protocol::binary::{Command, Operation, Request, Session, Status as Reply, Step, Store, Tag, encode};
use protocol::meta::SetMode;
use protocol::{Exptime, Key, RequestLimits};
use tracing::{Level, enabled, trace, warn};

use super::observe::{Action, report, too_large};
use super::stream::StreamRequest;
use super::{Next, ServeOutcome, ServeState, reads};
use crate::clients::Rights;
use crate::execute::{self, Arith, Context, Delete, Outcome, Put, Status};
use crate::stats;
use crate::store::{Item, Read};

/// The state of a binary protocol connection.
#[derive(Debug)]
pub(super) struct BinarySession(Session<Exchange>, Rights);

/// Logs a request's operation and key (`-vvv`), but never its value.
#[inline]
fn log_request(client: i32, request: &Request<'_>) {
    if enabled!(Level::TRACE) {
        let operation = Operation::from_opcode(request.tag.opcode);
        let operation = operation.map(|operation| format!("{operation:?}").to_lowercase());
        let key = request.command.key();
        let key = key.as_ref().map_or(&b""[..], |key| key.as_bytes()).escape_ascii();
        trace!(client, "{} {key}", operation.unwrap_or_default());
    }
}

impl BinarySession {
    pub(super) fn new(limits: RequestLimits, must_log_in: bool, rights: Rights) -> Self {
        Self(Session::new(limits, must_log_in.then(Exchange::default)), rights)
    }

    pub(super) const fn is_logged_in(&self) -> bool {
        self.0.is_logged_in()
    }

    /// Executes every complete binary request in the input and appends the replies to `out`.
    pub(super) fn serve(
        &mut self,
        cx: &mut Context<'_>,
        mut run: ServeState<'_>,
        out: &mut BytesMut,
    ) -> ServeOutcome {
        loop {
            let step = self.0.next(&run.input[run.at..]);
            let ended = self.step(cx, &step, &mut run, out);
            if let Some(next) = ended.or_else(|| run.goes_on(cx, out)) {
                return run.served(next);
            }
        }
    }

    /// Handles one result of the binary request decoder. Returning `Some` ends the batch of requests.
    fn step(
        &mut self,
        cx: &mut Context<'_>,
        step: &Step<'_>,
        run: &mut ServeState<'_>,
        out: &mut BytesMut,
    ) -> Option<Next> {
        let (tag, refused) = match *step {
            Step::Request { request, consumed } => {
                log_request(cx.client, &request);
                let before = out.len();
                let may_ask = self.0.admits(request.tag)
                    && (self.1 == Rights::All || reads::has_binary(&request.command));
                let ended = may_ask.then(|| self.answer(cx, &request, out));
                if cx.must_wait() {
                    cx.replies.truncate(out, before);
                    self.0.rewind();
                    return Some(Next::waiting(cx));
                }
                run.at += consumed;
                run.requests += 1;
                if let Some(ended) = ended {
                    return ended;
                }
                (request.tag, Reply::AuthFailure)
            }
            Step::Reject {
                tag,
                status,
                outdated,
                consumed,
            } if self.0.admits(tag) && (self.1 == Rights::All || outdated.is_none()) => {
                run.at += consumed;
                run.requests += 1;
                cx.counters.protocol_errors.add(1);
                if status == Reply::TooLarge {
                    cx.counters.store_too_large.add(1);
                }
                if let Some(key) = outdated {
                    execute::forget(cx, key.as_bytes(), Futile::TooLarge);
                    too_large(cx, key.as_bytes());
                }
                encode::error(out, tag, status);
                return None;
            }
            Step::Skipped { consumed } => {
                run.at += consumed;
                return None;
            }
            Step::NeedMore { additional } => return Some(Next::Read { additional }),
            Step::Reject { tag, .. } => (tag, Reply::AuthFailure),
            Step::Close {
                answer: Some(refused),
            } => refused,
            Step::Close { answer: None } => {
                cx.counters.protocol_closes.add(1);
                return Some(Next::HangUp);
            }
        };
        cx.counters.protocol_closes.add(1);
        encode::error(out, tag, refused);
        Some(Next::HangUp)
    }

    /// Executes a request. Returning `Some` ends the batch.
    #[inline]
    fn answer(&mut self, cx: &mut Context<'_>, request: &Request<'_>, out: &mut BytesMut) -> Option<Next> {
        let Request { tag, cas, command } = *request;
        match command {
            Command::Get { key } => read(cx, tag, key, None, out),
            Command::GetAndTouch { key, exptime } => read(cx, tag, key, Some(exptime), out),
            Command::Touch { key, exptime } => {
                let before = out.len();
                let outcome = execute::touch(cx, key.as_bytes(), exptime, Read::WithCas, |item| {
                    encode::value_header(out, tag, item.cas(), item.flags, b"", 0);
                });
                report(cx, key.as_bytes(), || Action::Change, &outcome);
                if outcome.status != Status::Done {
                    cx.replies.truncate(out, before);
                    encode::error(out, tag, reply_to(outcome.status, Reply::NotStored));
                }
            }
            Command::Store(store) => {
                let put = put_of(&store, cas, !tag.is_quiet());
                let outcome = execute::put(cx, &put);
                report(cx, put.key, || Action::of_put(cx, &put), &outcome);
                changed(
                    out,
                    tag,
                    &outcome,
                    match store.mode {
                        // Where the text protocol replies `NOT_STORED`, the binary status depends on the
                        // command.
                        SetMode::Add => Reply::Exists,
                        SetMode::Replace => Reply::NotFound,
                        SetMode::Set | SetMode::Append | SetMode::Prepend => Reply::NotStored,
                    },
                );
            }
            Command::Delete { key } => {
                let delete = Delete {
                    key: key.as_bytes(),
                    compare: cas,
                    ..Delete::default()
                };
                let outcome = execute::delete(cx, &delete);
                report(cx, delete.key, || Action::Delete { command: "delete" }, &outcome);
                changed(out, tag, &outcome, Reply::NotStored);
            }
            Command::Arith(request) => {
                let arith = Arith {
                    key: request.key.as_bytes(),
                    verb: request.verb,
                    delta: request.delta,
                    compare: cas,
                    initial: request.initial,
                    returns_cas: !tag.is_quiet(),
                    touch: None,
                    assign: None,
                };
                let (outcome, number) = execute::arith(cx, &arith);
                report(cx, arith.key, || Action::Change, &outcome);
                if outcome.status != Status::Done || tag.is_quiet() {
                    changed(out, tag, &outcome, Reply::NotStored);
                } else {
                    encode::number(out, tag, outcome.cas, number);
                }
            }
            Command::FlushAll { delay } => {
                if !execute::flush_all(cx, Some(delay)) {
                    encode::error(out, tag, Reply::AuthFailure);
                } else if !tag.is_quiet() {
                    encode::done(out, tag, 0);
                }
            }
            Command::Noop => encode::done(out, tag, 0),
            Command::Version => encode::text(out, tag, Reply::Ok, cx.node.config.version.as_bytes()),
            Command::Stats { group: b"sizes" } => {
                return Some(Next::ReplyStream(StreamRequest::BinarySizes(tag)));
            }
            Command::Stats { group } => statistics(cx, tag, group, out),
            Command::Quit => {
                if !tag.is_quiet() {
                    encode::done(out, tag, 0);
                }
                return Some(Next::Close);
            }
            Command::SaslList | Command::SaslAuth { .. } | Command::SaslStep { .. } => {
                self.log_in(cx, tag, &command, out);
            }
        }
        None
    }

    /// Handles one SASL request of a client's login.
    #[cold]
    fn log_in(&mut self, cx: &Context<'_>, tag: Tag, command: &Command<'_>, out: &mut BytesMut) {
        let accepts_any = cx.node.config.accept_any_login;
        if cx.node.users.is_none() && !accepts_any {
            // Log this login problem only once, because the fix is the same for every client.
            static LOGGED: Once = Once::new();
            LOGGED.call_once(|| warn!(client = ?cx.node.peer(cx.client), "{}", login::UNEXPECTED));
            return encode::error(out, tag, Reply::UnknownCommand);
        }
        let verdict = Exchange::step_in(&mut self.0, command, cx.node.users.as_ref());
        match verdict {
            Verdict::Allowed => cx.counters.auth_cmds.add(1),
            Verdict::Refused => {
                cx.counters.auth_cmds.add(1);
                cx.counters.auth_errors.add(1);
            }
            Verdict::Continue(_) | Verdict::Offered => {}
        }
        let (status, text) = verdict.reply();
        encode::text(out, tag, status, text);
    }
}

/// Serves GET and its variants.
#[inline]
fn read(cx: &Context<'_>, tag: Tag, key: Key<'_>, touch: Option<Exptime>, out: &mut BytesMut) {
    let key = key.as_bytes();
    let before = out.len();
    let visit = |item: &Item<'_>| {
        encode::value_header(out, tag, item.cas(), item.flags, key, item.value.len());
        cx.append_value(item, out);
    };
    let outcome = match touch {
        Some(exptime) => execute::touch(cx, key, exptime, Read::WithCas, visit),
        None => execute::get(cx, key, Read::WithCas, visit),
    };
    report(cx, key, || Action::Get, &outcome);
    match outcome.status {
        Status::Done => {}
        Status::NotFound if tag.is_quiet() => {}
        Status::NotFound => encode::miss(out, tag, key),
        failure => {
            cx.replies.truncate(out, before);
            encode::error(out, tag, reply_to(failure, Reply::NotStored));
        }
    }
}

#[inline(always)]
fn put_of<'a>(store: &Store<'a>, compare: Option<u64>, returns_cas: bool) -> Put<'a> {
    Put {
        key: store.key.as_bytes(),
        mode: match store.mode {
            SetMode::Add | SetMode::Replace if compare.is_some() => SetMode::Set,
            mode => mode,
        },
        flags: store.flags,
        exptime: store.exptime,
        data: store.data,
        compare,
        returns_cas,
        ..Put::default()
    }
}

/// Writes the reply to a write request. `not_stored` is the command's status for a failed condition.
#[inline]
fn changed(out: &mut BytesMut, tag: Tag, outcome: &Outcome, not_stored: Reply) {
    if outcome.status != Status::Done {
        encode::error(out, tag, reply_to(outcome.status, not_stored));
    } else if !tag.is_quiet() {
        encode::done(out, tag, outcome.cas);
    }
}

fn reply_to(status: Status, not_stored: Reply) -> Reply {
    match status {
        Status::Done => Reply::Ok,
        Status::NotFound => Reply::NotFound,
        Status::Exists => Reply::Exists,
        Status::NotStored => not_stored,
        Status::NonNumeric => Reply::NonNumeric,
        Status::TooLarge => Reply::TooLarge,
        // The client never sees the reply for `Deferred`: it is discarded, and the request runs again after
        // the flash read.
        Status::OutOfMemory | Status::Deferred => Reply::OutOfMemory,
    }
}

/// Executes the binary `STAT` command: sends one frame per statistic, then an empty frame that ends the list.
#[cold]
fn statistics(cx: &Context<'_>, tag: Tag, group: &[u8], out: &mut BytesMut) {
    let mut text = BytesMut::new();
    match group {
        b"reset" => cx.node.reset(),
        b"detail on" => cx.node.prefixes.turn(true),
        b"detail off" => cx.node.prefixes.turn(false),
        b"detail dump" => {
            cx.node.prefixes.dump(&mut text);
            encode::stat(out, tag, b"detailed", &text);
            text.clear();
        }
        _ if stats::group(cx.node, group, &mut text) => {}
        _unknown => return encode::error(out, tag, Reply::NotFound),
    }
    for line in text[..].split(|byte| *byte == b'\n') {
        let words = line.strip_prefix(b"STAT ").unwrap_or_default();
        let words = words.strip_suffix(b"\r").unwrap_or(words);
        if let Some(blank) = words.iter().position(|byte| *byte == b' ') {
            encode::stat(out, tag, &words[..blank], &words[blank + 1..]);
        }
    }
    encode::done(out, tag, 0);
}
