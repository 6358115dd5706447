//! Requests without a key, such as `flush_all` and `stats`. Each server gets them once, even if it is in
//! several pools.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once};

use protocol::encode::response as lines;
use protocol::{Admin, AdminVerb, Expiry, UnixSeconds};
use servers::clock;
use tracing::info;

use super::merged_stats;
use crate::args::FlushPolicy;
use crate::route::engine::task::{TaskContext, join_all};
use crate::route::engine::{Answer, Explanation, Handle, walk};
use crate::route::engine::{Route, RouteContext, Step, Tried};
use crate::route::handles::all::worst;
use crate::route::pool::server;
use crate::stats;
use crate::wire::ids::{ClientId, ReplyTo};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{OwnedRequest, RequestRef};
use crate::worker::Core;

/// How the servers' replies are merged into one.
enum Merge {
    /// For `flush_all`: return the worst reply of the servers, and increment the flush count to invalidate
    /// the values cached in the router.
    Flush(Arc<AtomicU64>),
    /// For `flush_all`: flush all servers a second time, then return the worst reply. During the first round,
    /// an item may have been copied to a server that was already flushed.
    FlushTwice(Arc<AtomicU64>),
    /// Return the worst of the servers' replies to an admin command.
    Order,
    /// Merge the servers' statistics into one list.
    Lists,
    /// Return the router's own statistics, with the servers' totals filled in.
    General(Vec<(String, String)>),
}

/// How late a delayed `flush_all` may take effect, because servers count time in whole seconds.
const FLUSH_LATE_SECONDS: u64 = 2;

/// The error text for a denied `flush_all`, as in mcrouter. The log explains how to allow it.
pub(super) const FLUSH_DENIED: &[u8] = b"Command disabled";

impl Core {
    /// Counts a flush request and returns whether the flush policy allows it.
    pub(super) fn may_flush(&self) -> bool {
        self.sessions.counters.flushes.add(1);
        let may = self.settings.flush != FlushPolicy::Deny;
        if !may {
            static LOGGED: Once = Once::new();
            LOGGED.call_once(|| {
                info!("a client's flush_all was refused: to allow it, start the router with --flush-all-policy broadcast")
            });
        }
        may
    }

    pub(super) fn flush_all(&mut self, id: ClientId, flush: &protocol::FlushAll) {
        if !self.may_flush() {
            if !flush.noreply {
                self.sessions.answer_now(id, |out| {
                    out.extend_from_slice(b"SERVER_ERROR ");
                    out.extend_from_slice(FLUSH_DENIED);
                    out.extend_from_slice(b"\r\n");
                });
            }
            return;
        }
        let to = if flush.noreply {
            ReplyTo::Discard
        } else {
            self.place(id)
        };
        self.flush(id, flush, to);
    }

    /// Sends `flush_all` to every server.
    pub(super) fn flush(&mut self, id: ClientId, flush: &protocol::FlushAll, to: ReplyTo) {
        // Invalidate the values cached in the router now, and again when the last server has flushed.
        self.calls.worker.flushes.fetch_add(1, Ordering::AcqRel);
        let now = UnixSeconds(clock::unix().as_secs());
        if let Some(Expiry::At(UnixSeconds(due))) = flush.delay.map(|delay| delay.expiry(now)) {
            let over = due.saturating_add(FLUSH_LATE_SECONDS).saturating_mul(1_000_000);
            self.shared.live.guards.expect_flush(over);
        }
        let flushes = Arc::clone(&self.calls.worker.flushes);
        let is_at_once = flush
            .delay
            .is_none_or(|delay| !matches!(delay.expiry(now), Expiry::At(_)));
        let merge = match is_at_once && !self.config.replicated.is_empty() {
            true => Merge::FlushTwice(flushes),
            false => Merge::Flush(flushes),
        };
        self.ask_all(id, OwnedRequest::flush_all(flush), merge, to);
    }

    /// Handles `stats` and the stats groups that need data from the servers.
    pub(super) fn stats_of_servers(&mut self, id: ClientId, group: &[u8], to: ReplyTo) {
        let merge = if group.is_empty() {
            Merge::General(stats::general(&self.shared))
        } else {
            Merge::Lists
        };
        self.ask_all(id, OwnedRequest::stats(group), merge, to);
    }

    /// Handles `cache_memlimit MB`. The limit is divided equally among the servers, so that `stats` reports
    /// the requested total.
    pub(super) fn cache_memlimit(&mut self, id: ClientId, admin: &Admin<'_>) {
        let limit = std::str::from_utf8(admin.args)
            .ok()
            .and_then(|text| text.parse::<usize>().ok());
        let Some(limit) = limit else {
            return self
                .sessions
                .answer_now(id, |out| out.extend_from_slice(lines::ERROR));
        };
        let share = limit.div_ceil(self.every_server().len().max(1)).to_string();
        let share = Admin {
            verb: AdminVerb::CacheMemlimit,
            args: share.as_bytes(),
            noreply: false,
        };
        let to = if admin.noreply {
            ReplyTo::Discard
        } else {
            self.place(id)
        };
        self.ask_all(id, OwnedRequest::order(&share), Merge::Order, to);
    }

    /// Reserves the next slot in a client's reply queue.
    pub(super) fn place(&mut self, id: ClientId) -> ReplyTo {
        let place = self.sessions.reserve_reply_slot(id, 0);
        place.map_or(ReplyTo::Discard, |seq| ReplyTo::Client { id, seq })
    }

    fn every_server(&self) -> Box<[Handle]> {
        let mut seen = ahash::AHashSet::new();
        let servers = self
            .servers
            .iter()
            .filter(|(_, upstream)| !upstream.retired && seen.insert(&upstream.destination.address));
        servers
            .map(|(id, upstream)| server::over(id, &upstream.destination))
            .collect()
    }

    fn ask_all(&mut self, id: ClientId, request: OwnedRequest, merge: Merge, to: ReplyTo) {
        let all_servers: Handle = Rc::new(EveryServer {
            servers: self.every_server(),
            merge,
        });
        self.serving = matches!(to, ReplyTo::Discard).then_some(id);
        walk::begin(
            self,
            &all_servers,
            &RequestRef::from(&Rc::new(request)),
            to,
            false,
        );
        self.serving = None;
    }
}

struct EveryServer {
    servers: Box<[Handle]>,
    merge: Merge,
}

impl Route for EveryServer {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        let asked = cx.ask_all(&self.servers, &request);
        Box::pin(async move {
            let mut replies = join_all(asked).await;
            if matches!(self.merge, Merge::FlushTwice(_)) {
                let answering = self
                    .servers
                    .iter()
                    .zip(&replies)
                    .filter(|(_, reply)| !reply.failed());
                let again = cx.ask_all(answering.map(|(server, _)| server), &request);
                replies.extend(join_all(again).await);
            }
            match &self.merge {
                Merge::Lists => return merged_stats::merged(replies),
                Merge::General(own) => return merged_stats::general(own.clone(), &replies),
                Merge::Flush(flushes) | Merge::FlushTwice(flushes) => {
                    flushes.fetch_add(1, Ordering::AcqRel);
                }
                Merge::Order => {}
            }
            worst(replies).unwrap_or_else(|| Reply::said(Kind::Ok, lines::OK))
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}
