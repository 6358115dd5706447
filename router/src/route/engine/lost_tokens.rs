//! Keeps the right to recache a stale item (meta flag `W`) from getting lost with a reply that came too late.
//!
//! A stale item lies on one server only. If that server is late, the other owners miss, and the get asks it again. The
//! first get has taken the token by then, so the second reply says that another client has it (`Z`). Nobody would
//! recache the item.
//!
//! Discarded replies name no key, so the tokens are only counted. If stale items of several keys are late at once, a
//! token can go to the wrong one.

use super::task::WorkerContext;
use crate::wire::reply::{Reply, ReplyRef};
use crate::wire::request::ReplyFormat;

impl WorkerContext {
    /// Notes a reply that nobody waits for any more.
    #[cold]
    pub(crate) fn discard_late(&self, expect: ReplyFormat, reply: ReplyRef<'_>) {
        if expect == ReplyFormat::MetaGet && reply.to_reply().has_won_stale_item() {
            self.lost_tokens.update(|lost| lost.saturating_add(1));
        }
    }

    /// Returns the reply to a repeated get with the token, if its first reply may have had it.
    pub(crate) fn with_lost_token(&self, reply: ReplyRef<'_>) -> Option<Reply> {
        let left = self.lost_tokens.get().checked_sub(1)?;
        let won = reply.to_reply().as_winner()?;
        self.lost_tokens.set(left);
        Some(won)
    }
}
