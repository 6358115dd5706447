//! Lets clients wait for memory before the router receives a long request. This module does no I/O.
//!
//! A client reserves the whole request at once, so each admitted one can finish. The requests of waiting clients
//! stay in their sockets.

use std::collections::VecDeque;

use crate::wire::ids::ClientId;

/// A client's claim on memory for the long request at the start of its input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Upload {
    None,
    Waiting,
    Admitted { bytes: usize },
}

/// The memory that one worker's long requests have reserved, and the clients that wait for it.
#[derive(Debug, Default)]
pub(crate) struct Uploads {
    reserved_bytes: usize,
    waiting: VecDeque<(ClientId, usize)>,
}

impl Uploads {
    /// Reserves `bytes` for a client, or queues it behind the others.
    pub(crate) fn claim(&mut self, client: ClientId, bytes: usize, limit_bytes: usize) -> Upload {
        if self.waiting.is_empty() && self.has_room(bytes, limit_bytes) {
            self.reserved_bytes += bytes;
            return Upload::Admitted { bytes };
        }
        self.waiting.push_back((client, bytes));
        Upload::Waiting
    }

    fn has_room(&self, bytes: usize, limit_bytes: usize) -> bool {
        self.reserved_bytes == 0 || self.reserved_bytes + bytes <= limit_bytes
    }

    /// Admits the client that has waited longest, if its request fits now.
    pub(crate) fn next(&mut self, limit_bytes: usize) -> Option<(ClientId, Upload)> {
        let &(client, bytes) = self.waiting.front()?;
        self.has_room(bytes, limit_bytes).then(|| {
            self.waiting.pop_front();
            self.reserved_bytes += bytes;
            (client, Upload::Admitted { bytes })
        })
    }

    pub(crate) fn end(&mut self, upload: Upload) {
        if let Upload::Admitted { bytes } = upload {
            self.reserved_bytes -= bytes;
        }
    }

    #[inline]
    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Moves the `count` newest clients to the front of the queue.
    pub(crate) fn prefer_newest(&mut self, count: usize) {
        self.waiting.rotate_right(count.min(self.waiting.len()));
    }
}

#[cfg(test)]
mod tests {
    use super::{Upload, Uploads};
    use crate::wire::arena::Arena;
    use crate::wire::ids::ClientTag;

    #[test]
    fn long_requests_wait_in_order_and_one_goes_however_large() {
        let mut clients: Arena<(), ClientTag> = Arena::new();
        let ids = [(); 4].map(|()| clients.insert_with(|_| ()));
        let mut uploads = Uploads::default();
        let huge = uploads.claim(ids[0], 500, 100);
        assert_eq!(huge, Upload::Admitted { bytes: 500 });
        for (id, bytes) in ids[1..].iter().zip([60, 60, 10]) {
            assert_eq!(uploads.claim(*id, bytes, 100), Upload::Waiting);
        }
        assert_eq!(uploads.next(100), None);
        uploads.end(huge);
        assert_eq!(uploads.next(100), Some((ids[1], Upload::Admitted { bytes: 60 })));
        assert_eq!(uploads.next(100), None, "a short one does not overtake");
        uploads.prefer_newest(1);
        assert_eq!(uploads.next(100), Some((ids[3], Upload::Admitted { bytes: 10 })));
    }
}
