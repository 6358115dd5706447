//! How somebody wants servers to be changed.

use serde::Deserialize;

use crate::old_values::Safety;

/// What becomes of the keys that other servers own after a change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub(crate) enum KeyMigration {
    /// Their new servers get them from the old ones.
    #[default]
    #[serde(rename = "warm")]
    Copy,
    /// They are misses.
    #[serde(rename = "cold")]
    Drop,
}

/// What somebody wants of a change of servers, and who.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Order {
    pub safety: Safety,
    /// It is a server that wants to leave, and may return as soon as it is found anew.
    pub is_for_now: bool,
    pub how: KeyMigration,
    pub cause: &'static str,
}

impl Order {
    pub(super) const fn by(cause: &'static str) -> Self {
        Self {
            safety: Safety::Checked,
            is_for_now: false,
            how: KeyMigration::Copy,
            cause,
        }
    }
}
