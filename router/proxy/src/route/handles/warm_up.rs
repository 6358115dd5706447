//! WarmUpRoute puts a cold pool in front of a warm one. After a miss in the cold pool, it reads the warm pool
//! and copies the item with its flags and remaining TTL.
//!
//! A plain get returns the warm pool's item, and the cold pool is filled in the background. Some replies must
//! come from the cold pool: those with a cas unique, a touch or `mg` flags. For these, the cold pool is
//! filled first and read again.
//!
//! Writes and deletes go to the cold pool. As in mcrouter, the application must deal with old values in the
//! warm pool. With `"deletes": "both"`, the router deletes the key there before each write.

use std::borrow::Cow;
use std::rc::Rc;

use protocol::Exptime;

use super::all::fill::{FillRoute, writes};
use super::all::worst_failure_or_first;
use crate::route::config::check::Checker;
use crate::route::engine::{
    Answer, Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::route::pool::copy::{fetch, without_placeholder};
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest, ReplyFormat, RequestRef};

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct WarmUp {
    cold: Blueprint,
    warm: Blueprint,
    /// Time to live of the copies, in seconds. Default: that of the item.
    exptime: Option<i64>,
    #[serde(default)]
    deletes: Deletes,
}

/// Where deletes go: `cold` or `both`. With `both`, every write also deletes the key in `warm` first, so that its old
/// value does not return. Default: `cold`. mcrouter does not have this setting.
#[derive(Clone, Copy, PartialEq, Eq, Default, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Deletes {
    #[default]
    Cold,
    Both,
}

pub(crate) fn build(settings: WarmUp, _: &mut Checker<'_>) -> Built {
    let both = Effect::All(Effect::each([&settings.cold, &settings.warm]));
    let effect = match settings.deletes {
        Deletes::Both => both,
        Deletes::Cold => {
            Effect::split(&both, &Effect::to(&settings.cold)).instead("add \"deletes\": \"both\"")
        }
    };
    Ok(Blueprint::new(effect, move |builder| {
        let cold = builder.once(&settings.cold);
        let warm = builder.once(&settings.warm);
        let replicas = Rc::new(FillRoute {
            from: Rc::clone(&warm),
            to: Rc::clone(&cold),
            exptime: settings.exptime.map(Exptime),
        });
        Rc::new(WarmUpRoute {
            writes: writes(&cold),
            cold,
            warm,
            replicas,
            deletes: settings.deletes,
        })
    }))
}

struct WarmUpRoute {
    cold: Handle,
    /// The route to the cold pool for commands that change items.
    writes: Handle,
    warm: Handle,
    /// The route that copies items from the warm pool to the cold pool.
    replicas: Handle,
    deletes: Deletes,
}

impl WarmUpRoute {
    fn writes_both(&self, op: Op) -> bool {
        self.deletes == Deletes::Both && !op.is_get() && op != Op::Touch
    }

    /// Deletes the key in the warm pool, then writes to the cold pool. This order keeps a concurrent copy
    /// from undoing the write. If the warm server is down, a pending delete blocks reads of the key there,
    /// and the write proceeds.
    async fn write(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let Some(delete) = request.delete() else {
            return Reply::nothing(&request);
        };
        let warm = cx.ask(&self.warm, &Rc::new(delete)).await;
        let is_delete = request.op == Op::Delete;
        if warm.failed() && !warm.is_pending() && !is_delete {
            // The delete in `warm` failed, so fail the write. Otherwise the old value could later be copied
            // over the new one.
            return warm;
        }
        let cold = cx.ask(&self.writes, &request).await;
        match (is_delete, warm.failed()) {
            (true, true) => {
                worst_failure_or_first(vec![cold, warm]).unwrap_or_else(|| Reply::nothing(&request))
            }
            (true, false) if request.expect == ReplyFormat::Delete && warm.is_hit() && cold.is_miss() => warm,
            _ => cold,
        }
    }

    /// Continues a get after the cold pool returned a miss, an error, or what may be the empty
    /// placeholder of a copy in progress.
    async fn read(self: Rc<Self>, tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let cold = tried.last.unwrap_or_else(|| Reply::nothing(&request));
        let cold = without_placeholder(cold, &self.cold, &request, &cx).await;
        if !cold.is_miss() && !cold.failed() {
            return cold;
        }
        let found = match fetch(&self.warm, &request, &cx).await {
            Ok(found) => found,
            // The cold pool failed but the warm pool missed, so return a miss.
            Err(warm) if cold.failed() && !warm.failed() => return Reply::nothing(&request),
            Err(_) => return cold,
        };
        if request.op == Op::Get && request.expect == ReplyFormat::Retrieval {
            cx.detach(&self.replicas, &request);
            return Reply::hit(&request, &found.item);
        }
        cx.ask(&self.replicas, &request).await;
        let cold = cx.ask(&self.cold, &request).await;
        without_placeholder(cold, &self.cold, &request, &cx).await
    }
}

impl Route for WarmUpRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        if self.writes_both(cx.request.op) {
            return Step::Task;
        }
        if cx.request.expect == ReplyFormat::MetaDebug {
            return Step::Forward(&self.cold);
        }
        if !cx.request.op.is_get() {
            return Step::Forward(&self.writes);
        }
        match cx.last {
            None if matches!(cx.request.op, Op::Gat | Op::Gats) => Step::Try(&self.writes),
            None => Step::Try(&self.cold),
            Some(cold) if cold.is_miss() || cold.failed() || cold.may_be_placeholder() => Step::Task,
            Some(_) => Step::Accept,
        }
    }

    fn task(self: Rc<Self>, tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        if self.writes_both(request.op) {
            Box::pin(self.write(request, cx))
        } else {
            Box::pin(self.read(tried, request, cx))
        }
    }

    fn about(&self, request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(
            if self.writes_both(request.op) {
                "WarmUpRoute: deleted in warm, then cold"
            } else {
                "WarmUpRoute: cold. Gets that miss there go to warm"
            }
            .into(),
        )
    }

    fn possible_children(&self, request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        if self.writes_both(request.op) {
            return Some(vec![&self.warm, &self.cold]);
        }
        let mut asked = vec![&self.cold];
        asked.extend(request.op.is_get().then_some(&self.warm));
        Some(asked)
    }

    fn holders(&self, _key: &[u8]) -> Option<Vec<&Handle>> {
        Some(vec![&self.warm, &self.cold])
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    fn play(settings: &str, line: &str, cold: &[&str], warm: &[&str]) -> String {
        let route =
            format!(r#"{{"type": "WarmUpRoute", "cold": "PoolRoute|A", "warm": "PoolRoute|B"{settings}}}"#);
        tree(&route).play(line, &[("a", cold), ("b", warm)])
    }

    /// What the cold pool replies while an item is copied to it, and the requests that the copy adds to the
    /// test's transcript.
    const COPIED: [&str; 3] = ["EN~", "HD c92~", "HD~"];
    const COPY: &str = "a: mg k f~\na: ms k 0 ME F1213355080 T5 c~~\nb: mg k t f v~\na: ms k 1 C92 F7 T";

    #[test]
    fn what_the_cold_pool_lacks_is_answered_and_copied_with_flags_and_ttl() {
        let lacks = ["END~", COPIED[0], COPIED[1], COPIED[2]];
        assert_eq!(
            play("", "get k~", &lacks, &["VA 1 t-1 f7~x~"]),
            format!("a: get k~\nb: mg k t f v~\n=> VALUE k 7 1~x~END~\n{COPY}0~x~")
        );
        assert!(
            play(r#", "exptime": 5"#, "get k~", &lacks, &["VA 1 t90 f7~x~"])
                .ends_with(&format!("{COPY}5~x~"))
        );
        assert_eq!(
            play("", "get k~", &["VALUE k 0 1~x~END~"], &[]),
            "a: get k~\n=> VALUE k 0 1~x~END~"
        );
        assert_eq!(
            play("", "get k~", &["END~"], &["EN~"]),
            "a: get k~\nb: mg k t f v~\n=> END~"
        );
        assert!(
            play("", "get k~", &lacks, &["VA 1 t0 f7~x~"]).ends_with("\na: md k C92~"),
            "what has no second left is not made to live for ever"
        );
    }

    /// The configuration that mcrouter's authors recommend for two replicas of which one has restarted.
    #[test]
    fn a_replica_that_lacks_an_item_is_given_it_and_the_others_keep_theirs() {
        let route = r#"{"type": "WarmUpRoute", "warm": "MissFailoverRoute|Pool|AB",
                        "cold": {"type": "OperationSelectorRoute", "operation_policies": {"get": "PoolRoute|A"},
                                 "default_policy": "AllSyncRoute|Pool|AB"}}"#;
        let (item, there) = ("VA 1 t-1 f7~x~", "HD f7~");
        let story = tree(route).play(
            "get k~",
            &[
                ("a", &["END~", "EN~", "EN~", "HD c92~", "EN~", "HD~"]),
                ("b", &[item, there, item]),
            ],
        );
        assert!(story.contains("=> VALUE k 7 1~x~END~"), "{story}");
        assert!(story.ends_with("a: ms k 1 C92 F7 T0~x~"), "{story}");
        assert!(!story.contains("b: ms"), "{story}");
    }

    #[test]
    fn a_placeholder_is_not_returned_as_a_value() {
        assert_eq!(
            play(
                "",
                "get k~",
                &["VALUE k 1213355080 0~~END~", "HD f1213355080~"],
                &["VA 1 t90 f7~x~"]
            ),
            "a: get k~\nb: mg k t f v~\n=> VALUE k 7 1~x~END~\na: mg k f~"
        );
        assert_eq!(
            play("", "mg k v~", &["VA 0~~", "HD f0~", "VA 0~~"], &[]),
            "a: mg k v~\na: mg k f~\na: mg k v~\n=> VA 0~~",
            "but an empty one is"
        );
    }

    #[test]
    fn an_answer_that_has_to_be_the_cold_pools_own_is_asked_of_it_again() {
        let lacks = |last| ["END~", COPIED[0], COPIED[1], COPIED[2], last];
        assert_eq!(
            play(
                "",
                "gets k~",
                &lacks("VALUE k 7 1 12~x~END~"),
                &["VA 1 t-1 f7~x~"]
            ),
            format!("a: gets k~\nb: mg k t f v~\n{COPY}0~x~\na: gets k~\n=> VALUE k 7 1 12~x~END~")
        );
        assert_eq!(
            play(
                "",
                "mg YSBi b v c~",
                &["EN~", COPIED[0], COPIED[1], COPIED[2], "VA 1 c12~x~"],
                &["VA 1 t-1 f7~x~"]
            ),
            "a: mg YSBi b v c~\nb: mg YSBi b t f v~\na: mg YSBi b f~\na: ms YSBi 0 b ME F1213355080 T5 c~~\n\
             b: mg YSBi b t f v~\na: ms YSBi 1 b C92 F7 T0~x~\na: mg YSBi b v c~\n=> VA 1 c12~x~"
        );
    }

    #[test]
    fn a_dead_pool_is_no_error_as_long_as_the_other_answers() {
        assert!(play("", "get k~", &["timeout"], &["VA 1 t9 f7~x~"]).contains("=> VALUE k 7 1~x~END~"));
        assert!(play("", "get k~", &["END~"], &["timeout"]).ends_with("=> END~"));
        assert!(play("", "get k~", &["timeout"], &["EN~"]).ends_with("=> END~"));
        assert!(play("", "get k~", &["timeout"], &["timeout"]).ends_with("=> timeout"));
    }

    #[test]
    fn a_warm_pool_too_old_for_meta_commands_is_read_and_not_copied_without_an_exptime() {
        let found = "VALUE k 7 1~x~END~";
        let warm: &[&str] = &["ERROR~", found, "ERROR~", found];
        let cold = ["END~", COPIED[0], COPIED[1], COPIED[2]];
        assert!(
            play("", "get k~", &cold, warm)
                .starts_with("a: get k~\nb: mg k t f v~\nb: get k~\n=> VALUE k 7 1~x~END~")
        );
        assert!(play("", "get k~", &cold, warm).ends_with("a: md k C92~"));
    }

    #[test]
    fn a_write_deletes_in_the_warm_pool_before_it_reaches_the_cold_pool() {
        let both = ", \"deletes\": \"both\"";
        assert_eq!(
            play(both, "delete k~", &["NOT_FOUND~"], &["DELETED~"]),
            "b: delete k~\na: delete k~\n=> DELETED~"
        );
        assert_eq!(
            play(both, "set k 0 0 1~x~", &["STORED~"], &["DELETED~"]),
            "b: delete k~\na: set k 0 0 1~x~\n=> STORED~"
        );
    }

    #[test]
    fn while_the_warm_server_is_down_the_cold_one_takes_every_write() {
        let both = ", \"deletes\": \"both\"";
        for (line, cold, warm, answer) in [
            ("delete k~", "DELETED~", "timeout", "timeout"),
            ("delete k~", "SERVER_ERROR no~", "timeout", "SERVER_ERROR no~"),
            ("set k 0 0 1~x~", "STORED~", "timeout", "STORED~"),
            ("cas k 0 0 1 5~x~", "NOT_FOUND~", "timeout", "NOT_FOUND~"),
        ] {
            assert_eq!(
                play(both, line, &[cold], &[warm]),
                format!("b: delete k~\na: {line}\n=> {answer}")
            );
        }
        assert_eq!(
            play(both, "set k 0 0 1~x~", &["STORED~"], &["SERVER_ERROR no~"]),
            "b: delete k~\n=> SERVER_ERROR no~",
            "nothing is pending there: the old value could come back"
        );
    }

    #[test]
    fn writes_are_the_cold_pools() {
        let route = r#"{"type": "WarmUpRoute", "cold": "PoolRoute|A", "warm": "PoolRoute|B"}"#;
        assert_eq!(tree(route).goes("set k 0 0 1~x~"), "a");
        assert_eq!(tree(route).goes("delete k~"), "a");
    }
}
