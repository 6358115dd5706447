//! Why a client waits. This module does no I/O.
//!
//! | hold | begins when | is released by |
//! |---|---|---|
//! | `Write` | the next request names a key that an earlier write, a task, still has | the end of that task |
//! | `AllWrites` | the next request is a flush, or the client has too many such tasks | the end of the last one |
//! | `Clearing` | a delete by prefix covers a key of the next request. Once for each server | the ledger's ack |
//! | `Memory` | there is no room for a long request, or for a write | room among the uploads, or the end of other writes |
//! | `Server` | the client fills the queue of a server | `relieve_queues`, in each iteration |
//! | `Portion` | a multiget has keys left | the next portion, or a failure |
//! | `Relay` | a reply is streamed | the end of the stream |
//! | `Dropped` | a value is dropped. Once for each reply slot | the reply for that slot |
//! | `Unsaved` | a write fails. Once for each pending delete | the ledger's ack |
//!
//! `Unsaved` stops the client's replies, and all others stop its requests. A client that is paused without a hold has
//! too many outstanding or unread replies, and goes on as they leave.
//!
//! A paused client goes on only when it is flushed, so a release outside a flush must also mark the client. In the
//! simulation, `worker/audit.rs` checks this after each iteration.

use bytes::Bytes;

/// A reason why a client waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hold {
    Write,
    AllWrites,
    Clearing,
    Memory,
    Server,
    Portion,
    Relay,
    Dropped,
    Unsaved,
}

impl Hold {
    pub const ALL: [Self; 9] = [
        Self::Write,
        Self::AllWrites,
        Self::Clearing,
        Self::Memory,
        Self::Server,
        Self::Portion,
        Self::Relay,
        Self::Dropped,
        Self::Unsaved,
    ];

    const fn bit(self) -> u16 {
        1 << self as u16
    }
}

/// The holds that stop requests.
const ON_REQUESTS: u16 = !Hold::Unsaved.bit();

/// Names a release, so that the simulation can take it out.
#[derive(Debug, Clone, Copy)]
pub enum Step {
    Release(Hold),
}

/// What a client may do next, once its replies leave room for that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resume {
    /// It is held, or is not paused.
    Nothing,
    NextPortion,
    Reading,
}

/// Whether a client's requests and replies flow, and why not.
#[derive(Debug, Default)]
pub(crate) struct Flow {
    /// A bit for each hold whose count is above zero.
    held: u16,
    counts: [u32; Hold::ALL.len()],
    /// The key of [`Hold::Write`].
    written_key: Bytes,
    /// Whether the socket is not read. The client's input then has the requests that were read before.
    is_paused: bool,
}

impl Flow {
    /// Each call needs one [`Flow::release`].
    pub(crate) fn hold(&mut self, hold: Hold) {
        self.counts[hold as usize] += 1;
        self.held |= hold.bit();
    }

    pub(crate) fn hold_for_write(&mut self, key: &[u8]) {
        self.written_key = Bytes::copy_from_slice(key);
        self.hold(Hold::Write);
    }

    pub(crate) fn release(&mut self, hold: Hold) {
        if host::without(Step::Release(hold)) {
            return;
        }
        let count = &mut self.counts[hold as usize];
        *count -= 1;
        if *count == 0 {
            self.held &= !hold.bit();
        }
        if hold == Hold::Write {
            self.written_key = Bytes::new();
        }
    }

    #[inline]
    pub(crate) const fn is_held_by(&self, hold: Hold) -> bool {
        self.held & hold.bit() != 0
    }

    /// The key whose writes the next request waits for.
    pub(crate) fn written_key(&self) -> Option<&[u8]> {
        self.is_held_by(Hold::Write).then_some(&self.written_key)
    }

    #[inline]
    pub(crate) const fn takes_requests(&self) -> bool {
        self.held & ON_REQUESTS == 0
    }

    #[inline]
    pub(crate) const fn gives_replies(&self) -> bool {
        !self.is_held_by(Hold::Unsaved)
    }

    #[inline]
    pub(crate) const fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Stops reading. Returns false if it had stopped before.
    pub(crate) const fn pause(&mut self) -> bool {
        !std::mem::replace(&mut self.is_paused, true)
    }

    pub(crate) const fn unpause(&mut self) {
        self.is_paused = false;
    }

    #[inline]
    pub(crate) const fn resume(&self) -> Resume {
        match self.held {
            _ if !self.is_paused => Resume::Nothing,
            0 => Resume::Reading,
            held if held == Hold::Portion.bit() => Resume::NextPortion,
            _ => Resume::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Flow, Hold, Resume};

    /// Whether a paused client with these holds takes requests and gives replies, and how it resumes.
    fn expected(holds: &[Hold]) -> (bool, bool, Resume) {
        let resume = match holds {
            [] => Resume::Reading,
            _ if holds.iter().all(|hold| *hold == Hold::Portion) => Resume::NextPortion,
            _ => Resume::Nothing,
        };
        let takes_requests = holds.iter().all(|hold| *hold == Hold::Unsaved);
        (takes_requests, !holds.contains(&Hold::Unsaved), resume)
    }

    #[test]
    fn a_client_with_any_two_holds_waits_until_both_are_released() {
        let state = |flow: &Flow| (flow.takes_requests(), flow.gives_replies(), flow.resume());
        for (first, second) in Hold::ALL
            .into_iter()
            .flat_map(|one| Hold::ALL.map(|other| (one, other)))
        {
            for (released, left) in [(first, second), (second, first)] {
                let mut flow = Flow::default();
                flow.hold(first);
                flow.hold(second);
                assert_eq!(flow.resume(), Resume::Nothing, "it is not paused yet");
                assert!(flow.pause() && !flow.pause());
                assert_eq!(state(&flow), expected(&[first, second]), "{first:?}, {second:?}");
                flow.release(released);
                assert_eq!(state(&flow), expected(&[left]), "{left:?} after {released:?}");
                assert_eq!(
                    Hold::ALL.map(|hold| flow.is_held_by(hold)),
                    Hold::ALL.map(|hold| hold == left)
                );
                flow.release(left);
                assert_eq!(state(&flow), expected(&[]), "{first:?}, {second:?}");
            }
        }
    }

    #[test]
    fn the_key_of_a_write_lasts_as_long_as_its_hold() {
        let mut flow = Flow::default();
        flow.hold_for_write(b"key");
        assert_eq!(flow.written_key(), Some(&b"key"[..]));
        flow.release(Hold::Write);
        flow.hold(Hold::AllWrites);
        assert_eq!(flow.written_key(), None);
    }
}
