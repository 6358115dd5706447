//! The timeouts of the request path that depend on each other. Most are multiples of a server's timeout, or are added to
//! it. `docs/reference/limits.md` has them for users.

use std::time::Duration;

/// The default timeout of a server whose requests can go to a replica or to a failover route instead.
pub(crate) const SHORT_DEFAULT: Duration = Duration::from_secs(1);
/// A silence counts as one timeout until it has lasted this many, unless its requests have another way.
pub(crate) const STALL_TIMEOUTS: u32 = 2;
/// The default timeout of any other server. Failing sooner would only cost items, because no other server can answer.
pub const LONG_DEFAULT: Duration = Duration::from_secs(2);
/// Requests fail if their server keeps sending for this many timeouts without completing a reply. A write waits as long in
/// the queue of a server that answers.
pub(crate) const SENDING_TIMEOUTS: u32 = 10;
/// A router that stops waits for the late reply to an `add` until that request is this many timeouts old.
pub(crate) const LATE_ADD_TIMEOUTS: u32 = 2;
/// A router that stops serves a client this long after it has taken a lock, or after a server has stalled a request of
/// that client.
pub(crate) const LOCK_HOLD_MAX: Duration = Duration::from_secs(1);
/// A router that stops serves a connection until it has this age. Django and PHP open one for each page, and would fail the
/// page if it were closed between two requests.
pub(crate) const PAGE_CONNECTION_MAX: Duration = Duration::from_millis(250);
/// However often a server stalls, a lock delays a stop by this time at most.
pub const STALLED_LOCK_HOLD_MAX: Duration = LOCK_HOLD_MAX.saturating_add(LONG_DEFAULT);

/// How long after a request's timeout the kernel may still resend its bytes.
pub(crate) const RESEND_AFTER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a write to replicas waits for its key's lease, beyond one timeout. It outlasts the lease of a dead router.
pub(crate) const LEASE_AFTER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a write waits for earlier writes of its key, beyond one timeout, if they take several steps or are slow.
pub(crate) const HOLD_AFTER_TIMEOUT: Duration = Duration::from_secs(4);

/// A client that closes its connection before a write is this old has not timed out. It just wants no reply.
pub(crate) const GIVEN_UP_AFTER: Duration = Duration::from_millis(250);
/// A client that has timed out sends its command again within this time. Dalli pauses for 0.1 s, and memjs for 0.2 s.
pub(crate) const RESENT_WITHIN: Duration = Duration::from_millis(300);
/// How long a request waits for its client's earlier writes before the router looks at the requests behind it.
pub(crate) const READ_AHEAD_AFTER: Duration = Duration::from_millis(20);

/// The deadline of a task is this time, plus so many timeouts of the slowest server, plus the waits of its routes.
pub(crate) const TASK_MAX: Duration = Duration::from_secs(15);
pub(crate) const TASK_TIMEOUTS: u32 = 15;

const fn is_shorter(shorter: Duration, longer: Duration) -> bool {
    shorter.as_micros() < longer.as_micros()
}

const _: () = {
    // A dead server is marked down after the same silence with either default.
    assert!(LONG_DEFAULT.as_micros() == SHORT_DEFAULT.saturating_mul(STALL_TIMEOUTS).as_micros());
    // A router in a network partition cannot announce a write in doubt. When it gives up on that, its client gets an
    // error, so the write must not arrive after the partition.
    assert!(is_shorter(RESEND_AFTER_TIMEOUT, invalidation::ANNOUNCE_MAX));
    // A held write outlasts one that waits for its lease.
    assert!(is_shorter(LEASE_AFTER_TIMEOUT, HOLD_AFTER_TIMEOUT));
    // Each wait ends by its own limit, and not by the deadline of its task.
    assert!(is_shorter(HOLD_AFTER_TIMEOUT, TASK_MAX) && 1 + SENDING_TIMEOUTS < TASK_TIMEOUTS);
};
