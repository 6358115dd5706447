//! Serves binary protocol clients. Request frames are translated into the router's text requests, and the
//! replies back into frames.
//!
//! Consecutive quiet gets are the binary protocol's multiget, and are routed as one.

use std::rc::Rc;
use std::sync::Once;

use invalidation::Ack;
use login::{Exchange, Verdict};
use protocol::binary::{Command, Request, Status, Step, Tag, encode};
use protocol::{Delete, FlushAll, Get, Key, Keys};
use servers::server::SetErrors;
use tracing::{info, warn};

use super::ReadOutcome;
use super::multiget_send::{FIRST_KEYS_MAX, Opened};
use super::{admin_gets, flush, local, multiget_send, screening};
use crate::route::engine::walk;
use crate::route::pool::fixed;
use crate::wire::ids::{ClientId, ReplyTo};
use crate::wire::request::{KeyRequest, Op, RequestRef};
use crate::worker::Core;
use crate::worker::sessions::binary::conversation::{Conversation, PendingFrame};
use crate::worker::sessions::binary::reply;
use crate::worker::sessions::binary::request::Spelling;
use crate::worker::sessions::flow::Hold;

/// Whether a client's connection stays open after a frame.
enum After {
    GoOn,
    Close,
}

impl Core {
    /// Parses the frames in `input` and dispatches their requests.
    pub(super) fn frames(&mut self, id: ClientId, talk: &mut Conversation, input: &[u8]) -> ReadOutcome {
        let mut used = 0;
        // The multiget that collects the client's consecutive quiet gets, and how many more keys it can take.
        let mut gets: Option<(Opened, usize)> = None;
        let outcome = loop {
            if used == input.len() {
                break ReadOutcome::Waiting { used, additional: 0 };
            }
            // An open multiget already has its reply slot, so the client may fill it.
            if gets.is_none() {
                let expected = std::mem::take(&mut self.expected);
                let share_bytes = self.sessions.meter.allowance().share_bytes();
                let Some(client) = self.sessions.clients.get_mut(id) else {
                    break ReadOutcome::Closing;
                };
                if used > 0 {
                    client.expected_bytes = expected.len_bytes;
                }
                if client.is_ahead(share_bytes) {
                    break ReadOutcome::Paused { used };
                }
            }
            let step = talk.session.next(&input[used..]);
            if let Step::Request { request, consumed } = &step
                && talk.session.admits(request.tag)
            {
                if !self.writers.is_empty() && self.overtakes(id, &request.command) {
                    break ReadOutcome::Paused { used };
                }
                if self.may_writes_await_memory()
                    && request.command.key().is_some()
                    && !matches!(request.command, Command::Get { .. })
                    && self.write_awaits_memory(id, used)
                {
                    break ReadOutcome::Paused { used };
                }
                if self.shared.invalidations.has_keys_to_clear()
                    && let Some(key) = request.command.key()
                {
                    if quiet_get(request).is_some() {
                        // The keys of a multiget would wait one after the other. They miss once instead.
                        self.clear(key.as_bytes(), || Ack::new(|_| {}));
                    } else if self.awaits_clearing(id, [key.as_bytes()]) {
                        break ReadOutcome::Paused { used };
                    }
                }
                used += consumed;
                let client = self.sessions.clients.get(id);
                if matches!(request.command, Command::Get { .. })
                    && client.is_none_or(|client| client.hung_up)
                {
                    continue;
                }
                if let Some(get) = quiet_get(request) {
                    gets = self.quiet_get(id, gets, (request.tag, &get), *consumed);
                    continue;
                }
                self.end_quiet_gets(gets.take());
                match self.frame(id, talk, request, *consumed) {
                    After::GoOn => continue,
                    After::Close => break ReadOutcome::Closing,
                }
            }
            self.end_quiet_gets(gets.take());
            let (answer, why) = match step {
                Step::Skipped { consumed } => {
                    used += consumed;
                    continue;
                }
                Step::NeedMore { additional } => break ReadOutcome::Waiting { used, additional },
                Step::Reject {
                    tag,
                    status,
                    outdated,
                    consumed,
                } if talk.session.admits(tag) => {
                    used += consumed;
                    self.sessions.counters.protocol_errors.add(1);
                    if let Some(key) = outdated {
                        self.sessions.tally.follower.too_large(key.as_bytes());
                        self.forget(key);
                    }
                    self.sessions
                        .answer_now(id, |out| encode::error(out, tag, status));
                    continue;
                }
                Step::Request {
                    request: Request { tag, .. },
                    ..
                }
                | Step::Reject { tag, .. } => {
                    (Some((tag, Status::AuthFailure)), "it has to authenticate first")
                }
                Step::Close { answer: Some(answer) } => (Some(answer), "the lengths in a frame cannot be"),
                Step::Close { answer: None } => (None, "something else than a frame"),
            };
            self.sessions.counters.protocol_errors.add(1);
            let opcode = answer.map(|(tag, _)| tag.opcode);
            info!(why, opcode, "client of the binary protocol closed");
            if let Some((tag, status)) = answer {
                self.sessions
                    .answer_now(id, |out| encode::error(out, tag, status));
            }
            break ReadOutcome::Closing;
        };
        self.end_quiet_gets(gets);
        outcome
    }

    /// Deletes the key in the background, so that its old value does not survive a failed write, such as a `set` with an
    /// oversized value.
    #[cold]
    pub(crate) fn forget(&mut self, key: Key<'_>) {
        if key.is_text() {
            self.detach(&KeyRequest::Delete(Delete { key, noreply: true }), key.as_bytes());
        } else if let Some(delete) = Spelling::default().delete(key) {
            self.detach(&delete, key.as_bytes());
        }
    }

    /// Whether a binary command must wait for an earlier write of the same client. See [`Core::has_to_wait`].
    fn overtakes(&mut self, id: ClientId, command: &Command<'_>) -> bool {
        let keys_max = self.writes_max();
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return false;
        };
        let is_flush = matches!(command, Command::FlushAll { .. });
        if client.writes.are_many(keys_max) || is_flush && !client.writes.is_empty() {
            client.flow.hold(Hold::AllWrites);
            return true;
        }
        command
            .key()
            .is_some_and(|key| client.awaits_write(key.as_bytes()))
    }

    /// Adds a quiet binary get to the multi-get that collects the client's preceding quiet gets.
    fn quiet_get(
        &mut self,
        id: ClientId,
        gets: Option<(Opened, usize)>,
        (tag, get): (Tag, &Get<'_>),
        cost: usize,
    ) -> Option<(Opened, usize)> {
        let (opened, room) = match gets {
            Some(gets) => gets,
            None => (multiget_send::open(self, id, Op::Gets, cost)?, FIRST_KEYS_MAX),
        };
        if let Some(retrieval) = self.sessions.multigets.get_mut(opened.id) {
            retrieval.tags.push(tag);
        }
        multiget_send::ask(self, opened, get, 1);
        if room <= 1 || self.expects_enough() {
            self.end_quiet_gets(Some((opened, 0)));
            return None;
        }
        Some((opened, room - 1))
    }

    fn end_quiet_gets(&mut self, gets: Option<(Opened, usize)>) {
        if let Some((opened, _)) = gets {
            multiget_send::close(self, opened.id);
        }
    }

    /// Dispatches any request other than a batched quiet get.
    fn frame(&mut self, id: ClientId, talk: &mut Conversation, request: &Request<'_>, cost: usize) -> After {
        let Request { tag, command, .. } = *request;
        match command {
            Command::Noop => self.sessions.answer_now(id, |out| encode::done(out, tag, 0)),
            Command::Version => {
                let version = self.settings.version_string.as_bytes();
                self.sessions
                    .answer_now(id, |out| encode::text(out, tag, Status::Ok, version));
            }
            Command::Quit => {
                if !tag.is_quiet() {
                    self.sessions.answer_now(id, |out| encode::done(out, tag, 0));
                }
                return After::Close;
            }
            Command::Stats { group } if self.asks_servers(group) => {
                let to = self.awaited(id, tag, b"", cost);
                self.stats_of_servers(id, group, to);
            }
            Command::Stats { group } => {
                let reply = local::stats(self, group);
                self.sessions
                    .answer_now(id, |out| reply::statistics(out, tag, &reply));
            }
            Command::FlushAll { .. } if !self.may_flush() => {
                // memcached returns this status when flushes are disabled with `-F`.
                self.sessions.answer_now(id, |out| {
                    encode::text(out, tag, Status::AuthFailure, flush::DENIED);
                });
            }
            Command::FlushAll { delay } => {
                let to = self.awaited(id, tag, b"", cost);
                let flush = FlushAll {
                    delay: Some(delay),
                    noreply: false,
                };
                self.flush(id, &flush, to);
            }
            Command::SaslList | Command::SaslAuth { .. } | Command::SaslStep { .. } => {
                self.log_in(id, talk, tag, &command);
            }
            Command::Get { .. }
            | Command::GetAndTouch { .. }
            | Command::Touch { .. }
            | Command::Store(_)
            | Command::Delete { .. }
            | Command::Arith(_) => match (command.key(), talk.spelling.translate(request)) {
                (Some(key), Some(single)) => self.ask_one(id, tag, (&single, key.as_bytes()), cost),
                _ => self
                    .sessions
                    .answer_now(id, |out| encode::error(out, tag, Status::InvalidArguments)),
            },
        }
        After::GoOn
    }

    /// Routes a single-key request.
    fn ask_one(&mut self, id: ClientId, tag: Tag, (single, key): (&KeyRequest<'_>, &[u8]), cost: usize) {
        if reply::reads(tag) && admin_gets::is_question(key) {
            let reply = admin_gets::block(self, key, true);
            return self
                .sessions
                .answer_now(id, |out| reply::item(out, tag, key, &reply));
        }
        let to = self.awaited(id, tag, key, cost);
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        let from = client.from;
        let seq = Some(client.queue.newest());
        let may_wait = client.gets.begin_request(seq, &client.queue);
        let request = RequestRef::new(single, key, from);
        client.has_read |= request.op.is_get();
        if !matches!(request.op, Op::Get | Op::Gets) {
            client.note_write(key, true);
        }
        if screening::is_suspect(single, key)
            && let Some(reply) = self.refusal(id, single, key)
        {
            walk::begin(self, &fixed::route(reply), &request, to, false);
            return;
        }
        self.sessions.counters.requests.count(request.op, 1);
        self.sessions.counters.large_keys.note_request(key, cost);
        if self.calls.worker.hot_keys.seen(key) {
            self.sessions.sample(to, request.op, key, cost);
        }
        self.sessions.follow(to, single, key, self.now);
        let root = Rc::clone(&self.root);
        self.route_in_order((id, seq, may_wait), &root, &request, (to, false));
    }

    /// Reserves a reply slot for a request of `cost` bytes.
    fn awaited(&mut self, client: ClientId, tag: Tag, key: &[u8], cost: usize) -> ReplyTo {
        let Some(seq) = self.sessions.reserve_reply_slot(client, cost) else {
            return ReplyTo::Discard;
        };
        let touch_misses =
            self.shared.settings.defaults.set_errors == SetErrors::Miss && reply::is_touch(tag);
        let key = if tag.wants_key() || touch_misses {
            key.into()
        } else {
            Box::default()
        };
        ReplyTo::Frame(self.sessions.awaited.insert_with(|_| PendingFrame {
            client,
            seq,
            tag,
            key,
            touch_misses,
        }))
    }

    /// Handles one step of a binary client's SASL login.
    #[cold]
    fn log_in(&mut self, id: ClientId, talk: &mut Conversation, tag: Tag, command: &Command<'_>) {
        let users = self.shared.users.as_ref();
        if users.is_none() && !self.settings.accept_any_login {
            // Warn only once that a client logs in although the router has no users. The same fix applies to
            // every client.
            static LOGGED: Once = Once::new();
            let client = self
                .sessions
                .clients
                .get(id)
                .and_then(|client| client.socket.peer());
            LOGGED.call_once(|| warn!(?client, "{}", login::UNEXPECTED));
            let unknown = |out: &mut Vec<u8>| encode::error(out, tag, Status::UnknownCommand);
            return self.sessions.answer_now(id, unknown);
        }
        let verdict = Exchange::step_in(&mut talk.session, command, users);
        match verdict {
            Verdict::Allowed => self.sessions.counters.logins.add(1),
            Verdict::Refused => self.sessions.counters.logins_refused.add(1),
            Verdict::Continue(_) | Verdict::Offered => {}
        }
        let (status, text) = verdict.reply();
        self.sessions
            .answer_now(id, |out| encode::text(out, tag, status, text));
    }
}

/// Converts a quiet get into a `gets` that can join a multiget. Returns `None` for other requests and for
/// keys that are not valid text keys.
fn quiet_get<'a>(request: &Request<'a>) -> Option<Get<'a>> {
    let Command::Get { key } = request.command else {
        return None;
    };
    if !request.tag.is_quiet() {
        return None;
    }
    let keys = Keys::one(key)?;
    Some(Get {
        with_cas: true,
        touch: None,
        keys,
    })
}
