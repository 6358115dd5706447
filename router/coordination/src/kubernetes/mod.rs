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

mod slack;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use servers::clock;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::own::table::Table;
use super::store::{Revision, SessionId, Snapshot, Store, StoreError, Swap, Swapped, WATCH_MAX};
use api::Api;
use config_map::ConfigMap;
use heartbeats::Heartbeats;
use records::{Freshness, Records};
use slack::Slack;

/// How often a router looks for sessions that have ended.
const SWEEP_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug)]
struct Objects {
    records: Records,
    heartbeats: Heartbeats,
    /// The sessions that were opened here.
    slacks: Mutex<BTreeMap<SessionId, Slack>>,
}

impl Objects {
    async fn beat(self: Arc<Self>, session: SessionId) -> Result<(), StoreError> {
        let sent = clock::now();
        let renewed = self.heartbeats.renew(session).await;
        let mut slacks = self.slacks.lock();
        if matches!(renewed, Err(StoreError::SessionEnded)) {
            slacks.remove(&session);
        } else if renewed.is_ok()
            && let Some(slack) = slacks.get_mut(&session)
            && slack.beat(sent, clock::now())
        {
            tokio::spawn(Arc::clone(&self).write_ttl(session, slack.ttl()));
        }
        renewed
    }

    async fn write_ttl(self: Arc<Self>, session: SessionId, ttl: Duration) {
        let written = self.records.change(|table| table.set_ttl(session, ttl)).await;
        if let Some(slack) = self.slacks.lock().get_mut(&session) {
            slack.written(written.is_ok(), clock::now());
        }
    }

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
            slacks: Mutex::default(),
        });
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let (keeps_thread, dropped) = oneshot::channel();
        let watched = Arc::clone(&objects);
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
        let id = SessionId(host::random::u64() >> 1);
        let objects = &self.objects;
        let sent = clock::now();
        objects.heartbeats.begin(id).await?;
        let slack = Slack::new(ttl, sent, clock::now());
        let open = |table: &mut Table| table.open_session(id, slack.ttl(), sent);
        objects.records.change(open).await?;
        let mut slacks = objects.slacks.lock();
        slacks.retain(|_, slack| !slack.has_ended(sent));
        slacks.insert(id, slack);
        Ok(id)
    }

    async fn renew(&self, session: SessionId) -> Result<(), StoreError> {
        let covers = |slack: &Slack| slack.covers(clock::now());
        let is_covered = self.objects.slacks.lock().get(&session).is_some_and(covers);
        let beat = Arc::clone(&self.objects).beat(session);
        if !is_covered {
            return beat.await;
        }
        // If this heartbeat fails, a later renewal waits for its own and reports that.
        tokio::spawn(beat);
        Ok(())
    }
}
