//! The keys to delete, with retries. It does no I/O.
//!
//! ```text
//! add ─▶ ready ─▶ sent ─┬─ done ───▶ finished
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
/// With more keys than this, none is retried only for its marker.
const UNMARKED_MAX: usize = 10_000;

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
    /// The tracker that lists this key as not yet deleted. Gets that require a database log position consult
    /// it.
    positions: Option<Arc<Positions>>,
    /// This delete's permit under the limit on queued deletes.
    _room: OwnedSemaphorePermit,
}

impl Delete {
    pub(crate) fn new(key: Key, batch: Weak<Batch>, room: OwnedSemaphorePermit) -> Self {
        Self {
            key,
            batch,
            _of_log: None,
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

    fn finish(self) {
        if let Some(batch) = self.batch.upgrade() {
            // The key must be readable by its position before anybody learns that the batch is applied.
            drop(self);
            batch.one_applied();
            batch.one_finished();
        }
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
    Done,
    /// A pending delete is saved on disk for each server that missed the request, so the change is applied. The
    /// key's marker has missed it too, so the request is still retried until `until`, while late stores may come.
    Pending {
        until: Instant,
    },
    /// The delete failed and must be retried.
    Failed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Ready,
    /// A delete request for the key is in flight. It covers the key's first `covers` queued deletes.
    Sent {
        covers: usize,
    },
    Waiting {
        until: Instant,
    },
}

/// The unfinished deletes of one key, oldest first.
struct Entry {
    deletes: VecDeque<Delete>,
    state: State,
    failures: u32,
    /// Until when the request is retried even if no delete waits for it.
    unmarked_until: Option<Instant>,
}

/// The unfinished deletes, by key.
#[derive(Default)]
pub(crate) struct Outbox {
    entries: AHashMap<Key, Entry>,
    ready: VecDeque<Key>,
    waiting: BTreeSet<(Instant, Key)>,
    /// The number of entries without deletes.
    unmarked: usize,
}

impl Outbox {
    pub(crate) fn add(&mut self, delete: Delete) {
        let key = &delete.key;
        self.unmarked -= usize::from(self.is_unmarked(key));
        let entry = self.entries.entry(Arc::clone(key)).or_insert_with(|| {
            self.ready.push_back(Arc::clone(key));
            Entry {
                deletes: VecDeque::with_capacity(1),
                state: State::Ready,
                failures: 0,
                unmarked_until: None,
            }
        });
        let settled = match entry.state {
            State::Sent { covers, .. } => covers,
            State::Ready => 0,
            State::Waiting { until } => {
                self.waiting.remove(&(until, Arc::clone(key)));
                self.ready.push_back(Arc::clone(key));
                entry.state = State::Ready;
                0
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
            earlier.finish();
        }
        entry.deletes.push_back(delete);
    }

    /// The number of keys with unfinished deletes.
    pub(crate) fn len(&self) -> usize {
        self.entries.len() - self.unmarked
    }

    /// Whether the key is only retried for its marker.
    pub(crate) fn is_unmarked(&self, key: &Key) -> bool {
        self.entries
            .get(key)
            .is_some_and(|entry| entry.deletes.is_empty())
    }

    /// Returns the next key whose delete is due. The caller must report the result to [`Outbox::answered`].
    pub(crate) fn next(&mut self, now: Instant) -> Option<Key> {
        let key = match self.next_wakeup() {
            Some(due) if due <= now => self.waiting.pop_first()?.1,
            _ => self.ready.pop_front()?,
        };
        let entry = self.entries.get_mut(&key)?;
        let covers = entry.deletes.len();
        entry.state = State::Sent { covers };
        Some(key)
    }

    /// When the next delete is due to be retried.
    pub(crate) fn next_wakeup(&self) -> Option<Instant> {
        self.waiting.first().map(|(due, _)| *due)
    }

    /// Records the result of a delete request. Returns true if all deletes of the key are now finished.
    pub(crate) fn answered(&mut self, key: &Key, outcome: Outcome, now: Instant) -> bool {
        let Some(entry) = self.entries.get_mut(key) else {
            return false;
        };
        let State::Sent { covers } = entry.state else {
            return false;
        };
        self.unmarked -= usize::from(entry.deletes.is_empty());
        match outcome {
            Outcome::Done => {
                entry.failures = 0;
                entry.unmarked_until = None;
            }
            Outcome::Pending { until } if covers > 0 => entry.unmarked_until = Some(until),
            Outcome::Pending { .. } | Outcome::Failed => {}
        }
        if outcome != Outcome::Failed {
            entry.deletes.drain(..covers).for_each(Delete::finish);
        }
        if entry.deletes.is_empty() {
            if self.unmarked >= UNMARKED_MAX || entry.unmarked_until.is_none_or(|until| until <= now) {
                return self.entries.remove(key).is_some();
            }
            self.unmarked += 1;
        }
        let until = if outcome == Outcome::Failed || entry.deletes.is_empty() {
            let wait = RETRY_MIN.saturating_mul(1 << entry.failures.min(10));
            entry.failures = entry.failures.saturating_add(1);
            now + wait.min(RETRY_MAX)
        } else {
            now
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
    use tokio::sync::Semaphore;

    use super::{Delete, Outbox, Outcome};

    const PAUSE: Duration = Duration::from_secs(5);

    fn batch(outbox: &mut Outbox, keys: &[&str]) -> Arc<Batch> {
        let batch = Batch::new();
        batch.expect(keys.len());
        for key in keys {
            let room = Arc::new(Semaphore::new(1)).try_acquire_owned().expect("room");
            outbox.add(Delete::new(key.as_bytes().into(), Arc::downgrade(&batch), room));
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
    fn each_key_is_deleted_once() {
        let mut outbox = Outbox::default();
        let now = clock::now();
        let batch = batch(&mut outbox, &["a", "b", "a"]);
        assert_eq!(stage(&batch), Stage::Begun);
        assert_eq!(send(&mut outbox, Outcome::Done, now), 2);
        assert_eq!((stage(&batch), outbox.len()), (Stage::Finished, 0));
    }

    #[test]
    fn a_request_serves_only_the_changes_that_came_before_it() {
        let mut outbox = Outbox::default();
        let now = clock::now();
        let first = batch(&mut outbox, &["a"]);
        let key = outbox.next(now).expect("a key");
        let second = batch(&mut outbox, &["a"]);
        outbox.answered(&key, Outcome::Done, now);
        assert_eq!([stage(&first), stage(&second)], [Stage::Finished, Stage::Begun]);
        assert_eq!(send(&mut outbox, Outcome::Done, now), 1);
        assert_eq!(stage(&second), Stage::Finished);
    }

    #[test]
    fn a_pending_delete_ends_its_batch_and_is_retried_while_late_stores_may_come() {
        for last in [Outcome::Done, Outcome::Failed] {
            let mut outbox = Outbox::default();
            let now = clock::now();
            let batch = batch(&mut outbox, &["a"]);
            let until = now + PAUSE * 2;
            assert_eq!(send(&mut outbox, Outcome::Pending { until }, now), 1);
            assert_eq!((stage(&batch), outbox.len()), (Stage::Finished, 0));
            let later = Outcome::Pending { until: until + PAUSE };
            assert_eq!(send(&mut outbox, later, now + PAUSE), 1);
            assert_eq!(send(&mut outbox, last, until), 1);
            assert_eq!((outbox.next_wakeup(), outbox.len()), (None, 0));
        }
    }

    #[test]
    fn a_key_that_keeps_failing_holds_up_its_batch_and_does_not_grow() {
        let mut outbox = Outbox::default();
        let mut now = clock::now();
        let awaited = batch(&mut outbox, &["a"]);
        for _ in 0..100 {
            drop(batch(&mut outbox, &["a", "a"]));
            assert_eq!(send(&mut outbox, Outcome::Failed, now), 1);
            now += PAUSE;
            assert_eq!(send(&mut outbox, Outcome::Failed, now), 1, "it is tried again");
        }
        assert_eq!(outbox.entries[&b"a"[..]].deletes.len(), 2);
        assert_eq!(stage(&awaited), Stage::Begun);
        send(&mut outbox, Outcome::Done, now + PAUSE);
        assert_eq!((stage(&awaited), outbox.len()), (Stage::Finished, 0));
    }
}
