//! The route tree. Each handle takes a request, sends it to its children or to a server, and returns a reply.
//!
//! A handle decides in [`Route::step`], and [`walk`] executes the decision. A request to one server needs no
//! future and no allocation, whichever handles it passes. Other requests continue as a [`task`]. An
//! [`explanation`] runs the same steps but sends nothing.
//!
//! A handle exists in two forms: a [`Blueprint`], validated once and shared by all workers, and the instance
//! that each worker builds from it.

pub(crate) mod explanation;
pub(crate) mod own_deletes;
pub(crate) mod reloads;
pub(crate) mod step;
pub(crate) mod task;
pub(crate) mod walk;

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

use config_file::error::ConfigError;
use invalidation::Ledger;
use servers::server::Server;

use crate::wire::ids::ServerId;
use crate::wire::reply::Reply;
pub(crate) use explanation::{Explanation, FailureDomain};
pub(crate) use step::{Route, RouteContext, Step, Tried};
pub(crate) use task::{TaskContext, WorkerContext};

/// A future that resolves to a reply.
pub(crate) type Answer = Pin<Box<dyn Future<Output = Reply>>>;

/// One worker's instance of a route handle.
pub(crate) type Handle = Rc<dyn Route>;

/// A validated handle configuration, from which each worker builds its own instance.
#[derive(Clone)]
pub(crate) struct Blueprint(Arc<Make>);

type Make = dyn Fn(&mut Builder<'_>) -> Handle + Send + Sync;

impl Blueprint {
    pub(crate) fn new(make: impl Fn(&mut Builder<'_>) -> Handle + Send + Sync + 'static) -> Self {
        Self(Arc::new(make))
    }

    /// Builds a new instance of the handle, even if one exists already.
    pub(crate) fn make(&self, builder: &mut Builder<'_>) -> Handle {
        (self.0)(builder)
    }
}

/// The result of validating a handle's settings.
pub(crate) type Built = Result<Blueprint, ConfigError>;

/// The context in which a worker builds its handles. It finds or opens the connection to each server.
pub(crate) struct Builder<'w> {
    /// Returns a connection to a server. The second argument is the index of the connection, counted from 0.
    pub connect: &'w mut dyn FnMut(&Arc<Server>, usize) -> ServerId,
    /// The pending deletes for replicas.
    pub invalidations: Arc<Ledger>,
    /// The worker state that handles can access.
    pub worker: Rc<WorkerContext>,
    /// The handles built so far, so that a handle with several references is built only once.
    pub named: ahash::AHashMap<usize, Handle>,
}

impl Builder<'_> {
    /// Builds the handle for `blueprint`, or returns the instance that was built earlier.
    pub(crate) fn once(&mut self, blueprint: &Blueprint) -> Handle {
        let identity = Arc::as_ptr(&blueprint.0).cast::<()>() as usize;
        if let Some(handle) = self.named.get(&identity) {
            return Rc::clone(handle);
        }
        let handle = blueprint.make(self);
        self.named.insert(identity, Rc::clone(&handle));
        handle
    }

    /// Calls `once` for each blueprint.
    pub(crate) fn all(&mut self, blueprints: &[Blueprint]) -> Box<[Handle]> {
        blueprints.iter().map(|blueprint| self.once(blueprint)).collect()
    }
}

/// Wraps `reply` in a future that is ready immediately.
pub(crate) fn ready_reply(reply: Reply) -> Answer {
    Box::pin(std::future::ready(reply))
}
