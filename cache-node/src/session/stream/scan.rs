//! Walks over all items for a streaming reply. All walks together take about as much of a worker's time between two
//! requests of other clients as one does.

use std::sync::Arc;

use crate::node::Node;
use crate::store::{Item, ScanCursor, buckets_per_step};

/// The most walks at one time. Each has a piece of its reply, and perhaps a thread that reads flash.
const SCANS_MAX: usize = 32;
/// The steps of one piece of a streaming reply. Each locks a shard.
const PIECE_STEPS: usize = 2;

/// An incremental scan over all items in the store.
#[derive(Debug)]
pub(super) struct Scan {
    cursor: Option<ScanCursor>,
    ticket: Arc<()>,
    /// The index buckets of one step, if this is the only scan.
    buckets: usize,
}

impl Scan {
    /// Begins a scan that takes `key_steps` to test a key. Returns `None` if too many are running.
    pub(super) fn begin(node: &Node, key_steps: u64) -> Option<Self> {
        let scan = Self {
            cursor: Some(ScanCursor::default()),
            ticket: Arc::clone(&node.scans),
            buckets: buckets_per_step(key_steps),
        };
        (scan.running() <= SCANS_MAX).then_some(scan)
    }

    /// The number of the node's scans.
    fn running(&self) -> usize {
        Arc::strong_count(&self.ticket) - 1
    }

    pub(super) fn is_done(&self) -> bool {
        self.cursor.is_none()
    }

    /// The index buckets of the next step.
    pub(super) fn buckets(&self) -> usize {
        self.buckets.div_ceil(self.running())
    }

    /// Scans one piece, stopping early if `full` returns `true`. Returns `false` when the scan is complete.
    pub(super) fn go_on<T>(
        &mut self,
        node: &Node,
        state: &mut T,
        mut visit: impl FnMut(&mut T, &[u8], Item<'_>),
        full: impl Fn(&T) -> bool,
    ) -> bool {
        let now = node.store.seconds(node.now());
        for _step in 0..PIECE_STEPS {
            let Some(cursor) = self.cursor else { return false };
            self.cursor = node
                .store
                .scan_buckets(cursor, self.buckets(), now, &mut |key, item| {
                    visit(state, key, item)
                });
            if full(state) {
                break;
            }
        }
        !self.is_done()
    }
}
