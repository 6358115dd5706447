//! What a router and its part in the cluster tell each other.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::transition::{Phase, ResizeRecord, Server};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tracing::warn;

use super::reading::SMALL_MAX;
use super::records::{Router, View, Want};

/// A pool as this router is configured.
#[derive(Debug, Clone, PartialEq)]
pub struct Pool {
    pub hash: String,
    pub servers: Vec<Server>,
    /// They were found, not listed: they count when most routers find the same.
    pub is_discovered: bool,
}

impl Pool {
    /// What was found, if that is how its servers are known.
    pub fn found(&self) -> Option<String> {
        let servers = serde_json::to_vec(&self.servers).expect("servers have nothing that JSON has not");
        self.is_discovered
            .then(|| format!("{:08x}", crc32fast::hash(&servers)))
    }
}

/// What becomes known in this router.
#[derive(Debug)]
pub enum Event {
    /// These are its pools now.
    Has(BTreeMap<String, Pool>),
    /// Somebody wants other servers in a pool.
    Wants(String, Want),
    /// Somebody wants to know of the other routers.
    Asks,
}

/// The cluster, from the rest of the router.
#[derive(Debug)]
pub struct Cluster {
    /// Its name.
    pub name: String,
    events: mpsc::UnboundedSender<Event>,
    /// What this router's configuration last said of each pool.
    pub configured: Mutex<BTreeMap<String, Vec<Server>>>,
    /// The rings that this router goes by.
    pub rings: Mutex<BTreeMap<String, ResizeRecord>>,
    /// Everything, as it was when the store last told.
    pub view: Mutex<Arc<View>>,
    /// Why the store cannot be reached, or a change cannot go on.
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
        // Nobody listens any more when the router ends.
        let _ = self.events.send(event);
    }

    /// Whether the store may have rings, as far as this router has looked.
    pub fn may_have_rings(&self) -> bool {
        let view = self.view.lock();
        view.revision == 0 || !view.rings.is_empty()
    }

    /// Whether this router goes by these servers; while they are being filled, too.
    pub fn uses(&self, pool: &str, servers: &[Server]) -> bool {
        let rings = self.rings.lock();
        let ring = rings.get(pool);
        ring.is_some_and(|ring| ring.new == servers && ring.phase != Phase::Fence)
    }

    /// Takes note of the records as they are; what a change waits for is told when it begins.
    pub fn see(&self, view: &Arc<View>) {
        let before = std::mem::replace(&mut *self.view.lock(), Arc::clone(view));
        for delay in view.delays().difference(&before.delays()) {
            warn!(why = delay.why, "a change of servers waits");
        }
    }

    /// Where a change of its servers stands, for people.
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
