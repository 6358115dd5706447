//! Packs the expiry of an item into the 28 bits of its header, at any age of the store.
//!
//! | packed | meaning |
//! |---|---|
//! | 0 | never |
//! | below 2^27 | the exact time modulo 2^27. It lies in the shard's window, which spans 2^27 seconds or 4.25 years |
//! | from 2^27 | a time beyond the window, rounded down to 32 seconds |
//!
//! Twice a year, the window moves up to the present. Before that, a sweep gives each item that has expired
//! before the new start that start as its expiry. Otherwise the item would seem to expire 4.25 years later. Live
//! items need no change.

use super::Shard;
use super::item::{self, Header, PackedExpiry};
use super::segment::State;
use crate::store::api::Seconds;

const SPAN_SECONDS: u32 = 1 << 27;
const FAR_STEP_SECONDS: u32 = 32;
/// Background work moves the window when it is this old: 194 days.
const MOVE_AT_AGE: u32 = 1 << 24;
/// At this age the clock has leapt, or the node was stopped. A write beyond the window then moves it at once. So every
/// time to live of up to three years is exact.
const OVERDUE_AT_AGE: u32 = 1 << 25;
/// The new start lies this far in the past, so that it has passed for every thread.
const MARGIN_SECONDS: u32 = 86_400;

/// The times at which a shard's items can expire to the second.
#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    pub(super) start: u32,
    /// The start after the running sweep, or else `start`. No earlier expiry is written.
    next_start: u32,
    /// The next frame of the running sweep.
    sweep_frame: u32,
}

impl Window {
    /// The window of a new store.
    pub(super) const FIRST: Self = Self::from(1);

    pub(super) const fn from(start: u32) -> Self {
        Self {
            start,
            next_start: start,
            sweep_frame: 0,
        }
    }

    /// Packs a time of the window, or of the past. Returns `None` for a time that needs the far form.
    #[inline]
    fn pack_exactly(self, expires: u32) -> Option<PackedExpiry> {
        let expires = expires.max(self.next_start);
        let packed = expires % SPAN_SECONDS;
        (expires - self.start < SPAN_SECONDS && packed != 0).then_some(PackedExpiry(packed))
    }

    /// A multiple of 2^27 has the far form even within the window, and is exact in it.
    pub(super) fn pack(self, expires: u32) -> PackedExpiry {
        self.pack_exactly(expires).unwrap_or_else(|| {
            let beyond = expires.max(self.next_start) - SPAN_SECONDS;
            PackedExpiry(SPAN_SECONDS + beyond / FAR_STEP_SECONDS)
        })
    }

    /// The expiry of an item in store time, or zero for never.
    #[inline]
    pub(super) fn expires(self, header: Header) -> u32 {
        match header.expiry().0 {
            0 => 0,
            packed => self.unpack(packed),
        }
    }

    #[inline]
    pub(super) fn has_expired(self, header: Header, now: u32) -> bool {
        let packed = header.expiry().0;
        packed != 0 && self.unpack(packed) <= now
    }

    #[inline]
    fn unpack(self, packed: u32) -> u32 {
        match packed.checked_sub(SPAN_SECONDS) {
            None => self.start + packed.wrapping_sub(self.start) % SPAN_SECONDS,
            Some(steps) => SPAN_SECONDS + steps * FAR_STEP_SECONDS,
        }
    }

    fn age(self, now: u32) -> u32 {
        now.saturating_sub(self.start)
    }
}

impl Shard {
    /// Packs the expiry of a write. `None` means never.
    #[inline]
    pub(super) fn pack_expiry(&mut self, expires: Option<Seconds>, now: u32) -> PackedExpiry {
        let Some(Seconds(expires)) = expires else {
            return PackedExpiry::NEVER;
        };
        (self.window.pack_exactly(expires)).unwrap_or_else(|| self.pack_distant_expiry(expires, now))
    }

    #[cold]
    fn pack_distant_expiry(&mut self, expires: u32, now: u32) -> PackedExpiry {
        while self.window.age(now) >= OVERDUE_AT_AGE {
            self.move_window(now);
        }
        self.window.pack(expires)
    }

    /// Sweeps one frame if the window is due to move. Returns whether it is.
    pub(super) fn move_window(&mut self, now: u32) -> bool {
        let window = &mut self.window;
        if window.next_start == window.start {
            if window.age(now) < MOVE_AT_AGE {
                return false;
            }
            window.next_start += (window.age(now) - MARGIN_SECONDS).min(SPAN_SECONDS - 1);
        }
        let window = *window;
        match self.log.rows().get(window.sweep_frame as usize) {
            None => self.window = Window::from(window.next_start),
            Some(segment) => {
                if segment.state != State::Unused {
                    let start = self.arena.start_of(window.sweep_frame);
                    let cells = self.arena.bytes_mut(start, segment.used as usize);
                    item::change_expiries(cells, |packed| match window.unpack(packed.0) {
                        expires if expires < window.next_start => window.pack(expires),
                        _later => packed,
                    });
                }
                self.window.sweep_frame += 1;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::{Header, PackedExpiry, SPAN_SECONDS, Window};

    #[test]
    fn an_expiry_is_exact_in_the_window_and_beyond_it_to_half_a_minute() {
        for start in [
            1,
            77,
            SPAN_SECONDS - 1,
            SPAN_SECONDS,
            5 * SPAN_SECONDS + 9,
            u32::MAX - 5,
        ] {
            let window = Window::from(start);
            let kept = |expires| window.expires(Header::new(1, 1, window.pack(expires), 5));
            let lap = start.checked_next_multiple_of(SPAN_SECONDS).unwrap_or(start);
            for expires in [
                start,
                start + 1,
                lap,
                lap + 1,
                start.saturating_add(SPAN_SECONDS - 1),
            ] {
                let is_within = expires - start < SPAN_SECONDS;
                assert!(kept(expires) == expires || !is_within, "{expires} from {start}");
            }
            for expires in [start.saturating_add(SPAN_SECONDS), u32::MAX] {
                assert!(
                    (expires - 31..=expires).contains(&kept(expires)),
                    "{expires} from {start}"
                );
            }
            assert_eq!(kept(0), start, "the past stays past");
        }
    }

    #[test]
    fn an_expiry_is_gone_at_its_second_and_zero_is_never() {
        let has_expired = |packed, now| Window::FIRST.has_expired(Header::new(1, 1, packed, 5), now);
        assert!(!has_expired(PackedExpiry::NEVER, u32::MAX));
        assert!(!has_expired(Window::FIRST.pack(10), 9));
        assert!(has_expired(Window::FIRST.pack(10), 10));
    }
}
