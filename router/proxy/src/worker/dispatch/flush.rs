//! A client's `flush_all`. It goes to every server, unless the router has `--own-keys`. The router then deletes the
//! keys with those prefixes.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Once};
use std::time::Duration;

use protocol::encode::response as lines;
use protocol::{Expiry, FlushAll, UnixSeconds};
use servers::clock;
use tokio::runtime::Handle as Runtime;
use tracing::info;

use super::every_server::Merge;
use crate::route::engine::task::join_all;
use crate::route::engine::{
    Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried, walk,
};
use crate::route::pool::fixed;
use crate::shared::{FlushOrder, Shared};
use crate::wire::ids::{ClientId, ReplyTo};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{OwnedRequest, RequestRef};
use crate::worker::Core;
use crate::worker::sessions::session::Wait;

/// The error text for a denied `flush_all`, as in mcrouter. The log explains how to allow it.
pub(super) const DENIED: &[u8] = b"Command disabled";

/// How late a delayed `flush_all` may take effect, because servers count time in whole seconds.
const LATE_SECONDS: u64 = 2;
/// How long the reply waits until the servers have deleted the router's own keys. New values are misses until then.
const DELETED_WITHIN: Duration = Duration::from_secs(2);
const TICK: Duration = Duration::from_millis(5);

impl Core {
    /// Counts a flush request and returns whether the flush policy allows it.
    pub(super) fn may_flush(&self) -> bool {
        self.sessions.counters.flushes.add(1);
        let may = self.settings.flush_enabled;
        if !may {
            static LOGGED: Once = Once::new();
            LOGGED.call_once(|| match self.settings.defaults.only_gets {
                true => info!("a client's flush_all was refused, because the router has --allow-only-gets"),
                false => info!(
                    "a client's flush_all was refused: to allow it, start the router with --flush-all-policy broadcast"
                ),
            });
        }
        may
    }

    pub(super) fn flush_all(&mut self, id: ClientId, flush: &FlushAll) {
        if !self.may_flush() {
            if !flush.noreply {
                self.sessions.answer_now(id, |out| {
                    out.extend_from_slice(b"SERVER_ERROR ");
                    out.extend_from_slice(DENIED);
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

    /// Carries out a `flush_all` that the policy allows.
    pub(super) fn flush(&mut self, id: ClientId, flush: &FlushAll, to: ReplyTo) {
        let now = UnixSeconds(clock::unix().as_secs());
        let due = match flush.delay.map(|delay| delay.expiry(now)) {
            Some(Expiry::At(UnixSeconds(due))) => Some(due),
            _ => None,
        };
        let request = OwnedRequest::flush_all(flush);
        if self.abandoned == Some(Wait::Long) {
            let refusal = fixed::route(Reply::server_error("the request has waited too long"));
            walk::begin(self, &refusal, &RequestRef::from(&Rc::new(request)), to, false);
            return;
        }
        if let Some(client) = self.sessions.clients.get_mut(id) {
            client.note_write(b"", !matches!(to, ReplyTo::Discard));
        }
        if !self.settings.own_keys.are_all() {
            return self.flush_own_keys(id, request, due, to);
        }
        let note = self.sessions.tally.follower.flush(flush.delay, self.now);
        let state = Some((self.config.epoch, self.shared.invalidations.enqueued()));
        let order = due.map(|due_unix| FlushOrder { due_unix, state });
        self.shared.delayed_flush.replace(order);
        // A proxy passes the command on.
        (self.shared.uncleaned.lock()).retain(|_, server| !server.is_proxy || due.is_some());
        // Invalidate the values cached in the router now, and again when the last server has flushed.
        self.calls.worker.flushes.fetch_add(1, Ordering::AcqRel);
        if let Some(due) = due {
            let over = due.saturating_add(LATE_SECONDS).saturating_mul(1_000_000);
            self.shared.live.guards.expect_flush(over);
        }
        let flushes = Arc::clone(&self.calls.worker.flushes);
        let merge = match due.is_none() && !self.config.replicated.is_empty() {
            true => Merge::FlushTwice(flushes, note),
            false => Merge::Flush(flushes, note),
        };
        self.ask_all(id, request, merge, to);
    }

    fn flush_own_keys(&mut self, id: ClientId, request: OwnedRequest, due: Option<u64>, to: ReplyTo) {
        let refusal = |why| fixed::route(Reply::server_error(why));
        let reach = self.reach(id);
        let servers = self.every_server(reach);
        let route: Handle = match (due, self.common.background.get()) {
            (Some(_), _) => refusal("a router with --own-keys takes no flush_all with a delay"),
            (None, Some(runtime)) if self.shared.unready().is_none() => Rc::new(OwnKeysFlush {
                shared: Arc::clone(&self.shared),
                servers,
                runtime: runtime.clone(),
            }),
            (None, _) => refusal("the router is not ready: try again"),
        };
        self.serving = matches!(to, ReplyTo::Discard).then_some(id);
        walk::begin(self, &route, &RequestRef::from(&Rc::new(request)), to, false);
        self.serving = None;
    }
}

struct OwnKeysFlush {
    shared: Arc<Shared>,
    servers: Box<[Handle]>,
    /// The ledger's futures need a runtime with timers, which a worker lacks.
    runtime: Runtime,
}

/// Deletes the keys of `--own-keys`. Returns why clients may still read some.
async fn delete_own_keys(shared: Arc<Shared>) -> Result<(), String> {
    let ledger = &shared.invalidations;
    for server in ledger.servers() {
        if matches!(
            tokio::time::timeout(DELETED_WITHIN, ledger.is_proxy(&server)).await,
            Ok(Ok(true))
        ) {
            return Err(format!(
                "--own-keys: the router cannot list the keys behind the proxy {}",
                server.name
            ));
        }
    }
    let patterns = shared.settings.own_keys.patterns();
    let recorded = ledger.record_matching_in_turn(&patterns).await;
    recorded.map_err(|why| format!("{why}: try again"))?;
    let until = clock::now() + DELETED_WITHIN;
    while ledger.server_with_patterns().is_some() && clock::now() < until {
        tokio::time::sleep(TICK).await;
    }
    Ok(())
}

impl Route for OwnKeysFlush {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, _request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            // The deletes take other connections, so the client's earlier writes must have arrived first.
            join_all(cx.ask_all(&self.servers, &Rc::new(OwnedRequest::stats(b"")))).await;
            let deleting = self.runtime.spawn(delete_own_keys(Arc::clone(&self.shared)));
            // Another thread cannot wake a route's task.
            while !deleting.is_finished() {
                cx.sleep(TICK).await;
            }
            match tokio::task::unconstrained(deleting).await {
                Ok(Ok(())) => Reply::said(Kind::Ok, lines::OK),
                Ok(Err(why)) => Reply::server_error(&why),
                Err(_) => Reply::server_error("the router is ending"),
            }
        })
    }

    fn keeps_order_of_reads(&self) -> bool {
        true
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}
