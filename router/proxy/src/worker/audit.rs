//! What the simulation asserts after each iteration of a worker: something will end each [hold](Hold), and the memory of the
//! clients adds up.

use super::core::Core;
use super::sessions::Client;
use super::sessions::flow::{Hold, Resume};
use super::sessions::reservations::Reservation;
use super::writes::acks::Waiter;

/// An audit visits each client. For each group of this many, a millisecond passes without one, or spikes would be slow.
const CLIENTS_PER_PAUSE: u64 = 32;

impl Core {
    pub(super) fn audit(&self) {
        let period_ms = 1 + self.sessions.clients.len() as u64 / CLIENTS_PER_PAUSE;
        if !(self.now.0 / 1000).is_multiple_of(period_ms) {
            return;
        }
        let mut all = 0;
        let mut replies = 0;
        let mut gathered = 0;
        let mut uploads = 0;
        let mut downloads = 0;
        for (_, client) in self.sessions.clients.iter() {
            self.audit_flow(client);
            all += client.memory.all_bytes() as u64;
            replies += client.memory.reply_bytes();
            gathered += client.memory.gathered_bytes();
            uploads += client.upload().admitted_bytes();
            downloads += client.dropped.reservation.admitted_bytes();
        }
        let is_idle = || self.calls.under_way() == 0 && !self.awaits_replies();
        assert!(
            self.own_writes.is_empty() || !is_idle(),
            "nothing will end an open write"
        );
        let sessions = &self.sessions;
        let multigets = sessions.multigets.iter().map(|(_, multiget)| multiget);
        let of_clients = multigets.filter(|multiget| sessions.clients.get(multiget.client).is_some());
        let totals = (
            sessions.meter.all_bytes(),
            sessions.meter.reply_bytes(),
            of_clients.map(|multiget| multiget.gathered.len_bytes()).sum(),
            sessions.uploads.reserved_bytes(),
            sessions.downloads.reserved_bytes(),
        );
        assert_eq!(
            (all, replies, gathered, uploads, downloads),
            totals,
            "the memory must add up"
        );
    }

    fn audit_flow(&self, client: &Client) {
        let flow = &client.flow;
        if !flow.takes_requests() || !flow.gives_replies() {
            for hold in Hold::ALL.into_iter().filter(|hold| flow.is_held_by(*hold)) {
                assert!(
                    self.will_release(client, hold),
                    "nothing will release {hold:?}: {client:?}"
                );
            }
        }
        let is_woken = flow.resume() == Resume::Nothing || will_be_flushed(client);
        assert!(is_woken, "nothing will resume {client:?}");
        assert!(
            !client.dirty || self.sessions.dirty.contains(&client.id),
            "nothing will flush {client:?}"
        );
    }

    fn will_release(&self, client: &Client, hold: Hold) -> bool {
        let id = client.id;
        let sessions = &self.sessions;
        let has_task = || self.writers.values().any(|(writer, ..)| *writer == id);
        let is_memory_checked = self.client_memory.check_at.is_some();
        match hold {
            Hold::Write => {
                has_task() && (client.flow.written_key()).is_some_and(|key| client.writes.include(key))
            }
            Hold::AllWrites => has_task() && !client.writes.is_empty(),
            Hold::Clearing => {
                (self.ack_queue).awaits(|waiter| matches!(waiter, Waiter::Clearing(of) if of == id))
            }
            Hold::Unsaved => {
                (self.ack_queue).awaits(|waiter| matches!(waiter, Waiter::Unsaved(of) if of == id))
            }
            Hold::Memory => {
                (sessions.uploads.is_waiting(id) || self.client_memory.writes.line.contains(&id))
                    && is_memory_checked
            }
            Hold::Server => self.backpressure.clients.iter().any(|(held, _)| *held == id),
            // `audit_flow` checks that a paused client is resumed.
            Hold::Portion => client.has_rest() && client.flow.is_paused(),
            Hold::Relay => client.relay().is_some(),
            Hold::Dropped => client.dropped.gaps().front().is_some_and(|gap| {
                let awaits_room = client.dropped.reservation == Reservation::Waiting;
                gap.is_asked
                    || gap.seq != client.queue.first()
                    || awaits_room && sessions.downloads.is_waiting(id) && is_memory_checked
                    || client.dirty
                    || client.out.len() > client.sent
            }),
        }
    }
}

/// Whether the client is marked, or will be by a reply or by its socket.
fn will_be_flushed(client: &Client) -> bool {
    client.dirty || !client.queue.is_empty() || client.out.len() > client.sent
}
