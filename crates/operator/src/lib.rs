//! The operator's commands of `hearth`. They act on a cluster through the admin address of one router.
//!
//! The modules up to `status` turn the router's answers into decisions and text, and do no I/O.

mod args;
mod cures;
mod text;

mod coordinator;
mod delete;
mod key;
mod preview;
mod progress;
mod top;

mod status;

mod session;
mod terminal;
mod token_file;

mod commands;

pub use args::{Command, Init, Promote, TokenArgs};
pub use commands::{await_safe_restart, init, run, run_promote, token};
pub use session::get;
pub use status::findings::findings;
pub use status::held::{held_bytes, held_items};
pub use token_file::give_to_service;
