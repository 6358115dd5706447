//! Tracks servers that lack a feature the router uses. Each missing feature is logged once and can be
//! queried.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tracing::{info, warn};

use crate::server::Server;

/// A feature that a server may lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lack {
    /// The server is older than memcached 1.6.10, or is not memcached.
    MetaCommands,
    /// The server has no cas uniques, as with `memcached -C`.
    CasUniques,
    /// The server cannot list its keys, as with `memcached -X`, `-o no_lru_crawler`, or a hosted service that
    /// forbids it.
    KeyLists,
}

impl Lack {
    /// All features that a server may lack, for metrics.
    pub const ALL: [Self; 3] = [Self::MetaCommands, Self::CasUniques, Self::KeyLists];

    /// Returns the metric label for this missing server feature.
    pub const fn name(self) -> &'static str {
        match self {
            Self::MetaCommands => "meta_commands",
            Self::CasUniques => "cas_uniques",
            Self::KeyLists => "key_lists",
        }
    }

    /// Describes the missing feature and its consequences.
    pub const fn cost(self) -> &'static str {
        match self {
            Self::MetaCommands => {
                "it has no meta commands as of memcached 1.6.10: keys that move to it are not migrated, and it cannot hold replicas"
            }
            Self::CasUniques => {
                "it has no cas uniques (memcached -C): keys that move to it are not migrated, and it cannot hold replicas"
            }
            Self::KeyLists => {
                "it does not list its keys (memcached -X or -o no_lru_crawler): keys that move from it are migrated only when clients ask \
                 for them, and it is emptied when it gets keys back, unless the router has --own-keys"
            }
        }
    }
}

/// The known missing features, by server name.
static LIMITED: Mutex<BTreeSet<(String, Lack)>> = Mutex::new(BTreeSet::new());

/// Records whether a server lacks a feature, and logs changes. This can change when the server is replaced.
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

/// All known missing features, with their server names.
pub fn all() -> Vec<(String, Lack)> {
    LIMITED.lock().iter().cloned().collect()
}
