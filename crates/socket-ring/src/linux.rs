//! Batched socket reads and writes with Linux's io_uring.

#![expect(unsafe_code, reason = "the kernel gets pointers to the caller's buffers")]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use io_uring::opcode::{Recv, Send};
use io_uring::squeue::Entry;
use io_uring::types::Fd;
use io_uring::{IoUring, Probe};
use rustix::net::{RecvFlags, SendFlags};

use crate::{Results, TRANSFERS_MAX};

/// One thread's io_uring instance. If the kernel ever refuses a call, it is closed and attempts no more
/// transfers.
pub struct Ring(Option<IoUring>);

impl Ring {
    /// # Errors
    /// If the kernel is older than 5.7, or if io_uring is forbidden, as in many containers.
    pub fn new() -> io::Result<Self> {
        let ring = IoUring::new(u32::try_from(TRANSFERS_MAX).unwrap_or(u32::MAX))?;
        let mut probe = Probe::new();
        ring.submitter().register_probe(&mut probe)?;
        if !ring.params().is_feature_fast_poll()
            || !probe.is_supported(Recv::CODE)
            || !probe.is_supported(Send::CODE)
        {
            return Err(io::ErrorKind::Unsupported.into());
        }
        // A system call filter such as seccomp may allow creating an io_uring but forbid using it.
        ring.submit()?;
        Ok(Self(Some(ring)))
    }

    /// Reads once from each socket into its buffer.
    pub fn receive(&mut self, transfers: &mut [(BorrowedFd<'_>, &mut [u8])]) -> Results {
        let entries = transfers.iter_mut().map(|(socket, room)| {
            Recv::new(Fd(socket.as_raw_fd()), room.as_mut_ptr(), len_of(room))
                .flags(RecvFlags::DONTWAIT.bits().cast_signed())
                .build()
        });
        // SAFETY: The sockets and the buffers are borrowed, the buffers exclusively, until this function returns.
        // Building an entry cannot panic.
        unsafe { self.run(entries) }
    }

    /// Writes to each socket as many of its bytes as it accepts now.
    pub fn send(&mut self, transfers: &[(BorrowedFd<'_>, &[u8])]) -> Results {
        let entries = transfers.iter().map(|(socket, bytes)| {
            Send::new(Fd(socket.as_raw_fd()), bytes.as_ptr(), len_of(bytes))
                .flags((SendFlags::DONTWAIT | SendFlags::NOSIGNAL).bits().cast_signed())
                .build()
        });
        // SAFETY: The sockets and the bytes are borrowed until this function returns, and the kernel only reads the
        // bytes. Building an entry cannot panic.
        unsafe { self.run(entries) }
    }

    /// Submits the entries, and returns when the kernel has finished each one that it took.
    ///
    /// # Safety
    /// What the entries point to must be valid until this function returns, and `entries` must not panic.
    #[inline]
    unsafe fn run(&mut self, entries: impl Iterator<Item = Entry>) -> Results {
        let mut results = Results::default();
        let Some(ring) = &mut self.0 else { return results };
        let mut open = 0;
        let mut queue = ring.submission();
        for (index, entry) in entries.take(TRANSFERS_MAX).enumerate() {
            // SAFETY: The caller keeps the entry's buffer valid during this function. The loop below ends only when
            // every entry has completed, or when the rest was never submitted and the ring is closed.
            open += usize::from(unsafe { queue.push(&entry.user_data(index as u64)) }.is_ok());
        }
        drop(queue);
        while open > 0 {
            let entered = ring.submit_and_wait(open);
            for done in ring.completion() {
                let index = usize::try_from(done.user_data()).unwrap_or(usize::MAX);
                if let Some(result) = results.0.get_mut(index) {
                    *result = done.result();
                }
                open = open.saturating_sub(1);
            }
            let is_refused = entered.is_err_and(|error| error.kind() != io::ErrorKind::Interrupted);
            if is_refused && ring.submission().len() == open {
                self.0 = None;
                break;
            }
        }
        results
    }
}

fn len_of(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX)
}
