//! `stats detail`: while enabled, counts requests by the key prefix before the delimiter.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BytesMut;
use parking_lot::Mutex;

/// Maximum number of key prefixes that `stats detail` counts. So many prefixes suggest that the delimiter is
/// wrong.
const PREFIXES_MAX: usize = 10_000;
/// The lines of a dump that are written under one lock.
const LINES_AT_ONCE: usize = 64;

/// Request counts per prefix, and whether counting is enabled.
#[derive(Debug)]
pub(crate) struct Prefixes {
    is_on: AtomicBool,
    delimiter: u8,
    table: Mutex<BTreeMap<Box<[u8]>, Counts>>,
}

#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    gets: u64,
    hits: u64,
    sets: u64,
    deletes: u64,
}

/// The kind of access to a key that `stats detail` counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Use {
    Get { hit: bool },
    Set,
    Delete,
}

impl Prefixes {
    pub(crate) fn new(is_on: bool, delimiter: u8) -> Self {
        Self {
            is_on: AtomicBool::new(is_on),
            delimiter,
            table: Mutex::default(),
        }
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Turns counting on or off. Existing counts are kept.
    pub(crate) fn turn(&self, on: bool) {
        self.is_on.store(on, Ordering::Relaxed);
    }

    /// Counts one access under the key's prefix. A key without the delimiter is not counted.
    pub(crate) fn count(&self, key: &[u8], what: Use) {
        if !self.is_on() {
            return;
        }
        let Some(end) = key.iter().position(|byte| *byte == self.delimiter) else {
            return;
        };
        let prefix = &key[..end];
        let mut table = self.table.lock();
        if !table.contains_key(prefix) {
            if table.len() >= PREFIXES_MAX {
                return;
            }
            table.insert(prefix.into(), Counts::default());
        }
        let Some(counts) = table.get_mut(prefix) else {
            return;
        };
        match what {
            Use::Get { hit } => {
                counts.gets += 1;
                counts.hits += u64::from(hit);
            }
            Use::Set => counts.sets += 1,
            Use::Delete => counts.deletes += 1,
        }
    }

    /// Writes one `PREFIX` line per prefix.
    pub(crate) fn dump(&self, out: &mut BytesMut) {
        let mut last = self.dump_after(None, out);
        while last.is_some() {
            last = self.dump_after(last.as_deref(), out);
        }
    }

    /// Writes the lines of the next few prefixes after `last`. Returns the last of them, if there are any.
    pub(crate) fn dump_after(&self, last: Option<&[u8]>, out: &mut BytesMut) -> Option<Box<[u8]>> {
        let table = self.table.lock();
        let mut written = None;
        let after = (last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        for (prefix, counts) in table.range::<[u8], _>(after).take(LINES_AT_ONCE) {
            written = Some(prefix);
            out.extend_from_slice(b"PREFIX ");
            out.extend_from_slice(prefix);
            for (name, count) in [
                (" get ", counts.gets),
                (" hit ", counts.hits),
                (" set ", counts.sets),
                (" del ", counts.deletes),
            ] {
                out.extend_from_slice(name.as_bytes());
                protocol::encode::number(out, count);
            }
            out.extend_from_slice(b"\r\n");
        }
        written.cloned()
    }

    /// Clears all prefix counts, for `stats reset`.
    pub(crate) fn reset(&self) {
        self.table.lock().clear();
    }
}

/// The key's prefix, up to and including the delimiter or else another common separator. Empty if there is
/// none.
#[must_use]
pub fn group(key: &[u8], delimiter: u8) -> &[u8] {
    let end = key.iter().position(|byte| *byte == delimiter);
    let end = end.or_else(|| key.iter().position(|byte| b":/_-.|#".contains(byte)));
    end.map_or(b"", |end| &key[..=end])
}

#[cfg(test)]
mod tests {
    use super::{PREFIXES_MAX, Prefixes, Use, group};
    use bytes::BytesMut;

    fn dump(prefixes: &Prefixes) -> String {
        let mut out = BytesMut::new();
        prefixes.dump(&mut out);
        String::from_utf8(out.to_vec()).unwrap()
    }

    #[test]
    fn keys_are_counted_by_what_stands_before_the_delimiter_while_counting_is_on() {
        let prefixes = Prefixes::new(false, b':');
        prefixes.count(b"foo:1", Use::Set);
        prefixes.turn(true);
        prefixes.count(b"foo:1", Use::Set);
        prefixes.count(b"foo:2:3", Use::Get { hit: true });
        prefixes.count(b"foo:", Use::Get { hit: false });
        prefixes.count(b"foo:4", Use::Delete);
        prefixes.count(b"plain", Use::Set);
        prefixes.turn(false);
        prefixes.count(b"foo:1", Use::Set);
        assert_eq!(dump(&prefixes), "PREFIX foo get 2 hit 1 set 1 del 1\r\n");
        prefixes.reset();
        assert_eq!(dump(&prefixes), "");
    }

    #[test]
    fn a_key_belongs_to_the_group_before_its_first_delimiter() {
        for (key, expected) in [
            ("user:1:name", "user:"),
            ("user_1:name", "user_1:"),
            ("session/7", "session/"),
            ("memtier-77", "memtier-"),
            ("plain", ""),
            ("", ""),
        ] {
            assert_eq!(group(key.as_bytes(), b':'), expected.as_bytes(), "{key}");
        }
    }

    #[test]
    fn prefixes_are_bounded() {
        let prefixes = Prefixes::new(true, b'.');
        for number in 0..PREFIXES_MAX + 5 {
            prefixes.count(format!("{number}.").as_bytes(), Use::Set);
        }
        assert_eq!(dump(&prefixes).lines().count(), PREFIXES_MAX);
    }
}
