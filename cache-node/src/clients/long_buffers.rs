//! The memory of long requests. It is mapped from the system, because the heap keeps the memory of large freed
//! buffers, for each thread separately and beyond any count. New pages cost more CPU time than the request itself, so
//! some buffers are kept for the next requests.

use std::io;
use std::sync::Arc;

use mapped::Region;
use parking_lot::Mutex;

/// The least address space of a buffer. It fits an item of 1 MiB, so that most buffers fit most requests.
const MAPPED_BYTES_MIN: usize = 1280 << 10;
const SPARES_MAX: usize = 64;
/// Spare buffers are freed after this many calls of [`LongBuffers::tick`] without a long request.
const UNUSED_TICKS: u8 = 10;

/// The source of the buffers for long requests.
#[derive(Debug)]
pub(crate) struct LongBuffers {
    /// Spare buffers are kept only while all buffers together take no more than this.
    limit_bytes: usize,
    stock: Mutex<Stock>,
}

#[derive(Debug, Default)]
struct Stock {
    spares: Vec<Mapping>,
    /// The memory of the spare buffers and of those in use.
    resident_bytes: usize,
    unused_ticks: u8,
}

#[derive(Debug)]
struct Mapping {
    region: Region,
    /// No request has used the bytes after these, so they take no memory.
    resident_bytes: usize,
}

/// The buffer of one long request. Its initial contents are unspecified.
#[derive(Debug)]
pub(crate) struct LongBuffer {
    /// `None` only during the drop.
    mapping: Option<Mapping>,
    len: usize,
    source: Arc<LongBuffers>,
}

impl LongBuffers {
    pub(crate) fn new(limit_bytes: usize) -> Self {
        let stock = Mutex::default();
        Self { limit_bytes, stock }
    }

    /// Returns a buffer of `len` bytes, which takes at most twice as much memory.
    pub(super) fn take(self: &Arc<Self>, len: usize) -> io::Result<LongBuffer> {
        let spare = self.stock.lock().take_spare(len);
        let mapping = match spare {
            Some(spare) => spare,
            None => Mapping {
                region: Region::with_small_pages((len + len / 4).max(MAPPED_BYTES_MIN))?,
                resident_bytes: 0,
            },
        };
        let mut buffer = LongBuffer {
            mapping: Some(mapping),
            len: 0,
            source: Arc::clone(self),
        };
        buffer.try_grow(len);
        Ok(buffer)
    }

    pub(super) fn has_any(&self) -> bool {
        self.stock.lock().resident_bytes > 0
    }

    /// Frees the spare buffers if long requests have ceased. Call it ten times a second.
    pub(crate) fn tick(&self) {
        self.change(|stock| stock.unused_ticks = stock.unused_ticks.saturating_add(1));
    }

    /// Applies `change`, and frees the spare buffers that are then too many.
    fn change(&self, change: impl FnOnce(&mut Stock)) {
        let mut freed = Vec::new();
        let mut stock = self.stock.lock();
        change(&mut stock);
        while !stock.spares.is_empty()
            && (stock.resident_bytes > self.limit_bytes
                || stock.spares.len() > SPARES_MAX
                || stock.unused_ticks >= UNUSED_TICKS)
        {
            let oldest = stock.spares.remove(0);
            stock.resident_bytes -= oldest.resident_bytes;
            freed.push(oldest);
        }
        // Other threads need not wait for the system calls.
        drop(stock);
    }
}

impl Stock {
    fn take_spare(&mut self, len: usize) -> Option<Mapping> {
        self.unused_ticks = 0;
        let newest_first = self.spares.iter().enumerate().rev();
        let (best, _spare) = newest_first
            .filter(|(_, spare)| spare.region.len() >= len && spare.resident_bytes / 2 <= len)
            .min_by_key(|(_, spare)| (spare.resident_bytes < len, spare.resident_bytes.abs_diff(len)))?;
        Some(self.spares.remove(best))
    }
}

impl LongBuffer {
    pub(super) fn bytes(&self) -> &[u8] {
        self.mapping.as_ref().map_or(&[], |own| &own.region[..self.len])
    }

    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        self.mapping
            .as_mut()
            .map_or(&mut [], |own| &mut own.region[..self.len])
    }

    /// Grows the buffer in place. Returns `false` if its address space is too small.
    pub(super) fn try_grow(&mut self, len: usize) -> bool {
        let Some(own) = self.mapping.as_mut().filter(|own| own.region.len() >= len) else {
            return false;
        };
        self.len = len;
        if len > own.resident_bytes {
            let more = len - std::mem::replace(&mut own.resident_bytes, len);
            self.source.change(|stock| stock.resident_bytes += more);
        }
        true
    }
}

impl Drop for LongBuffer {
    fn drop(&mut self) {
        self.source
            .change(|stock| stock.spares.extend(self.mapping.take()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resident_bytes(buffers: &LongBuffers) -> usize {
        buffers.stock.lock().resident_bytes
    }

    #[test]
    fn a_buffer_is_used_again_unless_it_is_much_too_large() {
        let buffers = Arc::new(LongBuffers::new(10_000));
        for (len, resident) in [(1000, 1000), (600, 1000), (1500, 1500), (100, 1600), (1400, 1600)] {
            assert_eq!(buffers.take(len).unwrap().bytes().len(), len);
            assert_eq!(resident_bytes(&buffers), resident, "after {len}");
        }
    }

    #[test]
    fn spare_buffers_are_freed_above_the_limit_and_when_long_requests_cease() {
        let buffers = Arc::new(LongBuffers::new(2500));
        drop([1000; 5].map(|len| buffers.take(len).unwrap()));
        for _tick in 0..UNUSED_TICKS {
            assert_eq!(resident_bytes(&buffers), 2000);
            buffers.tick();
        }
        assert_eq!(resident_bytes(&buffers), 0);
    }
}
