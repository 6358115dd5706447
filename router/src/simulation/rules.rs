//! The rules that `host::without` can take out. Each has the seed and the timing of a plan that then fails, and a
//! filter for the plans in which it can matter. The search for a new seed skips the other plans, only to save time.

use std::time::Duration;

use host::Rule;
use host::simulation::Link;

use super::plan::{Edit, Event, Extra, Folder, Plan, Process, Request, ServerKind, Weather, What};

type CanMatter = fn(&Plan) -> bool;

pub(super) const RULES: [(Rule, (u64, u64), CanMatter); 45] = [
    (Rule::ContentsAreChecked, (169, 0), |plan| {
        plan.cluster.server_kind == ServerKind::SavingNode && has(plan, restores_snapshot)
    }),
    (Rule::ServeOnlyByTheRecord, (50, 3), |plan| {
        has(plan, lists) && overlap(plan, parts_from_coordinator, restarts_router)
    }),
    (Rule::RoutesSwitchTogether, (30, 0), |plan| {
        plan.cluster.routers > 1 && has(plan, moves_keys)
    }),
    (Rule::DeletesWaitUntilKnown, (14, 1), |plan| {
        plan.cluster.routers > 1 && plan.cluster.weather != Weather::Calm
    }),
    (Rule::NoticesOnTheServers, (2970, 2), |plan| {
        plan.cluster.routers > 1 && overlap(plan, parts_from_coordinator, parts_from_server)
    }),
    (Rule::CutOffRouterDoesNotRead, (438, 0), |plan| {
        let holds = |what: &What| matches!(what, What::Isolate(Process::Router(_), Link::Holds));
        plan.cluster.routers > 1 && overlap(plan, holds, |what| matches!(what, What::DeletePrefix(_)))
    }),
    (Rule::Epochs, (2289, 0), |plan| {
        plan.cluster.server_kind != ServerKind::Memcached && has(plan, |what| matches!(what, What::Late(..)))
    }),
    (Rule::LateWrites, (1515, 0), |plan| has(plan, sticks)),
    (Rule::LateWritesAreSaved, (1008, 0), |plan| {
        plan.cluster.keeper().is_none() && overlap(plan, sticks, restarts_router)
    }),
    (Rule::OnlyAffectedKeysAreBlocked, (181, 0), |plan| {
        matches!(plan.cluster.weather, Weather::SickRouter(_))
    }),
    (Rule::MovedKeysAreHeld, (108, 0), |plan| {
        plan.cluster.extra == Extra::Ejection || has(plan, moves_keys)
    }),
    (Rule::CopyAgain, (534, 0), |plan| {
        plan.cluster.weather == Weather::Bumpy && overlap(plan, |what| matches!(what, What::Cut(..)), lists)
    }),
    (Rule::RestartContinues, (15, 0), |plan| {
        has(plan, restarts_router) && has(plan, lists)
    }),
    (Rule::LastListWins, (608, 0), |plan| {
        plan.cluster.routers > 1 && overlap(plan, parts_from_coordinator, lists)
    }),
    (Rule::GuardSparesDeadServers, (115, 0), |plan| {
        plan.events.len() <= 3 && has(plan, |what| *what == What::NewAddresses)
    }),
    (Rule::StaleItemsAreNotCopied, (4, 2), |plan| has(plan, lists)),
    (Rule::ReloadRemembersWrites, (38, 0), |plan| {
        plan.cluster.extra == Extra::NearCache
            && has(plan, |what| matches!(what, What::Late(_, Request::Set)))
    }),
    (Rule::FailoverDeletesAtFirstChild, (443, 0), |plan| {
        plan.cluster.extra == Extra::Failover
    }),
    (Rule::NoRouteDropsOwnDeletes, (0, 1), |plan| {
        plan.cluster.extra == Extra::RowsAndRateLimit
    }),
    (Rule::TruncateFollowsChangedKeys, (36, 0), |plan| {
        plan.cluster.extra == Extra::Rows
    }),
    (Rule::KeysAreListedAgain, (25, 0), |plan| {
        plan.cluster.has_rows() && plan.cluster.server_kind == ServerKind::Memcached
    }),
    (Rule::RepeatedListChangesNothing, (15, 0), |plan| {
        matches!(plan.cluster.weather, Weather::Calm | Weather::Bumpy)
    }),
    (Rule::DrainLasts, (24, 0), |plan| {
        has(plan, |what| matches!(what, What::Drain { .. }))
    }),
    (Rule::RestartRemembersEjections, (216, 0), |plan| {
        plan.cluster.extra == Extra::Ejection && has(plan, restarts_router)
    }),
    (Rule::OneThreadWritesFiles, (2, 0), |plan| {
        plan.cluster.extra == Extra::Failover
    }),
    (Rule::WritesGoOnWithoutCoordinator, (45, 0), |plan| {
        plan.cluster.weather == Weather::ReplicaAway
    }),
    (Rule::NoticeNamesKeys, (488, 0), |plan| {
        plan.cluster.weather == Weather::ServerAway
    }),
    (Rule::Refill, (311, 0), |plan| {
        plan.cluster.weather == Weather::Rolling
    }),
    (Rule::DeletesClaim, (518, 1), |plan| plan.cluster.has_copies()),
    (Rule::ChangesClearOtherOwners, (100421, 13), |plan| {
        plan.cluster.has_copies() && has(plan, lists)
    }),
    (Rule::SettingsTravel, (84, 1), |plan| {
        plan.cluster.has_tags && plan.cluster.routers > 1 && has(plan, lists)
    }),
    (Rule::NamesAreAskedAgain, (24, 0), |plan| {
        plan.cluster.names_ttl > Some(Duration::from_secs(60)) && has(plan, moves_name)
    }),
    (Rule::RoutersAgreeOnMachines, (241, 4), |plan| {
        plan.cluster.routers > 1 && has(plan, moves_name)
    }),
    (Rule::RoutersShareContents, (2742, 0), |plan| {
        plan.cluster.keeper().is_some() && has(plan, restores_snapshot) && has(plan, restarts_router)
    }),
    (Rule::StrangersAreLeftAlone, (35, 0), |plan| {
        has(plan, |what| matches!(what, What::Stranger(_)))
    }),
    (Rule::RecordsNeverGoBack, (69, 0), |plan| {
        has(plan, lists)
            && has(plan, |what| {
                matches!(what, What::Restart(Process::Coordinator, _, Folder::Older))
            })
    }),
    (Rule::WritesWaitForEarlierGets, (0, 10), |plan| {
        plan.cluster.weather == Weather::Calm && has(plan, lists)
    }),
    (Rule::ItemsMoveBeforeWrites, (272, 20), |plan| {
        plan.cluster.weather == Weather::Calm && !plan.cluster.has_copies() && has(plan, lists)
    }),
    (Rule::WritesTakeTurns, (32, 0), |plan| {
        plan.cluster.weather == Weather::Calm && plan.cluster.has_copies() && has(plan, lists)
    }),
    (Rule::MissedServersAreAnnouncedFirst, (78, 5), |plan| {
        plan.cluster.routers > 1 && plan.cluster.has_copies() && has(plan, parts_from_server)
    }),
    (Rule::WindowsShrink, (29, 0), |plan| {
        plan.cluster.weather == Weather::Spike
    }),
    (Rule::SecondTriesHaveABudget, (125, 0), |plan| {
        plan.cluster.weather == Weather::Spike && plan.cluster.has_copies()
    }),
    (Rule::RolesAreCleaned, (50000938, 0), |plan| {
        has(plan, lists) && routes_have(plan, "again")
    }),
    (Rule::JoiningServersGetWrites, (50000202, 0), |plan| {
        has(plan, lists) && routes_have(plan, "AllSyncRoute|Pool")
    }),
    (Rule::ScatteredPoolsAreFenced, (50000065, 0), |plan| {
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
    matches!(what, What::Restart(Process::Server(_), _, Folder::Older))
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
