//! What the workers pass on about misses: notes on a sample of keys, and the sampled misses that await their reason.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use miss_reason::{Futile, KeyHash, Note, Sample, State, Tick};
use parking_lot::Mutex;
use servers::clock;

/// The most misses that wait for their reason. Beyond it, each stands for more.
const MISSES_MAX: usize = 2048;
/// The most flushes that wait to be marked.
const FLUSHES_MAX: usize = 16;
/// A hit renews a note of this age, so that a full sample does not forget its key.
const RENEW_SECONDS: u32 = 3600;
/// How much longer an item can last than its note says. Servers count whole seconds.
const LATE_SECONDS: u32 = 2;

/// A sampled get.
#[derive(Debug, Clone, Copy)]
pub struct Get {
    pub hash: KeyHash,
    pub at: Tick,
    /// The key's note when the get arrived.
    pub note: Option<Note>,
    /// How many gets this one stands for.
    pub weight: f64,
}

/// A sampled get that has missed.
#[derive(Debug, Clone)]
pub struct Miss {
    pub key: Box<[u8]>,
    pub get: Get,
    /// Whether the client got the miss in place of an error.
    pub is_unanswered: bool,
}

#[derive(Debug, Default)]
struct Waiting {
    misses: Vec<Miss>,
    /// One miss in 2 to the power of this is kept.
    halvings: u32,
    offered: u64,
    flushes: Vec<Tick>,
}

/// The sample and the misses of all workers.
#[derive(Debug, Default)]
pub struct MissLog {
    pub sample: Sample,
    /// The time of the last event that may have removed items.
    last_loss: AtomicU32,
    waiting: Mutex<Waiting>,
}

impl MissLog {
    /// Notes that a sampled get has found its item.
    pub(crate) fn hit(&self, get: &Get) {
        let state = match get.note {
            Some(note) if note.has_item(get.at.minus(LATE_SECONDS)) => {
                if note.at.0 > self.last_loss.load(Relaxed) && note.at.plus(RENEW_SECONDS) > get.at {
                    return;
                }
                note.state
            }
            // A write that was on its way says more than this hit.
            Some(note) if note.at.plus(1) > get.at => return,
            _ => State::Found,
        };
        if self.sample.read(get.hash) == get.note {
            self.sample.update(get.hash, Note { at: get.at, state });
        }
    }

    /// Notes that a value was refused.
    #[cold]
    pub(crate) fn refused(&self, key: &[u8], why: Futile) {
        let at = Tick::from_micros(clock::micros());
        let state = State::Futile(why);
        self.sample.write(KeyHash::of(key), Note { at, state });
    }

    pub(crate) fn miss(&self, mut miss: Miss) {
        let mut waiting = self.waiting.lock();
        if waiting.misses.len() == MISSES_MAX {
            let mut places = 0..;
            waiting
                .misses
                .retain(|_| places.next().is_some_and(is_kept_in_half));
            waiting.misses.iter_mut().for_each(|miss| miss.get.weight *= 2.0);
            waiting.halvings += 1;
        }
        waiting.offered += 1;
        if scatter(waiting.offered).leading_zeros() >= waiting.halvings {
            miss.get.weight *= f64::from(waiting.halvings).exp2();
            waiting.misses.push(miss);
        }
    }

    /// Notes that a client's `flush_all` takes effect at `due`.
    pub(crate) fn flush(&self, due: Tick) {
        let mut waiting = self.waiting.lock();
        if waiting.flushes.len() == FLUSHES_MAX {
            waiting.flushes.remove(0);
        }
        waiting.flushes.push(due);
    }

    /// Makes hits renew the notes from before `at`, which shows that their items have survived.
    pub fn expect_losses(&self, at: Tick) {
        self.last_loss.fetch_max(at.0, Relaxed);
    }

    /// Takes the misses and the flushes since the last call.
    pub fn take(&self) -> (Vec<Miss>, Vec<Tick>) {
        let Waiting { misses, flushes, .. } = std::mem::take(&mut *self.waiting.lock());
        (misses, flushes)
    }
}

/// Spreads consecutive numbers evenly, but in no short period that a client's requests could share.
const fn scatter(number: u64) -> u64 {
    number.wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

const fn is_kept_in_half(place: u64) -> bool {
    scatter(place).leading_zeros() > 0
}

#[cfg(test)]
mod tests {
    use super::{Get, KeyHash, MISSES_MAX, Miss, MissLog, Note, State, Tick};

    fn get(log: &MissLog, at: Tick) -> Get {
        let hash = KeyHash::of(b"k");
        let note = log.sample.read(hash);
        let weight = 1.0;
        Get {
            hash,
            at,
            note,
            weight,
        }
    }

    #[test]
    fn a_flood_of_misses_takes_fixed_memory_and_keeps_its_shares() {
        let log = MissLog::default();
        for number in 0..100_000 {
            log.miss(Miss {
                key: [].into(),
                get: get(&log, Tick::START),
                is_unanswered: number % 2 == 0 || number < 20_000,
            });
        }
        let (misses, _) = log.take();
        let unanswered = misses.iter().filter(|miss| miss.is_unanswered);
        let unanswered: f64 = unanswered.map(|miss| miss.get.weight).sum();
        assert!(misses.len() <= MISSES_MAX);
        assert!((unanswered - 60_000.0).abs() < 3000.0, "{unanswered}");
    }

    #[test]
    fn a_hit_shows_that_an_item_is_there_unless_a_later_request_has_deleted_it() {
        let log = MissLog::default();
        let first = get(&log, Tick::START);
        log.hit(&first);
        let overtaken = get(&log, Tick::START.plus(10));
        assert_eq!(overtaken.note.unwrap().state, State::Found);
        log.expect_losses(Tick::START.plus(5));
        log.sample.delete(first.hash, overtaken.at);
        log.hit(&overtaken);
        let at = overtaken.at;
        let state = State::Deleted;
        assert_eq!(log.sample.read(first.hash), Some(Note { at, state }));
    }
}
