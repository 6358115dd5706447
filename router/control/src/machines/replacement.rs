//! The lists of servers that replace a running machine: first with the IP address of the new one, and then without.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use coordination::records::{DesiredState, PoolRecord};
use decisions::{Job, Outcome};
use placement::transition::addresses;
use servers::server::{pinned, unpinned};

use super::facts::Facts;

/// The cause of the changes that this module requests.
pub(crate) const CAUSE: &str = "DNS";
/// How long a replacement waits for a machine that does not answer, and that the leader's DNS does not name.
const UNNAMED_TIMEOUT_MS: u64 = 10_000;

/// A request for the servers that a pool has, some of them at new addresses.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct NewAddresses {
    pub pool: String,
    /// The new addresses, by the present ones.
    pub new: BTreeMap<String, String>,
    /// Whether the items on the new machines are deleted.
    pub empties: bool,
}

/// The requests that put the `replaced` machines into their pools. Any router may ask, because the leader may not know
/// that a machine was the cluster's own.
pub(super) fn requests(facts: &Facts<'_>, replaced: &BTreeMap<String, (IpAddr, bool)>) -> Vec<NewAddresses> {
    let idle = facts
        .idle_pools()
        .filter(|(pool, _)| !replaced.is_empty() && facts.open_request(pool).is_none());
    let requests = idle.map(|(pool, record)| {
        let members = addresses(&record.new);
        let own = || replaced.iter().filter(|(address, _)| members.contains(*address));
        NewAddresses {
            pool: pool.clone(),
            new: own()
                .map(|(address, (ip, _))| (address.clone(), pinned(address, *ip)))
                .collect(),
            empties: own().any(|(_, (_, empties))| *empties),
        }
    });
    requests.filter(|request| !request.new.is_empty()).collect()
}

/// The pools whose replacement an outdated answer may have caused, so that it would wait for ever. A router that still
/// gets that answer asks again.
pub(crate) fn withdrawals(facts: &Facts<'_>) -> Vec<String> {
    let is_outdated = |(pool, record): &(&String, &PoolRecord)| {
        let is_unnamed = |address: String| {
            let is_unnamed =
                unpinned(&address).is_some_and(|(plain, ip)| !facts.answer_for(&plain).contains(&ip));
            let pool = (*pool).clone();
            let probed = facts.seen.outcomes.get(&Job::Probe { pool, address });
            is_unnamed && matches!(probed, Some((Outcome::Failed(_), _)))
        };
        facts.open_request(pool).is_some_and(|desired| {
            let mut joining = (&addresses(&desired.servers) - &addresses(&record.new)).into_iter();
            desired.from == CAUSE
                && desired.unix_ms + UNNAMED_TIMEOUT_MS <= facts.seen.unix_ms
                && joining.any(is_unnamed)
        })
    };
    if facts.view.wants.is_empty() || !facts.leads() {
        return Vec::new();
    }
    facts
        .idle_pools()
        .filter(is_outdated)
        .map(|(pool, _)| pool.clone())
        .collect()
}

/// The machines that have taken the place of others and can get their plain address, for each pool that this router
/// may change. `written` has the addresses of its own configuration.
pub(crate) fn renames(facts: &Facts<'_>, written: &BTreeSet<String>) -> Vec<NewAddresses> {
    if !facts.leads() {
        return Vec::new();
    }
    let of_pool = |(pool, record): (&String, &PoolRecord)| {
        // Another pool with the same server may have the plain address already.
        let members = addresses(&record.new);
        let unwritten = record
            .new
            .iter()
            .filter(|server| !written.contains(&server.address));
        let new = unwritten.filter_map(|server| {
            let plain = plain_address(facts, &server.address).filter(|plain| !members.contains(plain))?;
            Some((server.address.clone(), plain))
        });
        NewAddresses {
            pool: pool.clone(),
            new: new.collect(),
            empties: false,
        }
    };
    facts.idle_pools().map(of_pool).collect()
}

/// `HOST:PORT` for `HOST/IP:PORT`, if the entry of that name has this machine.
fn plain_address(facts: &Facts<'_>, address: &str) -> Option<String> {
    let (plain, ip) = unpinned(address)?;
    (*facts.recorded(&plain)? == [ip]).then_some(plain)
}

/// The open request of a pool with the `renames` that concern it. `None` if there is none, or it needs no change.
pub(crate) fn amended(
    facts: &Facts<'_>,
    renames: &NewAddresses,
    written: &BTreeSet<String>,
) -> Option<DesiredState> {
    let open = facts.open_request(&renames.pool)?;
    let record = facts.seen.followed.get(&renames.pool)?;
    let members = addresses(&record.new);
    let wanted = addresses(&open.servers);
    let mut desired = open.clone();
    // A request that was made while machines were being renamed still names them by their IP. They would seem to be
    // new servers with unknown items.
    for server in desired
        .servers
        .iter_mut()
        .filter(|server| !written.contains(&server.address))
    {
        let plain = plain_address(facts, &server.address);
        if let Some(plain) = plain.filter(|plain| members.contains(plain) && !wanted.contains(plain)) {
            server.address = plain;
        }
    }
    // A list from a file has the plain address, and means the same machine.
    let wanted = addresses(&desired.servers);
    for (pinned, plain) in renames.new.iter().filter(|(_, plain)| wanted.contains(*plain)) {
        desired
            .renames
            .entry(pinned.clone())
            .or_insert_with(|| plain.clone());
    }
    // If the store has the request, the router would drop one with the same `edit` as a repetition.
    let edit = if facts.seen.wants.contains_key(&renames.pool) {
        desired.edit.clone()
    } else {
        None
    };
    (desired != *open).then_some(DesiredState { edit, ..desired })
}
