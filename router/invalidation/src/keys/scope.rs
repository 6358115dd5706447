//! Describes which keys must be deleted from a server, and which keys the router is allowed to delete.

use std::fmt::Debug;
use std::sync::Arc;

use placement::selection::{self, Selection};

use crate::keys::own_items::MARKER_SUFFIX;

/// The keys that must be deleted from a server.
#[derive(Debug, Clone)]
pub enum Scope {
    Key(Box<[u8]>),
    /// The keys that match one of the patterns.
    Matching(Vec<Pattern>),
    /// The keys that the server no longer owns.
    NotOwned(Arc<dyn Rings>),
    All,
}

/// Literal parts of a key, with any bytes between them. The first part is a prefix and the last a suffix.
/// Either may be empty. A single part must equal the key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern(pub Vec<Vec<u8>>);

impl Pattern {
    /// Whether the pattern covers the key. It never covers a marker, which must outlast the delete of its key.
    pub fn matches(&self, key: &[u8]) -> bool {
        selection::matches(&self.0, key) && memchr::memmem::find(key, MARKER_SUFFIX).is_none()
    }

    /// The keys that one of the patterns covers.
    pub(crate) fn keys_of(patterns: &[Self]) -> Selection {
        let any = patterns
            .iter()
            .map(|pattern| Selection::Matching(pattern.0.clone()));
        Selection::Any(any.collect()).without(Selection::Matching(vec![
            Vec::new(),
            MARKER_SUFFIX.to_vec(),
            Vec::new(),
        ]))
    }
}

/// Which keys a server owns now, and which it owned before.
pub trait Rings: Debug + Send + Sync {
    /// Whether the key must be deleted from the server.
    fn is_due(&self, key: &[u8]) -> bool;
    /// Whether no current or earlier server list maps the key to this server.
    fn is_stray(&self, key: &[u8]) -> bool;
    /// Whether all keys must be deleted from the server, so that `flush_all` can do the work.
    fn keeps_nothing(&self) -> bool;
    /// The keys that are due, for a `cache-node` to find. With `None`, the router reads its whole key list.
    fn due_keys(&self) -> Option<Selection> {
        None
    }
    /// The same for the keys that are stray.
    fn stray_keys(&self) -> Option<Selection> {
        None
    }
}

/// `--own-keys`: the prefixes of the keys that the router may delete on servers that other programs use too.
/// Without a prefix, it may delete all keys.
#[derive(Debug, Clone, Default)]
pub struct OwnKeys(Arc<[Vec<u8>]>);

impl OwnKeys {
    pub fn beginning_with(prefixes: impl IntoIterator<Item = String>) -> Self {
        let prefixes = prefixes.into_iter().filter(|prefix| !prefix.is_empty());
        Self(prefixes.map(String::into_bytes).collect())
    }

    /// Whether the router may delete every key, and so send `flush_all`.
    pub fn are_all(&self) -> bool {
        self.0.is_empty()
    }

    /// One pattern for each prefix.
    pub fn patterns(&self) -> Vec<Pattern> {
        let pattern = |prefix: &Vec<u8>| Pattern(vec![prefix.clone(), Vec::new()]);
        self.0.iter().map(pattern).collect()
    }

    pub(crate) fn keys(&self) -> Selection {
        match self.are_all() {
            true => Selection::All(Vec::new()),
            false => Selection::Any(
                self.0
                    .iter()
                    .map(|prefix| Selection::beginning_with(prefix))
                    .collect(),
            ),
        }
    }

    /// The name of the counter that shows a reverted server. Routers with other prefixes have another one, because they
    /// must notice a revert and delete their keys themselves.
    pub(crate) fn counter_name(&self) -> String {
        let mut prefixes = self.0.to_vec();
        prefixes.sort();
        let hash = crc32fast::hash(&prefixes.join(&b' '));
        format!("hearth.notices.counter.{hash:08x}")
    }

    pub fn have(&self, key: &[u8]) -> bool {
        self.are_all() || self.0.iter().any(|prefix| key.starts_with(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::{OwnKeys, Pattern};

    #[test]
    fn a_pattern_matches_its_parts_in_order_and_without_overlap() {
        for (pattern, key, matches) in [
            ("user:*", "user:1", true),
            ("user:*", "user:", true),
            ("user:*", "a:user:1", false),
            ("*:name", "user:1:name", true),
            ("a*b*c", "a-b-c", true),
            ("a*b*c*d", "a-c-b-d", false),
            ("ab*bc", "abc", false),
            ("all", "all", true),
            ("all", "all2", false),
            ("*", "", true),
        ] {
            let parts = pattern.split('*').map(|part| part.as_bytes().to_vec());
            let found = Pattern(parts.collect()).matches(key.as_bytes());
            assert_eq!(found, matches, "{pattern} and {key}");
        }
        let selector = Pattern::keys_of(&[Pattern(vec![b"a".to_vec(), Vec::new()])])
            .selector()
            .unwrap();
        for (key, matches) in [("a1", true), ("b1", false), ("a1|#|hearth.misses", false)] {
            assert_eq!(selector.has(key.as_bytes()), matches, "{key}");
        }
    }

    #[test]
    fn own_keys_are_known_by_their_prefixes() {
        let all = OwnKeys::default();
        let some = OwnKeys::beginning_with(["shop:".to_owned(), "cart:".to_owned()]);
        assert!(all.are_all() && all.have(b"other:1"));
        assert!(some.have(b"shop:1") && some.have(b"cart:") && !some.have(b"other:1") && !some.have(b"shop"));
    }
}
