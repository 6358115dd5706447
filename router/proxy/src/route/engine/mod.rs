//! The route tree. Each handle takes a request, sends it to its children or to a server, and returns a reply.
//!
//! A handle decides in [`Route::step`], and `walk` executes the decision. A request to one server needs no
//! future and no allocation, whichever handles it passes. Other requests continue as a [`task`]. An
//! `explanation` runs the same steps but sends nothing.
//!
//! A handle exists in two forms: a [`Blueprint`], validated once and shared by all workers, and the instance
//! that each worker builds from it.

pub(crate) mod deadline;
pub(crate) mod effect;
pub(crate) mod explanation;
mod lost_tokens;
pub(crate) mod own_deletes;
pub(crate) mod queues;
pub(crate) mod reloads;
pub(crate) mod renewal;
pub(crate) mod requester;
pub(crate) mod step;
pub mod task;
pub(crate) mod walk;

use std::borrow::Cow;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use config_file::error::ConfigError;
use invalidation::{Ledger, ServerBacklog};
use servers::server::Server;

use crate::wire::ids::ServerId;
use crate::wire::reply::Reply;
use crate::wire::request::{OwnedRequest, RequestRef};
pub(crate) use effect::Breaks;
pub use explanation::Explanation;
pub(crate) use explanation::FailureDomain;
pub use step::RouteContext;
pub use step::Step;
pub use step::Tried;
pub(crate) use task::{Origin, TaskContext, WorkerContext};

/// A route handle: a node of the route tree. Each worker has its own instances.
pub trait Route {
    /// Decides what to do with a request. Called when the request arrives and after each tried child replies.
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r>;

    /// Handles the request asynchronously, after this handle's `step` has returned [`Step::Task`].
    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, _cx: TaskContext) -> Answer {
        invariant!(false, "no step of it is a task");
        ready_reply(Reply::nothing(&request))
    }

    /// Called before a client gets misses for keys that this handle [watches](Step::Watch). Returns whether
    /// to send the misses now. If false, [`Route::task`] is called immediately for one of the keys, and the
    /// client waits for its reply.
    fn missed(&self, _keys: &[&[u8]], _origin: Option<Origin>) -> bool {
        true
    }

    /// Rebuilds this handle's per-request state (`memo`) after its first [attempt](Step::Attempt) at a get
    /// went to `server`. The fast path does not save that state.
    fn after_attempt(&self, _server: &ServerBacklog) -> u64 {
        0
    }

    /// Whether the task begins only when its client's earlier gets that take several steps have ended.
    /// It must be the root of a tree: a handle above it could hold something that those gets wait for.
    fn keeps_order_of_reads(&self) -> bool {
        false
    }

    /// Whether this handle's writes already treat the placeholder of a copy as a missing item.
    fn sees_past_placeholders(&self) -> bool {
        false
    }

    /// Describes in one line of an explanation what this handle does with the request. With `None`, no line
    /// is added, and only the [possible children](Self::possible_children) are followed.
    fn about(&self, request: &RequestRef<'_>, into: &mut Explanation) -> Option<Cow<'static, str>>;

    /// The children that may receive the request, first choice first. Explanations need this for handles that
    /// choose at random or run as a task.
    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        None
    }

    /// The children that receive the write `request`. Implemented by handles that only fan out a write or
    /// only select a child.
    fn written_to(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        None
    }

    /// Returns the children from which a client could read `key`, if a client's delete does not wait for all
    /// of them.
    ///
    /// Deletes that the router issues itself (`own_deletes`) go to each of these children. If items are copied
    /// from one child to another, list the source first.
    fn holders(&self, _key: &[u8]) -> Option<Vec<&Handle>> {
        None
    }

    /// Whether this handle only queues writes for another region. It replies when they are saved, so a parent waits for
    /// it even in the background.
    fn is_other_region(&self) -> bool {
        false
    }

    /// Whether this handle answers every request with an error.
    fn refuses_all(&self) -> bool {
        false
    }

    /// Returns the connection to which this route sends all requests, if it is the route of one server with
    /// one connection. A parent route may then send there directly.
    fn server(&self) -> Option<ServerId> {
        None
    }

    /// Whether this handle passes requests to one server, over any number of connections.
    fn is_server(&self) -> bool {
        false
    }

    /// The index of the child that `key` hashes to, if this handle selects by hash.
    fn chosen(&self, _key: &[u8]) -> Option<usize> {
        None
    }
}

/// A future that resolves to a reply.
pub type Answer = Pin<Box<dyn Future<Output = Reply>>>;

/// One worker's instance of a route handle.
pub type Handle = Rc<dyn Route>;

/// A validated route handle configuration, from which each worker builds its own instance.
#[derive(Clone)]
pub struct Blueprint(Arc<Parts<Make>>);

type Make = dyn Fn(&mut Builder<'_>) -> Handle + Send + Sync;
pub type Effect = effect::Effect<Blueprint>;

struct Parts<M: ?Sized> {
    effect: Effect,
    /// The handle's type and its place in the file, if the file names it.
    label: OnceLock<String>,
    make: M,
}

impl Blueprint {
    pub fn new(effect: Effect, make: impl Fn(&mut Builder<'_>) -> Handle + Send + Sync + 'static) -> Self {
        let label = OnceLock::new();
        Self(Arc::new(Parts { effect, label, make }))
    }

    /// The same handle with another statement.
    pub(crate) fn stating(self, effect: impl FnOnce(Self) -> Effect) -> Self {
        Self::new(effect(self.clone()), move |builder| builder.once(&self))
    }

    /// Builds a new instance of the handle, even if one exists already.
    pub(crate) fn make(&self, builder: &mut Builder<'_>) -> Handle {
        (self.0.make)(builder)
    }

    pub(crate) fn effect(&self) -> &Effect {
        &self.0.effect
    }

    /// Calls `visit` with each effect of this route and of those below it, and with the nearest label. A route that
    /// several others name comes once.
    pub(crate) fn visit<'b>(&'b self, visit: &mut impl FnMut(Option<&'b str>, &'b Effect)) {
        let mut visited = ahash::AHashSet::new();
        let mut open = vec![(self, None)];
        while let Some((route, outer)) = open.pop() {
            let label = route.label().or(outer);
            if visited.insert(route.identity()) {
                route.effect().visit(&mut |effect| {
                    visit(label, effect);
                    open.extend(effect.routes().iter().map(|route| (route, label)));
                });
            }
        }
    }

    /// The pool from whose `Pool|NAME` this route comes.
    pub(crate) fn member_of(&self) -> Option<&str> {
        match self.effect() {
            Effect::OneServer { pool, .. } => Some(pool),
            _ => None,
        }
    }

    pub(crate) fn label(&self) -> Option<&str> {
        self.0.label.get().map(String::as_str)
    }

    /// A handle that stands for its only child keeps that child's label.
    pub(crate) fn set_label(&self, label: impl FnOnce() -> String) {
        self.0.label.get_or_init(label);
    }

    /// Equal for the clones of a blueprint.
    pub(crate) fn identity(&self) -> usize {
        Arc::as_ptr(&self.0).cast::<()>() as usize
    }
}

/// The result of validating a handle's settings.
pub(crate) type Built = Result<Blueprint, ConfigError>;

/// The context in which a worker builds its handles. It finds or opens the connection to each server.
pub struct Builder<'w> {
    /// Returns a connection to a server. The second argument is the index of the connection, counted from 0.
    pub connect: &'w mut dyn FnMut(&Arc<Server>, usize) -> ServerId,
    /// The ledger in which routes queue pending deletes for replicas.
    pub invalidations: Arc<Ledger>,
    /// The worker state that handles can access.
    pub worker: Rc<WorkerContext>,
    /// The handles built so far, so that a handle with several references is built only once.
    pub named: ahash::AHashMap<usize, Handle>,
}

impl Builder<'_> {
    /// Builds the handle for `blueprint`, or returns the instance that was built earlier.
    pub fn once(&mut self, blueprint: &Blueprint) -> Handle {
        let identity = blueprint.identity();
        if let Some(handle) = self.named.get(&identity) {
            return Rc::clone(handle);
        }
        let handle = blueprint.make(self);
        self.named.insert(identity, Rc::clone(&handle));
        handle
    }

    /// Builds the handle for each blueprint, or returns the instance that was built earlier.
    pub(crate) fn all(&mut self, blueprints: &[Blueprint]) -> Box<[Handle]> {
        blueprints.iter().map(|blueprint| self.once(blueprint)).collect()
    }
}

/// Wraps `reply` in a future that is ready immediately.
pub(crate) fn ready_reply(reply: Reply) -> Answer {
    Box::pin(std::future::ready(reply))
}
