//! Reads a replica whose item may be hidden by a [staged write](super::staged). That write may have been acknowledged, so a
//! miss would be wrong. The get asks again until the stage has ended, and recovers the key if its writer is gone.
//!
//! A key that is written without a pause nearly always has a stage. So a get that meets a second stage reads the item
//! beneath it, which was visible at some moment of that get.

use std::rc::Rc;
use std::time::Duration;

use protocol::stage::{Answer, LEASE_TTL, Step};

use super::get_deadline::GetDeadline;
use super::replica::Replica;
use crate::route::engine::TaskContext;
use crate::wire::reply::Reply;
use crate::wire::request::{OwnedRequest, ReplyFormat, Steps};

/// The pause between two reads doubles from the first to the second. A commit usually arrives before the first.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(40);

/// What a read of one replica has found.
pub(super) struct Sighting {
    pub reply: Reply,
    pub has_met_stage: bool,
    /// Whether a miss holds although a write has the key's lease.
    pub is_final: bool,
}

/// Reads the key at `replica`, past any stage. `recover` makes one attempt to recover the key.
pub(super) async fn read(
    replica: &Replica,
    request: &Rc<OwnedRequest>,
    recover: &impl AsyncFn(),
    cx: &TaskContext,
) -> Sighting {
    // The writer waits for one timeout, and then for the other routers. The lease of a dead one has ended by then.
    let deadline = GetDeadline::new(LEASE_TTL.max(2 * replica.server.server_timeout) + PAUSE_MAX, cx);
    let steps = Steps::of(request);
    let command = &request.wire;
    let mut seen = None;
    let mut has_met_stage = false;
    let mut pause = Duration::ZERO;
    let mut is_last = false;
    let (reply, is_final) = loop {
        if !replica.has_stages() {
            break (replica.ask(request, cx).await, false);
        }
        let reply = replica
            .ask(&Rc::new(steps.other(&Step::Read { seen, command })), cx)
            .await;
        match reply.answer() {
            Some(Answer::Visible(inner)) => break (reply.carried(inner, request.expect), false),
            Some(Answer::Beneath(inner)) => break (reply.carried(inner, request.expect), true),
            // The router's own reads see placeholders.
            Some(Answer::Placeholder) if request.expect != ReplyFormat::MetaPeek => {
                break (Reply::nothing(request), false);
            }
            Some(Answer::Hidden { id, is_abandoned }) => {
                seen = Some(id);
                has_met_stage = true;
                if is_last || host::without(host::Rule::GetsAwaitStages) {
                    break (Reply::nothing(request), true);
                }
                if is_abandoned {
                    recover().await;
                    seen = None;
                }
                if !pause.is_zero() {
                    cx.sleep(pause).await;
                }
                pause = (2 * pause).clamp(PAUSE_MIN, PAUSE_MAX);
                is_last = deadline.has_passed(cx);
                if !replica.may_read(&request.key) {
                    break (Reply::nothing(request), true);
                }
            }
            Some(_) => break (replica.ask(request, cx).await, false),
            None => break (reply, false),
        }
    };
    Sighting {
        reply,
        has_met_stage,
        is_final,
    }
}
