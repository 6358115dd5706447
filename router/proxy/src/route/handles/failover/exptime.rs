//! FailoverWithExptimeRoute gives items a short TTL on the failover children (the gutter), so that stale
//! values there expire soon.

use std::time::Duration;

use protocol::Exptime;

use super::{Failover, with_lifetime};
use crate::route::config::check::{Checker, Children};
use crate::route::engine::{Blueprint, Built};
use crate::route::handles::modify_exptime;

/// mcrouter's default for `failover_exptime`, in seconds.
const GUTTER_EXPTIME: i64 = 60;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct FailoverWithExptime {
    normal: Blueprint,
    #[serde(default)]
    failover: Children,
    /// Longest time to live of items that are stored after a failover, in seconds. 0 keeps the time to live of the
    /// request. Default: 60.
    failover_exptime: Option<i64>,
    #[serde(rename = "...")]
    #[schemars(flatten)]
    settings: Failover,
}

pub(crate) fn build(given: FailoverWithExptime, checker: &mut Checker<'_>) -> Built {
    let exptime = given.failover_exptime.unwrap_or(GUTTER_EXPTIME);
    let change = modify_exptime::Change::Min(Exptime(exptime));
    let gutter = given.failover.0.into_iter().map(|child| match exptime {
        0 => child,
        _ => modify_exptime::blueprint(child, change),
    });
    let lifetime = u64::try_from(exptime)
        .ok()
        .filter(|seconds| *seconds > 0)
        .map(Duration::from_secs);
    with_lifetime(
        [given.normal].into_iter().chain(gutter).collect(),
        given.settings,
        lifetime,
        checker,
    )
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    #[test]
    fn items_in_the_gutter_get_a_short_ttl() {
        let route = r#"{"type": "FailoverWithExptimeRoute", "normal": "PoolRoute|A", "failover": "PoolRoute|B",
                        "failover_exptime": 10}"#;
        let tree = tree(route);
        assert_eq!(tree.goes("get k~"), "a?");
        assert_eq!(
            tree.play("set k 0 0 1~x~", &[("a", &["timeout"]), ("b", &["STORED~"])]),
            "a: set k 0 0 1~x~\nb: set k 0 10 1~x~\n=> STORED~"
        );
        assert_eq!(
            tree.play("set k 0 5 1~x~", &[("a", &["STORED~"]), ("b", &["DELETED~"])]),
            "a: set k 0 5 1~x~\nb: delete k~\n=> STORED~"
        );
        assert_eq!(
            tree.play("delete k~", &[("a", &["timeout"]), ("b", &["NOT_FOUND~"])]),
            "a: delete k~\nb: delete k~\n=> NOT_FOUND~"
        );
        for (request, replies) in [("mg k N0~", &["EN~", "HD W~"][..]), ("ma k N600~", &["HD~"])] {
            let story = tree.play(request, &[("a", &["tko", "tko"]), ("b", replies)]);
            assert!(story.contains(&format!("b: {} k N10~", &request[..2])), "{story}");
        }
    }
}
