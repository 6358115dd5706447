//! Measures stale reads by comparing a sample of the reads with the database log.
//!
//! Keys are sampled by their hash, so all reads of a sampled key count. A hit is stale if it came after the
//! commit of a change and before the router deleted the key.

use std::collections::VecDeque;

use parking_lot::Mutex;
use servers::clock;
use service::counter::Counter;
use service::histogram::Histogram;

/// One in this many keys is sampled to measure stale reads.
const KEYS_PER_SAMPLE: u32 = 16;
/// Maximum number of recent reads that are kept.
const READS_MAX: usize = 16_384;

/// The hash of a key whose reads are sampled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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

/// Records sampled reads and counts the stale ones.
#[derive(Debug, Default)]
pub struct Sampler(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The recent reads of sampled keys with their times, oldest first.
    reads: VecDeque<(Sample, u64)>,
    counts: Counts,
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
        let State { reads, counts } = &mut *state;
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
    use super::{Sample, Sampler};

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
    fn one_key_of_sixteen_is_sampled() {
        let sampled = (0..16_000).filter(|id| Sample::of(format!("user:{id}").as_bytes()).is_some());
        assert!((800..1200).contains(&sampled.count()));
    }
}
