//! What a stage keeps of its command, so that the commit can count and report it.

use protocol::meta::SetMode;
use protocol::{ArithVerb, Exptime};

/// The command of a staged write, without its key and value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StagedCommand {
    Put {
        mode: SetMode,
        is_cas: bool,
        exptime: Exptime,
        len: usize,
    },
    Arith {
        verb: ArithVerb,
        /// Whether it sets the expiry of an item that exists.
        touches: bool,
    },
    Delete {
        /// The name of the command in `watch`.
        name: &'static str,
    },
    Touch {
        exptime: Exptime,
        /// Whether it returns the item.
        is_get: bool,
    },
}

impl StagedCommand {
    /// Whether neither the result nor the reply depends on the item.
    pub(crate) const fn is_plain_set(self) -> bool {
        matches!(
            self,
            Self::Put {
                mode: SetMode::Set,
                is_cas: false,
                ..
            }
        )
    }
}
