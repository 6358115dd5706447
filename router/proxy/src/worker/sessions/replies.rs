//! Orders a client's replies by request. This module does no I/O.
//!
//! Each request reserves a slot, which its reply fills in any order. A reply for the first slot goes straight
//! to the output, followed by any ready replies behind it. Replies that arrive early wait in a side buffer,
//! the stash.

use std::collections::VecDeque;

/// The buffer for replies that arrived out of order keeps at most this capacity while it is empty.
const STASH_KEPT_BYTES: usize = 16 * 1024;
/// An empty reply queue keeps the memory for at most this many replies.
const PLACES_KEPT: usize = 256;
/// The buffer for replies that arrived out of order is compacted when it is longer than this and less than
/// half of it is in use.
const STASH_TIDY_BYTES: usize = 256 * 1024;

/// One client's outstanding replies, oldest first.
#[derive(Debug, Default)]
pub(crate) struct ReplyQueue {
    places: VecDeque<ReplySlot>,
    /// The sequence number of the oldest outstanding reply. Sequence numbers wrap.
    first: u32,
    stash: Vec<u8>,
    stashed: usize,
    /// Total size of the outstanding requests, in bytes.
    cost: usize,
}

#[derive(Debug)]
struct ReplySlot {
    cost: u32,
    ready: Option<(usize, usize)>,
}

impl ReplyQueue {
    /// The number of the client's requests whose reply has not reached its output buffer yet.
    pub(crate) fn len(&self) -> usize {
        self.places.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// The bytes of replies that arrived out of order and wait for an earlier reply.
    pub(crate) fn stashed(&self) -> usize {
        self.stashed
    }

    /// Returns the total size of the client's requests that are waiting for replies, in bytes.
    pub(crate) fn cost(&self) -> usize {
        self.cost
    }

    /// Reserves a slot for the reply to a request of `cost` bytes, and returns its sequence number.
    #[inline]
    pub(crate) fn reserve_reply_slot(&mut self, cost: usize) -> u32 {
        let cost = u32::try_from(cost).unwrap_or(u32::MAX);
        self.cost += cost as usize;
        let at =
            u32::try_from(self.places.len()).expect("a client waits for fewer than four thousand million");
        self.places.push_back(ReplySlot { cost, ready: None });
        self.first.wrapping_add(at)
    }

    /// The sequence number of the request that has reserved a slot last.
    pub(crate) fn newest(&self) -> u32 {
        let count = u32::try_from(self.places.len()).unwrap_or(u32::MAX);
        self.first.wrapping_add(count).wrapping_sub(1)
    }

    /// Whether the request with this sequence number has no reply yet.
    #[inline]
    pub(crate) fn is_open(&self, number: u32) -> bool {
        let place = self.places.get(number.wrapping_sub(self.first) as usize);
        place.is_some_and(|place| place.ready.is_none())
    }

    /// The sequence number of the oldest request without a reply.
    pub(crate) const fn first(&self) -> u32 {
        self.first
    }

    /// Stores the reply to the request with sequence number `number`, as the bytes that `write` appends.
    /// Returns true if no earlier reply is outstanding, so that it went straight to the output.
    #[inline]
    pub(crate) fn fill(&mut self, number: u32, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) -> bool {
        let at = number.wrapping_sub(self.first) as usize;
        if at == 0 && !self.places.is_empty() {
            write(out);
            self.pop();
            // Usually no reply has arrived out of order, so there is nothing more to send to the client.
            let next_is_ready = self.places.front().is_some_and(|next| next.ready.is_some());
            if next_is_ready || !self.stash.is_empty() || self.places.capacity() > PLACES_KEPT {
                self.release(out);
            }
            return true;
        }
        let Some(place) = self.places.get_mut(at) else {
            invariant!(false, "a place is filled once");
            return false;
        };
        let start = self.stash.len();
        write(&mut self.stash);
        let length = self.stash.len() - start;
        self.stashed += length;
        place.ready = Some((start, length));
        false
    }

    /// Queues a reply that is already known, behind the client's outstanding replies. If there are none, it
    /// goes straight to the output.
    pub(crate) fn push(&mut self, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
        if self.places.is_empty() {
            write(out);
        } else {
            let number = self.reserve_reply_slot(0);
            self.fill(number, out, write);
        }
    }

    #[inline]
    fn pop(&mut self) {
        if let Some(place) = self.places.pop_front() {
            self.first = self.first.wrapping_add(1);
            self.cost -= place.cost as usize;
        }
    }

    /// Moves the completed replies at the front of the queue to the client's output buffer.
    fn release(&mut self, out: &mut Vec<u8>) {
        while let Some(ReplySlot {
            ready: Some((start, length)),
            ..
        }) = self.places.front()
        {
            out.extend_from_slice(&self.stash[*start..start + length]);
            self.stashed -= length;
            self.pop();
        }
        if self.stashed == 0 {
            self.stash.clear();
            if self.stash.capacity() > STASH_KEPT_BYTES {
                self.stash = Vec::new();
            }
            // The buffer for out-of-order replies was cleared. Reset the offsets of the empty replies that
            // still point into it.
            for place in &mut self.places {
                if let Some(ready) = &mut place.ready {
                    *ready = (0, 0);
                }
            }
        } else if self.stash.len() > STASH_TIDY_BYTES && self.stashed < self.stash.len() / 2 {
            self.tidy();
        }
        if self.places.is_empty() && self.places.capacity() > PLACES_KEPT {
            self.places = VecDeque::new();
        }
    }

    fn tidy(&mut self) {
        let mut stash = Vec::with_capacity(self.stashed);
        for place in &mut self.places {
            if let Some((start, length)) = &mut place.ready {
                let from = *start;
                *start = stash.len();
                stash.extend_from_slice(&self.stash[from..from + *length]);
            }
        }
        self.stash = stash;
    }
}

#[cfg(test)]
mod tests {
    use super::ReplyQueue;

    /// Runs a script and returns the output. `p` reserves a slot, a digit fills that slot with the digit, and
    /// `=` pushes an immediate reply.
    fn sent(story: &str) -> String {
        let mut queue = ReplyQueue {
            first: u32::MAX - 1,
            ..ReplyQueue::default()
        };
        let mut places = Vec::new();
        let mut out = Vec::new();
        for step in story.chars() {
            match step {
                'p' => places.push(queue.reserve_reply_slot(10)),
                '=' => queue.push(&mut out, |out| out.push(b'=')),
                digit => {
                    let place = places[digit.to_digit(10).expect("a digit") as usize];
                    queue.fill(place, &mut out, |out| {
                        out.extend_from_slice(digit.to_string().as_bytes())
                    });
                }
            }
        }
        assert_eq!(
            queue.cost(),
            10 * places.len() - 10 * out.iter().filter(|byte| byte.is_ascii_digit()).count()
        );
        String::from_utf8(out).expect("digits")
    }

    #[test]
    fn replies_leave_in_the_order_of_their_requests() {
        for (story, expected) in [
            ("p0p1", "01"),
            ("ppp012", "012"),
            ("ppp210", "012"),
            ("ppp201", "012"),
            ("ppp21", ""),
            ("pp1p20", "012"),
            ("=", "="),
            ("p=", ""),
            ("p=0", "0="),
            ("p=p1=0", "0=1="),
            ("pppppppp70615243", "01234567"),
        ] {
            assert_eq!(sent(story), expected, "{story}");
        }
    }

    #[test]
    fn the_stash_stays_bounded_for_a_client_that_never_idles() {
        let mut queue = ReplyQueue::default();
        let mut out = Vec::new();
        let mut blocked = queue.reserve_reply_slot(0);
        for _ in 0..10_000 {
            let early = queue.reserve_reply_slot(0);
            let next = queue.reserve_reply_slot(0);
            queue.fill(early, &mut out, |out| out.extend_from_slice(&[b'x'; 1000]));
            queue.fill(blocked, &mut out, |_| {});
            blocked = next;
            out.clear();
        }
        assert!(queue.stash.len() < 2 * super::STASH_TIDY_BYTES + 2000);
        let mut queue = ReplyQueue::default();
        let first = queue.reserve_reply_slot(0);
        let empty = queue.reserve_reply_slot(0);
        queue.fill(empty, &mut out, |_| {});
        queue.fill(first, &mut out, |_| {});
        assert!(queue.is_empty());
    }
}
