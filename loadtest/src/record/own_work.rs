//! Sorts the events of one server into requests of clients, and requests that routers send for their own work.
//!
//! In a pool with replicas, a router takes a key's *turn* for each write. Until it gives the lease back, it reads the key
//! several times and stores empty claims. It also stores a placeholder before it gives a server a missing copy.

use std::collections::HashMap;

use invalidation::own_items::is_own_item;
use invalidation::{is_key_lease, lease_of};

/// A lease or a placeholder is a lease, which ends after this long.
const LEASE_MICROS: u64 = 2_000_000;
/// The most keys on which routers work at the same time.
const OPEN_MAX: usize = 1 << 16;

/// What a server has logged about a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    Lookup { is_found: bool },
    Store { is_empty: bool },
    Delete,
}

/// Whose work an event is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Whose {
    Client,
    /// The event stands for a client's write, which the other replicas get too.
    ClientWithLease,
    Router,
    /// A router begins to repair this copy. The lookups just before were its own.
    Repair,
}

#[derive(Debug, Clone, Copy)]
enum Work {
    KeyLease { is_read: bool },
    Repair,
}

#[derive(Debug, Default)]
pub(super) struct OwnWork {
    /// By the name of a key's lease: what a router does with the key, and since when.
    open: HashMap<Vec<u8>, (Work, u64)>,
    pub(super) has_leases: bool,
    /// memcached before 1.6.20 logs only the lookup of a delete.
    logs_deletes: bool,
}

impl OwnWork {
    pub(super) fn whose(&mut self, key: &[u8], event: Event, at_us: u64) -> Whose {
        self.logs_deletes |= event == Event::Delete;
        if is_key_lease(key) {
            self.has_leases = true;
            match event {
                Event::Store { .. } => self.begin(key.to_vec(), Work::KeyLease { is_read: false }, at_us),
                Event::Lookup { is_found } if self.logs_deletes || !is_found => {}
                Event::Lookup { .. } | Event::Delete => drop(self.open.remove(key)),
            }
        }
        if is_own_item(key) {
            return Whose::Router;
        } else if !self.has_leases {
            return Whose::Client;
        }
        let lease = lease_of(key).into_bytes();
        let open = self
            .open
            .get_mut(&lease)
            .filter(|(_, since)| at_us < *since + LEASE_MICROS);
        match (open.map(|(work, _)| work), event) {
            (None, Event::Store { is_empty: true }) => {
                self.begin(lease, Work::Repair, at_us);
                Whose::Repair
            }
            (None, _) => Whose::Client,
            (
                Some(Work::KeyLease {
                    is_read: is_read @ false,
                }),
                Event::Lookup { .. },
            ) => {
                *is_read = true;
                Whose::ClientWithLease
            }
            (Some(Work::KeyLease { .. }), Event::Store { is_empty: false } | Event::Delete) => {
                Whose::ClientWithLease
            }
            (Some(Work::Repair), Event::Store { .. } | Event::Delete) => {
                self.open.remove(&lease);
                Whose::Router
            }
            (Some(_), _) => Whose::Router,
        }
    }

    fn begin(&mut self, lease: Vec<u8>, work: Work, at_us: u64) {
        if self.open.len() == OPEN_MAX {
            self.open.clear();
        }
        self.open.insert(lease, (work, at_us));
    }
}
