//! How long the items that were in use had been idle when they were evicted. A session lasts about that long without a
//! request.

/// The evictions that a shard remembers.
const SAMPLES: usize = 64;
/// They count for as long as the last item had been idle, and at least for this many seconds.
const CURRENT_MIN_SECONDS: u32 = 300;

/// The idle times, in seconds, of a shard's latest such evictions.
#[derive(Default)]
pub(super) struct IdleTimes {
    seconds: Vec<u32>,
    oldest: usize,
    current_until: u32,
}

impl IdleTimes {
    pub(super) fn note(&mut self, idle_seconds: u32, now: u32) {
        if now > self.current_until {
            *self = Self::default();
        }
        self.current_until = now.saturating_add(idle_seconds.max(CURRENT_MIN_SECONDS));
        if self.seconds.len() < SAMPLES {
            self.seconds.push(idle_seconds);
        } else {
            self.seconds[self.oldest] = idle_seconds;
            self.oldest = (self.oldest + 1) % SAMPLES;
        }
    }

    /// Empty if the shard has stopped evicting such items.
    pub(super) fn current(&self, now: u32) -> &[u32] {
        if now > self.current_until {
            &[]
        } else {
            &self.seconds
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{IdleTimes, SAMPLES};

    #[test]
    fn only_the_latest_evictions_count_and_only_while_they_go_on() {
        let mut times = IdleTimes::default();
        assert!(times.current(1).is_empty());
        for idle_seconds in [10, 900] {
            (0..SAMPLES).for_each(|_eviction| times.note(idle_seconds, 1_000));
        }
        assert_eq!(times.current(1_900), [900; SAMPLES]);
        assert!(times.current(1_901).is_empty());
        times.note(20, 5_000);
        assert_eq!(times.current(5_300), [20]);
    }
}
