//! Reads a large value from the socket into the store. The connection keeps only the head of its request.

use std::io;
use std::task::{self, Poll};

use super::{AfterFlush, Buffers, Connection, READ_BYTES, SMALL_STEP_BYTES};
use crate::clients::{OwnInput, State};
use crate::net::socket::Socket;
use crate::session::ServeOutcome;
use crate::store::{Seconds, StoreError, Upload};

/// A value goes straight into the store if more than this is still to come. Copying less is cheaper than the
/// additional steps.
pub(super) const MISSING_BYTES_MIN: usize = 16 << 10;
/// After a request of this size, a connection reads only the head of the next ones, so that their values need no copy.
pub(super) const LARGE_REQUEST_BYTES: usize = MISSING_BYTES_MIN + SMALL_STEP_BYTES;
/// It ends that after this many requests that needed a second read for less.
pub(super) const SHORT_READS: u8 = 4;
/// A connection lets others run after it has read this much of a value.
const BURST_BYTES: usize = 1 << 20;

/// The result of one read for an upload: the bytes of the value, and those after it.
type Received = Result<Poll<io::Result<(usize, usize)>>, StoreError>;

impl<S: Socket> Connection<'_, S> {
    /// Moves the value of the unfinished request into the store, if the store takes it. The request lacks `missing`
    /// bytes. Returns the next step.
    #[cold]
    pub(super) fn begin_upload(&mut self, scratch: &mut Buffers, missing: usize) -> AfterFlush {
        self.fit_socket(missing);
        let store = &self.node.store;
        let input = scratch.pending();
        let now = store.seconds(self.node.now());
        let begun = self.session.detach(input, missing).and_then(|request| {
            let mut upload = store.begin_upload(store.lookup(&request.key), request.value.len(), now)?;
            upload.push(&input[request.value.start..], now).ok()?;
            Some((request.head, upload))
        });
        let Some((head, upload)) = begun else {
            return AfterFlush::Reading;
        };
        self.session.rewind();
        scratch.input.clear();
        scratch.kept.rest = OwnInput::copy_of(&head);
        self.short_reads = SHORT_READS;
        self.upload = Some(Box::new(upload));
        if let Some(reservation) = &mut self.reservation {
            reservation.is_used = true;
        }
        AfterFlush::Uploading
    }

    /// Executes the request whose value has arrived. The value stays if the request is incomplete or must wait.
    #[cold]
    pub(super) fn serve_upload(&mut self, scratch: &mut Buffers) -> ServeOutcome {
        let upload = self.upload.take();
        let served = self.serve_up_to(1, upload.as_deref(), scratch);
        self.upload = upload.filter(|_upload| served.requests == 0);
        served
    }

    /// Reads the rest of the value. Returns `false` if the client has disconnected before its end.
    #[cold]
    pub(super) fn read_upload(
        &mut self,
        task: &mut task::Context<'_>,
        scratch: &mut Buffers,
    ) -> Poll<io::Result<bool>> {
        let now = self.node.store.seconds(self.node.now());
        let mut burst_bytes = 0;
        while let Some(upload) = self
            .upload
            .as_deref_mut()
            .filter(|upload| upload.missing_bytes() > 0)
        {
            if burst_bytes >= BURST_BYTES {
                return self.end_burst(task);
            }
            // What follows the value is appended to the head of its request.
            scratch.input.append(scratch.kept.rest.pending());
            scratch.input.make_room(SMALL_STEP_BYTES);
            let received = receive(&mut self.stream, task, upload, scratch.input.room(), now);
            let (own, after) = match received {
                Ok(Poll::Ready(read)) => read?,
                Ok(Poll::Pending) => {
                    self.burst_requests = 0;
                    self.client.set_state(State::Uploading);
                    return Poll::Pending;
                }
                Err(_no_memory) if self.node.store.waits().for_readers.lasts(now) => {
                    return self.await_memory(task);
                }
                Err(_no_memory) => {
                    upload.give_up();
                    scratch.input.clear();
                    continue;
                }
            };
            if own == 0 {
                return Poll::Ready(Ok(false));
            }
            if after > 0 {
                scratch.input.filled(after);
                scratch.kept.rest = OwnInput::default();
            } else {
                scratch.input.clear();
            }
            self.counters.bytes_read.add((own + after) as u64);
            self.client.progressed_at(now);
            burst_bytes += own;
        }
        self.client.set_state(State::Reading);
        Poll::Ready(Ok(true))
    }
}

/// Reads once. Bytes that follow the value are left at the start of `room`.
fn receive(
    stream: &mut impl Socket,
    task: &mut task::Context<'_>,
    upload: &mut Upload<'_>,
    room: &mut [u8],
    now: Seconds,
) -> Received {
    let missing = upload.missing_bytes();
    if let Some(socket) = stream.plain().filter(|_socket| !upload.is_given_up()) {
        loop {
            // A client that sends nothing gets no memory.
            match socket.poll_readable(task) {
                Poll::Ready(Ok(())) => {}
                not_ready => return Ok(not_ready.map_ok(|()| (0, 0))),
            }
            let mut read = Ok(0);
            let after = upload.receive(&mut room[..SMALL_STEP_BYTES], now, |parts| {
                read = socket.try_receive(parts);
                *read.as_ref().unwrap_or(&0)
            })?;
            if !read
                .as_ref()
                .is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
            {
                return Ok(Poll::Ready(read.map(|bytes| (bytes - after, after))));
            }
        }
    }
    // TLS decrypts while it reads, which takes too long for the lock of a shard.
    let len = room.len().min(READ_BYTES).min(missing);
    upload.reserve(len, now)?;
    let read = stream.poll_receive(task, &mut room[..len]);
    if let Poll::Ready(Ok(bytes)) = read {
        upload.push(&room[..bytes], now)?;
    }
    Ok(read.map_ok(|bytes| (bytes, 0)))
}
