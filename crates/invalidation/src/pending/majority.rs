//! What the ledger must know of a member that may be in a minority. The majority could not learn of its pending deletes,
//! so it must confirm no write that needs one.

use std::collections::BTreeMap;
use std::time::Instant;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Majority {
    #[default]
    NotNeeded,
    /// While fewer than half of the servers answer their polls, an announcement there counts only until this time. The
    /// member renews it as long as enough servers accept connections, and so are merely slow.
    Needed(Option<Instant>),
    /// No announcement counts, and no other router is given up.
    Lost,
}

#[derive(Debug, Default)]
pub(crate) struct Reached {
    pub majority: Majority,
    /// Reads stop at this time, unless half of the servers have answered again. So a pause does not prolong them.
    pub reads_until: Option<Instant>,
    /// Whether the last poll has had an answer, for each polled server.
    pub polled: BTreeMap<String, bool>,
}

impl Reached {
    /// Whether an announcement on the servers that answer has reached each router that may serve. `servers` counts all.
    pub(crate) fn vouches(&self, servers: usize, now: Instant) -> bool {
        let silent = self
            .polled
            .values()
            .filter(|has_answered| !**has_answered)
            .count();
        !matches!(self.majority, Majority::Needed(until) if 2 * silent > servers && until.is_none_or(|until| until <= now))
    }
}
