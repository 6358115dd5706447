//! The table of records, as one entry of a `ConfigMap`. Kubernetes refuses a write that is based on an outdated
//! object, so all changes have one order. The table counts its own revisions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use servers::clock;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::warn;

use super::config_map::{ConfigMap, Object};
use crate::own::table::Table;
use crate::store::{Revision, StoreError};

/// The entry of the `ConfigMap` that holds the table.
const ENTRY: &str = "records.json";
/// The largest table. Kubernetes limits the entries of a `ConfigMap` to 1 MiB together.
const TABLE_MAX_BYTES: usize = 1000 << 10;
/// Above this size, the table accepts only writes that add at most [`SMALL_BYTES`].
///
/// Only the lists of keys in notices get that large. A router whose notice is refused names the whole server
/// instead, which takes little room. The rest of the table stays free for the server lists.
const CROWDED_BYTES: usize = 512 << 10;
const SMALL_BYTES: usize = 16 << 10;
/// How long a write is repeated while other routers keep writing first, besides the time of two writes.
const CONFLICTS_MAX: Duration = Duration::from_secs(4);
/// The bounds of the span over which routers spread their writes.
const SPAN_MIN: Duration = Duration::from_millis(10);
const SPAN_MAX: Duration = Duration::from_secs(1);
/// With more sessions than this, a write that follows another router's this closely would most likely conflict.
const FEW_SESSIONS: usize = 16;
const CLOSELY: Duration = Duration::from_millis(100);
const WATCH_LASTS: Duration = Duration::from_secs(600);
/// How often a read checks the watch. This is how long a dead connection can hide a change.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// How long after such a read this router's copy answers reads.
pub(super) const COPY_LASTS: Duration = Duration::from_secs(7);
/// The pause after a watch or a read has failed.
const FAILURE_REST: Duration = Duration::from_secs(1);

/// Which table a read may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    /// This router's copy. It has all writes of this router, and those of others once the watch reports them.
    Watched,
    /// The table that the API has now.
    Current,
}

#[derive(Debug)]
struct Known {
    object: Object,
    table: Table,
    /// A resource version at which the object was like this.
    version: String,
}

#[derive(Debug, Default)]
struct Kept {
    known: Option<Arc<Known>>,
    /// When the last read was sent. `None` after a request has failed.
    read_at: Option<Instant>,
    /// When the watch last brought the write of another router.
    overtaken_at: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Records {
    map: ConfigMap,
    kept: Mutex<Kept>,
    /// Held during a write, so that the writes of one router do not conflict with each other.
    writing: tokio::sync::Mutex<()>,
    revision: watch::Sender<Revision>,
}

/// Resource versions are decimal numbers that grow.
fn is_newer(version: &str, than: &str) -> bool {
    (version.len(), version) > (than.len(), than)
}

impl Records {
    pub(super) fn new(map: ConfigMap) -> Self {
        Self {
            map,
            kept: Mutex::default(),
            writing: tokio::sync::Mutex::default(),
            revision: watch::Sender::new(0),
        }
    }

    /// Keeps this router's copy up to date.
    pub(super) async fn follow(&self) {
        loop {
            let is_sound = match self.fetch().await {
                Ok(known) => tokio::select! {
                    is_sound = self.apply_events(&known.version) => is_sound,
                    is_sound = self.check_watch() => is_sound,
                },
                Err(_) => false,
            };
            if !is_sound {
                sleep(FAILURE_REST).await;
            }
        }
    }

    /// Returns when the watch ends, or has an event without a new object. Returns false if it has failed.
    async fn apply_events(&self, version: &str) -> bool {
        let began = clock::now();
        let Some(mut events) = self.map.watch(version, WATCH_LASTS).await else {
            return false;
        };
        let mut has_worked = false;
        while let Some(line) = events.next().await {
            let Some(object) = Object::in_event(&line) else {
                return !line.starts_with(br#"{"type":"ERROR""#);
            };
            self.learn(object.version().to_owned(), object, None);
            has_worked = true;
        }
        has_worked || began + FAILURE_REST < clock::now()
    }

    /// Returns when a read finds a change that the watch has not reported, or false when one fails.
    async fn check_watch(&self) -> bool {
        loop {
            sleep(CHECK_EVERY).await;
            let before = self.known();
            match (before, self.fetch().await) {
                (Some(before), Ok(now)) if before.object.version() == now.object.version() => {}
                (_, now) => return now.is_ok(),
            }
        }
    }

    fn known(&self) -> Option<Arc<Known>> {
        self.kept.lock().known.clone()
    }

    /// This router's copy, unless it may be too old.
    fn copy(&self) -> Option<Arc<Known>> {
        let kept = self.kept.lock();
        let is_recent = kept.read_at.is_some_and(|at| clock::now() < at + COPY_LASTS);
        if is_recent { kept.known.clone() } else { None }
    }

    /// Takes `object` as the copy, unless a newer one has overtaken it, and returns the copy.
    ///
    /// An answer always replaces `before`, the copy at the time of its request. The API may have been restored, and
    /// then has lower versions.
    fn learn(&self, version: String, object: Object, before: Option<&Arc<Known>>) -> Arc<Known> {
        let mut kept = self.kept.lock();
        if let Some(known) = &kept.known
            && !is_newer(&version, &known.version)
            && before.is_none_or(|before| !Arc::ptr_eq(before, known))
        {
            return Arc::clone(known);
        }
        if before.is_none() {
            kept.overtaken_at = Some(clock::now());
        }
        let table = object.get(ENTRY).and_then(|text| {
            let damaged = |error: &_| {
                warn!(config_map = self.map.name(), %error, "the records are damaged: the routers write them anew");
            };
            serde_json::from_str(text).inspect_err(damaged).ok()
        });
        let table: Table = table.unwrap_or_default();
        let revision = table.revision();
        self.revision
            .send_if_modified(|known| std::mem::replace(known, revision) != revision);
        let known = Known {
            object,
            table,
            version,
        };
        Arc::clone(kept.known.insert(Arc::new(known)))
    }

    async fn fetch(&self) -> Result<Arc<Known>, StoreError> {
        let before = self.known();
        let sent = clock::now();
        let (object, version) = self.map.read().await.inspect_err(|_| self.distrust())?;
        let known = self.learn(version, object, before.as_ref());
        self.kept.lock().read_at = Some(sent);
        Ok(known)
    }

    fn distrust(&self) {
        self.kept.lock().read_at = None;
    }

    pub(super) async fn look<T>(
        &self,
        freshness: Freshness,
        work: impl FnOnce(&Table) -> T,
    ) -> Result<T, StoreError> {
        let known = match self.copy() {
            Some(known) if freshness == Freshness::Watched => known,
            _ => self.fetch().await?,
        };
        Ok(work(&known.table))
    }

    /// Waits until the table has another revision than `since`. A table that was restored has a lower one.
    pub(super) async fn changed(&self, since: Revision) {
        // This cannot fail, because we own the sender.
        let _ = self.revision.subscribe().wait_for(|now| *now != since).await;
    }

    /// Runs `work` on the current table and saves the result. `work` runs again if another router was faster.
    pub(super) async fn change<T>(&self, work: impl Fn(&mut Table) -> T) -> Result<T, StoreError> {
        let began = clock::now();
        let mut outdated = None;
        let is_busy = (self.kept.lock().overtaken_at).is_some_and(|at| began < at + CLOSELY);
        if let Some(known) = self
            .known()
            .filter(|known| is_busy && known.table.sessions().len() > FEW_SESSIONS)
        {
            self.await_slot(&known.table).await;
        }
        loop {
            let writing = self.writing.lock().await;
            let is_usable = |copy: &Arc<Known>| outdated.as_deref() != Some(copy.object.version());
            let copy = self.copy().filter(is_usable);
            let is_current = copy.is_none();
            let known = match copy {
                Some(known) => known,
                None => self.fetch().await?,
            };
            outdated = Some(known.object.version().to_owned());
            let before = match known.table.revision() {
                0 => Table::after_all_earlier(),
                _ => known.table.clone(),
            };
            let mut table = before.clone();
            let outcome = work(&mut table);
            if table == before {
                // An outdated copy may refuse what the current table accepts.
                if is_current {
                    return Ok(outcome);
                }
                continue;
            }
            let text = serde_json::to_string(&table).expect("all keys of its maps are text or numbers");
            if !has_room(known.object.get(ENTRY).map_or(0, str::len), text.len()) {
                let name = self.map.name();
                let kibibytes = text.len() >> 10;
                return Err(StoreError::Refused(format!(
                    "ConfigMap {name} has no room for {kibibytes} KiB of records: use etcd for a cluster of this size"
                )));
            }
            let written = self.map.set(&known.object, ENTRY, text).await;
            if let Some(object) = written.inspect_err(|_| self.distrust())? {
                self.learn(object.version().to_owned(), object, Some(&known));
                return Ok(outcome);
            }
            drop(writing);
            if began + CONFLICTS_MAX + self.map.write_time() * 2 <= clock::now() {
                let why = format!("ConfigMap {}: other routers keep writing first", self.map.name());
                return Err(StoreError::Unreachable(why));
            }
            self.await_slot(&known.table).await;
        }
    }

    /// After a change, all routers write at once. If they spread over a span in which each one's write fits several
    /// times, the number of tries does not grow with their number.
    async fn await_slot(&self, table: &Table) {
        let writers = u32::try_from(table.sessions().len()).unwrap_or(u32::MAX);
        let span = self.map.write_time().saturating_mul(writers.saturating_mul(2));
        sleep(span.clamp(SPAN_MIN, SPAN_MAX).mul_f64(host::random::unit())).await;
    }
}

/// Whether the table may go from one size to another.
const fn has_room(before_bytes: usize, after_bytes: usize) -> bool {
    after_bytes <= CROWDED_BYTES
        || after_bytes <= TABLE_MAX_BYTES && after_bytes <= before_bytes + SMALL_BYTES
}
