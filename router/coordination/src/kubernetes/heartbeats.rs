//! The heartbeats of sessions, one entry each in a `ConfigMap`. No router watches that object, so a renewal costs
//! the API server only one request.
//!
//! A renewal writes a new random value. Any router removes an entry that it has seen unchanged for the session's
//! TTL, by its own clock. Both are single steps in the API, so a renewal that succeeds always counts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::{Value, json};
use servers::clock;

use super::config_map::{ConfigMap, Object};
use crate::store::{SessionId, StoreError};

/// How long an entry stays if the table of records does not know its session.
const UNKNOWN_LASTS: Duration = Duration::from_secs(30);

/// The TTL of each session.
pub(super) type Sessions = BTreeMap<SessionId, Duration>;

#[derive(Debug)]
pub(super) struct Heartbeats {
    map: ConfigMap,
    /// The last heartbeat of each session, and when this router first saw it.
    seen: Mutex<BTreeMap<SessionId, (String, Instant)>>,
}

fn beat() -> String {
    format!("{:016x}", host::random::u64())
}

fn path(session: SessionId) -> String {
    format!("/data/{}", session.0)
}

impl Heartbeats {
    pub(super) fn new(map: ConfigMap) -> Self {
        let seen = Mutex::default();
        Self { map, seen }
    }

    /// Notes the heartbeats in an answer of the API, and returns their sessions.
    fn observe(&self, object: &Object) -> BTreeSet<SessionId> {
        let mut seen = self.seen.lock();
        let now = clock::now();
        let mut before = std::mem::take(&mut *seen);
        for (key, beat) in object.entries() {
            if let Ok(session) = key.parse().map(SessionId) {
                let same = before.remove(&session).filter(|(known, _)| known == beat);
                seen.insert(session, same.unwrap_or_else(|| (beat.to_owned(), now)));
            }
        }
        seen.keys().copied().collect()
    }

    async fn patch(&self, operations: Value) -> Result<Option<BTreeSet<SessionId>>, StoreError> {
        let patched = self.map.patch(&operations).await?;
        Ok(patched.map(|object| self.observe(&object)))
    }

    pub(super) async fn begin(&self, session: SessionId) -> Result<(), StoreError> {
        let add = json!([{"op": "add", "path": path(session), "value": beat()}]);
        if self.patch(add.clone()).await?.is_some() {
            return Ok(());
        }
        // A patch cannot add the first entry. If another router adds it first, the patch works.
        let (object, _) = self.map.read().await?;
        let created = self.map.set(&object, &session.0.to_string(), beat()).await?;
        if created.is_some() || self.patch(add).await?.is_some() {
            return Ok(());
        }
        let why = format!("ConfigMap {} accepts no session", self.map.name());
        Err(StoreError::Unreachable(why))
    }

    pub(super) async fn renew(&self, session: SessionId) -> Result<(), StoreError> {
        // `remove` fails if the entry is missing. Kubernetes would accept a `replace`.
        let renewal = json!([
            {"op": "remove", "path": path(session)},
            {"op": "add", "path": path(session), "value": beat()},
        ]);
        self.patch(renewal)
            .await?
            .map(drop)
            .ok_or(StoreError::SessionEnded)
    }

    /// The heartbeats that have not changed for their session's TTL.
    fn overdue(&self, sessions: &Sessions) -> Vec<(SessionId, String)> {
        let seen = self.seen.lock();
        let now = clock::now();
        let ttl = |session| sessions.get(session).copied().unwrap_or(UNKNOWN_LASTS);
        let overdue = seen
            .iter()
            .filter(|(session, (_, since))| *since + ttl(*session) <= now);
        overdue
            .map(|(session, (beat, _))| (*session, beat.clone()))
            .collect()
    }

    /// Removes overdue heartbeats, and returns those of `sessions` that have none. While all sessions are renewed,
    /// this sends no request: the answers to this router's own renewals show the other heartbeats.
    pub(super) async fn ended(&self, sessions: &Sessions) -> Result<Vec<SessionId>, StoreError> {
        let are_all_seen = sessions
            .keys()
            .all(|session| self.seen.lock().contains_key(session));
        if are_all_seen && self.overdue(sessions).is_empty() {
            return Ok(Vec::new());
        }
        // A session gets its heartbeat before it enters the table, so this answer has every one that is alive.
        let mut alive = self.observe(&self.map.read().await?.0);
        for (session, beat) in self.overdue(sessions) {
            let removal = json!([
                {"op": "test", "path": path(session), "value": beat},
                {"op": "remove", "path": path(session)},
            ]);
            alive = self.patch(removal).await?.unwrap_or(alive);
        }
        let ended = sessions.keys().filter(|session| !alive.contains(session));
        Ok(ended.copied().collect())
    }
}
