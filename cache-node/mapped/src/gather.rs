//! Writes parts of regions to a socket without borrowing them, so that the lock of a region is free during the
//! system call. A copy into a buffer would cost a tenth of a server's CPU time with values of 100 KB.

use std::io;
use std::marker::PhantomData;
use std::os::fd::{AsRawFd, BorrowedFd};

/// The most parts of one write.
const PARTS_MAX: usize = 128;

/// The parts of one write.
#[derive(Debug)]
pub struct Gather<'a> {
    parts: Vec<libc::iovec>,
    len_bytes: usize,
    borrowed: PhantomData<&'a [u8]>,
}

impl Default for Gather<'_> {
    fn default() -> Self {
        Self {
            parts: Vec::with_capacity(PARTS_MAX / 8),
            len_bytes: 0,
            borrowed: PhantomData,
        }
    }
}

impl<'a> Gather<'a> {
    /// Adds bytes that stay borrowed. Returns `false` if there are too many parts.
    #[must_use]
    pub fn push(&mut self, bytes: &'a [u8]) -> bool {
        self.push_address_of(bytes)
    }

    /// Adds whatever lies at the address of `bytes` during [`Self::write`]. The caller must keep these bytes as they
    /// are by other means, or the socket gets other bytes. Returns `false` if there are too many parts.
    #[must_use]
    pub fn push_address_of(&mut self, bytes: &[u8]) -> bool {
        let has_room = self.parts.len() < PARTS_MAX;
        if has_room && !bytes.is_empty() {
            self.parts.push(libc::iovec {
                iov_base: bytes.as_ptr().cast_mut().cast(),
                iov_len: bytes.len(),
            });
            self.len_bytes += bytes.len();
        }
        has_room
    }

    /// The sum of all parts.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        self.len_bytes
    }

    /// Writes once, and returns how many bytes `socket` has taken.
    ///
    /// # Errors
    /// As for any write, or if a part is no longer mapped.
    pub fn write(&self, socket: BorrowedFd<'_>) -> io::Result<usize> {
        let count = libc::c_int::try_from(self.parts.len()).unwrap_or(0);
        #[expect(unsafe_code, reason = "the safe forms borrow the bytes")]
        // SAFETY: `parts` has `count` initialised entries, and `socket` is open. The call writes no memory of this
        // process. Only the kernel reads the addresses in `parts`, and it fails with EFAULT where nothing is mapped.
        let written = unsafe { libc::writev(socket.as_raw_fd(), self.parts.as_ptr(), count) };
        usize::try_from(written).map_err(|_negative| io::Error::last_os_error())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::fd::AsFd as _;
    use std::os::unix::net::UnixStream;

    use super::*;
    use crate::Region;

    #[test]
    fn parts_are_written_in_order_while_their_region_is_free_for_other_use() {
        let mut region = Region::anonymous(4096).unwrap();
        let mut gather = Gather::default();
        region[..4].copy_from_slice(b"abcd");
        assert!(gather.push(b"<") && gather.push_address_of(&region[1..3]) && gather.push(b""));
        region[0] = 0;
        while gather.push(b">") {}
        let (near, mut far) = UnixStream::pair().unwrap();
        assert_eq!(gather.write(near.as_fd()).unwrap(), PARTS_MAX + 1);
        let mut start = [0; 4];
        far.read_exact(&mut start).unwrap();
        assert_eq!((&start, gather.len_bytes()), (b"<bc>", PARTS_MAX + 1));
    }
}
