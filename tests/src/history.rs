//! Records the writes to each key and decides whether a value that was read is stale.
//!
//! Each key has one writer at a time, so its writes are ordered by version number. A value is *stale* if the
//! get that returned it began after a later set or delete was acknowledged. A write whose connection broke
//! may take effect at any later time. Reading such a write is counted, but it is not stale.

use std::sync::Mutex;

/// The status of a write, as seen by the writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Pending,
    Acknowledged,
    /// The write got an error reply.
    Refused,
    /// The write got no reply.
    Unknown,
}

#[derive(Debug, Default)]
struct Key {
    /// The status of each version's write. Versions start at 1.
    fates: Vec<Fate>,
    /// The last acknowledged version.
    floor: u64,
}

/// The outcome of a finished write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Acknowledged,
    Refused,
    Unknown,
}

/// The key's latest acknowledged version at the time a get began.
#[derive(Clone, Copy, Debug)]
pub struct Since(u64);

/// Whether a value that was read is fresh or stale.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Fresh,
    /// The value is old, but the write that stored it got no reply, so that write may have taken effect late.
    Unanswered,
    Stale(String),
}

/// The write history of all keys.
#[derive(Debug)]
pub struct History(Vec<Mutex<Key>>);

impl History {
    pub fn new(keys: usize) -> Self {
        Self((0..keys).map(|_| Mutex::default()).collect())
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records the start of a write and returns its version.
    pub fn begin(&self, key: usize) -> u64 {
        let mut key = self.0[key].lock().expect("no holder panics");
        key.fates.push(Fate::Pending);
        key.fates.len() as u64
    }

    /// Records the outcome of a write.
    pub fn end(&self, key: usize, version: u64, end: End) {
        let mut key = self.0[key].lock().expect("no holder panics");
        let fate = match end {
            End::Acknowledged => {
                key.floor = key.floor.max(version);
                Fate::Acknowledged
            }
            End::Refused => Fate::Refused,
            End::Unknown => Fate::Unknown,
        };
        key.fates[usize::try_from(version - 1).expect("small")] = fate;
    }

    /// Records the key's latest acknowledged version. Call this before sending a get.
    pub fn look(&self, key: usize) -> Since {
        Since(self.0[key].lock().expect("no holder panics").floor)
    }

    /// Decides whether `version` is stale for a get that began at `since`.
    pub fn judge(&self, key: usize, since: Since, version: u64) -> Verdict {
        if version >= since.0 {
            return Verdict::Fresh;
        }
        let key = self.0[key].lock().expect("no holder panics");
        let fate = usize::try_from(version)
            .ok()
            .and_then(|version| key.fates.get(version.checked_sub(1)?));
        match fate {
            Some(Fate::Unknown) => Verdict::Unanswered,
            fate => Verdict::Stale(format!(
                "version {version} ({fate:?}) after {} was acknowledged",
                since.0
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{End, History, Verdict};

    #[test]
    fn only_what_was_overwritten_before_the_get_began_is_stale() {
        let history = History::new(1);
        let before = history.look(0);
        let first = history.begin(0);
        history.end(0, first, End::Acknowledged);
        let second = history.begin(0);
        let meanwhile = history.look(0);
        assert_eq!(history.judge(0, meanwhile, first), Verdict::Fresh);
        history.end(0, second, End::Acknowledged);
        assert_eq!(history.judge(0, before, first), Verdict::Fresh);
        assert!(matches!(
            history.judge(0, history.look(0), first),
            Verdict::Stale(_)
        ));
        let third = history.begin(0);
        history.end(0, third, End::Unknown);
        let fourth = history.begin(0);
        history.end(0, fourth, End::Acknowledged);
        assert_eq!(history.judge(0, history.look(0), third), Verdict::Unanswered);
    }
}
