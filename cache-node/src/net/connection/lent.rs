//! Sends replies whose values stay in the store. The kernel reads them there. TLS gets them copied, part by part.

use std::io;
use std::task::{self, Poll, ready};

use super::{AfterFlush, Buffers, Connection, SMALL_STEP_BYTES};
use crate::clients::LongReply;
use crate::net::socket::{PlainSocket, Socket};
use crate::store::Store;

impl<S: Socket> Connection<'_, S> {
    /// Takes over the replies if they have values that are still in the store.
    #[cold]
    pub(super) fn keep_long_reply(&mut self, scratch: &mut Buffers) {
        scratch.kept.long = scratch.replies.take_borrowed(&mut scratch.output);
        self.fit_socket(scratch.kept.long.as_ref().map_or(0, |long| long.unsent_bytes()));
        if self.doing == AfterFlush::Serving {
            self.burst_requests = self.node.config.requests_per_turn;
        }
    }

    /// Sends replies whose values are in the store. The connection keeps no part of them while it waits.
    #[cold]
    pub(super) fn send_long(
        &mut self,
        task: &mut task::Context<'_>,
        scratch: &mut Buffers,
    ) -> Poll<io::Result<()>> {
        let output = &mut scratch.output;
        let mut bytes_max = usize::MAX;
        let limit_bytes = self.node.connection_memory.limit_bytes();
        while let Some(long) = scratch
            .kept
            .long
            .as_deref_mut()
            .filter(|long| long.unsent_bytes() > 0)
        {
            if let Some(socket) = self.stream.plain() {
                let written = send_in_place(socket, task, long, &self.node.store);
                long.note_sent(ready!(self.note_write(written))?);
                continue;
            }
            let bytes = self
                .part
                .bytes(limit_bytes, self.node.config.threads)
                .min(bytes_max);
            long.copy_part(&self.node.store, bytes, output);
            let written = self.send_some(task, output);
            let offered = output.len();
            output.clear();
            let written = ready!(written)?;
            long.note_sent(written);
            self.part.note_write(written, offered);
            bytes_max = if written < offered {
                SMALL_STEP_BYTES
            } else {
                usize::MAX
            };
        }
        scratch.kept.long = None;
        Poll::Ready(Ok(()))
    }
}

/// Writes the next bytes of `long` straight from the store, or waits for the client to read.
fn send_in_place(
    socket: &dyn PlainSocket,
    task: &mut task::Context<'_>,
    long: &LongReply,
    store: &Store,
) -> Poll<io::Result<usize>> {
    loop {
        ready!(socket.poll_writable(task))?;
        match socket.try_send(long.excerpts(store).parts()) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            written => return Poll::Ready(written),
        }
    }
}
