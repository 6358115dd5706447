//! The timeouts of the request path that depend on each other. Most are multiples of a server's timeout, or are added to
//! it. `docs/reference/limits.md` has them for users.

use std::time::Duration;

/// The default timeout of a server whose requests can go to a replica or to a failover route instead.
pub(crate) const SHORT_DEFAULT: Duration = Duration::from_secs(1);
/// A silence counts as one timeout until it has lasted this many, unless its requests have another way.
pub(crate) const STALL_TIMEOUTS: u32 = 2;
/// The default timeout of any other server. Failing sooner would only cost items, because no other server can answer.
pub(crate) const LONG_DEFAULT: Duration = Duration::from_secs(2);

// A dead server is marked down after the same silence with either default.
const _: () = assert!(LONG_DEFAULT.as_millis() == SHORT_DEFAULT.saturating_mul(STALL_TIMEOUTS).as_millis());
