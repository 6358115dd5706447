//! The queues of all other regions, and the file that keeps them over a restart.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use host::disk::Disk;
use parking_lot::Mutex;
use servers::clock;
use servers::server::Server;
use tokio::sync::Notify;
use tracing::error;

use super::queue::{Entry, Name, Queue};
use crate::disk::key_file::{EVERY_KEY, KeyFile};
use crate::disk::spool::SpoolError;
use crate::pending::ack::{Ack, AckOutcome};

const FILE: &str = "regions";
/// Further losses within this time are counted, but not logged.
const LOSS_LOG_PAUSE: Duration = Duration::from_secs(60);

/// A pool whose servers are the routers of another region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Region {
    pub pool: String,
    pub routers: Vec<Arc<Server>>,
}

/// How far another region is behind this router.
#[derive(Debug, Clone)]
pub struct RegionStatus {
    pub pool: String,
    pub pending: u64,
    /// The age of the oldest delete that the region has not confirmed.
    pub behind: Duration,
    pub delivered: u64,
    pub lost: u64,
    /// How long ago the last delete was lost, and why.
    pub last_loss: Option<(Duration, &'static str)>,
    pub is_connected: bool,
    /// Why the last connection failed, until one works.
    pub error: Option<String>,
}

/// What a router keeps for one other region.
#[derive(Debug, Default)]
pub(super) struct Lane {
    pub queue: Queue,
    /// Wakes the region's link.
    pub work: Arc<Notify>,
    pub delivered: u64,
    pub is_connected: bool,
    pub error: Option<String>,
    lost: u64,
    last_loss: Option<(Instant, &'static str)>,
}

impl Lane {
    pub(super) fn lose(&mut self, pool: &str, count: u64, why: &'static str) {
        let now = clock::now();
        self.lost += count;
        if (self.last_loss.replace((now, why))).is_none_or(|(last, _)| now >= last + LOSS_LOG_PAUSE) {
            error!(
                pool,
                count,
                "deletes for another region are lost, because {why}. That region may return stale values: flush it"
            );
        }
    }
}

/// The deletes that other regions have yet to confirm. A router process has one.
#[derive(Debug, Default)]
pub struct Outbox {
    pub(super) lanes: Mutex<BTreeMap<String, Lane>>,
    pub(super) file: OnceLock<KeyFile>,
    limit_bytes: OnceLock<u64>,
    /// Whether the file was damaged, until the loss is counted for each region.
    pub(super) is_damaged: Mutex<bool>,
    /// Wakes the sender when a region is new.
    pub(super) news: Notify,
}

impl Outbox {
    /// Sets the size limit of all queues, and loads the deletes that an earlier process has left in `state`. That
    /// directory must be locked.
    pub fn open(&self, limit_bytes: u64, state: Option<(&Path, &Disk)>) -> Result<(), SpoolError> {
        self.limit_bytes.get_or_init(|| limit_bytes);
        let Some((directory, disk)) = state else {
            return Ok(());
        };
        let opened = KeyFile::open_without_creating(directory, FILE, disk);
        let (file, mut names) = opened.map_err(|source| SpoolError::Io {
            path: directory.join(format!("{FILE}.keys")),
            source,
        })?;
        if names.remove(EVERY_KEY) {
            *self.is_damaged.lock() = true;
            file.remove(EVERY_KEY);
        }
        self.file.get_or_init(|| file);
        for name in names {
            let name = Name(name.into());
            let pool = String::from_utf8_lossy(name.parts()[0]).into_owned();
            self.lanes.lock().entry(pool).or_default().queue.add(Entry {
                name,
                set: None,
                since: clock::now(),
                ack: None,
            });
        }
        Ok(())
    }

    /// Queues a delete of `key` for the region of `pool`, or the encoded `set` of it. Finishes `ack`, perhaps twice,
    /// when waiting longer would not make the delete safer.
    pub fn send(&self, pool: &str, (prefix, key): (&[u8], &[u8]), set: Option<Bytes>, ack: Ack) {
        let name = Name::new(pool, prefix, key);
        let mut lanes = self.lanes.lock();
        let bytes: u64 = lanes.values().map(|lane| lane.queue.bytes()).sum();
        let has_room = (self.limit_bytes.get()).is_none_or(|limit| bytes + name.cost_bytes() <= *limit);
        let lane = match lanes.get_mut(pool) {
            Some(lane) => lane,
            None => {
                self.news.notify_one();
                lanes.entry(pool.to_owned()).or_default()
            }
        };
        if !has_room && !lane.queue.covers(&name) {
            lane.lose(pool, 1, "they need more room than --spool-limit");
            return ack.finish(AckOutcome::Refused);
        }
        let file = self.file.get();
        match (file, ack.clone()) {
            (None, ack) => ack.finish(AckOutcome::InMemory),
            (Some(file), ack) => file.insert(&name.0, move |is_saved| {
                ack.finish(if is_saved {
                    AckOutcome::Durable
                } else {
                    AckOutcome::InMemory
                });
            }),
        }
        lane.queue.add(Entry {
            name,
            set: if has_room { set } else { None },
            since: clock::now(),
            ack: file.map(|_| ack),
        });
        lane.work.notify_one();
    }

    /// Ends an entry that has left its queue. The caller holds the lock, which orders the changes of the file.
    pub(super) fn close(&self, (entry, is_last): (Entry, bool)) {
        if let Some(file) = self.file.get()
            && is_last
        {
            file.remove(&entry.name.0);
        }
        if let Some(ack) = entry.ack {
            ack.finish(AckOutcome::Durable);
        }
    }

    pub(super) fn with_lane<R>(&self, pool: &str, change: impl FnOnce(&mut Lane) -> R) -> R {
        change(self.lanes.lock().entry(pool.to_owned()).or_default())
    }

    pub fn statuses(&self) -> Vec<RegionStatus> {
        let lanes = self.lanes.lock();
        let now = clock::now();
        let status = |(pool, lane): (&String, &Lane)| RegionStatus {
            pool: pool.clone(),
            pending: lane.queue.len() as u64,
            behind: lane.queue.oldest().map_or(Duration::ZERO, |since| now - since),
            delivered: lane.delivered,
            lost: lane.lost,
            last_loss: lane.last_loss.map(|(at, why)| (now - at, why)),
            is_connected: lane.is_connected,
            error: lane.error.clone(),
        };
        lanes.iter().map(status).collect()
    }
}
