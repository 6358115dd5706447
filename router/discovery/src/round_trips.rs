//! Round-trip times to servers, as estimated by gossip. The discovery thread writes them and the workers read
//! them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// The round-trip time to one server.
#[derive(Debug, Clone, Default)]
pub struct RoundTrip(Arc<AtomicU32>);

impl RoundTrip {
    /// The round-trip time in microseconds, or `None` if it is unknown.
    pub fn micros(&self) -> Option<u32> {
        Some(self.0.load(Ordering::Relaxed)).filter(|micros| *micros != 0)
    }

    fn set(&self, time: Option<Duration>) {
        let micros = time.map_or(0, |time| {
            u32::try_from(time.as_micros()).unwrap_or(u32::MAX).max(1)
        });
        self.0.store(micros, Ordering::Relaxed);
    }
}

/// The round-trip times that routes have subscribed to, by server address.
#[derive(Debug, Clone, Default)]
pub struct RoundTrips(Arc<Mutex<BTreeMap<String, RoundTrip>>>);

impl RoundTrips {
    /// Subscribes to the round-trip time of the server at `address`.
    pub fn to(&self, address: &str) -> RoundTrip {
        self.0.lock().entry(address.to_owned()).or_default().clone()
    }

    /// Stores new estimates, and drops entries without subscribers.
    pub fn learn(&self, measured: impl Iterator<Item = (String, Option<Duration>)>) {
        let mut known = self.0.lock();
        known.retain(|_, round_trip| Arc::strong_count(&round_trip.0) > 1);
        for (address, time) in measured {
            if let Some(round_trip) = known.get(&address) {
                round_trip.set(time);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::RoundTrips;

    #[test]
    fn subscribers_get_estimates_and_other_entries_are_dropped() {
        let known = RoundTrips::default();
        let near = known.to("a:1");
        drop(known.to("b:1"));
        assert_eq!(near.micros(), None);
        let measured = |address: &str, micros| (address.to_owned(), Some(Duration::from_micros(micros)));
        known.learn([measured("a:1", 300), measured("b:1", 500), measured("c:1", 700)].into_iter());
        assert_eq!(near.micros(), Some(300));
        assert_eq!(known.0.lock().len(), 1);
    }
}
