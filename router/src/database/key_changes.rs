//! Turns the key templates of a rule into patterns for the keys on the servers, which routes may have changed.
//!
//! It is not known here which routes a key passes. The patterns therefore cover every combination, and may
//! match other keys too.

use std::collections::BTreeSet;

use invalidation::Pattern;

/// With more variants of one template, the pattern matches every key.
const VARIANTS_MAX: usize = 256;

/// The literal parts of a key, with any bytes between them.
type Parts = Vec<Vec<u8>>;

/// What the routes of a configuration can do to a key.
#[derive(Debug, Clone, Default)]
pub(crate) struct KeyChanges {
    pub strips_routing_prefix: bool,
    pub adds_prefix: bool,
    pub adds_suffix: bool,
    /// Text may be inserted before a hash stop.
    pub splits_keys: bool,
    /// Letters may be inserted between a digit and a colon.
    pub splits_shards: bool,
    /// Inner routes come first.
    pub replacements: Vec<Replacement>,
}

/// A route that puts `new` in the place of the start of a key.
#[derive(Debug, Clone)]
pub(crate) struct Replacement {
    /// `None` stands for any bytes of the same length as `new`.
    pub old: Option<Vec<u8>>,
    pub new: Vec<u8>,
}

impl KeyChanges {
    /// Patterns for all keys that routes can make of a key that matches `template`.
    pub(crate) fn patterns(&self, template: Pattern) -> Vec<Pattern> {
        if host::without("a truncate follows changed keys") {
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

    /// Cuts a literal part where a route may insert text.
    fn pieces(&self, part: &[u8]) -> Parts {
        let mut pieces = Parts::new();
        let (mut piece, mut is_after_digit) = (Vec::new(), false);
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
        // An outer route may have added a prefix, so the end of the old text is enough for a match.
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
            // The replaced text reaches into a column, and perhaps beyond it.
            None => vec![self.new.clone(), Vec::new()],
        };
        lengths.into_iter().map(replace).collect()
    }
}

/// The key behind `/region/cluster/`, if the template starts with a slash.
fn without_routing_prefix(parts: &Parts) -> Option<Parts> {
    parts.first().filter(|head| head.starts_with(b"/"))?;
    let slashes = parts
        .iter()
        .enumerate()
        .flat_map(|(number, part)| memchr::memchr_iter(b'/', part).map(move |at| (number, at)));
    let Some((number, at)) = { slashes }.nth(2) else {
        return Some(vec![Vec::new(); 2]);
    };
    // A column may hold slashes, and the prefix then ends earlier.
    let start = (number > 0).then(Vec::new);
    let behind = start.into_iter().chain([parts[number][at + 1..].to_vec()]);
    Some(behind.chain(parts[number + 1..].iter().cloned()).collect())
}

/// Drops the empty parts in the middle, which match anything.
fn tidy(parts: Parts) -> Pattern {
    let last = parts.len().saturating_sub(1);
    let parts = parts.into_iter().enumerate();
    let kept = parts.filter(|(number, part)| *number == 0 || *number == last || !part.is_empty());
    Pattern(kept.map(|(_, part)| part).collect())
}
