//! The per-key leases that routers hold under [tokens](protocol::token).
//!
//! ```text
//! free ──take──▶ held ──release──▶ free
//!                 │ no progress for a lease's length
//!                 ▼
//!                idle ──take with a floor above it──▶ held by the next token
//! ```
//! A held lease shows as a placeholder, so that routers without tokens wait for it too. It outlasts evictions and flushes.
//!
//! An idle lease stays until a router has *broken* it. That router must name a floor above its token, at all replicas of the
//! key. So a step of the broken write that arrives late is refused, also at a replica that has never seen its token.

use protocol::stage::LEASE_TTL;
use protocol::token::Token;

use super::by_hash::ByHash;
use crate::store::api::{Lookup, Seconds};

/// The most leases of a shard. Each belongs to a running write, or is left by a dead router.
const LEASES_MAX: usize = 4096;
/// A shard's table keeps room for this many leases when it is idle.
const ENTRIES_KEPT: usize = 256;
/// The server itself breaks a lease that has been idle for this long, because its key may never be written again.
const IDLE_MAX_SECONDS: u32 = 60;

/// Why a token has not got a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Untaken {
    /// Another write holds it.
    Busy,
    /// The router must ask again with this floor, and a token that is not below it.
    Floor(u64),
    /// The shard has too many leases.
    Full,
}

#[derive(Debug, Clone, Copy)]
struct Lease {
    token: Token,
    idle_from: Seconds,
    /// Whether a command is running under it. It then stays held, however long that takes.
    is_in_use: bool,
}

impl Lease {
    fn is_held(&self, now: Seconds) -> bool {
        self.is_in_use || now < self.idle_from
    }

    /// The lowest floor that refuses its token.
    const fn floor(&self) -> u64 {
        self.token.time_us.saturating_add(1)
    }
}

fn after_one_lease(now: Seconds) -> Seconds {
    let seconds = u32::try_from(LEASE_TTL.as_secs()).unwrap_or(u32::MAX);
    Seconds(now.0.saturating_add(seconds))
}

/// The leases of a shard.
#[derive(Debug, Default)]
pub(in crate::store) struct Leases {
    /// By the hash of their name.
    table: ByHash<Lease>,
    /// Tokens with an earlier time get no lease.
    floor: u64,
    broken: u64,
}

impl Leases {
    #[inline(always)]
    pub(super) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// How many tokens were broken.
    pub(in crate::store) const fn broken(&self) -> u64 {
        self.broken
    }

    /// The id of the token that holds the lease with this name.
    pub(super) fn holder(&self, name: Lookup<'_>, now: Seconds) -> Option<u64> {
        let lease = self.table.get(&name.hash)?;
        lease.is_held(now).then_some(lease.token.id)
    }

    pub(super) fn raise_floor(&mut self, floor: u64) {
        self.floor = self.floor.max(floor);
    }

    /// Gives the lease to `token`. It breaks an idle one whose token is below `floor`.
    pub(super) fn take(
        &mut self,
        name: Lookup<'_>,
        now: Seconds,
        token: Token,
        floor: u64,
    ) -> Result<(), Untaken> {
        let former = self.table.get(&name.hash).copied();
        match former {
            Some(lease) if lease.is_held(now) => return Err(Untaken::Busy),
            Some(lease) if floor < lease.floor() => {
                return Err(Untaken::Floor(lease.floor().max(self.floor)));
            }
            _ if token.time_us < self.floor => return Err(Untaken::Floor(self.floor)),
            Some(_) => self.broken += 1,
            None if self.table.len() >= LEASES_MAX => {
                self.break_where(|lease| !lease.is_held(now));
                return Err(Untaken::Full);
            }
            None => {}
        }
        let lease = Lease {
            token,
            idle_from: after_one_lease(now),
            is_in_use: false,
        };
        self.table.insert(name.hash, lease);
        Ok(())
    }

    /// Keeps the lease held until [`Self::end_use`]. Returns false if the token `id` does not hold it.
    pub(in crate::store) fn begin_use(&mut self, name: Lookup<'_>, now: Seconds, id: u64) -> bool {
        match self.table.get_mut(&name.hash) {
            Some(lease) if lease.token.id == id && lease.is_held(now) => {
                lease.is_in_use = true;
                lease.idle_from = after_one_lease(now);
                true
            }
            _ => false,
        }
    }

    pub(in crate::store) fn end_use(&mut self, name: Lookup<'_>, id: u64) {
        if let Some(lease) = self.table.get_mut(&name.hash)
            && lease.token.id == id
        {
            lease.is_in_use = false;
        }
    }

    pub(super) fn renew(&mut self, name: Lookup<'_>, until: Seconds) {
        if let Some(lease) = self.table.get_mut(&name.hash) {
            lease.idle_from = until;
        }
    }

    /// Releases the lease if it belongs to the token `id`, whether it is held or idle.
    pub(in crate::store) fn release(&mut self, name: Lookup<'_>, id: u64) {
        if self
            .table
            .get(&name.hash)
            .is_some_and(|lease| lease.token.id == id)
        {
            self.table.remove(&name.hash);
        }
    }

    /// Breaks the leases that no router has asked for, and returns the memory of the table's busiest moment.
    pub(super) fn tidy(&mut self, now: Seconds) {
        self.break_where(|lease| !lease.is_held(Seconds(now.0.saturating_sub(IDLE_MAX_SECONDS))));
        self.table.shrink_to(ENTRIES_KEPT);
    }

    fn break_where(&mut self, is_meant: impl Fn(&Lease) -> bool) {
        for (_, lease) in self.table.extract_if(|_, lease| is_meant(lease)) {
            self.floor = self.floor.max(lease.floor());
            self.broken += 1;
        }
    }
}
