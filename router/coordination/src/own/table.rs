//! The records and sessions of a store, and the operations on them. It uses no files or sockets.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::store::{Record, Revision, SessionId, Snapshot, StoreError, Swap, Swapped};

/// The name of the [part](Table::to_parts) with all but the records, and what stands before the key of a record.
const REST: &str = "table";
const RECORD: &str = "record ";
/// Maximum TTL of a session.
const TTL_MAX: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    value: String,
    revision: Revision,
    session: Option<SessionId>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    revision: Revision,
    records: BTreeMap<String, Entry>,
    /// How long each session lasts after it was renewed.
    sessions: BTreeMap<SessionId, Duration>,
    /// When each session expires unless it is renewed. After a restart, saved sessions get a full TTL.
    #[serde(skip)]
    ends: BTreeMap<SessionId, Instant>,
}

impl Table {
    /// An empty table that starts at revision `first`, which should exceed all revisions of earlier tables.
    pub fn new(first: Revision) -> Self {
        Self {
            revision: first,
            ..Self::default()
        }
    }

    /// An empty table whose revision exceeds those of all earlier tables, so that routers do not confuse them.
    pub(crate) fn after_all_earlier() -> Self {
        Self::new(u64::try_from(servers::clock::unix().as_micros()).unwrap_or_default())
    }

    /// The table as JSON texts, of which a change touches few.
    pub fn to_parts(&self) -> BTreeMap<String, String> {
        fn json(part: &impl Serialize) -> String {
            serde_json::to_string(part).expect("a table has nothing that JSON has not")
        }
        let rest = Self {
            sessions: self.sessions.clone(),
            ..Self::new(self.revision)
        };
        let records = (self.records.iter()).map(|(key, entry)| (format!("{RECORD}{key}"), json(entry)));
        records.chain([(REST.to_owned(), json(&rest))]).collect()
    }

    /// `None` unless [`Self::to_parts`] has made them.
    pub fn of_parts(parts: &BTreeMap<String, String>) -> Option<Self> {
        let mut table: Self = serde_json::from_str(parts.get(REST)?).ok()?;
        for (name, entry) in parts {
            if let Some(key) = name.strip_prefix(RECORD) {
                (table.records).insert(key.to_owned(), serde_json::from_str(entry).ok()?);
            }
        }
        Some(table)
    }

    /// The TTL of each session.
    pub(crate) const fn sessions(&self) -> &BTreeMap<SessionId, Duration> {
        &self.sessions
    }

    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Removes expired sessions and their records. Returns whether any record was removed.
    pub fn expire(&mut self, now: Instant) -> bool {
        for (session, ttl) in &self.sessions {
            self.ends.entry(*session).or_insert(now + *ttl);
        }
        let ended = self.ends.extract_if(.., |_, end| *end <= now);
        let ended = Vec::from_iter(ended.map(|(session, _)| session));
        let before = self.revision;
        self.end_sessions(&ended);
        self.revision > before
    }

    /// Removes these sessions and their records.
    pub(crate) fn end_sessions(&mut self, ended: &[SessionId]) {
        let before = self.records.len();
        for session in ended {
            self.sessions.remove(session);
            self.records.retain(|_, kept| kept.session != Some(*session));
        }
        self.revision += u64::from(self.records.len() < before);
    }

    /// Takes over the renewals that `other` has had since this table was copied from it.
    pub(crate) fn keep_renewals_of(&mut self, other: &Self) {
        for (session, end) in &mut self.ends {
            *end = other.ends.get(session).map_or(*end, |renewed| *renewed.max(end));
        }
    }

    /// Whether [`Self::expire`] has nothing to do.
    pub(crate) fn is_current(&self, now: Instant) -> bool {
        self.ends.len() == self.sessions.len() && self.next_end().is_none_or(|end| now < end)
    }

    /// Returns when the next session expires, which is when [`Self::expire`] must be called.
    pub(crate) fn next_end(&self) -> Option<Instant> {
        self.ends.values().min().copied()
    }

    pub fn read(&self, prefix: &str) -> Snapshot {
        let below = self.records.range(prefix.to_owned()..);
        let records = below.take_while(|(key, _)| key.starts_with(prefix));
        Snapshot {
            revision: self.revision,
            records: records
                .map(|(key, kept)| Record {
                    key: key.clone(),
                    value: kept.value.clone(),
                    revision: kept.revision,
                })
                .collect(),
        }
    }

    pub fn swap(&mut self, swap: Swap) -> Result<Swapped, StoreError> {
        let found = self.records.get(&swap.key).map_or(0, |kept| kept.revision);
        if found != swap.expected {
            return Ok(Swapped::Refused);
        }
        if swap
            .session
            .is_some_and(|session| !self.sessions.contains_key(&session))
        {
            return Err(StoreError::SessionEnded);
        }
        self.revision += 1;
        match swap.value {
            Some(value) => {
                let kept = Entry {
                    value,
                    revision: self.revision,
                    session: swap.session,
                };
                self.records.insert(swap.key, kept);
            }
            None => drop(self.records.remove(&swap.key)),
        }
        Ok(Swapped::Done(self.revision))
    }

    pub fn open_session(&mut self, id: SessionId, ttl: Duration, now: Instant) {
        let ttl = ttl.min(TTL_MAX);
        self.sessions.insert(id, ttl);
        self.ends.insert(id, now + ttl);
    }

    /// Changes the TTL of a session, unless it has ended.
    pub(crate) fn set_ttl(&mut self, session: SessionId, ttl: Duration) {
        self.sessions.entry(session).and_modify(|known| *known = ttl);
    }

    pub fn renew(&mut self, session: SessionId, now: Instant) -> Result<(), StoreError> {
        let ttl = self.sessions.get(&session).ok_or(StoreError::SessionEnded)?;
        self.ends.insert(session, now + *ttl);
        Ok(())
    }
}
