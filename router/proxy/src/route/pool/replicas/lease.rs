//! The *turn* of a key: the right to write it, which one router has at a time.
//!
//! A router takes the lease by adding a small item on each owner that answers. Any two routers that share a server thus
//! exclude each other, even if they disagree on the leader. The item is a lease: it expires after one to two seconds,
//! and a write that lasts longer renews it.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use protocol::stage::LEASE_MIN;
use servers::clock::Micros;

use super::line::{QUICK_TRIES, polling_pause};
use super::missed::Missed;
use super::replica::Replica;
use crate::route::engine::TaskContext;
use crate::route::engine::deadline::CHECK_EVERY;
use crate::route::engine::task::Subrequest;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::OwnedRequest;

/// Requests for the lease that are under way.
pub(super) type Asked<'m> = Vec<(&'m Replica, Subrequest)>;

pub(super) struct KeyLease<'m> {
    /// The request that takes the lease.
    take: Rc<OwnedRequest>,
    cx: &'m TaskContext,
    /// The servers that have answered, each with the cas unique of the item. Some servers cannot keep one.
    taken: RefCell<Vec<(&'m Replica, Option<u64>)>>,
    /// The requests behind the one whose answer is awaited. Their leases run meanwhile.
    unread: RefCell<VecDeque<(&'m Replica, Subrequest)>>,
    renewed: Cell<Micros>,
    may_have_ended: Cell<bool>,
}

impl<'m> KeyLease<'m> {
    pub(super) fn of(request: &OwnedRequest, cx: &'m TaskContext) -> Self {
        Self {
            take: Rc::new(request.take_lease()),
            cx,
            taken: RefCell::default(),
            unread: RefCell::default(),
            renewed: Cell::new(cx.now()),
            may_have_ended: Cell::new(false),
        }
    }

    /// Runs `work`, and renews the lease meanwhile.
    pub(super) async fn renewed_during<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        std::future::poll_fn(|context| {
            let now = self.cx.now();
            let renewed = self.renewed.get();
            if now >= renewed.after(CHECK_EVERY) {
                self.renewed.set(now);
                // A lease is even shorter if memcached's clock skips a second, which the release then shows.
                self.renew(now >= renewed.after(LEASE_MIN));
            }
            work.as_mut().poll(context)
        })
        .await
    }

    fn renew(&self, is_late: bool) {
        let taken = self.taken.borrow();
        let unread = self.unread.borrow();
        let early = unread.iter().filter(|(_, reply)| {
            reply.has_got(Kind::Stored) && !host::without(host::Rule::UnreadTurnsAreRenewed)
        });
        let leases = taken.iter().map(|(replica, cas)| (replica, cas.is_some()));
        for (replica, has_item) in leases.chain(early.map(|(replica, _)| (replica, true))) {
            self.may_have_ended.update(|may| may || is_late);
            if has_item {
                self.cx.detach(&replica.handle, &Rc::new(self.take.renew_lease()));
            }
        }
    }

    /// Whether the router was paused for so long that the lease may have ended.
    pub(super) fn may_have_ended(&self) -> bool {
        self.may_have_ended.get()
    }

    /// Asks for the lease at those of `replicas` that have not given it yet.
    pub(super) fn ask(&self, replicas: &[&'m Replica], missed: &Missed<'m>) -> Asked<'m> {
        if host::without(host::Rule::WritesTakeTurns) {
            return Vec::new();
        }
        let taken = self.taken.borrow();
        let is_open =
            |replica: &&&Replica| !missed.has(replica) && taken.iter().all(|(other, _)| !other.is(replica));
        let open = replicas.iter().filter(is_open);
        open.map(|replica| (*replica, replica.ask(&self.take, self.cx)))
            .collect()
    }

    /// Awaits the answers. Returns the first server at which another router has the lease. This router then keeps the
    /// turn only at the servers before that one, so that no two routers wait for each other.
    pub(super) async fn answered(&self, asked: Asked<'m>, missed: &mut Missed<'m>) -> Option<&'m Replica> {
        let mut busy = Vec::new();
        self.unread.replace(asked.into());
        for (replica, reply) in std::iter::from_fn(|| self.unread.borrow_mut().pop_front()) {
            let reply = reply.await;
            replica.has_failed.set(matches!(reply, Reply::Failed { .. }));
            match reply.kind() {
                _ if replica.has_failed.get() => missed.add(replica, reply),
                Kind::NotStored => busy.push(replica),
                kind => {
                    let cas = if kind == Kind::Stored {
                        reply.meta_flag(b'c')
                    } else {
                        None
                    };
                    self.taken.borrow_mut().push((replica, cas));
                }
            }
        }
        let first = busy.into_iter().min_by_key(|replica| replica.rank)?;
        drop(self.release_where(|replica| replica.rank > first.rank));
        Some(first)
    }

    /// Asks one server until it gives the lease or fails. Returns false at the deadline.
    pub(super) async fn wait_at(
        &self,
        replica: &'m Replica,
        deadline: Micros,
        missed: &mut Missed<'m>,
    ) -> bool {
        let began = self.cx.now();
        for tries in (1..).take_while(|_| self.cx.now() < deadline) {
            if self
                .answered(self.ask(&[replica], missed), missed)
                .await
                .is_none()
            {
                return true;
            }
            match polling_pause(tries, began, self.cx.now()) {
                Duration::ZERO => {}
                pause => self.cx.sleep(pause).await,
            }
        }
        false
    }

    /// Waits for a small part of the time since `began`.
    pub(super) async fn pause(&self, began: Micros) {
        self.cx
            .sleep(polling_pause(QUICK_TRIES, began, self.cx.now()))
            .await;
    }

    /// The cas unique of the lease that this server has given.
    pub(super) fn unique_at(&self, replica: &Replica) -> Option<u64> {
        let taken = self.taken.borrow();
        taken.iter().find(|(other, _)| other.is(replica))?.1
    }

    /// Whether no server has given this router the lease.
    pub(super) fn is_empty(&self) -> bool {
        self.taken.borrow().is_empty()
    }

    fn release_where(&self, is_meant: impl Fn(&Replica) -> bool) -> Vec<Option<Subrequest>> {
        let mut taken = self.taken.borrow_mut();
        let released = taken.extract_if(.., |(replica, _)| is_meant(replica));
        // Also a server that is set aside must not keep the item.
        let release = |(replica, cas): (&Replica, Option<u64>)| {
            Some(self.cx.ask(&replica.handle, &Rc::new(self.take.end_lease(cas?))))
        };
        released.map(release).collect()
    }

    /// Gives the lease back at once. The future says whether this router has had it all the time.
    pub(super) fn release(&self, missed: &Missed<'m>) -> impl Future<Output = bool> + use<> {
        drop(self.release_where(|replica| missed.has(replica)));
        let replies = self.release_where(|_| true);
        async move {
            let mut was_kept = true;
            for reply in replies.into_iter().flatten() {
                was_kept &= !matches!(reply.await.kind(), Kind::NotFound | Kind::Exists);
            }
            was_kept
        }
    }
}

/// Whether a write has the lease of the key at this server, or `None` if the server fails. The question is sent before
/// the first poll.
pub(super) fn is_taken_at(
    replica: &Replica,
    request: &OwnedRequest,
    cx: &TaskContext,
) -> impl Future<Output = Option<bool>> + use<> {
    let reply = replica.ask(&Rc::new(request.ask_for_lease()), cx);
    async move {
        Some(reply.await)
            .filter(|reply| !reply.failed())
            .map(|reply| reply.is_hit())
    }
}
