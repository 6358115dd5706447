//! Chooses the client's reply among those of several children.

use std::rc::Rc;

use crate::route::engine::task::{Subrequest, first};
use crate::wire::failure::UpstreamError;
use crate::wire::reply::{Kind, Reply, ReplyRef};
use crate::wire::request::OwnedRequest;

/// Which child's reply the client gets when a request is sent to all children.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pick {
    Nobodys,
    First,
    Worst,
    Fastest,
    Majority,
}

/// Ranks a child's reply, with worse replies higher. A failed delete is acknowledged if a pending delete
/// covers the server. A failure without a pending delete therefore ranks worse, so that another child's
/// failure cannot hide it.
pub(crate) fn badness(reply: &Reply) -> (u8, bool) {
    (reply.severity(), reply.failed() && !reply.is_pending())
}

/// Whether a reply is a hit on a real item, and not on a placeholder left by a copy in progress.
pub(crate) fn has_item(reply: ReplyRef<'_>) -> bool {
    let is_placeholder = || {
        reply.may_be_placeholder() && (reply.client_flags().is_some() || reply.to_reply().is_placeholder())
    };
    reply.is_hit() && !is_placeholder()
}

/// Returns the worst reply, or the first of them in a tie.
pub(crate) fn worst(replies: Vec<Reply>) -> Option<Reply> {
    replies.into_iter().reduce(|worst, reply| {
        if badness(&reply) > badness(&worst) {
            reply
        } else {
            worst
        }
    })
}

/// Returns the worst failure if any child failed, and otherwise the first reply.
pub(crate) fn worst_failure_or_first(replies: Vec<Reply>) -> Option<Reply> {
    if replies.iter().any(Reply::failed) {
        return worst(replies);
    }
    replies.into_iter().next()
}

/// Returns the first good reply. The remaining requests complete in the background.
pub(super) async fn fastest(asked: Vec<Subrequest>, request: Rc<OwnedRequest>) -> Reply {
    let good = |reply: &Reply| {
        let is_placeholder = reply.is_hit() && !has_item(reply.as_ref());
        !reply.failed() && !reply.is_miss() && !is_placeholder
    };
    match first(asked, good).await {
        Ok(reply) => reply,
        Err(replies) => {
            let miss = replies.iter().position(Reply::is_miss);
            let best = match miss {
                Some(miss) => replies.into_iter().nth(miss),
                None if request.op.is_get() => replies.into_iter().next_back(),
                None => worst(replies),
            };
            best.unwrap_or_else(|| Reply::nothing(&request))
        }
    }
}

/// Counts how many children returned each kind of result, to find the majority.
#[derive(Default)]
struct Votes {
    replies_by_kind: [usize; Kind::ALL.len()],
    failed: [usize; UpstreamError::ALL.len()],
}

impl Votes {
    fn of(&mut self, reply: &Reply) -> &mut usize {
        match reply {
            Reply::Encoded { kind, .. } => &mut self.replies_by_kind[kind.index()],
            Reply::Failed { error, .. } => &mut self.failed[error.index()],
        }
    }
}

pub(super) async fn majority(asked: Vec<Subrequest>, request: Rc<OwnedRequest>) -> Reply {
    let majority = asked.len() / 2 + 1;
    let mut votes = Votes::default();
    let elected = first(asked, |reply| {
        let votes = votes.of(reply);
        *votes += 1;
        *votes == majority
    });
    match elected.await {
        Ok(reply) => reply,
        Err(replies) => replies
            .into_iter()
            // `max_by_key` keeps the last maximum, so reverse to let the first reply win a tie.
            .rev()
            .max_by_key(|reply| (*votes.of(reply), badness(reply)))
            .unwrap_or_else(|| Reply::nothing(&request)),
    }
}
