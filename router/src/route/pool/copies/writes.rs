//! The writes of one worker to a pool with copies. Those for one key wait in line, and share a
//! [turn](super::turn).

use std::rc::Rc;
use std::time::Duration;

use super::owners::Owners;
use super::pace::Pace;
use super::restore::Repairs;
use super::write::{Purpose, Written, write};
use crate::route::engine::TaskContext;
use crate::route::engine::queues::KeyQueues;
use crate::wire::reply::Reply;
use crate::wire::request::OwnedRequest;

/// How long a write waits for its turn. It outlasts the lease of a router that has died.
const PATIENCE: Duration = Duration::from_secs(4);
/// How many writes share one turn.
const BATCH_MAX: usize = 1024;

pub(super) struct Writes {
    pub owners: Rc<Owners>,
    pub repairs: Repairs,
    pace: Pace,
    queues: KeyQueues<Rc<OwnedRequest>, Reply>,
}

fn no_turn() -> Reply {
    Reply::server_error("other writes of the key take too long: try again")
}

impl Writes {
    pub(super) fn new(owners: &Rc<Owners>) -> Self {
        Self {
            owners: Rc::clone(owners),
            repairs: Repairs::new(owners),
            pace: Pace::new(owners),
            queues: KeyQueues::default(),
        }
    }

    pub(super) async fn write(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        let deadline = cx.now().after(PATIENCE);
        let place = self.queues.join(&request.key, Rc::clone(request), cx);
        if let Some(reply) = place.result().await {
            return reply;
        }
        while cx.now() < deadline {
            let waiting = place.waiting(BATCH_MAX);
            let batch = Vec::from_iter(waiting.iter().map(|waiter| Rc::clone(&waiter.job)));
            let Some(Written {
                replies,
                lacking,
                began,
            }) = write(&self.owners, (&batch, Purpose::Commands), deadline, cx).await
            else {
                break;
            };
            self.repairs.begin(&lacking, request, cx);
            if let Some(reply) = place.answer(&waiting, replies) {
                self.pace.note(&self.owners, request, began, &reply, cx);
                return reply;
            }
        }
        no_turn()
    }

    /// Gives all owners of the key the value of the first one that has it. Returns an error if that took too long.
    pub(super) async fn equalize(&self, request: &OwnedRequest, cx: &TaskContext) -> Option<Reply> {
        let batch = [Rc::new(request.peek()?)];
        let deadline = cx.now().after(PATIENCE);
        while cx.now() < deadline
            && let Some(written) = write(&self.owners, (&batch, Purpose::EqualCopies), deadline, cx).await
        {
            if !written.replies.is_empty() {
                return None;
            }
        }
        Some(no_turn())
    }
}
