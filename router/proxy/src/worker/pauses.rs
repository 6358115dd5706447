//! Handles pauses of the router itself, for example while its virtual machine is moved. A pause should cost the clients
//! time, but no hits. It has three effects on a worker:
//!
//! - Timeouts have passed, although the servers may have replied in time. `excuse_servers` postpones them.
//! - Leases have ended, so gets would miss. `awaits_leases` starts a [`Recovery`], in which new requests wait for the
//!   leases to be renewed.
//! - Writes have waited in their sockets, and their clients may have written the keys again at another router. Until
//!   `catch_up` has seen the sockets drained, `was_left_in_pause` checks each write for that.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use invalidation::ServerBacklog;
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
    /// Records the end of a pause, if the process was paused since the worker `last_ran`. It may only have been idle.
    fn notice_pause(&mut self, last_ran: Micros) {
        if self.now < last_ran.after(PAUSE_MIN) {
            return;
        }
        let resumed_at_us = self.common.timer.resumed_at_us();
        let last_ran_us = self.began_micros + last_ran.0;
        if resumed_at_us > last_ran_us {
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

    /// Ends an iteration of the event loop after a pause. The worker has caught up when [`DRAINED_ITERATIONS`] in a row
    /// have left no input unread.
    #[cold]
    pub(super) fn catch_up(&mut self, ready_sockets: usize) {
        let is_drained = ready_sockets < CROWDED_SOCKETS && self.ready.is_empty();
        if !is_drained {
            self.drained_iterations = 0;
            return;
        }
        self.drained_iterations += 1;
        if self.drained_iterations == DRAINED_ITERATIONS {
            self.caught_up_with_us = self.common.resumed_at_us.load(Relaxed);
            self.drained_iterations = 0;
        }
    }

    /// Whether a write that is read after a pause must count as never sent, because its client has closed the connection.
    /// That client may have written the key again at another router.
    #[cold]
    pub(super) fn was_left_in_pause(&mut self, id: ClientId, op: Op, reply_to: (ReplyTo, bool)) -> bool {
        let fate = Fate::of(op, Event::LeftInPause(self.errors_for(reply_to)));
        if fate != Fate::Forgotten {
            return false;
        }
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return false;
        };
        client.socket.has_peer_closed(&client.waker)
    }

    /// Postpones the servers' timeouts if the timer that was `due` has fired late. Replies may have arrived meanwhile.
    pub(super) fn excuse_servers(&mut self, due: Micros) {
        let late_micros = self.now.0.saturating_sub(due.0);
        if late_micros > GAP_MIN_MICROS && !host::without(host::Rule::PausesAreExcused) {
            self.for_servers(|upstream, now| upstream.excuse(Duration::from_micros(late_micros), now));
        }
    }

    /// Handles a worker that may have been paused. Returns whether requests must wait for leases that have ended since the
    /// worker `last_ran`.
    #[cold]
    pub(super) fn awaits_leases(&mut self, last_ran: Micros) -> bool {
        self.notice_pause(last_ran);
        if let Some(recovery) = &self.recovery {
            if recovery.is_over(self.now) {
                self.recovery = None;
                self.follow_gate();
            }
            return self.recovery.is_some();
        }

        // A gap can have ended the leases of single servers, closed the gate, or ended the router's own read lease.
        let servers = self.servers_with_lease_ended_since(last_ran);
        let has_gate_closed = self.is_open && !self.shared.gate.is_open_at(self.now_us());
        let has_read_lease_ended = self.lease_until > last_ran
            && self.lease_until <= self.now
            && self.shared.invalidations.check_lease().is_zero();
        let has_any_ended = !servers.is_empty() || has_gate_closed || has_read_lease_ended;
        if !self.is_open || !has_any_ended || host::without(host::Rule::PausesAreExcused) {
            return false;
        }

        let wait_max = if self.settings.member.is_some() {
            WAIT_AFTER_PAUSE
        } else {
            RECOVERY_MAX
        };
        self.begin_recovery(servers, self.now.after(wait_max));
        true
    }

    /// The servers whose read leases have ended between the time when the worker `last_ran` and now.
    fn servers_with_lease_ended_since(&self, last_ran: Micros) -> Vec<Arc<ServerBacklog>> {
        let gap_us = (self.began_micros + last_ran.0 + 1)..=self.now_us();
        let mut servers = Vec::new();
        for (_, upstream) in self.servers.iter() {
            if gap_us.contains(&upstream.account.lease_end_us()) {
                servers.push(Arc::clone(&upstream.account));
            }
        }
        servers
    }

    /// Lets new requests wait for the read lease, and for the leases of these `servers`.
    pub(super) fn begin_recovery(&mut self, servers: Vec<Arc<ServerBacklog>>, deadline: Micros) {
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
