//! The remedies that a run simulates, and their advice.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RemedyKind {
    CopyItems,
    SecondCopy,
    Persist,
    Leases,
    MoreMemory,
    Jitter,
    LongerLife,
    /// A remedy of a stored run that is known only by its advice.
    #[serde(other)]
    Other,
}

impl RemedyKind {
    pub(crate) const fn advice(self) -> &'static str {
        match self {
            Self::CopyItems => "Let Hearth's router migrate the items to their new server.",
            Self::SecondCopy => {
                "Keep two replicas of each item (`hearth router --copies 2`), so that another server can answer."
            }
            Self::Persist => {
                "Start the servers with `--persist DIR`, so that they keep their items over a clean restart."
            }
            Self::Leases => "Use leases, so that one client reads the database while the others wait.",
            Self::MoreMemory => {
                "Give the servers twice the memory, because they evict items that are read again."
            }
            Self::Jitter => {
                "Shorten each time to live by a random 0 to 30 % (`hearth cache-node --ttl-jitter 30%`), so \
                 that items do not expire together."
            }
            Self::LongerLife => {
                "Store items for twice as long, because they expire before they are read again."
            }
            Self::Other => "",
        }
    }
}
