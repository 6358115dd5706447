//! The *lease* of a key: the right to write it, which one router has at a time.
//!
//! A router takes the lease at each owner that answers. Any two routers that share a server thus exclude each other, even if
//! they disagree on the leader. The lease ends after one to two seconds, and a write that lasts longer renews it.
//!
//! On stock memcached, only that time protects a write. A `cache-node` keeps the lease under a [token](protocol::token), and
//! refuses the write's commands once the token has lost it.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use placement::PerReplica;
use protocol::stage::{Answer, LEASE_MIN, id_of};
use protocol::token::{BROKEN, Token};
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

pub(super) fn new_token(cx: &TaskContext) -> Token {
    Token {
        id: id_of(host::random::u64()),
        time_us: cx.worker().unix_us().max(cx.worker().token_floor.get()),
    }
}

/// Whether the server has refused a command because its token has lost the lease. The command has had no effect.
pub(super) fn is_broken(reply: &Reply) -> bool {
    reply.kind() == Kind::ServerError && reply.bytes().is_some_and(|bytes| bytes == BROKEN)
}

/// How a server was asked for the lease.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Token,
    Timed,
}

/// A server's answer to a request for the lease.
enum Grant {
    /// With its cas unique. Some servers cannot keep one.
    Given(Option<u64>),
    Busy,
    Floor(u64),
    /// The server has no room for the token, or another program has taken its address.
    NoTokens,
}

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
    /// The servers that were asked, by their place. Each keeps its way, unless it declines the token.
    ways: RefCell<PerReplica<(usize, Way)>>,
    /// It is drawn for the first server that takes one.
    token: Cell<Option<Token>>,
    /// The tokens below this time are broken.
    floor: Cell<u64>,
    must_ask_again: Cell<bool>,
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
            ways: RefCell::default(),
            token: Cell::new(None),
            floor: Cell::new(0),
            must_ask_again: Cell::new(false),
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

    /// Notes that a server has [refused](is_broken) a command. The write must take a new lease for its remaining ones.
    pub(super) fn note_broken(&self) {
        self.may_have_ended.set(true);
    }

    /// Whether a server has refused the token, or the router was paused for so long that the lease may have ended.
    pub(super) fn may_have_ended(&self) -> bool {
        self.may_have_ended.get()
    }

    /// Asks for the lease at those of `replicas` that have not given it yet.
    pub(super) fn ask(&self, replicas: &[&'m Replica], missed: &Missed<'m>) -> Asked<'m> {
        if host::without(host::Rule::WritesTakeTurns) {
            return Vec::new();
        }
        self.must_ask_again.set(false);
        let taken = self.taken.borrow();
        let is_open =
            |replica: &&&Replica| !missed.has(replica) && taken.iter().all(|(other, _)| !other.is(replica));
        let mut with_token = None;
        let ask = |replica: &&'m Replica| {
            let take = match self.choose_way(replica) {
                Way::Timed => &self.take,
                Way::Token => &*with_token.get_or_insert_with(|| Rc::new(self.take_token())),
            };
            (*replica, replica.ask(take, self.cx))
        };
        replicas.iter().filter(is_open).map(ask).collect()
    }

    fn way_at(&self, replica: &Replica) -> Option<Way> {
        let ways = self.ways.borrow();
        let (_, way) = ways.iter().find(|(place, _)| *place == replica.place)?;
        Some(*way)
    }

    fn choose_way(&self, replica: &Replica) -> Way {
        self.way_at(replica).unwrap_or_else(|| {
            let way = if replica.has_tokens() {
                Way::Token
            } else {
                Way::Timed
            };
            self.set_way(replica, way);
            way
        })
    }

    fn set_way(&self, replica: &Replica, way: Way) {
        let mut ways = self.ways.borrow_mut();
        ways.retain(|(place, _)| *place != replica.place);
        ways.push((replica.place, way));
    }

    fn take_token(&self) -> OwnedRequest {
        let token = self.token.get().unwrap_or_else(|| new_token(self.cx));
        self.token.set(Some(token));
        self.take.take_token(token, self.floor.get())
    }

    /// Sends a command that changes the key. A server with tokens runs it only while this write holds the lease there.
    pub(super) fn send(&self, replica: &Replica, request: &Rc<OwnedRequest>) -> Subrequest {
        match self.token.get() {
            Some(token)
                if self.way_at(replica) == Some(Way::Token)
                    && !host::without(host::Rule::TokensAreChecked) =>
            {
                let guarded = OwnedRequest {
                    token: NonZeroU64::new(token.id),
                    ..OwnedRequest::clone(request)
                };
                replica.ask(&Rc::new(guarded), self.cx)
            }
            _ => replica.ask(request, self.cx),
        }
    }

    /// Whether this write breaks another's token. It must then ask all replicas before it releases any.
    pub(super) fn is_breaking(&self) -> bool {
        self.floor.get() > 0
    }

    /// Whether the last answers have named no rival, but want another request: one with a floor, or one without a token.
    pub(super) fn must_ask_again(&self) -> bool {
        self.must_ask_again.get()
    }

    /// Awaits the answers. Returns the first server that has not given the lease. This router then keeps the lease only at
    /// the servers before that one, so that no two routers wait for each other.
    pub(super) async fn answered(&self, asked: Asked<'m>, missed: &mut Missed<'m>) -> Option<&'m Replica> {
        let mut refusing = Vec::new();
        let mut has_rival = false;
        let mut floor = None;
        self.unread.replace(asked.into());
        for (replica, reply) in std::iter::from_fn(|| self.unread.borrow_mut().pop_front()) {
            let reply = reply.await;
            replica.has_failed.set(matches!(reply, Reply::Failed { .. }));
            if replica.has_failed.get() {
                missed.add(replica, reply);
                continue;
            }
            match self.grant_in(replica, &reply) {
                Grant::Given(cas) => {
                    self.taken.borrow_mut().push((replica, cas));
                    continue;
                }
                Grant::Busy => has_rival = true,
                Grant::Floor(named) => floor = floor.max(Some(named)),
                Grant::NoTokens => self.set_way(replica, Way::Timed),
            }
            refusing.push(replica);
        }
        let first = refusing.into_iter().min_by_key(|replica| replica.rank)?;
        self.must_ask_again.set(!has_rival);
        match floor {
            Some(floor) => self.rise_to(floor),
            None => drop(self.release_where(|replica| replica.rank > first.rank)),
        }
        Some(first)
    }

    fn grant_in(&self, replica: &Replica, reply: &Reply) -> Grant {
        if self.way_at(replica) == Some(Way::Token) {
            return match reply.answer() {
                Some(Answer::Taken) => Grant::Given(self.token.get().map(|token| token.id)),
                Some(Answer::Busy) => Grant::Busy,
                Some(Answer::Floor(floor)) => Grant::Floor(floor),
                _ => Grant::NoTokens,
            };
        }
        match reply.kind() {
            Kind::NotStored => Grant::Busy,
            Kind::Stored => Grant::Given(reply.meta_flag(b'c')),
            _ => Grant::Given(None),
        }
    }

    /// Begins anew with a token that is not below `floor`, so that the next requests take that floor to all replicas.
    fn rise_to(&self, floor: u64) {
        drop(self.release_where(|_| true));
        self.floor.update(|known| known.max(floor));
        self.cx.worker().token_floor.update(|known| known.max(floor));
        self.token.set(Some(new_token(self.cx)));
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
