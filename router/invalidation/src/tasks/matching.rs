//! Deletes keys by pattern on all servers, also while items move between them.

use std::sync::Arc;
use std::time::Duration;

use servers::clock;
use servers::server::Server;
use tokio::time::sleep;

use crate::keys::scope::{Pattern, Scope};
use crate::ledger::{Ledger, NotSaved};
use crate::pending::account::KeySet;
use crate::pending::contents::Kind;
use crate::pending::state::PATTERNS_MAX_BYTES;

/// How often [`Ledger::record_matching`] records its patterns while the servers change.
const ROUNDS: usize = 3;
/// How long a delete by pattern waits for room, and how often it polls.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK_TICK: Duration = Duration::from_millis(50);

/// Why a delete by pattern is not confirmed.
#[derive(Debug, thiserror::Error)]
pub enum MatchingError {
    #[error("nothing was deleted, because the routes make too many patterns of the prefix")]
    TooLong,
    #[error("nothing was deleted, because {0} has too many earlier prefixes to delete")]
    NoRoom(String),
    #[error("the keys are misses at this router, but {0}")]
    NotSaved(#[from] NotSaved),
}

impl Ledger {
    /// Like [`Self::record_matching`], but waits until all servers have room for the patterns. Too many pending
    /// patterns would empty a server.
    pub async fn record_matching_in_turn(&self, patterns: &[Pattern]) -> Result<(), MatchingError> {
        let needed = ROUNDS * KeySet::Matching(patterns.to_vec()).bytes();
        if needed > PATTERNS_MAX_BYTES {
            return Err(MatchingError::TooLong);
        }
        // Half of the room stays free for truncated tables, which cannot wait.
        let is_full = |pending| pending > 0 && pending + needed > PATTERNS_MAX_BYTES / 2;
        let until = clock::now() + LOCK_TIMEOUT;
        loop {
            let exclusive = self.pattern_lock.lock().await;
            match self.server_where(is_full) {
                None => {
                    self.record_matching(patterns).await?;
                    drop(exclusive);
                    self.await_opening().await;
                    return Ok(());
                }
                Some(server) if clock::now() >= until => return Err(MatchingError::NoRoom(server)),
                Some(_) => drop(exclusive),
            }
            sleep(LOCK_TICK).await;
        }
    }

    /// The name of a server that has yet to delete the keys of a pattern.
    pub fn server_with_patterns(&self) -> Option<String> {
        self.server_where(|pending| pending > 0)
    }

    fn server_where(&self, holds_for_pattern_bytes: impl Fn(usize) -> bool) -> Option<String> {
        let servers = self.servers();
        let state = self.state.lock();
        let found = servers.iter().find(|server| {
            let account = state.find(&server.address);
            holds_for_pattern_bytes(account.map_or(0, |account| account.pattern_bytes()))
        });
        found.map(|server| server.name.clone())
    }

    /// Records that all servers must delete the matching keys. Returns when no router reads or copies them.
    ///
    /// A router that learns of it late can still copy an item to a server that is clean already, or that has just
    /// joined. So the delete is recorded again until it has been known before, or the servers have been at rest.
    pub async fn record_matching(&self, patterns: &[Pattern]) -> Result<(), NotSaved> {
        (self.record_everywhere(Scope::Matching(patterns.to_vec()), || self.servers())).await
    }

    /// The same for all keys. Proxies are left out, because they have passed a client's `flush_all` on.
    pub async fn record_flush(&self) -> Result<(), NotSaved> {
        let caches = || {
            let mut servers = self.servers();
            let state = self.state.lock();
            let kind = |server: &Server| state.find(&server.address)?.kind;
            servers
                .retain(|server| kind(server).is_none_or(|kind| kind.is_greeted() || kind == Kind::Silent));
            servers
        };
        self.record_everywhere(Scope::All, caches).await
    }

    async fn record_everywhere(
        &self,
        scope: Scope,
        servers: impl Fn() -> Vec<Arc<Server>>,
    ) -> Result<(), NotSaved> {
        let mut was_known = false;
        loop {
            let before = self.state.lock().placement;
            let entries: Vec<_> = servers()
                .iter()
                .map(|server| self.record(server, scope.clone()))
                .collect();
            let mut result = Ok(());
            for entry in entries {
                result = result.and(entry.await);
            }
            let is_same = self.state.lock().placement == before;
            if is_same && (!before.is_changing || was_known || result.is_err()) {
                return result;
            }
            was_known = result.is_ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::task::{Context, Waker};
    use std::time::Duration;

    use servers::server::Server;

    use crate::keys::scope::Pattern;
    use crate::ledger::{BacklogConfig, Ledger, Marks, Recipients};

    /// Deletes by pattern on server `a` while the servers become `after`. Returns the servers of each round.
    fn rounds(was_changing: bool, after: &[&str], is_changing: bool) -> Vec<String> {
        let ledger = Ledger::in_memory(BacklogConfig {
            limit_bytes: 1 << 20,
            replay_rate: 1,
            quiet_period: Duration::ZERO,
            lease: None,
            marks: Some(Marks::Durable),
        });
        let configure = |names: &[&str], is_changing| {
            let servers = names
                .iter()
                .map(|name| Server::for_tests(&format!("{name}={name}:1")));
            ledger.configure(Recipients {
                replicated: Vec::new(),
                servers: servers.map(|server| (server.address.clone(), server)).collect(),
                is_changing,
            });
        };
        configure(&["a"], was_changing);
        let patterns = [Pattern(vec![b"row:".to_vec(), Vec::new()])];
        let mut recorded = pin!(ledger.record_matching(&patterns));
        let mut rounds = Vec::new();
        while recorded
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
            .is_pending()
        {
            configure(after, is_changing);
            let is_cleaned = |server: &Arc<Server>| {
                let gate = ledger.replica(server);
                let has_entry = !ledger.state.lock().accounts[gate.number].is_clean();
                ledger.discard(&gate);
                has_entry
            };
            let cleaned = ledger.servers().into_iter().filter(is_cleaned);
            rounds.push(cleaned.map(|server| server.name.clone()).collect());
        }
        rounds
    }

    #[test]
    fn a_delete_by_pattern_is_repeated_if_items_may_have_moved() {
        assert_eq!(rounds(false, &["a"], false), ["a"]);
        assert_eq!(rounds(false, &["a", "b"], false), ["a", "ab"]);
        assert_eq!(rounds(false, &["a", "b"], true), ["a", "ab"]);
        assert_eq!(rounds(true, &["a"], true), ["a", "a"]);
        assert_eq!(rounds(true, &["a"], false), ["a", "a"]);
    }
}
