//! Lets a delete run once although its client sends it again. The second run could free the next holder's lock.
//!
//! The first delete cannot be dropped, because other clients never resend. It keeps its key's lease until the second one
//! has had time to arrive, so the key is absent at a moment after that arrival. The second delete counts as done then:
//!
//! ```text
//! first delete    ──── waits for a server ──── client leaves ──── keeps the lease ─┤
//! second delete                                          ├── waits ────────────────────── NOT_FOUND
//! another's add              ├── waits ───────────────────────────────────────────── STORED
//! ```
//! That is also right for a delete of another client, so no invalidation is lost.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ahash::AHashMap;
use parking_lot::Mutex;
use servers::clock::{self, Micros};

use crate::route::engine::TaskContext;
use crate::route::engine::requester::Requester;
use crate::timeouts::{RESENT_WITHIN, TASK_MAX};
use crate::wire::request::{Op, OwnedRequest};

/// Beyond so many keys, a delete that is sent again runs again.
const KEYS_MAX: usize = 16_384;

/// The times at which a delete must have arrived to count as done.
pub(super) type Arrivals = Range<Micros>;

pub(super) fn is_plain_delete(request: &OwnedRequest) -> bool {
    request.op == Op::Delete && !request.has_condition() && !request.keeps_item()
}

/// Waits until the client has had time to resend, if it has given up. The caller has deleted the key, and has its lease.
pub(super) async fn await_resend(requester: &Requester, cx: &TaskContext) -> Option<Arrivals> {
    let resent_by = requester.departure.time()?.after(RESENT_WITHIN);
    cx.sleep(Duration::from_micros(resent_by.0.saturating_sub(clock::micros())))
        .await;
    Some(requester.timeout()..Micros(clock::micros()))
}

/// The keys of one pool that were lately deleted for a client that had given up.
#[derive(Default)]
pub(super) struct ResentDeletes {
    keys: Mutex<AHashMap<Box<[u8]>, Arrivals>>,
    /// When the last of the deletes has ended that these keys concern, or 0 if there are no keys.
    needed_until_us: AtomicU64,
}

impl ResentDeletes {
    pub(super) fn expect(&self, key: &[u8], arrivals: Arrivals) {
        let mut keys = self.keys.lock();
        if keys.len() >= KEYS_MAX {
            keys.retain(|_, earlier| earlier.end.after(TASK_MAX) > arrivals.end);
        }
        if keys.len() < KEYS_MAX {
            (self.needed_until_us).fetch_max(arrivals.end.after(TASK_MAX).0, Ordering::Relaxed);
            keys.insert(key.into(), arrivals);
        }
    }

    /// Whether `request` is a delete that counts as done. Ask this for each write, just before it runs.
    #[inline]
    pub(super) fn is_done(&self, request: &OwnedRequest, requester: Option<&Requester>) -> bool {
        self.needed_until_us.load(Ordering::Relaxed) > 0 && self.look_up(request, requester)
    }

    #[cold]
    fn look_up(&self, request: &OwnedRequest, requester: Option<&Requester>) -> bool {
        let mut keys = self.keys.lock();
        if self.needed_until_us.load(Ordering::Relaxed) < clock::micros() {
            *keys = AHashMap::new();
            self.needed_until_us.store(0, Ordering::Relaxed);
        }
        if is_plain_delete(request) {
            let arrived = requester.and_then(|requester| requester.resent_at);
            return (keys.get(&request.key[..]).zip(arrived))
                .is_some_and(|(arrivals, at)| arrivals.contains(&at));
        }
        // The deletes that wait behind this write must remove its value. Only the next holder's `add` may come after them.
        let is_awaited = requester.is_some_and(|requester| !requester.departure.has_happened());
        if request.op != Op::Add || !is_awaited {
            keys.remove(&request.key[..]);
        }
        false
    }
}
