//! State and events shared between a router and its cluster task.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::transition::{Phase, ResizeRecord, Server};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tracing::warn;

use super::reading::SMALL_MAX;
use super::records::{Router, View, Want};

/// A pool as this router's own configuration defines it.
#[derive(Debug, Clone, PartialEq)]
pub struct Pool {
    pub hash: String,
    pub servers: Vec<Server>,
    /// The servers come from discovery. They take effect once most routers find the same list.
    pub is_discovered: bool,
}

impl Pool {
    /// A fingerprint of the server list, if it comes from discovery.
    pub fn found(&self) -> Option<String> {
        let servers = serde_json::to_vec(&self.servers).expect("servers have nothing that JSON has not");
        self.is_discovered
            .then(|| format!("{:08x}", crc32fast::hash(&servers)))
    }
}

/// An event from the router to its cluster task.
#[derive(Debug)]
pub enum Event {
    /// The router's configured pools have changed to these.
    Has(BTreeMap<String, Pool>),
    /// A request to change a pool's servers.
    Wants(String, Want),
    /// A request for fresh information about the other routers.
    Asks,
}

/// The handle through which the rest of the router sees the cluster.
#[derive(Debug)]
pub struct Cluster {
    /// The cluster's name.
    pub name: String,
    events: mpsc::UnboundedSender<Event>,
    /// Each pool's servers in this router's latest configuration.
    pub configured: Mutex<BTreeMap<String, Vec<Server>>>,
    /// The hash rings that this router uses.
    pub rings: Mutex<BTreeMap<String, ResizeRecord>>,
    /// The cluster's records as last read from the store.
    pub view: Mutex<Arc<View>>,
    /// Why the coordination store is unreachable, or why a change of servers is stuck.
    pub trouble: Mutex<Option<String>>,
}

impl Cluster {
    pub fn new(name: String) -> (Self, mpsc::UnboundedReceiver<Event>) {
        let (events, receiver) = mpsc::unbounded_channel();
        let cluster = Self {
            name,
            events,
            configured: Mutex::default(),
            rings: Mutex::default(),
            view: Mutex::default(),
            trouble: Mutex::default(),
        };
        (cluster, receiver)
    }

    pub fn tell(&self, event: Event) {
        // The receiver is gone during shutdown.
        let _ = self.events.send(event);
    }

    /// Whether the store has hash rings, or has not been read yet.
    pub fn may_have_rings(&self) -> bool {
        let view = self.view.lock();
        view.revision == 0 || !view.rings.is_empty()
    }

    /// Whether this router uses `servers` for the pool, even if they are still warming up.
    pub fn uses(&self, pool: &str, servers: &[Server]) -> bool {
        let rings = self.rings.lock();
        let ring = rings.get(pool);
        ring.is_some_and(|ring| ring.new == servers && ring.phase != Phase::Fence)
    }

    /// Stores the latest view, and logs each new reason that delays a server change.
    pub fn see(&self, view: &Arc<View>) {
        let before = std::mem::replace(&mut *self.view.lock(), Arc::clone(view));
        for delay in view.delays().difference(&before.delays()) {
            warn!(why = delay.why, "a change of servers waits");
        }
    }

    /// The state of the cluster and its server changes, for the admin API.
    pub fn to_json(&self) -> Value {
        let view = Arc::clone(&self.view.lock());
        if view.routers.len() > SMALL_MAX {
            self.tell(Event::Asks);
        }
        let names = |routers: &mut dyn Iterator<Item = &Router>| -> Vec<String> {
            routers.map(|router| router.name.clone()).collect()
        };
        let rings = view.rings.iter().map(|(pool, ring)| (pool, &ring.record));
        let wants = view.wants.iter().map(|(pool, want)| (pool, &want.record));
        let mut lost = view.routers().filter(|router| !view.is_alive(router));
        json!({
            "name": self.name,
            "routers": names(&mut view.routers()),
            "lost": names(&mut lost),
            "waiting_for": names(&mut view.unconfirmed(view.published())),
            "rings": rings.collect::<BTreeMap<_, _>>(),
            "wanted": wants.collect::<BTreeMap<_, _>>(),
            "trouble": *self.trouble.lock(),
        })
    }
}
