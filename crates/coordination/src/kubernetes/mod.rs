//! A coordination store in the Kubernetes API, in two `ConfigMap` objects.
//!
//! ```text
//! NAME-records    the table of records. Each router keeps a copy, and a watch keeps that up to date
//! NAME-sessions   the heartbeat of each session
//! ```
//!
//! While nothing changes, reads cost no request.

pub mod api;

mod config_map;

mod heartbeats;
mod records;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::store::{Revision, SessionId, Snapshot, Store, StoreError, Swap, Swapped, WATCH_MAX};
use api::Api;
use config_map::ConfigMap;
use heartbeats::Heartbeats;
use records::{Freshness, Records};

/// How often a router looks for sessions that have ended.
const SWEEP_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug)]
struct Objects {
    records: Records,
    heartbeats: Heartbeats,
}

impl Objects {
    /// Deletes the records of sessions that have ended.
    async fn sweep(&self) -> Result<(), StoreError> {
        let sessions = self
            .records
            .look(Freshness::Watched, |table| table.sessions().clone());
        let ended = self.heartbeats.ended(&sessions.await?).await?;
        if ended.is_empty() {
            return Ok(());
        }
        self.records.change(|table| table.end_sessions(&ended)).await
    }

    async fn keep_sweeping(&self) {
        loop {
            sleep(SWEEP_EVERY).await;
            if let Err(error) = self.sweep().await {
                debug!(%error, "cannot look for sessions that have ended");
                sleep(SWEEP_EVERY * 4).await;
            }
        }
    }
}

#[derive(Debug)]
pub struct Kubernetes {
    objects: Arc<Objects>,
    freshness: Freshness,
    /// The store's thread ends when this is dropped.
    keeps_thread: Arc<oneshot::Sender<()>>,
}

impl Kubernetes {
    /// Opens the store `name` in `namespace`, and starts the thread that watches it. The first write creates
    /// missing objects.
    pub fn open(api: Api, namespace: &str, name: &str) -> io::Result<Self> {
        let api = Arc::new(api);
        let map = |kind| ConfigMap::new(Arc::clone(&api), namespace, format!("{name}-{kind}"));
        let objects = Arc::new(Objects {
            records: Records::new(map("records")),
            heartbeats: Heartbeats::new(map("sessions")),
        });
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let ((keeps_thread, dropped), watched) = (oneshot::channel(), Arc::clone(&objects));
        let work = async move {
            tokio::select! {
                _ = dropped => {}
                () = watched.records.follow() => {}
                () = watched.keep_sweeping() => {}
            }
        };
        let thread = std::thread::Builder::new().name("router-records".to_owned());
        thread.spawn(move || runtime.block_on(work))?;
        Ok(Self {
            objects,
            freshness: Freshness::Watched,
            keeps_thread: Arc::new(keeps_thread),
        })
    }

    /// The same store, to serve it to routers that do not use the Kubernetes API themselves. Every read asks the
    /// API, because such a router may have sent its last write through another router.
    #[must_use]
    pub fn for_other_routers(&self) -> Self {
        Self {
            objects: Arc::clone(&self.objects),
            freshness: Freshness::Current,
            keeps_thread: Arc::clone(&self.keeps_thread),
        }
    }
}

#[async_trait]
impl Store for Kubernetes {
    async fn read(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        let records = &self.objects.records;
        records.look(self.freshness, |table| table.read(prefix)).await
    }

    async fn swap(&self, swap: Swap) -> Result<Swapped, StoreError> {
        let records = &self.objects.records;
        records.change(|table| table.swap(swap.clone())).await?
    }

    /// Waits for a change of any record. It ignores the prefix, because the read that follows is cheap.
    async fn watch(&self, _prefix: &str, since: Revision) -> Result<(), StoreError> {
        let records = &self.objects.records;
        // `since` may come from another router, whose copy was ahead.
        records.look(self.freshness, |_| ()).await?;
        // The caller reads again after a timeout too.
        let _ = timeout(WATCH_MAX, records.changed(since)).await;
        Ok(())
    }

    async fn open_session(&self, ttl: Duration) -> Result<SessionId, StoreError> {
        let (id, objects) = (SessionId(host::random::u64() >> 1), &self.objects);
        objects.heartbeats.begin(id).await?;
        let now = servers::clock::now();
        objects
            .records
            .change(|table| table.open_session(id, ttl, now))
            .await?;
        Ok(id)
    }

    async fn renew(&self, session: SessionId) -> Result<(), StoreError> {
        self.objects.heartbeats.renew(session).await
    }
}
