//! The queue of keys to delete, with retries and repeats. It does no I/O.
//!
//! ```text
//! add ─▶ ready ─▶ in flight ─┬─ done ───▶ wait for `repeat_after` ─▶ ready ─▶ in flight ─▶ finished
//!          ▲                 └─ failed ─▶ wait, longer each time ─┐
//!          └──────────────────────────────────────────────────────┘
//! ```

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use database_log::batch::Batch;
use database_log::positions::Positions;
use tokio::sync::OwnedSemaphorePermit;

/// Initial and maximum backoff after a failed delete.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// Durable storage for keys whose deletes must survive a restart of the router.
pub(crate) trait KeptKeys {
    /// Saves a key durably. Returns false if that is not possible.
    fn keep(&mut self, key: &[u8]) -> bool;
    /// Undoes one `keep` of the key.
    fn forget(&mut self, key: &[u8]);
}

/// The delete of one cache key, caused by a database change.
#[derive(Debug)]
pub(crate) struct Delete {
    pub key: Box<[u8]>,
    batch: Arc<Batch>,
    /// When the router read the database change that caused this delete.
    since: Instant,
    failures: u32,
    is_applied: bool,
    is_finished: bool,
    is_kept: bool,
    /// Where the key is registered as unfinished, for reads that name a log position.
    positions: Option<Arc<Positions>>,
    /// A permit that counts against the queue limit. Deletes saved to disk need none.
    _room: Option<OwnedSemaphorePermit>,
}

impl Delete {
    pub(crate) fn new(
        key: Box<[u8]>,
        batch: Arc<Batch>,
        since: Instant,
        room: Option<OwnedSemaphorePermit>,
    ) -> Self {
        Self {
            key,
            batch,
            since,
            failures: 0,
            is_applied: false,
            is_finished: false,
            is_kept: false,
            positions: None,
            _room: room,
        }
    }

    /// Registers the key in `positions` until the delete is finished.
    pub(crate) fn shown_in(mut self, positions: &Arc<Positions>) -> Self {
        positions.begin(&self.key);
        self.positions = Some(Arc::clone(positions));
        self
    }

    fn applied(&mut self) {
        if !std::mem::replace(&mut self.is_applied, true) {
            self.batch.one_applied();
        }
    }

    fn finished(&mut self) {
        self.applied();
        if !std::mem::replace(&mut self.is_finished, true) {
            self.batch.one_finished();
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
    /// The key was deleted, or no server can have it.
    Done,
    /// The delete failed and must be retried.
    Failed,
}

struct Waiting {
    due: Instant,
    number: u64,
    delete: Delete,
}

impl PartialEq for Waiting {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for Waiting {}

impl PartialOrd for Waiting {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Waiting {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.due, self.number).cmp(&(other.due, other.number))
    }
}

/// The queue of unfinished deletes: ready to send, in flight, or waiting to be retried or repeated.
#[derive(Default)]
pub(crate) struct Outbox {
    ready: VecDeque<Delete>,
    in_flight: VecDeque<Delete>,
    waiting: BinaryHeap<Reverse<Waiting>>,
    number: u64,
}

impl Outbox {
    pub(crate) fn add(&mut self, delete: Delete) {
        self.ready.push_back(delete);
    }

    /// Queues a delete and first saves it to disk, so that its repeat survives a restart.
    pub(crate) fn add_kept(&mut self, mut delete: Delete, kept: &mut impl KeptKeys) {
        delete.is_kept = kept.keep(&delete.key);
        self.add(delete);
    }

    /// Queues a delete that an earlier process saved.
    pub(crate) fn add_recovered(&mut self, mut delete: Delete) {
        delete.is_kept = true;
        self.add(delete);
    }

    pub(crate) fn len(&self) -> usize {
        self.ready.len() + self.in_flight.len() + self.waiting.len()
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// The next key to send. Replies must arrive in the order of sending.
    pub(crate) fn next(&mut self, now: Instant) -> Option<&[u8]> {
        while self.next_wakeup().is_some_and(|due| due <= now)
            && let Some(Reverse(waiting)) = self.waiting.pop()
        {
            self.ready.push_back(waiting.delete);
        }
        self.in_flight.push_back(self.ready.pop_front()?);
        self.in_flight.back().map(|delete| &*delete.key)
    }

    /// Returns when the next waiting delete is due, so that [`Outbox::next`] returns it.
    pub(crate) fn next_wakeup(&self) -> Option<Instant> {
        self.waiting.peek().map(|Reverse(waiting)| waiting.due)
    }

    /// Handles the reply to the oldest delete in flight.
    pub(crate) fn answered(
        &mut self,
        outcome: Outcome,
        repeat_after: Duration,
        now: Instant,
        kept: &mut impl KeptKeys,
    ) {
        let Some(mut delete) = self.in_flight.pop_front() else {
            return;
        };
        let due = match outcome {
            Outcome::Done => {
                delete.applied();
                // A delete that completes after `repeat_after` needs no repeat.
                let repeat_at = delete.since + repeat_after;
                if now >= repeat_at {
                    delete.finished();
                    if delete.is_kept {
                        kept.forget(&delete.key);
                    }
                    return;
                }
                repeat_at
            }
            Outcome::Failed => {
                if !delete.is_kept {
                    delete.is_kept = kept.keep(&delete.key);
                }
                if delete.is_kept {
                    delete.finished();
                    delete._room = None;
                }
                let wait = RETRY_MIN.saturating_mul(1 << delete.failures.min(10));
                delete.failures += 1;
                now + wait.min(RETRY_MAX)
            }
        };
        self.number += 1;
        self.waiting.push(Reverse(Waiting {
            due,
            number: self.number,
            delete,
        }));
    }

    /// Queues the in-flight deletes to be sent again after the connection has closed.
    pub(crate) fn disconnected(&mut self) {
        while let Some(delete) = self.in_flight.pop_back() {
            self.ready.push_front(delete);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;
    use std::time::{Duration, Instant};

    use database_log::batch::{Batch, Stage};
    use servers::clock;

    use super::{Delete, KeptKeys, Outbox, Outcome};

    const REPEAT: Duration = Duration::from_secs(1);

    /// An in-memory key store. With `None`, saving fails.
    struct Kept(Option<BTreeSet<Vec<u8>>>);

    impl KeptKeys for Kept {
        fn keep(&mut self, key: &[u8]) -> bool {
            self.0.as_mut().map(|kept| kept.insert(key.to_vec())).is_some()
        }

        fn forget(&mut self, key: &[u8]) {
            assert!(self.0.as_mut().is_some_and(|kept| kept.remove(key)));
        }
    }

    fn batch(outbox: &mut Outbox, keys: &[&str], now: Instant) -> Arc<Batch> {
        let batch = Batch::new();
        batch.expect(keys.len());
        for key in keys {
            outbox.add(Delete::new(key.as_bytes().into(), Arc::clone(&batch), now, None));
        }
        batch.seal();
        batch
    }

    fn sent(outbox: &mut Outbox, now: Instant) -> Vec<String> {
        let mut keys = Vec::new();
        while let Some(key) = outbox.next(now) {
            keys.push(String::from_utf8_lossy(key).into_owned());
        }
        keys
    }

    #[test]
    fn each_delete_is_repeated_once() {
        let (mut outbox, mut kept, now) = (Outbox::default(), Kept(None), clock::now());
        let batch = batch(&mut outbox, &["a", "b"], now);
        assert_eq!(sent(&mut outbox, now), ["a", "b"]);
        outbox.answered(Outcome::Done, REPEAT, now, &mut kept);
        assert_eq!(*batch.stage().borrow(), Stage::Begun);
        outbox.answered(Outcome::Done, REPEAT, now, &mut kept);
        assert_eq!(*batch.stage().borrow(), Stage::Applied);
        assert!(sent(&mut outbox, now + REPEAT / 2).is_empty());
        assert_eq!(outbox.next_wakeup(), Some(now + REPEAT));
        assert_eq!(sent(&mut outbox, now + REPEAT), ["a", "b"]);
        for _ in 0..2 {
            outbox.answered(Outcome::Done, REPEAT, now + REPEAT, &mut kept);
        }
        assert_eq!(*batch.stage().borrow(), Stage::Finished);
        assert_eq!(outbox.len(), 0);
    }

    #[test]
    fn a_failed_delete_holds_up_its_batch_until_it_is_stored_or_succeeds() {
        for can_keep in [false, true] {
            let (mut outbox, now) = (Outbox::default(), clock::now());
            let mut kept = Kept(can_keep.then(BTreeSet::new));
            let failing = batch(&mut outbox, &["a"], now);
            let other = batch(&mut outbox, &["b"], now);
            assert_eq!(sent(&mut outbox, now).len(), 2);
            outbox.answered(Outcome::Failed, REPEAT, now, &mut kept);
            outbox.answered(Outcome::Done, REPEAT, now, &mut kept);
            assert_eq!(*other.stage().borrow(), Stage::Applied, "others go on");
            let stage = if can_keep { Stage::Finished } else { Stage::Begun };
            assert_eq!(*failing.stage().borrow(), stage);
            let mut now = now;
            for _ in 0..20 {
                now += REPEAT * 5;
                assert!(
                    sent(&mut outbox, now).contains(&"a".to_owned()),
                    "it is tried again"
                );
                outbox.disconnected();
                for _ in sent(&mut outbox, now) {
                    outbox.answered(Outcome::Failed, REPEAT, now, &mut kept);
                }
            }
            for _ in sent(&mut outbox, now + REPEAT * 5) {
                outbox.answered(Outcome::Done, REPEAT, now + REPEAT * 5, &mut kept);
            }
            assert_eq!(*failing.stage().borrow(), Stage::Finished);
            assert!(kept.0.is_none_or(|kept| kept.is_empty()));
        }
    }

    #[test]
    fn what_was_in_flight_when_a_connection_ended_is_sent_again_in_order() {
        let (mut outbox, now) = (Outbox::default(), clock::now());
        batch(&mut outbox, &["a", "b", "c"], now);
        outbox.next(now);
        outbox.next(now);
        outbox.disconnected();
        assert_eq!(sent(&mut outbox, now), ["a", "b", "c"]);
    }
}
