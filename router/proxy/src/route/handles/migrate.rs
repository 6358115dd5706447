//! MigrateRoute moves keys from one child to another on a schedule. Each key switches at its own time in the
//! second interval.
//!
//! ```text
//!   start ────────── start+interval ────────── start+2·interval
//!   from             each key's own moment      to
//!   └──────────────── deletes to both ─────────┘
//! ```

use std::borrow::Cow;
use std::num::NonZeroU64;
use std::rc::Rc;

use super::all::worst;
use crate::route::config::check::Checker;
use crate::route::engine::task::{join_all, unix};
use crate::route::engine::{
    Answer, Blueprint, Breaks, Built, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext,
    Tried,
};
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest, RequestRef};

/// mcrouter's default for the `interval` of a MigrateRoute, in seconds.
const INTERVAL: u64 = 3600;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Migrate {
    from: Blueprint,
    to: Blueprint,
    /// Start of the move, as a Unix time. From then on, deletes go to both children.
    start_time: u64,
    /// Seconds from the start until the first key moves, and from then on until the last key has moved. Default: 3600.
    interval: Option<NonZeroU64>,
}

pub(crate) fn build(settings: Migrate, _: &mut Checker<'_>) -> Built {
    let schedule = Schedule {
        start: settings.start_time,
        interval: settings.interval.map_or(INTERVAL, NonZeroU64::get),
    };
    let effect = Effect::any([&settings.from, &settings.to]).instead(super::WARM_UP_BOTH);
    let effect = effect.breaks(
        Breaks::Warm,
        "moves keys without their items",
        super::WARM_UP_BOTH,
    );
    Ok(Blueprint::new(effect, move |builder| {
        Rc::new(MigrateRoute {
            from: builder.once(&settings.from),
            to: builder.once(&settings.to),
            schedule,
        })
    }))
}

/// The migration's start as a Unix time, and its interval in seconds.
#[derive(Debug, Clone, Copy)]
struct Schedule {
    start: u64,
    interval: u64,
}

/// Which children receive a request during a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MigrationSide {
    From,
    To,
    Both,
}

impl Schedule {
    fn side(self, op: Op, key: &[u8], now: u64) -> MigrationSide {
        let Self { start, interval } = self;
        if op == Op::Delete {
            return match now {
                now if now < start => MigrationSide::From,
                now if now < start.saturating_add(interval.saturating_mul(2)) => MigrationSide::Both,
                _ => MigrationSide::To,
            };
        }
        let hash = placement::spooky64(placement::hashed_part(key));
        if now < start.saturating_add(interval).saturating_add(hash % interval) {
            MigrationSide::From
        } else {
            MigrationSide::To
        }
    }
}

struct MigrateRoute {
    from: Handle,
    to: Handle,
    schedule: Schedule,
}

impl MigrateRoute {
    fn side(&self, op: Op, key: &[u8]) -> MigrationSide {
        self.schedule.side(op, key, unix().0)
    }
}

impl Route for MigrateRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match self.side(cx.request.op, cx.request.key) {
            MigrationSide::From => Step::Forward(&self.from),
            MigrationSide::To => Step::Forward(&self.to),
            MigrationSide::Both => Step::Task,
        }
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        let both = cx.ask_all([&self.from, &self.to], &request);
        Box::pin(async move { worst(join_all(both).await).unwrap_or_else(|| Reply::nothing(&request)) })
    }

    fn about(&self, request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(format!("MigrateRoute: {:?}", self.side(request.op, request.key)).into())
    }

    fn possible_children(&self, request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(match self.side(request.op, request.key) {
            MigrationSide::From => vec![&self.from],
            MigrationSide::To => vec![&self.to],
            MigrationSide::Both => vec![&self.from, &self.to],
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{MigrationSide, Schedule};
    use crate::route::tree::testing::tree;
    use crate::wire::request::Op;

    #[test]
    fn each_key_moves_once_and_its_deletes_reach_both_meanwhile() {
        let schedule = Schedule {
            start: 1000,
            interval: 100,
        };
        for (now, delete) in [
            (999, MigrationSide::From),
            (1000, MigrationSide::Both),
            (1199, MigrationSide::Both),
            (1200, MigrationSide::To),
        ] {
            assert_eq!(schedule.side(Op::Delete, b"k", now), delete, "{now}");
        }
        let moved = |now| {
            let keys = (0..1000).map(|key| format!("key{key}"));
            keys.filter(|key| schedule.side(Op::Get, key.as_bytes(), now) == MigrationSide::To)
                .count()
        };
        assert_eq!((moved(1099), moved(1200)), (0, 1000));
        let (quarter, half) = (moved(1124), moved(1149));
        assert!(
            (180..320).contains(&quarter) && (420..580).contains(&half),
            "{quarter} {half}"
        );
        for key in (0..100).map(|key| format!("key{key}")) {
            let mut sides = (1000..1300).map(|now| schedule.side(Op::Set, key.as_bytes(), now));
            assert!(sides.by_ref().find(|side| *side == MigrationSide::To).is_some());
            assert!(
                sides.all(|side| side == MigrationSide::To),
                "{key} does not move back"
            );
        }
    }

    #[test]
    fn before_and_after_it_is_one_child_the_fast_way() {
        let route = |start: u64| {
            format!(
                r#"{{"type": "MigrateRoute", "from": "PoolRoute|A", "to": "PoolRoute|B", "start_time": {start}}}"#
            )
        };
        assert_eq!(tree(&route(4_000_000_000)).goes("delete k~"), "a");
        assert_eq!(tree(&route(1)).goes("get k~"), "b");
        let now = crate::route::engine::task::unix().0;
        let story = tree(&route(now - 10)).play("delete k~", &[("a", &["DELETED~"]), ("b", &["timeout"])]);
        assert!(story.ends_with("=> timeout"), "the worse of both: {story}");
    }
}
