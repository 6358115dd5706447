//! What routers announce to each other, and when each may rely on it.

pub(crate) mod bulletin;
pub(crate) mod foreign;
pub(crate) mod heartbeat;
pub(crate) mod in_force;
pub(crate) mod outgoing;
pub(crate) mod polls;
pub(crate) mod read_lease;
pub(crate) mod records;
pub(crate) mod shared_item;
pub(crate) mod stale_flags;
pub(crate) mod statement;
