//! What a node reports about itself, on its own admin port or on that of `hearth serve`.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use service::exposition::Exposition;

use super::page;
use crate::contents::MemoryReport;
use crate::metrics;
use crate::node::Node;
use crate::recorder::{Recorded, Recorder};

/// How long the memory report is cached.
const CONTENTS_SECONDS: u64 = 5;

/// A cached memory report with the Unix time at which it was built.
type Dated = (u64, Arc<MemoryReport>);

/// A handle on a node's figures.
#[derive(Clone)]
pub struct Reports {
    pub(crate) node: Arc<Node>,
    pub(crate) recorder: Arc<Recorder>,
    /// The cached memory report, so that several viewers cost no more than one.
    memory: Arc<Mutex<Option<Dated>>>,
}

impl Reports {
    pub(crate) fn new(node: &Arc<Node>) -> Self {
        Self {
            node: Arc::clone(node),
            recorder: Arc::new(Recorder::new(node)),
            memory: Arc::default(),
        }
    }

    /// The answer to `GET /metrics`.
    pub fn metrics(&self) -> Exposition {
        let mut page = metrics::exposition(&self.node);
        metrics::memory::write(&mut page, &self.memory());
        metrics::misses::write(&mut page, &self.misses().misses);
        page
    }

    /// The answer to `GET /contents`.
    pub fn contents(&self) -> Value {
        let mut contents = page::contents(&self.memory());
        let store = self.node.store.counters();
        contents["items"] = store.items.into();
        contents["item_bytes"] = store.item_bytes.into();
        contents
    }

    /// The recorded figures, with a reason for all misses up to now.
    pub(super) fn misses(&self) -> MutexGuard<'_, Recorded> {
        let mut recorded = self.recorder.read();
        recorded.explain_misses(&self.node);
        recorded
    }

    fn memory(&self) -> Arc<MemoryReport> {
        let now = self.node.now().0;
        let mut kept = self.memory.lock();
        match &*kept {
            Some((at, report)) if now < at + CONTENTS_SECONDS => Arc::clone(report),
            _ => {
                let ages: Vec<u64> = self.recorder.read().ages.iter().copied().collect();
                let report = Arc::new(MemoryReport::of(&self.node, ages));
                *kept = Some((now, Arc::clone(&report)));
                report
            }
        }
    }
}
