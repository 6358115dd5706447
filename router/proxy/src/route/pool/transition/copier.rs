//! Copies one item to its new server, because a client has asked for it.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use placement::transition::CLAIM_TTL;

use super::decide::TIMEOUT;
use super::moving::Moving;
use crate::route::engine::{Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried};
use crate::route::pool::copy::{Place, Placeholder, fetch, placeholder_if_missing};
use crate::route::pool::hash::ring::KeyRing;
use crate::route::pool::held::Held;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{OwnedRequest, RequestRef};

/// What the old server of a key holds after a copy.
pub(super) enum AtOld {
    /// No item, and it gets none. Comes with the item of the new server, if one was seen.
    Nothing(Option<Held>),
    /// The same item as the new server, which holds this.
    Copy(Held),
    /// An item that cannot be copied. Comes with [`Held::Unknown`] if the reason is the new server.
    Only(Held),
    /// The server was not asked, or has failed with this reply.
    Unknown(Option<Reply>),
}

/// As a route, it copies the item of any request's key.
pub(super) struct Copier {
    pub old: Box<[Handle]>,
    pub new: Handle,
    pub after: Arc<KeyRing>,
    pub moving: Arc<Moving>,
}

impl Copier {
    /// Copies the item, unless the new server has it. Fails if the new server does.
    pub(super) async fn copy(
        &self,
        old: &Handle,
        request: &Rc<OwnedRequest>,
        cx: &TaskContext,
    ) -> Result<AtOld, Reply> {
        let deadline = cx.now().after(TIMEOUT);
        while cx.now() < deadline {
            let ended = cx.connections_ended();
            let at_old = Held::at(old, request, cx);
            let at_new = Held::at(&self.new, request, cx);
            let at_old = at_old.await;
            let at_new = at_new.await?;
            let placeholder = match (at_old, at_new) {
                (Err(failure), _) => return Ok(AtOld::Unknown(Some(failure))),
                // The new server may have been read before another request moved the item.
                (Ok(Held::Nothing | Held::Placeholder(_)), held) => {
                    return Ok(AtOld::Nothing(held.is_item().then_some(held)));
                }
                (_, Held::Item(_)) => return Ok(AtOld::Copy(at_new)),
                (_, Held::Unknown) => return Ok(self.without_placeholders(old, request, cx).await),
                // The placeholder of another copy serves as well, because the item is read afterwards.
                (_, Held::Placeholder(cas)) => Placeholder::new(cas, ended),
                (_, Held::Nothing) => match placeholder_if_missing(&self.new, request, CLAIM_TTL, cx).await {
                    None => continue,
                    Some(Place::Ours(placeholder)) => placeholder,
                    Some(Place::Failed(failure)) => {
                        // The server may still execute the request, and so keep a placeholder that no request ends.
                        self.moving.expect_placeholders();
                        return Err(failure);
                    }
                    Some(_) => return Ok(self.without_placeholders(old, request, cx).await),
                },
            };
            if let Some(at_old) = self.fill(placeholder, old, request, cx).await? {
                return Ok(at_old);
            }
        }
        Err(Reply::server_error("the key is being moved: try again"))
    }

    /// Replaces a placeholder with the old server's item. Returns `None` if another request was first.
    async fn fill(
        &self,
        placeholder: Placeholder,
        old: &Handle,
        request: &Rc<OwnedRequest>,
        cx: &TaskContext,
    ) -> Result<Option<AtOld>, Reply> {
        let fetched = fetch(old, request, cx).await;
        let value = fetched.as_ref().ok().and_then(|found| found.value(None));
        let end = match &value {
            Some(value) if placeholder.is_good(cx) => request.store_copy(placeholder.cas(), value, None),
            _ => None,
        };
        let Some(end) = end.or_else(|| request.give_back(placeholder.cas())) else {
            return Ok(Some(AtOld::Only(Held::Nothing)));
        };
        let reply = cx.ask(&self.new, &Rc::new(end)).await;
        let counters = &self.moving.counters;
        if reply.failed() {
            self.moving.lose_placeholder();
        }
        Ok(match (fetched, reply.kind()) {
            _ if matches!(reply, Reply::Failed { .. }) => return Err(reply),
            (_, Kind::Stored) => {
                counters.stored.fetch_add(1, Relaxed);
                Some(AtOld::Copy(Held::Item(reply.meta_flag(b'c').unwrap_or(0))))
            }
            (Err(failure), _) if failure.failed() => Some(AtOld::Unknown(Some(failure))),
            (Err(miss), _) if miss.is_miss() => Some(AtOld::Nothing(None)),
            _ if value.is_none() || reply.failed() => Some(AtOld::Only(Held::Nothing)),
            _ => {
                counters.refused.fetch_add(1, Relaxed);
                None
            }
        })
    }

    /// Where the item is, if the new server cannot take copies.
    async fn without_placeholders(
        &self,
        old: &Handle,
        request: &Rc<OwnedRequest>,
        cx: &TaskContext,
    ) -> AtOld {
        match fetch(old, request, cx).await {
            Ok(_) => AtOld::Only(Held::Unknown),
            Err(failure) if failure.failed() => AtOld::Unknown(Some(failure)),
            Err(_) => AtOld::Nothing(None),
        }
    }
}

impl Route for Copier {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let old = self.moving.old_owner(&request.hashed, &self.after);
            match (
                old,
                placeholder_if_missing(&self.new, &request, CLAIM_TTL, &cx).await,
            ) {
                (Some(old), Some(Place::Ours(placeholder))) => {
                    drop(self.fill(placeholder, &self.old[old], &request, &cx).await)
                }
                (_, Some(Place::Failed(_))) => self.moving.expect_placeholders(),
                _ => {}
            }
            Reply::nothing(&request)
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}
