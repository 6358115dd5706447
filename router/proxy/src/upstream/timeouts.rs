//! Timeouts for connects, probes and requests. A request that times out before it is sent is removed from the
//! send buffer, which spares an already slow server useless work.
//!
//! A request that was sent times out only while its server is silent. A reply that is on its way has cost the server its
//! work, so it is delivered.

use std::ops::Range;
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use protocol::{RequestDecoder, RequestLimits, Step};
use servers::clock::Micros;
use servers::health::tko::{Change, Outcome};
use tracing::debug;

use super::PendingRequest;
use super::connection::{ConnectionState, REPLY_LEN_BYTES, ServerConnection, note_timed_out};
use crate::timeouts::{SENDING_TIMEOUTS, STALL_TIMEOUTS};
use crate::wire::failure::UpstreamError;
use crate::wire::ids::{Attempt, ReplyTo};
use crate::wire::request::Op;

/// Whether any request timed out. Requests that time out together count as one failure for the server's
/// health.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TimeoutOutcome {
    None,
    Some,
}

impl ServerConnection {
    #[inline]
    fn next_late(&self) -> Option<Micros> {
        let sent = self.flight.oldest()?;
        let timeout = self.destination.server_timeout;
        Some(match self.progress_at > sent {
            true => {
                let longest = timeout.saturating_mul(SENDING_TIMEOUTS);
                (self.progress_at.after(timeout)).min(sent.max(self.replied_at).after(longest))
            }
            false => sent.after(timeout),
        })
    }

    /// Gives the server time to answer after the router has not run for `pause`. It does so once per timeout at most,
    /// so that a router that is always short of time still notices dead servers.
    pub(crate) fn excuse(&mut self, pause: Duration, now: Micros) {
        let timeout = self.destination.server_timeout;
        if self.excused_until.after(timeout / 2) <= now {
            self.excused_until = now.after(pause.min(timeout / 2));
        }
    }

    /// The next time at which [`ServerConnection::on_time`] must be called.
    #[inline]
    pub(crate) fn deadline(&self) -> Option<Micros> {
        let late = if self.flight.is_empty() {
            None
        } else {
            self.next_attempt_late
        };
        let timeout = self.next_timeout();
        if late.is_none() && !self.has_waiting() {
            return timeout.map(|timeout| timeout.max(self.excused_until));
        }
        let nearest = [timeout, late, self.backlog.check_at()]
            .into_iter()
            .flatten()
            .min();
        nearest.map(|nearest| nearest.max(self.excused_until))
    }

    #[inline]
    fn next_timeout(&self) -> Option<Micros> {
        match &self.link {
            ConnectionState::Connecting(_, by) | ConnectionState::Greeting(_, by) => {
                Some(self.next_late().map_or(*by, |late| late.min(*by)))
            }
            ConnectionState::Probing(_, by) | ConnectionState::Pausing(by) => Some(*by),
            ConnectionState::Open(_) if !self.unanswered.is_empty() => {
                self.next_suspicion().min(self.next_late()).or(self.next_late())
            }
            ConnectionState::Open(_) => self.next_late(),
            ConnectionState::Idle => None,
        }
    }

    /// Handles the timeouts that are due at `now`. `usual` is the [usual delay](super::usual_delay) of the servers.
    pub(crate) fn on_time(&mut self, usual: Duration, now: Micros) {
        if now < self.excused_until {
            return;
        }
        self.pass_over(usual, now);
        match &self.link {
            ConnectionState::Idle => {}
            ConnectionState::Connecting(_, by) => {
                if *by <= now {
                    debug!(server = %self.destination.name, "connect timed out");
                    self.connect_failed(now);
                } else {
                    // Fail the queued requests that have timed out, but do not count that against the
                    // server's health. The connect has its own timeout.
                    self.expire(now);
                }
            }
            ConnectionState::Greeting(_, by) => {
                let is_over = *by <= now;
                self.expire(now);
                if is_over {
                    self.greeting_timed_out(now);
                }
            }
            ConnectionState::Probing(_, by) => {
                if *by <= now {
                    self.reset(ConnectionState::Idle);
                    self.counters.failures.add(1);
                    let _ = self.health.on(Outcome::ProbeFailed);
                    self.pause(now);
                    self.abandon(UpstreamError::Timeout, now);
                }
            }
            ConnectionState::Pausing(by) => {
                if *by <= now {
                    if self.retired {
                        self.link = ConnectionState::Idle;
                    } else {
                        self.connect(now);
                    }
                }
            }
            ConnectionState::Open(_) => {
                if self.next_suspicion().is_some_and(|at| at <= now) {
                    self.suspect(now);
                }
                // Requests that follow a second of stall have not followed an idle period.
                let may_be_forgotten =
                    self.may_be_forgotten() && self.excused_silence != Some(self.silent_since());
                if self.expire(now) == TimeoutOutcome::Some {
                    if may_be_forgotten {
                        // A firewall may have dropped the idle connection. Do not count a failure, and let
                        // the next request reconnect.
                        self.reset(ConnectionState::Idle);
                        self.abandon(UpstreamError::Timeout, now);
                        return;
                    }
                    self.counters.failures.add(1);
                    let change = match self.is_silent(now) {
                        true if !self.may_be_stalled(now) => self.count_timeout(),
                        _ => Change::None,
                    };
                    if matches!(change, Change::Down(_)) {
                        self.found_dead = true;
                        self.reset(ConnectionState::Idle);
                        self.changed(change, now);
                        self.abandon(UpstreamError::Timeout, now);
                    }
                }
            }
        }
    }

    /// Resets an open connection whose server is silent, so that the kernel drops what it has not delivered.
    pub(crate) fn reset_if_silent(&mut self, now: Micros) {
        let is_open = matches!(self.link, ConnectionState::Open(_));
        if is_open && !self.flight.is_empty() && self.excused_until <= now && self.is_silent(now) {
            self.reset(ConnectionState::Idle);
            self.abandon(UpstreamError::Closed, now);
        }
    }

    /// Whether the server has owed a reply for a whole timeout, and has sent nothing meanwhile.
    fn is_silent(&self, now: Micros) -> bool {
        self.silent_since().after(self.destination.server_timeout) <= now
    }

    pub(super) fn silent_since(&self) -> Micros {
        (self.flight.head_sent_at()).map_or(self.progress_at, |sent| sent.max(self.progress_at))
    }

    /// Whether a further timeout of the same silence does not count yet. Many clients have three timeouts within a
    /// moment. A server that is marked down then turns all gets into misses at once, which logs their users out, although
    /// it may still answer them in time. That does not hold for requests that a route can send to another server.
    fn may_be_stalled(&mut self, now: Micros) -> bool {
        let since = self.silent_since();
        let has_other_way = |asked: &PendingRequest| {
            asked.attempt != Attempt::NONE || matches!(asked.to, ReplyTo::Call(_) | ReplyTo::Task { .. })
        };
        let is_excused = self.counted_silence.replace(since) == Some(since)
            && now < since.after(self.short_timeout.saturating_mul(STALL_TIMEOUTS))
            && !self.flight.tags().all(has_other_way);
        if is_excused {
            self.excused_silence = Some(since);
        }
        is_excused
    }

    /// Fails the requests that have timed out, and removes the unsent ones from the send buffer.
    fn expire(&mut self, now: Micros) -> TimeoutOutcome {
        let has_expired = self.expire_waiting(now);
        if self.next_late().is_none_or(|late| late > now) {
            // The window of a silent server is full of requests that have timed out.
            return if has_expired && self.is_silent(now) {
                TimeoutOutcome::Some
            } else {
                TimeoutOutcome::None
            };
        }
        let timeout = self.destination.server_timeout;
        let age = if self.progress_at.after(timeout) <= now {
            timeout
        } else {
            timeout.saturating_mul(SENDING_TIMEOUTS)
        };
        let before = Micros(
            now.0
                .saturating_sub(u64::try_from(age.as_micros()).unwrap_or(u64::MAX)),
        );
        let unsent = unsent(&self.out, self.sent);
        // Queued requests that are no longer in the send buffer have been sent.
        let first_unsent = match &unsent {
            Some(unsent) if !unsent.is_empty() => self.flight.len().saturating_sub(unsent.len()),
            _ => usize::MAX,
        };
        let mut late = Vec::new();
        while let Some((place, entry, note)) = self.flight.give_up(before) {
            let error = if place < first_unsent {
                late.extend(entry.tag.may_land_late().then(|| note.into()));
                if entry.tag.op == Op::Add {
                    self.late_adds.newest_sent_at = entry.sent_at;
                }
                UpstreamError::Timeout
            } else {
                UpstreamError::Late
            };
            self.counters.errors.count(error);
            (self.counters.latency).record(entry.tag.op.family(), entry.tag.latency_us(entry.sent_at, now));
            self.failures.push(entry.tag, note, error);
        }
        if let (Some(named), ConnectionState::Open(_)) = (&mut self.named, &self.link) {
            note_timed_out(named, late, self.route_deletes);
        }
        let taken_back = self.flight.take_back(first_unsent);
        if let (Some(unsent), 1..) = (unsent, taken_back) {
            self.cut(unsent[0].start..unsent[taken_back - 1].end);
            self.window.recount(self.flight.tags().map(|asked| asked.load));
        }
        TimeoutOutcome::Some
    }

    /// The place in the pipeline of the first request of which the socket has taken nothing.
    pub(super) fn first_unsent(&self) -> usize {
        let unsent = unsent(&self.out, self.sent).map_or(0, |unsent| unsent.len());
        self.flight.len().saturating_sub(unsent)
    }

    /// Removes a range of unsent requests from the send buffer.
    fn cut(&mut self, range: Range<usize>) {
        let rest = self.out.split_off(range.end);
        self.out.truncate(range.start);
        self.out.unsplit(rest);
        if self.sent == self.out.len() {
            self.out = BytesMut::new();
            self.sent = 0;
        }
    }

    /// Empties the send buffer and returns the rest of a partly sent request. Returns `None` if the buffer
    /// cannot be parsed.
    pub(super) fn take_begun(&mut self) -> Option<BytesMut> {
        let first_unsent =
            unsent(&self.out, self.sent).map(|unsent| unsent.first().map(|request| request.start));
        let mut out = std::mem::take(&mut self.out);
        let sent = std::mem::take(&mut self.sent);
        let end = first_unsent?.unwrap_or(out.len());
        out.truncate(end);
        out.advance(sent.min(end));
        Some(out)
    }

    /// Drops the fully sent requests from the front of the send buffer.
    pub(super) fn drop_sent(&mut self) {
        let whole = requests(&self.out)
            .map_while(|request| request.ok().filter(|request| request.end <= self.sent))
            .last();
        if let Some(whole) = whole {
            self.out.advance(whole.end);
            self.sent -= whole.end;
        }
    }
}

/// The byte ranges of the requests in `out` that start at or after `sent`. Returns `None` if the buffer
/// cannot be parsed.
fn unsent(out: &[u8], sent: usize) -> Option<Vec<Range<usize>>> {
    if sent == out.len() {
        return Some(Vec::new());
    }
    let all: Result<Vec<_>, _> = requests(out).collect();
    let mut all = all.ok()?;
    all.retain(|request| request.start >= sent);
    Some(all)
}

/// The number of requests in `out`, or `None` if the buffer cannot be parsed.
pub(super) fn count(out: &[u8]) -> Option<usize> {
    requests(out).try_fold(0, |count, request| request.ok().map(|_| count + 1))
}

/// Yields the byte range of each request in a send buffer, or an error if the bytes are not a valid request.
fn requests(out: &[u8]) -> impl Iterator<Item = Result<Range<usize>, ()>> {
    let mut decoder = RequestDecoder::new(RequestLimits {
        value_len_bytes: REPLY_LEN_BYTES,
        line_len_bytes: out.len(),
        get_line_len_bytes: out.len(),
    });
    let mut at = 0;
    std::iter::from_fn(move || {
        if at == out.len() {
            return None;
        }
        match decoder.next(&out[at..]) {
            Step::Request { consumed, .. } => {
                let request = at..at + consumed;
                at += consumed;
                Some(Ok(request))
            }
            Step::NeedMore { .. }
            | Step::Skipped { .. }
            | Step::Oversized { .. }
            | Step::Reject { .. }
            | Step::Close { .. } => {
                at = out.len();
                Some(Err(()))
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::unsent;

    #[test]
    fn only_requests_of_which_nothing_was_sent_can_be_taken_back() {
        let out = b"get a b\r\nset k 0 0 5\r\nget x\r\nmg k v\r\ndelete k\r\n";
        let starts = |sent| {
            let found = unsent(out, sent).expect("requests");
            found.iter().map(|request| request.start).collect::<Vec<_>>()
        };
        assert_eq!(starts(0), [0, 9, 29, 37]);
        assert_eq!(starts(1), [9, 29, 37], "the first has begun to leave");
        assert_eq!(starts(9), [9, 29, 37]);
        assert_eq!(starts(26), [29, 37], "in the middle of a value");
        assert_eq!(starts(out.len()), [0; 0]);
        assert_eq!(unsent(b"a\r\n\r\n", 0), None, "nothing of ours");
    }
}
