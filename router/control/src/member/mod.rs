//! The router as a member of `hearth serve`. [`decisions::membership`] has the decisions, and this module
//! collects their facts and carries them out.
//!
//! ```text
//! start: identity ─▶ address, saved place ─▶ server and router start
//! then:  records, signed answers of the others ─▶ membership ─▶ a request to the control loop, problems
//! ```
//!
//! `identity.rs` and `upgrade.rs` run at the start, then `keeper.rs` for the place, `quorum.rs`, `rotation.rs`,
//! `voters.rs` and `succession.rs`. `neighbours.rs` has what a running member asks of the network, and `saved.rs` is `member.json`.
//!
//! **Example: a new machine runs the same line.** Its router asks the machines of `--join` for the coordinator, and
//! follows it. `keeper.rs` reads the pool, `place::next` finds that the server has never had a place, and the member asks
//! its own control loop for the longer list. Once the pool lists the server, the member saves that place. A member with a
//! saved place never adds its server, so `hearth remove` lasts.

mod disk_room;
mod neighbours;
mod pauses;
mod saved;

mod identity;

mod membership;

mod founding;
mod quorum;
mod rotation;
mod succession;
mod upgrade;
mod voters;

mod keeper;

pub use identity::{Ending, Identity, OpenServer, RouterStart, SavedItems, Wishes};
pub use membership::Membership;
pub use neighbours::Neighbours;
pub use neighbours::Surveyor;
