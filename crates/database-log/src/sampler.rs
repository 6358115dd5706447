//! Compares a share of the reads with the log of the database: how many returned a value that was already outdated?
//!
//! A key is sampled by its hash, so that all reads of a sampled key count. A hit after the commit of a change, and before the router
//! deleted the key, was older than the database.

use std::collections::VecDeque;

use parking_lot::Mutex;
use servers::clock;
use service::counter::Counter;
use service::histogram::Histogram;

/// One of so many keys is sampled.
const KEYS_PER_SAMPLE: u32 = 16;
/// Reads that are remembered.
const READS_MAX: usize = 16_384;

/// A sampled key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sample(u32);

impl Sample {
    pub fn of(key: &[u8]) -> Option<Self> {
        let hash = crc32fast::hash(key);
        hash.is_multiple_of(KEYS_PER_SAMPLE).then_some(Self(hash))
    }
}

/// Microseconds of Unix time: what the database's clock is compared with.
fn now_us() -> u64 {
    u64::try_from(clock::unix().as_micros()).unwrap_or(u64::MAX)
}

/// Reads that were followed.
#[derive(Debug, Default)]
pub struct Sampler(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// When a sampled key was read, oldest first.
    reads: VecDeque<(Sample, u64)>,
    counts: Counts,
}

/// What came out.
#[derive(Debug, Default)]
struct Counts {
    reads: Counter,
    old: Counter,
    /// How old they were: from the commit until the read, in microseconds.
    age_us: Histogram,
}

impl Sampler {
    /// A client has read a value.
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

    /// The key has been deleted for a change that was committed at this time.
    pub fn deleted(&self, sample: Sample, committed_us: u64) {
        let mut state = self.0.lock();
        let State { reads, counts } = &mut *state;
        // Each old read counts once, even if the row changes again.
        reads.retain(|(read, at_us)| {
            let is_old = *read == sample && *at_us > committed_us;
            if is_old {
                counts.old.add(1);
                counts.age_us.record(at_us - committed_us);
            }
            !is_old
        });
    }

    /// Sampled reads, how many of them were older than the database, and the age of those.
    pub fn with_figures<T>(&self, tell: impl FnOnce(u64, u64, &Histogram) -> T) -> T {
        let state = self.0.lock();
        let counts = &state.counts;
        tell(counts.reads.get(), counts.old.get(), &counts.age_us)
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
