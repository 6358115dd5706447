//! Remembers the sets and deletes that the router has refused, until they are [cleaned up](super::clean_up). This module
//! does no I/O.
//!
//! Most applications ignore the reply to a `set`, so its key may still have a stale value. All workers share the table,
//! because a later write of the key makes the clean-up needless, whichever worker gets it.

use std::collections::BTreeMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use ahash::AHashMap;
use bytes::Bytes;
use invalidation::ServerBacklog;
use parking_lot::Mutex;
use protocol::{Exptime, UnixSeconds};

use crate::wire::request::{CopiedItem, KeyRequest, Op, OwnedRequest, RequestRef};

/// The most keys in the table.
const KEYS_MAX: usize = 65_536;
/// The most keys that one search for a batch looks at.
const SEARCHED_MAX: usize = 1024;

/// Identifies a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Content {
    checksum: u64,
    flags: u32,
}

impl Content {
    fn of(flags: u32, data: &[u8]) -> Self {
        let checksum = placement::spooky64(data);
        Self { checksum, flags }
    }
}

/// What a `set` would have stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Digest {
    content: Content,
    ttl: Option<u64>,
}

impl Digest {
    /// `None` for other writes than a `set`, and for one whose item expires at once.
    fn of(request: &RequestRef<'_>, now: UnixSeconds) -> Option<Self> {
        let digest = |flags, Exptime(exptime), data: &[u8]| {
            let seconds = u64::try_from(exptime).ok()?;
            let ttl = match exptime {
                0 => None,
                ..=Exptime::RELATIVE_MAX => Some(seconds),
                _ => Some(seconds.checked_sub(now.0)?),
            };
            let content = Content::of(flags, data);
            Some(Self { content, ttl })
        };
        let of_set = |single: KeyRequest<'_>| match single {
            _ if request.op != Op::Set => None,
            KeyRequest::Store(store) => digest(store.flags, store.exptime, store.data),
            KeyRequest::MetaSet(set) => digest(set.client_flags, set.exptime, set.data),
            _ => None,
        };
        request.read(of_set).flatten()
    }

    /// Whether `item` can stand for the `set`. It must not live much longer, but a server may add jitter.
    fn fits(self, item: &CopiedItem) -> bool {
        let ends_in_time = |ttl: u64| item.ttl.is_some_and(|left| left <= ttl + ttl / 2);
        !item.is_stale
            && self.ttl.is_none_or(ends_in_time)
            && self.content == Content::of(item.flags, &item.data)
    }
}

/// The last refused write of a key.
#[derive(Debug, Clone)]
pub(crate) struct Refused {
    pub key: Bytes,
    /// Equal for all spellings of the key whose routing prefixes lead to the same item.
    pub name: Bytes,
    op: Op,
    from: u64,
    routing_prefix: Bytes,
    /// An item that fits it may stay.
    pub digest: Option<Digest>,
    /// The server that was too busy for the write.
    pub busy: Option<Arc<ServerBacklog>>,
    /// When the first write was refused, in the microseconds of the process.
    pub since_us: u64,
    /// Whether this is, or stands for, a delete whose client has got no error. Not even a member that was cut off forgets it.
    pub is_owed: bool,
    /// Tells this write from a later one.
    number: u64,
    /// Its place in the line. `None` while a worker checks the key.
    place: Option<u64>,
}

impl Refused {
    pub(crate) fn new(request: &RequestRef<'_>, name: &[u8], now: UnixSeconds, now_us: u64) -> Self {
        Self {
            key: Bytes::copy_from_slice(request.key),
            name: Bytes::copy_from_slice(name),
            op: if request.op == Op::Delete {
                Op::Delete
            } else {
                Op::Set
            },
            from: request.from,
            routing_prefix: Bytes::copy_from_slice(request.routing_prefix()),
            digest: Digest::of(request, now),
            busy: None,
            since_us: now_us,
            is_owed: false,
            number: 0,
            place: None,
        }
    }

    /// Whether `item` is what this write would have stored, so that it may stay.
    pub(crate) fn spares(&self, item: &CopiedItem) -> bool {
        self.digest.is_some_and(|digest| digest.fits(item))
    }

    /// A request that takes the way of the write.
    pub(crate) fn sample(&self) -> OwnedRequest {
        OwnedRequest {
            from: self.from,
            routing_prefix: self.routing_prefix.clone(),
            ..OwnedRequest::sample(self.op, &self.key)
        }
    }
}

#[derive(Default)]
struct Table {
    by_key: AHashMap<Bytes, Refused>,
    line: BTreeMap<u64, Bytes>,
    count: u64,
}

#[derive(Default)]
pub(crate) struct RefusedWrites {
    table: Mutex<Table>,
    has_any: AtomicBool,
}

impl RefusedWrites {
    /// This is all that a write costs on a good day.
    #[inline]
    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Relaxed)
    }

    fn change<R>(&self, change: impl FnOnce(&mut Table) -> R) -> R {
        let mut table = self.table.lock();
        let result = change(&mut table);
        if table.by_key.is_empty() && table.by_key.capacity() > SEARCHED_MAX {
            table.by_key = AHashMap::new();
        }
        self.has_any.store(!table.by_key.is_empty(), Relaxed);
        result
    }

    /// Returns false if the table is full.
    pub(crate) fn add(&self, mut refused: Refused) -> bool {
        self.change(|Table { by_key, line, count }| {
            *count += 1;
            refused.number = *count;
            refused.place = Some(*count);
            let is_full = by_key.len() >= KEYS_MAX;
            match by_key.entry(refused.name.clone()) {
                Entry::Vacant(_) if is_full => return false,
                Entry::Occupied(mut earlier) if earlier.get().place.is_some() => {
                    refused.since_us = earlier.get().since_us;
                    refused.is_owed |= earlier.get().is_owed;
                    refused.place = earlier.get().place;
                    earlier.insert(refused);
                }
                entry => {
                    line.insert(*count, refused.name.clone());
                    entry.insert_entry(refused);
                }
            }
            true
        })
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<Refused> {
        self.table.lock().by_key.get(name).cloned()
    }

    /// Forgets a key, because a later write takes care of its stale value.
    pub(crate) fn forget(&self, key: &[u8]) {
        self.change(|table| {
            let place = table.by_key.remove(key).and_then(|refused| refused.place);
            place.map(|place| table.line.remove(&place));
        });
    }

    /// Takes up to `most` keys out of the line that are due. Call [`Self::end`] for each.
    pub(crate) fn next(&self, most: usize, is_due: impl Fn(&Refused) -> bool) -> Vec<Refused> {
        self.change(|Table { by_key, line, count }| {
            let mut batch = Vec::new();
            for _ in 0..line.len().min(SEARCHED_MAX) {
                let Some((_, key)) = (batch.len() < most).then(|| line.pop_first()).flatten() else {
                    break;
                };
                let refused = by_key.get_mut(&key).expect("each key in the line has its entry");
                *count += 1;
                refused.place = (!is_due(refused)).then_some(*count);
                match refused.place {
                    Some(place) => drop(line.insert(place, key)),
                    None => batch.push(refused.clone()),
                }
            }
            batch
        })
    }

    /// Whether no later write of the key has come.
    pub(crate) fn is_last(&self, refused: &Refused) -> bool {
        let table = self.table.lock();
        (table.by_key.get(&refused.name)).is_some_and(|last| last.number == refused.number)
    }

    /// Forgets a refused write. Returns false if a later write has come.
    pub(crate) fn end(&self, refused: &Refused) -> bool {
        self.change(|table| match table.by_key.entry(refused.name.clone()) {
            Entry::Occupied(last) if last.get().number == refused.number => {
                last.remove().place.map(|place| table.line.remove(&place));
                true
            }
            _ => false,
        })
    }

    /// Empties the table, including the keys that are being checked.
    pub(crate) fn take_all(&self) -> Vec<Refused> {
        self.change(|table| {
            let mut all = Vec::from_iter(table.by_key.drain().map(|(_, refused)| refused));
            all.sort_unstable_by_key(|refused| refused.number);
            table.line.clear();
            all
        })
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    const NOW: UnixSeconds = UnixSeconds(1_800_000_000);

    fn refused(line: &str) -> Refused {
        let request = Rc::new(OwnedRequest::spelled(line));
        Refused::new(&RequestRef::from(&request), &request.key, NOW, 0)
    }

    #[test]
    fn an_item_stays_only_if_the_refused_set_would_have_stored_the_same() {
        let item = CopiedItem {
            flags: 7,
            ttl: Some(60),
            data: Bytes::from_static(b"x"),
            is_stale: false,
        };
        for (write, stays) in [
            ("set k 7 60 1~x~", true),
            ("set k 7 0 1~x~", true),
            ("set k 7 1800000060 1~x~", true),
            ("ms k 1 F7 T55~x~", true),
            ("set k 7 60 1~y~", false),
            ("set k 8 60 1~x~", false),
            ("set k 7 5 1~x~", false),
            ("set k 7 -1 1~x~", false),
            ("set k 7 1700000000 1~x~", false),
            ("append k 7 60 1~x~", false),
            ("delete k~", false),
        ] {
            assert_eq!(refused(write).spares(&item), stays, "{write}");
        }
    }

    #[test]
    fn only_the_last_write_of_a_key_is_cleaned_up() {
        let table = RefusedWrites::default();
        for write in ["set a 0 0 1~x~", "set b 0 0 1~x~", "set c 0 0 1~x~", "delete a~"] {
            assert!(table.add(refused(write)));
        }
        table.forget(b"b");
        let batch = table.next(9, |_| true);
        let [a, c] = &batch[..] else { panic!("{batch:?}") };
        assert!(a.digest.is_none() && table.next(9, |_| true).is_empty());

        table.add(refused("set c 0 0 1~y~"));
        assert!(table.end(a) && !table.is_last(c) && !table.end(c));
        assert!(table.next(9, |_| false).is_empty());
        assert!(table.end(&table.next(9, |_| true)[0]) && !table.has_any());
    }

    #[test]
    fn a_full_table_takes_only_the_keys_that_it_has() {
        let table = RefusedWrites::default();
        let write = refused("delete k~");
        let add = |number: usize| {
            let name = number.to_string().into();
            table.add(Refused {
                name,
                ..write.clone()
            })
        };
        assert!((0..KEYS_MAX).all(add) && !add(KEYS_MAX) && add(0));
        assert_eq!(table.take_all().len(), KEYS_MAX);
    }
}
