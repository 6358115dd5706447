//! Per-worker counters, named as in memcached's `stats`. Each set has one writer, so an increment is a plain
//! addition. Any thread may read and sum them.

use miss_reason::Finding;
pub(crate) use service::counter::Counter;

use crate::looks::Looks;

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// One worker's counters. Aligned so that two workers never share a cache line.
        #[derive(Debug, Default)]
        #[repr(align(128))]
        pub(crate) struct Counters {
            $($(#[$doc])* pub(crate) $name: Counter,)*
            /// Estimates the misses with each [`Finding`].
            pub(crate) findings: [Counter; Finding::ALL.len()],
            pub(crate) looks: Looks,
        }

        /// A snapshot of the counters, summed over all workers.
        #[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
        pub(crate) struct Totals { $($(#[$doc])* pub(crate) $name: u64,)* }

        impl Totals {
            /// Adds one worker's counters to these totals.
            pub(crate) fn add(&mut self, counters: &Counters) {
                $(self.$name = self.$name.wrapping_add(counters.$name.get());)*
            }

            /// The counts since `earlier`, for `stats reset`.
            pub(crate) fn since(&self, earlier: &Self) -> Self {
                Self { $($name: self.$name.wrapping_sub(earlier.$name),)* }
            }
        }
    };
}

counters! {
    /// Number of keys looked up by `get`, `gets`, and `mg` without the `T` flag.
    cmd_get,
    get_hits,
    get_misses,
    /// Storage commands that reached the store.
    cmd_set,
    cmd_flush,
    /// Number of keys touched by `touch`, `gat`, `gats`, and `mg` with the `T` flag.
    cmd_touch,
    touch_hits,
    touch_misses,
    /// Number of meta debug (`me`) requests.
    cmd_meta,
    delete_hits,
    delete_misses,
    incr_hits,
    incr_misses,
    decr_hits,
    decr_misses,
    cas_hits,
    cas_misses,
    cas_badval,
    store_too_large,
    store_no_memory,
    bytes_read,
    bytes_written,
    /// How often a connection reached its limit of requests per turn (`-R`) and yielded to other connections.
    conn_yields,
    /// Number of connections closed because they were idle for longer than `--idle-timeout`.
    idle_kicks,
    /// Number of connections closed because the `--connection-memory` limit was exceeded.
    memory_kicks,
    connections_accepted,
    connections_rejected,
    /// Times that a listener stopped accepting: the connection limit was reached, or `accept` failed.
    listen_disabled,
    /// Microseconds that listeners waited because the connection limit was reached.
    listen_disabled_us,
    /// Number of TTLs that jitter changed. The next counter sums the changes in seconds.
    ttls_moved,
    ttl_moved_seconds,
    /// Number of login attempts. The next counter counts the refused ones.
    auth_cmds,
    auth_errors,
    /// Number of failed TLS handshakes. The next counter counts TLS errors after the handshake.
    tls_handshake_errors,
    tls_errors,
    /// Requests that got a protocol error as their reply.
    protocol_errors,
    /// Connections closed because a request could not be parsed.
    protocol_closes,
}

#[cfg(test)]
mod tests {
    use super::{Counters, Totals};

    #[test]
    fn totals_sum_workers_and_forget_what_was_before_a_reset() {
        let workers = [Counters::default(), Counters::default()];
        workers[0].cmd_get.add(2);
        workers[1].cmd_get.add(3);
        let mut before = Totals::default();
        workers.iter().for_each(|worker| before.add(worker));
        assert_eq!(before.cmd_get, 5);
        workers[1].cmd_get.add(1);
        let mut after = Totals::default();
        workers.iter().for_each(|worker| after.add(worker));
        assert_eq!(after.since(&before).cmd_get, 1);
    }
}
