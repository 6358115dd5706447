//! Replicates a few records among voters, with the Raft of `openraft`.
//!
//! ```text
//! Node ─ wins an election ─▶ Office ─ commit ─▶ log ─▶ lines ─▶ the other nodes of the group
//!   └──────────────────────────────────────────▶ file
//! ```
//!
//! A *group* is one Raft cluster, and a *node* is one voter's log in it. Both have random ids that are never used again, so
//! a machine that has lost or reverted its log cannot vote twice. The interface has no generics, because `openraft` is
//! compiled where it is instantiated.

mod runtime;

mod types;

mod file;
mod wire;

mod log;

mod peers;

mod lines;

mod office;

mod node;

pub use node::{Node, Setup};
pub use office::{Health, Office, Sitting};
pub use types::{GroupId, NodeId, Records, Voter};
pub use wire::{Dial, Line, REQUEST_BYTES_MAX, Request};
