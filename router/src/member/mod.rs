//! The router as a member of `hearth serve`. [`decisions::membership`] has the decisions, and this module
//! collects their facts and carries them out.
//!
//! ```text
//! start: identity ─▶ address, saved place ─▶ server and router start
//! then:  records, signed answers of the others ─▶ membership ─▶ a request to the control loop, problems
//! ```

mod disk_room;
mod neighbours;
mod pauses;
mod saved;

mod identity;

mod membership;

mod founding;
mod quorum;
mod succession;

mod keeper;

pub use identity::{Ending, Identity, OpenServer, RouterStart, SavedItems, Wishes};
pub(crate) use membership::Membership;
#[cfg(test)]
pub(crate) use neighbours::{Neighbours, Surveyor};
