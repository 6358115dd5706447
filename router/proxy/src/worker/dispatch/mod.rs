//! Dispatches client requests to servers. Each request is decoded in place, routed, and written straight into
//! its server's send buffer.

pub(super) mod admin_gets;
mod binary;
mod clearing;
mod every_server;
mod flush;
mod increments;
mod listings;
mod local;
mod merged_stats;
pub(super) mod multiget_send;
mod order;
mod protocol_detection;
mod relay;
pub(super) mod routers;
mod screening;
mod server_stats;

use std::rc::Rc;

use protocol::meta::KeyScratch;
use protocol::{AdminVerb, ProtocolError, Request, Step};

use crate::route::engine::walk;
use crate::wire::ids::{ClientId, ReplyTo};
use crate::wire::request::{FROM_REGION, KeyRequest, RequestRef, one_key};
use crate::worker::Core;
use crate::worker::sessions::Client;
use crate::worker::sessions::multiget_keys::Expected;
use crate::worker::sessions::multiget_reply::expires_soon;
use crate::worker::sessions::session::ClientProtocol;

/// The result of parsing a client's input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadOutcome {
    /// The parser consumed `used` bytes of the client's input. The next request is incomplete, and needs at
    /// least `additional` more.
    Waiting { used: usize, additional: usize },
    /// The parser consumed `used` bytes of the client's input, and the client must pause before its next
    /// request.
    Paused { used: usize },
    /// The client's connection is closing, so no more of its requests are read.
    Closing,
}

impl Core {
    /// Parses the requests in `input` and dispatches them.
    pub(crate) fn requests(&mut self, id: ClientId, input: &[u8]) -> ReadOutcome {
        let mut used = 0;
        if let Some(client) = self.sessions.clients.get_mut(id) {
            client.heard_at = self.now;
            if client.waited_for_start.is_some() {
                return self.requests_after_wait(id, input);
            }
            if let Some(lock) = &mut client.lock {
                lock.note_request(self.now);
            }
            if client.sender.is_some() {
                self.check_sender(id);
            }
        }
        loop {
            let Some(client) = self.sessions.clients.get_mut(id) else {
                return ReadOutcome::Closing;
            };
            if used > 0 {
                client.expected_bytes = self.expected.len_bytes;
                if used == input.len() && !client.has_rest() {
                    return ReadOutcome::Waiting { used, additional: 0 };
                }
            }
            self.expected = Expected::default();
            let is_ahead = client.is_ahead(self.sessions.meter.allowance().share_bytes());
            let ClientProtocol::Text(decoder) = &mut client.speaks else {
                return self.other_requests(id, input);
            };
            if is_ahead {
                return ReadOutcome::Paused { used };
            }
            // Match by reference to avoid copying the large request struct.
            match &decoder.next(&input[used..]) {
                Step::Request { request, consumed } => {
                    if !self.writers.is_empty() && self.has_to_wait(id, request) {
                        return ReadOutcome::Paused { used };
                    }
                    if self.may_writes_await_memory()
                        && is_write(request)
                        && self.write_awaits_memory(id, used)
                    {
                        return ReadOutcome::Paused { used };
                    }
                    if self.shared.invalidations.has_keys_to_clear()
                        && self.request_awaits_clearing(id, request)
                    {
                        return ReadOutcome::Paused { used };
                    }
                    used += consumed;
                    if matches!(request, Request::Quit) {
                        return ReadOutcome::Closing;
                    }
                    if let Request::Arith(first) = request
                        && self.has_waited(id)
                        && self.abandoned.is_none()
                        && let Some(joined) = self.join_increments(id, first, &input[used..])
                    {
                        used += joined;
                        continue;
                    }
                    self.request(id, request, &input[used - consumed..used]);
                }
                &Step::NeedMore { additional } => return ReadOutcome::Waiting { used, additional },
                Step::Skipped { consumed } => used += consumed,
                Step::Oversized { key, consumed } => {
                    used += consumed;
                    let mut scratch = KeyScratch::new();
                    let key = key.decode(&mut scratch);
                    self.sessions.tally.follower.too_large(key.as_bytes());
                    self.forget(key);
                }
                &Step::Reject {
                    error,
                    reply,
                    consumed,
                } => {
                    used += consumed;
                    self.sessions.counters.protocol_errors.add(1);
                    if reply {
                        self.sessions
                            .answer_now(id, |out| out.extend_from_slice(error.reply()));
                    }
                }
                &Step::Close { error } => {
                    // Do not reply to an HTTP request. A browser might send form data next, which must not
                    // run as commands.
                    if let Some(error) = error
                        && error != ProtocolError::HttpRequest
                    {
                        self.sessions.counters.protocol_errors.add(1);
                        self.sessions
                            .answer_now(id, |out| out.extend_from_slice(error.reply()));
                    }
                    return ReadOutcome::Closing;
                }
            }
        }
    }

    /// Whether the `incr` or `decr` that is dispatched now has waited for an earlier write of its key.
    fn has_waited(&mut self, id: ClientId) -> bool {
        let client = self.sessions.clients.get_mut(id);
        client.is_some_and(|client| std::mem::take(&mut client.has_waited))
    }

    /// Dispatches one request. `raw` holds the bytes that the client sent.
    fn request(&mut self, id: ClientId, request: &Request<'_>, raw: &[u8]) {
        // Fast path: most requests are single-key gets.
        if let Request::Get(get) = request
            && get.keys.len() == 1
        {
            return self.single(id, &one_key(get, get.keys.first()), raw);
        }
        if let Some(single) = KeyRequest::of(request) {
            return self.single(id, &single, raw);
        }
        match request {
            Request::Get(get) => multiget_send::multiget(self, id, get, raw.len()),
            Request::FlushAll(flush) => self.flush_all(id, flush),
            Request::Stats(group) if self.asks_servers(group) => {
                let to = self.place(id);
                self.stats_of_servers(id, group, to);
            }
            Request::Admin(admin) if admin.verb == AdminVerb::CacheMemlimit => self.cache_memlimit(id, admin),
            Request::Admin(admin) if relay::is_relayed(admin) => self.relay(id, admin),
            Request::Admin(admin)
                if admin.verb == AdminVerb::Config
                    && !admin.noreply
                    && let Some(reply) = self.hear_router(id, admin.args) =>
            {
                self.sessions.answer_now(id, |out| out.extend_from_slice(&reply));
            }
            Request::MetaNoop => self
                .sessions
                .answer_now(id, |out| out.extend_from_slice(b"MN\r\n")),
            request => {
                let reply = local::answer(self, id, request);
                if !request.noreply() {
                    self.sessions.answer_now(id, |out| out.extend_from_slice(&reply));
                }
            }
        }
    }

    /// Routes a single-key request.
    #[inline]
    fn single(&mut self, id: ClientId, single: &KeyRequest<'_>, raw: &[u8]) {
        let mut scratch = None;
        let key = match single {
            KeyRequest::Get { key, .. } => key.as_bytes(),
            single => single.key(scratch.insert(KeyScratch::new())),
        };
        if let KeyRequest::Get { with_cas, .. } = single
            && admin_gets::is_question(key)
        {
            let reply = admin_gets::block(self, key, *with_cas);
            return self.sessions.answer_now(id, |out| {
                out.extend_from_slice(&reply);
                out.extend_from_slice(protocol::encode::response::END);
            });
        }
        if screening::is_suspect(single, key)
            && let Some(reply) = self.refusal(id, single, key)
        {
            let is_silent = single.noreply() || single.quiet() && reply.is_miss();
            if let Some(bytes) = reply.bytes()
                && !is_silent
            {
                self.sessions.answer_now(id, |out| out.extend_from_slice(bytes));
            }
            return;
        }
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        if client.hung_up && matches!(single, KeyRequest::Get { touch: None, .. }) {
            return;
        }
        let from = client.from;
        let seq = (!single.noreply()).then(|| client.queue.reserve_reply_slot(raw.len()));
        let may_wait = client.gets.begin_request(seq, &client.queue);
        let to = seq.map_or(ReplyTo::Discard, |seq| ReplyTo::Client { id, seq });
        let request = RequestRef::spelled(single, key, from, raw);
        client.has_read |= request.op.is_get();
        if !matches!(single, KeyRequest::Get { touch: None, .. }) {
            note_for_repetition(client, single, key, raw);
        }
        if matches!(
            single,
            KeyRequest::MetaSet(_) | KeyRequest::MetaDelete(_) | KeyRequest::MetaArith(_)
        ) {
            self.sessions.save_echo(to, single);
        }
        self.sessions.counters.requests.count(request.op, 1);
        self.sessions.counters.large_keys.note_request(key, raw.len());
        if self.calls.worker.hot_keys.seen(key) {
            self.sessions.sample(to, request.op, key, raw.len());
        }
        self.sessions.follow(to, single, key, self.now);
        // A `noreply` write has no reply target, so record its client here.
        self.serving = single.noreply().then_some(id);
        let root = Rc::clone(&self.root);
        if from == FROM_REGION {
            self.route_from_region((id, seq, may_wait), single, to);
        } else {
            self.route_in_order((id, seq, may_wait), &root, &request, (to, single.quiet()));
        }
        self.serving = None;
    }

    /// Routes a request in the background and discards its reply.
    fn detach(&mut self, single: &KeyRequest<'_>, key: &[u8]) {
        if screening::is_suspect(single, key) {
            return;
        }
        let root = Rc::clone(&self.root);
        let request = RequestRef::new(single, key, 0);
        walk::begin(self, &root, &request, ReplyTo::Discard, false);
    }
}

fn is_write(request: &Request<'_>) -> bool {
    KeyRequest::of(request)
        .is_some_and(|single| !matches!(single, KeyRequest::Get { .. } | KeyRequest::MetaGet(_)))
}

/// Notes what the router must know of a request that is not a plain get, if it has to request a value again.
#[inline]
fn note_for_repetition(client: &mut Client, single: &KeyRequest<'_>, key: &[u8], raw: &[u8]) {
    let (touch, is_write) = match single {
        KeyRequest::Get { touch, .. } => (*touch, true),
        KeyRequest::MetaGet(get) => (get.touch, get.touch.is_some() || get.vivify.is_some()),
        _ => return client.note_write(key, !single.noreply()),
    };
    if is_write {
        client.note_write(key, true);
    }
    if !touch.is_some_and(expires_soon) {
        client
            .dropped
            .note_read(client.queue.newest(), raw, &client.queue);
    }
}
