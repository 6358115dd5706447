//! Runs a route tree. Each handle takes a request, asks its children or a server, and gives a reply.
//!
//! A handle decides by [`Route::step`], and [`walk`] carries out what it decides: for a request to one server without a future
//! or an allocation, whatever stands above it. What needs more goes on as a [`task`]. An [`explanation`] takes the same
//! steps and asks nobody.
//!
//! A handle has two lives: [`Blueprint`], checked once and shared by all workers, and the handle a worker makes of it.

pub(crate) mod explanation;
pub(crate) mod gutter_writes;
pub(crate) mod step;
pub(crate) mod task;
pub(crate) mod walk;

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

use config_file::error::ConfigError;
use invalidation::pending_deletes::Invalidations;
use servers::server::Server;

use crate::wire::ids::ServerId;
use crate::wire::reply::Reply;
pub(crate) use explanation::{Explanation, FailureDomain};
pub(crate) use step::{Route, RouteContext, Step, Tried};
pub(crate) use task::{TaskContext, WorkerContext};

/// A reply to come.
pub(crate) type Answer = Pin<Box<dyn Future<Output = Reply>>>;

/// A handle in use.
pub(crate) type Handle = Rc<dyn Route>;

/// A checked handle, ready to be made in any worker.
#[derive(Clone)]
pub(crate) struct Blueprint(Arc<Make>);

type Make = dyn Fn(&mut Builder<'_>) -> Handle + Send + Sync;

impl Blueprint {
    pub(crate) fn new(make: impl Fn(&mut Builder<'_>) -> Handle + Send + Sync + 'static) -> Self {
        Self(Arc::new(make))
    }

    /// A handle of its own, whoever else has one of this.
    pub(crate) fn make(&self, builder: &mut Builder<'_>) -> Handle {
        (self.0)(builder)
    }
}

/// What becomes of a handle's settings.
pub(crate) type Built = Result<Blueprint, ConfigError>;

/// What a worker makes handles with: it knows, or opens, the connection to each server.
pub(crate) struct Builder<'w> {
    /// The second is which of the connections to the server, counted from 0.
    pub connect: &'w mut dyn FnMut(&Arc<Server>, usize) -> ServerId,
    /// Invalidations that are pending for replicas.
    pub invalidations: Arc<Invalidations>,
    /// What handles know of the worker besides.
    pub worker: Rc<WorkerContext>,
    /// Handles with a name, made once however often they are referred to.
    pub named: ahash::AHashMap<usize, Handle>,
}

impl Builder<'_> {
    /// Makes what `blueprint` says, or finds what was made of it before.
    pub(crate) fn once(&mut self, blueprint: &Blueprint) -> Handle {
        let identity = Arc::as_ptr(&blueprint.0).cast::<()>() as usize;
        if let Some(handle) = self.named.get(&identity) {
            return Rc::clone(handle);
        }
        let handle = blueprint.make(self);
        self.named.insert(identity, Rc::clone(&handle));
        handle
    }

    /// The same for several.
    pub(crate) fn all(&mut self, blueprints: &[Blueprint]) -> Box<[Handle]> {
        blueprints.iter().map(|blueprint| self.once(blueprint)).collect()
    }
}

/// A reply that is there already.
pub(crate) fn ready_reply(reply: Reply) -> Answer {
    Box::pin(std::future::ready(reply))
}
