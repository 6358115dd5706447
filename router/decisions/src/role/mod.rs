//! Decides which router is the coordinator, if no etcd or Kubernetes is.
//!
//! An operator raises the term, or an election among three or more members. Every router follows the highest term that it
//! learns from the other routers or from an item on the servers. A start option, a disk image or an empty disk therefore makes no
//! second coordinator, as long as the router reaches one router or server of its cluster.
//!
//! ```text
//!             nobody has a cluster, and the option is `own`
//!          ┌──────────────────────────────────────────────────┐
//!          │  the term names this router, its disk or address ▼
//!  starting ───────────────────────────────────────────▶ coordinator
//!          │                                   promotion ▲    │ learns a higher term, or hands over
//!          │  the term names another router              │    ▼
//!          └─────────────────────────────────────────────▶ follower
//! ```

mod facts;

mod newest;
mod promotion;
mod stale;
mod step;

#[cfg(test)]
pub(crate) mod tests;

pub use facts::{
    ADDRESSES_MAX, Answer, Claim, Group, Heard, Order, Own, Post, Presence, Report, Security, Standing,
    Voting,
};
pub use newest::{Holdings, Newest};
pub use promotion::{Obstacle, Promotion, hand_over_obstacle, promotion};
pub use stale::{Served, Stale, stale_keys};
pub use step::{Step, founding, is_established, post, rival, step, witnesses};
