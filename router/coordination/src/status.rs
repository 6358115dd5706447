//! What a router knows of its cluster, for the admin API, the metrics and `config get cluster`.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use placement::transition::ResizeRecord;
use serde_json::{Value, json};
use tokio::sync::Notify;

use super::reading::SMALL_MAX;
use super::records::{Router, View};

#[derive(Debug, Default)]
pub struct Cluster {
    pub name: String,
    /// Where the records are kept, for operators.
    pub place: String,
    /// The records that this router follows.
    pub rings: Mutex<BTreeMap<String, ResizeRecord>>,
    /// The cluster's records as last read from the store.
    pub view: Mutex<Arc<View>>,
    /// Why the store is unreachable, or why the router cannot follow its records.
    pub trouble: Mutex<Option<String>>,
    /// Notified when an operator asks about a large cluster, whose records most routers read seldom.
    pub is_asked_about: Notify,
}

impl Cluster {
    /// Whether the coordination store may hold pool records: it has at least one, or it has not been read
    /// yet.
    pub fn may_have_rings(&self) -> bool {
        let view = self.view.lock();
        view.revision == 0 || !view.rings.is_empty()
    }

    /// The cluster's records, for an operator. In a large cluster, they are then read again soon.
    pub fn asked_view(&self) -> Arc<View> {
        let view = Arc::clone(&self.view.lock());
        if view.routers.len() > SMALL_MAX {
            self.is_asked_about.notify_one();
        }
        view
    }

    /// The state of the cluster and its server changes, for the admin API.
    pub fn to_json(&self) -> Value {
        let view = self.asked_view();
        let names = |routers: &mut dyn Iterator<Item = &Router>| -> Vec<String> {
            routers.map(|router| router.name.clone()).collect()
        };
        let rings = view.rings.iter().map(|(pool, ring)| (pool, &ring.record.ring));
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
