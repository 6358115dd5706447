//! Servers that lack something that the router has use for: told once in the log, and to whoever asks.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tracing::{info, warn};

use crate::server::Server;

/// What a server may lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lack {
    /// It is older than memcached 1.6.10, or no memcached.
    MetaCommands,
    /// `memcached -C`.
    CasUniques,
    /// `memcached -X`, `-o no_lru_crawler`, or a service that does not allow it.
    KeyLists,
}

impl Lack {
    /// Every one, for metrics.
    pub const ALL: [Self; 3] = [Self::MetaCommands, Self::CasUniques, Self::KeyLists];

    /// Its label in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::MetaCommands => "meta_commands",
            Self::CasUniques => "cas_uniques",
            Self::KeyLists => "key_lists",
        }
    }

    /// What is missing, and what that costs.
    pub const fn cost(self) -> &'static str {
        match self {
            Self::MetaCommands => {
                "it has no meta commands as of memcached 1.6.10: keys that move to it are not copied, and replicas hold no copies on it"
            }
            Self::CasUniques => {
                "it has no cas uniques (memcached -C): keys that move to it are not copied, and replicas hold no copies on it"
            }
            Self::KeyLists => {
                "it does not list its keys (memcached -X or -o no_lru_crawler): keys that move from it are copied only when clients ask \
                 for them, and it is emptied when it gets keys back"
            }
        }
    }
}

/// The servers of this process that lack something, by their names.
static LIMITED: Mutex<BTreeSet<(String, Lack)>> = Mutex::new(BTreeSet::new());

/// Takes note of whether a server lacks something. It may have been replaced by another.
pub fn learn(server: &Server, lack: Lack, lacks: bool) {
    let entry = (server.name.clone(), lack);
    let mut limited = LIMITED.lock();
    match lacks {
        true => {
            if limited.insert(entry) {
                warn!(server = server.name, address = %server.address, lacks = lack.name(), "{}", lack.cost());
            }
        }
        false => {
            if limited.remove(&entry) {
                info!(
                    server = server.name,
                    has = lack.name(),
                    "the server supports this feature now"
                );
            }
        }
    }
}

/// All that is known to be lacking, by the names of servers.
pub fn all() -> Vec<(String, Lack)> {
    LIMITED.lock().iter().cloned().collect()
}
