//! The keys to delete, with retries and repeats. It does no I/O.
//!
//! ```text
//! add ─▶ ready ─▶ sent ─┬─ done ───▶ wait for `repeat_after` ─▶ ready ─▶ sent ─▶ finished
//!          ▲            └─ failed ─▶ wait, longer each time ─┐
//!          └─────────────────────────────────────────────────┘
//! ```
//!
//! Each key is queued once, however often its row has changed. One delete request covers all changes that
//! came before it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use ahash::AHashMap;
use database_log::batch::Batch;
use database_log::positions::Positions;
use tokio::sync::OwnedSemaphorePermit;

/// Initial and maximum backoff after a failed delete.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(5);

pub(crate) type Key = Arc<[u8]>;

/// The delete of one cache key, caused by one change of the database.
#[derive(Debug)]
pub(crate) struct Delete {
    pub key: Key,
    /// The batch that tracks this delete. The reference is weak, because the batch ends if the caller of `POST
    /// /changes` stops waiting.
    pub batch: Weak<Batch>,
    /// Keeps the batch of this delete alive if the change came from the database log, where no caller waits
    /// for it.
    _of_log: Option<Arc<Batch>>,
    /// When the second, delayed delete is due. A successful request sent at or after this time finishes the
    /// delete.
    repeat_at: Instant,
    /// The tracker that lists this key as not yet deleted. Gets that require a database log position consult
    /// it.
    positions: Option<Arc<Positions>>,
    /// This delete's permit under the limit on queued deletes. `None` for deletes recovered from an earlier
    /// process.
    _room: Option<OwnedSemaphorePermit>,
}

impl Delete {
    pub(crate) fn new(
        key: Key,
        batch: Weak<Batch>,
        repeat_at: Instant,
        room: Option<OwnedSemaphorePermit>,
    ) -> Self {
        Self {
            key,
            batch,
            _of_log: None,
            repeat_at,
            positions: None,
            _room: room,
        }
    }

    /// Marks the delete as caused by the database log, and registers its key in `positions` until the delete is
    /// finished.
    pub(crate) fn of_log(mut self, positions: Option<&Arc<Positions>>) -> Self {
        self._of_log = self.batch.upgrade();
        self.positions = positions.inspect(|positions| positions.begin(&self.key)).cloned();
        self
    }

    fn report(&self, report: fn(&Batch)) {
        self.batch.upgrade().as_deref().map(report);
    }
}

impl Drop for Delete {
    fn drop(&mut self) {
        if let Some(positions) = &self.positions {
            positions.end(&self.key);
        }
    }
}

/// The result of one attempt to delete a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The key is deleted, or a pending delete is saved on disk for each server that missed the request.
    Done,
    /// The delete failed and must be retried.
    Failed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Ready,
    /// A delete request for the key is in flight. It covers the key's first `covers` queued deletes.
    Sent {
        at: Instant,
        covers: usize,
    },
    Waiting {
        until: Instant,
    },
}

/// The unfinished deletes of one key, oldest first.
struct Entry {
    deletes: VecDeque<Delete>,
    /// How many of the key's deletes have succeeded once and now wait only for their second, delayed delete.
    applied: usize,
    state: State,
    failures: u32,
}

/// The unfinished deletes, by key.
#[derive(Default)]
pub(crate) struct Outbox {
    entries: AHashMap<Key, Entry>,
    ready: VecDeque<Key>,
    waiting: BTreeSet<(Instant, Key)>,
}

impl Outbox {
    pub(crate) fn add(&mut self, delete: Delete) {
        let key = &delete.key;
        let entry = self.entries.entry(Arc::clone(key)).or_insert_with(|| {
            self.ready.push_back(Arc::clone(key));
            Entry {
                deletes: VecDeque::with_capacity(1),
                applied: 0,
                state: State::Ready,
                failures: 0,
            }
        });
        let settled = match entry.state {
            State::Sent { covers, .. } => covers,
            State::Ready => entry.applied,
            State::Waiting { until } => {
                self.waiting.remove(&(until, Arc::clone(key)));
                self.ready.push_back(Arc::clone(key));
                entry.state = State::Ready;
                entry.applied
            }
        };
        // The new delete replaces unsent deletes of the same key that belong to the same batch, or to a batch
        // that has ended.
        let is_replaced =
            |earlier: &Delete| earlier.batch.strong_count() == 0 || earlier.batch.ptr_eq(&delete.batch);
        while entry.deletes.len() > settled
            && entry.deletes.back().is_some_and(is_replaced)
            && let Some(earlier) = entry.deletes.pop_back()
        {
            earlier.report(Batch::one_applied);
            earlier.report(Batch::one_finished);
        }
        entry.deletes.push_back(delete);
    }

    /// The number of keys with unfinished deletes.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the next key whose delete is due. The caller must report the result to [`Outbox::answered`].
    pub(crate) fn next(&mut self, now: Instant) -> Option<Key> {
        let key = match self.next_wakeup() {
            Some(due) if due <= now => self.waiting.pop_first()?.1,
            _ => self.ready.pop_front()?,
        };
        let entry = self.entries.get_mut(&key)?;
        let covers = entry.deletes.len();
        entry.state = State::Sent { at: now, covers };
        Some(key)
    }

    /// When the next delete is due to be retried or repeated.
    pub(crate) fn next_wakeup(&self) -> Option<Instant> {
        self.waiting.first().map(|(due, _)| *due)
    }

    /// Records the result of a delete request. Returns true if all deletes of the key are now finished.
    pub(crate) fn answered(&mut self, key: &Key, outcome: Outcome, now: Instant) -> bool {
        let Some(entry) = self.entries.get_mut(key) else {
            return false;
        };
        let State::Sent { at, covers } = entry.state else {
            return false;
        };
        let until = match outcome {
            Outcome::Failed => {
                let wait = RETRY_MIN.saturating_mul(1 << entry.failures.min(10));
                entry.failures = entry.failures.saturating_add(1);
                now + wait.min(RETRY_MAX)
            }
            Outcome::Done => {
                let newly = entry.deletes.range(entry.applied..covers);
                newly.for_each(|delete| delete.report(Batch::one_applied));
                (entry.applied, entry.failures) = (covers, 0);
                while entry.applied > 0
                    && entry.deletes[0].repeat_at <= at
                    && let Some(delete) = entry.deletes.pop_front()
                {
                    entry.applied -= 1;
                    delete.report(Batch::one_finished);
                }
                match entry.deletes.front() {
                    None => return self.entries.remove(key).is_some(),
                    Some(_) if entry.applied < entry.deletes.len() => now,
                    Some(oldest) => oldest.repeat_at,
                }
            }
        };
        entry.state = State::Waiting { until };
        self.waiting.insert((until, Arc::clone(key)));
        false
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::{Duration, Instant};

    use database_log::batch::{Batch, Stage};
    use servers::clock;

    use super::{Delete, Outbox, Outcome};

    const REPEAT: Duration = Duration::from_secs(1);

    fn batch(outbox: &mut Outbox, keys: &[&str], now: Instant) -> Arc<Batch> {
        let batch = Batch::new();
        batch.expect(keys.len());
        for key in keys {
            outbox.add(Delete::new(
                key.as_bytes().into(),
                Arc::downgrade(&batch),
                now + REPEAT,
                None,
            ));
        }
        batch.seal();
        batch
    }

    fn stage(batch: &Batch) -> Stage {
        *batch.stage().borrow()
    }

    /// Answers all deletes that are due with `outcome`, and returns their number.
    fn send(outbox: &mut Outbox, outcome: Outcome, now: Instant) -> usize {
        let keys: Vec<_> = std::iter::from_fn(|| outbox.next(now)).collect();
        for key in &keys {
            outbox.answered(key, outcome, now);
        }
        keys.len()
    }

    #[test]
    fn each_delete_is_repeated_once() {
        let (mut outbox, now) = (Outbox::default(), clock::now());
        let batch = batch(&mut outbox, &["a", "b", "a"], now);
        assert_eq!(stage(&batch), Stage::Begun);
        assert_eq!(send(&mut outbox, Outcome::Done, now), 2);
        assert_eq!(stage(&batch), Stage::Applied);
        assert_eq!(send(&mut outbox, Outcome::Done, now + REPEAT / 2), 0);
        assert_eq!(outbox.next_wakeup(), Some(now + REPEAT));
        assert_eq!(send(&mut outbox, Outcome::Done, now + REPEAT), 2);
        assert_eq!((stage(&batch), outbox.len()), (Stage::Finished, 0));
    }

    #[test]
    fn a_request_serves_only_the_changes_that_came_before_it() {
        let (mut outbox, now) = (Outbox::default(), clock::now());
        let first = batch(&mut outbox, &["a"], now);
        let key = outbox.next(now).expect("a key");
        let later = now + REPEAT / 2;
        let second = batch(&mut outbox, &["a"], later);
        outbox.answered(&key, Outcome::Done, later);
        assert_eq!([stage(&first), stage(&second)], [Stage::Applied, Stage::Begun]);
        for (at, stages) in [
            (later, [Stage::Applied, Stage::Applied]),
            (now + REPEAT, [Stage::Finished, Stage::Applied]),
            (later + REPEAT, [Stage::Finished, Stage::Finished]),
        ] {
            assert_eq!(send(&mut outbox, Outcome::Done, at), 1);
            assert_eq!([stage(&first), stage(&second)], stages);
        }
    }

    #[test]
    fn a_key_that_keeps_failing_holds_up_its_batch_and_does_not_grow() {
        let (mut outbox, mut now) = (Outbox::default(), clock::now());
        let awaited = batch(&mut outbox, &["a"], now);
        for _ in 0..100 {
            drop(batch(&mut outbox, &["a", "a"], now));
            assert_eq!(send(&mut outbox, Outcome::Failed, now), 1);
            now += REPEAT * 5;
            assert_eq!(send(&mut outbox, Outcome::Failed, now), 1, "it is tried again");
        }
        assert_eq!(outbox.entries[&b"a"[..]].deletes.len(), 2);
        assert_eq!(stage(&awaited), Stage::Begun);
        send(&mut outbox, Outcome::Done, now + REPEAT * 5);
        assert_eq!((stage(&awaited), outbox.len()), (Stage::Finished, 0));
    }
}
