//! The store of records, wherever it is served: for this router's own requests, and for those of its followers.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coordination::store::{Revision, SessionId, Snapshot, Store, StoreError, Swap, Swapped};
use servers::clock;
use tokio::time::{timeout, timeout_at};

use super::state::{Contact, Role, Seat};

/// How long a request waits for a role that is moving. Followers wait 1.5 s for a reply.
const MOVE_MAX: Duration = Duration::from_secs(1);
/// How long the router's own requests wait until it has asked the others, and has got their records.
const START_MAX: Duration = Duration::from_secs(4);
/// How long a stopping coordinator waits for a follower to read its last records.
const LAST_READ_MAX: Duration = Duration::from_millis(500);

enum Caller {
    Own,
    /// Another router, with the digest of the term that it follows.
    Follower(Option<String>),
}

struct Moving {
    role: Arc<Role>,
    caller: Caller,
}

impl Role {
    /// The store for this router's own requests.
    pub fn store(self: &Arc<Self>) -> Arc<dyn Store> {
        let role = Arc::clone(self);
        let caller = Caller::Own;
        Arc::new(Moving { role, caller })
    }

    /// The store for another router. It refuses all requests unless this router is the coordinator of that term.
    pub fn served(self: &Arc<Self>, term: Option<String>) -> Arc<dyn Store> {
        let role = Arc::clone(self);
        let caller = Caller::Follower(term);
        Arc::new(Moving { role, caller })
    }

    /// Lets a follower read that this router has deregistered, if it is the coordinator. The next coordinator would
    /// otherwise wait for it as for a lost router.
    pub(crate) async fn await_last_read(&self) {
        let has_followers = self.state.lock().saved.routers.has_running();
        if let Seat::Here(own, _) = self.seat()
            && has_followers
            && let Ok(last) = own.read(&self.setup.prefix).await
        {
            let mut read = self.read_by_follower.subscribe();
            let _ = timeout(LAST_READ_MAX, read.wait_for(|read| *read >= last.revision)).await;
        }
    }

    fn note_contact(&self, contact: Contact) {
        let mut state = self.state.lock();
        state.names_one_without_role &= contact == Contact::Works;
        state.answered_at = (contact == Contact::Works).then(clock::now).or(state.answered_at);
        // A router that uses a coordinator must know its term, or its own promotion would found another cluster.
        let must_ask = contact == Contact::Fails || state.saved.claim.is_none();
        if std::mem::replace(&mut state.contact, contact) != contact && must_ask {
            self.wake.notify_one();
        }
    }

    /// Returns `None` if the role has moved, and the request may or may not have been carried out.
    async fn call<T, F>(&self, request: impl FnOnce(Arc<dyn Store>) -> F) -> Option<Result<T, StoreError>>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let mut seats = self.seat.subscribe();
        let _ = timeout(START_MAX, seats.wait_for(|seat| !matches!(seat, Seat::Pending))).await;
        if let Some(left_at) = self.heard_at().filter(|_| self.group().is_some()) {
            // A member that has just left its office is about to learn of its successor.
            let is_taken = seats.wait_for(|seat| !matches!(seat, Seat::Vacant));
            let _ = timeout_at((left_at + MOVE_MAX).into(), is_taken).await;
        }
        let seat = seats.borrow_and_update().clone();
        let (store, is_remote): (Arc<dyn Store>, _) = match seat {
            Seat::Here(own, _) => (own, false),
            Seat::There(store) => (store, true),
            Seat::Pending | Seat::Vacant => {
                self.note_contact(Contact::Fails);
                return Some(Err(StoreError::Unreachable(self.state.lock().vacancy.clone())));
            }
        };
        let outcome = tokio::select! {
            biased;
            _ = seats.changed() => return None,
            outcome = request(store) => outcome,
        };
        let may_be_moving = match &outcome {
            // The office has ended, and the seat follows.
            Err(StoreError::Unreachable(_)) if !is_remote => true,
            _ if !is_remote => return Some(outcome),
            Ok(_) | Err(StoreError::SessionEnded) => {
                self.note_contact(Contact::Works);
                return Some(outcome);
            }
            Err(StoreError::Unreachable(_)) => self.is_starting(),
            Err(StoreError::Refused(_)) => true,
        };
        self.note_contact(Contact::Fails);
        let has_moved = may_be_moving && timeout(MOVE_MAX, seats.changed()).await.is_ok();
        (!has_moved).then_some(outcome)
    }

    async fn serve<T, F>(
        &self,
        term: Option<&String>,
        request: impl FnOnce(Arc<dyn Store>) -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let own_of = |seat: &Seat| match seat {
            Seat::Here(own, served) if term.is_none_or(|term| term == served) => Some(Arc::clone(own)),
            _ => None,
        };
        let mut seats = self.seat.subscribe();
        let is_here = own_of(&seats.borrow()).is_some();
        if !is_here {
            // A follower can learn of a hand-over before the new coordinator has saved the store.
            let settled = async {
                drop(self.turn.lock().await);
                drop(seats.wait_for(|seat| !matches!(seat, Seat::Pending)).await);
            };
            let _ = timeout(MOVE_MAX, settled).await;
        }
        let own = own_of(&seats.borrow_and_update());
        if let Some(own) = own {
            tokio::select! {
                biased;
                _ = seats.changed() => {}
                outcome = request(own) => match outcome {
                    // The office has ended, so the follower should look for the next one.
                    Err(StoreError::Unreachable(why)) => return Err(StoreError::Refused(why)),
                    outcome => return outcome,
                },
            }
        }
        Err(StoreError::Refused(match self.coordinator() {
            Some(known)
                if known.router == self.setup.router
                    && matches!(self.seat(), Seat::Vacant)
                    && self.group().is_some() =>
            {
                "no majority of the voters follows it".to_owned()
            }
            Some(known) if known.router == self.setup.router => "the term has changed".to_owned(),
            Some(known) => format!("{} is not the coordinator, {} is", self.setup.name, known.name),
            None => format!("{} is not the coordinator, and knows none", self.setup.name),
        }))
    }
}

impl Moving {
    async fn once<T, F>(&self, request: impl FnOnce(Arc<dyn Store>) -> F) -> Option<Result<T, StoreError>>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        match &self.caller {
            Caller::Own => self.role.call(request).await,
            Caller::Follower(term) => Some(self.role.serve(term.as_ref(), request).await),
        }
    }

    /// Repeats the request each time the role moves.
    async fn repeat<T, F>(&self, request: impl Fn(Arc<dyn Store>) -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        loop {
            if let Some(outcome) = self.once(&request).await {
                return outcome;
            }
        }
    }
}

#[async_trait]
impl Store for Moving {
    async fn read(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        let found = self
            .repeat(|store| async move { store.read(prefix).await })
            .await?;
        if prefix == self.role.setup.prefix && matches!(*self.role.seat.borrow(), Seat::There(_)) {
            let mut state = self.role.state.lock();
            state.held.read_in = state.saved.claim.as_ref().map(|claim| claim.term.clone());
            state.held.snapshot = found.clone();
            state.held.table = None;
        }
        Ok(found)
    }

    /// A write is never repeated, because it may rest on the records of the former coordinator. Its caller reads again.
    async fn swap(&self, swap: Swap) -> Result<Swapped, StoreError> {
        let outcome = self.once(|store| async move { store.swap(swap).await }).await;
        outcome.unwrap_or(Ok(Swapped::Refused))
    }

    async fn watch(&self, prefix: &str, since: Revision) -> Result<(), StoreError> {
        if matches!(self.caller, Caller::Follower(_)) && prefix == self.role.setup.prefix {
            self.role
                .read_by_follower
                .send_modify(|read| *read = since.max(*read));
        }
        let outcome = self
            .once(|store| async move { store.watch(prefix, since).await })
            .await;
        outcome.unwrap_or(Ok(()))
    }

    async fn open_session(&self, ttl: Duration) -> Result<SessionId, StoreError> {
        self.repeat(|store| async move { store.open_session(ttl).await })
            .await
    }

    async fn renew(&self, session: SessionId) -> Result<(), StoreError> {
        self.repeat(|store| async move { store.renew(session).await })
            .await
    }
}
