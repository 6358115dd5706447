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

pub use client_writes::{Doubt, Overwrite};
pub use disk::spool::SpoolError;
pub use disk::{gutter_keys, key_file};
pub use failover_mark::FailoverMark;
pub use holds::KeyHold;
pub use keys::own_items;
pub use keys::own_items::{MARKER_SUFFIX, is_key_lease, is_routers_item, lasting_names, lease_of};
pub use keys::scope::{OwnKeys, Pattern, Rings, Scope};
pub use ledger::{
    ANNOUNCE_MAX, BacklogConfig, Entries, Hold, Ledger, LedgerConfig, Lifetime, Marks, NotSaved, Peers,
    PendingStatus, Recipients, ReplicatedPool, Saved,
};
pub use notices::bulletin::Bulletin;
pub use notices::in_force::InForce;
pub use notices::polls::READ_LEASE;
pub use notices::stale_flags::is_reserved;
pub use pending::accepted::Accepted;
pub use pending::account::Totals;
pub use pending::ack::{Ack, AckOutcome};
pub use pending::gaps::Gaps;
pub use pending::gate::{RENEWAL_LATE_MAX, ServerBacklog};
pub use pending::majority::Majority;
pub use pending::state::LATE_KEYS_MAX;
pub use regions::outbox::{Outbox, Region, RegionStatus};
pub use tasks::cluster::Membership;
pub use tasks::connections::{Ending, FIRST_CONTACT_MAX, Greeting, NamedConnection, is_outdated};
pub use tasks::contents::Origin;
pub use tasks::matching::MatchingError;
pub use tasks::sweep::{Pace, SweepOrder, Swept};

#[cfg(test)]
mod tests;
