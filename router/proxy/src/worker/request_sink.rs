//! The worker's side of request routing: queues requests on server connections and delivers the replies.

use std::cell::Cell;
use std::num::NonZeroU16;
use std::rc::Rc;
use std::sync::Arc;

use client::{ParsedReply, ValueAt};
use invalidation::{AckOutcome, Entries, Ledger, Overwrite, is_key_lease};
use servers::server::FailureReply;

use super::core::Core;
use super::dispatch::routers::would_circle;
use super::panics::Panicked;
use super::sessions::flow::Hold;
use super::sessions::multiget_reply::{Multiget, Room};
use super::sessions::reads::HeldRequest;
use super::writes::acks::Waiter;
use super::writes::own_writes::recipient;
use crate::route::engine::requester::Requester;
use crate::route::engine::step::Tried;
use crate::route::engine::task::{Origin, PendingWrite, Task, TaskWaker};
use crate::route::engine::walk::{self, ReplyTarget, RequestSink, RequestTable};
use crate::shared::Shared;
use crate::upstream::{Entry, PendingRequest, Received, ServerConnection};
use crate::wire::failure::UpstreamError;
use crate::wire::fate::{Errors, Fate};
use crate::wire::ids::{ClientId, FrameId, MultigetId, PoolId, ReplyTo, ServerId, TaskId};
use crate::wire::reply::{Kind, Reply, ReplyRef};
use crate::wire::request::{FROM_PEER, Op, OwnedRequest, ReplyFormat, RequestRef};

/// Maximum reads from one server in one event loop iteration, so that other connections are not starved.
const READS_PER_ITERATION: usize = 16;
/// A longer reply to a line of a multiget is passed on value by value.
const GATHERED_MAX_BYTES: usize = 256 << 10;

/// A server's reply, as its connection has parsed it.
#[derive(Clone, Copy)]
struct Parsed<'a> {
    kind: Kind,
    body: &'a [u8],
    found_placeholder: bool,
}

impl Parsed<'_> {
    const fn new(kind: Kind, body: &[u8]) -> Parsed<'_> {
        Parsed {
            kind,
            body,
            found_placeholder: false,
        }
    }

    const fn miss(self) -> ReplyRef<'static> {
        ReplyRef::read(
            Kind::Miss,
            protocol::encode::response::END,
            self.found_placeholder,
        )
    }
}

impl RequestSink for Core {
    fn calls(&mut self) -> &mut RequestTable {
        &mut self.calls
    }

    fn admits(
        &mut self,
        server: ServerId,
        request: &RequestRef<'_>,
    ) -> Result<(), (UpstreamError, FailureReply)> {
        let Some(upstream) = self.servers.get(server) else {
            return Err((UpstreamError::Removed, FailureReply::Miss));
        };
        let admitted = takes(upstream, request, &self.shared);
        if let Err((error, _)) = admitted {
            upstream.count_unsent(request, self.calls.worker.attempt.get());
            self.missed(server, (request.op, request.key, ReplyTo::Discard), error);
            if request.op.leaves_old() {
                self.withhold(self.serving, server, Entries::All);
            }
        }
        admitted
    }

    fn send(
        &mut self,
        server: ServerId,
        request: &RequestRef<'_>,
        to: ReplyTo,
        quiet: bool,
    ) -> Result<(), (UpstreamError, FailureReply)> {
        if request.op == Op::Delete {
            self.check_conditional_delete(server, request)?;
        }
        let Some(upstream) = self.servers.get_mut(server) else {
            return Err((UpstreamError::Removed, FailureReply::Miss));
        };
        if let Err(refusal) = takes(upstream, request, &self.shared) {
            upstream.count_unsent(request, self.calls.worker.attempt.get());
            self.missed(server, (request.op, request.key, to), refusal.0);
            self.write_failed(server, (request.op, to), refusal.0);
            return Err(refusal);
        }
        if request.op == Op::Set && self.calls.worker.sheds_set.get()
            || self
                .own_writes
                .has_waited_for(&upstream.destination, || self.calls.recipient(to))
        {
            let refusal = refused(upstream, UpstreamError::Late, request, &self.shared.invalidations);
            self.missed(server, (request.op, request.key, to), UpstreamError::Late);
            self.write_failed(server, (request.op, to), UpstreamError::Late);
            return refusal;
        }
        let mut attempt = self.calls.worker.attempt.get();
        if request.is_repeat() {
            attempt = attempt.repeated();
        }
        if attempt.timeout_ms() > 0 && upstream.is_late(attempt, self.now) {
            upstream.count_unsent(request, attempt);
            return Err((UpstreamError::Skipped, upstream.destination.get_errors));
        }
        if let Some(batch) = self.batch
            && request.shares_a_line()
        {
            match to {
                ReplyTo::Key { .. } => {
                    self.add_to_line(server, request.key, batch, None);
                    return Ok(());
                }
                // The multiget ends with the client's reply, and a request in the background would then get none.
                ReplyTo::Call(id) if !matches!(self.calls.origin(to), ReplyTo::Discard) => {
                    self.add_to_line(server, request.key, batch, Some(id));
                    return Ok(());
                }
                _ => {}
            }
        }
        if upstream.open_line.is_some() {
            self.close_line(server);
            return self.send(server, request, to, quiet);
        }
        self.writing = Some(server);
        let out = upstream.out();
        let start = out.len();
        request.encode(out);
        let mut overwrite = None;
        if request.op.is_get() {
            self.expected.len_bytes += upstream.window.value_bytes();
        } else {
            if request.op == Op::Set {
                let len_bytes = out.len() - start;
                upstream.window.learn(len_bytes, 1);
            }
            if upstream.has_pending_deletes() && replaces_item(request) {
                let begun = Overwrite::begin(&self.shared.invalidations, &upstream.destination, request.key);
                overwrite = begun.and_then(|begun| self.overwrites.begin(begun));
            }
        }
        request.note(upstream.note());
        let asked = PendingRequest {
            quiet,
            overwrite,
            watcher: self.calls.worker.watcher.get(),
            attempt,
            ..PendingRequest::new(to, request.op, request.expect)
        };
        let is_sent = upstream.commit(asked, start, self.now);
        let silent = if upstream.is_crowded() { self.serving } else { None };
        if !upstream.dirty {
            upstream.dirty = true;
            self.dirty_servers.push(server);
        }
        if !is_sent {
            self.let_wait(server, asked, start);
        }
        if let Some(client) = silent {
            self.hold_up(client, server);
        }
        self.writing = None;
        Ok(())
    }

    fn answer(&mut self, target: &ReplyTarget<'_>, reply: ReplyRef<'_>) {
        if target.expect != ReplyFormat::Retrieval && !self.own_writes.is_empty() {
            self.end_write(target.to, reply.kind());
        }
        match target.to {
            ReplyTo::Client { id, seq } => self.sessions.answer_client((id, seq), target, reply),
            ReplyTo::Frame(id) => {
                if matches!(reply, ReplyRef::Failed { .. }) {
                    self.forget_untouched(id);
                }
                self.sessions.answer_frame(id, target, reply);
            }
            ReplyTo::Key { id, key } => self.sessions.answer_key(id, key, reply),
            // The renewal of a turn is no client's request.
            ReplyTo::Discard if target.op == Op::Touch && matches!(reply, ReplyRef::Encoded { .. }) => {}
            ReplyTo::Discard | ReplyTo::Unread { .. } => self.sessions.count_discarded_reply(target, reply),
            ReplyTo::Superseded => self.calls.worker.discard_late(target.expect, reply),
            ReplyTo::Line { .. } | ReplyTo::Task { .. } | ReplyTo::Call(_) | ReplyTo::Probe => {}
        }
    }

    fn overwrite_failed(&mut self, to: ReplyTo, request: &RequestRef<'_>, reply: ReplyRef<'_>) {
        self.note_failed_write(to, request, reply);
    }

    fn enqueue(&mut self, pending_writes: PendingWrite) {
        let ack = self.ack_queue.ack_for(Waiter::Task {
            id: pending_writes.task,
            place: pending_writes.place,
        });
        self.shared
            .invalidations
            .enqueue(&pending_writes.replica, &pending_writes.key, ack);
    }

    fn client(&self, to: ReplyTo) -> Option<ClientId> {
        if let Some(client) = self.calls.client_of_task(to) {
            return Some(client);
        }
        match self.calls.origin(to) {
            ReplyTo::Client { id, .. } => Some(id),
            ReplyTo::Frame(id) => self.sessions.awaited.get(id).map(|awaited| awaited.client),
            ReplyTo::Key { id, .. } | ReplyTo::Line { id, .. } => {
                self.sessions.multigets.get(id).map(|retrieval| retrieval.client)
            }
            ReplyTo::Discard | ReplyTo::Unread { .. } => self.serving,
            ReplyTo::Task { .. } | ReplyTo::Call(_) | ReplyTo::Superseded | ReplyTo::Probe => None,
        }
    }

    fn origin(&mut self, to: ReplyTo) -> Option<Origin> {
        let (client, number, is_part, has_hits) = match self.calls.origin(to) {
            ReplyTo::Client { id, seq } => (id, seq, false, false),
            ReplyTo::Frame(id) => {
                let awaited = self.sessions.awaited.get(id)?;
                (awaited.client, awaited.seq, false, false)
            }
            ReplyTo::Key { id, .. } | ReplyTo::Line { id, .. } => {
                let get = self.sessions.multigets.get(id)?;
                (get.client, get.number(), get.has_more_than(1), get.has_hits())
            }
            _ => return None,
        };
        let session = self.sessions.clients.get_mut(client)?;
        session.multiplexes |= session.queue.len() > 1;
        Some(Origin {
            client,
            number,
            is_in_turn: !session.multiplexes,
            is_part,
            has_hits,
            may_wait: true,
        })
    }

    fn requester(&mut self, to: ReplyTo) -> Option<Requester> {
        self.requester_of(to)
    }

    fn close_for_bug(&mut self, to: ReplyTo) {
        self.end_write(to, Kind::ServerError);
        match to {
            ReplyTo::Client { id, .. } => self.close_client_for_bug(id),
            ReplyTo::Frame(id) => {
                if let Some(awaited) = self.sessions.awaited.remove(id) {
                    self.close_client_for_bug(awaited.client);
                }
            }
            ReplyTo::Key { id, .. } | ReplyTo::Line { id, .. } => self.abandon_retrieval(id),
            ReplyTo::Call(_)
            | ReplyTo::Task { .. }
            | ReplyTo::Discard
            | ReplyTo::Unread { .. }
            | ReplyTo::Superseded
            | ReplyTo::Probe => {}
        }
    }

    fn task_began(&mut self, id: TaskId, to: ReplyTo, request: &Rc<OwnedRequest>) {
        // The client's later requests for this key wait for this one, unless it is a classic get or a step of another
        // task. Meta reads count: one may wait for the server's `version` reply, and a later get must not overtake it.
        let is_read = matches!(request.op, Op::Get | Op::Gets);
        let is_step = request.expect == ReplyFormat::MetaPeek || is_key_lease(&request.key);
        if is_read && request.expect == ReplyFormat::Retrieval || is_step {
            return;
        }
        let client = self.client(to);
        if let Some(client) = client.and_then(|client| self.sessions.clients.get_mut(client)) {
            let key = self.calls.original_key(to).unwrap_or(&request.key);
            client.writes.begin(key, request.wire.len());
            let client = client.id;
            let key = key.clone();
            let booked = self.book_task(client, request);
            self.writers
                .insert(id.index(), (client, key, request.wire.len(), booked));
        }
    }

    fn holds_task(&mut self, id: TaskId, to: ReplyTo, request: &OwnedRequest) -> bool {
        let client = self.client(to);
        let Some(client) = client.and_then(|client| self.sessions.clients.get_mut(client)) else {
            return false;
        };
        let gets = match request.expect {
            ReplyFormat::Flush => {
                client.gets.begin_request(None, &client.queue);
                client.gets.all(&client.queue)
            }
            _ => Vec::from_iter(
                client
                    .gets
                    .last_of(self.calls.original_key(to).unwrap_or(&request.key), &client.queue)
                    .map(|get| get.seq),
            ),
        };
        let is_held = !gets.is_empty();
        if is_held {
            let task = TaskWaker::new(id, &self.calls.worker);
            client.gets.held.push(HeldRequest { gets, task });
        }
        is_held
    }

    fn joined_line(&mut self, to: ReplyTo) {
        self.note_in_line(to);
    }

    fn routes_held(&mut self, task: &Task, reply: &Reply) -> bool {
        !task.request.op.is_get()
            && self.end_hold(
                (task.client, &(&task.request).into()),
                (task.to, task.quiet),
                reply,
            )
    }

    fn task_ended(&mut self, id: TaskId) {
        if self.cleaner.take_if(|cleaner| *cleaner == id).is_some() && self.clean_up.goes_on() {
            self.begin_clean_up();
        }
        let Some((client, key, len_bytes, booked)) = self.writers.remove(&id.index()) else {
            return;
        };
        self.client_memory.writes.release(booked);
        if (self.sessions.clients.get_mut(client)).is_some_and(|client| client.end_write(&key, len_bytes)) {
            self.sessions.mark(client);
        }
    }
}

/// Whether nothing is left of the old item if the server stores this. The placeholder of a write to replicas counts as a delete.
/// A copy does not count, because its value can be older than the write that the server has missed.
fn replaces_item(request: &RequestRef<'_>) -> bool {
    request.op == Op::Set && !request.is_copy()
        || request.op == Op::Delete && request.expect == ReplyFormat::MetaSet
}

/// Checks whether a server accepts a request now.
#[inline]
fn takes(
    upstream: &ServerConnection,
    request: &RequestRef<'_>,
    shared: &Shared,
) -> Result<(), (UpstreamError, FailureReply)> {
    if request.from == FROM_PEER && would_circle(upstream) {
        return Err((
            UpstreamError::Circle,
            request.op.failure_at(&upstream.destination),
        ));
    }
    match upstream.admits() {
        Ok(()) => Ok(()),
        Err(error) => refused(upstream, error, request, &shared.invalidations),
    }
}

/// Counts a rejected request. A server with pending deletes still accepts requests that those deletes do not affect.
#[cold]
fn refused(
    upstream: &ServerConnection,
    error: UpstreamError,
    request: &RequestRef<'_>,
    invalidations: &Ledger,
) -> Result<(), (UpstreamError, FailureReply)> {
    let server = &upstream.destination;
    if error == UpstreamError::Enqueued
        && (request.op.ignores_item()
            || is_key_lease(request.key)
            || invalidations.may_read(server, request.key))
    {
        return Ok(());
    }
    upstream.counters.requests.add(1);
    upstream.counters.errors.count(error);
    Err((error, request.op.failure_at(server)))
}

impl Core {
    /// Refuses a conditional delete that could match a stale item. The routes of replicas check that themselves, and must
    /// be able to remove their placeholders.
    fn check_conditional_delete(
        &self,
        server: ServerId,
        request: &RequestRef<'_>,
    ) -> Result<(), (UpstreamError, FailureReply)> {
        if let Some(upstream) = self.servers.get(server)
            && upstream.has_pending_deletes()
            && !self.config.has_replicated_pools()
            && request.has_condition()
            && self
                .shared
                .invalidations
                .may_be_stale(&upstream.destination, request.key)
        {
            upstream.counters.requests.add(1);
            upstream.counters.errors.count(UpstreamError::Enqueued);
            return Err((UpstreamError::Enqueued, FailureReply::Error));
        }
        Ok(())
    }

    /// Queues a pending delete if the server may hold a stale value, now that the request for `to` has failed.
    #[cold]
    fn missed(&mut self, server: ServerId, (op, key, to): (Op, &[u8], ReplyTo), error: UpstreamError) {
        let server = self
            .servers
            .get(server)
            .filter(|upstream| !upstream.route_deletes || key.is_empty())
            .map(|upstream| Arc::clone(&upstream.destination));
        if let Some(server) = server
            && error != UpstreamError::Circle
            && Fate::at(&server, (op, key), error).deletes()
            && !self.spares_item(to, &server)
        {
            let ledger = &self.shared.invalidations;
            // A route may rely on the pending delete. So does a client that gets "not found" for `md` with `I`.
            let is_plain = recipient(to).is_some() && server.set_failure() == FailureReply::Error;
            if (op, error) != (Op::Delete, UpstreamError::Timeout)
                || !is_plain
                || host::without(host::Rule::LateRepliesEndDeletes)
            {
                ledger.miss(&server, key);
            } else if let Some(pending) = Overwrite::of_late_delete(ledger, &server, key) {
                self.late_deletes.begin(to, pending);
            }
        }
    }

    /// Delays the reply to a failed write until its pending delete is saved and announced to other routers.
    /// This is needed if the write may still execute, or if a route handle may report success.
    #[cold]
    fn write_failed(&mut self, server: ServerId, (op, to): (Op, ReplyTo), error: UpstreamError) {
        if matches!(error, UpstreamError::Timeout | UpstreamError::Tko) {
            self.calls.worker.stall_seen_at.set(Some(self.now));
        }
        let fate = Fate::after(op, error, Errors::Shown);
        let route_deletes = self
            .servers
            .get(server)
            .is_some_and(|upstream| upstream.route_deletes);
        let entries = match to {
            _ if fate == Fate::Forgotten => return,
            ReplyTo::Call(_) | ReplyTo::Task { .. } if !route_deletes => Entries::All,
            _ if fate.is_in_doubt() => Entries::LateWrites,
            _ => return,
        };
        if !matches!(self.calls.origin(to), ReplyTo::Discard) {
            self.withhold(self.client(to), server, entries);
        }
    }

    #[cold]
    fn withhold(&mut self, client: Option<ClientId>, server: ServerId, entries: Entries) {
        let client = client.and_then(|client| self.sessions.clients.get_mut(client));
        if let (Some(client), Some(upstream)) = (client, self.servers.get(server)) {
            client.flow.hold(Hold::Unsaved);
            let ack = self.ack_queue.ack_for(Waiter::Unsaved(client.id));
            self.shared
                .invalidations
                .when_kept_for(&upstream.account, entries, ack);
        }
    }

    /// Deletes the key of a failed binary touch whose client gets "not found".
    #[cold]
    fn forget_untouched(&mut self, id: FrameId) {
        let frame = self.sessions.awaited.get(id).filter(|frame| frame.touch_misses);
        let key = frame.map(|frame| frame.key.clone()).unwrap_or_default();
        if let Ok(key) = protocol::Key::new(&key) {
            self.forget(key);
        }
    }

    /// Reads from a server and delivers its replies.
    pub(super) fn read_server(&mut self, id: ServerId, scratch: &mut [u8]) {
        for _ in 0..READS_PER_ITERATION {
            let Some(upstream) = self.servers.get_mut(id) else {
                return;
            };
            let received = upstream.receive(scratch, self.now);
            let may_be_long = matches!(received, Received::Own(..));
            let more = match received {
                Received::Nothing => false,
                Received::Connected => true,
                Received::Scratch(length, more) => {
                    let dealt = self.deliver_replies(id, &scratch[..length]);
                    if let Some((used, additional)) = dealt
                        && used < length
                        && let Some(upstream) = self.servers.get_mut(id)
                    {
                        upstream.keep(&scratch[used..length], additional);
                    }
                    more && dealt.is_some()
                }
                Received::Own(partial, more) => {
                    let dealt = self.deliver_replies(id, &partial);
                    if let (Some((used, additional)), Some(upstream)) = (dealt, self.servers.get_mut(id)) {
                        upstream.keep_own(partial, used, additional);
                    }
                    more && dealt.is_some()
                }
            };
            self.report_failures(id);
            if may_be_long {
                self.flush_long_replies();
            }
            if !more {
                return;
            }
        }
        if let Some(upstream) = self.servers.get(id) {
            upstream.ready.queue();
        }
    }

    /// Delivers the replies in `input`. Returns the bytes consumed and the bytes still needed for the next
    /// reply, or `None` if the connection was closed. A panic affects only the recipient of that reply.
    fn deliver_replies(&mut self, id: ServerId, input: &[u8]) -> Option<(usize, usize)> {
        let mut used = 0;
        let mut to = ReplyTo::Discard;
        loop {
            let before = used;
            match self.contain(|core| core.deal_out_from(id, input, (&mut used, &mut to))) {
                Ok(dealt) => return dealt,
                Err(Panicked) if used > before => self.close_for_bug(to),
                Err(Panicked) => {
                    self.servers.get_mut(id)?.give_up_connection(self.now);
                    return None;
                }
            }
        }
    }

    /// Delivers replies from offset `used` on. `to` is kept set to the current reply's recipient, for the
    /// panic handler.
    fn deal_out_from(
        &mut self,
        id: ServerId,
        input: &[u8],
        (used, to): (&mut usize, &mut ReplyTo),
    ) -> Option<(usize, usize)> {
        while *used < input.len() {
            let upstream = self.servers.get_mut(id)?;
            let why = match upstream.next_reply(&input[*used..], self.now) {
                ParsedReply::Reply {
                    entry,
                    given_up,
                    kind,
                    body,
                } => {
                    *used += body.len();
                    *to = entry.tag.to;
                    if given_up
                        && matches!(kind, Kind::Deleted | Kind::NotFound)
                        && let Some(pending) = self.late_deletes.end(entry.tag.to)
                    {
                        pending.stored(&self.shared.invalidations);
                    }
                    let reply = Parsed {
                        kind,
                        body,
                        found_placeholder: upstream.found_placeholder(),
                    };
                    let mut is_missed =
                        !given_up && (upstream.has_added_in_vain(&entry, kind) || upstream.is_failure(kind));
                    if !given_up && let Some(key) = upstream.refused_write(&entry, kind) {
                        is_missed =
                            entry.tag.op == Op::Delete && self.shared.invalidations.stand_for_deletes();
                        if !is_missed {
                            // The server refused the write, so queue a pending delete of its key. The client
                            // still gets the server's own error.
                            self.shared.invalidations.miss(&upstream.destination, key);
                        }
                    }
                    let gets = upstream.destination.get_errors;
                    let done = if is_missed {
                        if kind == Kind::ClientError {
                            self.sessions
                                .error_texts
                                .keep(self.calls.origin(entry.tag.to), body);
                        }
                        upstream.fail_refused(entry, kind);
                        upstream.one_reply_done()
                    } else if upstream.has_watched_keys() {
                        let values = upstream.take_values();
                        let keys = upstream.take_watched();
                        if !given_up && !self.attempt_replied((id, entry.tag), reply, (&keys, &values)) {
                            let is_line = matches!(entry.tag.to, ReplyTo::Line { .. });
                            let upstream = if is_line { None } else { self.servers.get(id) };
                            let shown = upstream.and_then(|upstream| upstream.shown(entry.tag.expect, body));
                            let reply = shown.as_ref().map_or(reply, |(kind, body)| Parsed {
                                kind: *kind,
                                body,
                                ..reply
                            });
                            self.watched_replied(&entry, reply, &values, (&keys, gets));
                        }
                        let upstream = self.servers.get_mut(id)?;
                        upstream.return_watched(keys);
                        upstream.reply_done(values)
                    } else if let ReplyTo::Line { id: retrieval, part } = entry.tag.to {
                        let values = upstream.take_values();
                        if !given_up {
                            self.line_replied((retrieval, part), reply, &values, (&[], gets));
                        }
                        self.servers.get_mut(id)?.reply_done(values)
                    } else {
                        let done = upstream.one_reply_done();
                        if !given_up {
                            match upstream.shown(entry.tag.expect, body) {
                                None => self.replied(&entry, reply),
                                Some((kind, body)) => self.replied(
                                    &entry,
                                    Parsed {
                                        kind,
                                        body: &body,
                                        ..reply
                                    },
                                ),
                            }
                        }
                        done
                    };
                    match done {
                        Ok(()) => continue,
                        Err(why) => why,
                    }
                }
                ParsedReply::NeedMore { additional } => {
                    if input.len() - *used + additional > GATHERED_MAX_BYTES {
                        *used += self.deal_out_first_values(id, &input[*used..], to).unwrap_or(0);
                    }
                    return Some((*used, additional));
                }
                ParsedReply::Broken(why) => why,
            };
            self.servers.get_mut(id)?.violated(why, self.now);
            return None;
        }
        Some((*used, 0))
    }

    /// Handles the reply to a get whose missed keys are looked up on other replicas. Returns false for any
    /// other request, and for a single-key get that hit.
    #[inline]
    fn attempt_replied(
        &mut self,
        (server, asked): (ServerId, PendingRequest),
        reply @ Parsed { kind, body, .. }: Parsed<'_>,
        (keys, values): (&[u8], &[ValueAt]),
    ) -> bool {
        if asked.attempt.pool == PoolId::NONE {
            return false;
        }
        let is_answer = matches!(kind, Kind::Hit | Kind::Miss);
        let rest = if is_answer {
            reply.miss()
        } else {
            ReplyRef::encoded(kind, body)
        };
        let is_whole = values.len() == usize::from(asked.keys);
        let is_taken = !is_whole && self.try_elsewhere((server, asked), (keys, values), rest);
        match asked.to {
            ReplyTo::Line { id, part } if is_answer || is_taken => {
                self.line_replied(
                    (id, part),
                    Parsed {
                        kind: Kind::Hit,
                        ..reply
                    },
                    values,
                    (&[], FailureReply::Miss),
                );
                true
            }
            _ => is_taken,
        }
    }

    /// Delivers the first values of an incomplete reply to a line of a multiget. Returns their length.
    #[cold]
    fn deal_out_first_values(&mut self, server: ServerId, input: &[u8], to: &mut ReplyTo) -> Option<usize> {
        let upstream = self.servers.get_mut(server)?;
        let first = upstream.split_reply(input)?;
        let gets = upstream.destination.get_errors;
        if let ReplyTo::Line { id, part } = first.tag.to
            && !first.is_given_up
            && let Some(retrieval) = self.sessions.multigets.get_mut(id)
        {
            let part = retrieval.split_part(part, first.keys);
            *to = ReplyTo::Line { id, part };
            let asked = PendingRequest {
                to: *to,
                keys: u16::try_from(first.keys).unwrap_or(u16::MAX),
                ..first.tag
            };
            let keys = if asked.is_watched() { &first.note[..] } else { &[] };
            let reply = Parsed::new(Kind::Hit, &input[..first.len_bytes]);
            if !self.attempt_replied((server, asked), reply, (keys, &first.values)) {
                self.line_replied((id, part), reply, &first.values, (keys, gets));
            }
            self.sessions.pass_on_first_values(id);
        }
        Some(first.len_bytes)
    }

    #[inline]
    fn replied(
        &mut self,
        entry: &Entry,
        Parsed {
            kind,
            body,
            found_placeholder,
        }: Parsed<'_>,
    ) {
        if let Some(ticket) = entry.tag.overwrite {
            self.overwritten(ticket, kind);
        }
        let reply = ReplyRef::read(kind, body, found_placeholder);
        walk::deliver(self, &target(&entry.tag, &[]), reply);
    }

    /// Ends a write of a key with a pending delete.
    #[cold]
    fn overwritten(&mut self, ticket: NonZeroU16, kind: Kind) {
        if let Some(overwrite) = self.overwrites.end(ticket)
            && kind == Kind::Stored
        {
            overwrite.stored(&self.shared.invalidations);
        }
    }

    /// Delivers the reply to a get whose misses a route handle watches. That handle is notified of the
    /// misses, and may make the client wait.
    fn watched_replied(
        &mut self,
        entry: &Entry,
        reply: Parsed<'_>,
        values: &[ValueAt],
        (keys, gets): (&[u8], FailureReply),
    ) {
        if let ReplyTo::Line { id, part } = entry.tag.to {
            return self.line_replied((id, part), reply, values, (keys, gets));
        }
        let is_answer = matches!(reply.kind, Kind::Hit | Kind::Miss);
        if is_answer && values.is_empty() {
            let origin = self.origin(entry.tag.to).map(|origin| Origin {
                has_hits: false,
                ..origin
            });
            if self.is_held_back(&[keys], origin, entry.tag, entry.tag.to) {
                return;
            }
        }
        self.replied(entry, reply);
    }

    /// Reports the missing keys to the route handle that watches for misses. Returns true if the handle makes
    /// the client wait. The recipient `to` then gets its reply later, from a task for the first missing key.
    fn is_held_back(
        &mut self,
        missing: &[&[u8]],
        origin: Option<Origin>,
        asked: PendingRequest,
        to: ReplyTo,
    ) -> bool {
        let (Some(handle), Some(first)) = (self.calls.worker.watching(asked.watcher), missing.first()) else {
            return false;
        };
        if handle.missed(missing, origin) {
            return false;
        }
        let Some(request) = OwnedRequest::retrieval(asked.op == Op::Gets, first) else {
            return false;
        };
        let client = origin.and_then(|origin| self.sessions.clients.get(origin.client));
        let from = client.map_or(0, |client| client.from);
        let request = Rc::new(OwnedRequest { from, ..request });
        walk::begin_task(self, &handle, Tried::default(), request, (to, asked.quiet));
        true
    }

    /// Reports a multiget's misses to the route handle that watches for them, once all keys have replies. The
    /// handle may then make the client wait.
    fn end_gather(&mut self, id: MultigetId) {
        let retrieval = self.sessions.multigets.get_mut(id);
        let Some((missing, retrieval)) =
            retrieval.and_then(|retrieval| Some((retrieval.take_missing()?, retrieval)))
        else {
            return;
        };
        let asked = PendingRequest {
            watcher: retrieval.watcher,
            ..PendingRequest::new(ReplyTo::Discard, retrieval.op, ReplyFormat::Retrieval)
        };
        let Some(key) = missing.first() else { return };
        // Make the multiget expect one more reply before the task for the missing key starts, because that
        // task may reply immediately.
        retrieval.wait_again();
        let keys: Vec<&[u8]> = missing.keys().collect();
        let to = ReplyTo::Key { id, key };
        let is_part = retrieval.has_more_than(keys.len() + retrieval.hits);
        let origin = self.origin(to).map(|origin| Origin { is_part, ..origin });
        if !self.is_held_back(&keys, origin, asked, to)
            && let Some(retrieval) = self.sessions.multigets.get_mut(id)
        {
            retrieval.answered_one(key, &[], Room::ANY);
        }
    }

    /// Handles a server's reply to one line of a multiget. `keys` holds the line's keys if a handle watches
    /// them.
    fn line_replied(
        &mut self,
        (id, part): (MultigetId, u32),
        reply @ Parsed { kind, body, .. }: Parsed<'_>,
        values: &[ValueAt],
        (keys, gets): (&[u8], FailureReply),
    ) {
        let is_answer = matches!(kind, Kind::Hit | Kind::Miss);
        if is_answer && keys.is_empty() && self.sessions.pass_on(id, values, body) {
            return;
        }
        let Some(retrieval) = self.sessions.multigets.get_mut(id) else {
            return;
        };
        let op = retrieval.op;
        if is_answer {
            if !keys.is_empty() && values.len() < retrieval.keys_of(part) {
                retrieval.note_missing(part, values, keys);
            }
            let take =
                |retrieval: &mut Multiget, room: Room<'_>| retrieval.answered(part, values, body, room);
            self.sessions.gather(id, body.len(), take);
        } else {
            // On an error, the pool's `get_errors` decides between misses and failing the multiget.
            if gets == FailureReply::Error {
                retrieval.fail_with_line(kind, body);
            } else {
                (self.sessions.counters.masked_get_errors).add(retrieval.misses_of(part) as u64);
            }
            retrieval.missed(part);
        }
        let retrieval = self.sessions.multigets.get_mut(id);
        let calls = retrieval
            .map(|retrieval| retrieval.take_calls(part))
            .unwrap_or_default();
        let mut whole = Vec::new();
        for (place, call) in calls {
            let reply = if !is_answer {
                ReplyRef::encoded(kind, body)
            } else if let Some(value) = values.iter().find(|value| value.key == place) {
                whole.clear();
                whole.extend_from_slice(&body[value.range()]);
                whole.extend_from_slice(protocol::encode::response::END);
                ReplyRef::encoded(Kind::Hit, &whole)
            } else {
                reply.miss()
            };
            walk::deliver(self, &ReplyTarget::of_call(call, op), reply);
        }
        if !keys.is_empty() {
            self.end_gather(id);
        }
        self.sessions.finish_multiget(id);
    }

    /// Delivers a failure reply for each of a server's failed requests.
    #[inline]
    pub(super) fn report_failures(&mut self, id: ServerId) {
        if self
            .servers
            .get(id)
            .is_some_and(|upstream| !upstream.failures.is_empty())
        {
            self.report_all_failures(id);
        }
    }

    #[cold]
    fn report_all_failures(&mut self, id: ServerId) {
        let Some(upstream) = self.servers.get_mut(id) else {
            return;
        };
        let failures = std::mem::take(&mut upstream.failures);
        (failures.iter()).for_each(|(asked, error, _)| upstream.count_failed(asked, error));
        let server = Arc::clone(&upstream.destination);
        let gets = server.get_errors;
        let mut failures = failures.iter();
        let at_hand = Cell::new(ReplyTo::Discard);
        let mut notify = |core: &mut Self| {
            for (asked, error, note) in failures.by_ref() {
                let to = asked.to;
                at_hand.set(to);
                if let Some(ticket) = asked.overwrite {
                    core.overwrites.end(ticket);
                }
                core.missed(id, (asked.op, note, to), error);
                core.write_failed(id, (asked.op, to), error);
                let failure = ReplyRef::Failed { error, gets };
                if asked.attempt.pool != PoolId::NONE
                    && core.try_elsewhere((id, *asked), (note, &[]), failure)
                {
                    if let ReplyTo::Line { id, part } = to {
                        core.line_replied((id, part), Parsed::new(Kind::Miss, &[]), &[], (&[], gets));
                    }
                } else if let ReplyTo::Line { id, part } = to {
                    core.line_failed((id, part), (error, gets));
                } else {
                    let gets = asked.op.failure_at(&server);
                    walk::deliver(core, &target(asked, note), ReplyRef::Failed { error, gets });
                }
            }
        };
        while self.contain(&mut notify).is_err() {
            self.close_for_bug(at_hand.get());
        }
    }

    /// Handles the failure of one server's part of a multiget. If a route handle waits for a key's reply, it
    /// gets the failure. The other keys become misses or fail the multiget.
    fn line_failed(&mut self, (id, part): (MultigetId, u32), (error, gets): (UpstreamError, FailureReply)) {
        let Some(retrieval) = self.sessions.multigets.get_mut(id) else {
            return;
        };
        let op = retrieval.op;
        let plain_keys = retrieval.misses_of(part) as u64;
        if plain_keys > 0 {
            self.sessions.counters.failures.add(error, plain_keys);
            if gets == FailureReply::Error {
                retrieval.fail(error);
            } else {
                self.sessions.counters.masked_get_errors.add(plain_keys);
            }
        }
        retrieval.missed(part);
        for (_, call) in retrieval.take_calls(part) {
            walk::deliver(
                self,
                &ReplyTarget::of_call(call, op),
                ReplyRef::Failed { error, gets },
            );
        }
        self.sessions.finish_multiget(id);
    }

    /// Answers a failed write as for a missing key, unless its pending delete was not kept.
    fn answer_as_missing(&mut self, target: &ReplyTarget<'_>, is_kept: bool) {
        let (kind, line) = match is_kept {
            true => self.sessions.reply_of_missing(target),
            false => (Kind::ServerError, UpstreamError::NotSpooled.line().to_vec()),
        };
        self.answer(target, ReplyRef::encoded(kind, &line));
    }

    /// Resumes the tasks and clients whose pending deletes were saved or failed to be saved.
    pub(super) fn invalidations_kept(&mut self) {
        self.inbox_waker.taken();
        for (waiter, settled) in self.ack_queue.take() {
            let is_kept = settled == AckOutcome::Durable;
            match waiter {
                Waiter::Task { id, place } if is_kept => {
                    let kept = Reply::said(Kind::Ok, protocol::encode::response::OK);
                    self.calls.reply_to_task(id, place, kept);
                }
                Waiter::Task { id, place } => {
                    let error = UpstreamError::NotSpooled;
                    let gets = FailureReply::Error;
                    self.calls.reply_to_task(id, place, Reply::Failed { error, gets });
                }
                Waiter::Unsaved(id) => self.sessions.release(id, Hold::Unsaved),
                Waiter::Clearing(id) => self.sessions.release(id, Hold::Clearing),
                Waiter::Client {
                    to,
                    op,
                    expect,
                    quiet,
                } => {
                    let target = ReplyTarget {
                        to,
                        op,
                        expect,
                        quiet,
                        note: &[],
                    };
                    self.answer_as_missing(&target, is_kept);
                }
            }
        }
    }
}

const fn target<'a>(asked: &PendingRequest, note: &'a [u8]) -> ReplyTarget<'a> {
    ReplyTarget {
        to: asked.to,
        op: asked.op,
        expect: asked.expect,
        quiet: asked.quiet,
        note,
    }
}
