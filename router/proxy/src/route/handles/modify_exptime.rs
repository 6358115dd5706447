//! ModifyExptimeRoute changes the exptime of requests. Deletes pass unchanged.

use std::borrow::Cow;
use std::rc::Rc;

use protocol::{Expiry, Exptime, UnixSeconds};

use crate::route::config::check::Checker;
use crate::route::engine::task::unix;
use crate::route::engine::{Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::wire::request::{Op, RequestRef};

/// How a request's exptime is changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Set(Exptime),
    /// Use the earlier of this exptime and the request's. 0 means never.
    Min(Exptime),
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct ModifyExptime {
    target: Blueprint,
    /// New time to live in seconds, or a Unix time, as in a request.
    exptime: i64,
    #[serde(default)]
    action: Action,
}

/// What happens to the time to live of the request: `set` replaces it, `min` keeps it if it is shorter. Default: `set`.
#[derive(Default, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Action {
    /// Replace it.
    #[default]
    Set,
    /// Use the earlier of the two times.
    Min,
}

pub(crate) fn build(settings: ModifyExptime, _: &mut Checker<'_>) -> Built {
    let exptime = Exptime(settings.exptime);
    Ok(match settings.action {
        Action::Set => blueprint(settings.target, Change::Set(exptime)),
        // With the action `min` and the exptime "never", no request would change, so leave this handle out of
        // the route tree.
        Action::Min if exptime == Exptime::NEVER => settings.target,
        Action::Min => blueprint(settings.target, Change::Min(exptime)),
    })
}

/// Wraps `target` so that `change` is applied to each exptime.
pub(crate) fn blueprint(target: Blueprint, change: Change) -> Blueprint {
    Blueprint::new(Effect::to(&target), move |builder| {
        Rc::new(ModifyExptimeRoute {
            target: builder.once(&target),
            change,
        })
    })
}

impl Change {
    fn of(self, exptime: Exptime, now: UnixSeconds) -> Exptime {
        match self {
            Self::Set(exptime) => exptime,
            Self::Min(most) => match (exptime.expiry(now), most.expiry(now)) {
                (_, Expiry::Never) | (Expiry::Immediately, _) => exptime,
                (Expiry::Never, _) | (_, Expiry::Immediately) => most,
                (Expiry::At(asked), Expiry::At(latest)) if asked <= latest => exptime,
                (Expiry::At(_), Expiry::At(_)) => most,
            },
        }
    }
}

struct ModifyExptimeRoute {
    target: Handle,
    change: Change,
}

/// Whether requests with this operation can carry an exptime. A meta get that changes the TTL counts as
/// `gat`.
const fn has_exptime(op: Op) -> bool {
    !matches!(op, Op::Get | Op::Gets | Op::Delete)
}

impl Route for ModifyExptimeRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        // A limit also holds for the item that the flag `N` creates.
        let is_limit = matches!(self.change, Change::Min(_));
        if !(has_exptime(cx.request.op) || is_limit && cx.request.asks_for_lease()) {
            return Step::Forward(&self.target);
        }
        let now = unix();
        let change = |exptime| self.change.of(exptime, now);
        let request = cx.request.owned().with_exptime(change);
        let limited = is_limit.then(|| request.with_vivify(change)).flatten();
        Step::Rewrite(Rc::new(limited.unwrap_or(request)), &self.target)
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(
            match self.change {
                Change::Set(Exptime(seconds)) => format!("ModifyExptimeRoute: {seconds} s"),
                Change::Min(Exptime(seconds)) => format!("ModifyExptimeRoute: at most {seconds} s"),
            }
            .into(),
        )
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    fn asked(settings: &str, line: &str) -> String {
        let route = format!(r#"{{"type": "ModifyExptimeRoute", "target": "PoolRoute|A", {settings}}}"#);
        let reply = if line.starts_with("ms") { "HD~" } else { "STORED~" };
        let story = tree(&route).play(line, &[("a", &[reply])]);
        story.lines().next().expect("asked").to_owned()
    }

    #[test]
    fn expiries_are_set_or_shortened() {
        for (settings, line, sent) in [
            (r#""exptime": 60"#, "set k 0 0 1~x~", "set k 0 60 1~x~"),
            (r#""exptime": 0"#, "set k 0 9 1~x~", "set k 0 0 1~x~"),
            (r#""exptime": -1, "action": "set""#, "ms k 1~x~", "ms k 1 T-1~x~"),
            (
                r#""exptime": 60, "action": "min""#,
                "set k 0 0 1~x~",
                "set k 0 60 1~x~",
            ),
            (
                r#""exptime": 60, "action": "min""#,
                "set k 0 59 1~x~",
                "set k 0 59 1~x~",
            ),
            (
                r#""exptime": 60, "action": "min""#,
                "set k 0 61 1~x~",
                "set k 0 60 1~x~",
            ),
            (
                r#""exptime": 60, "action": "min""#,
                "set k 0 -1 1~x~",
                "set k 0 -1 1~x~",
            ),
            (
                r#""exptime": 60, "action": "min""#,
                "set k 0 2000000000 1~x~",
                "set k 0 60 1~x~",
            ),
            (
                r#""exptime": 0, "action": "min""#,
                "set k 0 9 1~x~",
                "set k 0 9 1~x~",
            ),
        ] {
            assert_eq!(asked(settings, line), format!("a: {sent}"), "{settings}");
        }
        let route = r#"{"type": "ModifyExptimeRoute", "target": "PoolRoute|A", "exptime": 5}"#;
        assert_eq!(tree(route).goes("get k~"), "a");
        assert_eq!(tree(route).goes("delete k~"), "a");
    }
}
