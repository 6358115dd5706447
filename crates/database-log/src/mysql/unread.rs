//! Handles log changes that the router cannot parse by deleting all keys of their tables. This is rate
//! limited, because a wrong database setting produces such changes continuously.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use changes::Table;

/// The minimum interval between two deletes of all cache keys of a table whose changes could not be read.
const REPEAT_MIN: Duration = Duration::from_secs(60);
/// Maximum number of tables with unreadable changes that are tracked one by one. Above it, the keys of all
/// tables are deleted.
const TABLES_MAX: usize = 1000;

#[derive(Debug, Default)]
pub(super) struct Unread {
    /// The tables whose changes could not be read, each with the reason. `None` stands for all tables.
    waiting: BTreeMap<Option<Vec<String>>, String>,
    last: Option<Instant>,
}

impl Unread {
    /// Records that a change to `table` could not be read. `None` means that any table may have changed.
    pub(super) fn add(&mut self, table: Option<&Table>, why: String) {
        let table = table.filter(|_| self.waiting.len() < TABLES_MAX);
        self.waiting.insert(table.map(|table| table.parts.clone()), why);
    }

    /// The tables whose keys are due for deletion, each with the reason.
    pub(super) fn due(&mut self, now: Instant) -> Vec<(Option<Table>, String)> {
        if self.waiting.is_empty() || self.last.is_some_and(|last| now < last + REPEAT_MIN) {
            return Vec::new();
        }
        self.last = Some(now);
        std::mem::take(&mut self.waiting)
            .into_iter()
            .map(|(table, why)| (table.map(|parts| Table { parts }), why))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use changes::Table;
    use servers::clock;

    use super::{REPEAT_MIN, Unread};

    #[test]
    fn the_first_change_counts_at_once_and_the_others_together() {
        let (mut unread, now) = (Unread::default(), clock::now());
        assert!(unread.due(now).is_empty());
        unread.add(None, "a setting".to_owned());
        assert_eq!(unread.due(now), [(None, "a setting".to_owned())]);
        let users = Table::new(["shop", "users"]);
        for _ in 0..3 {
            unread.add(Some(&users), "no columns".to_owned());
            assert!(unread.due(now + REPEAT_MIN / 2).is_empty());
        }
        let due = unread.due(now + REPEAT_MIN);
        assert_eq!(due, [(Some(users), "no columns".to_owned())]);
        assert!(unread.due(now + REPEAT_MIN * 3).is_empty());
    }
}
