//! The safety rules that `host::without` can disable, each with a filter for the plans in which it can
//! matter.
//!
//! The search for a failing plan skips the other plans, only to save time.

use std::time::Duration;

use host::simulation::Link;

use super::plan::{Edit, Event, Extra, Folder, Plan, Process, Request, ServerKind, Weather, What};

type CanMatter = fn(&Plan) -> bool;

pub(super) const RULES: [(&str, CanMatter); 30] = [
    ("contents", |plan| {
        plan.cluster.server_kind == ServerKind::SavingNode && has(plan, restores_snapshot)
    }),
    ("serve only by the record", |plan| {
        has(plan, lists) && overlap(plan, parts_from_coordinator, restarts_router)
    }),
    ("routes switch together", |plan| {
        plan.cluster.routers > 1 && has(plan, moves_keys)
    }),
    ("known", |plan| {
        plan.cluster.routers > 1 && plan.cluster.weather != Weather::Calm
    }),
    ("notices on the servers", |plan| {
        plan.cluster.routers > 1 && overlap(plan, parts_from_coordinator, parts_from_server)
    }),
    ("a cut-off router does not read", |plan| {
        let holds = |what: &What| matches!(what, What::Isolate(Process::Router(_), Link::Holds));
        plan.cluster.routers > 1 && overlap(plan, holds, |what| matches!(what, What::DeletePrefix(_)))
    }),
    ("epochs", |plan| {
        plan.cluster.server_kind != ServerKind::Memcached && has(plan, |what| matches!(what, What::Late(..)))
    }),
    ("late writes", |plan| has(plan, sticks)),
    ("doubts are saved", |plan| {
        plan.cluster.keeper().is_none() && overlap(plan, sticks, restarts_router)
    }),
    ("narrow doubt", |plan| {
        matches!(plan.cluster.weather, Weather::SickRouter(_))
    }),
    ("doubts hold keys", |plan| {
        plan.cluster.extra == Extra::Ejection || has(plan, moves_keys)
    }),
    ("copy again", |plan| {
        plan.cluster.weather == Weather::Bumpy && overlap(plan, |what| matches!(what, What::Cut(..)), lists)
    }),
    ("a restart continues", |plan| {
        has(plan, restarts_router) && has(plan, lists)
    }),
    ("last list wins", |plan| {
        plan.cluster.routers > 1 && overlap(plan, parts_from_coordinator, lists)
    }),
    ("guard", |plan| {
        plan.events.len() <= 3 && has(plan, |what| *what == What::NewAddresses)
    }),
    ("stale items are not copied", |plan| has(plan, lists)),
    ("a reload remembers writes", |plan| {
        plan.cluster.extra == Extra::NearCache
            && has(plan, |what| matches!(what, What::Late(_, Request::Set)))
    }),
    ("a failover deletes at the first child", |plan| {
        plan.cluster.extra == Extra::Failover
    }),
    ("no route drops own deletes", |plan| {
        plan.cluster.extra == Extra::RowsAndRateLimit
    }),
    ("a truncate follows changed keys", |plan| {
        plan.cluster.extra == Extra::Rows
    }),
    ("keys are listed again", |plan| {
        plan.cluster.has_rows() && plan.cluster.server_kind == ServerKind::Memcached
    }),
    ("a repeated list changes nothing", |plan| {
        matches!(plan.cluster.weather, Weather::Calm | Weather::Bumpy)
    }),
    ("a drain lasts", |plan| {
        has(plan, |what| matches!(what, What::Drain { .. }))
    }),
    ("a restart remembers ejections", |plan| {
        plan.cluster.extra == Extra::Ejection && has(plan, restarts_router)
    }),
    ("one thread writes files", |plan| {
        plan.cluster.extra == Extra::Failover
    }),
    ("writes go on without the coordinator", |plan| {
        plan.cluster.weather == Weather::ReplicaAway
    }),
    ("a notice names keys", |plan| {
        plan.cluster.weather == Weather::ServerAway
    }),
    ("refill", |plan| plan.cluster.weather == Weather::Rolling),
    ("deletes claim", |plan| plan.cluster.has_copies()),
    ("changes clear other owners", |plan| {
        plan.cluster.has_copies() && has(plan, lists)
    }),
];

type Kind = fn(&What) -> bool;

fn has(plan: &Plan, kind: Kind) -> bool {
    plan.events.iter().any(|event| kind(&event.what))
}

/// Whether an event of the kind `inner` begins during a long one of the kind `outer`.
fn overlap(plan: &Plan, outer: Kind, inner: Kind) -> bool {
    let of = |kind: Kind| plan.events.iter().filter(move |event| kind(&event.what));
    let has_inner =
        |outer: &Event| of(inner).any(|inner| (outer.at..outer.at + outer.lasts).contains(&inner.at));
    of(outer).any(|outer| outer.lasts > Duration::from_millis(500) && has_inner(outer))
}

fn restores_snapshot(what: &What) -> bool {
    matches!(what, What::Restart(Process::Server(_), _, Folder::Older))
}

fn restarts_router(what: &What) -> bool {
    matches!(what, What::Restart(Process::Router(_), ..))
}

fn lists(what: &What) -> bool {
    matches!(what, What::List { .. })
}

fn moves_keys(what: &What) -> bool {
    *what == What::Routes(Edit::OtherKindOfPool)
}

fn sticks(what: &What) -> bool {
    matches!(what, What::Stick(_, Process::Server(_), ..) | What::Late(..))
}

fn parts_from_server(what: &What) -> bool {
    matches!(what, What::Links(_, Process::Server(_), ..))
}

fn parts_from_coordinator(what: &What) -> bool {
    use Process::{Coordinator, Router};
    matches!(
        what,
        What::Links(_, Coordinator | Router(_), ..)
            | What::Pause(Coordinator)
            | What::Isolate(Coordinator, _)
            | What::Restart(Coordinator, ..)
    )
}
