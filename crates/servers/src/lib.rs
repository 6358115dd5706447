//! Cache servers as a proxy sees them: addresses, TLS, health, plain connections and key lists.
//!
//! The router's workers keep their own connections for clients' requests. This crate has what the rest of the
//! router needs to name a server, to decide whether it is up, and to talk to it beside that traffic.
//!
//! | to | use |
//! |---|---|
//! | name a server | [`server`] |
//! | decide whether it gets requests | [`health`] |
//! | send it a few commands | [`plain::connection`], [`tls::Tls`] |
//! | learn what it holds and supports | [`key_list`], [`proxy`], [`limited`] |
//! | let a `cache-node` find or forget keys | [`selection`] |
//!
//! [`key_list::InspectError`] says whether a retry can help. Other calls fail like a socket, or on text that must
//! be corrected first.
//!
//! ```
//! use servers::server::NamedAddress;
//!
//! let server = NamedAddress::read("n1=cache.local:11211")?;
//! assert_eq!(server.name, "n1");
//! assert_eq!(server.address.host(), "cache.local");
//! # Ok::<(), String>(())
//! ```

pub use host::clock;

pub mod own_address;

pub mod authentication;
mod beat;
pub mod host_name;
mod process;
mod reply_times;
pub mod stream;

pub mod login;

pub mod tls;

pub mod health;
pub mod server;

pub mod limited;
pub mod own_window;
pub mod plain;
mod spool;

mod stats;

pub mod figures;
pub mod selection;
mod unsent;

pub mod key_list;
pub mod proxy;

pub use beat::next_beat;
pub use process::{Process, START_ERROR_SECONDS, is_same_start};
pub use reply_times::ReplyTimes;
pub use stats::{Evictions, ServerStats};
pub use unsent::{wait_for_maintainer, wait_for_read_items, wait_for_unsent_replies};
