//! The time that each server has taken for its replies in the last minute.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use service::histogram::Totals;

use control::shared::Shared;
use proxy::stats;

const READ_EVERY: Duration = Duration::from_secs(20);
const READINGS_MAX: usize = 3;
/// The median of fewer replies says more about those requests than about the server.
const REPLIES_MIN: u64 = 20;

/// The latest readings of all servers' counters, oldest first.
#[derive(Default)]
pub(super) struct Latencies(Mutex<VecDeque<BTreeMap<String, Totals>>>);

fn reading(shared: &Shared) -> BTreeMap<String, Totals> {
    let servers = shared.proxy.registry.destinations().into_iter();
    let totals = servers.map(|(name, counted)| (name, stats::totals(&Vec::from_iter(&counted))));
    totals.collect()
}

/// The time within which this share of the replies has come. `None` without replies.
///
/// A call to a member's own server returns before the worker reads its clock again, and is recorded as 0. It counts as
/// the clock's resolution.
pub(super) fn quantile(replies: &Totals, share: f64) -> Option<Duration> {
    (replies.count() > 0).then(|| Duration::from_micros(replies.quantile(share).max(1)))
}

impl Latencies {
    /// Reads the counters until the runtime stops.
    pub(super) fn start(shared: &Arc<Shared>) -> Arc<Self> {
        let latencies = Arc::<Self>::default();
        let kept = Arc::clone(&latencies);
        let shared = Arc::clone(shared);
        tokio::spawn(async move {
            loop {
                kept.add(reading(&shared));
                tokio::time::sleep(READ_EVERY).await;
            }
        });
        latencies
    }

    fn add(&self, reading: BTreeMap<String, Totals>) {
        let mut readings = self.0.lock();
        if readings.len() == READINGS_MAX {
            readings.pop_front();
        }
        readings.push_back(reading);
    }

    /// The median of each server that has had enough requests.
    pub(super) fn medians(&self, shared: &Shared) -> BTreeMap<String, Duration> {
        let readings = self.0.lock();
        let median = |(name, now): (String, Totals)| {
            let before = readings.front().and_then(|oldest| oldest.get(&name));
            let new = before.map(|before| now.since(before)).unwrap_or(now);
            (new.count() >= REPLIES_MIN).then_some((name, quantile(&new, 0.5)?))
        };
        reading(shared).into_iter().filter_map(median).collect()
    }
}
