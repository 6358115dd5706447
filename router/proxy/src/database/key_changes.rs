//! Turns the key templates of a rule into patterns for the keys on the servers, which routes may have changed.
//!
//! This module does not know which routes a key passes through. The patterns therefore cover every
//! combination of key rewrites, and may match other keys too.

use std::collections::BTreeSet;

use invalidation::Pattern;

/// Maximum number of rewritten variants of one key template. Above it, a pattern that matches every key is used
/// instead.
const VARIANTS_MAX: usize = 256;

/// A key pattern, given as its literal parts. Any bytes may appear between two parts.
type Parts = Vec<Vec<u8>>;

/// The ways in which a configuration's routes may rewrite a key before it reaches a server.
#[derive(Debug, Clone, Default)]
pub struct KeyChanges {
    pub strips_routing_prefix: bool,
    pub adds_prefix: bool,
    pub adds_suffix: bool,
    /// Whether a route may insert text into a key before the hash stop (`|#|`).
    pub splits_keys: bool,
    /// Whether shard splitting may insert letters into a key, between a digit and a colon.
    pub splits_shards: bool,
    /// The key prefix replacements that routes make, with those of inner routes first.
    pub replacements: Vec<Replacement>,
}

/// A route's rewrite that replaces the start of a key with `new`.
#[derive(Debug, Clone)]
pub struct Replacement {
    /// The key prefix that is replaced. `None` stands for any bytes of the same length as `new`.
    pub old: Option<Vec<u8>>,
    pub new: Vec<u8>,
}

impl KeyChanges {
    /// Whether a route does more to a key than to remove its routing prefix.
    pub const fn has_rewrite(&self) -> bool {
        self.adds_prefix
            || self.adds_suffix
            || self.splits_keys
            || self.splits_shards
            || !self.replacements.is_empty()
    }

    /// Returns patterns that cover every key into which the routes could rewrite a key that matches `template`.
    pub fn patterns(&self, template: Pattern) -> Vec<Pattern> {
        if host::without(host::Rule::TruncateFollowsChangedKeys) {
            return vec![template];
        }
        let is_open = self.adds_prefix || !self.replacements.is_empty();
        let mut variants = BTreeSet::new();
        if self.strips_routing_prefix || is_open {
            variants.extend(without_routing_prefix(&template.0));
        }
        variants.insert(template.0);
        for replacement in self.replacements.iter().rev() {
            let replaced: Vec<Parts> = variants.iter().flat_map(|parts| replacement.of(parts)).collect();
            variants.extend(replaced);
            if variants.len() > VARIANTS_MAX {
                return vec![Pattern(vec![Vec::new(); 2])];
            }
        }
        let widen = |parts: Parts| {
            let start = is_open.then(Vec::new);
            let end = (self.adds_suffix || self.splits_keys || self.splits_shards).then(Vec::new);
            let pieces = parts.iter().flat_map(|part| self.pieces(part));
            tidy(start.into_iter().chain(pieces).chain(end).collect())
        };
        variants.into_iter().map(widen).collect()
    }

    /// Splits a literal part of a key pattern at each position where a route may insert text.
    fn pieces(&self, part: &[u8]) -> Parts {
        let mut pieces = Parts::new();
        let mut piece = Vec::new();
        let mut is_after_digit = false;
        for byte in part {
            if self.splits_keys && *byte == b'|' || self.splits_shards && *byte == b':' && is_after_digit {
                pieces.push(std::mem::take(&mut piece));
            }
            piece.push(*byte);
            is_after_digit = byte.is_ascii_digit();
        }
        pieces.push(piece);
        pieces
    }
}

impl Replacement {
    fn of(&self, parts: &Parts) -> Vec<Parts> {
        let Some((head, rest)) = parts.split_first() else {
            return Vec::new();
        };
        // An outer route may have prepended the first part of the prefix that this route replaces. The key
        // therefore only has to start with the last part of that prefix.
        let lengths: Vec<usize> = match &self.old {
            None => vec![self.new.len()],
            Some(old) => {
                let ends = (0..old.len()).map(|start| &old[start..]);
                let ends = ends.filter(|end| head.starts_with(end) || end.starts_with(head));
                ends.map(<[u8]>::len).collect()
            }
        };
        let replace = |length: usize| match head.get(length..) {
            Some(left) => [&[self.new.clone(), left.to_vec()], rest].concat(),
            // The prefix that the route replaces reaches into a part of the key that a database column fills.
            // Any bytes may therefore follow the new prefix.
            None => vec![self.new.clone(), Vec::new()],
        };
        lengths.into_iter().map(replace).collect()
    }
}

/// Returns the key pattern without its routing prefix (`/region/cluster/`), or `None` if it does not start with
/// a slash.
fn without_routing_prefix(parts: &Parts) -> Option<Parts> {
    parts.first().filter(|head| head.starts_with(b"/"))?;
    let slashes = parts
        .iter()
        .enumerate()
        .flat_map(|(number, part)| memchr::memchr_iter(b'/', part).map(move |at| (number, at)));
    let Some((number, at)) = { slashes }.nth(2) else {
        return Some(vec![Vec::new(); 2]);
    };
    // A column's value may contain slashes, so the routing prefix may end earlier. Allow any bytes at the
    // start.
    let start = (number > 0).then(Vec::new);
    let behind = start.into_iter().chain([parts[number][at + 1..].to_vec()]);
    Some(behind.chain(parts[number + 1..].iter().cloned()).collect())
}

/// Builds a key pattern from its literal parts. Empty parts in the middle are dropped, because they do not
/// restrict the match.
fn tidy(parts: Parts) -> Pattern {
    let last = parts.len().saturating_sub(1);
    let parts = parts.into_iter().enumerate();
    let kept = parts.filter(|(number, part)| *number == 0 || *number == last || !part.is_empty());
    Pattern(kept.map(|(_, part)| part).collect())
}
