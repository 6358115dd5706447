//! The rules that `host::without` can take out. `rule_plans/` has a plan for each, which then fails.
//!
//! Each rule has a filter for the plans in which it can matter. The search for a plan skips the others, only to save time.

use std::time::Duration;

use host::Rule;
use host::simulation::Link;

use super::plan::{Directory, Edit, Event, Extra, FaultProfile, Plan, Process, Request, ServerKind, What};

type CanMatter = fn(&Plan) -> bool;

pub(super) const RULES: [(Rule, CanMatter); 44] = [
    (Rule::ContentsAreChecked, |plan| {
        plan.cluster.server_kind == ServerKind::SavingNode && has(plan, restores_snapshot)
    }),
    (Rule::ServeOnlyByTheRecord, |plan| {
        has(plan, lists) && overlap(plan, parts_from_coordinator, restarts_router)
    }),
    (Rule::RoutesSwitchTogether, |plan| {
        plan.cluster.routers > 1 && has(plan, moves_keys)
    }),
    (Rule::DeletesWaitUntilKnown, |plan| {
        plan.cluster.routers > 1 && plan.cluster.profile != FaultProfile::Calm
    }),
    (Rule::NoticesOnTheServers, |plan| {
        plan.cluster.routers > 1 && overlap(plan, parts_from_coordinator, parts_from_server)
    }),
    (Rule::CutOffRouterDoesNotRead, |plan| {
        let holds = |what: &What| matches!(what, What::Isolate(Process::Router(_), Link::Holds));
        plan.cluster.routers > 1 && overlap(plan, holds, |what| matches!(what, What::DeletePrefix(_)))
    }),
    (Rule::Epochs, |plan| {
        plan.cluster.server_kind != ServerKind::Memcached && has(plan, |what| matches!(what, What::Late(..)))
    }),
    (Rule::LateWrites, |plan| has(plan, sticks)),
    (Rule::LateWritesAreSaved, |plan| {
        plan.cluster.keeper().is_none() && overlap(plan, sticks, restarts_router)
    }),
    (Rule::OnlyAffectedKeysAreBlocked, |plan| {
        matches!(plan.cluster.profile, FaultProfile::SickRouter(_))
    }),
    (Rule::MovedKeysAreHeld, |plan| {
        plan.cluster.extra == Extra::Ejection || has(plan, moves_keys)
    }),
    (Rule::CopyAgain, |plan| {
        plan.cluster.profile == FaultProfile::Bumpy
            && overlap(plan, |what| matches!(what, What::Cut(..)), lists)
    }),
    (Rule::RestartContinues, |plan| {
        has(plan, restarts_router) && has(plan, lists)
    }),
    (Rule::LastListWins, |plan| {
        plan.cluster.routers > 1 && overlap(plan, parts_from_coordinator, lists)
    }),
    (Rule::GuardSparesDeadServers, |plan| {
        plan.events.len() <= 3 && has(plan, |what| *what == What::NewAddresses)
    }),
    (Rule::StaleItemsAreNotCopied, |plan| has(plan, lists)),
    (Rule::ReloadRemembersWrites, |plan| {
        plan.cluster.extra == Extra::NearCache
            && has(plan, |what| matches!(what, What::Late(_, Request::Set)))
    }),
    (Rule::FailoverDeletesAtFirstChild, |plan| {
        plan.cluster.extra == Extra::Failover
    }),
    (Rule::NoRouteDropsOwnDeletes, |plan| {
        plan.cluster.extra == Extra::RowsAndRateLimit
    }),
    (Rule::TruncateFollowsChangedKeys, |plan| {
        plan.cluster.extra == Extra::Rows
    }),
    (Rule::KeysAreListedAgain, |plan| {
        plan.cluster.has_rows() && plan.cluster.server_kind == ServerKind::Memcached
    }),
    (Rule::RepeatedListChangesNothing, |plan| {
        matches!(plan.cluster.profile, FaultProfile::Calm | FaultProfile::Bumpy)
    }),
    (Rule::DrainLasts, |plan| {
        has(plan, |what| matches!(what, What::Drain { .. }))
    }),
    (Rule::RestartRemembersEjections, |plan| {
        plan.cluster.extra == Extra::Ejection && has(plan, restarts_router)
    }),
    (Rule::OneThreadWritesFiles, |plan| {
        plan.cluster.extra == Extra::Failover
    }),
    (Rule::WritesGoOnWithoutCoordinator, |plan| {
        plan.cluster.profile == FaultProfile::ReplicaAway
    }),
    (Rule::NoticeNamesKeys, |plan| {
        plan.cluster.profile == FaultProfile::ServerAway
    }),
    (Rule::Refill, |plan| plan.cluster.profile == FaultProfile::Rolling),
    (Rule::DeletesClaim, |plan| plan.cluster.has_copies()),
    (Rule::ChangesClearOtherOwners, |plan| {
        plan.cluster.has_copies() && has(plan, lists)
    }),
    (Rule::SettingsTravel, |plan| {
        plan.cluster.has_tags && plan.cluster.routers > 1 && has(plan, lists)
    }),
    (Rule::NamesAreAskedAgain, |plan| {
        plan.cluster.names_ttl > Some(Duration::from_secs(60)) && has(plan, moves_name)
    }),
    (Rule::RoutersAgreeOnMachines, |plan| {
        plan.cluster.routers > 1 && has(plan, moves_name)
    }),
    (Rule::RoutersShareContents, |plan| {
        plan.cluster.keeper().is_some() && has(plan, restores_snapshot) && has(plan, restarts_router)
    }),
    (Rule::StrangersAreLeftAlone, |plan| {
        has(plan, |what| matches!(what, What::Stranger(_)))
    }),
    (Rule::RecordsNeverGoBack, |plan| {
        has(plan, lists)
            && has(plan, |what| {
                matches!(what, What::Restart(Process::Coordinator, _, Directory::Older))
            })
    }),
    (Rule::WritesWaitForEarlierGets, |plan| {
        plan.cluster.profile == FaultProfile::Calm && has(plan, lists)
    }),
    (Rule::ItemsMoveBeforeWrites, |plan| {
        plan.cluster.profile == FaultProfile::Calm && !plan.cluster.has_copies() && has(plan, lists)
    }),
    (Rule::WritesTakeTurns, |plan| {
        plan.cluster.profile == FaultProfile::Calm && plan.cluster.has_copies() && has(plan, lists)
    }),
    (Rule::MissedServersAreAnnouncedFirst, |plan| {
        plan.cluster.routers > 1 && plan.cluster.has_copies() && has(plan, parts_from_server)
    }),
    (Rule::WindowsShrink, |plan| {
        plan.cluster.profile == FaultProfile::Spike
    }),
    (Rule::RolesAreCleaned, |plan| {
        has(plan, lists) && routes_have(plan, "again")
    }),
    (Rule::JoiningServersGetWrites, |plan| {
        has(plan, lists) && routes_have(plan, "AllSyncRoute|Pool")
    }),
    (Rule::ScatteredPoolsAreFenced, |plan| {
        plan.cluster.routers > 1 && has(plan, lists) && routes_have(plan, "row:1")
    }),
];

/// Whether only the clients that send every command notice that the rule is missing.
pub(super) const fn needs_commands(rule: Rule) -> bool {
    matches!(
        rule,
        Rule::WritesWaitForEarlierGets
            | Rule::ItemsMoveBeforeWrites
            | Rule::WritesTakeTurns
            | Rule::MissedServersAreAnnouncedFirst
    )
}

type Kind = fn(&What) -> bool;

fn has(plan: &Plan, kind: Kind) -> bool {
    plan.has(kind)
}

/// Whether the plan has a route tree with this text.
pub(super) fn routes_have(plan: &Plan, text: &str) -> bool {
    let routes = plan.cluster.layout.map(super::layouts::routes);
    routes.is_some_and(|routes| routes.to_string().contains(text))
}

/// Whether an event of the kind `inner` begins during a long one of the kind `outer`.
fn overlap(plan: &Plan, outer: Kind, inner: Kind) -> bool {
    let of = |kind: Kind| plan.events.iter().filter(move |event| kind(&event.what));
    let has_inner =
        |outer: &Event| of(inner).any(|inner| (outer.at..outer.at + outer.lasts).contains(&inner.at));
    of(outer).any(|outer| outer.lasts > Duration::from_millis(500) && has_inner(outer))
}

fn restores_snapshot(what: &What) -> bool {
    matches!(what, What::Restart(Process::Server(_), _, Directory::Older))
}

fn restarts_router(what: &What) -> bool {
    matches!(what, What::Restart(Process::Router(_), ..))
}

fn moves_name(what: &What) -> bool {
    matches!(what, What::MoveName(..))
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
