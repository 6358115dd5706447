//! Counts the bytes of large values by key. A few of them can fill a link, and a sample of the
//! requests would miss those.
//!
//! A key without a counter takes over the lightest one and inherits its weight, as in [`super::hot_keys`].

use parking_lot::Mutex;

use super::hot_keys::{PERIOD_MICROS, PERIODS};

/// Shorter requests and replies are not counted.
pub(crate) const LARGE_BYTES: usize = 16 << 10;
const COUNTERS: usize = 32;

/// How often a key's value was carried, and its bytes in all.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Carried {
    pub values: u64,
    pub bytes: u64,
}

#[derive(Debug, Default)]
struct Counter {
    key: Vec<u8>,
    /// Halved in each period.
    weight: u64,
    /// The periods of the last minute, newest first.
    recent: [Carried; PERIODS],
}

#[derive(Debug, Default)]
struct Table {
    counters: Vec<Counter>,
    period: u64,
}

#[derive(Debug, Default)]
pub struct LargeKeys(Mutex<Table>);

impl Table {
    fn advance(&mut self, now_micros: u64) {
        let passed = (now_micros / PERIOD_MICROS).saturating_sub(self.period);
        self.period += passed;
        for _ in 0..passed.min(PERIODS as u64) {
            for counter in &mut self.counters {
                counter.weight /= 2;
                counter.recent.rotate_right(1);
                counter.recent[0] = Carried::default();
            }
        }
    }

    fn place_of(&mut self, key: &[u8]) -> usize {
        if let Some(place) = self.counters.iter().position(|counter| counter.key == key) {
            return place;
        }
        if self.counters.len() < COUNTERS {
            self.counters.push(Counter::default());
        }
        let lightest = (0..self.counters.len()).min_by_key(|place| self.counters[*place].weight);
        let counter = &mut self.counters[lightest.unwrap_or(0)];
        key.clone_into(&mut counter.key);
        counter.recent = Default::default();
        lightest.unwrap_or(0)
    }
}

impl LargeKeys {
    #[cold]
    fn count(&self, key: &[u8], len_bytes: usize, now_micros: u64) {
        let mut table = self.0.lock();
        table.advance(now_micros);
        let place = table.place_of(key);
        let counter = &mut table.counters[place];
        counter.weight += len_bytes as u64;
        counter.recent[0].values += 1;
        counter.recent[0].bytes += len_bytes as u64;
    }

    /// Counts a client's request if it is large. It counts once, however many servers get it.
    #[inline]
    pub(crate) fn note_request(&self, key: &[u8], len_bytes: usize) {
        if len_bytes >= LARGE_BYTES {
            self.count(key, len_bytes, servers::clock::micros());
        }
    }

    /// Counts `len_bytes` under the second word of `request`.
    #[cold]
    pub(crate) fn count_request(&self, request: &[u8], len_bytes: usize, now_micros: u64) {
        if let Some(key) = request.split(|byte| matches!(byte, b' ' | b'\r')).nth(1) {
            self.count(key, len_bytes, now_micros);
        }
    }

    /// Counts the large `VALUE` blocks of a reply.
    #[cold]
    pub(crate) fn count_values(&self, mut reply: &[u8], now_micros: u64) {
        while let Some((key, len_bytes)) = first_value(reply) {
            if len_bytes >= LARGE_BYTES {
                self.count(key, len_bytes, now_micros);
            }
            reply = reply.get(len_bytes..).unwrap_or_default();
        }
    }

    /// The keys of the last minute.
    pub(crate) fn recent(&self, now_micros: u64) -> Vec<(Vec<u8>, Carried)> {
        let mut table = self.0.lock();
        table.advance(now_micros);
        let sums = table.counters.iter().map(|counter| {
            let values = counter.recent.iter().map(|period| period.values).sum();
            let bytes = counter.recent.iter().map(|period| period.bytes).sum();
            (counter.key.clone(), Carried { values, bytes })
        });
        sums.filter(|(_, carried)| carried.values > 0).collect()
    }
}

/// The key and the length of the `VALUE` block with which `reply` begins.
fn first_value(reply: &[u8]) -> Option<(&[u8], usize)> {
    let rest = reply.strip_prefix(b"VALUE ")?;
    let line = &rest[..memchr::memchr(b'\r', rest)?];
    let mut words = line.split(|byte| *byte == b' ');
    let key = words.next()?;
    let size = words.nth(1)?;
    let size: usize = std::str::from_utf8(size).ok()?.parse().ok()?;
    Some((key, size.saturating_add(line.len() + b"VALUE \r\n\r\n".len())))
}

#[cfg(test)]
mod tests {
    use super::{LARGE_BYTES, LargeKeys};

    #[test]
    fn a_key_that_fills_the_link_stands_out_among_many_and_is_forgotten_after_a_minute() {
        let block = |key: &str, size| format!("VALUE {key} 0 {size}\r\n{}\r\n", "v".repeat(size));
        let keys = LargeKeys::default();
        let heavy = block("heavy", LARGE_BYTES);
        for round in 0..1000 {
            let other = block(&format!("other{round}"), LARGE_BYTES);
            let last = if round % 10 == 9 { &heavy } else { "" };
            keys.count_values(format!("{other}{}{last}END\r\n", block("small", 3)).as_bytes(), 0);
        }
        let most = keys
            .recent(0)
            .into_iter()
            .max_by_key(|(_, carried)| carried.bytes);
        let (key, carried) = most.unwrap();
        assert_eq!((&key[..], carried.values), (&b"heavy"[..], 100));
        assert_eq!(carried.bytes, 100 * heavy.len() as u64);
        assert_eq!(keys.recent(60_000_000), []);
    }
}
