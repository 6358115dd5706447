//! The input buffer of a connection. It is initialised once, so a socket read needs no zeroing.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use super::long_buffers::{LongBuffer, LongBuffers};

/// A buffer of unprocessed input, followed by free space.
#[derive(Debug, Default)]
pub(crate) struct Input<Bytes = Vec<u8>> {
    bytes: Bytes,
    start: usize,
    end: usize,
}

/// The input that a connection keeps for itself.
pub(crate) type OwnInput = Input<OwnBytes>;

/// The memory of an [`OwnInput`].
#[derive(Debug)]
pub(crate) enum OwnBytes {
    Short(Vec<u8>),
    Long(Box<LongBuffer>),
}

impl Default for OwnBytes {
    fn default() -> Self {
        Self::Short(Vec::new())
    }
}

impl Deref for OwnBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Short(bytes) => bytes,
            Self::Long(bytes) => bytes.bytes(),
        }
    }
}

impl DerefMut for OwnBytes {
    fn deref_mut(&mut self) -> &mut [u8] {
        match self {
            Self::Short(bytes) => bytes,
            Self::Long(bytes) => bytes.bytes_mut(),
        }
    }
}

impl<Bytes: DerefMut<Target = [u8]>> Input<Bytes> {
    #[inline]
    pub(crate) fn pending(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.start == self.end
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.end - self.start
    }

    /// The allocated size of the buffer, including free space.
    #[inline]
    pub(crate) fn allocated_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Removes the first `served` bytes of input, which have been processed.
    #[inline]
    pub(crate) fn consume(&mut self, served: usize) {
        self.start += served;
        if self.start == self.end {
            self.clear();
        }
    }

    #[inline]
    pub(crate) fn clear(&mut self) {
        self.start = 0;
        self.end = 0;
    }

    /// The free space for the next read.
    #[inline]
    pub(crate) fn room(&mut self) -> &mut [u8] {
        &mut self.bytes[self.end..]
    }

    /// Records that `read` bytes were written into [`room`](Self::room).
    #[inline]
    pub(crate) fn filled(&mut self, read: usize) {
        self.end += read;
    }

    /// Moves the pending input to the front of the buffer.
    pub(crate) fn compact(&mut self) {
        if self.start > 0 {
            self.bytes.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
    }
}

impl Input {
    pub(crate) fn with_room(room: usize) -> Self {
        Self {
            bytes: vec![0; room],
            start: 0,
            end: 0,
        }
    }

    /// Copies `bytes` to the end of the pending input, growing the buffer if needed.
    #[inline(always)]
    pub(crate) fn append(&mut self, bytes: &[u8]) {
        if self.room().len() < bytes.len() {
            self.make_room(bytes.len());
        }
        self.room()[..bytes.len()].copy_from_slice(bytes);
        self.filled(bytes.len());
    }

    /// Ensures `room` bytes of free space. Moves pending input to the front before it grows the buffer.
    pub(crate) fn make_room(&mut self, room: usize) {
        if self.bytes.len() - self.end >= room {
            return;
        }
        self.compact();
        if self.bytes.len() - self.end < room {
            let len = self.end + room;
            self.bytes.reserve_exact(len - self.bytes.len());
            self.bytes.resize(len, 0);
        }
    }
}

impl From<Input> for OwnInput {
    fn from(Input { bytes, start, end }: Input) -> Self {
        let bytes = OwnBytes::Short(bytes);
        Self { bytes, start, end }
    }
}

impl OwnInput {
    /// Copies `bytes` into a buffer of exactly that size, which holds a partial request while its connection
    /// waits.
    pub(crate) fn copy_of(bytes: &[u8]) -> Self {
        Self {
            bytes: OwnBytes::Short(bytes.to_vec()),
            start: 0,
            end: bytes.len(),
        }
    }

    pub(crate) fn is_long(&self) -> bool {
        matches!(self.bytes, OwnBytes::Long(_))
    }

    /// Frees the buffer's free space, if that is most of it.
    pub(crate) fn shrink(&mut self) {
        if self.len() < self.allocated_bytes() / 2 {
            *self = Self::copy_of(self.pending());
        }
    }

    /// Grows the buffer to `len` bytes. Returns the former buffer, emptied, if it was on the heap.
    ///
    /// # Errors
    /// If the system has no memory.
    pub(crate) fn grow(&mut self, len: usize, buffers: &Arc<LongBuffers>) -> std::io::Result<Option<Input>> {
        self.compact();
        if let OwnBytes::Long(long) = &mut self.bytes
            && long.try_grow(len)
        {
            return Ok(None);
        }
        let mut long = Box::new(buffers.take(len)?);
        long.bytes_mut()[..self.end].copy_from_slice(self.pending());
        Ok(match std::mem::replace(&mut self.bytes, OwnBytes::Long(long)) {
            OwnBytes::Short(bytes) => Some(Input {
                bytes,
                start: 0,
                end: 0,
            }),
            OwnBytes::Long(_) => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Input, LongBuffers, OwnInput};

    #[test]
    fn input_is_pending_until_consumed_and_consumed_space_is_reused() {
        let mut input = Input::with_room(8);
        input.append(b"abcdef");
        input.consume(4);
        assert_eq!((input.room().len(), input.pending()), (2, &b"ef"[..]));
        input.make_room(5);
        assert_eq!((input.room().len(), input.pending()), (6, &b"ef"[..]));
        input.append(b"0123456789");
        assert_eq!(input.pending(), b"ef0123456789");
        input.consume(12);
        assert!(input.is_empty() && input.allocated_bytes() >= 12);
        assert_eq!(OwnInput::copy_of(b"xy").pending(), b"xy");
    }

    #[test]
    fn own_input_keeps_its_pending_bytes_when_it_grows() {
        let mut input = OwnInput::copy_of(b"abcdef");
        let buffers = Arc::new(LongBuffers::new(0));
        for (len, pending) in [(100, &b"bcdef"[..]), (200, b"cdef"), (5 << 20, b"def")] {
            input.consume(1);
            assert_eq!(input.grow(len, &buffers).unwrap().is_some(), len == 100);
            assert_eq!(
                (input.room().len(), input.pending()),
                (len - pending.len(), pending)
            );
        }
    }
}
