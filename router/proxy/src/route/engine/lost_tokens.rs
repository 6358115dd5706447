//! Keeps the right to recache a stale item (meta flag `W`) from getting lost with a reply that came too late.
//!
//! A stale item lies on one server only. If that server is late, the router discards its reply and asks the other
//! owners, which miss. It then asks the first server again. That server gave the token to the discarded reply, so it
//! now says that another client has it (`Z`). The router turns this `Z` into `W`, or no client would recache the item.
//!
//! Discarded replies name no key, so the worker only counts the tokens. If stale items of several keys are late at
//! once, it can give a token to the wrong key.

use super::task::WorkerContext;
use crate::wire::reply::{Reply, ReplyRef};
use crate::wire::request::ReplyFormat;

impl WorkerContext {
    /// Counts the recache token of a late reply that the router discards, if the reply has one.
    #[cold]
    pub(crate) fn discard_late(&self, expect: ReplyFormat, reply: ReplyRef<'_>) {
        if expect == ReplyFormat::MetaGet && reply.to_reply().has_won_stale_item() {
            self.lost_tokens.update(|lost| lost.saturating_add(1));
        }
    }

    /// Puts a counted token into the reply to a repeated get. `None` if no token is left, or the reply needs none.
    pub(crate) fn with_lost_token(&self, reply: ReplyRef<'_>) -> Option<Reply> {
        let left = self.lost_tokens.get().checked_sub(1)?;
        let won = reply.to_reply().as_winner()?;
        self.lost_tokens.set(left);
        Some(won)
    }
}
