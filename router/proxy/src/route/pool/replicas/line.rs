//! The order in which routers get the [lease](super::lease) of a contested key: first come, first served.
//!
//! The line is one number on the key's first server. It counts the routers that wait, and those that have left. A router
//! that joins learns how many must leave before it, and asks for the lease only after that. It leaves when it has the
//! turn, so the next one is ready when the lease ends.
//!
//! Only the lease keeps two routers from writing at once. The line merely orders those that wait. So a router may delete
//! a line whose count is wrong or no longer changes, as after a crash of another router. Only the fair order is lost.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use protocol::stored_number;
use servers::clock::Micros;

use super::missed::Missed;
use super::replica::Replica;
use super::rivals::{Demand, Rivals};
use crate::route::engine::TaskContext;
use crate::route::engine::task::Subrequest;
use crate::wire::reply::Reply;
use crate::wire::request::OwnedRequest;

/// The low bits of the number count the routers that wait.
const WAITING_BITS: u32 = 20;
/// What a router adds to the number: one more has left, and one fewer waits.
const LEAVE: u64 = (1 << WAITING_BITS) - 1;
/// A longer line has been miscounted.
const WAITING_MAX: u64 = 10_000;
/// A waiting router deletes the line if no router ahead of it has got the lease for this long.
const STILL_MAX: Duration = Duration::from_millis(500);
/// A router that waits asks this often without a pause. That is about as long as one turn takes.
pub(super) const QUICK_TRIES: u32 = 8;
const PAUSE_MAX: Duration = Duration::from_millis(10);

#[derive(Clone, Copy)]
struct Count {
    left: u64,
    waiting: u64,
}

impl Count {
    fn of(reply: &Reply) -> Option<Self> {
        let number = stored_number(reply.as_ref().value()?)?;
        Some(Self {
            left: number >> WAITING_BITS,
            waiting: number & LEAVE,
        })
    }

    fn has_waiting(self) -> bool {
        (1..=WAITING_MAX).contains(&self.waiting)
    }
}

/// One write's view of the line of its key.
pub(super) struct Line<'m> {
    rivals: &'m Rivals,
    request: &'m OwnedRequest,
    hash: u64,
    cx: &'m TaskContext,
    /// The server that counts this router as waiting.
    joined: Cell<Option<&'m Replica>>,
    has_waited: Cell<bool>,
    /// Whether this write has found another router at the lease or in the line.
    has_met_rival: Cell<bool>,
}

impl<'m> Line<'m> {
    pub(super) fn of(request: &'m OwnedRequest, rivals: &'m Rivals, cx: &'m TaskContext) -> Self {
        Self {
            rivals,
            request,
            hash: placement::spooky64(&request.key),
            cx,
            joined: Cell::new(None),
            has_waited: Cell::new(false),
            has_met_rival: Cell::new(false),
        }
    }

    pub(super) fn demand(&self) -> Demand {
        self.rivals.demand(self.hash, self.cx.worker().unix_us())
    }

    pub(super) fn note_rival(&self) {
        self.has_met_rival.set(true);
        self.rivals.note_rival(self.hash, self.cx.worker().unix_us());
    }

    fn add(&self, keeper: &Replica, number: u64) -> Subrequest {
        keeper.ask(&Rc::new(self.request.add_to_line(number)), self.cx)
    }

    /// Finds out whether another router waits. The question is sent before the first poll.
    pub(super) fn look(
        &self,
        replicas: &[&'m Replica],
        missed: &Missed<'m>,
    ) -> impl Future<Output = ()> + use<'_, 'm> {
        let asked = match keeper(replicas, missed) {
            Some(keeper) if self.demand() == Demand::Repeated => Some(self.add(keeper, 0)),
            _ => None,
        };
        async move {
            if let Some(asked) = asked
                && Count::of(&asked.await).is_some_and(Count::has_waiting)
            {
                self.note_rival();
            }
        }
    }

    /// Joins the line of a contested key, and waits until the routers ahead have left, or until `deadline`.
    pub(super) async fn wait(&self, replicas: &[&'m Replica], deadline: Micros, missed: &mut Missed<'m>) {
        let Some(keeper) = keeper(replicas, missed) else {
            return;
        };
        if self.demand() != Demand::Contested {
            return;
        }
        let has_waited = self.has_waited.replace(true);
        if has_waited {
            return;
        }
        let cx = self.cx;
        let mut asked = cx.now();
        let mut reply = self.add(keeper, 1).await;
        let Some(first) = Count::of(&reply) else {
            return self.note_failure(keeper, reply, missed);
        };
        self.joined.set(Some(keeper));
        let due = (first.left + first.waiting).saturating_sub(1);
        let mut moved = (first.left, cx.now());
        let mut tries = 0;
        // The line may have expired, or another router may have deleted it.
        while let Some(count) = Count::of(&reply).filter(|count| count.left >= first.left) {
            let ahead = due.saturating_sub(count.left);
            let now = cx.now();
            if count.left != moved.0 {
                moved = (count.left, now);
                tries = 0;
            }
            if !count.has_waiting() || ahead >= count.waiting || now >= moved.1.after(STILL_MAX) {
                drop(keeper.ask(&Rc::new(self.request.delete_line()), cx));
                break;
            }
            if ahead == 0 || now >= deadline {
                return;
            }
            self.note_rival();
            // Each router ahead needs several round trips for its lease.
            let round_trip = Duration::from_micros(now.0.saturating_sub(asked.0));
            let pause = round_trip.saturating_mul(u32::try_from(ahead - 1).unwrap_or(u32::MAX));
            tries += 1;
            let pause = pause.max(polling_pause(tries, moved.1, now)).min(STILL_MAX / 2);
            if !pause.is_zero() {
                cx.sleep(pause).await;
            }
            asked = cx.now();
            reply = self.add(keeper, 0).await;
        }
        self.joined.set(None);
        self.note_failure(keeper, reply, missed);
    }

    /// A server that has failed here would only make the write wait for another timeout. The next one keeps the line.
    fn note_failure(&self, keeper: &'m Replica, reply: Reply, missed: &mut Missed<'m>) {
        if matches!(reply, Reply::Failed { .. }) {
            keeper.has_failed.set(true);
            missed.add(keeper, reply);
            self.has_waited.set(false);
        }
    }

    /// Lets the next router ask for the lease. This one joins anew if it has to wait again.
    pub(super) fn leave(&self) {
        self.has_waited.set(false);
        if let Some(keeper) = self.joined.take() {
            drop(self.add(keeper, LEAVE));
        }
    }

    /// Called when the write has ended.
    pub(super) fn end(&self) {
        self.leave();
        // The key stays contested, however long a failing server has held up this lease.
        if self.has_met_rival.get() {
            self.note_rival();
        }
        self.rivals.note_lease(self.hash, self.cx.worker().unix_us());
    }
}

/// The server that keeps the line. It is also the first at which routers take the lease.
fn keeper<'m>(replicas: &[&'m Replica], missed: &Missed<'m>) -> Option<&'m Replica> {
    let answering = replicas
        .iter()
        .filter(|replica| !missed.has(replica) && !replica.has_failed.get());
    answering.min_by_key(|replica| replica.rank).copied()
}

/// The pause after `tries` questions of a router that has waited since `began`. Timers count whole milliseconds, which is
/// longer than a lease on a quick network. So the first questions follow each other at once.
pub(super) fn polling_pause(tries: u32, began: Micros, now: Micros) -> Duration {
    let waited = Duration::from_micros(now.0.saturating_sub(began.0));
    match tries {
        ..QUICK_TRIES => Duration::ZERO,
        _ => (waited / 64).clamp(Duration::from_micros(1), PAUSE_MAX),
    }
}
