//! The only place that books the memory of clients. This module does no I/O.
//!
//! Each client has a [`Booking`], and its worker's [`Meter`] has the sum of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use servers::clock::Micros;

use super::allowance::Allowance;
use crate::counters::WorkerCounters;

/// A client makes progress each time that it has sent or read this much.
const PROGRESS_BYTES: usize = 64 * 1024;

/// The buffers that a client holds now.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage {
    pub request_bytes: usize,
    pub reply_bytes: usize,
    /// Whether the client could read something. Otherwise its replies wait for the router.
    pub has_output: bool,
}

/// What is booked for one client.
#[derive(Debug, Default)]
pub(crate) struct Booking {
    all_bytes: usize,
    reply_bytes: usize,
    /// The values that the client's unfinished multigets have.
    gathered_bytes: usize,
    /// Since when the client has held memory without progress.
    since: Option<Micros>,
    /// What the client has sent or read towards its next progress.
    transferred_bytes: usize,
}

/// The part of a client's gathered values that one multiget has.
#[derive(Debug)]
pub(crate) struct Gathered(usize);

impl Gathered {
    pub(crate) const NOTHING: Self = Self(0);

    pub(crate) const fn len_bytes(&self) -> usize {
        self.0
    }
}

impl Booking {
    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.all_bytes == 0 && self.reply_bytes == 0
    }

    pub(crate) const fn all_bytes(&self) -> usize {
        self.all_bytes
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(crate) const fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    #[inline]
    pub(crate) const fn gathered_bytes(&self) -> usize {
        self.gathered_bytes
    }

    /// Records that a multiget now has values of `len_bytes`.
    #[inline]
    pub(crate) const fn gather(&mut self, part: &mut Gathered, len_bytes: usize) {
        self.gathered_bytes = self.gathered_bytes - part.0 + len_bytes;
        part.0 = len_bytes;
    }

    /// Since when the client has held memory without progress.
    pub(crate) const fn since(&self) -> Option<Micros> {
        self.since
    }

    pub(crate) const fn note_progress(&mut self, now: Micros) {
        self.since = Some(now);
    }

    /// Records that `bytes` of a long request or reply were transferred.
    pub(crate) const fn note_transfer(&mut self, bytes: usize, now: Micros) {
        self.transferred_bytes += bytes;
        if self.transferred_bytes >= PROGRESS_BYTES {
            self.transferred_bytes = 0;
            self.note_progress(now);
        }
    }

    /// Records the end of a pause. A client without unread replies has only waited for the router.
    pub(crate) const fn note_resumption(&mut self, now: Micros) {
        if self.reply_bytes == 0 && self.since.is_some() {
            self.note_progress(now);
        }
    }
}

/// The memory that the clients of one worker hold.
#[derive(Debug)]
pub(crate) struct Meter {
    limit_bytes: usize,
    reply_bytes: usize,
    allowance: Allowance,
    /// Has the worker's total, where metrics read it.
    counters: Arc<WorkerCounters>,
    of_all_workers: Arc<AtomicU64>,
}

impl Meter {
    pub(crate) fn new(
        limit_bytes: usize,
        counters: Arc<WorkerCounters>,
        of_all_workers: Arc<AtomicU64>,
    ) -> Self {
        Self {
            limit_bytes,
            reply_bytes: 0,
            allowance: Allowance::new(limit_bytes, 0),
            counters,
            of_all_workers,
        }
    }

    #[inline]
    pub(crate) const fn allowance(&self) -> &Allowance {
        &self.allowance
    }

    pub(crate) fn all_bytes(&self) -> u64 {
        self.counters.client_memory.get()
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(crate) const fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    pub(crate) fn bytes_of_all_workers(&self) -> u64 {
        self.of_all_workers.load(Ordering::Relaxed)
    }

    /// Replaces what is booked for a client by its `usage`.
    pub(crate) fn book(&mut self, booking: &mut Booking, usage: Usage, now: Micros) {
        let all_bytes = usage.request_bytes + usage.reply_bytes;
        if all_bytes == 0 {
            booking.since = None;
        } else if booking.since.is_none()
            || booking.all_bytes == 0
            || usage.reply_bytes > 0 && !usage.has_output
        {
            booking.note_progress(now);
        }
        self.set_all(booking, all_bytes);
        self.set_replies(booking, usage.reply_bytes);
    }

    /// Books a reply at once, because many more can arrive before the client's usage is booked again.
    pub(crate) fn add_reply(&mut self, booking: &mut Booking, len_bytes: usize) {
        self.set_replies(booking, booking.reply_bytes + len_bytes);
    }

    /// Returns the memory of a client that is gone.
    pub(crate) fn close(&mut self, booking: &mut Booking) {
        self.set_all(booking, 0);
        self.set_replies(booking, 0);
    }

    fn set_all(&self, booking: &mut Booking, bytes: usize) {
        let change = (bytes as u64).wrapping_sub(std::mem::replace(&mut booking.all_bytes, bytes) as u64);
        if change != 0 {
            self.counters
                .client_memory
                .set(self.all_bytes().wrapping_add(change));
            self.of_all_workers.fetch_add(change, Ordering::Relaxed);
        }
    }

    fn set_replies(&mut self, booking: &mut Booking, bytes: usize) {
        self.reply_bytes = self.reply_bytes + bytes - std::mem::replace(&mut booking.reply_bytes, bytes);
        self.allowance = Allowance::new(self.limit_bytes, self.reply_bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use servers::clock::Micros;

    use super::{Booking, Meter, PROGRESS_BYTES, Usage};

    const USAGE: Usage = Usage {
        request_bytes: 100,
        reply_bytes: 20,
        has_output: true,
    };

    #[test]
    fn the_totals_are_the_sums_of_the_bookings() {
        let total = Arc::default();
        let [mut meter, mut other] =
            [(); 2].map(|()| Meter::new(1 << 20, Arc::default(), Arc::clone(&total)));
        let [mut first, mut second, mut third] = [(); 3].map(|()| Booking::default());
        let totals = |meter: &Meter| {
            (
                meter.all_bytes(),
                meter.reply_bytes(),
                meter.bytes_of_all_workers(),
            )
        };
        meter.book(&mut first, USAGE, Micros(0));
        meter.add_reply(&mut second, 3);
        other.book(&mut third, USAGE, Micros(0));
        assert_eq!(totals(&meter), (120, 23, 240));
        meter.book(&mut second, USAGE, Micros(0));
        assert_eq!(totals(&meter), (240, 40, 360));
        meter.close(&mut first);
        meter.close(&mut second);
        assert_eq!(totals(&meter), (0, 0, 120));
    }

    #[test]
    fn only_a_client_that_could_read_and_does_not_is_without_progress() {
        let mut meter = Meter::new(1 << 20, Arc::default(), Arc::default());
        let mut booking = Booking::default();
        meter.book(&mut booking, USAGE, Micros(1));
        booking.note_transfer(PROGRESS_BYTES - 1, Micros(2));
        meter.book(&mut booking, USAGE, Micros(2));
        assert_eq!(booking.since(), Some(Micros(1)));
        booking.note_transfer(1, Micros(3));
        assert_eq!(booking.since(), Some(Micros(3)));
        let waiting = Usage {
            has_output: false,
            ..USAGE
        };
        meter.book(&mut booking, waiting, Micros(4));
        assert_eq!(booking.since(), Some(Micros(4)));
    }
}
