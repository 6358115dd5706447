//! Keeps each host name at the machine in its entry. This module does no I/O and reads no clock.
//!
//! No two routers use different machines for a name. There are two ways to the next one:
//!
//! ```text
//! switch        the entry changes ─▶ each router leaves the old machine, and says so ─▶ all use the new one
//! replacement   a=cache:11211 ── change of servers ──▶ a=cache/10.0.0.2:11211 ── rename ──▶ a=cache:11211
//! ```
//!
//! | module | job |
//! |---|---|
//! | `in_use` | the machine that the router uses for each name, and what a switch requires |
//! | `question` | the next step for one name whose answer has changed |
//! | `several` | the one machine of a name with several IP addresses |
//! | `inquiry` | the questions of all names |
//! | `replacement` | the lists of servers that a replacement requests |

mod answered;
mod facts;
mod question;
mod several;

mod in_use;
mod replacement;

mod inquiry;

#[cfg(test)]
mod tests;

pub(super) use facts::{Facts, host_of};
pub(super) use in_use::{Effect, InUse, Machines};
pub(super) use inquiry::{Compared, Inquiry, Past};
pub(super) use question::{Candidate, Comparison};
pub(super) use replacement::{CAUSE, NewAddresses, amended, renames, withdrawals};
pub(super) use several::Narrowed;
