//! The only place where the configuration and the servers of a running router change.
//!
//! The crate `decisions` decides each step from the records. This module observes, and carries the steps out. A router
//! without a coordinator keeps its records in a store of its own, and differs as [`decisions::Deployment`] says.
//!
//! ```text
//! file, admin API ─▶ handle ─▶ command ┐             ┌─▶ store of records (coordination::link)
//! discovery, ejection ─────────────────┴─▶ driver ───┼─▶ jobs: probe, clean, copy_keys
//!                                            ▲       └─▶ follow: builder ─▶ saved ─▶ workers
//!                                    decisions::decide
//! ```

pub(crate) mod change_status;

pub(crate) mod shared;

mod command;
mod copy_limit;
mod delayed_flush;
mod entries;
mod error;
mod layout;
mod refills;
mod regained;
mod renames;
mod same_server;
mod sources;
mod watched_file;
mod workers;

mod clean_ups;
mod copy_keys;
mod machines;
pub(crate) mod observer;
mod other_routers;

mod builder;
mod job_table;
mod jobs;
mod moved_keys;
mod resize_log;
mod saved;

mod admin_requests;

mod driver;

mod handle;

pub(crate) use command::{KeyMigration, Latest, ListChange, ListsInForce};
pub(crate) use copy_keys::{expected_seconds, holds_placeholders, own_hits};
pub(crate) use copy_limit::CopyLimit;
pub(crate) use driver::{Driver, Place};
pub(crate) use error::ChangeError;
pub(crate) use handle::Control;
pub(crate) use same_server::expect_no_member;
pub(crate) use saved::Saved;
pub(crate) use watched_file::ConfigFile;
