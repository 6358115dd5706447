//! Which servers are still being refilled. The control task writes it from the records, and the workers read it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

type Flags = BTreeMap<(String, String), Arc<AtomicBool>>;

/// A flag for each server of each pool with replicas, by the pool's name and the server's address.
#[derive(Debug, Clone, Default)]
pub struct Filling {
    flags: Arc<Mutex<Flags>>,
}

impl Filling {
    pub(super) fn flag(&self, pool: &str, address: &str) -> Arc<AtomicBool> {
        let mut flags = self.flags.lock();
        Arc::clone(flags.entry((pool.to_owned(), address.to_owned())).or_default())
    }

    /// Sets every flag by `is_filling`, and drops those that no route uses.
    pub fn update(&self, is_filling: impl Fn(&str, &str) -> bool) {
        let mut flags = self.flags.lock();
        flags.retain(|_, flag| Arc::strong_count(flag) > 1);
        for ((pool, address), flag) in &*flags {
            flag.store(is_filling(pool, address), Ordering::Relaxed);
        }
    }
}
