//! Handles pauses of the router itself, for example while its virtual machine is moved. They cost its clients time, and
//! no hits.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use invalidation::ServerBacklog;
use invalidation::internal::lease_end;
use servers::clock::Micros;

use super::core::{Core, GAP_MIN_MICROS};
use crate::net::timer::PAUSE_MIN;
use crate::route::engine::Handle;
use crate::route::engine::renewal::WAIT_AFTER_PAUSE;
use crate::route::state::recovery::Recovery;
use crate::wire::fate::{Event, Fate};
use crate::wire::ids::{ClientId, ReplyTo};
use crate::wire::request::Op;

/// How long requests wait for leases at most.
const RECOVERY_MAX: Duration = Duration::from_secs(1);
/// A worker that never gets to the end of its input counts as caught up this long after a pause.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
/// The runtime reports at most 1,024 sockets at a time, so an iteration with this many may have left some out.
const CROWDED_SOCKETS: usize = 512;
/// A connection takes three iterations from the listen queue to its first read: it is accepted, registered and reported.
const DRAINED_ITERATIONS: u8 = 3;

impl Core {
    /// Finds out whether a worker that has not run since `before` was paused, or only idle.
    fn notice_pause(&mut self, before: Micros) {
        if before.after(PAUSE_MIN) <= self.now
            && let resumed_at_us = self.common.timer.resumed_at_us()
            && resumed_at_us > self.began_micros + before.0
        {
            self.common.resumed_at_us.fetch_max(resumed_at_us, Relaxed);
            self.calls.worker.resumed_at.set(self.now);
        }
    }

    /// Whether a request may have waited in its socket during the last pause.
    #[inline]
    pub(super) fn is_catching_up(&self) -> bool {
        let resumed_at_us = self.common.resumed_at_us.load(Relaxed);
        resumed_at_us != self.caught_up_with_us
            && Micros(self.now_us()) < Micros(resumed_at_us).after(CATCH_UP_MAX)
    }

    /// Ends an iteration in which so many `sockets` were ready. The worker has caught up when it has drained its listen
    /// queue and its sockets once.
    #[cold]
    pub(super) fn catch_up(&mut self, sockets: usize) {
        let is_drained = sockets < CROWDED_SOCKETS && self.ready.is_empty();
        self.drained_iterations = if is_drained {
            self.drained_iterations + 1
        } else {
            0
        };
        if self.drained_iterations == DRAINED_ITERATIONS {
            (self.caught_up_with_us, self.drained_iterations) = (self.common.resumed_at_us.load(Relaxed), 0);
        }
    }

    /// Whether a write that is read after a pause must count as never sent. Its client may have written the key again at
    /// another router.
    #[cold]
    pub(super) fn was_left_in_pause(&mut self, id: ClientId, op: Op, whom: (ReplyTo, bool)) -> bool {
        Fate::of(op, Event::LeftInPause(self.errors_for(whom))) == Fate::Forgotten
            && (self.sessions.clients.get_mut(id))
                .is_some_and(|client| client.socket.has_peer_closed(&client.waker))
    }

    /// Lets no request time out at once if the timer that was `due` is late. Its reply may have arrived meanwhile.
    pub(super) fn excuse_servers(&mut self, due: Micros) {
        let late_micros = self.now.0.saturating_sub(due.0);
        if late_micros > GAP_MIN_MICROS && !host::without(host::Rule::PausesAreExcused) {
            self.for_servers(|upstream, now| upstream.excuse(Duration::from_micros(late_micros), now));
        }
    }

    /// Handles a worker that may have been paused. Returns whether requests must wait for leases that have ended since the
    /// worker last ran, at the time `before`.
    #[cold]
    pub(super) fn awaits_leases(&mut self, before: Micros) -> bool {
        self.notice_pause(before);
        if let Some(recovery) = &self.recovery {
            if recovery.is_over(self.now) {
                self.recovery = None;
                self.follow_gate();
            }
            return self.recovery.is_some();
        }
        let pause = self.began_micros + before.0 + 1..=self.began_micros + self.now.0;
        let accounts = self.servers.iter().map(|(_, upstream)| &upstream.account);
        let servers = Vec::from_iter(
            accounts
                .filter(|account| pause.contains(&lease_end(account)))
                .cloned(),
        );
        let has_closed = self.is_open && !self.shared.gate.is_open_at(*pause.end());
        let is_blind = self.lease_until > before
            && self.lease_until <= self.now
            && self.shared.invalidations.check_lease().is_zero();
        if !self.is_open
            || servers.is_empty() && !has_closed && !is_blind
            || host::without(host::Rule::PausesAreExcused)
        {
            return false;
        }
        let longest = if self.settings.member.is_some() {
            WAIT_AFTER_PAUSE
        } else {
            RECOVERY_MAX
        };
        self.begin_recovery(servers, self.now.after(longest));
        true
    }

    /// Lets new requests wait for the read lease, and for the leases of these `servers`.
    pub(super) fn begin_recovery(&mut self, servers: Vec<Arc<ServerBacklog>>, deadline: Micros) {
        self.calls.worker.departed.take();
        self.recovery = Some(Rc::new(Recovery {
            routes: Rc::clone(&self.closed) as Handle,
            gate: Arc::clone(&self.shared.gate),
            ledger: Arc::clone(&self.shared.invalidations),
            servers,
            deadline,
        }));
        self.follow_gate();
    }
}
