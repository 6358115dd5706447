//! The keys of a worker's latest sampled requests, in a buffer of fixed size. This module does no I/O.

use std::collections::VecDeque;

/// Room for about 4,000 usual keys.
const BUFFER_BYTES: usize = 128 * 1024;
/// Older samples are ignored.
const WINDOW_MICROS: u64 = 60_000_000;
/// A sample is its time in microseconds, the length of its key, and the key.
const HEADER_BYTES: usize = 9;

#[derive(Debug, Clone)]
pub(crate) struct RecentKeys {
    samples: VecDeque<u8>,
    /// The time from which the buffer has all samples.
    complete_since: Option<u64>,
}

impl Default for RecentKeys {
    fn default() -> Self {
        Self {
            samples: VecDeque::with_capacity(BUFFER_BYTES),
            complete_since: None,
        }
    }
}

impl RecentKeys {
    /// Adds a sample, and drops the oldest ones if the buffer is full.
    pub(crate) fn add(&mut self, key: &[u8], now_micros: u64) {
        let Ok(length) = u8::try_from(key.len()) else {
            return;
        };
        self.complete_since.get_or_insert(now_micros);
        while self.samples.len() + HEADER_BYTES + key.len() > BUFFER_BYTES {
            let (time, length) = self.header(0);
            self.complete_since = Some(time);
            self.samples.drain(..HEADER_BYTES + length);
        }
        self.samples.extend(&now_micros.to_le_bytes());
        self.samples.push_back(length);
        self.samples.extend(key);
    }

    /// The time and the key length of the sample at `offset`.
    fn header(&self, offset: usize) -> (u64, usize) {
        let time = u64::from_le_bytes(std::array::from_fn(|place| self.samples[offset + place]));
        (time, self.samples[offset + HEADER_BYTES - 1].into())
    }

    /// Returns the key of each recent sample, and the seconds in which they were taken.
    #[expect(clippy::cast_precision_loss, reason = "at most a minute")]
    pub(crate) fn keys(&self, now_micros: u64) -> (Vec<Vec<u8>>, f64) {
        let since = now_micros
            .saturating_sub(WINDOW_MICROS)
            .max(self.complete_since.unwrap_or(0));
        let (mut keys, mut offset) = (Vec::new(), 0);
        while offset < self.samples.len() {
            let (time, length) = self.header(offset);
            offset += HEADER_BYTES + length;
            if time >= since {
                keys.push(self.samples.range(offset - length..offset).copied().collect());
            }
        }
        // The first few samples of a worker say little about its rate.
        let least_micros = if keys.len() < 100 { 1_000_000 } else { 1 };
        (
            keys,
            now_micros.saturating_sub(since).max(least_micros) as f64 / 1e6,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::{BUFFER_BYTES, RecentKeys, WINDOW_MICROS};

    #[test]
    fn the_rate_is_right_although_old_samples_are_dropped() {
        let mut recent = RecentKeys::default();
        for number in 1..=20_000 {
            recent.add(format!("key:{number}").as_bytes(), number * 1000);
        }
        let (keys, seconds) = recent.keys(20_000_000);
        assert_eq!(keys.last().unwrap(), b"key:20000");
        assert!((f64::from(u32::try_from(keys.len()).unwrap()) / seconds - 1000.0).abs() < 1.0);
        assert_eq!(recent.samples.capacity(), BUFFER_BYTES);
        assert!(recent.keys(20_000_001 + WINDOW_MICROS).0.is_empty());
    }
}
