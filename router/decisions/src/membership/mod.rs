//! Decides what a member of `hearth serve` does: which address it takes, whether it may found a cluster, and how its
//! server gets its place in the pool, whether it may serve, who votes, and when it replaces the coordinator.
//! `router/control/src/member` collects the facts, and carries the decisions out.

mod address;
mod survey;

mod place;
mod quorum;
mod rotation;
mod takeover;
mod upgrade;
mod voters;

pub use address::{Choice, Entry, Interfaces, choose};
pub use place::{Facts, Listed, Place, Step, next};
pub use quorum::{Quorum, Reach, has_half};
pub use rotation::{Rotation, rotation};
pub use survey::{Answer, Asked, Peer, Refusal, Survey, is_unproven, port_closed};
pub use takeover::{Outlook, outlook};
pub use upgrade::{Found, Upgrade, upgrade};
pub use voters::{Candidate, Fitness, choose_voters};
