//! What servers must forget: deletes that a server missed, their files, their replay, and notices to other routers.
//!
//! [`pending_deletes`] records each delete that did not reach its server, and replays it when the server returns.
//! Until then the router does not read that key there. [`notices`] keeps the other routers of a cluster from
//! reading it too.
//!
//! Example: `delete user:1` times out at the server `a`.
//!
//! ```text
//! worker     enqueues user:1 for a, with an Ack      gets of user:1 at a are misses from now on
//! writer     appends it to a file in --state         the Ack reports Durable, and the client gets its reply
//! notices    marks a as stale at the coordinator     the other routers stop reading a
//! replayer   reaches a again and deletes user:1      the entry and the notice go
//! ```

mod scope;

pub mod pending_deletes;
#[allow(dead_code)]
mod sweep;

pub mod key_file;
mod notices;

pub mod gutter_keys;

mod ledger;

pub use ledger::{Hold, LedgerConfig, Membership, NotSaved, Peers, Saved};
pub use pending_deletes::ack::{Ack, AckOutcome};
pub use pending_deletes::replayers::{Recipients, ReplicatedPool};
pub use pending_deletes::spool::{SpoolError, SyncPolicy};
pub use pending_deletes::{BacklogConfig, Ledger, Marks, PendingStatus, ServerBacklog};
pub use scope::{OwnKeys, Pattern, Rings, Scope, is_routers_item};
pub use sweep::{Pace, SweepOrder, Swept};
