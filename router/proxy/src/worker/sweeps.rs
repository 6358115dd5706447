//! Starts the tasks that recover abandoned stages.

use std::rc::Rc;

use super::core::Core;
use crate::route::engine::{Tried, walk};
use crate::route::pool::replicas::SWEEP;
use crate::wire::ids::ReplyTo;
use crate::wire::request::{Op, OwnedRequest};

impl Core {
    /// Starts a sweep of each pool, unless the router may not use its servers now.
    pub(super) fn sweep_stages(&mut self, pools: &[String]) {
        if !self.is_open {
            return;
        }
        let serving = self.serving.take();
        for pool in pools {
            let worker = &self.calls.worker;
            if let Some(route) = worker.pool(worker.pool_id(pool)) {
                let tried = Tried {
                    last: None,
                    memo: SWEEP,
                };
                let request = Rc::new(OwnedRequest::sample(Op::Get, b"any"));
                walk::begin_task(self, &route, tried, request, (ReplyTo::Discard, false));
            }
        }
        self.serving = serving;
    }
}
