//! The ledger's records at the coordinator, and the decisions that follow from them. This module does no I/O.
//!
//! ```text
//! notice/PROCESS          the statement of that process
//! reader/PROCESS          up to which revision it obeys the notices; deleted with its session
//! pending/ROUTER/SERVER   a [`Mark`], which is only read and removed
//! router/PROCESS          it belongs to the cluster, also for a while after its session has ended
//! ```

use std::collections::{BTreeMap, BTreeSet};

use coordination::store::{Revision, Snapshot, StoreError};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use crate::notices::statement::Statement;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reader {
    /// The router's new reads respect all pending deletes that were announced up to this coordinator revision.
    pub heard: Revision,
    /// Always true. Without it, a router of 0.6.0 does not wait for this router's acknowledgement.
    #[serde(default)]
    pub notices: bool,
}

/// A record that closes a whole server. A store can still have some from 0.6.0 or older.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct Mark {
    /// The router process that has pending deletes for the server.
    pub by: String,
    /// Whether the process also has a statement with the keys. Otherwise they are unknown.
    #[serde(default)]
    pub notice: bool,
}

/// Coordinator records of one kind, by name, each with the revision of its last write.
pub(crate) type Found<T> = BTreeMap<String, (Revision, T)>;

/// Parses those records of `snapshot` whose keys begin with `prefix`.
fn parse_kind<T: DeserializeOwned>(prefix: &str, snapshot: &Snapshot) -> Result<Found<T>, StoreError> {
    let records = snapshot.records.iter().filter_map(|record| {
        let name = record.key.strip_prefix(prefix)?;
        Some(match serde_json::from_str(&record.value) {
            Ok(value) => Ok((name.to_owned(), (record.revision, value))),
            Err(error) => Err(StoreError::Refused(format!("{}: {error}", record.key))),
        })
    });
    records.collect()
}

#[derive(Debug, Default)]
pub(crate) struct Records {
    /// The coordinator revision of this read. All records here are at least that new.
    pub revision: Revision,
    pub readers: Found<Reader>,
    /// Whether `readers` holds the acknowledgement records of all routers, and not only this router's.
    pub has_all_readers: bool,
    pub marks: Found<Mark>,
    pub statements: Found<Statement>,
    pub members: BTreeSet<String>,
}

impl Records {
    /// Picks the ledger's records from a read of the cluster whose keys begin with `prefix`.
    pub(crate) fn parse(
        prefix: &str,
        snapshot: &Snapshot,
        has_all_readers: bool,
    ) -> Result<Self, StoreError> {
        let members: Found<IgnoredAny> = parse_kind(&format!("{prefix}router/"), snapshot)?;
        Ok(Self {
            revision: snapshot.revision,
            readers: parse_kind(&format!("{prefix}reader/"), snapshot)?,
            has_all_readers,
            marks: parse_kind(&format!("{prefix}pending/"), snapshot)?,
            statements: parse_kind(&format!("{prefix}notice/"), snapshot)?,
            members: members.into_keys().collect(),
        })
    }

    /// Whether this process has a session, or a later one with the same state directory has.
    pub(crate) fn has_reader_like(&self, process: &str) -> bool {
        let router = process.split('-').next();
        self.readers
            .keys()
            .any(|reader| reader.split('-').next() == router)
    }

    /// The newest coordinator revision at which another router announced pending deletes. `process` must
    /// acknowledge it, because that router may be waiting.
    pub(crate) fn to_acknowledge(&self, process: &str) -> Revision {
        let statements = self
            .statements
            .iter()
            .filter(|(by, (_, statement))| *by != process && !statement.notices.is_empty());
        statements.map(|(_, (revision, _))| *revision).max().unwrap_or(0)
    }

    /// The revision up to which all other routers have acknowledged announcements. `out_of_touch` adds routers
    /// without a session. `is_own` matches this router.
    pub(crate) fn heard_by_all<'a>(
        &'a self,
        out_of_touch: impl Iterator<Item = &'a String>,
        is_own: impl Fn(&str) -> bool,
    ) -> Revision {
        let all = self.members.iter().chain(self.readers.keys()).chain(out_of_touch);
        let heard = all
            .filter(|process| !is_own(process))
            .map(|process| self.readers.get(process).map_or(0, |(_, reader)| reader.heard));
        heard.min().unwrap_or(Revision::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::{Reader, Records};

    #[test]
    fn a_notice_is_known_when_every_router_that_may_read_has_acknowledged_it() {
        let reader = |heard| Reader { heard, notices: true };
        for (what, readers, members, out_of_touch, expected) in [
            ("alone", vec![], vec![], vec![], u64::MAX),
            (
                "the slowest counts",
                vec![("b", reader(7)), ("c", reader(5))],
                vec!["b"],
                vec![],
                5,
            ),
            (
                "a lost router may still read",
                vec![("b", reader(7))],
                vec!["b", "c"],
                vec![],
                0,
            ),
            (
                "so may one on the servers",
                vec![("b", reader(7))],
                vec!["b"],
                vec!["c"],
                0,
            ),
            (
                "a predecessor has ended",
                vec![("a-1", reader(1))],
                vec!["a-1"],
                vec![],
                u64::MAX,
            ),
        ] {
            let records = Records {
                readers: readers
                    .into_iter()
                    .map(|(name, reader)| (name.to_owned(), (1, reader)))
                    .collect(),
                members: members.into_iter().map(str::to_owned).collect(),
                ..Records::default()
            };
            let out_of_touch: Vec<String> = out_of_touch.into_iter().map(str::to_owned).collect();
            let is_own = |process: &str| process.starts_with("a-");
            let heard = records.heard_by_all(out_of_touch.iter(), is_own);
            assert_eq!(heard, expected, "{what}");
        }
    }
}
