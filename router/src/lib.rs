//! A memcached proxy that does mcrouter's job. Other programs start it through [`embedded`].
//!
//! `worker::dispatch` parses a request in place, `route` chooses its server, and `upstream` appends it to that
//! server's buffer. The reply takes the same way back. `wire` has the types of requests and replies.
//!
//! Each paragraph of modules below is a layer. A module imports only modules of earlier paragraphs.

#[cfg(all(test, feature = "only-ignored-tests"))]
#[macro_use]
extern crate only_ignored;

/// Like `debug_assert!`, but also checked in the simulation. That is built without debug assertions, because the standard
/// library's checks of its own unsafe code are slow to compile and to run.
macro_rules! invariant {
    ($($arguments:tt)+) => {
        if cfg!(any(test, debug_assertions)) {
            assert!($($arguments)+);
        }
    };
}

mod timeouts;

mod net;
mod wire;

mod counters;

mod database;
mod upstream;

mod route;

mod role;
mod server_lists;

mod settings;

mod shared;

mod stats;

mod worker;

mod control;

mod member;
mod metrics;

mod admin;
mod args;
mod tasks;

mod startup;

mod tools;

pub mod embedded;
#[cfg(test)]
mod simulation;

pub use args::{ClientPort, Coordinator, FlushPolicy, GetErrors, Options, ProtectDatabase};
pub use coordination::records::OnPartition;
pub use route::config::zone::OwnZone;
pub use servers::server::SetErrors;
pub use settings::Advertise;

/// Re-exports the crate `refill`, which limits how many cache misses reach the database at once.
pub use refill;
