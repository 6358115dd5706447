//! Reads and changes the markers on the servers.
//!
//! ```text
//! mg KEY|#|hearth.misses f c v       the hash stop `|#|` keeps the marker on the servers of its key
//! ms KEY|#|hearth.misses … C92       or ME, if there was none. After a conflict, both steps are repeated
//! ```
//! The worker usually knows what it would read: no marker, or the one that it has just stored. It then sends the store
//! first, and the read behind it.
//!
//! A worker changes each marker with one request at a time, and combines the events that arrive meanwhile. However
//! popular a key is, only as many requests compete as there are workers.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ahash::AHashMap;
use bytes::Bytes;
use invalidation::MARKER_SUFFIX;

use super::writer::{Writer, new_birth};
use crate::database::backups::{Entry, GRACE};
use crate::database::marker::lost::{Backup, Birth, Remedy};
use crate::database::marker::{Event, Marker, Millis, Terms, Verdict};
use crate::database::markers::Markers;
use crate::route::engine::queues::KeyQueues;
use crate::route::engine::{Handle, TaskContext, WorkerContext};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest};

/// A longer key is shortened in the name of its marker, so that routes can still add a prefix.
const KEY_MAX_BYTES: usize = 160;
/// How often a change is tried while other workers change the marker, and after how many tries it pauses.
const TRIES: usize = 64;
const QUICK_TRIES: usize = 4;
const PAUSE_MAX_MS: usize = 4;
/// How many markers that it has stored a worker remembers, and for how long.
const STORED_MAX: usize = 4096;
const STORED_LASTS: Millis = 2000;

/// The result of recording an event.
#[derive(Debug, Clone)]
pub(super) enum Noted {
    /// The marker has the event, and had this stamp at that moment.
    Marked { verdict: Verdict, stamp: Stamp },
    /// The key has no marker and needs none, or its servers cannot keep one.
    NoMarker,
    /// The state of the marker is unknown.
    Failed(Reply),
}

/// Shows later whether the key has been deleted, or its marker lost.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Stamp {
    deletes: u32,
    /// `None` if the server has no marker.
    birth: Option<Birth>,
}

/// The request that reads a marker, and the key that the marker stands beside.
pub(super) struct Look<'k> {
    key: &'k [u8],
    request: Rc<OwnedRequest>,
}

/// One worker's access to the markers of one handle.
pub(super) struct Notes {
    route: Handle,
    /// Keeps the markers of handles apart that a key passes one after the other.
    infix: &'static [u8],
    shared: Arc<Markers>,
    worker: Rc<WorkerContext>,
    /// The waiting events by the name of their marker. The task of the first one records them all.
    queues: KeyQueues<Event, Noted>,
    /// Whether the last read has shown that the servers can keep markers.
    can_keep: Cell<bool>,
    /// The markers that this worker has just stored, each with its time and the count of closed connections before it.
    stored: RefCell<AHashMap<Bytes, (Read, Millis, u64)>>,
}

/// A marker as it was read from a server.
#[derive(Default)]
struct Read {
    marker: Marker,
    cas: Option<u64>,
    /// The number that the last [`Writer`] has put in front of the marker.
    writer: u64,
}

impl Read {
    fn birth(&self) -> Option<Birth> {
        self.cas.map(|_| Writer::decode(self.writer).birth)
    }

    /// What a change of this marker puts in front of it. `known` is the writer of the router's backup.
    fn next_writer(&self, known: Option<u64>, nonce: u32, terms: Terms) -> Writer {
        let is_foreign = known != Some(self.writer) && self.marker.matters_until(terms) > 0;
        Writer {
            birth: self.birth().unwrap_or_else(new_birth),
            is_shared: self.cas.is_some() && (Writer::decode(self.writer).is_shared || is_foreign),
            nonce,
        }
    }
}

impl Notes {
    pub(super) fn new(
        route: Handle,
        infix: &'static [u8],
        shared: &Arc<Markers>,
        worker: &Rc<WorkerContext>,
    ) -> Self {
        Self {
            route,
            infix,
            shared: Arc::clone(shared),
            worker: Rc::clone(worker),
            queues: KeyQueues::default(),
            can_keep: Cell::new(false),
            stored: RefCell::default(),
        }
    }

    /// Other routers compare this time with theirs, so it follows a clock that is corrected. The worker's time does not.
    pub(super) fn now(&self) -> Millis {
        Millis::try_from(host::clock::unix().as_millis()).unwrap_or(Millis::MAX)
    }

    /// Builds the request that reads the marker of `key` for the client with the address hash `from`.
    pub(super) fn look<'k>(&self, key: &'k [u8], from: u64) -> Option<Look<'k>> {
        let text = key.iter().take_while(|byte| **byte > b' ' && **byte != 0x7F);
        let mut name: Vec<u8> = text.take(KEY_MAX_BYTES).copied().collect();
        if name.len() < key.len() {
            name.extend_from_slice(format!("~{:016x}", placement::spooky64(key)).as_bytes());
        }
        name.extend_from_slice(self.infix);
        name.extend_from_slice(MARKER_SUFFIX);
        let request = Rc::new(OwnedRequest {
            // In a pool with replicas, this read begins at the leader.
            op: Op::Gets,
            from,
            ..OwnedRequest::sample(Op::Get, &name).read_with_cas()?
        });
        Some(Look { key, request })
    }

    /// Records an event in the marker that `look` reads.
    pub(super) async fn note(&self, look: &Look<'_>, event: Event, terms: Terms, cx: &TaskContext) -> Noted {
        let name = &look.request.key;
        let place = self.queues.join(name, event, cx);
        if let Some(noted) = place.result().await {
            return noted;
        }
        let waiting = place.waiting(usize::MAX);
        let events = Vec::from_iter(waiting.iter().map(|waiter| waiter.job));
        let all = match self.change(look, &events, terms, cx).await {
            Ok(all) => all,
            Err(noted) => vec![noted; events.len()],
        };
        if matches!(all[0], Noted::Failed(_)) {
            self.worker.counters.marker_failures.add(1);
            let is_delete = |event: &Event| matches!(event, Event::Delete(_) | Event::Change);
            if events.iter().any(is_delete) {
                self.shared.miss_delete(name, self.now());
            }
        }
        place.answer(&waiting, all).unwrap_or(Noted::NoMarker)
    }

    /// Whether the key may have been deleted since its marker had this stamp.
    pub(super) async fn was_deleted(
        &self,
        look: &Look<'_>,
        (stamp, since): (Stamp, Millis),
        cx: &TaskContext,
    ) -> bool {
        match self.read(look, cx).await {
            Ok(read) if read.cas.is_some() && read.marker.deletes() != stamp.deletes => true,
            Ok(read) if stamp.birth.is_some_and(|birth| !birth.survives(read.birth())) => true,
            Err(Noted::Failed(_)) => true,
            _ => self.missed_delete(look) > since,
        }
    }

    /// Compares the backup of a marker with its server. Returns `None` if there is none, or the server fails.
    pub(super) async fn check(&self, look: &Look<'_>, terms: Terms, cx: &TaskContext) -> Option<Remedy> {
        let known = self.backup(look)?;
        let read = self.read(look, cx).await.ok()?;
        let remedy = known
            .backup
            .remedy(read.birth().map(|birth| (&read.marker, birth)));
        let mut backups = self.shared.backups.lock();
        match read.birth() {
            None => backups.lost += 1,
            Some(birth)
                if remedy != Remedy::Restore && backups.writer(&look.request.key) == Some(known.writer) =>
            {
                let backup = Backup {
                    marker: read.marker,
                    birth,
                    was_restored: false,
                };
                let entry = Self::entry(look, backup, read.writer, terms);
                backups.put(&look.request.key, entry, Some(known.writer), self.now());
            }
            Some(_) => {}
        }
        Some(remedy)
    }

    fn backup(&self, look: &Look<'_>) -> Option<Entry> {
        self.shared.backups.lock().get(&look.request.key, self.now())
    }

    fn entry(look: &Look<'_>, backup: Backup, writer: u64, terms: Terms) -> Entry {
        Entry {
            until: backup.marker.matters_until(terms),
            checked: terms
                .has_rule
                .then(|| (Bytes::copy_from_slice(look.key), look.request.from)),
            backup,
            writer,
        }
    }

    pub(super) fn missed_delete(&self, look: &Look<'_>) -> Millis {
        let flushes = self.worker.flushes.load(Ordering::Acquire);
        self.shared.missed_delete(&look.request.key, flushes, self.now())
    }

    async fn read(&self, look: &Look<'_>, cx: &TaskContext) -> Result<Read, Noted> {
        let read = Self::parse(cx.ask(&self.route, &look.request).await);
        if matches!(read, Ok(Read { cas: Some(_), .. }) | Err(Noted::NoMarker)) {
            self.can_keep.set(read.is_ok());
        }
        read
    }

    /// What a read of the marker would probably find. A store that relies on a wrong guess fails.
    fn guess(&self, look: &Look<'_>, events: &[Event], has_backup: bool, cx: &TaskContext) -> Option<Read> {
        let stored = self.stored.borrow_mut().remove(&look.request.key);
        // A server that has restarted uses the same cas uniques again.
        let is_valid = |(_, at, ended): &(Read, Millis, u64)| {
            self.now() < at + STORED_LASTS && *ended == cx.connections_ended()
        };
        match stored.filter(is_valid) {
            Some((read, ..)) => Some(read),
            None => (self.can_keep.get() && !has_backup && matches!(events, [Event::Miss(_), ..]))
                .then(Read::default),
        }
    }

    fn remember(&self, look: &Look<'_>, read: Read, ended: u64) {
        self.can_keep.set(read.cas.is_some());
        let mut stored = self.stored.borrow_mut();
        if stored.len() >= STORED_MAX {
            stored.clear();
        }
        if read.cas.is_some() {
            stored.insert(look.request.key.clone(), (read, self.now(), ended));
        }
    }

    fn parse(reply: Reply) -> Result<Read, Noted> {
        let Some(item) = reply.item() else {
            return match reply {
                Reply::Failed { .. } => Err(Noted::Failed(reply)),
                _ if matches!(reply.kind(), Kind::Miss | Kind::Hit) => Ok(Read::default()),
                Reply::Encoded { .. } => Err(Noted::NoMarker),
            };
        };
        let (writer, marker) = item.data.split_first_chunk().unwrap_or((&[0; 8], &[]));
        let cas = reply.meta_flag(b'c').filter(|cas| *cas != 0);
        Ok(Read {
            marker: Marker::decode(marker).unwrap_or_default(),
            cas: Some(cas.ok_or(Noted::NoMarker)?),
            writer: u64::from_le_bytes(*writer),
        })
    }

    /// Applies `events` to the marker in one step. Returns a result for each, or one for all.
    async fn change(
        &self,
        look: &Look<'_>,
        events: &[Event],
        terms: Terms,
        cx: &TaskContext,
    ) -> Result<Vec<Noted>, Noted> {
        let nonce = (host::random::u64() >> 32) as u32 | 1;
        let mut all = Vec::new();
        let mut refused = Vec::new();
        let mut written = None;
        let keep = |written: Option<(Entry, Option<u64>, bool)>| {
            if let Some((entry, before, was_lost)) = written {
                let mut backups = self.shared.backups.lock();
                backups.lost += u64::from(was_lost);
                backups.put(&look.request.key, entry, before, self.now());
            }
        };
        // The read that went out behind a store on a guess, and the backup from before it.
        let mut ahead = None;
        for tried in 0..TRIES {
            if tried >= QUICK_TRIES {
                let pause = host::random::below(PAUSE_MAX_MS + 1) as u64;
                cx.sleep(Duration::from_millis(pause)).await;
            }
            // A backup that is made during the read would make the marker look lost.
            let mut known = self.backup(look);
            let ended = cx.connections_ended();
            let guess = (tried == 0)
                .then(|| self.guess(look, events, known.is_some(), cx))
                .flatten();
            let is_guess = guess.is_some();
            let read = match (guess, ahead.take()) {
                (Some(guess), _) => guess,
                (None, Some((reply, before))) => match Self::parse(reply)? {
                    // A pool with replicas may have taken this marker back since.
                    read if Writer::decode(read.writer).nonce == nonce => self.read(look, cx).await?,
                    read => {
                        known = before;
                        read
                    }
                },
                (None, None) => self.read(look, cx).await?,
            };
            // A route to several pools can report a conflict although the pool that is read took the change.
            if Writer::decode(read.writer).nonce == nonce {
                keep(written);
                return Ok(all);
            }
            // Two writes failed although the marker stayed the same. A route refuses them or sends them elsewhere.
            if refused.ends_with(&[read.cas; 2]) {
                return Err(Noted::NoMarker);
            }
            refused.extend((!is_guess).then_some(read.cas));
            let before = known.as_ref().map(|known| known.writer);
            let now = self.now();
            let writer = read.next_writer(before, nonce, terms);
            let found = read.birth();
            let mut marker = read.marker;
            let lost = known.as_ref().filter(|known| !known.backup.birth.survives(found));
            lost.inspect(|lost| marker.restore(&lost.backup.marker, now, terms));
            marker.catch_up(self.missed_delete(look), terms);
            let apply = |event: &Event| (marker.on(*event, now, terms), marker.deletes());
            let verdicts: Vec<_> = events.iter().map(apply).collect();
            let is_needed = found.is_some() || events.len() > 1 || marker.is_needed(terms);
            let birth = is_needed.then_some(writer.birth);
            let noted = |(verdict, deletes)| Noted::Marked {
                verdict,
                stamp: Stamp { deletes, birth },
            };
            all = verdicts.into_iter().map(noted).collect();
            if !is_needed && is_guess {
                continue;
            }
            if !is_needed && lost.is_none() {
                return Err(Noted::NoMarker);
            }
            let data = [&writer.encode().to_le_bytes()[..], &marker.encode()].concat();
            // Another router may still have a backup, and would take an expired marker for a lost one.
            let backed_up = u64::from(writer.is_shared) * (terms.store_within + 2 * GRACE);
            let lasts = Duration::from_millis(marker.lasts(terms).max(backed_up));
            let was_restored =
                lost.is_some() || known.as_ref().is_some_and(|known| known.backup.was_restored);
            let backup = Backup {
                marker: marker.clone(),
                birth: writer.birth,
                was_restored,
            };
            written = Some((
                Self::entry(look, backup, writer.encode(), terms),
                before,
                lost.is_some(),
            ));
            if !is_needed {
                keep(written);
                return Ok(all);
            }
            let store = look
                .request
                .store_marker(read.cas, lasts, &data)
                .ok_or(Noted::NoMarker)?;
            let reply = cx.ask(&self.route, &Rc::new(store));
            let behind = is_guess.then(|| cx.ask(&self.route, &look.request));
            let reply = reply.await;
            match reply.kind() {
                Kind::Stored => {
                    keep(written);
                    let cas = reply.meta_flag(b'c').filter(|cas| *cas != 0);
                    let writer = writer.encode();
                    self.remember(look, Read { marker, cas, writer }, ended);
                    return Ok(all);
                }
                Kind::Exists | Kind::NotFound | Kind::NotStored => {
                    if let Some(behind) = behind {
                        ahead = Some((behind.await, known));
                    }
                }
                _ if reply.failed() => return Err(Noted::Failed(reply)),
                _ => return Err(Noted::NoMarker),
            }
        }
        let busy = Reply::server_error("the key is written too often: try again");
        Err(Noted::Failed(busy))
    }
}
