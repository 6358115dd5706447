//! Which requested lists of servers go into the store. The last request wins, and a repeated one changes nothing.

use std::time::Duration;

use coordination::records::{DesiredState, PoolRecord, Seen};
use placement::Spread;
use placement::transition::{Phase, Server, addresses};

use crate::change::differs;
use crate::decision::Action;
use crate::round::Round;

/// If a server list request waited longer than this to be stored, its timestamp decides whether another
/// router's request is newer.
const PROMPT: Duration = Duration::from_secs(2);
/// How many recent server lists from configuration files a pool's record remembers, to recognize an edit that
/// another router has already applied.
const EDITS_MAX: usize = 8;
/// How long a server that was told to leave may still be discovered. Kubernetes gives a pod this long to stop.
pub const LEAVE_MAX: Duration = Duration::from_secs(30);

/// The origin recorded for a change that was requested because all routers' configurations have a new number
/// of replicas.
pub(crate) const CONFIGURATION: &str = "configuration";
/// The origin of a list that only takes out a server which has asked to leave.
pub const LEAVE: &str = "POST /servers/leave";
/// The origin of a list with which a member takes its place. The member asks again as long as it lacks that.
pub const MEMBER: &str = "hearth serve";

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// Writes the next server list that was requested at this router to the store.
pub(crate) fn submit(round: &mut Round<'_>) {
    let Some((pool, desired)) = round.seen.wants.first_key_value() else {
        return;
    };
    // A router that is too old may be the leader, and would begin the change. An abort is always stored.
    let record = round.view.rings.get(pool).map(|ring| &ring.record);
    let is_change = !desired.back && record.is_some_and(|record| differs(desired, record));
    if is_change && !round.can_all_follow() {
        return;
    }
    let stored = round.view.wants.get(pool);
    let merged = round.view.rings.get(pool).and_then(|ring| {
        let stored = stored.map(|stored| &stored.record);
        let is_outdated = round.deployment.has_peers && is_outdated(round, pool, desired, &ring.record);
        // A member must neither undo the change of another one, nor force that of an operator.
        let is_kept = |server: &Server| ring.record.new.contains(server) || desired.servers.contains(server);
        let may_amend = |stored: &DesiredState| stored.from == MEMBER && stored.servers.iter().all(is_kept);
        if desired.from == MEMBER && !(stored.is_none_or(may_amend) && ring.record.phase == Phase::Steady) {
            return None;
        }
        let desired = DesiredState {
            servers: without_departed(desired, stored)?,
            unix_ms: desired.unix_ms.max(latest(round, pool)),
            ..desired.clone()
        };
        if !is_outdated || host::without(host::Rule::LastListWins) {
            merge(&desired, stored)
        } else {
            None
        }
    });
    let revision = stored.map_or(0, |stored| stored.revision);
    let swap = merged.map(|desired| round.swap(("want", pool), revision, &desired));
    let pool = pool.clone();
    round.act(Action::Want { pool, swap });
}

/// The servers of `desired`, or `None` if none would remain.
///
/// Servers that leave together ask at different routers, and each router edits the list that it has seen. Such a list must
/// not bring back a server that another request has taken out, because that server stops as soon as it has been drained.
fn without_departed(desired: &DesiredState, stored: Option<&DesiredState>) -> Option<Vec<Server>> {
    let mut servers = desired.servers.clone();
    let stored = match stored {
        Some(stored) if desired.from == LEAVE => stored,
        _ => return Some(servers),
    };
    let departed = &stored.leaving - &addresses(&stored.servers);
    servers.retain(|server| !departed.contains(&server.address));
    (!servers.is_empty()).then_some(servers)
}

/// The time of the newest request that the store knows. No new request is stored with an earlier time, although
/// clocks differ.
fn latest(round: &Round<'_>, pool: &str) -> u64 {
    let stored = round.view.wants.get(pool).map(|desired| desired.record.unix_ms);
    let granted = round.view.rings.get(pool).map(|ring| ring.record.wanted_unix_ms);
    stored.max(granted).unwrap_or(0)
}

/// Removes a request whose write was held up in the network until a newer one was granted. A stored request
/// can lack its time.
pub(crate) fn drop_late(round: &mut Round<'_>, pool: &str, record: &PoolRecord) {
    let is_late =
        |desired: &&Seen<DesiredState>| (1..record.wanted_unix_ms).contains(&desired.record.unix_ms);
    if let Some(late) = round.view.wants.get(pool).filter(is_late) {
        round.delete(("want", pool), late.revision);
    }
}

/// Whether the server list request `desired` is superseded by a newer one that reached the coordination store
/// first.
fn is_outdated(round: &Round<'_>, pool: &str, desired: &DesiredState, ring: &PoolRecord) -> bool {
    let now = round.seen.unix_ms;
    let stored = round.view.wants.get(pool);
    let stored = stored.map(|stored| &stored.record);
    let has_waited = now.saturating_sub(desired.unix_ms) > millis(PROMPT)
        || desired.unix_ms <= round.seen.unreached_unix_ms;
    if has_waited && latest(round, pool) > desired.unix_ms {
        return true;
    }
    // Ignore a file version that another router has submitted recently, unless it was made by editing the
    // newest version.
    let Some((before, after)) = &desired.edit else {
        return false;
    };
    let edits = with_edit(&ring.edits, stored);
    let is_recent = |at: u64| now.saturating_sub(at) < millis(round.settings.rollout_time);
    let is_known = edits.iter().any(|(list, at)| list == after && is_recent(*at));
    is_known && edits.last().is_none_or(|(newest, _)| newest != before)
}

/// Combines a new server list request with the stored one. Returns `None` if the stored request needs no
/// update.
fn merge(desired: &DesiredState, stored: Option<&DesiredState>) -> Option<DesiredState> {
    let is_same = |stored: &&DesiredState| {
        (&stored.servers, &stored.hash, &stored.spread) == (&desired.servers, &desired.hash, &desired.spread)
    };
    let Some(stored) = stored.filter(is_same) else {
        // The record must still learn of an edit that is replaced. The next edit of that file is based on it.
        let edit = desired.edit.clone().or_else(|| stored?.edit.clone());
        // Servers that leave together ask at different routers, and each router knows only of its own.
        let has_left = stored.into_iter().flat_map(|stored| &stored.leaving);
        let leaving = has_left.chain(&desired.leaving).cloned().collect();
        return Some(DesiredState {
            edit,
            leaving,
            ..desired.clone()
        });
    };
    let merged = DesiredState {
        force: stored.force || desired.force,
        cold: stored.cold || desired.cold,
        back: desired.back,
        edit: desired.edit.clone().or_else(|| stored.edit.clone()),
        // Repeating a request updates its timestamp. The same edited configuration file arriving at another
        // router does not, because that is not a new request.
        unix_ms: match desired.edit {
            None => stored.unix_ms.max(desired.unix_ms),
            Some(_) => stored.unix_ms,
        },
        leaving: &stored.leaving | &desired.leaving,
        renames: stored
            .renames
            .clone()
            .into_iter()
            .chain(desired.renames.clone())
            .collect(),
        ..stored.clone()
    };
    (merged != *stored).then_some(merged)
}

fn with_edit(edits: &[(String, u64)], desired: Option<&DesiredState>) -> Vec<(String, u64)> {
    let mut edits = edits.to_vec();
    if let Some((desired, (_, list))) = desired.and_then(|desired| Some((desired, desired.edit.as_ref()?))) {
        edits.retain(|(known, _)| known != list);
        edits.push((list.clone(), desired.unix_ms));
    }
    edits.split_off(edits.len().saturating_sub(EDITS_MAX))
}

/// Returns the pool's record with the request `desired` noted as applied: its timestamp, and the file edit that
/// caused it.
pub(crate) fn granted(record: PoolRecord, desired: &DesiredState) -> PoolRecord {
    PoolRecord {
        wanted_unix_ms: record.wanted_unix_ms.max(desired.unix_ms),
        edits: with_edit(&record.edits, Some(desired)),
        ..record
    }
}

/// Requests the server list that this router and most others get from discovery, unless it is already in use or
/// requested.
pub(crate) fn discover(round: &mut Round<'_>) {
    let view = round.view;
    // Do nothing if only some of the cluster's records are current, because the other routers' discovery
    // results may be outdated.
    if view.is_partial {
        return;
    }
    for (name, pool) in &round.seen.pools {
        let (Some(found), Some(ring)) = (pool.found(), view.rings.get(name)) else {
            continue;
        };
        let stored = view.wants.get(name);
        let is_known = pool.servers == ring.record.new
            || ring.record.found.as_ref() == Some(&found)
            || stored.is_some_and(|desired| desired.record.found.as_ref() == Some(&found));
        // A server that was told to leave is still discovered for a while.
        let is_early = ring.record.found.is_none()
            && !round.has_lasted(format!("left/{name}/{}", ring.record.epoch), LEAVE_MAX);
        // A stored record can lack the zones.
        let lacks_zones = pool.servers == ring.record.new
            && ring.record.phase == Phase::Steady
            && stored.is_none()
            && ring.record.spread.zones.is_empty()
            && !pool.spread.zones.is_empty();
        let is_news = view.found(name) == Some(&found) && !is_known && !is_early;
        if (lacks_zones || is_news) && round.can_all_follow() {
            let wanted = stored.and_then(|stored| stored.record.spread.as_ref());
            let desired = DesiredState {
                spread: Some(Spread {
                    copies: wanted.unwrap_or(&ring.record.spread).copies,
                    zones: pool.spread.zones.clone(),
                }),
                found: Some(found),
                unix_ms: round.seen.unix_ms.max(latest(round, name)),
                ..DesiredState::nothing_but(pool.servers.clone(), "discovery")
            };
            round.write(
                ("want", name),
                stored.map_or(0, |desired| desired.revision),
                &desired,
            );
        }
    }
}

/// Requests a new number of replicas per key once every router's configuration has it. It does so only once, so
/// a number that an operator requests later stays in effect.
pub(crate) fn follow_configured_replicas(round: &mut Round<'_>, pool: &str, seen: &Seen<PoolRecord>) {
    let view = round.view;
    let record = &seen.record;
    if view.wants.contains_key(pool) {
        return;
    }
    let Some(own) = round.seen.pools.get(pool) else {
        return;
    };
    let configured_copies = own.several_copies();
    let is_everywhere = view
        .routers()
        .all(|router| router.copies.get(pool).copied() == configured_copies);
    if configured_copies == record.configured_copies || !is_everywhere || view.is_partial {
        return;
    }
    if own.spread.copies == record.spread.copies {
        let next = PoolRecord {
            configured_copies,
            ..record.clone()
        };
        return round.write(("ring", pool), seen.revision, &next);
    }
    let mut spread = record.spread.clone();
    spread.copies = own.spread.copies;
    if spread.zones.is_empty() {
        spread.zones.clone_from(&own.spread.zones);
    }
    let desired = DesiredState {
        spread: Some(spread),
        found: record.found.clone(),
        unix_ms: round.seen.unix_ms.max(latest(round, pool)),
        ..DesiredState::nothing_but(record.new.clone(), CONFIGURATION)
    };
    round.write(("want", pool), 0, &desired);
}
