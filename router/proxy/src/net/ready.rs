//! Collects ready sockets for a worker. The runtime calls a socket's waker, which queues the socket's token
//! here. The worker is woken once, however many sockets became ready.
//!
//! One iteration of the worker can therefore read everything that arrived before it writes. Requests from several
//! clients to one server go out in one write, and so do replies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use parking_lot::Mutex;

/// Identifies the socket or other event source that woke a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Token {
    /// The listening socket has a client to accept.
    Listener,
    /// The main thread has sent the worker a message.
    Control,
    /// The worker's timer has fired.
    Timer,
    /// The worker's previous loop iteration left work unfinished.
    Unfinished,
    /// Pending deletes have been saved, so the requests that waited for that can be answered.
    Invalidations,
    /// The socket of the client with this ID is ready.
    Client(u32),
    /// The server connection with this index is ready, or its connect has made progress.
    Server(u32),
}

/// One worker's queue of ready event sources, which their wakers fill.
#[derive(Debug, Default)]
pub(crate) struct Readiness(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    tokens: Vec<Token>,
    worker: Option<Waker>,
}

impl Readiness {
    /// Moves the queued ready events into `into`, which must be empty, and reuses its allocation. The next
    /// event that arrives wakes `worker`.
    pub(crate) fn take(&self, worker: &Waker, into: &mut Vec<Token>) {
        let mut state = self.0.lock();
        if !state.worker.as_ref().is_some_and(|known| known.will_wake(worker)) {
            state.worker = Some(worker.clone());
        }
        std::mem::swap(&mut state.tokens, into);
    }

    /// Queues a ready event without waking the worker, which is about to check its queue anyway.
    pub(crate) fn requeue(&self, token: Token) {
        self.0.lock().tokens.push(token);
    }

    /// Whether no socket or other event source is ready.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().tokens.is_empty()
    }

    fn push(&self, token: Token) {
        let mut state = self.0.lock();
        let first = state.tokens.is_empty();
        state.tokens.push(token);
        if first && let Some(worker) = &state.worker {
            worker.wake_by_ref();
        }
    }
}

/// The waker of one socket, which adds its token to the worker's ready queue. `queued` prevents duplicate
/// entries.
#[derive(Debug)]
pub(crate) struct SocketWaker {
    token: Token,
    queued: AtomicBool,
    ready: Arc<Readiness>,
}

impl SocketWaker {
    pub(crate) fn new(token: Token, ready: &Arc<Readiness>) -> Arc<Self> {
        Arc::new(Self {
            token,
            queued: AtomicBool::new(false),
            ready: Arc::clone(ready),
        })
    }

    /// Records that the worker is handling this socket's event, so that the next wakeup queues the socket
    /// again.
    pub(crate) fn taken(&self) {
        self.queued.store(false, Ordering::Release);
    }

    /// Queues the socket as ready without waking the worker. Use it when the worker is already running.
    pub(crate) fn queue(&self) {
        if !self.queued.swap(true, Ordering::AcqRel) {
            self.ready.requeue(self.token);
        }
    }
}

impl Wake for SocketWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.queued.swap(true, Ordering::AcqRel) {
            self.ready.push(self.token);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Readiness, SocketWaker, Token};
    use std::sync::Arc;
    use std::task::Waker;

    #[test]
    fn a_socket_woken_twice_is_looked_at_once() {
        let ready = Arc::new(Readiness::default());
        let socket = SocketWaker::new(Token::Client(7), &ready);
        let waker = Waker::from(Arc::clone(&socket));
        waker.wake_by_ref();
        waker.wake_by_ref();
        let mut tokens = Vec::new();
        ready.take(Waker::noop(), &mut tokens);
        assert_eq!(tokens, [Token::Client(7)]);

        socket.taken();
        waker.wake_by_ref();
        tokens.clear();
        ready.take(Waker::noop(), &mut tokens);
        assert_eq!(tokens, [Token::Client(7)]);
    }
}
