//! Runs a `Core` with sockets and a timer. The core receives replies and the current time, and decides what
//! to send and when to wake up. Everything runs on one thread: a reader task passes replies to the core, lets
//! it send, and flushes.
//!
//! ```text
//! epoll -> reader task -> Requests::read -> Core::value/miss/… -> Core::pump -> Requests -> one write per line
//!          alarm task  -------------------------------------------^
//! ```

mod connections;
mod line;
mod requests;

use std::cell::{Ref, RefCell, RefMut};
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};

use client::ReplyKind;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use self::connections::{Command, Line};
pub(crate) use self::connections::{Connections, Lines};
use self::line::keep_connected;
pub(crate) use self::requests::Item;
use self::requests::Requests;
use super::timer::Alarm;
use crate::access::Endpoint;
use crate::clock;
use crate::workload::arrival::Nanos;

/// Interval between checks for timed-out requests.
const TIMEOUT_TICK: Nanos = 10_000_000;
/// A connection counts as broken rather than slow if its oldest request has waited this many times the
/// request timeout.
const STUCK_TIMEOUTS: u64 = 8;
/// Pause before the load generator runs again after a request was rejected because its connection is down.
const REJECTED_PAUSE: Nanos = 1_000_000;

/// The time and connection of a reply.
#[derive(Debug, Clone, Copy)]
pub(crate) struct At {
    pub now: Nanos,
    pub line: usize,
}

/// The reason why a request failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The server replied with `ERROR`, `CLIENT_ERROR` or `SERVER_ERROR`.
    Refused,
    /// The request timed out. The server may still execute it.
    Timeout,
    /// The connection broke or was not established.
    Disconnected,
    /// The reply was malformed or did not match the request.
    Nonsense,
}

/// The logic of a load generator: handles replies and decides what to send. It uses no sockets or clocks.
pub(crate) trait Core {
    type Ticket: Copy + 'static;

    fn value(&mut self, at: At, ticket: Self::Ticket, flags: u32, data: &[u8]);
    fn miss(&mut self, at: At, ticket: Self::Ticket);
    /// Handles the reply to a request other than a get, such as a set or a delete.
    fn done(&mut self, at: At, ticket: Self::Ticket, reply: ReplyKind);
    fn failed(&mut self, at: At, ticket: Self::Ticket, why: Failure);
    /// Handles the new value that an `incr` has returned.
    fn number(&mut self, at: At, ticket: Self::Ticket, _number: u64) {
        self.failed(at, ticket, Failure::Nonsense);
    }
    /// The get missed and this client won the lease. It must fill the key with this cas unique.
    fn won(&mut self, at: At, ticket: Self::Ticket, _cas: u64) {
        self.failed(at, ticket, Failure::Nonsense);
    }
    /// The get missed and another client holds the lease.
    fn lost(&mut self, at: At, ticket: Self::Ticket) {
        self.failed(at, ticket, Failure::Nonsense);
    }
    /// Sends the requests that are due. Called after every batch of replies and when the timer fires.
    fn pump(&mut self, now: Nanos, lines: &mut impl Lines<Self::Ticket>);
    /// When to call `pump` again if no reply arrives.
    fn next_wakeup(&self) -> Option<Nanos>;
    /// Whether the caller must act, because the load generator has finished or has issued the requested number
    /// of requests.
    fn wants_attention(&self) -> bool;
}

/// Runs a load generator (`Core`) over real sockets. Dropping it closes all connections.
pub(crate) struct IoDriver<C: Core> {
    inner: Rc<Inner<C>>,
    tasks: RefCell<JoinSet<()>>,
}

struct Inner<C: Core> {
    epoch: Instant,
    timeout: Nanos,
    alarm: Alarm,
    state: RefCell<State<C>>,
    attention: Notify,
    connected: Notify,
}

struct State<C: Core> {
    core: C,
    connections: Connections<C::Ticket>,
    /// The time for which the timer is currently armed.
    alarm_at: Nanos,
    timeouts_at: Nanos,
}

/// The error returned when the load generator cannot connect to a server or router.
#[derive(Debug, thiserror::Error)]
#[error("connect to {address} failed")]
pub(crate) struct ConnectError {
    pub address: SocketAddr,
    pub source: io::Error,
}

impl<C: Core + 'static> IoDriver<C> {
    /// Creates the I/O driver for a load generator, without connections. Must be called inside a `LocalSet`.
    /// Times count from `epoch`, and a request fails after `timeout`.
    pub(crate) fn new(core: C, epoch: Instant, timeout: Duration) -> io::Result<Self> {
        let inner = Rc::new(Inner {
            epoch,
            timeout: nanos(timeout).max(1),
            alarm: Alarm::new()?,
            state: RefCell::new(State {
                core,
                connections: Connections {
                    lines: Vec::new(),
                    dirty: Vec::new(),
                    rejected: Vec::new(),
                },
                alarm_at: Nanos::MAX,
                timeouts_at: 0,
            }),
            attention: Notify::new(),
            connected: Notify::new(),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn_local(run_alarm(Rc::clone(&inner)));
        Ok(Self {
            inner,
            tasks: RefCell::new(tasks),
        })
    }

    /// Opens `connections` connections to `address` and returns their indices. They connect and reconnect in
    /// the background.
    pub(crate) fn add_target(&self, address: SocketAddr, connections: usize) -> Range<usize> {
        self.add_endpoint(&address.into(), connections)
    }

    /// Like `add_target`, for a server that may need TLS or a login.
    pub(crate) fn add_endpoint(&self, endpoint: &Endpoint, connections: usize) -> Range<usize> {
        let mut state = self.inner.state.borrow_mut();
        let first = state.connections.lines.len();
        for line in first..first + connections {
            state.connections.lines.push(Line {
                requests: Requests::default(),
                address: endpoint.address,
                up: false,
                socket: None,
                blocked: false,
                dirty: false,
                command: Command::Serve,
                waker: None,
                last_error: None,
            });
            self.tasks.borrow_mut().spawn_local(keep_connected(
                Rc::clone(&self.inner),
                line,
                endpoint.clone(),
            ));
        }
        first..first + connections
    }

    /// Closes these connections permanently. Their pending requests fail.
    pub(crate) fn remove_target(&self, lines: Range<usize>) {
        let mut state = self.inner.state.borrow_mut();
        for line in &mut state.connections.lines[lines] {
            line.command = Command::End;
            line.wake();
        }
    }

    /// Waits until all connections in `lines` are established, or fails after `timeout`.
    pub(crate) async fn connected(&self, lines: Range<usize>, timeout: Duration) -> Result<(), ConnectError> {
        let deadline = clock::now() + timeout;
        loop {
            let notified = self.inner.connected.notified();
            {
                let mut state = self.inner.state.borrow_mut();
                let Some(down) = lines.clone().find(|line| !state.connections.is_up(*line)) else {
                    return Ok(());
                };
                if clock::now() >= deadline {
                    let line = &mut state.connections.lines[down];
                    let source = line
                        .last_error
                        .take()
                        .unwrap_or_else(|| io::ErrorKind::TimedOut.into());
                    return Err(ConnectError {
                        address: line.address,
                        source,
                    });
                }
            }
            tokio::select! {
                () = notified => {}
                () = tokio::time::sleep_until(deadline.into()) => {}
            }
        }
    }

    /// Returns the nanoseconds since the start time `epoch`.
    pub(crate) fn now(&self) -> Nanos {
        self.inner.now()
    }

    /// Applies `change` to the load generator, then sends any resulting requests. `change` must not call
    /// methods of this `IoDriver`.
    pub(crate) fn with<R>(&self, change: impl FnOnce(&mut C, Nanos) -> R) -> R {
        let now = self.inner.now();
        let mut state = self.inner.state.borrow_mut();
        let result = change(&mut state.core, now);
        self.inner.iterate(&mut state, now);
        result
    }

    /// Borrows the load generator.
    pub(crate) fn core(&self) -> Ref<'_, C> {
        Ref::map(self.inner.state.borrow(), |state| &state.core)
    }

    /// Waits until the load generator signals that the caller must act, for example because it has finished.
    pub(crate) async fn attention(&self) {
        loop {
            let notified = self.inner.attention.notified();
            if self.inner.state.borrow().core.wants_attention() {
                return;
            }
            notified.await;
        }
    }
}

impl<C: Core> Inner<C> {
    fn now(&self) -> Nanos {
        nanos(clock::now().saturating_duration_since(self.epoch))
    }

    /// Runs after every call into the load generator: sends due requests, flushes, checks timeouts and rearms
    /// the timer.
    fn iterate(&self, state: &mut RefMut<'_, State<C>>, now: Nanos) {
        let State {
            core,
            connections,
            alarm_at,
            timeouts_at,
        } = &mut **state;
        core.pump(now, connections);
        let mut wakeup = core.next_wakeup().unwrap_or(Nanos::MAX);
        if !connections.rejected.is_empty() {
            // The load generator may react to a rejected request by sending another. That one is handled in the
            // next call of `iterate`.
            for (line, ticket) in std::mem::take(&mut connections.rejected) {
                core.failed(At { now, line }, ticket, Failure::Disconnected);
            }
            wakeup = wakeup.min(now + REJECTED_PAUSE);
        }
        connections.flush();
        if now >= *timeouts_at {
            *timeouts_at = now + TIMEOUT_TICK;
            give_up(core, connections, now, self.timeout);
        }
        wakeup = wakeup.min(*timeouts_at);
        if wakeup < *alarm_at {
            *alarm_at = wakeup;
            // Log the error, because a timer that is not armed can hang the run.
            if let Err(error) = self.alarm.set(Duration::from_nanos(wakeup.saturating_sub(now))) {
                tracing::error!(%error, "the alarm could not be set");
            }
        }
        if core.wants_attention() {
            self.attention.notify_waiters();
        }
    }
}

fn give_up<C: Core>(core: &mut C, connections: &mut Connections<C::Ticket>, now: Nanos, timeout: Nanos) {
    let Some(before) = now.checked_sub(timeout) else {
        return;
    };
    for (number, line) in connections.lines.iter_mut().enumerate() {
        line.requests.give_up(before, core, At { now, line: number });
        if let Some(oldest) = line.requests.oldest()
            && now - oldest > timeout.saturating_mul(STUCK_TIMEOUTS)
        {
            line.command = line.command.or_break();
            line.wake();
        }
    }
}

/// The timer task, which runs the load generator each time the timer fires.
async fn run_alarm<C: Core>(inner: Rc<Inner<C>>) {
    loop {
        if let Err(error) = inner.alarm.rung().await {
            tracing::error!(%error, "the alarm is broken");
            return;
        }
        let mut state = inner.state.borrow_mut();
        state.alarm_at = Nanos::MAX;
        let now = inner.now();
        inner.iterate(&mut state, now);
    }
}

/// Converts a duration to nanoseconds, saturating at about 584 years.
#[must_use]
pub(crate) fn nanos(duration: Duration) -> Nanos {
    Nanos::try_from(duration.as_nanos()).unwrap_or(Nanos::MAX)
}

#[cfg(test)]
pub(super) mod testing;
