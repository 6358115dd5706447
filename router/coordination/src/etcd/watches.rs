//! Keeps etcd's watches open between two waits, one for each range of keys.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use servers::clock;
use service::http::Lines;
use tokio::runtime::{self, Handle};

use super::{KeyValue, Streamed};
use crate::store::{Revision, WATCH_MAX};

/// The client closes a watch that it has not used for this long. Otherwise unread events would fill its socket.
const UNUSED_MAX: Duration = Duration::from_secs(10);

type Slot = Arc<tokio::sync::Mutex<Option<Watch>>>;

#[derive(Debug, Default)]
pub(super) struct Watches(Mutex<Vec<Kept>>);

#[derive(Debug)]
struct Kept {
    range: Value,
    /// The runtime that owns the socket.
    owner: runtime::Id,
    used: Instant,
    slot: Slot,
}

#[derive(Debug)]
pub(super) struct Watch {
    lines: Lines,
    /// The changes after this revision are still to come. `None` once the watch has ended.
    since: Option<Revision>,
    heard: Instant,
    /// How often the servers had failed when the watch began.
    failures: u64,
}

#[derive(Debug, Deserialize)]
struct Message {
    #[serde(default)]
    created: bool,
    #[serde(default)]
    canceled: bool,
    #[serde(default)]
    events: Vec<Event>,
}

#[derive(Debug, Deserialize)]
struct Event {
    kv: KeyValue,
}

impl Watches {
    /// A place for a watch of `range` that no other caller uses now.
    pub(super) fn slot(&self, range: &Value) -> Slot {
        let mut all = self.0.lock();
        let owner = Handle::current().id();
        let now = clock::now();
        let is_free = |kept: &Kept| Arc::strong_count(&kept.slot) == 1;
        let is_it = |kept: &Kept| is_free(kept) && kept.owner == owner && kept.range == *range;
        let slot = all.extract_if(.., |kept| is_it(kept)).next();
        let slot = slot.map(|kept| kept.slot).unwrap_or_default();
        all.retain(|kept| !is_free(kept) || now < kept.used + UNUSED_MAX);
        all.push(Kept {
            range: range.clone(),
            owner,
            used: now,
            slot: Arc::clone(&slot),
        });
        slot
    }
}

impl Watch {
    pub(super) fn new(lines: Lines, since: Revision, failures: u64) -> Self {
        Self {
            lines,
            since: Some(since),
            heard: clock::now(),
            failures,
        }
    }

    /// Whether this watch will report each change after `since`. After a long silence, or a failure of a server, its
    /// connection may be dead.
    pub(super) fn covers(&self, since: Revision, failures: u64) -> bool {
        self.since.is_some_and(|own| own <= since)
            && self.failures == failures
            && clock::now() < self.heard + WATCH_MAX
    }

    /// Returns after a change that is newer than `since`, or when the watch ends.
    pub(super) async fn changed(&mut self, since: Revision) {
        while self.since.is_some_and(|own| own <= since) {
            let line = self.lines.next().await.unwrap_or_default();
            self.heard = clock::now();
            self.since = match serde_json::from_slice::<Streamed<Message>>(&line) {
                Ok(Streamed { result }) if result.canceled => None,
                Ok(Streamed { result }) if result.created => self.since,
                Ok(Streamed { result }) => result.events.last().map(|event| event.kv.mod_revision),
                Err(_) => None,
            };
        }
    }
}
