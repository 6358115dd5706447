//! Migrates one batch of items from an old server to a new one.
//!
//! A batch is cut into portions that fit into the windows of both servers. Each portion takes these steps:
//!
//! 1. Store a placeholder for each key at the new server, unless the key is there already. A client's write removes the
//!    placeholder, so that the migration cannot overwrite that write with a stale value.
//! 2. In a pool with replicas, leave out the keys whose lease a write has taken at either server.
//! 3. Read the items at the old server, except those with a pending delete.
//! 4. Replace each placeholder with its item, or give it back if there is none.
//!
//! The keys that the new server still lacks afterwards are tried again.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::BytesMut;
use invalidation::{Ledger, MARKER_SUFFIX};
use placement::transition::CLAIM_TTL;
use protocol::UnixSeconds;
use servers::clock;
use servers::own_window::{OwnWindow, REQUEST_BYTES};
use servers::plain::Connection;
use servers::server::Server;
use tokio::time::sleep;

use super::listed::Listed;
use super::new_owner::NewOwner;
use super::progress::Copying;
use super::usage::{self, InUse, Usage};
use proxy::route::engine::task::unix;
use proxy::route::pool::dialect::CONDITIONAL_DELETES;
use proxy::route::pool::held::LAST_SECONDS;
use proxy::route::pool::transition::Moving;
use proxy::upstream::error_replies::{Peer, is_failure};
use proxy::wire::reply::{Kind, Reply};
use proxy::wire::request::{
    Condition, CopiedItem, Op, OwnedRequest, ReplyFormat, write_ask_for_lease, write_meta_get,
    write_placeholder, write_store_under,
};

/// How often a batch tries the keys that another copy has claimed, and the pause in between. The rest waits for
/// the next pass over the key list.
const CONTESTED_TRIES: usize = 20;
const CONTESTED_PAUSE: Duration = Duration::from_millis(10);
/// How often the items of a batch may outlast their placeholders. The windows make each try smaller.
const SLOW_TRIES: usize = 3;

/// Why items of a batch were not copied.
pub(super) enum Missed {
    NewOwner,
    /// The old server cannot be read, for example until its pending deletes are applied.
    Closed,
    /// Claims have expired again and again before their items had arrived.
    TooSlow,
    /// Only when mending: the leases or claims of other writes are still in the way of these items.
    Contested(Vec<Listed>),
}

/// What all batches from one server have in common.
pub(super) struct Batches<'a> {
    pub ledger: &'a Arc<Ledger>,
    pub server: &'a Server,
    pub window: Arc<OwnWindow>,
    pub moving: &'a Moving,
    pub copying: &'a Copying,
    pub has_copies: bool,
    /// Whether the new server counts as full. Markers are then stored without a lease, and must not be copied.
    pub is_mending: bool,
}

impl Batches<'_> {
    /// Copies a batch. Returns the number stored, or why some were not. Fails if the old server does not reply.
    pub(super) async fn copy(
        &self,
        from: &mut Connection,
        to: &mut NewOwner,
        mut items: Vec<Listed>,
    ) -> io::Result<Result<u64, Missed>> {
        items.retain(|item| !(self.is_mending && item.key.ends_with(MARKER_SUFFIX)));
        items.retain(|item| !to.has_decided_on(item));
        let listed = items.len();
        let Ok(items) = to.would_keep(items).await else {
            return Ok(Err(Missed::NewOwner));
        };
        let too_cold = listed - items.len();
        self.moving.counters.cold.fetch_add(too_cold as u64, Relaxed);
        let in_use = usage::in_use(&items);
        let mut rest = Vec::from_iter(&items);
        let mut copied = 0;
        let mut slow_tries = 0;
        for attempt in 0..CONTESTED_TRIES {
            let mut retry_keys: BTreeSet<&[u8]> = BTreeSet::new();
            let mut has_expired = false;
            let mut has_checked_lacking = false;
            let mut untried = VecDeque::from(rest.clone());
            while !untried.is_empty() && !self.copying.is_stopped() {
                let outcome = match self.copy_portion(from, to, &mut untried, &in_use).await? {
                    Ok(outcome) => outcome,
                    Err(missed) => return Ok(Err(missed)),
                };
                if outcome.stored > 0 {
                    self.copying.advance();
                } else if !has_checked_lacking {
                    // The new server may have the other items of the batch too.
                    has_checked_lacking = true;
                    if keep_lacking(to, &mut untried, &in_use).await.is_err() {
                        return Ok(Err(Missed::NewOwner));
                    }
                }
                copied += outcome.stored;
                has_expired |= outcome.has_expired;
                retry_keys.extend(outcome.lacking);
                // The server may be full for good, so a refused item gets only one more try.
                if attempt == 0 {
                    retry_keys.extend(outcome.refused);
                }
            }
            rest.retain(|item| retry_keys.contains(&item.key[..]));
            if has_expired {
                slow_tries += 1;
            }
            if rest.is_empty() || self.copying.is_stopped() {
                return Ok(Ok(copied));
            }
            if slow_tries == SLOW_TRIES {
                return Ok(Err(Missed::TooSlow));
            }
            sleep(CONTESTED_PAUSE).await;
        }
        self.moving.expect_placeholders();
        // A list is read again when the placeholders have expired. The keys that a server has missed are only offered once.
        Ok(if self.is_mending {
            Err(Missed::Contested(rest.into_iter().cloned().collect()))
        } else {
            Ok(copied)
        })
    }

    /// Waits for room at both servers, and copies as many of the first `items` as fit.
    async fn copy_portion<'k>(
        &self,
        from: &mut Connection,
        to: &mut NewOwner,
        items: &mut VecDeque<&'k Listed>,
        in_use: &InUse<'_>,
    ) -> io::Result<Result<Outcome<'k>, Missed>> {
        let first_bytes = items.front().map_or(0, |item| window_bytes(item));
        let all_bytes = items.iter().map(|item| window_bytes(item)).sum();
        let source_room = self.window.enter(first_bytes, all_bytes).await;
        let target_room = to.window.enter(first_bytes, source_room.bytes).await;
        let mut keys = Vec::new();
        let mut bytes = 0;
        while let Some(item) = items.pop_front_if(|item| bytes + window_bytes(item) <= target_room.bytes) {
            keys.push(&item.key[..]);
            bytes += window_bytes(item);
        }

        let to = &mut to.connection;
        let mut occupied = Vec::new();
        let mut took = Took::default();
        let began = clock::now();
        let copied = self
            .copy_once(from, to, &keys, in_use, &mut occupied, &mut took)
            .await?;
        let mut outcome = match copied {
            Ok(outcome) => outcome,
            Err(missed) => return Ok(Err(missed)),
        };
        // Servers count whole seconds, so a placeholder can end a second early.
        outcome.has_expired =
            !outcome.lacking.is_empty() && clock::now() - began >= CLAIM_TTL - Duration::from_secs(1);
        // The placeholder of another migration may be in the way. That one may fail, or its router may have stopped.
        occupied.append(&mut outcome.lacking);
        let Ok(lacking) = without_item(to, &occupied, in_use).await else {
            return Ok(Err(Missed::NewOwner));
        };
        outcome.lacking = lacking;

        // A portion whose keys were all there already shows nothing about the source.
        if outcome.stored > 0 || outcome.has_expired {
            source_room.end_after(bytes, took.at_source);
        }
        target_room.end_after(bytes, took.at_target);
        Ok(Ok(outcome))
    }

    /// Makes one attempt for each key. Adds the keys that another item, placeholder or lease has blocked to `occupied`.
    async fn copy_once<'k>(
        &self,
        from: &mut Connection,
        to: &mut Connection,
        keys: &[&'k [u8]],
        in_use: &InUse<'_>,
        occupied: &mut Vec<&'k [u8]>,
        took: &mut Took,
    ) -> io::Result<Result<Outcome<'k>, Missed>> {
        let claimed = timed(&mut took.at_target, store_placeholders(to, keys, occupied)).await;
        let Ok(Claimed { keys, placeholders }) = claimed else {
            self.moving.lose_placeholder();
            return Ok(Err(Missed::NewOwner));
        };

        // A write that has the key's lease may already have claimed or announced the new server. The key is tried again.
        let Ok(mut leased) = self.leases(to, &keys).await else {
            self.moving.lose_placeholder();
            return Ok(Err(Missed::NewOwner));
        };
        // If the old server fails, the placeholders must still be given back. So its error is returned only at the end.
        let mut source_error = None;
        match self.leases(from, &keys).await {
            Ok(leased_at_source) => leased.extend(leased_at_source),
            Err(error) => source_error = Some(error),
        }
        occupied.extend(&leased);

        // Check for pending deletes only after claiming the keys. A write that missed the old server before the
        // claim has a pending delete by now, and a later write removes the placeholder.
        // Routers without a coordinator flag a whole replica instead, which only the second check sees.
        let replica = self.ledger.replica(self.server);
        let may_read = |key: &[u8]| {
            self.ledger.may_read(self.server, key) && self.ledger.may_read_replica(&replica, key)
        };
        // No item can have the key " ", so this tests whether reads are blocked for the whole server.
        let is_closed = !may_read(b" ");
        let may_read_all = !is_closed && replica.is_readable();
        let read = |key: &[u8], wire: &mut BytesMut| {
            let is_readable =
                source_error.is_none() && !leased.contains(key) && (may_read_all || may_read(key));
            if !is_readable {
                return None;
            }
            if self.is_mending {
                usage::write_question(wire, key)
            } else {
                // With the flag `u`, the read does not make the item popular at the old server.
                peek(wire, key, b"tfcvu")
            }
        };
        let found = timed(&mut took.at_source, ask_each(from, keys.iter().copied(), read)).await;
        let found = match found {
            Ok(found) => found,
            Err(error) => {
                source_error = Some(error);
                Vec::new()
            }
        };
        let items = Vec::from_iter(found.iter().map(|reply| reply.as_ref()?.item()));
        if items.iter().flatten().any(|item| item.is_stale) {
            source_error = return_tokens(from, keys.iter().copied(), &found).await.err();
        }
        let usages = Vec::from_iter(keys.iter().zip(&found).map(|(key, reply)| {
            if self.is_mending {
                Usage::in_reply(reply.as_ref()?)
            } else {
                in_use.get(key).copied()
            }
        }));

        let ending = self.end_placeholders(to, &keys, &placeholders, items, usages);
        let outcome = timed(&mut took.at_target, ending).await;
        if outcome.is_err() {
            self.moving.lose_placeholder();
        }
        match source_error {
            Some(error) => Err(error),
            None if is_closed => Ok(Err(Missed::Closed)),
            None => Ok(outcome.or(Err(Missed::NewOwner))),
        }
    }

    /// Returns those of `keys` whose lease some write has taken at this server. Only pools with replicas have leases.
    async fn leases<'k>(&self, at: &mut Connection, keys: &[&'k [u8]]) -> io::Result<BTreeSet<&'k [u8]>> {
        if !self.has_copies {
            return Ok(BTreeSet::new());
        }
        let ask = |key: &[u8], wire: &mut BytesMut| {
            write_ask_for_lease(wire, key);
            Some(ReplyFormat::MetaPeek)
        };
        let replies = ask_each(at, keys.iter().copied(), ask).await?;
        let mut leased = BTreeSet::new();
        for (key, reply) in keys.iter().zip(replies) {
            if reply.as_ref().is_some_and(Reply::is_hit) {
                leased.insert(*key);
            }
        }
        Ok(leased)
    }

    /// Ends each placeholder: stores the item, or gives the placeholder back if there is none or the server refuses it.
    async fn end_placeholders<'k>(
        &self,
        to: &mut Connection,
        keys: &[&'k [u8]],
        placeholders: &[u64],
        items: Vec<Option<CopiedItem>>,
        usages: Vec<Option<Usage>>,
    ) -> io::Result<Outcome<'k>> {
        let now = unix();
        let steps = self.plan_steps(keys, placeholders, items, usages);
        let mut sizes = Vec::with_capacity(steps.len());
        let request = |(key, step): &(&[u8], Step), wire: &mut BytesMut| {
            let format = step.write(wire, key, now);
            sizes.push(wire.len() as u64);
            format
        };
        let replies = ask_each(to, &steps, request).await?;

        let counters = &self.moving.counters;
        let mut stored = 0;
        let mut stored_bytes = 0;
        let mut lacking = Vec::new();
        // The keys and placeholders of the items that the server has refused.
        let mut refused = Vec::new();
        // The same for the placeholders that the server has refused to take back.
        let mut not_given_back = Vec::new();
        for (((key, step), reply), size) in steps.iter().zip(&replies).zip(sizes) {
            let Step::End(placeholder, item) = step else {
                continue;
            };
            let kind = reply.as_ref().map(Reply::kind);
            if item.is_none() && kind == Some(Kind::Exists) {
                not_given_back.push((*key, *placeholder));
            }
            match kind {
                Some(Kind::Stored) => {
                    stored += 1;
                    stored_bytes += size;
                }
                Some(Kind::ServerError) => refused.push((*key, *placeholder)),
                // The placeholder has expired or was evicted, or a client has deleted the key.
                Some(Kind::NotFound) if item.is_some() => lacking.push(*key),
                _ => {
                    counters.refused.fetch_add(1, Relaxed);
                }
            }
        }
        counters.stored.fetch_add(stored, Relaxed);
        counters.copied_bytes.fetch_add(stored_bytes, Relaxed);
        counters.failed.fetch_add(refused.len() as u64, Relaxed);

        return_tokens(to, steps.iter().map(|(key, _)| *key), &replies).await?;
        self.remove_placeholders(to, &refused, not_given_back).await?;
        Ok(Outcome {
            stored,
            refused: refused.into_iter().map(|(key, _)| key).collect(),
            lacking,
            has_expired: false,
        })
    }

    /// Returns the requests that end the placeholders. `items` and `usages` are empty if the old server has failed.
    fn plan_steps<'k>(
        &self,
        keys: &[&'k [u8]],
        placeholders: &[u64],
        items: Vec<Option<CopiedItem>>,
        usages: Vec<Option<Usage>>,
    ) -> Vec<(&'k [u8], Step)> {
        let expires_soon = |item: &CopiedItem| item.ttl.is_some_and(|ttl| ttl <= LAST_SECONDS);
        let mut items = items.into_iter();
        let mut usages = usages.into_iter();
        let mut steps = Vec::with_capacity(keys.len());
        for (key, placeholder) in keys.iter().zip(placeholders) {
            let mut item = items.next().flatten();
            let mut usage = usages.next().flatten();
            if self.has_copies && item.as_ref().is_some_and(expires_soon) {
                item = None;
            }
            if item.is_none() {
                usage = None;
            }
            // A `cache-node` stores an item in the queue of its placeholder, which is cheaper to move.
            if let Some(usage) = usage
                && usage.turns.is_some()
            {
                steps.push((*key, Step::Read(usage)));
            }
            steps.push((*key, Step::End(*placeholder, item)));
            if let Some(usage) = usage {
                for _ in 0..usage::READS {
                    steps.push((*key, Step::Read(usage)));
                }
            }
        }
        steps
    }

    /// Gives back the placeholders of `refused` items. Then expires all placeholders that the server has not taken back.
    async fn remove_placeholders<'k>(
        &self,
        to: &mut Connection,
        refused: &[(&'k [u8], u64)],
        mut not_given_back: Vec<(&'k [u8], u64)>,
    ) -> io::Result<()> {
        let request =
            |(key, placeholder): &(&[u8], u64), wire: &mut BytesMut| give_back(wire, key, *placeholder);
        let replies = ask_each(to, refused, request).await?;
        if replies
            .iter()
            .flatten()
            .any(|reply| reply.kind() == Kind::ServerError)
        {
            self.moving.expect_placeholders();
        }
        for (placeholder, reply) in refused.iter().zip(replies.iter().flatten()) {
            if reply.kind() == Kind::Exists {
                not_given_back.push(*placeholder);
            }
        }
        ask_each(to, &not_given_back, |(key, placeholder), wire| {
            expire_placeholder(wire, key, *placeholder)
        })
        .await?;
        Ok(())
    }
}

/// The room that an item needs in a server's window.
fn window_bytes(item: &Listed) -> usize {
    REQUEST_BYTES + usize::try_from(item.size_bytes).unwrap_or(0)
}

/// The keys that have got a placeholder at the new server.
struct Claimed<'k> {
    keys: Vec<&'k [u8]>,
    /// The cas unique of each key's placeholder.
    placeholders: Vec<u64>,
}

/// Stores a placeholder for each key that the server lacks. Adds the keys that it has to `occupied`.
async fn store_placeholders<'k>(
    to: &mut Connection,
    keys: &[&'k [u8]],
    occupied: &mut Vec<&'k [u8]>,
) -> io::Result<Claimed<'k>> {
    let request = |key: &[u8], wire: &mut BytesMut| {
        write_placeholder(wire, key, Condition::Missing, CLAIM_TTL).map(|_| ReplyFormat::MetaSet)
    };
    let replies = ask_each(to, keys.iter().copied(), request).await?;
    let mut claimed = Claimed {
        keys: Vec::new(),
        placeholders: Vec::new(),
    };
    for (key, reply) in keys.iter().zip(replies) {
        let Some(reply) = reply else {
            continue;
        };
        if reply.kind() == Kind::NotStored {
            occupied.push(*key);
        } else if reply.kind() == Kind::Stored
            && let Some(placeholder) = reply.meta_flag(b'c')
            && placeholder != 0
        {
            claimed.keys.push(*key);
            claimed.placeholders.push(placeholder);
        }
    }
    Ok(claimed)
}

/// What has become of the placeholders of one attempt.
struct Outcome<'k> {
    stored: u64,
    /// The keys whose items the new server has answered with an error, usually for lack of memory.
    refused: Vec<&'k [u8]>,
    /// The other keys that need another attempt.
    lacking: Vec<&'k [u8]>,
    /// Whether this attempt has taken longer than placeholders last.
    has_expired: bool,
}

/// The slowest exchange of one attempt with each of its servers.
#[derive(Default)]
struct Took {
    at_source: Duration,
    at_target: Duration,
}

/// Awaits `exchange`, and raises `slowest` to the time that it took.
async fn timed<T>(slowest: &mut Duration, exchange: impl Future<Output = T>) -> T {
    let began = clock::now();
    let replies = exchange.await;
    *slowest = (clock::now() - began).max(*slowest);
    replies
}

/// A request to the new server of a claimed key.
enum Step {
    /// Ends the placeholder with this cas unique.
    End(u64, Option<CopiedItem>),
    /// Reads an item that is in use, so that a full server evicts the others first. It must follow the store at
    /// once. memcached soon moves a new item to its cold queue, and an item that is read there cannot be freed for up to
    /// a second. A full memcached then evicts up to ten items for one store, and still refuses it.
    Read(Usage),
}

impl Step {
    fn write(&self, wire: &mut BytesMut, key: &[u8], now: UnixSeconds) -> Option<ReplyFormat> {
        let (placeholder, item) = match self {
            Self::End(placeholder, item) => (placeholder, item),
            Self::Read(usage) => return usage.write_read(wire, key),
        };
        let value = item
            .as_ref()
            .and_then(|item| Some((item.flags, item.exptime(now)?, item.data.clone())));
        match value.and_then(|value| write_store_under(wire, key, *placeholder, &value)) {
            Some(_) => Some(ReplyFormat::MetaSet),
            None => give_back(wire, key, *placeholder),
        }
    }
}

fn give_back(wire: &mut BytesMut, key: &[u8], placeholder: u64) -> Option<ReplyFormat> {
    Some(write(wire, &request_for(key).give_back(placeholder)?))
}

/// Ends a placeholder at memcached 1.6.10 to 1.6.12, which refuses to [give it back](give_back). Other servers refuse both
/// requests, because a client has replaced the placeholder.
fn expire_placeholder(wire: &mut BytesMut, key: &[u8], placeholder: u64) -> Option<ReplyFormat> {
    Some(write(
        wire,
        &request_for(key).give_back(placeholder)?.delete_as_store()?,
    ))
}

/// Gives back the recache tokens (meta flag `W`) that reading stale items has taken from the clients.
async fn return_tokens<'k>(
    connection: &mut Connection,
    keys: impl Iterator<Item = &'k [u8]>,
    replies: &[Option<Reply>],
) -> io::Result<()> {
    let returns = Vec::from_iter(keys.zip(replies).filter_map(|(key, reply)| {
        let won = reply.as_ref().filter(|reply| reply.has_won_stale_item())?;
        request_for(key).return_win(won.meta_flag(b'c')?, None)
    }));
    let replies = ask_each(connection, &returns, |request, wire| Some(write(wire, request))).await?;
    let is_refused = |reply: &Reply| reply.kind() == Kind::Exists;
    // memcached 1.6.10 to 1.6.12 refuses them all. Without the cas unique, a new value may be refilled once more.
    if replies.iter().flatten().any(is_refused)
        && (connection.version().await?).is_some_and(|version| version < CONDITIONAL_DELETES)
    {
        let plain = returns.iter().filter_map(OwnedRequest::without_cas_compared);
        ask_each(connection, plain, |request, wire| Some(write(wire, &request))).await?;
    }
    Ok(())
}

/// Drops the items that the server has already. Another source or an earlier pass often brings all of a batch, and this
/// needs no room at the source.
async fn keep_lacking(
    to: &mut NewOwner,
    items: &mut VecDeque<&Listed>,
    in_use: &InUse<'_>,
) -> io::Result<()> {
    let keys = Vec::from_iter(items.iter().copied().map(|item| &item.key[..]));
    let mut rest = &keys[..];
    let mut lacking = BTreeSet::new();
    while let Some((room, keys)) = to.window.next(&mut rest).await {
        lacking.extend(without_item(&mut to.connection, keys, in_use).await?);
        room.end();
    }
    items.retain(|item| lacking.contains(&item.key[..]));
    Ok(())
}

/// Returns those of `keys` for which the server has no item, or only a placeholder.
///
/// A client's write or get may have brought an item there as a new key. So it is protected like a copy if it is `in_use`.
async fn without_item<'k>(
    connection: &mut Connection,
    keys: &[&'k [u8]],
    in_use: &InUse<'_>,
) -> io::Result<Vec<&'k [u8]>> {
    let mut reads = Vec::from_iter(keys.iter().map(|key| (*key, None)));
    for key in keys {
        if let Some(usage) = in_use.get(key) {
            // That client's access is later than the listed one.
            let usage = Usage {
                idle_seconds: None,
                ..*usage
            };
            reads.extend([(*key, Some(usage)); usage::READS]);
        }
    }
    let read = |(key, usage): &(&[u8], Option<Usage>), wire: &mut BytesMut| match usage {
        Some(usage) => usage.write_read(wire, key),
        None => peek(wire, key, b"cfstu"),
    };
    let replies = ask_each(connection, &reads, read).await?;
    return_tokens(connection, reads.iter().map(|(key, _)| *key), &replies).await?;
    let is_absent = |reply: &Reply| reply.is_miss() || reply.is_placeholder();
    let absent = keys
        .iter()
        .zip(replies)
        .filter(|(_, reply)| reply.as_ref().is_some_and(is_absent));
    Ok(absent.map(|(key, _)| *key).collect())
}

fn request_for(key: &[u8]) -> OwnedRequest {
    OwnedRequest::sample(Op::Get, key)
}

fn write(wire: &mut BytesMut, request: &OwnedRequest) -> ReplyFormat {
    wire.extend_from_slice(&request.wire);
    request.expect
}

fn peek(wire: &mut BytesMut, key: &[u8], letters: &[u8]) -> Option<ReplyFormat> {
    write_meta_get(wire, key, letters).map(|()| ReplyFormat::MetaPeek)
}

/// Pipelines the request that `request` writes for each subject, and returns the replies in order. A subject for which
/// it returns `None` has no request and no reply.
async fn ask_each<T>(
    connection: &mut Connection,
    subjects: impl IntoIterator<Item = T>,
    mut request: impl FnMut(T, &mut BytesMut) -> Option<ReplyFormat>,
) -> io::Result<Vec<Option<Reply>>> {
    let mut wire = BytesMut::new();
    let asked = Vec::from_iter(subjects.into_iter().map(|subject| {
        wire.clear();
        let expect = request(subject, &mut wire)?;
        connection.queue_spelled(&wire, expect);
        Some(expect)
    }));
    let mut replies = Vec::with_capacity(asked.len());
    for asked in asked {
        replies.push(match asked {
            Some(expect) => {
                let reply = connection.reply().await?;
                // Such an error would pass for a missing item, or for a key whose lease is free.
                if is_failure(&reply.bytes, expect, Peer::Cache) {
                    return Err(reply.unexpected());
                }
                Some(Reply::encoded(reply.kind, reply.bytes))
            }
            None => None,
        });
    }
    Ok(replies)
}
