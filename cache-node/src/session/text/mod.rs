//! The text protocol, classic and meta: decodes requests, executes them and encodes the replies.

mod admin;
mod classic;
mod hearth;
mod meta;
mod retrieve;
mod selection;
mod stage;

use bytes::BytesMut;
use login::text::{self, Attempt};
use miss_reason::Futile;
use protocol::encode::response as reply;
use protocol::meta::KeyScratch;
use protocol::stage::is_step;
use protocol::token::{BROKEN, Guard};
use protocol::{Get, ProtocolError, Request, RequestDecoder, RequestLimits, Step};
use tracing::{Level, enabled, trace};

use self::classic::{arith_of, put_of, status_line};
use self::retrieve::{GetBatch, Retrieved, one_by_one, single};
use super::observe::{Action, report, too_large};
use super::stream::{Handover, StreamRequest};
use super::{Next, ServeOutcome, ServeState, reads};
use crate::clients::Rights;
use crate::execute::{self, Context, Delete, Outcome, Status};
use crate::fencing::{Gate, Registration};
use crate::store::Read;

/// The state of a text protocol connection.
#[derive(Debug)]
pub(super) struct TextSession {
    decoder: RequestDecoder,
    /// How many keys of the get at the front of the input have already been answered.
    keys_answered: usize,
    /// Whether the client still has to authenticate.
    must_log_in: bool,
    rights: Rights,
    /// The connection's entry in the registry of router connections. Its first `hearth` command creates it.
    registration: Option<Box<Registration>>,
    /// A parsed `hearth` command and the length of its line. It is executed after the current batch of requests.
    command: Option<Box<(hearth::Command, usize)>>,
    selection: Option<Box<selection::State>>,
    /// The token that the next request needs, and the name of its lease.
    guard: Option<Box<(u64, Vec<u8>)>>,
}

impl TextSession {
    pub(super) fn new(limits: RequestLimits, must_log_in: bool, rights: Rights) -> Self {
        Self {
            decoder: RequestDecoder::new(limits),
            keys_answered: 0,
            must_log_in,
            rights,
            registration: None,
            command: None,
            selection: None,
            guard: None,
        }
    }

    pub(super) const fn is_logged_in(&self) -> bool {
        !self.must_log_in
    }

    /// Resets the decoder, so that the input can be passed again.
    pub(super) const fn rewind(&mut self) {
        self.decoder = RequestDecoder::new(self.decoder.limits());
    }

    pub(super) fn take_handover(&mut self) -> Option<Handover> {
        self.selection.as_mut()?.handover.take()
    }

    /// Executes every complete text request in the input and appends the replies to `out`.
    #[inline]
    pub(super) fn serve(
        &mut self,
        cx: &mut Context<'_>,
        run: ServeState<'_>,
        out: &mut BytesMut,
    ) -> ServeOutcome {
        let mut served = if self.registration.is_none() {
            self.serve_batch(cx, run, out)
        } else {
            self.serve_behind_gate(cx, run, out)
        };
        if self.command.is_some()
            && let Some(command) = self.command.take()
        {
            let (command, line_bytes) = *command;
            served.next = command.execute(cx, &mut self.registration, &mut self.selection, out);
            if served.next == Next::ReplyStream(StreamRequest::Preparation) {
                served.consumed -= line_bytes;
            }
        }
        served
    }

    /// Serves a router's connection under its gate lock, or closes it if another connection has fenced it.
    fn serve_behind_gate(
        &mut self,
        cx: &mut Context<'_>,
        run: ServeState<'_>,
        out: &mut BytesMut,
    ) -> ServeOutcome {
        let registration = self.registration.take();
        let served = match registration.as_deref().map(Registration::gate).as_deref() {
            Some(Gate::Fenced) => run.served(Next::Close),
            // The gate stays locked until the end of the `match`, so fencing waits for this batch of requests.
            _open => self.serve_batch(cx, run, out),
        };
        self.registration = registration;
        served
    }

    fn serve_batch<'a>(
        &mut self,
        cx: &mut Context<'_>,
        mut run: ServeState<'a>,
        out: &mut BytesMut,
    ) -> ServeOutcome {
        if self.must_log_in
            && let Some(next) = self.log_in(cx, &mut run, out)
        {
            return run.served(next);
        }
        let is_logged = enabled!(Level::TRACE);
        // Batched gets would bypass watchers and request logging.
        let may_batch = !cx.node.is_observed() && !is_logged;
        loop {
            let step = self.decoder.next(&run.input[run.at..]);
            if is_logged && matches!(step, Step::Request { .. }) {
                log_line(cx.client, &run.input[run.at..]);
            }
            let ended = match &step {
                _ if self.guard.is_some() => self.step_under_guard(cx, &step, &mut run, out),
                Step::Request {
                    request: Request::Get(get),
                    consumed,
                } if get.touch.is_none() && may_batch => self.retrieve(cx, get, *consumed, &mut run, out),
                _other => self.step(cx, &step, &mut run, out),
            };
            if let Some(next) = ended.or_else(|| run.goes_on(cx, out)) {
                return run.served(next);
            }
        }
    }

    /// Serves an unauthenticated client. Returns `None` once it has logged in and more input is buffered.
    #[cold]
    fn log_in(&mut self, cx: &mut Context<'_>, run: &mut ServeState<'_>, out: &mut BytesMut) -> Option<Next> {
        while self.must_log_in {
            match text::attempt(&run.input[run.at..]) {
                Attempt::NeedMore { additional } => return Some(Next::Read { additional }),
                Attempt::HangUp => {
                    cx.counters.protocol_closes.add(1);
                    return Some(Next::HangUp);
                }
                Attempt::Refused { reply, consumed } => {
                    run.at += consumed;
                    out.extend_from_slice(reply);
                }
                Attempt::Token {
                    user,
                    password,
                    consumed,
                } => {
                    run.at += consumed;
                    cx.counters.auth_cmds.add(1);
                    let known = &cx.node.users;
                    if known.as_ref().is_none_or(|known| known.allow(user, password)) {
                        self.must_log_in = false;
                        out.extend_from_slice(text::STORED);
                    } else {
                        cx.counters.auth_errors.add(1);
                        out.extend_from_slice(text::FAILED);
                    }
                }
            }
            run.requests += 1;
            if run.requests >= run.requests_max {
                return Some(Next::Again);
            }
        }
        (run.at == run.input.len()).then_some(Next::Read { additional: 1 })
    }

    /// Serves a plain get of `consumed` bytes and the gets that directly follow it. They are looked up
    /// together, so their CPU cache misses overlap. Returning `Some` ends the batch.
    #[inline]
    fn retrieve<'a>(
        &mut self,
        cx: &mut Context<'_>,
        first: &Get<'a>,
        consumed: usize,
        run: &mut ServeState<'a>,
        out: &mut BytesMut,
    ) -> Option<Next> {
        run.at += consumed;
        run.requests += 1;
        if run.at == run.input.len() && first.keys.len() == 1 && cx.fetches.is_none() {
            // Fast path for the most common input: a single get of one key.
            single(cx, first.keys.first(), first.with_cas, out);
            return None;
        }
        let mut gets = GetBatch::new(first.with_cas, run.at - consumed);
        let skip = std::mem::take(&mut self.keys_answered);
        let mut part = gets.push(cx, first.keys, skip, run.at, out);
        let mut beyond = None;
        while part == Retrieved::All && run.requests < run.requests_max && run.at < run.input.len() {
            match self.decoder.next(&run.input[run.at..]) {
                Step::Request {
                    request: Request::Get(get),
                    consumed,
                } if get.touch.is_none() && get.with_cas == first.with_cas => {
                    run.at += consumed;
                    run.requests += 1;
                    part = gets.push(cx, get.keys, 0, run.at, out);
                }
                other => {
                    beyond = Some(other);
                    break;
                }
            }
        }
        if part == Retrieved::All {
            part = gets.flush(cx, out);
        }
        if let Retrieved::Part { consumed, keys } = part {
            // The batch stopped early. Reset the decoder, because the remaining requests will be decoded
            // again.
            self.rewind();
            self.keys_answered = keys;
            run.at = consumed;
            return Some(again(cx));
        }
        match beyond? {
            // `get` and `gets` are not mixed in one batch.
            Step::Request {
                request: Request::Get(Get { touch: None, .. }),
                ..
            } => None,
            step => self.step(cx, &step, run, out),
        }
    }

    /// Like [`Self::step`], but runs a request only while the guard's token holds its lease. A request that must wait for
    /// more input, flash or memory keeps its guard, so the token is checked again.
    #[inline(never)]
    fn step_under_guard(
        &mut self,
        cx: &mut Context<'_>,
        step: &Step<'_>,
        run: &mut ServeState<'_>,
        out: &mut BytesMut,
    ) -> Option<Next> {
        let (Step::Request { consumed, .. } | Step::Reject { consumed, .. }) = step else {
            return self.step(cx, step, run, out);
        };
        let guard = self.guard.take()?;
        let (id, lease) = &*guard;
        let node = cx.node;
        let Some(in_use) = node.store.use_lease(lease, cx.at, *id) else {
            out.extend_from_slice(BROKEN);
            run.at += consumed;
            run.requests += 1;
            return None;
        };
        let before = run.at;
        let next = self.step(cx, step, run, out);
        drop(in_use);
        if run.at == before {
            self.guard = Some(guard);
        }
        next
    }

    /// Handles one result of the text request decoder. Returning `Some` ends the batch of requests.
    #[inline(always)]
    fn step(
        &mut self,
        cx: &mut Context<'_>,
        step: &Step<'_>,
        run: &mut ServeState<'_>,
        out: &mut BytesMut,
    ) -> Option<Next> {
        match step {
            Step::Request { request, consumed }
                if self.rights == Rights::Read && !reads::has_text(request) =>
            {
                run.at += consumed;
                if !request.noreply() {
                    out.extend_from_slice(reads::REFUSAL);
                }
            }
            Step::Oversized { consumed, .. } if self.rights == Rights::Read => {
                run.at += consumed;
                return None;
            }
            Step::Request {
                request: Request::MetaGet(get),
                consumed,
            } if let Some(guard) = Guard::of(get) => {
                run.at += consumed;
                self.guard = Some(Box::new((guard.id, guard.lease.to_vec())));
                return None;
            }
            Step::Request {
                request: Request::Get(get),
                consumed,
            } => {
                let skip = std::mem::take(&mut self.keys_answered);
                if let Some(keys) = one_by_one(cx, get, skip, out) {
                    self.keys_answered = keys;
                    return Some(again(cx));
                }
                run.at += consumed;
            }
            Step::Request { request, consumed } => {
                let before = out.len();
                let ended = answer(cx, request, out);
                if cx.must_wait() {
                    cx.replies.truncate(out, before);
                    fetch_ahead(cx, self.decoder.limits(), &run.input[run.at..]);
                    self.rewind();
                    return Some(Next::waiting(cx));
                }
                run.at += consumed;
                if ended.is_some() {
                    return ended;
                }
            }
            Step::Reject {
                error,
                reply,
                consumed,
            } => {
                let line = &run.input[run.at..][..*consumed];
                run.at += consumed;
                if *error == ProtocolError::UnknownCommand
                    && self.rights == Rights::All
                    && let Some(command) = hearth::Command::parse(line)
                {
                    self.command = Some(Box::new((command, line.len())));
                    run.requests += 1;
                    return Some(Next::Again);
                }
                cx.counters.protocol_errors.add(1);
                if *error == ProtocolError::ValueTooLarge {
                    cx.counters.store_too_large.add(1);
                }
                if *reply {
                    out.extend_from_slice(error.reply());
                }
            }
            Step::Oversized { key, consumed } => {
                run.at += consumed;
                let mut scratch = KeyScratch::new();
                let key = key.decode(&mut scratch).as_bytes();
                execute::forget(cx, key, Futile::TooLarge);
                too_large(cx, key);
                return None;
            }
            Step::Skipped { consumed } => {
                run.at += consumed;
                return None;
            }
            Step::NeedMore { additional } => {
                return Some(Next::Read {
                    additional: *additional,
                });
            }
            Step::Close { error } => {
                cx.counters.protocol_closes.add(1);
                if *error == Some(ProtocolError::BinaryProtocol) {
                    out.extend_from_slice(BINARY_REFUSED);
                }
                return Some(Next::HangUp);
            }
        }
        run.requests += 1;
        None
    }
}

/// How many pipelined `mg` requests share one round of flash reads.
const FETCHED_AHEAD_MAX: usize = 64;

/// Asks flash for the items of the `mg` requests at the start of `input`, so that they are read in parallel.
#[cold]
fn fetch_ahead(cx: &Context<'_>, limits: RequestLimits, mut input: &[u8]) {
    let mut decoder = RequestDecoder::new(limits);
    for _request in 0..FETCHED_AHEAD_MAX.min(cx.node.config.requests_per_turn) {
        let Step::Request {
            request: Request::MetaGet(get),
            consumed,
        } = decoder.next(input)
        else {
            return;
        };
        let mut scratch = KeyScratch::new();
        cx.fetch_ahead(get.key.decode(&mut scratch).as_bytes());
        input = &input[consumed..];
    }
}

/// Returns the connection's next action after an unfinished get: wait for flash reads if there are any, or
/// else serve again.
fn again(cx: &Context<'_>) -> Next {
    if cx.must_wait() {
        Next::waiting(cx)
    } else {
        Next::Again
    }
}

/// Maximum number of bytes logged per request line. It fits a command with the longest key.
const LOGGED_BYTES: usize = 300;

/// Logs the first line of a request (`-vvv`). The value follows that line, so it is never logged.
#[cold]
fn log_line(client: i32, input: &[u8]) {
    let line = input.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    let line = line[..line.len().min(LOGGED_BYTES)].escape_ascii();
    trace!(client, "{line}");
}

/// The error for a binary client when only text is enabled. memcached just closes, but this line shows the
/// cause in a packet capture.
const BINARY_REFUSED: &[u8] = b"CLIENT_ERROR this server accepts only the text protocol\r\n";

/// Executes any text request other than a classic get, and writes its reply. Returning `Some` ends the batch
/// of requests.
#[inline]
fn answer(cx: &mut Context<'_>, request: &Request<'_>, out: &mut BytesMut) -> Option<Next> {
    let (outcome, done): (Outcome, &[u8]) = match request {
        Request::Store(store) => {
            let put = put_of(store);
            let outcome = execute::put(cx, &put);
            report(cx, put.key, || Action::of_put(cx, &put), &outcome);
            (outcome, reply::STORED)
        }
        Request::Delete(delete) => {
            let delete = Delete {
                key: delete.key.as_bytes(),
                is_silent: request.noreply(),
                ..Delete::default()
            };
            let outcome = execute::delete(cx, &delete);
            report(cx, delete.key, || Action::Delete { command: "delete" }, &outcome);
            (outcome, reply::DELETED)
        }
        Request::Touch(touch) => {
            let key = touch.key.as_bytes();
            let outcome = execute::touch(cx, key, touch.exptime, Read::Plain, |_item| {});
            report(cx, key, || Action::Change, &outcome);
            (outcome, reply::TOUCHED)
        }
        Request::Arith(request) => {
            let arith = arith_of(request);
            let (outcome, number) = execute::arith(cx, &arith);
            report(cx, arith.key, || Action::Change, &outcome);
            if outcome.status == Status::Done {
                if !request.noreply {
                    reply::number(out, number);
                }
                return None;
            }
            (outcome, b"")
        }
        Request::MetaGet(get) => return meta::get(cx, get, out),
        Request::MetaSet(set) if is_step(set) => {
            stage::answer(cx, set, out);
            return None;
        }
        Request::MetaSet(set) => return meta::set(cx, set, out),
        Request::MetaDelete(delete) => return meta::delete(cx, delete, out),
        Request::MetaArith(arith) => return meta::arith(cx, arith, out),
        Request::MetaNoop => {
            out.extend_from_slice(b"MN\r\n");
            return None;
        }
        Request::MetaDebug(debug) => return meta::debug(cx, debug, out),
        other => return admin::answer(cx, other, out),
    };
    if !request.noreply() {
        out.extend_from_slice(status_line(outcome.status, done));
    }
    None
}
