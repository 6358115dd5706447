//! The window of the router's own work at a server: copies, refills and deletes.
//!
//! The work goes in portions. They grow while the server answers as quickly as ever, and shrink when it takes a
//! sixteenth of its timeout longer. The window of clients shrinks only at an eighth, so the work yields first. While
//! clients wait in the router, the work gets a small part of their window, so that it still ends.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::{Duration, Instant};

use host::clock;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

/// What a request costs apart from its bytes.
pub const REQUEST_BYTES: usize = 512;
const FIRST_BYTES: usize = 8 * REQUEST_BYTES;
const MAX_BYTES: usize = 64 << 20;
/// How much longer than the quickest one a portion may take: this part of the timeout, up to a limit. The limit keeps
/// the steps of a copy within the life of its claims.
const QUEUEING_PART: u32 = 16;
const QUEUEING_MAX: Duration = Duration::from_millis(50);
/// A portion is at most this many times what the server has last been given.
const GROWTH: usize = 4;
/// While clients wait, a portion is this part of their window, and the work runs for this part of the time.
const CROWDED_PART: u32 = 4;

/// Whether clients' requests wait in the router for a server. The workers write it.
#[derive(Debug, Default)]
pub struct ClientQueues {
    until_micros: AtomicU64,
    window_bytes: AtomicUsize,
}

impl ClientQueues {
    /// Notes that requests will count as waiting for `span`, behind windows of `window_bytes` together.
    pub fn note(&self, window_bytes: usize, span: Duration) {
        let span = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        self.window_bytes.store(window_bytes, Relaxed);
        self.until_micros
            .store(clock::micros().saturating_add(span), Relaxed);
    }

    /// How many small requests of the router's own make a portion, if clients wait.
    pub fn portion(&self) -> Option<usize> {
        let window_bytes = self.window_bytes()?;
        Some((window_bytes / CROWDED_PART as usize / REQUEST_BYTES).max(1))
    }

    /// The clients' window, if they wait.
    fn window_bytes(&self) -> Option<usize> {
        (clock::micros() < self.until_micros.load(Relaxed)).then(|| self.window_bytes.load(Relaxed))
    }
}

/// The decisions. They read no clock.
#[derive(Debug)]
struct Limit {
    queueing: Duration,
    limit_bytes: usize,
    used_bytes: usize,
    quickest: Duration,
    /// How long the next portion rests if clients wait.
    rest: Duration,
}

impl Limit {
    fn new(timeout: Duration) -> Self {
        Self {
            queueing: QUEUEING_MAX.min(timeout / QUEUEING_PART),
            limit_bytes: FIRST_BYTES,
            used_bytes: 0,
            quickest: Duration::MAX,
            rest: Duration::ZERO,
        }
    }

    /// The size of the next portion, or `None` if it must wait. `clients` is the window of clients that wait.
    fn grant(&self, least: usize, wanted: usize, clients: Option<usize>) -> Option<usize> {
        let limit_bytes = clients.map_or(self.limit_bytes, |window| {
            window.min(MAX_BYTES) / CROWDED_PART as usize
        });
        let bytes = wanted.min(limit_bytes).max(least);
        (self.used_bytes == 0 || clients.is_none() && self.used_bytes + bytes <= limit_bytes).then_some(bytes)
    }

    /// Learns that the server has needed `took` while it had `backlog` bytes of the work.
    fn note(&mut self, backlog: usize, took: Duration) {
        self.quickest = self.quickest.min(took);
        self.rest = took * (CROWDED_PART - 1);
        let queued = took - self.quickest;
        let fitting = backlog as u128 * self.queueing.as_micros() / queued.as_micros().max(1);
        let fitting = usize::try_from(fitting).unwrap_or(usize::MAX);
        self.limit_bytes = match queued > self.queueing {
            true => self.limit_bytes.min(fitting),
            false => self.limit_bytes.max(fitting.min(backlog * GROWTH)).min(MAX_BYTES),
        };
    }
}

/// One kind of own work at one server. Tasks that share it take turns.
#[derive(Debug)]
pub struct OwnWindow {
    limit: Mutex<Limit>,
    clients: Arc<ClientQueues>,
    door: tokio::sync::Mutex<()>,
    freed: Notify,
}

/// The room for one portion. Dropping it frees the room.
#[derive(Debug)]
pub struct Room<'w> {
    window: &'w OwnWindow,
    pub bytes: usize,
    /// The work that was under way before this portion.
    earlier_bytes: usize,
    since: Instant,
}

impl OwnWindow {
    /// A window for a server with this `timeout`.
    pub fn new(timeout: Duration, clients: Arc<ClientQueues>) -> Self {
        Self {
            limit: Mutex::new(Limit::new(timeout)),
            clients,
            door: tokio::sync::Mutex::default(),
            freed: Notify::new(),
        }
    }

    /// Waits for room for up to `wanted` bytes. `least` is the size of the first request, which always fits in the end.
    pub async fn enter(&self, least: usize, wanted: usize) -> Room<'_> {
        let _door = self.door.lock().await;
        loop {
            let rest = std::mem::take(&mut self.limit.lock().rest);
            if !rest.is_zero() && self.clients.window_bytes().is_some() {
                sleep(rest).await;
            }
            if let Some(room) = self.try_to_enter(least, wanted) {
                return room;
            }
            self.freed.notified().await;
        }
    }

    fn try_to_enter(&self, least: usize, wanted: usize) -> Option<Room<'_>> {
        let mut limit = self.limit.lock();
        let bytes = limit.grant(least, wanted, self.clients.window_bytes())?;
        let earlier_bytes = limit.used_bytes;
        limit.used_bytes += bytes;
        Some(Room {
            window: self,
            bytes,
            earlier_bytes,
            since: clock::now(),
        })
    }

    /// Splits the next portion off `rest`, whose requests are all small. Returns `None` if nothing is left.
    pub async fn next<'r, T>(&self, rest: &mut &'r [T]) -> Option<(Room<'_>, &'r [T])> {
        rest.first()?;
        let room = self.enter(REQUEST_BYTES, rest.len() * REQUEST_BYTES).await;
        let portion = rest.split_off(..room.bytes / REQUEST_BYTES)?;
        Some((room, portion))
    }
}

impl Room<'_> {
    /// Ends a portion of `bytes` whose slowest exchange with the server has needed `took`.
    pub fn end_after(self, bytes: usize, took: Duration) {
        self.window.limit.lock().note(self.earlier_bytes + bytes, took);
    }

    /// Ends a portion that has used all its room and all its time.
    pub fn end(self) {
        let bytes = self.bytes;
        let took = clock::now() - self.since;
        self.end_after(bytes, took);
    }
}

impl Drop for Room<'_> {
    fn drop(&mut self) {
        self.window.limit.lock().used_bytes -= self.bytes;
        self.window.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The time of the last of 20 portions, and its size. The server needs `work` for a request.
    fn settled(limit: &mut Limit, distance: Duration, work: Duration) -> (Duration, usize) {
        let portions = (0..20).map(|_| {
            let bytes = limit.grant(REQUEST_BYTES, 1 << 20, None).unwrap();
            let took = distance + work * u32::try_from(bytes / REQUEST_BYTES).unwrap();
            limit.note(bytes, took);
            (took, bytes)
        });
        Vec::from_iter(portions).pop().unwrap()
    }

    #[test]
    fn a_portion_keeps_a_slow_server_busy_only_briefly() {
        let mut limit = Limit::new(800 * MS);
        assert_eq!(settled(&mut limit, MS, MS / 1000).1, 1 << 20);
        let (took, _) = settled(&mut limit, MS, 2 * MS);
        assert!((40 * MS..60 * MS).contains(&took), "{took:?}");
        assert_eq!(settled(&mut limit, MS, 300 * MS).1, REQUEST_BYTES);
    }

    #[test]
    fn a_server_that_is_only_far_away_gets_whole_portions() {
        assert_eq!(settled(&mut Limit::new(800 * MS), 400 * MS, MS / 1000).1, 1 << 20);
    }

    #[test]
    fn while_clients_wait_one_portion_at_a_time_gets_a_part_of_their_window() {
        let mut limit = Limit::new(800 * MS);
        assert_eq!(limit.grant(600, 1 << 20, Some(40_000)), Some(10_000));
        assert_eq!(limit.grant(600, 1 << 20, Some(0)), Some(600));
        limit.used_bytes = 1;
        assert_eq!(limit.grant(600, 1 << 20, Some(40_000)), None);
    }
}
