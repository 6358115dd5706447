//! Chooses the gets at which a worker looks, to find the popular keys.

use service::counter::Counter;

/// A worker looks at one get in about `EVERY`, up to `PER_SECOND` times in a second, and then at one in `BUSY_EVERY`.
const EVERY: u64 = 8;
const PER_SECOND: u64 = 256;
const BUSY_EVERY: u64 = 512;

/// Only its own worker uses this.
#[derive(Debug, Default)]
pub(crate) struct Looks {
    /// The gets to let pass.
    left: Counter,
    second: Counter,
    in_second: Counter,
}

impl Looks {
    /// Counts some gets. Returns false if one of them is to be [chosen](Self::choose).
    #[inline(always)]
    pub(crate) fn let_pass(&self, gets: usize) -> bool {
        let left = self.left.get().checked_sub(gets as u64);
        left.inspect(|left| self.left.set(*left)).is_some()
    }

    /// Chooses one of the `gets` that did not pass. `count` is any number that has grown since the last call.
    pub(crate) fn choose<T: Copy>(&self, gets: &[T], second: u64, count: u64) -> T {
        let random = count.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes();
        let earlier = if self.second.get() == second {
            self.in_second.get()
        } else {
            0
        };
        self.second.set(second);
        self.in_second.set(earlier + 1);
        let every = if earlier < PER_SECOND { EVERY } else { BUSY_EVERY };
        // Fixed gaps could match a period of the client's requests.
        self.left
            .set(u64::from(u16::from_be_bytes([random[1], random[2]])) % (2 * every));
        gets[usize::from(random[0]) * gets.len() / 256]
    }
}
