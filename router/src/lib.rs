//! A memcached proxy: what mcrouter does, faster, and with errors one can read.
//!
//! One door for others: [`embedded`]. Inside, a request's way is `worker::sessions` (decode, in place) → `route` (where to) →
//! `upstream` (into the server's buffer), and its reply's way is back; `worker` is the loop that carries both. All of
//! them speak of requests and replies in the words of `wire`. A paragraph of modules names only those of earlier ones.

mod arena;
mod hot_keys;

mod net;

mod takeover;

mod wire;

mod counters;

mod upstream;

mod args;

mod database;

mod route;

mod config_diff;
mod config_history;
mod schema;

mod server_lists;

mod copy_keys;
mod old_values;

mod settings;

mod stats;

mod metrics;
mod worker;

mod control;

mod admin;
mod running;

mod background;

mod startup;

mod verify_placement;

pub mod embedded;

pub use args::{Coordinator, FlushPolicy, GetErrors, Options, ProtectDatabase};
pub use coordination::records::OnPartition;
pub use invalidation::pending_deletes::spool::SyncPolicy;
pub use servers::server::SetErrors;

/// The limit for misses. It is also a crate of its own.
pub use refill;
