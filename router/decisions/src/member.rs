//! A router's part in its cluster.
//!
//! ```text
//! session ─▶ registered ─▶ follows the records ─▶ confirms them ─▶ leads changes, if it is the first live router
//! ```

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use coordination::records::{
    Cause, Causes, OnPartition, PROTOCOL, PoolRecord, Router, RouterState, Seen, Standing, View, Wait,
};
use coordination::store::{SESSION_TTL, SessionId, Swap};
use placement::transition::Phase;

use crate::decision::{Action, Decision};
pub use crate::desired_state::LEAVE_MAX;
use crate::observed::{Expected, Observed, Settings};
use crate::round::{Round, Timers};
use crate::{begin, change, cleaning, desired_state, replicas, routes};

/// Decides what the router does next, and names the cause of each delay. Without a live coordinator session, it only
/// deletes the stale items that it tracks itself.
pub fn decide(
    settings: &Settings,
    view: &View,
    seen: &Observed,
    timers: &mut Timers,
    now: Instant,
) -> (Decision, Causes) {
    let mut round = Round::new(settings, view, seen, timers, now);
    for doubt in &seen.doubts {
        cleaning::need(&mut round, doubt.clone());
    }
    if let Some((session, _)) = seen.session.filter(|(_, ends)| now < *ends) {
        take_part(&mut round, session);
    }
    (round.decision, round.causes)
}

fn take_part(round: &mut Round<'_>, session: SessionId) {
    let settings = round.settings;
    let view = round.view;
    let seen = round.seen;
    if !view.alive.contains(&session) {
        let swap = round.swap(("alive", &session.0.to_string()), 0, &settings.name);
        let session = Some(session);
        return round.act(Action::Write(Swap { session, ..swap }));
    }
    let own = view.routers.get(&settings.id);
    let Some(own) = own.filter(|own| own.record.session == session) else {
        // The router registers before it routes by the pool records, so that the other routers wait for it in
        // every change.
        let says = Router::from(statement(round, session));
        return round.write(("router", &settings.id), own.map_or(0, |own| own.revision), &says);
    };
    if let Some(swap) = newer_record(round) {
        return round.act(Action::Write(swap));
    }
    let standing = seen.standing();
    if standing == Standing::Joining {
        // Publish the routes even before this router serves. Otherwise it and the others could wait for each other.
        let says = Router::from(statement(round, session));
        if (&says.routes, &says.finds) != (&own.record.routes, &own.record.finds) {
            return round.write(("router", &settings.id), own.revision, &says);
        }
        if seen.followed.is_empty() && !have_expected_routers_joined(round) {
            return;
        }
    }
    let has_news = |round: &mut Round<'_>| match standing {
        Standing::Joining => routes::has_precedence(round),
        _ => view.published() > seen.heard,
    };
    if found_missing_records(round) && has_news(round) {
        round.act(Action::Follow);
    }
    if standing == Standing::Joining {
        return;
    }
    remove_predecessor(round);
    let may_change_servers = standing != Standing::CleaningUp;
    if may_change_servers {
        if standing == Standing::Reporting {
            round.act(Action::Distrust(distrust(round)));
        }
        desired_state::submit(round);
        replicas::mend(round);
    }
    let before = round.decision.action.take();
    if may_change_servers {
        if !round.deployment.configuration_is_desired_state {
            desired_state::discover(round);
        }
        routes::offer(round);
    } else if !(seen.wants.is_empty() && view.wants.is_empty()) {
        round.delay(
            Cause::Other,
            "a router has used an outdated list, and first deletes stale values on all servers: start or remove those that are down"
                .to_owned(),
        );
    }
    let own_delays = round.decision.delays.clone();
    if may_change_servers {
        let is_leader = view.leader() == Some(&settings.id);
        expel(round, is_leader);
        if is_leader {
            lead(round);
        }
    }
    // The router writes its own status before it acts as leader, so that the leader's work cannot delay its
    // confirmation of a change.
    let after = std::mem::replace(&mut round.decision.action, before);
    let mut says = statement(round, session);
    for delay in round.decision.delays.difference(&own_delays).cloned() {
        let cause = Some(round.causes[&delay.why]);
        says.waits.push(Wait { delay, cause });
    }
    let says = Router::from(says);
    if says != own.record {
        round.write(("router", &settings.id), own.revision, &says);
    }
    round.decision.action = round.decision.action.take().or(after);
}

/// Returns the write that replaces a stored record by the newer one that this router knows. The store has then
/// returned from a backup, and its record may name servers that have missed writes since. Records of an earlier term
/// are never newer, whatever their epoch.
fn newer_record(round: &Round<'_>) -> Option<Swap> {
    let may_be_newer = round.deployment.has_coordinator && !round.seen.is_superseded;
    if !may_be_newer || host::without(host::Rule::RecordsNeverGoBack) {
        return None;
    }
    round.seen.followed.iter().find_map(|(pool, known)| {
        let stored = round.view.rings.get(pool)?;
        let record = (stored.record.epoch < known.epoch).then(|| known.with(known.distrusted()))?;
        Some(round.swap(("ring", pool), stored.revision, &record))
    })
}

/// Whether all routers that serve clients have registered, and have had the time to store the list that they use.
///
/// When a cluster moves to another store, this router is the first one there. No change begins until it follows the
/// records, so none can begin without the others.
fn have_expected_routers_joined(round: &mut Round<'_>) -> bool {
    let view = round.view;
    let seen = round.seen;
    let Expected::Hosts(hosts) = &seen.expected else {
        round.delay(
            Cause::ExpectedRoutersUnknown,
            "the source of --expect-routers has not answered yet".to_owned(),
        );
        return false;
    };
    let is_missing = |host: &&str| view.routers().all(|router| router.host() != *host);
    let missing = Vec::from_iter(hosts.iter().map(String::as_str).filter(is_missing));
    if !missing.is_empty() {
        round.delay(Cause::RouterUnregistered, format!(
            "the router {} serves clients, but does not use this coordinator: this router starts when it does, or when it has stopped",
            missing.join(", ")
        ));
        return false;
    }
    // The others may wait for one TTL themselves, in `found_missing_records`.
    hosts.is_empty() || !view.rings.is_empty() || round.has_lasted("expected".to_owned(), SESSION_TTL * 2)
}

/// What this router says of itself, apart from its reasons to wait.
fn statement(round: &Round<'_>, session: SessionId) -> RouterState {
    let seen = round.seen;
    let pools = || seen.pools.iter();
    let discovered = pools().filter_map(|(name, pool)| Some((name.clone(), pool.found()?)));
    let replicas = pools().filter_map(|(name, pool)| Some((name.clone(), pool.several_copies()?)));
    RouterState {
        name: round.settings.name.clone(),
        protocol: PROTOCOL,
        session,
        applied_revision: seen.heard,
        confirmed_revision: seen.confirmed_revision(),
        on_partition: round.settings.on_partition,
        routes: (!seen.routes.shape.0.is_empty()).then(|| seen.routes.clone()),
        addresses: round.settings.addresses,
        replicas: replicas.collect(),
        discovered: discovered.collect(),
        machines: round.seen.machines.clone(),
        waits: Vec::new(),
        bypassed_keys: round.seen.bypassed_keys.clone(),
        flush_due_unix: round.seen.flush_due_unix,
        known_pools: (seen.followed.keys())
            .filter(|pool| seen.is_joining() && seen.pools.contains_key(*pool))
            .cloned()
            .collect(),
        unknown: BTreeMap::new(),
    }
}

/// Creates the record of a pool that is new, or whose record the coordination store has lost. Returns whether
/// all pools have a record.
///
/// If the store has lost everything, an outdated list would bring back servers that left long ago. So a router that
/// is not sure first gives the others the time to write the list that they know. A router without a record waits for as
/// long as a running router has one.
fn found_missing_records(round: &mut Round<'_>) -> bool {
    let settings = round.settings;
    let seen = round.seen;
    let mut is_complete = true;
    for (name, pool) in seen
        .pools
        .iter()
        .filter(|(name, _)| !round.view.rings.contains_key(*name))
    {
        is_complete = false;
        let followed = seen.followed.get(name);
        let is_sure = followed.is_some() && seen.knew_until.is_some_and(|until| round.now < until);
        let others_may_know =
            settings.on_partition == OnPartition::Miss || seen.used_by_others.contains(name);
        let is_cautious =
            round.deployment.has_coordinator && !is_sure && seen.is_joining() && others_may_know;
        if is_cautious && !round.has_lasted(format!("missing/{name}"), SESSION_TTL) {
            round.delay(Cause::CoordinatorForgot, format!(
                "the coordinator has no servers for the pool {name}: this router waits {} s for a router that knows \
                 them, and then uses its own list",
                SESSION_TTL.as_secs()
            ));
            continue;
        }
        if let Some(holder) = holder_of(round, name)
            && followed.is_none()
        {
            round.delay(Cause::CoordinatorForgot, format!(
                "the coordinator has no servers for the pool {name}, but {holder} knows them: this router waits until \
                 that one has stored them, or has stopped"
            ));
            continue;
        }
        let record = match followed {
            Some(followed) if !round.deployment.has_coordinator => followed.clone(),
            Some(followed) => followed.with(followed.distrusted()),
            None => pool.first_record(settings),
        };
        let swap = round.swap(("ring", name), 0, &record);
        let addresses = record.new.iter().map(|server| server.address.clone()).collect();
        round.act(Action::Found { swap, addresses });
    }
    is_complete
}

/// Names a running router that has a record of `pool`, and has not given it to the store yet.
fn holder_of(round: &Round<'_>, pool: &str) -> Option<String> {
    if !round.deployment.has_coordinator || host::without(host::Rule::EmptyDisksWait) {
        return None;
    }
    if round.seen.known_by_absent.contains(pool) {
        return Some("a router that does not reach it".to_owned());
    }
    let view = round.view;
    let own = &round.settings.router;
    let others = view.routers.iter().filter(|(id, _)| !id.starts_with(own));
    let running = others.filter(|(_, router)| view.is_alive(&router.record));
    let mut states = running.map(|(_, router)| RouterState::from(&router.record));
    let holder = states.find(|router| router.known_pools.contains(pool));
    Some(format!("the router {}", holder?.name))
}

/// Removes the record of an earlier process of this router, so that no change waits for it.
fn remove_predecessor(round: &mut Round<'_>) {
    let settings = round.settings;
    let has_twin = round.seen.has_twin;
    let is_predecessor = |id: &String| *id != settings.id && id.starts_with(&settings.router) && !has_twin;
    if let Some((id, ended)) = round.view.routers.iter().find(|(id, _)| is_predecessor(id)) {
        round.delete(("router", id), ended.revision);
    }
}

/// Does the leader's work: ends route switches, and advances the server list change of each pool.
fn lead(round: &mut Round<'_>) {
    routes::end_switches(round);
    for (pool, seen) in &round.view.rings {
        if !round.deployment.has_peers && !round.seen.pools.contains_key(pool) {
            round.delete(("ring", pool), seen.revision);
        } else if let Some(other) = routes::record_of_new_kind(round, pool, &seen.record) {
            round.write(("ring", pool), seen.revision, &other);
        } else {
            lead_pool(round, pool, seen);
        }
    }
    for (pool, desired) in &round.view.wants {
        if !round.deployment.has_peers && !round.view.rings.contains_key(pool) {
            round.delete(("want", pool), desired.revision);
        }
    }
}

fn lead_pool(round: &mut Round<'_>, pool: &str, seen: &Seen<PoolRecord>) {
    desired_state::drop_late(round, pool, &seen.record);
    let has_copies = seen.record.has_copies() && round.seen.pools.contains_key(pool);
    let is_watched = has_copies && replicas::watch(round, pool, seen);
    if seen.record.phase != Phase::Steady {
        return change::go_on(round, pool, seen, is_watched || !has_copies);
    }
    if !round.deployment.configuration_is_desired_state {
        desired_state::follow_configured_replicas(round, pool, seen);
    }
    if is_watched {
        replicas::refill(round, pool, seen);
    }
    begin::steady(round, pool, seen);
}

/// Removes routers that are gone, so that changes no longer wait for them. A router that does not lead removes only
/// those that an operator has named to it.
fn expel(round: &mut Round<'_>, is_leader: bool) {
    let view = round.view;
    for (id, router) in view
        .routers
        .iter()
        .filter(|(_, router)| !view.is_alive(&router.record))
    {
        let goes_on = router.record.on_partition == OnPartition::Serve;
        let is_given_up = round.has_given_up(id);
        if goes_on && round.seen.out_of_touch.contains(id) || !(is_leader || is_given_up) {
            continue;
        }
        // A router whose partition policy is `miss` stopped serving before its session ended, so there is no
        // need to wait for it.
        let timeout = if goes_on && !is_given_up {
            round.settings.lost_router_after
        } else {
            Duration::ZERO
        };
        if round.has_lasted(format!("lost/{id}/{}", router.revision), timeout) {
            match distrust(round) {
                Some(swap) if goes_on => round.act(Action::Write(swap)),
                _ => round.delete(("router", id), router.revision),
            }
        }
    }
}

/// Returns the next write that marks all servers of a pool as possibly stale. A router that lost the
/// coordinator may have stored any key on them.
fn distrust(round: &Round<'_>) -> Option<Swap> {
    let mut rings = round.view.rings.iter();
    let (pool, seen) = rings.find(|(_, seen)| !seen.record.is_distrusted())?;
    // The record gets a new epoch, so cleanups that are already running no longer count.
    let record = seen.record.with(seen.record.distrusted());
    Some(round.swap(("ring", pool), seen.revision, &record))
}
