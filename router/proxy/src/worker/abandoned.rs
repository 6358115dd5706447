//! Keeps requests that waited for the router's start from undoing what has happened at other routers since.
//!
//! A client that is still connected is served as usual. Some clients send and close on purpose, so the requests of a
//! closed connection depend on its wait:
//!
//! | wait | refused, and the item stays |
//! |---|---|
//! | under [`LONG_WAIT`] | as after a [pause](super::pauses): the writes whose client would read an error, except deletes and touches |
//! | longer | all that change an item, except deletes |

use std::os::fd::AsFd as _;
use std::time::Duration;

use super::core::Core;
use super::dispatch::ReadOutcome;
use super::sessions::session::Wait;
use crate::net::accept_queues::Waiting;
use crate::wire::fate::{Errors, Event, Fate};
use crate::wire::ids::{ClientId, ReplyTo};
use crate::wire::request::{Op, RequestRef};

const LONG_WAIT: Duration = Duration::from_secs(2);

fn is_refused(wait: Wait, op: Op, errors: Errors) -> bool {
    match wait {
        Wait::Short => Fate::of(op, Event::LeftInPause(errors)) == Fate::Forgotten,
        Wait::Long => !matches!(op, Op::Get | Op::Gets | Op::Delete),
    }
}

impl Core {
    /// Registers a client from before the start. A wait below `harmless` does not count.
    pub(super) fn accept_waiting(&mut self, waiting: Waiting, harmless: Duration) {
        let id = self.accept_client(waiting.socket, waiting.peer);
        if let Some(client) = id.and_then(|id| self.sessions.clients.get_mut(id)) {
            client.waited_for_start = match waiting.waited {
                Some(waited) if waited >= LONG_WAIT => Some(Wait::Long),
                Some(waited) if waited >= harmless => Some(Wait::Short),
                _ => None,
            };
        }
    }

    /// Dispatches the requests of such a client. It becomes an ordinary one when it is still connected after them.
    #[cold]
    pub(super) fn requests_after_wait(&mut self, id: ClientId, input: &[u8]) -> ReadOutcome {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return ReadOutcome::Closing;
        };
        let wait = client.waited_for_start.take();
        // A round can read a new connection before the runtime has seen its close.
        let info = client
            .socket
            .tcp()
            .and_then(|stream| tcp_info::of(stream.as_fd()));
        let has_closed =
            info.is_some_and(|info| !info.is_established) || client.socket.has_peer_closed(&client.waker);
        self.abandoned = if has_closed { wait } else { None };
        let outcome = self.requests(id, input);
        self.abandoned = None;
        let has_rest = !matches!(outcome, ReadOutcome::Waiting { used, .. } if used == input.len());
        if (has_closed || has_rest)
            && let Some(client) = self.sessions.clients.get_mut(id)
        {
            client.waited_for_start = wait;
        }
        outcome
    }

    /// Whether the request that is being dispatched must count as never sent.
    #[inline]
    pub(super) fn is_abandoned(&self, request: &RequestRef<'_>, whom: (ReplyTo, bool)) -> bool {
        self.abandoned.is_some_and(|wait| {
            // A get that takes a lease would leave it without a holder.
            is_refused(wait, request.op, self.errors_for(whom))
                || wait == Wait::Long && request.asks_for_lease()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Errors, Op, Wait, is_refused};

    #[test]
    fn a_short_wait_spares_writes_without_a_reply_and_a_long_one_only_reads_and_deletes() {
        let carried_out =
            |wait, errors| Vec::from_iter(Op::ALL.into_iter().filter(|op| !is_refused(wait, *op, errors)));
        assert_eq!(carried_out(Wait::Short, Errors::Unread), Op::ALL);
        let awaited = carried_out(Wait::Short, Errors::Shown);
        assert!(awaited.contains(&Op::Touch) && !awaited.contains(&Op::Set) && !awaited.contains(&Op::Incr));
        for errors in [Errors::Shown, Errors::Unread] {
            let left = carried_out(Wait::Long, errors);
            assert!(left.len() == 3 && [Op::Get, Op::Gets, Op::Delete].iter().all(|op| left.contains(op)));
        }
    }
}
