//! Client sessions: the state of each connection, and its replies in request order.
//!
//! `Sessions` assembles the replies for clients and multigets. It sends nothing to servers, which is the
//! job of `dispatch`.

pub(crate) mod allowance;
pub(crate) mod binary;
mod delayed_keys;
pub(crate) mod dropped;
pub(crate) mod error_texts;
pub mod flow;
pub(crate) mod follower;
mod keeping;
pub(crate) mod lock;
pub(crate) mod meter;
pub(crate) mod multiget_keys;
pub(crate) mod multiget_reply;
pub(crate) mod reads;
pub(crate) mod replies;
pub(crate) mod reservations;
pub(crate) mod samples;
pub(crate) mod session;
mod tap;
pub(crate) mod write_memory;
pub(crate) mod writes;

use std::sync::Arc;

pub(crate) use multiget_reply::Multiget;
pub(crate) use session::Client;

use bytes::Bytes;
use client::ValueAt;
use invalidation::Ledger;
use servers::clock::Micros;
use servers::server::FailureReply;

use super::writes::acks::{AckQueue, Waiter};
use crate::counters::WorkerCounters;
use crate::counters::prefixes::Sampled;
use crate::route::engine::walk::ReplyTarget;
use crate::wire::arena::Arena;
use crate::wire::failure::UpstreamError;
use crate::wire::ids::{ClientId, ClientTag, FrameId, FrameTag, MultigetId, MultigetTag, ReplyTo};
use crate::wire::reply::{Kind, ReplyRef, nothing, severity};
use crate::wire::request::{KeyRequest, Op, ReplyFormat};
use binary::conversation::PendingFrame;
use binary::reply;
use dropped::{Gap, Lacking};
use flow::Hold;
use follower::Followed;
use meter::Meter;
use multiget_keys::Earlier;
use reservations::Reservations;
use samples::{Got, Tally};
use session::{Buffers, Sample};

/// One worker's clients and their outstanding replies.
pub(crate) struct Sessions {
    pub clients: Arena<Client, ClientTag>,
    pub multigets: Arena<Multiget, MultigetTag>,
    /// The outstanding replies of binary protocol clients.
    pub awaited: Arena<PendingFrame, FrameTag>,
    /// Finished multigets, kept to reuse their buffers.
    pub spare_multigets: Vec<Multiget>,
    /// The clients that have unsent replies.
    pub dirty: Vec<ClientId>,
    pub buffers: Buffers,
    pub meter: Meter,
    /// The memory for long requests that have partly arrived, and for dropped values that are requested again.
    pub uploads: Reservations,
    pub downloads: Reservations,
    pub counters: Arc<WorkerCounters>,
    pub tally: Tally,
    /// The ledger of pending deletes, and the queue through which it reports that it has saved one. `None` if
    /// pending deletes would not survive this process, so that they cannot justify acknowledging a delete.
    keeps: Option<(Arc<Ledger>, Arc<AckQueue>)>,
    /// The opaque (`O`) and key (`k`) flags of each unanswered meta write. The router must echo them if it answers
    /// itself.
    echoes: ahash::AHashMap<(ClientId, u32), Vec<u8>>,
    pub error_texts: error_texts::ErrorTexts,
    /// For each unanswered `incr` that stands for several, the deltas of all but the first.
    pub increments: ahash::AHashMap<(ClientId, u32), Vec<u64>>,
}

/// Maximum number of finished multigets kept for reuse.
const SPARE_MULTIGETS: usize = 64;

impl Sessions {
    pub(crate) fn new(
        counters: Arc<WorkerCounters>,
        (tally, meter): (Tally, Meter),
        invalidations: &Arc<Ledger>,
        ack_queue: &Arc<AckQueue>,
    ) -> Self {
        let keeps = || (Arc::clone(invalidations), Arc::clone(ack_queue));
        Self {
            clients: Arena::new(),
            multigets: Arena::new(),
            awaited: Arena::new(),
            spare_multigets: Vec::new(),
            dirty: Vec::new(),
            buffers: Buffers::default(),
            meter,
            uploads: Reservations::default(),
            downloads: Reservations::default(),
            counters,
            tally,
            keeps: invalidations.survive().then(keeps),
            echoes: ahash::AHashMap::new(),
            error_texts: error_texts::ErrorTexts::default(),
            increments: ahash::AHashMap::new(),
        }
    }

    /// Reserves the next slot in a client's reply queue. Returns `None` if the client is gone.
    #[inline]
    pub(crate) fn reserve_reply_slot(&mut self, client: ClientId, cost: usize) -> Option<u32> {
        Some(self.clients.get_mut(client)?.queue.reserve_reply_slot(cost))
    }

    /// Fills a slot in a client's reply queue with a reply of about `len_bytes`.
    fn answer(
        &mut self,
        (id, seq): (ClientId, u32),
        len_bytes: usize,
        got: Got<'_>,
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        if !self.echoes.is_empty() {
            self.echoes.remove(&(id, seq));
        }
        let Some(client) = self.clients.get_mut(id) else {
            return;
        };
        if !client.gets.held.is_empty() {
            client.gets.release(seq);
        }
        if !client.dropped.gaps().is_empty() && client.dropped.close(seq, &mut client.flow).is_some() {
            mark(&mut self.dirty, client, id);
        }
        if client.samples.iter().any(|sample| sample.seq == seq) {
            self.tally.count_reply(client, seq, got);
        }
        if client.out.capacity() == 0 {
            client.out = self.buffers.take(len_bytes);
        }
        if client.queue.fill(seq, &mut client.out, write) {
            if client.queue.is_empty() {
                client.dropped.settle();
            }
            mark(&mut self.dirty, client, id);
        }
    }

    /// Counts a sampled request of `bytes` by its key. A get is counted when its reply goes to `to`.
    #[cold]
    pub(crate) fn sample(&mut self, to: ReplyTo, op: Op, key: &[u8], bytes: usize) {
        if !op.is_get() {
            return self.tally.count(key, Sampled::Write { bytes });
        }
        self.await_reply(to, key, None);
    }

    /// Notes a client's request for the reasons of misses. Call it before the request is routed.
    #[inline(always)]
    pub(crate) fn follow(&mut self, to: ReplyTo, request: &KeyRequest<'_>, key: &[u8], now: Micros) {
        if self.is_tapped(key) {
            self.tap(to, request, key);
        }
        if !self.tally.follower.lets_pass(request, key, now) {
            self.look_at(to, request, key, now);
        }
    }

    /// Whether forecasts need all requests for `key`.
    #[inline(always)]
    pub(crate) fn is_tapped(&self, key: &[u8]) -> bool {
        self.tally.follower.registry().tap.wants(key)
    }

    #[inline(never)]
    pub(crate) fn tap(&mut self, to: ReplyTo, request: &KeyRequest<'_>, key: &[u8]) {
        if tap::request(self.tally.follower.registry(), request, key) {
            self.await_reply(to, key, Some(Followed::Tapped));
        }
    }

    /// The rest of [`Self::follow`], for a request that the follower does not let pass.
    #[inline(never)]
    pub(crate) fn look_at(&mut self, to: ReplyTo, request: &KeyRequest<'_>, key: &[u8], now: Micros) {
        if let Some(followed) = self.tally.follower.request(request, key, now) {
            self.await_reply(to, key, Some(followed));
        }
    }

    #[cold]
    fn await_reply(&mut self, to: ReplyTo, key: &[u8], followed: Option<Followed>) {
        let waits = match to {
            ReplyTo::Client { id, seq } => Some((id, seq, None)),
            ReplyTo::Frame(id) => self.awaited.get(id).map(|frame| (frame.client, frame.seq, None)),
            ReplyTo::Key { id, key } => self.multigets.get(id).map(|all| (all.client, all.seq, Some(key))),
            _ => None,
        };
        if let Some((id, seq, place)) = waits
            && let Some(client) = self.clients.get_mut(id)
        {
            let key = key.into();
            client.samples.push(Sample {
                seq,
                place,
                key,
                followed,
            });
        }
    }

    /// Returns true if `reply` is a value for which there is no room.
    #[inline]
    fn is_dropped(
        &mut self,
        (id, seq): (ClientId, u32),
        target: &ReplyTarget<'_>,
        reply: ReplyRef<'_>,
    ) -> bool {
        matches!(reply, ReplyRef::Encoded { kind: Kind::Hit, bytes, .. }
            if self.clients.get(id).is_some_and(|client| !client.takes_anyway(bytes.len()))
                && self.drops((id, seq), (target.to, target.op), bytes))
    }

    /// Queues a reply that needs no server, behind the client's outstanding replies.
    pub(crate) fn answer_now(&mut self, id: ClientId, write: impl FnOnce(&mut Vec<u8>)) {
        let Some(client) = self.clients.get_mut(id) else {
            return;
        };
        if client.out.capacity() == 0 {
            client.out = self.buffers.take(0);
        }
        client.queue.push(&mut client.out, write);
        mark(&mut self.dirty, client, id);
    }

    /// Schedules a client for the next flush, even if it has no output.
    pub(crate) fn mark(&mut self, id: ClientId) {
        if let Some(client) = self.clients.get_mut(id) {
            mark(&mut self.dirty, client, id);
        }
    }

    /// Ends one hold of a client, which goes on in its next flush.
    pub(crate) fn release(&mut self, id: ClientId, hold: Hold) {
        if let Some(client) = self.clients.get_mut(id) {
            client.flow.release(hold);
            mark(&mut self.dirty, client, id);
        }
    }

    /// Delivers a reply to a text protocol client.
    pub(crate) fn answer_client(
        &mut self,
        (id, seq): (ClientId, u32),
        target: &ReplyTarget<'_>,
        reply: ReplyRef<'_>,
    ) {
        match reply {
            _ if target.op == Op::Incr && self.answer_increments((id, seq), target, reply) => {}
            _ if self.is_dropped((id, seq), target, reply) => {}
            ReplyRef::Encoded { kind, bytes, .. } => {
                count(&self.counters, target.op, kind);
                let hidden = target.quiet && kind.hidden_when_quiet(target.expect);
                self.answer((id, seq), bytes.len(), reply.into(), |out| {
                    if !hidden {
                        out.extend_from_slice(bytes);
                    }
                });
            }
            ReplyRef::Failed { error, gets } => {
                if !self.waits_until_kept(target, (error, gets)) {
                    self.refuse((id, seq), target, (error, gets));
                }
            }
        }
    }

    /// Answers all increments that went as one. Returns false if this request was a single one.
    #[cold]
    fn answer_increments(
        &mut self,
        whom: (ClientId, u32),
        target: &ReplyTarget<'_>,
        reply: ReplyRef<'_>,
    ) -> bool {
        if !self.increments.contains_key(&whom) {
            return false;
        }
        let (kind, line) = match reply {
            ReplyRef::Encoded { kind, bytes, .. } => (kind, bytes),
            ReplyRef::Failed { error, gets } if self.waits_until_kept(target, (error, gets)) => return true,
            ReplyRef::Failed { error, .. } => (Kind::ServerError, error.line()),
        };
        let later = self.increments.remove(&whom).unwrap_or_default();
        (0..=later.len()).for_each(|_| match reply {
            ReplyRef::Encoded { .. } => count(&self.counters, Op::Incr, kind),
            ReplyRef::Failed { error, .. } => self.counters.failures.count(error),
        });
        let last = std::str::from_utf8(line)
            .ok()
            .and_then(|line| line.trim_end().parse::<u64>().ok());
        let lines = match last {
            Some(last) => {
                let first = later.iter().copied().fold(last, u64::wrapping_sub);
                let sums = later.iter().scan(first, |sum, delta| {
                    *sum = sum.wrapping_add(*delta);
                    Some(*sum)
                });
                let lines = std::iter::once(first)
                    .chain(sums)
                    .map(|sum| sum.to_string() + "\r\n");
                lines.collect::<String>().into_bytes()
            }
            None => line.repeat(later.len() + 1),
        };
        self.answer(whom, line.len(), Got::Nothing, |out| {
            out.extend_from_slice(&lines)
        });
        true
    }

    /// Saves the flags that the reply to a meta write must repeat, until the client gets that reply.
    #[cold]
    pub(crate) fn save_echo(&mut self, to: ReplyTo, request: &KeyRequest<'_>) {
        let (key, flags) = match request {
            KeyRequest::MetaSet(set) => (set.key, set.flags),
            KeyRequest::MetaDelete(delete) => (delete.key, delete.flags),
            KeyRequest::MetaArith(arith) => (arith.key, arith.flags),
            _ => return,
        };
        if let (ReplyTo::Client { id, seq }, Some(_)) = (to, &self.keeps) {
            let mut echo = Vec::new();
            echo_flags(&mut echo, key, flags);
            if !echo.is_empty() {
                self.echoes.insert((id, seq), echo);
            }
        }
    }

    /// The reply to a write that stores nothing because its key is missing.
    pub(crate) fn reply_of_missing(&self, target: &ReplyTarget<'_>) -> (Kind, Vec<u8>) {
        let mut line = Vec::new();
        let kind = match (target.op, target.expect) {
            (Op::Cas, ReplyFormat::MetaSet) => nothing(Op::Delete, ReplyFormat::MetaDelete, &[], &mut line),
            (op, expect) => nothing(op, expect, &[], &mut line),
        };
        if let ReplyTo::Client { id, seq } = target.to
            && let Some(echo) = self.echoes.get(&(id, seq))
        {
            let end = line.len() - protocol::encode::CRLF.len();
            line.splice(end..end, echo.iter().copied());
        }
        (kind, line)
    }

    /// Defers the reply to a failed write until its pending delete is saved, if the client then gets no error. Returns
    /// whether it did.
    fn waits_until_kept(
        &self,
        target: &ReplyTarget<'_>,
        (error, gets): (UpstreamError, FailureReply),
    ) -> bool {
        let Some((invalidations, ack_queue)) = &self.keeps else {
            return false;
        };
        let is_delete = target.expect == ReplyFormat::Delete && invalidations.stand_for_deletes();
        // A key with a pending delete is as good as missing.
        let is_missing =
            error.leaves_pending() || error == UpstreamError::Enqueued && !target.op.ignores_item();
        let is_write =
            !target.op.is_get() && !matches!(target.expect, ReplyFormat::Flush | ReplyFormat::Order);
        if !(is_missing && is_write && (is_delete || gets == FailureReply::NotStored)) {
            return false;
        }
        if target.op != Op::Delete {
            self.counters.failures.count(error);
        }
        let ReplyTarget {
            to,
            op,
            expect,
            quiet,
            ..
        } = *target;
        invalidations.when_kept(ack_queue.ack_for(Waiter::Client {
            to,
            op,
            expect,
            quiet,
        }));
        true
    }

    /// Replies to a failed request with an error, or with a miss if the pool's `get_errors` says so. Quiet
    /// mode suppresses only the miss.
    fn refuse(
        &mut self,
        (id, seq): (ClientId, u32),
        target: &ReplyTarget<'_>,
        (error, gets): (UpstreamError, FailureReply),
    ) {
        self.counters.failures.count(error);
        if reads(target.expect) && gets == FailureReply::Miss {
            self.counters.masked_get_errors.add(1);
            self.counters.get_misses.add(1);
            let hidden = target.quiet && Kind::Miss.hidden_when_quiet(target.expect);
            self.answer((id, seq), target.note.len(), Got::Unanswered, |out| {
                if let Some(reply) = crate::wire::reply::won(target.expect, target.note) {
                    out.extend_from_slice(reply);
                } else if !hidden {
                    nothing(target.op, target.expect, target.note, out);
                }
            });
        } else {
            let text = self.take_client_error(target.to, error);
            let line = text.as_deref().unwrap_or(error.line());
            self.answer((id, seq), line.len(), Got::Other, |out| {
                out.extend_from_slice(line);
            });
        }
    }

    /// Returns and counts the server's `CLIENT_ERROR`, if that is the cause of the `error` that `to` gets.
    fn take_client_error(&mut self, to: ReplyTo, error: UpstreamError) -> Option<Bytes> {
        let line = self.error_texts.take(to, error)?;
        self.counters.failed_with_client_error.add(1);
        Some(line)
    }

    /// Delivers a reply to a binary protocol client.
    pub(crate) fn answer_frame(&mut self, id: FrameId, target: &ReplyTarget<'_>, reply: ReplyRef<'_>) {
        if let ReplyRef::Failed { error, gets } = reply
            && self.waits_until_kept(target, (error, gets))
        {
            return;
        }
        let whom = self.awaited.get(id).map(|awaited| (awaited.client, awaited.seq));
        if whom.is_some_and(|whom| self.is_dropped(whom, target, reply)) {
            return;
        }
        let Some(awaited) = self.awaited.remove(id) else {
            return;
        };
        let mut len_bytes = 0;
        let mut text = None;
        match reply {
            ReplyRef::Encoded { kind, bytes, .. } => {
                count(&self.counters, target.op, kind);
                len_bytes = bytes.len();
            }
            ReplyRef::Failed { error, gets } => {
                self.counters.failures.count(error);
                if reply::reads(awaited.tag) && gets == FailureReply::Miss {
                    self.counters.masked_get_errors.add(1);
                    self.counters.get_misses.add(1);
                } else {
                    text = self.take_client_error(target.to, error);
                }
            }
        }
        let shown = text
            .as_deref()
            .map_or(reply, |line| ReplyRef::encoded(Kind::ClientError, line));
        self.answer((awaited.client, awaited.seq), len_bytes, reply.into(), |out| {
            reply::answer(out, &awaited, shown);
        });
    }

    /// Delivers the reply for one key of a multiget.
    pub(crate) fn answer_key(&mut self, id: MultigetId, key: u32, reply: ReplyRef<'_>) {
        let Some(retrieval) = self.multigets.get_mut(id) else {
            return;
        };
        let block: &[u8] = match reply {
            ReplyRef::Encoded {
                kind: Kind::Hit | Kind::Miss,
                bytes,
                ..
            } => bytes
                .strip_suffix(protocol::encode::response::END)
                .unwrap_or_default(),
            ReplyRef::Encoded { kind, bytes, .. } => {
                (self.counters.server_errors).add(u64::from(kind == Kind::ServerError));
                retrieval.fail_with_line(kind, bytes);
                &[]
            }
            ReplyRef::Failed { error, gets } => {
                self.counters.failures.count(error);
                if gets == FailureReply::Error {
                    retrieval.fail(error);
                } else {
                    self.counters.masked_get_errors.add(1);
                    retrieval.unanswered.push(key);
                }
                &[]
            }
        };
        self.gather(id, block.len(), |retrieval, room| {
            retrieval.answered_one(key, block, room)
        });
        self.finish_multiget(id);
    }

    /// Counts a reply that has no recipient.
    pub(crate) fn count_discarded_reply(&self, target: &ReplyTarget<'_>, reply: ReplyRef<'_>) {
        match reply {
            // No client has sent a background request, so none has failed. A client's `noreply` write has.
            _ if reply.severity() > severity(Kind::Miss) && target.to == ReplyTo::Discard => {}
            // Only the router's own gets have no recipient. They are no hits or misses of clients.
            ReplyRef::Encoded { kind, .. } if target.op.is_get() => self.counters.replies.count(kind),
            ReplyRef::Encoded { kind, .. } => count(&self.counters, target.op, kind),
            ReplyRef::Failed { error, .. } => self.counters.failures.count(error),
        }
        if reply.severity() > severity(Kind::Miss) {
            self.counters.unreported_errors.add(1);
        }
    }

    /// Answers a multiget with `body`, if that is the whole reply, and there is room for it.
    #[inline]
    pub(crate) fn pass_on(&mut self, id: MultigetId, values: &[ValueAt], body: &[u8]) -> bool {
        let Some(retrieval) = self
            .multigets
            .get(id)
            .filter(|retrieval| retrieval.is_passed_on())
        else {
            return false;
        };
        let whom @ (client_id, seq) = (retrieval.client, retrieval.seq);
        let values_bytes: usize = values.iter().map(|value| value.range().len()).sum();
        let fits =
            |client: &Client| client.takes_anyway(body.len()) || self.room_for(client, seq) >= body.len();
        if values_bytes + protocol::encode::response::END.len() != body.len()
            || !self.clients.get(client_id).is_some_and(fits)
        {
            return false;
        }
        let hits = values.len() as u64;
        (self.counters).count_keys(retrieval.op, hits, retrieval.misses() - hits);
        self.tally.is_line_whole = retrieval.misses() == values.len() as u64;
        self.count_kept(client_id, body.len());
        self.answer(whom, body.len(), Got::Values(body), |out| {
            out.extend_from_slice(body)
        });
        if let Some(retrieval) = self.multigets.remove(id) {
            self.keep_spare(retrieval);
        }
        true
    }

    /// Sends a multiget's reply to its client if it is complete.
    pub(crate) fn finish_multiget(&mut self, id: MultigetId) {
        let Some(retrieval) = self
            .multigets
            .get_mut(id)
            .filter(|retrieval| retrieval.is_complete())
        else {
            return;
        };
        if retrieval.dropped_keys() > 0 {
            match self
                .clients
                .get_mut(retrieval.client)
                .filter(|client| !client.hung_up && !retrieval.failed())
            {
                Some(client) => {
                    let seq = retrieval.seq;
                    let is_next = client.queue.first() == retrieval.seq;
                    retrieval.end_round(is_next, |ready| write_values(&mut client.out, ready));
                    let len_bytes = retrieval.len_bytes();
                    client.memory.gather(&mut retrieval.gathered, len_bytes);
                    let gap = Gap {
                        seq,
                        lacks: Lacking::Some(id),
                        is_asked: false,
                    };
                    client.dropped.record(gap, &mut client.flow);
                    return mark(&mut self.dirty, client, retrieval.client);
                }
                None => retrieval.give_up_dropped(),
            }
        }
        let Some(mut retrieval) = self.multigets.remove(id) else {
            return;
        };
        retrieval.settle_refusal();
        if let Some(client) = self.clients.get_mut(retrieval.client) {
            client.memory.gather(&mut retrieval.gathered, 0);
            if retrieval.continues && retrieval.failed() {
                client.take_rest();
            } else if retrieval.continues {
                client.note_portions(Earlier {
                    seq: retrieval.number(),
                    has_hits: retrieval.has_hits(),
                    has_failures: !retrieval.unanswered.is_empty(),
                });
            }
        }
        if let Some(kind) = retrieval.error_kind() {
            self.counters.replies.count(kind);
        } else {
            (self.counters).count_keys(retrieval.op, retrieval.hits as u64, retrieval.misses());
        }
        let whom = (retrieval.client, retrieval.seq);
        self.answer(whom, retrieval.len_bytes(), Got::Gathered(&retrieval), |out| {
            write_values(out, &retrieval)
        });
        self.keep_spare(retrieval);
    }

    fn keep_spare(&mut self, mut retrieval: Multiget) {
        if self.spare_multigets.len() < SPARE_MULTIGETS {
            retrieval.shrink();
            self.spare_multigets.push(retrieval);
        }
    }
}

fn write_values(out: &mut Vec<u8>, retrieval: &Multiget) {
    if retrieval.tags.is_empty() {
        retrieval.write(out);
    } else {
        reply::quiet_gets(out, retrieval);
    }
}

/// Appends the flags of a meta write that memcached repeats in `NS` and `NF`.
fn echo_flags(echo: &mut Vec<u8>, key: protocol::meta::MetaKey<'_>, flags: protocol::meta::Flags<'_>) {
    for flag in flags {
        match flag.letter {
            b'O' => echo.extend([b" O", flag.arg].into_iter().flatten()),
            b'k' => {
                echo.extend([b" k", key.wire()].into_iter().flatten());
                if key.is_base64() {
                    echo.extend_from_slice(b" b");
                }
            }
            _ => {}
        }
    }
}

fn mark(dirty: &mut Vec<ClientId>, client: &mut Client, id: ClientId) {
    if !client.dirty {
        client.dirty = true;
        dirty.push(id);
    }
}

/// Whether the request is a read, whose failure may be returned as a miss.
const fn reads(expect: ReplyFormat) -> bool {
    matches!(
        expect,
        ReplyFormat::Retrieval | ReplyFormat::MetaGet | ReplyFormat::MetaDebug
    )
}

/// Updates memcached's hit and miss counters for a reply to a client.
#[inline]
pub(crate) fn count(counters: &WorkerCounters, op: Op, kind: Kind) {
    counters.replies.count(kind);
    let counter = match (op, kind) {
        (Op::Get | Op::Gets, Kind::Hit) => &counters.get_hits,
        (Op::Get | Op::Gets, Kind::Miss) => &counters.get_misses,
        (Op::Gat | Op::Gats, Kind::Hit) => {
            counters.touch_hits.add(1);
            &counters.get_hits
        }
        (Op::Gat | Op::Gats, Kind::Miss) => {
            counters.touch_misses.add(1);
            &counters.get_misses
        }
        (Op::Touch, Kind::Touched) => &counters.touch_hits,
        (Op::Touch, Kind::NotFound) => &counters.touch_misses,
        (Op::Delete, Kind::Deleted) => &counters.delete_hits,
        (Op::Delete, Kind::NotFound) => &counters.delete_misses,
        (Op::Incr, Kind::Number) => &counters.incr_hits,
        (Op::Incr, Kind::NotFound) => &counters.incr_misses,
        (Op::Decr, Kind::Number) => &counters.decr_hits,
        (Op::Decr, Kind::NotFound) => &counters.decr_misses,
        (Op::Cas, Kind::Stored) => &counters.cas_hits,
        (Op::Cas, Kind::NotFound) => &counters.cas_misses,
        (Op::Cas, Kind::Exists) => &counters.cas_badval,
        (_, Kind::ServerError) => &counters.server_errors,
        _ => return,
    };
    counter.add(1);
}
