//! Items that only cross the crates of Hearth. They promise nothing.

pub use super::router_state::{Cause, Causes, RouterState, Standing, Wait};
use super::{REPLICATED, Router, View};

/// Stands in place of the hash of a pool whose servers all get every write, and which no router keeps equal.
pub const ALL_SERVERS: &str = "all servers";
/// Stands in place of the hash of a pool whose keys lie by no single rule. Its servers change without copying.
pub const SCATTERED: &str = "scattered";

/// The kind of pool that a record with this `hash` has. `None` for a pool with one ring.
pub fn special_kind(hash: &str) -> Option<&str> {
    [REPLICATED, ALL_SERVERS, SCATTERED]
        .contains(&hash)
        .then_some(hash)
}

/// The causes of [`View::delays`].
pub fn causes(view: &View) -> Causes {
    let leader = view
        .leader()
        .map(|id| RouterState::from(&view.routers[id].record));
    let waits = leader.into_iter().flat_map(|leader| leader.waits);
    waits
        .filter_map(|wait| Some((wait.delay.why, wait.cause?)))
        .collect()
}

/// The routers that route by the records, and have a session.
pub fn serving(view: &View) -> impl Iterator<Item = &Router> {
    (view.routers()).filter(|router| Standing::of(router) != Standing::Joining && view.is_alive(router))
}
