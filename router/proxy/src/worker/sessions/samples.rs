//! Follows sampled requests to their replies, to count hits and bytes by key and by prefix, and to explain misses.

use std::sync::Arc;

use parking_lot::Mutex;
use servers::server::FailureReply;

use super::follower::{Followed, Follower, Outcome};
use super::multiget_reply::Multiget;
use super::session::{Client, Sample};
use super::tap;
use crate::counters::hot_keys::TopKeys;
use crate::counters::prefixes::{Prefixes, Sampled};
use crate::wire::reply::{Kind, ReplyRef};

/// Where a worker counts its samples.
pub(crate) struct Tally {
    pub prefixes: Arc<Mutex<Prefixes>>,
    pub keys: Arc<Mutex<TopKeys>>,
    pub follower: Follower,
    /// Whether the last multiget that went to one server as a whole has found all its keys.
    pub is_line_whole: bool,
    /// Whether the router serves. Otherwise its misses come from no server.
    pub is_serving: bool,
}

/// The reply to sampled requests.
#[derive(Clone, Copy)]
pub(super) enum Got<'r> {
    Nothing,
    /// A miss in place of an error.
    Unanswered,
    Stored,
    /// An error, or another reply to a write.
    Other,
    /// A server's reply with at least one value.
    Values(&'r [u8]),
    Gathered(&'r Multiget),
}

impl<'r> From<ReplyRef<'r>> for Got<'r> {
    fn from(reply: ReplyRef<'r>) -> Self {
        match reply {
            ReplyRef::Encoded {
                kind: Kind::Hit,
                bytes,
                ..
            } => Self::Values(bytes),
            ReplyRef::Encoded { kind: Kind::Miss, .. } => Self::Nothing,
            ReplyRef::Encoded {
                kind: Kind::Stored, ..
            } => Self::Stored,
            ReplyRef::Failed {
                gets: FailureReply::Miss,
                ..
            } => Self::Unanswered,
            _ => Self::Other,
        }
    }
}

impl Tally {
    /// Counts the client's samples that waited for the reply `seq`. A get that failed counts as a miss.
    #[inline(never)]
    pub(super) fn count_reply(&self, client: &mut Client, seq: u32, got: Got<'_>) {
        for Sample {
            place, key, followed, ..
        } in client.samples.extract_if(.., |sample| sample.seq == seq)
        {
            if let Some(followed) = followed {
                // With light traffic, the samples alone would take minutes to name a kind, and each router another time.
                if followed.is_of_light_traffic() {
                    self.prefixes.lock().note(&key);
                }
                let outcome = self.outcome(got, place, &key);
                if matches!(followed, Followed::Tapped) {
                    let bytes = reply_bytes(got, place, &key);
                    tap::replied(self.follower.registry(), key, outcome, bytes);
                } else {
                    self.follower.replied(followed, key, outcome);
                }
                continue;
            }
            let bytes = reply_bytes(got, place, &key);
            let sampled = if bytes > 0 {
                Sampled::Hit { bytes }
            } else {
                Sampled::Miss
            };
            self.count(&key, sampled);
        }
    }

    fn outcome(&self, got: Got<'_>, place: Option<u32>, key: &[u8]) -> Outcome {
        let outcome = match (got, place) {
            (Got::Values(reply), Some(_)) if !self.is_line_whole && block_len(reply, key) == 0 => {
                Outcome::Miss
            }
            (Got::Values(_) | Got::Stored, _) => Outcome::Done,
            (Got::Nothing, _) => Outcome::Miss,
            (Got::Unanswered, _) => Outcome::Unanswered,
            (Got::Gathered(all), Some(place)) if !all.failed() => match all.has_value(place) {
                Some(true) => Outcome::Done,
                Some(false) if all.unanswered.contains(&place) => Outcome::Unanswered,
                Some(false) => Outcome::Miss,
                None => Outcome::Other,
            },
            (Got::Gathered(_) | Got::Other, _) => Outcome::Other,
        };
        match outcome {
            Outcome::Miss if !self.is_serving => Outcome::Unanswered,
            outcome => outcome,
        }
    }

    pub(super) fn count(&self, key: &[u8], sampled: Sampled) {
        self.prefixes.lock().count(key, sampled);
        if let Sampled::Hit { bytes } | Sampled::Write { bytes } = sampled {
            self.keys.lock().note_size(key, bytes);
        }
    }
}

/// The length of the reply to the get of `key`, or 0 if it has no value. `place` is that of the key in its multiget.
fn reply_bytes(got: Got<'_>, place: Option<u32>, key: &[u8]) -> usize {
    match (got, place) {
        (Got::Values(reply), None) => reply.len(),
        (Got::Values(reply), Some(_)) => block_len(reply, key),
        (Got::Gathered(all), Some(place)) if !all.failed() => all.block_len(place),
        _ => 0,
    }
}

/// The length of the `VALUE` block of `key` in the reply to a multiget, or 0 if it has none.
fn block_len(reply: &[u8], key: &[u8]) -> usize {
    let head = [b"VALUE ", key, b" "].concat();
    let length = || {
        let block = &reply[memchr::memmem::find(reply, &head)?..];
        let line = &block[..memchr::memchr(b'\r', block)?];
        let size = line.get(head.len()..)?.split(|byte| *byte == b' ').nth(1)?;
        let size: usize = std::str::from_utf8(size).ok()?.parse().ok()?;
        Some((line.len() + 4).saturating_add(size).min(block.len()))
    };
    length().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::block_len;

    #[test]
    fn a_key_is_found_among_the_values_of_a_multiget() {
        let reply = b"VALUE ab 0 1\r\nx\r\nVALUE a 7 3 99\r\nxyz\r\nEND\r\n";
        let lengths = ["ab", "a", "b"].map(|key| block_len(reply, key.as_bytes()));
        assert_eq!(lengths, [17, 21, 0]);
    }
}
