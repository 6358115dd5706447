//! The file `counters.json`, with what each server has confirmed of [its counter](crate::pending::counter).
//!
//! It is not synced, because an older or damaged file can hide a revert, but never empty a server.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use host::disk::{Disk, Files};
use servers::server::Address;
use tracing::debug;

use crate::pending::counter::Counter;
use crate::pending::state::LedgerState;

const FILE: &str = "counters.json";

type ByAddress = BTreeMap<String, Counter>;

#[derive(Debug)]
pub(crate) struct CountersFile {
    path: PathBuf,
    saved: ByAddress,
}

impl CountersFile {
    /// Gives the servers that `state` knows what the file has for them.
    pub(crate) fn open(files: &dyn Files, directory: &Path, state: &mut LedgerState) -> Self {
        let path = directory.join(FILE);
        let bytes = files.read(&path).unwrap_or_default();
        let saved: ByAddress = serde_json::from_slice(&bytes).unwrap_or_default();
        for (address, counter) in &saved {
            let account = state.find(&Address::written(address));
            if let Some(number) = account.map(|account| account.gate.number) {
                state.accounts[number].counter.clone_from(counter);
            }
        }
        Self { path, saved }
    }

    /// What the file should have.
    pub(crate) fn contents(&self, state: &LedgerState) -> ByAddress {
        let mut contents = ByAddress::new();
        for account in &state.accounts {
            // The evidence of a revert stays until the server is emptied, because that order may not be saved yet.
            let counter = match self.saved.get(&account.name) {
                Some(saved) if account.backlog.is_everything() => saved,
                _ => &account.counter,
            };
            if counter.is_known() {
                contents.insert(account.name.clone(), counter.clone());
            }
        }
        contents
    }

    pub(crate) async fn save(&mut self, disk: &Disk, contents: ByAddress) {
        if contents == self.saved {
            return;
        }
        let json = serde_json::to_vec(&contents).expect("all keys of its map are text");
        let path = self.path.clone();
        match disk.run(move |files| files.replace_if_room(&path, &json)).await {
            Ok(()) => self.saved = contents,
            Err(error) => debug!(%error, "cannot save the servers' counters"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ByAddress;

    /// The router ignores a file that it cannot parse, so no other test would notice a changed format.
    #[test]
    fn the_stored_counters_of_a_node_and_a_memcached_open_whole() {
        let stored = include_str!("../../../../tests/stored/router/counters-1/counters.json");
        let counters: ByAddress = serde_json::from_str(stored).unwrap();
        assert_eq!(counters.values().filter(|counter| counter.is_known()).count(), 2);
        assert_eq!(serde_json::to_string(&counters).unwrap(), stored);
    }
}
