//! Copies one batch of items between two servers: claims the keys at the new one, reads them at the old one, and
//! stores them under their placeholders. It goes in portions that fit into the windows of both servers.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::BytesMut;
use cluster::transition::CLAIM_TTL;
use invalidation::{Ledger, MARKER_SUFFIX};
use protocol::UnixSeconds;
use servers::clock;
use servers::internal::own_window::{OwnWindow, REQUEST_BYTES};
use servers::plain::Connection;
use servers::server::Server;
use tokio::time::sleep;

use super::listed::Listed;
use super::new_owner::NewOwner;
use super::progress::Copying;
use super::usage::{self, InUse, Usage};
use crate::route::engine::task::unix;
use crate::route::pool::dialect::CONDITIONAL_DELETES;
use crate::route::pool::held::LAST_SECONDS;
use crate::route::pool::transition::Moving;
use crate::upstream::error_replies::{Peer, is_failure};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{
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
        let listed = items.len();
        let Ok(items) = to.would_keep(items).await else {
            return Ok(Err(Missed::NewOwner));
        };
        self.moving
            .counters
            .cold
            .fetch_add((listed - items.len()) as u64, Relaxed);
        let in_use = usage::in_use(&items);
        let (mut rest, mut copied) = (Vec::from_iter(&items), 0);
        let mut slow_tries = 0;
        for attempt in 0..CONTESTED_TRIES {
            let (mut again, mut has_expired, mut is_sifted) = (BTreeSet::new(), false, false);
            let mut open = VecDeque::from(rest.clone());
            while !open.is_empty() && !self.copying.is_stopped() {
                let ended = match self.copy_portion(from, to, &mut open, &in_use).await? {
                    Ok(ended) => ended,
                    Err(missed) => return Ok(Err(missed)),
                };
                if ended.stored > 0 {
                    self.copying.advance();
                } else if !std::mem::replace(&mut is_sifted, true)
                    && keep_lacking(to, &mut open, &in_use).await.is_err()
                {
                    return Ok(Err(Missed::NewOwner));
                }
                (copied, has_expired) = (copied + ended.stored, has_expired || ended.has_expired);
                // The server may be full for good, so a refused item gets one more try.
                let refused = ended.refused.into_iter().filter(|_| attempt == 0);
                again.extend(ended.lacking.into_iter().chain(refused));
            }
            rest.retain(|item| again.contains(&item.key[..]));
            slow_tries += usize::from(has_expired);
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
    ) -> io::Result<Result<Ended<'k>, Missed>> {
        let cost = |item: &&Listed| REQUEST_BYTES + usize::try_from(item.size_bytes).unwrap_or(0);
        let least = items.front().map_or(0, cost);
        let at_source = self.window.enter(least, items.iter().map(cost).sum()).await;
        let at_target = to.window.enter(least, at_source.bytes).await;
        let (mut keys, mut bytes, mut took) = (Vec::new(), 0, Took::default());
        while let Some(item) = items.pop_front_if(|item| bytes + cost(&&**item) <= at_target.bytes) {
            keys.push(&item.key[..]);
            bytes += cost(&item);
        }
        let (connection, mut occupied, began) = (&mut to.connection, Vec::new(), clock::now());
        let mut ended = match self
            .copy_once((from, connection), &keys, in_use, &mut occupied, &mut took)
            .await?
        {
            Ok(ended) => ended,
            Err(missed) => return Ok(Err(missed)),
        };
        // Servers count whole seconds, so a placeholder can end a second early.
        ended.has_expired =
            !ended.lacking.is_empty() && clock::now() - began >= CLAIM_TTL - Duration::from_secs(1);
        // The placeholder of another copy may be in the way. That copy may fail, or its router may have stopped.
        occupied.append(&mut ended.lacking);
        let Ok(lacking) = without_item(connection, &occupied, in_use).await else {
            return Ok(Err(Missed::NewOwner));
        };
        // A portion whose keys were all there already shows nothing about the source.
        if ended.stored > 0 || ended.has_expired {
            at_source.end_after(bytes, took.at_source);
        }
        at_target.end_after(bytes, took.at_target);
        Ok(Ok(Ended { lacking, ..ended }))
    }

    /// Makes one attempt for each key. Adds the keys that could not be claimed to `occupied`.
    async fn copy_once<'k>(
        &self,
        (from, to): (&mut Connection, &mut Connection),
        keys: &[&'k [u8]],
        in_use: &InUse<'_>,
        occupied: &mut Vec<&'k [u8]>,
        took: &mut Took,
    ) -> io::Result<Result<Ended<'k>, Missed>> {
        let placeholder = |key: &[u8], wire: &mut BytesMut| {
            write_placeholder(wire, key, Condition::Missing, CLAIM_TTL).map(|_| ReplyFormat::MetaSet)
        };
        let Ok(placeholders) = timed(
            &mut took.at_target,
            ask_each(to, keys.iter().copied(), placeholder),
        )
        .await
        else {
            self.moving.lose_placeholder();
            return Ok(Err(Missed::NewOwner));
        };
        let placed = keys.iter().zip(placeholders).filter_map(|(key, reply)| {
            if reply.as_ref()?.kind() == Kind::NotStored {
                occupied.push(key);
                return None;
            }
            let placed = reply.filter(|reply| reply.kind() == Kind::Stored)?;
            Some((
                *key,
                placed.meta_flag(b'c').filter(|placeholder| *placeholder != 0)?,
            ))
        });
        let (keys, placeholders): (Vec<&[u8]>, Vec<u64>) = placed.unzip();
        // A write that has the key's lease may already have claimed or announced the new server. The key is tried again.
        let Ok(mut busy) = self.leases(to, &keys).await else {
            self.moving.lose_placeholder();
            return Ok(Err(Missed::NewOwner));
        };
        let at_source = self.leases(from, &keys).await;
        let mut failure = at_source.map(|taken| busy.extend(taken)).err();
        occupied.extend(&busy);
        // Check for pending deletes only after claiming the keys. A write that missed the old server before the
        // claim has a pending delete by now, and a later write removes the placeholder.
        // Routers without a coordinator flag a whole replica instead, which only the second check sees.
        let replica = self.ledger.replica(self.server);
        let may_read = |key: &[u8]| {
            self.ledger.may_read(self.server, key) && self.ledger.may_read_replica(&replica, key)
        };
        // No item can have the key " ", so this tests whether reads are blocked for the whole server.
        let is_closed = !may_read(b" ");
        let is_open = !is_closed && replica.is_readable();
        // With the flag `u`, the read does not make the item popular at the old server.
        let read = |key: &[u8], wire: &mut BytesMut| {
            (failure.is_none() && !busy.contains(key) && (is_open || may_read(key))).then(|| {
                match self.is_mending {
                    true => usage::write_question(wire, key),
                    false => peek(wire, key, b"tfcvu"),
                }
            })?
        };
        let found = timed(&mut took.at_source, ask_each(from, keys.iter().copied(), read)).await;
        let found = found.map_err(|error| failure = Some(error)).unwrap_or_default();
        let items = Vec::from_iter(found.iter().map(|reply| reply.as_ref()?.item()));
        if items.iter().flatten().any(|item| item.is_stale) {
            failure = return_tokens(from, keys.iter().copied(), &found).await.err();
        }
        let usages = Vec::from_iter(keys.iter().zip(&found).map(|(key, reply)| match self.is_mending {
            true => Usage::in_reply(reply.as_ref()?),
            false => in_use.get(key).copied(),
        }));
        let ended = timed(
            &mut took.at_target,
            self.end_placeholders(to, &keys, &placeholders, items, usages),
        )
        .await;
        let ended = ended.inspect_err(|_| self.moving.lose_placeholder());
        match failure {
            Some(error) => Err(error),
            None if is_closed => Ok(Err(Missed::Closed)),
            None => Ok(ended.or(Err(Missed::NewOwner))),
        }
    }

    /// Returns those of `keys` whose lease some write has taken at this server.
    async fn leases<'k>(&self, at: &mut Connection, keys: &[&'k [u8]]) -> io::Result<BTreeSet<&'k [u8]>> {
        let ask = |key: &&[u8], wire: &mut BytesMut| {
            write_ask_for_lease(wire, key);
            Some(ReplyFormat::MetaPeek)
        };
        let replies = ask_each(at, keys.iter().filter(|_| self.has_copies), ask).await?;
        let taken = keys
            .iter()
            .zip(replies)
            .filter(|(_, reply)| reply.as_ref().is_some_and(Reply::is_hit));
        Ok(taken.map(|(key, _)| *key).collect())
    }

    /// Ends each placeholder: stores the item, or gives the placeholder back if there is none or the server refuses it.
    async fn end_placeholders<'k>(
        &self,
        to: &mut Connection,
        keys: &[&'k [u8]],
        placeholders: &[u64],
        items: Vec<Option<CopiedItem>>,
        usages: Vec<Option<Usage>>,
    ) -> io::Result<Ended<'k>> {
        let (counters, now, mut items) = (&self.moving.counters, unix(), items.into_iter());
        let is_ending = |item: &CopiedItem| item.ttl.is_some_and(|ttl| ttl <= LAST_SECONDS);
        let mut usages = usages.into_iter();
        let mut steps = Vec::with_capacity(keys.len());
        for (key, placeholder) in keys.iter().zip(placeholders) {
            let item = items.next().flatten();
            let item = item.filter(|item| !(self.has_copies && is_ending(item)));
            let usage = usages.next().flatten().filter(|_| item.is_some());
            // A `cache-node` stores an item in the queue of its placeholder, which is cheaper to move.
            if let Some(usage) = usage.filter(|usage| usage.turns.is_some()) {
                steps.push((*key, Step::Read(usage)));
            }
            steps.push((*key, Step::End(*placeholder, item)));
            if let Some(usage) = usage {
                steps.extend((0..usage::READS).map(|_| (*key, Step::Read(usage))));
            }
        }
        let mut sizes = Vec::with_capacity(steps.len());
        let request = |(key, step): &(&[u8], Step), wire: &mut BytesMut| {
            let format = step.write(wire, key, now);
            sizes.push(wire.len() as u64);
            format
        };
        let replies = ask_each(to, &steps, request).await?;
        let (mut stored, mut bytes, mut refused, mut lacking) = (0, 0, Vec::new(), Vec::new());
        let mut kept = Vec::new();
        for (((key, step), reply), size) in steps.iter().zip(&replies).zip(sizes) {
            if let (Step::End(placeholder, None), Some(Kind::Exists)) =
                (step, reply.as_ref().map(Reply::kind))
            {
                kept.push((*key, *placeholder));
            }
            match (step, reply.as_ref().map(Reply::kind)) {
                (Step::Read(_), _) => {}
                (Step::End(..), Some(Kind::Stored)) => (stored, bytes) = (stored + 1, bytes + size),
                (Step::End(placeholder, _), Some(Kind::ServerError)) => refused.push((*key, *placeholder)),
                // The placeholder has expired or was evicted, or a client has deleted the key.
                (Step::End(_, Some(_)), Some(Kind::NotFound)) => lacking.push(*key),
                (Step::End(..), _) => drop(counters.refused.fetch_add(1, Relaxed)),
            }
        }
        counters.stored.fetch_add(stored, Relaxed);
        counters.copied_bytes.fetch_add(bytes, Relaxed);
        counters.failed.fetch_add(refused.len() as u64, Relaxed);
        return_tokens(to, steps.iter().map(|(key, _)| *key), &replies).await?;
        let give_back =
            |(key, placeholder): &(&[u8], u64), wire: &mut BytesMut| give_back(wire, key, *placeholder);
        let given_back = ask_each(to, &refused, give_back).await?;
        if (given_back.iter().flatten()).any(|reply| reply.kind() == Kind::ServerError) {
            self.moving.expect_placeholders();
        }
        let given_back = refused.iter().zip(given_back.iter().flatten());
        kept.extend(
            given_back
                .filter_map(|(placeholder, reply)| (reply.kind() == Kind::Exists).then_some(*placeholder)),
        );
        ask_each(to, &kept, |(key, placeholder), wire| {
            expire_placeholder(wire, key, *placeholder)
        })
        .await?;
        let refused = refused.into_iter().map(|(key, _)| key).collect();
        Ok(Ended {
            stored,
            refused,
            lacking,
            has_expired: false,
        })
    }
}

/// What has become of the placeholders of one attempt.
struct Ended<'k> {
    stored: u64,
    /// The keys whose items the new server has answered with an error, usually for lack of memory.
    refused: Vec<&'k [u8]>,
    /// The other keys that need another attempt, and whether this one has taken longer than claims last.
    lacking: Vec<&'k [u8]>,
    has_expired: bool,
}

/// The slowest exchange of one attempt with each of its servers.
#[derive(Default)]
struct Took {
    at_source: Duration,
    at_target: Duration,
}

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
        let value =
            (item.as_ref()).and_then(|item| Some((item.flags, item.exptime(now)?, item.data.clone())));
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
    let (mut rest, mut lacking) = (&keys[..], BTreeSet::new());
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
