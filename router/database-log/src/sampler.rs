//! Measures stale reads by comparing a sample of the reads with the database log.
//!
//! Keys are sampled by their hash, so all reads of a sampled key count. A hit is stale if it came after the
//! commit of a change and before the router deleted the key. It is also stale if its value was stored later, but
//! comes from before the commit.

use std::collections::VecDeque;

use ahash::AHashMap;
use parking_lot::Mutex;
use servers::clock;
use service::counter::Counter;
use service::histogram::Histogram;

/// One in this many keys is sampled to measure stale reads.
const KEYS_PER_SAMPLE: u32 = 16;
/// Maximum number of recent reads that are kept.
const READS_MAX: usize = 16_384;
/// Maximum number of sampled keys whose values are remembered.
const KEYS_MAX: usize = 65_536;

/// The hash of a key whose reads are sampled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Sample(u32);

impl Sample {
    pub fn of(key: &[u8]) -> Option<Self> {
        let hash = crc32fast::hash(key);
        hash.is_multiple_of(KEYS_PER_SAMPLE).then_some(Self(hash))
    }
}

/// Returns the current Unix time in microseconds, for comparison with the database's commit times.
fn now_us() -> u64 {
    u64::try_from(clock::unix().as_micros()).unwrap_or(u64::MAX)
}

/// What a stored value answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A miss that came after the last delete of the key.
    FreshMiss,
    /// Possibly a miss from before that delete.
    OldMiss,
    /// No miss that a router has noted.
    NoMiss,
}

/// What is known about the values of a sampled key. Values are kept as checksums.
#[derive(Debug, Default)]
struct Values {
    /// The value that was last read or stored.
    last: Option<u32>,
    /// The value that the key had before the last change of its row.
    replaced: Option<u32>,
    committed_us: Option<u64>,
    /// A value from before the commit that was stored again, and since when it is outdated.
    old: Option<(u32, u64)>,
}

/// Records sampled reads and counts the stale ones.
#[derive(Debug, Default)]
pub struct Sampler(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The recent reads of sampled keys with their times, oldest first.
    reads: VecDeque<(Sample, u64)>,
    values: AHashMap<Sample, Values>,
    counts: Counts,
}

impl State {
    fn values(&mut self, sample: Sample) -> &mut Values {
        if self.values.len() >= KEYS_MAX {
            self.values.retain(|_, values| values.old.is_some());
            if self.values.len() >= KEYS_MAX / 2 {
                self.values.clear();
            }
        }
        self.values.entry(sample).or_default()
    }
}

/// Counts of sampled and stale reads.
#[derive(Debug, Default)]
struct Counts {
    reads: Counter,
    old: Counter,
    /// The age of stale reads, from the commit to the read, in microseconds.
    age_us: Histogram,
}

impl Sampler {
    /// Records that a client got a hit for a sampled key.
    pub fn read(&self, sample: Sample) {
        self.read_at(sample, now_us());
    }

    /// Like [`Sampler::read`], and also counts the hit as stale if its value is from before a commit.
    pub fn hit(&self, sample: Sample, value: Option<&[u8]>) {
        let value = value.map(crc32fast::hash);
        let now = now_us();
        let mut state = self.0.lock();
        let values = state.values(sample);
        values.last = value.or(values.last);
        match values
            .old
            .filter(|(old, _)| value.is_none_or(|value| value == *old))
        {
            Some((_, since_us)) => {
                state.counts.reads.add(1);
                state.counts.old.add(1);
                state.counts.age_us.record(now.saturating_sub(since_us));
            }
            None => {
                drop(state);
                self.read_at(sample, now);
            }
        }
    }

    /// Records that a sampled key holds no value.
    pub fn missed(&self, sample: Sample) {
        if let Some(values) = self.0.lock().values.get_mut(&sample) {
            values.old = None;
        }
    }

    /// Records that a client has stored `value` under a sampled key.
    pub fn stored(&self, sample: Sample, value: &[u8], origin: Origin) {
        let value = crc32fast::hash(value);
        let mut state = self.0.lock();
        let values = state.values(sample);
        let is_old = match origin {
            // A change of other columns leaves the value as it was.
            Origin::FreshMiss => false,
            Origin::OldMiss => true,
            Origin::NoMiss => values.replaced == Some(value),
        };
        values.old = is_old.then(|| (value, values.committed_us.unwrap_or_else(now_us)));
        values.replaced = values.replaced.filter(|replaced| is_old || *replaced != value);
        values.last = Some(value);
    }

    fn read_at(&self, sample: Sample, at_us: u64) {
        let mut state = self.0.lock();
        if state.reads.len() >= READS_MAX {
            state.reads.pop_front();
        }
        state.reads.push_back((sample, at_us));
        state.counts.reads.add(1);
    }

    /// Records that a sampled key was deleted for a change committed at `committed_us`. Hits since that
    /// commit count as stale.
    pub(crate) fn deleted(&self, sample: Sample, committed_us: u64) {
        let mut state = self.0.lock();
        let values = state.values(sample);
        values.replaced = values.last.take().or(values.replaced);
        values.committed_us = Some(committed_us);
        let State { reads, counts, .. } = &mut *state;
        // Each stale read counts only once, even if the row changes again.
        reads.retain(|(read, at_us)| {
            let is_old = *read == sample && *at_us > committed_us;
            if is_old {
                counts.old.add(1);
                counts.age_us.record(at_us - committed_us);
            }
            !is_old
        });
    }

    /// Calls `read` with the number of sampled reads, the number of stale reads, and a histogram of how stale
    /// they were.
    pub fn with_figures<T>(&self, read: impl FnOnce(u64, u64, &Histogram) -> T) -> T {
        let state = self.0.lock();
        let counts = &state.counts;
        read(counts.reads.get(), counts.old.get(), &counts.age_us)
    }
}

#[cfg(test)]
mod tests {
    use super::{Origin, Sample, Sampler};

    #[test]
    fn a_read_between_the_commit_and_the_delete_was_old() {
        let sampler = Sampler::default();
        let [changed, other] = [Sample(1), Sample(2)];
        for (sample, at_us) in [(changed, 90), (changed, 110), (other, 110)] {
            sampler.read_at(sample, at_us);
        }
        sampler.deleted(changed, 100);
        sampler.deleted(changed, 100);
        assert_eq!(sampler.with_figures(|reads, old, _| (reads, old)), (3, 1));
    }

    #[test]
    fn a_value_from_before_the_commit_is_old_whenever_it_is_read() {
        for (value, origin, old) in [
            (b"any", Origin::OldMiss, 2),
            (b"old", Origin::NoMiss, 2),
            (b"new", Origin::NoMiss, 0),
            (b"old", Origin::FreshMiss, 0),
        ] {
            let sampler = Sampler::default();
            let key = Sample(1);
            sampler.stored(key, b"old", Origin::FreshMiss);
            sampler.deleted(key, 100);
            sampler.stored(key, value, origin);
            for value in [value, value, b"2nd"] {
                sampler.hit(key, Some(value));
            }
            assert_eq!(
                sampler.with_figures(|reads, old, _| (reads, old)),
                (3, old),
                "{origin:?}"
            );
        }
    }

    #[test]
    fn one_key_of_sixteen_is_sampled() {
        let sampled = (0..16_000).filter(|id| Sample::of(format!("user:{id}").as_bytes()).is_some());
        assert!((800..1200).contains(&sampled.count()));
    }
}
