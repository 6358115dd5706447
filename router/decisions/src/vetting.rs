//! Checks another list of servers before it is used: new servers must answer, and many working servers must not go
//! at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use placement::transition::{AlarmingLoss, Server, addresses};

use coordination::records::Cause;

use crate::decision::{Job, Outcome};
use crate::observed::Move;
use crate::round::Round;

/// How long the answer to a probe stays valid. After that, a change that is still waiting probes the server
/// again.
const ANSWER_LASTS: Duration = Duration::from_secs(3);
/// The delay before a server that did not answer is probed again.
const SILENCE_LASTS: Duration = Duration::from_secs(1);

/// What the probes found, by address.
pub(crate) struct Probes<'r>(BTreeMap<&'r str, &'r Outcome>);

impl Probes<'_> {
    pub(crate) fn of(&self, address: &str) -> Option<&Outcome> {
        self.0.get(address).copied()
    }

    pub(crate) fn is_silent(&self, address: &str) -> bool {
        matches!(self.of(address), Some(Outcome::Failed(_)))
    }

    pub(crate) fn have_proxy(&self) -> bool {
        self.0.values().any(|outcome| **outcome == Outcome::Proxy)
    }
}

/// The servers of `new` that `old` does not have.
pub(crate) fn joining<'m>(old: &[Server], new: &'m [Server]) -> Vec<&'m Server> {
    let known = addresses(old);
    let servers = new.iter();
    servers
        .filter(|server| !known.contains(&server.address))
        .collect()
}

fn probe_one<'r>(round: &mut Round<'r>, pool: &str, address: &str) -> Option<&'r Outcome> {
    let pool = pool.to_owned();
    let address = address.to_owned();
    round.need(Job::Probe { pool, address }, |outcome| match outcome {
        Outcome::Failed(_) => Some(SILENCE_LASTS),
        _ => Some(ANSWER_LASTS),
    })
}

/// Probes one server, and returns whether it has failed to answer.
pub(crate) fn is_silent(round: &mut Round<'_>, pool: &str, address: &str) -> bool {
    matches!(probe_one(round, pool, address), Some(Outcome::Failed(_)))
}

/// Probes the servers before and after a change. `None` until each has answered or failed.
pub(crate) fn probe<'r: 'm, 'm>(round: &mut Round<'r>, change: &'m Move) -> Option<Probes<'m>> {
    let servers = change.old.iter().chain(&change.new);
    let outcomes: Vec<_> = servers
        .map(|server| {
            let outcome = probe_one(round, &change.pool, &server.address)?;
            Some((server.address.as_str(), outcome))
        })
        .collect();
    outcomes.into_iter().collect::<Option<_>>().map(Probes)
}

/// Whether a server list change without `force` is safe: it removes few working servers, and the new ones
/// answer. If not, records the reason.
pub(crate) fn is_harmless(
    round: &mut Round<'_>,
    change: &Move,
    probes: &Probes<'_>,
    leaving: &BTreeSet<String>,
) -> bool {
    let old = addresses(&change.old);
    // The check against removing too many servers counts only those that answer and have not asked to leave.
    let mut spared = addresses(&change.new);
    let is_dispensable =
        |address: &&String| probes.is_silent(address) && !host::without(host::Rule::GuardSparesDeadServers);
    spared.extend(old.iter().filter(is_dispensable).chain(leaving).cloned());
    spared.extend(round.seen.leaving.iter().cloned());
    if let Some(loss) = AlarmingLoss::between(&old, &spared) {
        round.delay_until_forced(Cause::Other, format!("pool {}: {loss}", change.pool));
        return false;
    }
    joining_servers_answer(round, change, probes)
}

/// Whether all servers that would join the pool answered their probes. If not, reports the others as the
/// reason for delaying the change.
pub(crate) fn joining_servers_answer(round: &mut Round<'_>, change: &Move, probes: &Probes<'_>) -> bool {
    let mut silent = joining(&change.old, &change.new);
    silent.retain(|server| probes.is_silent(&server.address));
    // If no old server answers either, waiting for some of the new ones would keep all keys down.
    let are_all_down = change.old.iter().all(|server| probes.is_silent(&server.address));
    let has_working = change.new.iter().any(|server| !probes.is_silent(&server.address));
    if silent.is_empty() || !round.deployment.has_peers && are_all_down && has_working {
        return true;
    }
    for Server { name, address, .. } in silent {
        if let Some(Outcome::Failed(why)) = probes.of(address) {
            let why = format!(
                "{name} does not answer at {address} ({why}): the change begins when this new server answers"
            );
            round.delay(Cause::NewServerSilent, why);
        }
    }
    false
}

/// The warning for a new server that already holds items, which the router does not delete.
pub(crate) fn unknown_items(server: &Server, count: u64) -> String {
    format!(
        "the server {} has {count} items that this router did not store. They may be old, unless another router has just stored \
         them. To empty the server, remove it and add it again",
        server.name
    )
}
