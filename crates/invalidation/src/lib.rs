//! The ledger of pending deletes: for each server, the keys that must be deleted there. An entry covers one
//! key, a pattern, the keys that the server no longer owns, or all keys.
//!
//! The router does not read such keys from the server until they are deleted there. The ledger saves its
//! entries, applies them, and announces them to the other routers. Those stop reading the keys too, and help
//! to delete them.
//!
//! Example: `set user:1` times out at the server `a`.
//!
//! ```text
//! worker           puts user:1 in doubt                gets of user:1 at a are misses from now on
//! writer           saves the entry in --state
//! at_coordinator   publishes a notice with the key     the other routers stop reading user:1 at a
//! on_servers       publishes it on a few servers       also those that have lost the coordinator
//! worker           answers SERVER_ERROR                once the entry is saved and known
//! deleter          fences the connection, deletes      at any router that reaches a; the entry and the notice go
//! ```

mod keys;

mod notices;

mod pending;

mod disk;
mod exchange;

mod ledger;

mod client_writes;
mod failover_mark;
mod holds;
mod tasks;

mod regions;

pub use disk::gutter_keys;
pub use disk::key_file;
pub use disk::spool::{SpoolError, SyncPolicy};
pub use keys::own_items;
pub use keys::own_items::{MARKER_SUFFIX, is_routers_item};
pub use keys::scope::{OwnKeys, Pattern, Rings, Scope};
pub use ledger::{
    BacklogConfig, Entries, Hold, Ledger, LedgerConfig, Marks, NotSaved, Peers, PendingStatus, Recipients,
    ReplicatedPool, Saved,
};
pub use notices::in_force::InForce;
pub use notices::stale_flags::is_reserved;
pub use pending::accepted::Accepted;
pub use pending::account::Totals;
pub use pending::ack::{Ack, AckOutcome};
pub use pending::gaps::Gaps;
pub use pending::gate::ServerBacklog;
pub use tasks::cluster::Membership;
pub use tasks::connections::{Ending, FIRST_CONTACT_MAX, Greeting, NamedConnection, is_outdated};
pub use tasks::contents::Origin;
pub use tasks::matching::MatchingError;
pub use tasks::sweep::{Pace, SweepOrder, Swept};

/// Items that only cross the crates of Hearth. They promise nothing.
#[doc(hidden)]
pub mod internal {
    pub use crate::client_writes::{Doubt, Overwrite, has_pending_delete, has_room_for, unannounced_keys};
    pub use crate::failover_mark::FailoverMark;
    pub use crate::holds::{
        KeyHold, has_lacked_lease, has_stayed_readable, has_write_lacked_lease, is_held, note_lacking,
    };
    pub use crate::keys::own_items::lasting::lasting_names;
    pub use crate::keys::own_items::leases::{is_key_lease, lease_of};
    pub use crate::ledger::Lifetime;
    pub use crate::ledger::identity::{disown, former_ids, open_at, set_bulletin, succeed};
    pub use crate::notices::bulletin::Bulletin;
    pub use crate::pending::gate::{
        RENEWAL_LATE_MAX, awaits_renewal, has_had_deletes_within, has_stages, is_catching_up, may_need_refill,
    };
    pub use crate::regions::outbox::{Outbox, Region, RegionStatus};
    pub use crate::tasks::connections::{step_timed_out, withdraw_oldest};
    pub use crate::tasks::contents::{has_met_elsewhere, has_saved_items, origin};
    pub use crate::tasks::on_servers::read_bulletin;

    pub use crate::pending::majority::Majority;

    /// Whether another router has closed the whole server, and may not be there to open it again.
    pub fn stays_closed(ledger: &crate::Ledger, server: &crate::ServerBacklog) -> bool {
        let state = ledger.state.lock();
        let mut others = state.accounts[server.number].foreign.values();
        (state.standing.as_ref()).is_some_and(|standing| standing.lacks_a_router)
            && others.any(|other| other.notice.whole)
    }

    pub fn set_majority(ledger: &crate::Ledger, majority: Majority) {
        let now = servers::clock::now();
        let mut state = ledger.state.lock();
        state.notice_gap(now);
        if let Some(standing) = &mut state.standing {
            standing.reached.majority = majority;
            standing.reached.renew(now);
            state.check_lease(now);
        }
    }

    /// The name of the counter that this router raises on its servers. On memcached, it is an item.
    pub fn counter_name(ledger: &crate::Ledger) -> String {
        ledger.own_keys.counter_name()
    }

    /// Whether the servers showed at this router's start that its cluster had gone on from this epoch of `pool`.
    pub fn was_passed(ledger: &crate::Ledger, pool: &str, epoch: u64) -> bool {
        let found = ledger.found_at_start.lock();
        found.iter().flatten().any(|item| item.has_passed(pool, epoch))
    }

    /// Lets [`was_passed`] be false from now on.
    pub fn stop_looking_back(ledger: &crate::Ledger) {
        ledger.found_at_start.lock().take();
    }

    /// Writes this router's records to the servers, although they have not changed.
    pub fn publish_in_force(ledger: &crate::Ledger) {
        ledger.in_force.lock().1 = true;
        ledger.wakers.server_poller.notify_one();
    }

    /// Since when half of the servers have answered a poll.
    pub fn half_answered_since(ledger: &crate::Ledger) -> Option<std::time::Instant> {
        ledger.state.lock().standing.as_ref()?.reached.half_answered_since
    }

    /// How long ago the read lease has ended. `None` if it lasts, or if this process has never had one.
    pub fn lease_lapsed_for(ledger: &crate::Ledger) -> Option<std::time::Duration> {
        let end = ledger.state.lock().standing.as_ref()?.lease_end()?;
        servers::clock::now().checked_duration_since(end)
    }

    /// When the last gap in a member's read lease has ended, in the microseconds of the clock. 0 if there was none.
    pub fn last_gap_end(ledger: &crate::Ledger) -> u64 {
        let state = ledger.state.lock();
        state.standing.as_ref().map_or(0, |standing| standing.gap_end_us)
    }

    /// How long after the start of a poll a router may read.
    pub const READ_LEASE: std::time::Duration = crate::notices::polls::LEASE;

    /// Whether the last poll for the other routers' pending deletes has had an answer, by the address of the server. It
    /// is known only while a majority is needed.
    pub fn polled_servers(ledger: &crate::Ledger) -> std::collections::BTreeMap<String, bool> {
        let state = ledger.state.lock();
        (state.standing.as_ref()).map_or_else(Default::default, |standing| standing.reached.polled.clone())
    }

    /// When the router's read lease for a copy ends, in the microseconds of the clock. 0 if it has none.
    pub fn lease_end(server: &crate::ServerBacklog) -> u64 {
        server.readable_until.load(std::sync::atomic::Ordering::Acquire)
    }

    /// The most keys of one server that may be in doubt after writes without a reply. With more, it is emptied.
    pub const LATE_KEYS_MAX: usize = crate::pending::state::LATE_KEYS_MAX;

    /// How long a write waits until the other routers know of its pending delete.
    pub const ANNOUNCE_MAX: std::time::Duration = crate::ledger::WAIT_MAX;

    /// Where the workers note that requests wait for this server.
    pub fn client_queues(server: &crate::ServerBacklog) -> &servers::internal::own_window::ClientQueues {
        &server.client_queues
    }

    /// Where the workers note how long this server takes to reply.
    pub fn reply_times(server: &crate::ServerBacklog) -> &servers::internal::ReplyTimes {
        &server.reply_times
    }

    /// A new window for work of the router's own at `server`.
    pub fn own_window(
        ledger: &crate::Ledger,
        server: &servers::server::Server,
    ) -> servers::internal::own_window::OwnWindow {
        ledger.replica(server).own_window(server)
    }

    /// Whether the router may read from this server as far as its leases go.
    pub fn has_read_lease(ledger: &crate::Ledger, server: &crate::ServerBacklog) -> bool {
        server.has_read_lease() && !ledger.check_lease().is_zero()
    }

    /// Whether a known pending delete or timed-out write affects `key` at the server.
    pub fn may_be_stale(ledger: &crate::Ledger, server: &servers::server::Server, key: &[u8]) -> bool {
        ledger.state.lock().forbids_at(&server.address, key)
    }
}

#[cfg(test)]
mod tests;
