//! Deletes many keys of a server: with `flush_all`, by an order to a `cache-node`, or by listing its keys.

use std::io;
use std::path::Path;
use std::time::Duration;

use client::{ReplyKind, Version};
use placement::selection::Selection;
use protocol::{FlushAll, Request};
use servers::key_list::{InspectError, KeyList, exact_key_list, listed_key};
use servers::limited::{Lack, learn};
use servers::own_window::OwnWindow;
use servers::plain::Connection;
use servers::selection::{Forgotten, forget};
use servers::server::Server;
use servers::{ServerStats, clock, wait_for_maintainer, wait_for_unsent_replies};
use tokio::time::sleep;
use tracing::warn;

use crate::keys::own_items::{is_routers_item, routers_items};
use crate::keys::scope::{OwnKeys, Pattern, Rings};
use crate::pending::contents::Kind;
use crate::tasks::receipts::Receipts;

/// Deletes that are sent at once: enough to keep the server busy, and too few for its clients to notice.
const BATCH: usize = 500;
/// The most times that one sweep (a deletion of many keys) lists the server's keys.
const LISTS_MAX: usize = 10;
/// The pause between two listings of a server's keys, in which memcached moves new items between LRU queues.
const MOVED_WITHIN: Duration = Duration::from_millis(100);
/// The wait before a `flush_all` on memcached, whose flush may spare items stored in the current second.
const WHOLE_SECOND: Duration = Duration::from_millis(1100);
/// The first and the longest pause before a node is asked again whether it has removed the items of an order.
const REMOVAL_TICK: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));
/// The most keys that are examined to find out whether another program uses the server.
const SAMPLE_MAX: u64 = 20_000;
/// Fewer unexpected keys than this do not show that another program uses the server. A failover may have left
/// them.
const STRAYS_MIN: u64 = 16;
/// A server counts as shared with another program if more than one in this many keys was never mapped to it.
const STRAYS_SHARE: u64 = 4;

const CANNOT_DELETE: &str = "it does not list its keys, and --own-keys forbids emptying it";

/// Whether a sweep has failed because only `flush_all` could do its work.
pub(crate) fn needs_flush(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::Unsupported && error.raw_os_error().is_none()
}

/// How much of a server's time a sweep may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pace {
    /// Full speed, because reads or a server list change wait for the sweep. A server that does not list its
    /// keys is emptied, unless the router has `--own-keys`.
    Hurry,
    /// After each batch, the sweep pauses for as long as the batch took.
    Leisure,
}

/// How to sweep a server.
#[derive(Debug, Clone)]
pub struct SweepOrder {
    pub pace: Pace,
    /// The scope and the epoch of the server list change that requested the sweep. A `cache-node` refuses an
    /// outdated epoch.
    pub epoch: Option<(String, u64)>,
    /// Whether to skip the sweep if another program also stores items on the server.
    pub spares_shared: bool,
}

/// The outcome of a sweep.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Swept {
    /// The sweep succeeded. The value is the number of keys that were deleted one by one.
    Deleted(u64),
    /// The server is a proxy. Its items belong to the servers behind it, and nothing was deleted.
    Proxy,
    /// Nothing was deleted, because another program has at least this many items on the server.
    Shared(u64),
    /// The server refused to flush or to list its keys. The value is its reply.
    Refused(String),
    Unreached(String),
    /// The server refused the sweep, because it knows a newer version (epoch) of the server list.
    Outdated,
}

/// The keys that a sweep deletes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Target<'a> {
    All,
    Matching(Receipts<'a>),
    NotOwned(&'a dyn Rings),
}

/// What a successful sweep did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Done {
    Emptied,
    Deleted(u64),
    Spared { strays: u64 },
}

/// One attempt to sweep a server that is no proxy.
pub(crate) struct Sweep<'a, Connect> {
    pub server: &'a Server,
    pub target: Target<'a>,
    pub order: &'a SweepOrder,
    pub own_keys: &'a OwnKeys,
    pub lists_folder: &'a Path,
    /// Whether keys that the router never placed at this address can be another program's.
    pub may_be_shared: bool,
    pub kind: Option<Kind>,
    pub window: OwnWindow,
    pub connect: Connect,
}

impl<Connect: Fn() -> Opening, Opening: Future<Output = io::Result<Connection>>> Sweep<'_, Connect> {
    pub(crate) async fn run(&self) -> Result<Done, InspectError> {
        let mut may_flush = self.own_keys.are_all();
        if let (Target::NotOwned(rings), true) = (self.target, may_flush && self.may_be_shared)
            && let Some(strays) = self.items_of_others(rings).await?
        {
            if self.order.spares_shared {
                return Ok(Done::Spared { strays });
            }
            warn!(
                server = self.server.name,
                "another application uses this server too: the router deletes only keys that its own hash placed there"
            );
            may_flush = false;
        }
        let keeps_nothing = match self.target {
            Target::All => true,
            Target::Matching(_) => false,
            Target::NotOwned(rings) => rings.keeps_nothing(),
        };
        if may_flush && keeps_nothing {
            match self.empty().await {
                // `memcached -F` refuses `flush_all`.
                Err(InspectError::Refused(_)) => {}
                done => return done,
            }
        }
        if let Some(deleted) = self.order_to_forget().await? {
            return Ok(Done::Deleted(deleted));
        }
        let done = self.delete_due().await;
        let lacks_lists = matches!(done, Err(InspectError::Refused(_)));
        if lacks_lists || done.is_ok() {
            learn(self.server, Lack::KeyLists, lacks_lists);
        }
        if !lacks_lists || self.order.pace != Pace::Hurry {
            return done.map(Done::Deleted);
        }
        if !self.own_keys.are_all() {
            // This counts as a failed attempt and not as a refusal, so the keys stay misses.
            return Err(io::Error::new(io::ErrorKind::Unsupported, CANNOT_DELETE).into());
        }
        // The server cannot list its keys, so flush it: misses are better than stale values.
        self.empty().await
    }

    fn is_due(&self, key: &[u8]) -> bool {
        let is_target = match self.target {
            Target::All => true,
            Target::Matching(receipts) => receipts.deletes.iter().any(|delete| delete.matches(key)),
            Target::NotOwned(rings) => rings.is_due(key),
        };
        is_target && self.own_keys.have(key) && !is_routers_item(key)
    }

    /// The keys that [`Self::is_due`] accepts.
    fn due_keys(&self) -> Option<Selection> {
        let target = match self.target {
            Target::All => Selection::All(Vec::new()),
            Target::Matching(receipts) => {
                let patterns = receipts.deletes.iter().flat_map(|delete| &delete.patterns);
                Pattern::keys_of(&Vec::from_iter(patterns.cloned()))
            }
            Target::NotOwned(rings) => rings.due_keys()?,
        };
        Some(Selection::All(vec![target, self.own_keys.keys()]).without(routers_items()))
    }

    /// Opens a connection to a node that takes selections. Returns `None` for any other server.
    async fn selecting_node(&self) -> io::Result<Option<(Connection, Forgotten)>> {
        if self.kind != Some(Kind::Node) {
            return Ok(None);
        }
        let mut connection = (self.connect)().await?;
        let forgotten = ServerStats::ask(&mut connection).await?.forgotten();
        Ok(forgotten.map(|forgotten| (connection, forgotten)))
    }

    /// Sends `hearth forget` for the keys to delete. Returns how many items the node has removed so far, or `None` if the
    /// server lacks that command.
    async fn order_to_forget(&self) -> io::Result<Option<u64>> {
        let Some(((mut connection, before), keys)) = self.selecting_node().await?.zip(self.due_keys()) else {
            return Ok(None);
        };
        let Some(order) = forget(&mut connection, &keys).await? else {
            return Ok(None);
        };
        if !matches!(self.target, Target::NotOwned(_)) {
            return Ok(Some(0));
        }
        // A change may bring these keys back, and a node that is still removing has room for only some new values.
        let mut pause = REMOVAL_TICK.0;
        loop {
            match ServerStats::ask(&mut connection).await?.forgotten() {
                Some(now) if now.order < order => sleep(pause).await,
                now => return Ok(Some(now.map_or(0, |now| now.items.saturating_sub(before.items)))),
            }
            pause = REMOVAL_TICK.1.min(pause * 2);
        }
    }

    /// Samples the server's keys. Returns how many were never mapped to it, if that number shows that another
    /// program uses the server.
    async fn items_of_others(&self, rings: &dyn Rings) -> Result<Option<u64>, InspectError> {
        let list = match self.selecting_node().await?.zip(rings.stray_keys()) {
            Some(((connection, _), strays)) => KeyList::of(connection, &strays).await,
            None => KeyList::begin((self.connect)().await?).await,
        };
        let mut list = match list {
            // A server that does not list its keys can still be emptied.
            Err(InspectError::Refused(_)) => return Ok(None),
            list => list?,
        };
        let mut strays = 0;
        while list.examined() < SAMPLE_MAX
            && let Some(line) = list.next().await?
        {
            let key = listed_key(&line).filter(|key| !is_routers_item(key));
            strays += u64::from(key.is_some_and(|key| rings.is_stray(&key)));
        }
        Ok(is_shared(strays, list.examined()).then_some(strays))
    }

    async fn empty(&self) -> Result<Done, InspectError> {
        // The `flush_all` of a node also removes the items of the current second.
        if self.kind != Some(Kind::Node) {
            sleep(WHOLE_SECOND).await;
        }
        let delay = None;
        let noreply = false;
        let mut connection = (self.connect)().await?;
        let reply = connection
            .ask(&Request::FlushAll(FlushAll { delay, noreply }))
            .await?;
        match reply.kind {
            ReplyKind::Ok => Ok(Done::Emptied),
            _ => Err(InspectError::Refused(
                String::from_utf8_lossy(reply.bytes.trim_ascii_end()).into_owned(),
            )),
        }
    }

    /// Deletes the keys of one exact list, if memcached has that.
    ///
    /// Otherwise it lists the keys until two lists in a row have nothing to delete. Such a list can miss an item that
    /// moves between its queues, as many do soon after they were stored. It also misses an item that is part of an
    /// unsent reply, so no such reply may last from one of the two lists to the other.
    async fn delete_due(&self) -> Result<u64, InspectError> {
        let mut listing = (self.connect)().await?;
        let mut deleting = (self.connect)().await?;
        let receipts = match self.target {
            Target::Matching(receipts) if self.kind == Some(Kind::Memcached) => {
                let version = deleting.version().await?;
                version
                    .is_some_and(Version::has_meta_commands)
                    .then_some(receipts)
            }
            _ => None,
        };
        if self.kind == Some(Kind::Memcached)
            && let Some(list) = exact_key_list(&mut listing).await?
        {
            return self.delete_listed(list, &mut deleting, receipts).await;
        }
        let mut all = 0;
        let mut was_clean = false;
        for round in 0..LISTS_MAX {
            let list = KeyList::begin(&mut listing).await?;
            let deleted = self.delete_listed(list, &mut deleting, receipts).await?;
            all += deleted;
            if host::without(host::Rule::KeysAreListedAgain) {
                break;
            }
            if deleted == 0 {
                if was_clean {
                    break;
                }
                sleep(MOVED_WITHIN).await;
            }
            if round == 0 && self.kind == Some(Kind::Memcached) {
                wait_for_maintainer(&mut deleting).await?;
            }
            // A server that keeps getting such keys never has a list without them, so the first round waits too.
            if (deleted == 0 || round == 0) && self.kind == Some(Kind::Memcached) {
                wait_for_unsent_replies(&mut deleting).await?;
            }
            was_clean = deleted == 0;
        }
        Ok(all)
    }

    async fn delete_listed(
        &self,
        mut list: KeyList<&mut Connection>,
        deleting: &mut Connection,
        receipts: Option<Receipts<'_>>,
    ) -> Result<u64, InspectError> {
        let is_due = |line: &[u8]| listed_key(line).is_some_and(|key| self.is_due(&key));
        list.read_ahead(self.lists_folder, is_due).await?;
        let mut batch = Vec::new();
        let mut deleted = 0;
        loop {
            let line = list.next().await?;
            let key = line.as_ref().and_then(|line| listed_key(line));
            batch.extend(key.filter(|key| self.is_due(key)));
            if batch.len() == BATCH || line.is_none() && !batch.is_empty() {
                let began = clock::now();
                let keys = Vec::from_iter(batch.iter().map(Vec::as_slice));
                let mut rest = &keys[..];
                while let Some((room, keys)) = self.window.next(&mut rest).await {
                    deleted += match receipts {
                        Some(receipts) => receipts.delete_old(deleting, keys).await?.len(),
                        None => delete_all(deleting, keys).await?,
                    } as u64;
                    room.end();
                }
                batch.clear();
                if self.order.pace == Pace::Leisure {
                    sleep(clock::now() - began).await;
                }
            }
            if line.is_none() {
                return Ok(deleted);
            }
        }
    }
}

/// Returns how many of the keys a request could name.
async fn delete_all(connection: &mut Connection, keys: &[&[u8]]) -> io::Result<usize> {
    let queued = keys.iter().filter(|key| connection.queue_delete(key)).count();
    connection
        .expect(&[ReplyKind::Deleted, ReplyKind::NotFound])
        .await?;
    Ok(queued)
}

const fn is_shared(strays: u64, keys: u64) -> bool {
    strays >= STRAYS_MIN && strays * STRAYS_SHARE > keys
}

#[cfg(test)]
mod tests {
    use super::is_shared;

    #[test]
    fn a_few_stray_keys_do_not_make_a_server_shared() {
        for (strays, keys, expected) in [
            (0, 0, false),
            (5, 10, false),
            (200, 300, true),
            (16, 63, true),
            (5000, 20_000, false),
        ] {
            assert_eq!(is_shared(strays, keys), expected, "{strays} of {keys}");
        }
    }
}
