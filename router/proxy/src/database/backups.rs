//! This router's [backups](super::marker::lost) of markers, and when each is compared with its server. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::marker::Millis;
use super::marker::lost::Backup;

/// Maximum number of backups. Further markers get none.
const BACKUPS_MAX: usize = 100_000;
/// The time between two checks of a marker. Most misses are answered before the first one.
const CHECK_PAUSE: Millis = 2000;
/// How long a backup outlasts its misses, so that a check follows the last store.
pub(crate) const GRACE: Millis = 2 * CHECK_PAUSE;

#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub backup: Backup,
    /// The number in front of the marker, which changes with each write.
    pub writer: u64,
    /// When the marker stops holding stores back.
    pub until: Millis,
    /// The key, and the address hash of its client. `None` if the key may be a lock, which no check may delete.
    pub checked: Option<(Bytes, u64)>,
}

#[derive(Debug, Default)]
pub struct Backups {
    /// By the name of the marker, with the time of its next check.
    entries: BTreeMap<Bytes, (Entry, Millis)>,
    ends: BTreeSet<(Millis, Bytes)>,
    checks: BTreeSet<(Millis, Bytes)>,
    /// How many markers were found to be lost, and how many got no backup.
    pub lost: u64,
    pub refused: u64,
}

impl Backups {
    pub(crate) fn get(&mut self, name: &[u8], now: Millis) -> Option<Entry> {
        self.expire(now);
        self.entries.get(name).map(|(entry, _)| entry.clone())
    }

    /// The writer of the marker that is backed up under this name.
    pub(crate) fn writer(&self, name: &[u8]) -> Option<u64> {
        self.entries.get(name).map(|(entry, _)| entry.writer)
    }

    /// Records a new state of a marker. `before` is the [`Entry::writer`] that the caller has started from. If another
    /// worker has changed the backup since, it is not removed.
    pub(crate) fn put(&mut self, name: &Bytes, entry: Entry, before: Option<u64>, now: Millis) {
        let is_needed = now < entry.until;
        let check = (is_needed || self.writer(name) == before)
            .then(|| self.remove(name))
            .flatten();
        if !is_needed {
            return;
        }
        if self.entries.len() >= BACKUPS_MAX {
            self.refused += 1;
            return;
        }
        let check = check.unwrap_or(now + CHECK_PAUSE);
        self.ends.insert((entry.until, name.clone()));
        self.checks
            .extend(entry.checked.as_ref().map(|_| (check, name.clone())));
        self.entries.insert(name.clone(), (entry, check));
    }

    /// Returns when the backup would have been checked.
    fn remove(&mut self, name: &Bytes) -> Option<Millis> {
        let (entry, check) = self.entries.remove(name)?;
        self.ends.remove(&(entry.until, name.clone()));
        self.checks.remove(&(check, name.clone()));
        Some(check)
    }

    fn expire(&mut self, now: Millis) {
        while let Some((_, name)) = self
            .ends
            .first()
            .filter(|(until, _)| until.saturating_add(GRACE) <= now)
        {
            self.remove(&name.clone());
        }
    }

    pub(crate) fn has_due(&mut self, now: Millis) -> bool {
        self.expire(now);
        self.checks.first().is_some_and(|(at, _)| *at <= now)
    }

    /// Returns the key that has waited longest for its check, with the address hash of its client.
    pub(crate) fn next_due(&mut self, now: Millis) -> Option<(Bytes, u64)> {
        let (_, name) = self.has_due(now).then(|| self.checks.pop_first())??;
        let (entry, check) = self.entries.get_mut(&name)?;
        *check = now + CHECK_PAUSE;
        self.checks.insert((*check, name));
        entry.checked.clone()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{BACKUPS_MAX, Backup, Backups, Entry, GRACE};
    use crate::database::marker::Marker;
    use crate::database::marker::lost::Birth;

    fn entry(writer: u64, until: u64) -> Entry {
        let backup = Backup {
            marker: Marker::default(),
            birth: Birth(1),
            was_restored: false,
        };
        let checked = Some((Bytes::from_static(b"key"), 0));
        Entry {
            backup,
            writer,
            until,
            checked,
        }
    }

    #[test]
    fn a_backup_is_checked_until_after_its_misses_have_ended() {
        let mut backups = Backups::default();
        let name = Bytes::from_static(b"marker");
        backups.put(&name, entry(1, 5000), None, 0);
        let checks = (0..20).filter(|second| backups.next_due(second * 1000).is_some());
        assert_eq!(checks.collect::<Vec<_>>(), [2, 4, 6, 8]);
        assert_eq!(backups.writer(&name), None);
    }

    #[test]
    fn an_answered_miss_removes_only_the_backup_that_it_has_seen() {
        let mut backups = Backups::default();
        let name = Bytes::from_static(b"marker");
        backups.put(&name, entry(2, 5000), None, 0);
        for (before, left) in [(1, Some(2)), (2, None)] {
            backups.put(&name, entry(3, 0), Some(before), 1);
            assert_eq!(backups.writer(&name), left);
        }
        assert!(!backups.has_due(3000));
    }

    #[test]
    fn backups_beyond_the_limit_are_counted() {
        let mut backups = Backups::default();
        for number in 0..=BACKUPS_MAX {
            let entry = Entry {
                checked: None,
                ..entry(1, 5000)
            };
            backups.put(&number.to_string().into(), entry, None, 0);
        }
        assert_eq!((backups.entries.len(), backups.refused), (BACKUPS_MAX, 1));
        assert!(backups.get(b"0", 5000 + GRACE).is_none() && backups.entries.is_empty());
    }
}
