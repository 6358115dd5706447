//! Deletes keys on the later children of a failover route, the gutters.
//!
//! With a coordinator, a router also deletes its own values there once the first child is back. It can then remove its
//! [mark](FailoverMark), and the writes of the other routers no longer visit the gutters.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use invalidation::FailoverMark;
use servers::clock::Micros;

use crate::route::engine::task::join_all;
use crate::route::engine::{
    Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried, WorkerContext,
};
use crate::route::state::failovers::Failovers;
use crate::wire::reply::Reply;
use crate::wire::request::{FROM_ROUTER, OwnedRequest, RequestRef};

/// How many keys a worker takes out of the gutters at a time.
const BATCH: usize = 256;
/// The pauses after a batch of which some keys were deleted, and after any other.
const SHORT_PAUSE: Duration = Duration::from_millis(10);
const LONG_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Gutters {
    /// The id of the failover route. Several such routes can each write the same key to their own gutters.
    pub route: u64,
    /// All children of the route, also the first.
    pub children: Box<[Handle]>,
    /// Whether a key with a hash stop has `:failover=1` appended in the gutters.
    pub is_tagged: bool,
    /// Whether two children can lead to the same server.
    pub overlap: bool,
    pub mark: Option<FailoverMark>,
    pub all_routes: Arc<Failovers>,
    /// When the next request starts a batch, and the last key of the batch before.
    pub due: Cell<Micros>,
    pub last_key: RefCell<Box<[u8]>>,
}

/// Returns the request with `:failover=1` appended to its key. Returns `None` if the key has no hash stop or
/// would be too long.
pub(super) fn tagged(request: &OwnedRequest) -> Option<Rc<OwnedRequest>> {
    if placement::hashed_part(&request.key).len() == request.key.len() {
        return None;
    }
    request
        .with_key(&[&request.key[..], b":failover=1"].concat())
        .map(Rc::new)
}

/// What routes need besides the key in order to find its value: the length of the hashed part and the routing prefix.
/// It is empty for most requests.
pub(super) fn way_of(request: &OwnedRequest) -> Box<[u8]> {
    match request.hashed.len() == request.key.len() && request.routing_prefix.is_empty() {
        true => Box::default(),
        false => [
            &[u8::try_from(request.hashed.len()).unwrap_or(u8::MAX)],
            &request.routing_prefix[..],
        ]
        .concat()
        .into(),
    }
}

/// A read of `key` that goes the [`way_of`] an earlier request.
fn peek_at(any: &OwnedRequest, [key, way]: &[Box<[u8]>; 2]) -> Option<Rc<OwnedRequest>> {
    let mut peek = any.peek()?.with_key(key)?;
    let (hashed, prefix) = way
        .split_first()
        .map_or((key.len(), &[][..]), |(hashed, prefix)| {
            ((*hashed).into(), prefix)
        });
    peek.hashed = peek.key.slice(..hashed.min(key.len()));
    peek.routing_prefix = Bytes::copy_from_slice(prefix);
    peek.from = FROM_ROUTER;
    Some(Rc::new(peek))
}

impl Gutters {
    /// Whether a gutter may hold a value of `key`.
    #[inline]
    pub(super) fn may_hold(&self, key: &[u8], worker: &WorkerContext) -> bool {
        worker.gutter_keys.find(key, None).is_some() || self.may_hold_any_key()
    }

    #[inline]
    pub(super) fn may_hold_any_key(&self) -> bool {
        self.mark.as_ref().is_some_and(FailoverMark::may_hold_any_key)
    }

    fn delete_for(&self, child: usize, request: &OwnedRequest) -> Option<Rc<OwnedRequest>> {
        let tagged = (child > 0 && self.is_tagged).then(|| tagged(request)).flatten();
        let delete = tagged.as_deref().unwrap_or(request).delete()?;
        Some(Rc::new(OwnedRequest {
            from: FROM_ROUTER,
            ..delete
        }))
    }

    /// Deletes the key of `request` at `children`, but not on the server where the child `spared` has it. Returns
    /// the children that can hold the key, with their replies.
    pub(super) async fn delete_in(
        &self,
        children: impl IntoIterator<Item = usize>,
        spared: Option<usize>,
        request: &OwnedRequest,
        cx: &TaskContext,
    ) -> Vec<(usize, Reply)> {
        let places = |child: usize, delete: &Rc<OwnedRequest>| {
            let explanation = Explanation::of(&self.children[child], &delete.into());
            Vec::from_iter(
                explanation
                    .places()
                    .iter()
                    .map(|(server, key)| (server.address.clone(), key.clone())),
            )
        };
        let spared = match spared {
            Some(child) if self.overlap => self
                .delete_for(child, request)
                .map(|delete| places(child, &delete)),
            _ => None,
        };
        let ask = |child: usize| {
            let delete = self.delete_for(child, request)?;
            let is_spared = spared
                .as_ref()
                .is_some_and(|spared| places(child, &delete).iter().all(|place| spared.contains(place)));
            (!is_spared).then(|| (child, cx.ask(&self.children[child], &delete)))
        };
        let (children, asked): (Vec<_>, Vec<_>) = children.into_iter().filter_map(ask).unzip();
        // A child such as an ErrorRoute refuses the delete, but has no value either.
        let counts = |(child, reply): &(usize, Reply)| {
            reply.settles_delete()
                || request
                    .peek()
                    .is_none_or(|peek| !places(*child, &Rc::new(peek)).is_empty())
        };
        let replies = children.into_iter().zip(join_all(asked).await).filter(counts);
        replies.collect()
    }

    /// Starts the next batch in the background, if it is time.
    #[inline]
    pub(super) fn tidy_if_due(self: &Rc<Self>, cx: &mut RouteContext<'_>) {
        if self.mark.is_some() && cx.worker.now.get() >= self.due.get() && !cx.explains {
            // Until the batch has ended.
            self.due.set(cx.worker.now.get().after(60 * LONG_PAUSE));
            cx.detach(&(Rc::clone(self) as Handle));
        }
    }

    /// Takes a key out of the gutters if the first child answers for it. Returns whether it did.
    async fn take_out(&self, peek: Rc<OwnedRequest>, cx: &TaskContext) -> bool {
        let Some(found) = cx.gutter_keys().find(&peek.key, None) else {
            return false;
        };
        if cx.ask(&self.children[0], &peek).await.failed() {
            return false;
        }
        let deleted = self.delete_in(1..self.children.len(), Some(0), &peek, cx).await;
        let is_gone = deleted.iter().all(|(_, reply)| reply.settles_delete());
        if is_gone {
            cx.gutter_keys().deleted(&peek.key, self.route, None, found);
        }
        is_gone
    }

    async fn tidy(&self, any: &OwnedRequest, cx: &TaskContext) {
        let with_inherited = self.all_routes.are_found_by_key();
        let keys = cx
            .gutter_keys()
            .of_route(self.route, with_inherited, &self.last_key.borrow(), BATCH);
        let last = keys.get(BATCH - 1).map(|[key, _]| key.clone());
        self.last_key.replace(last.unwrap_or_default());
        let peeks = keys.iter().filter_map(|key| peek_at(any, key));
        let taken = join_all(peeks.map(|peek| Box::pin(self.take_out(peek, cx))).collect()).await;
        // A `cache-node` may lengthen a time to live at random.
        let lifetime = self.all_routes.lifetime().map(|lifetime| 2 * lifetime);
        self.mark.iter().for_each(|mark| mark.tidy(lifetime));
        self.due.set(cx.now().after(if taken.contains(&true) {
            SHORT_PAUSE
        } else {
            LONG_PAUSE
        }));
    }
}

/// As a route, it runs one batch for any request.
impl Route for Gutters {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            self.tidy(&request, &cx).await;
            Reply::nothing(&request)
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}
