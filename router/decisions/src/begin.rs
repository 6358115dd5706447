//! Handles a pool with no server list change in progress: deletes stale items from its servers, and starts
//! the next requested change.

use std::collections::BTreeSet;
use std::time::Duration;

use coordination::records::{Cause, DesiredState, PoolRecord, SCATTERED, Seen};
use placement::transition::{FORMAT_OF_SEVERAL, Phase, ResizeRecord, Server, addresses};

use crate::change::{FENCES_MAX, differs, has_copies};
use crate::decision::{Cleaning, Items, Outcome};
use crate::observed::Move;
use crate::round::Round;
use crate::vetting::{self, Probes};
use crate::{cleaning, desired_state};

/// The delay before an aborted server list change is retried, for a single router and for a cluster.
const REST_ALONE: Duration = Duration::from_secs(1);
const REST_IN_CLUSTER: Duration = Duration::from_secs(5);
/// A server that answers its probe counts as down if its cleaning still fails after this time. Going on at once
/// would lose the items that are copied there, when the cleaning succeeds.
const CLEANING_FAILS_MAX: Duration = Duration::from_secs(3);
/// How many pools of a cluster change at the same time.
const CHANGES_MAX: usize = 8;

pub(crate) fn steady(round: &mut Round<'_>, pool: &str, seen: &Seen<PoolRecord>) {
    let record = &seen.record;
    let view = round.view;
    // Until all routers have confirmed the last change, requests in flight may still store keys on their old
    // servers.
    if view.unconfirmed(seen.revision).next().is_some() && !view.wants.contains_key(pool) {
        return;
    }
    let desired = view.wants.get(pool);
    if let Some(desired) = desired.filter(|desired| desired.record.back || !differs(&desired.record, record))
    {
        return fulfil(round, pool, seen, desired);
    }
    if desired.is_none() && round.is_unused(pool) {
        return;
    }
    if view.unconfirmed(seen.revision).next().is_some() {
        return name_absent_routers(round);
    }
    if let Some(newer) = cleaning::after_rollback(round, pool, record) {
        return round.write(("ring", pool), seen.revision, &newer);
    }
    let desired = desired.map(|desired| &desired.record);
    if let Some(renamed) = desired.and_then(|desired| renamed(record, desired)) {
        return round.write(("ring", pool), seen.revision, &renamed);
    }
    if desired.is_some_and(|desired| desired.force) && !record.unproven.is_empty() {
        let mut proven = record.clone();
        proven.ring.unproven.clear();
        return round.write(("ring", pool), seen.revision, &proven);
    }
    let wanted = desired
        .map(|desired| addresses(&desired.servers))
        .unwrap_or_default();
    let mut cleaner = record.ring.clone();
    let mut is_busy = false;
    let mut is_proving = false;
    for address in addresses(&record.new).difference(&wanted) {
        let Some(order) = cleaning::of_record(pool, record, address) else {
            continue;
        };
        let is_unproven = order.of == Items::Unproven;
        match cleaning::need(round, order) {
            None => {
                is_busy = true;
                is_proving = is_proving || is_unproven;
            }
            Some(Outcome::Done) => cleaner = cleaner.cleaned(address),
            Some(outcome) if is_unproven => {
                let server = record.new.iter().find(|server| server.address == *address);
                cleaning::report(round, server.map_or(address, |server| &server.name), outcome);
            }
            Some(_) => {}
        }
    }
    let fence = desired.and_then(|desired| prepare(round, pool, record, desired, &mut cleaner));
    // Once a server has left, none of its items belongs there. It would seem to be another cluster's when it returns.
    match fence {
        Some(fence) if !is_proving => round.write(("ring", pool), seen.revision, &fence),
        // Record all cleaned servers in one write, because each write of the pool's record has to reach every
        // router.
        _ if !is_busy && desired.is_none() && cleaner != record.ring => {
            round.write(("ring", pool), seen.revision, &record.with(cleaner));
        }
        _ => {}
    }
}

/// Removes a request for a server list that is already in use, or a rollback request that came too late.
fn fulfil(round: &mut Round<'_>, pool: &str, seen: &Seen<PoolRecord>, desired: &Seen<DesiredState>) {
    let mut next = desired_state::granted(seen.record.clone(), &desired.record);
    next.withdrawn = 0;
    if !desired.record.back {
        next.spread = desired.record.spread_after(&seen.record);
    }
    if desired.record.force && !desired.record.back {
        next.ring.unproven.clear();
    }
    match next == seen.record {
        true => round.delete(("want", pool), desired.revision),
        false => round.write(("ring", pool), seen.revision, &next),
    }
}

/// Returns the pool's record with its server addresses spelled as in the request `desired`. `None` if no spelling
/// changes.
fn renamed(record: &PoolRecord, desired: &DesiredState) -> Option<PoolRecord> {
    let mut next = record.clone();
    let mut has_unclean = false;
    for server in &mut next.ring.new {
        let Some(address) = desired.renames.get(&server.address) else {
            continue;
        };
        has_unclean |= record.unclean.contains(&server.address);
        next.ring.unclean.remove(address);
        next.contents.remove(address);
        if let Some(contents) = next.contents.remove(&server.address) {
            next.contents.insert(address.clone(), contents);
        }
        server.address.clone_from(address);
    }
    if has_unclean {
        next.ring = next.distrusted();
    }
    next.ring.epoch = record.epoch + 1;
    (next.new != record.new).then_some(next)
}

fn name_absent_routers(round: &mut Round<'_>) {
    let view = round.view;
    let is_absent = |id: &String| {
        view.routers
            .get(id)
            .is_none_or(|router| !view.is_alive(&router.record))
    };
    let absent = view
        .routers
        .keys()
        .filter(|id| is_absent(id))
        .chain(&round.seen.out_of_touch);
    let name = |id: &String| {
        view.routers
            .get(id)
            .map_or(id, |router| &router.record.name)
            .clone()
    };
    let names = Vec::from_iter(absent.map(name).collect::<BTreeSet<_>>());
    if !names.is_empty() {
        round.delay(Cause::RouterOutOfTouch, format!(
            "the router {} does not reach the coordinator: the change begins when it does, or when it has stopped",
            names.join(", ")
        ));
    }
}

/// Checks the servers of a requested list and deletes their stale items. Once they are ready, returns the pool
/// record that starts the change.
fn prepare(
    round: &mut Round<'_>,
    pool: &str,
    record: &PoolRecord,
    desired: &DesiredState,
    cleaner: &mut ResizeRecord,
) -> Option<PoolRecord> {
    let change = Move {
        pool: pool.to_owned(),
        old: record.new.clone(),
        new: desired.servers.clone(),
    };
    let probes = vetting::probe(round, &change)?;
    let is_vetted = match desired.force {
        false => vetting::is_harmless(round, &change, &probes, &desired.leaving),
        true => !round.deployment.has_peers || vetting::joining_servers_answer(round, &change, &probes),
    };
    if !is_vetted {
        return None;
    }
    let members = addresses(&record.new);
    let mut notes = BTreeSet::new();
    let mut are_clean = true;
    for server in &desired.servers {
        let order = |of| Cleaning {
            pool: pool.to_owned(),
            address: server.address.clone(),
            epoch: record.epoch,
            of,
            is_awaited: false,
        };
        let recorded = cleaning::of_record(pool, record, &server.address);
        let is_doubted = round
            .seen
            .doubted
            .get(pool)
            .is_some_and(|all| all.contains(&server.address));
        let is_known = recorded.is_some() || is_doubted || members.contains(&server.address);
        let mut orders = Vec::from_iter(recorded);
        orders.extend(is_doubted.then(|| order(Items::Doubted)));
        if !is_known {
            match stranger(round, server, desired, &probes) {
                Stranger::Stays(note) => notes.extend(note),
                Stranger::IsEmptied => orders.push(order(Items::All)),
                Stranger::Waits => are_clean = false,
            }
        }
        for order in orders {
            let may_stay_down = members.contains(&server.address) || desired.force;
            let timer = format!("clean/{}/{}", server.address, record.epoch);
            let is_down = probes.is_silent(&server.address) || round.has_lasted(timer, CLEANING_FAILS_MAX);
            are_clean &= is_cleaned(round, &server.name, order, may_stay_down && is_down);
        }
        *cleaner = cleaner.cleaned(&server.address);
    }
    if !(may_begin(round, pool, record) && are_clean) {
        return None;
    }
    round.decision.notes.extend(notes);
    Some(fence(round, &record.with(cleaner.clone()), desired, &probes))
}

fn is_cleaned(round: &mut Round<'_>, server: &str, order: Cleaning, may_stay_down: bool) -> bool {
    // The change need not wait for a server that is down: this router does not read the possibly stale keys
    // there until they are deleted.
    let is_held = order.of == Items::Doubted && may_stay_down;
    match cleaning::await_outcome(round, order) {
        Some(Outcome::Done) => true,
        Some(Outcome::Failed(_)) if is_held => true,
        Some(outcome) => {
            cleaning::report(round, server, outcome);
            false
        }
        None => false,
    }
}

/// How a server list change treats the existing items on a server that is new to the pool: keep them, delete
/// them, or wait.
enum Stranger {
    Stays(Option<String>),
    IsEmptied,
    Waits,
}

fn stranger(round: &mut Round<'_>, server: &Server, desired: &DesiredState, probes: &Probes<'_>) -> Stranger {
    if round.deployment.may_share_servers && round.seen.met.contains(&server.address) {
        return Stranger::Stays(None);
    }
    match probes.of(&server.address) {
        Some(Outcome::Items { count: 0, are_saved }) if *are_saved => Stranger::IsEmptied,
        Some(Outcome::Items { count: 1.., .. }) if desired.force => Stranger::IsEmptied,
        Some(Outcome::Items {
            count: count @ 1.., ..
        }) if round.deployment.may_share_servers => {
            Stranger::Stays(Some(vetting::unknown_items(server, *count)))
        }
        Some(Outcome::Items {
            count: count @ 1.., ..
        }) => {
            round.delay_until_forced(Cause::ForeignItems, format!(
                "{} has {count} items that do not belong to this cluster. To empty it, send POST /topology with \"force\": true",
                server.name
            ));
            Stranger::Waits
        }
        Some(Outcome::Refused(why)) => {
            round.delay(Cause::Other, why.clone());
            Stranger::Waits
        }
        Some(Outcome::Failed(why)) => {
            Stranger::Stays(Some(format!("{} does not answer: {why}", server.name)))
        }
        _ => Stranger::Stays(None),
    }
}

fn changes(round: &Round<'_>) -> usize {
    let rings = round.view.rings.values();
    rings.filter(|ring| ring.record.phase != Phase::Steady).count()
}

fn may_begin(round: &mut Round<'_>, pool: &str, record: &PoolRecord) -> bool {
    if !round.can_all_follow() {
        return false;
    }
    if !round.are_all_present() {
        name_absent_routers(round);
        return false;
    }
    let (rest, changes_max) = match round.deployment.has_peers {
        false => (REST_ALONE, usize::MAX),
        true => (REST_IN_CLUSTER, CHANGES_MAX),
    };
    (record.withdrawn == 0 || round.has_lasted(format!("rest/{pool}/{}", record.epoch), rest))
        && round.seen.rests_until.is_none_or(|until| round.has_come(until))
        && changes(round) < changes_max
}

fn fence(round: &Round<'_>, record: &PoolRecord, desired: &DesiredState, probes: &Probes<'_>) -> PoolRecord {
    let hash = desired.hash.clone().unwrap_or_else(|| record.hash.clone());
    let mut ring = record.fence(hash, desired.servers.clone(), desired.from.clone());
    ring.found.clone_from(&desired.found);
    // Skip copying items if the change was aborted too often, or if a server is a proxy. Two proxies may lead
    // to the same backend, so an item's source and target could be the same.
    let is_stuck = record.withdrawn >= FENCES_MAX && !has_copies(record, desired);
    ring.cold = desired.cold || is_stuck || probes.have_proxy() || ring.hash == SCATTERED;
    if changes(round) > 0 {
        ring.format = FORMAT_OF_SEVERAL;
    }
    let old = addresses(&record.new).into_iter();
    let next = PoolRecord {
        old_hash: (ring.hash != record.hash).then(|| record.hash.clone()),
        spread: desired.spread_after(record),
        old_spread: record.spread.clone(),
        // Record the configured number of replicas as handled now, so that the change does not start again if
        // an operator aborts it.
        configured_copies: match desired.from == desired_state::CONFIGURATION {
            true => Some(desired.spread_after(record).copies).filter(|replicas| *replicas > 1),
            false => record.configured_copies,
        },
        silent: old.filter(|address| probes.is_silent(address)).collect(),
        ..record.with(ring)
    };
    desired_state::granted(next, desired)
}
