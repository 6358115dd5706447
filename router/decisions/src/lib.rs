//! Decides each step of a change of servers or routes. It has no threads, locks, sockets or clocks.
//!
//! [`decide`] gets the records, what the router has observed, and the time. It returns at most one action, and all
//! jobs that should run now. The router calls it after every event and once a second, so it misses no wake-up. Every
//! action can be repeated without harm. A router without a coordinator is a cluster of one, with the
//! differences that `deployment.rs` lists.
//!
//! Example: an operator wants the server `c` beside `a` and `b`.
//!
//! ```text
//! record of the pool          observed                  decision
//! steady  a b                 a b c is wanted           jobs: probe a, b and c
//! steady  a b                 c has old values          job: clean c
//! steady  a b                 c is clean                write: fence
//! fence   a b -> a b c        all routers confirm       write: pull
//! pull    a b -> a b c        all routers confirm       jobs: copy from a, copy from b
//! pull    a b -> a b c        both are complete         write: settle
//! settle  a b -> a b c        all routers confirm       write: steady, a and b are unclean
//! steady  a b c               nothing is wanted         jobs: clean a, clean b
//! ```

mod decision;
mod deployment;
pub mod role;

pub mod membership;
mod observed;

mod predecessors;
mod round;
pub mod serving;

mod replicas;

mod cleaning;
mod vetting;

mod routes;

mod change;

mod desired_state;
pub mod requests;

mod begin;

mod member;

#[cfg(test)]
mod tests;

pub use change::differs;
pub use decision::{Action, Cleaning, Decision, Items, Job, Outcome, Targets};
pub use deployment::{Deployment, Mode};
pub use desired_state::{LEAVE, MEMBER};
pub use member::{LEAVE_MAX, decide};
pub use observed::{Expected, Move, Observed, Offer, Pool, Settings};
pub use predecessors::{Findings, Predecessors, deposed};
pub use replicas::Copies;
pub use round::Timers;
