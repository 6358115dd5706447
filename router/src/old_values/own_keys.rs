//! `--own-keys`: the keys that this router may delete on servers that other programs use, too.

use std::sync::Arc;

/// Keys that belong to this router on servers that others use, too: those that begin so. None: all keys.
#[derive(Debug, Clone, Default)]
pub(crate) struct OwnKeys(Arc<[Vec<u8>]>);

impl OwnKeys {
    /// Those that begin with one of `prefixes`; all without any.
    pub(crate) fn beginning_with(prefixes: impl IntoIterator<Item = String>) -> Self {
        Self(
            prefixes
                .into_iter()
                .filter(|prefix| !prefix.is_empty())
                .map(String::into_bytes)
                .collect(),
        )
    }

    pub(crate) fn are_all(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn have(&self, key: &[u8]) -> bool {
        self.are_all() || self.0.iter().any(|prefix| key.starts_with(prefix))
    }
}

/// Whether a line of `metadump`, `mgdump` or `cachedump` lists a key in which routers keep their own state.
pub(crate) fn lists_router_state(line: &[u8]) -> bool {
    let starts: [&[u8]; 3] = [b"key=", b"mg ", b"ITEM "];
    let key = starts.iter().find_map(|start| line.strip_prefix(*start));
    key.is_some_and(|key| key.starts_with(b"hearth.debts") || key.starts_with(b"hearth.routers"))
}
