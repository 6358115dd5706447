//! Switches to routes that place keys in another way. An edited file reaches routers at different times, so each
//! router keeps its routes until all routers with the same ones offer the same successor.
//!
//! ```text
//! all offer X ─▶ record: undecided ─▶ all pause ─▶ record: decided ─▶ all switch ─▶ no record
//!                        └─ not within 2 s ─▶ no record: all go on as before
//! ```

use std::time::Duration;

use coordination::records::{Cause, PoolRecord, REPLICATED, Router, Routes, Standing, Switch};
use coordination::store::SESSION_TTL;
use placement::transition::{FENCE_MAX, addresses};

use crate::decision::{Action, Cleaning, Items, Outcome};
use crate::observed::Offer;
use crate::round::Round;
use crate::{cleaning, vetting};

/// The interval between attempts to switch all routers to new routes.
const ATTEMPT_PERIOD: Duration = Duration::from_secs(7);

/// Takes the next step of the switch to the new routes that this router proposes.
pub(crate) fn offer(round: &mut Round<'_>) {
    let view = round.view;
    let own = &round.seen.routes;
    let (Some(offer), Some(offers)) = (&round.seen.offer, own.goal()) else {
        return;
    };
    let name = own.switch_name();
    let switch = view.switches.get(&name);
    let timer = format!("offer/{offers}");
    if switch.is_some_and(|switch| switch.record.is_decided) {
        return round.act(Action::SwitchRoutes);
    }
    let group: Vec<(&String, &Router, &Routes)> = view
        .routers
        .iter()
        .filter_map(|(id, router)| Some((id, &router.record, router.record.routes.as_ref()?)))
        .filter(|(id, _, routes)| own.switch_with(routes) || **id == round.settings.id)
        .collect();
    let first = group.iter().find(|(_, router, _)| view.is_alive(router));
    let leads = first.is_some_and(|(id, ..)| **id == round.settings.id);
    let is_vetted = is_vetted(round, offer);
    if let Some(switch) = switch {
        // The timer must run during an attempt too. Otherwise the next attempt would begin at once.
        round.since(timer);
        if leads && group.iter().all(|(.., routes)| routes.paused == switch.revision) {
            let decided = Switch {
                is_decided: true,
                ..switch.record.clone()
            };
            round.write(("routes", &name), switch.revision, &decided);
        }
        return;
    }
    // Routers that disagree about a key's replicas would leave old values for good, so `force` does not allow that.
    let is_free = offer.force && !offer.changes_copies || host::without(host::Rule::RoutesSwitchTogether);
    if !is_free && !round.can_all_follow() {
        return;
    }
    let is_simple = group.len() == 1 && !round.has_unlisted_router() && !offer.changes_copies;
    // A router that has yet to follow the last switch belongs to this group, but still shows its former routes.
    if !is_free && view.switches.values().any(|switch| switch.record.is_decided) {
        return round.delay(
            Cause::Other,
            "another router has not followed the last switch of routes yet".to_owned(),
        );
    }
    // A coordinator with older records may not list all routers yet.
    let rests_until = if !is_free && round.deployment.has_coordinator {
        round.seen.rests_until
    } else {
        None
    };
    let is_ready = is_vetted && rests_until.is_none_or(|until| round.has_come(until));
    if is_ready && (is_free || is_simple) {
        return round.act(Action::SwitchRoutes);
    }
    let behind = group.iter().filter(|(id, router, routes)| {
        **id != round.settings.id && (!own.offer_like(routes) || !view.is_alive(router))
    });
    let behind: Vec<&str> = behind.map(|(_, router, _)| router.name.as_str()).collect();
    if !behind.is_empty() {
        let why = format!(
            "the new configuration moves keys, and the router {} does not have it yet: all routers switch when they have it",
            behind.join(", ")
        );
        return match offer.changes_copies {
            true => round.delay(Cause::ConfigurationDiffers, why),
            false => round.delay_until_forced(Cause::ConfigurationDiffers, why),
        };
    }
    if leads && is_ready && round.seen.out_of_touch.is_empty() {
        let since = round.since(timer);
        let period = round.now.duration_since(since).as_millis() % ATTEMPT_PERIOD.as_millis();
        // Attempts start only early in each period. One that times out is therefore not repeated at once, and
        // the routers serve requests in between.
        if period < FENCE_MAX.as_millis() {
            let to = offers.clone();
            let is_decided = false;
            round.write(("routes", &name), 0, &Switch { to, is_decided });
        }
    }
}

/// Whether the servers of a proposed configuration have passed the checks and are ready for use.
fn is_vetted(round: &mut Round<'_>, offer: &Offer) -> bool {
    let mut are_fit = true;
    for change in &offer.moves {
        let Some(probes) = vetting::probe(round, change) else {
            are_fit = false;
            continue;
        };
        are_fit &= offer.force || vetting::is_harmless(round, change, &probes, &offer.leaving);
        for server in vetting::joining(&change.old, &change.new) {
            let Some(Outcome::Items {
                count: count @ 1.., ..
            }) = probes.of(&server.address)
            else {
                continue;
            };
            if round.seen.met.contains(&server.address) {
                continue;
            }
            if !offer.force {
                round
                    .decision
                    .notes
                    .insert(vetting::unknown_items(server, *count));
                continue;
            }
            let order = Cleaning {
                pool: change.pool.clone(),
                address: server.address.clone(),
                epoch: 0,
                of: Items::All,
                is_awaited: true,
            };
            are_fit &= cleaning::need(round, order).is_some();
        }
    }
    are_fit
}

/// Whether this router may be the first that serves. Another one may start at the same time, and use a pool as
/// another kind.
///
/// The kind in the pool's record wins. The winner waits too, because its rival may have just begun to serve.
pub(crate) fn has_precedence(round: &mut Round<'_>) -> bool {
    let view = round.view;
    let alive = || view.routers().filter(|router| view.is_alive(router));
    if alive().any(|router| Standing::of(router) != Standing::Joining) {
        return true;
    }
    for (pool, ring) in &view.rings {
        let is_replicated = |routes: &Routes| Some(routes.shape.0.get(pool)?.kind == REPLICATED);
        let Some(own) = is_replicated(&round.seen.routes) else {
            continue;
        };
        let is_rival = |router: &&Router| router.routes.as_ref().and_then(is_replicated) == Some(!own);
        if let Some(rival) = alive().find(is_rival)
            && (own != ring.record.is_replicated() || !round.has_lasted(format!("rival/{pool}"), SESSION_TTL))
        {
            round.delay(Cause::Other, format!(
                "pool {pool} is replicated at only one of this router and {}: give all routers the same configuration",
                rival.name
            ));
            return false;
        }
    }
    true
}

/// Returns the pool's updated record once all routers' routes have changed its kind, for example from sharded to
/// replicated. Otherwise returns `None`.
pub(crate) fn record_of_new_kind(round: &Round<'_>, pool: &str, record: &PoolRecord) -> Option<PoolRecord> {
    let own = round.seen.pools.get(pool)?;
    let mut other = record.of_other_kind(&own.hash, own.spread.copies)?;
    if other.is_replicated() {
        // Stop listing the pool's servers as possibly stale in its record. Each router now tracks those stale
        // values itself.
        other
            .ring
            .unclean
            .retain(|address| !addresses(&record.new).contains(address));
        other.ring.unproven.clear();
    } else if round.deployment.records_list_clean_ups {
        other.ring = other.ring.distrusted();
    }
    // A router that waits to serve must not keep the record at a kind that nobody uses.
    let mut serving = round
        .view
        .routers()
        .filter(|router| Standing::of(router) != Standing::Joining);
    serving
        .all(|router| round.has_same_routes(router))
        .then_some(other)
}

/// Removes the records of switches that are over, or that not all routers have confirmed in time.
pub(crate) fn end_switches(round: &mut Round<'_>) {
    let view = round.view;
    for (name, switch) in &view.switches {
        let mut routes = view.routers().filter_map(|router| router.routes.as_ref());
        let is_over = match switch.record.is_decided {
            true => !routes.any(|routes| routes.paused != 0 && routes.switch_name() == *name),
            false => round.has_lasted(format!("switch/{}", switch.revision), FENCE_MAX),
        };
        if is_over {
            round.delete(("routes", name), switch.revision);
        }
    }
}
