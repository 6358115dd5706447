//! L1L2CacheRoute puts a small pool in front of a large one. A get that misses in L1 reads L2, and the item
//! is copied to L1 under a placeholder. As in mcrouter, writes and deletes go to L1 only. The application must keep
//! L2 up to date, and must write L2 first.
//!
//! With `ncacheExptime` and `ncacheUpdatePeriod`, L1 also caches L2's misses, as negative items with a
//! special flag.

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use protocol::Exptime;

use super::all::fill::{FillRoute, places, writes};
use crate::route::config::check::Checker;
use crate::route::engine::{
    Answer, Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::route::pool::copy::{Found, Placeholder, fetch, without_placeholder};
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest, ReplyFormat, RequestRef, Value};

/// mcrouter's client flag and value for a negative item, which caches a miss.
const NEGATIVE: u32 = 0x1_0000;
const NEGATIVE_VALUE: &[u8] = b"ncache";

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct L1L2Cache {
    l1: Blueprint,
    l2: Blueprint,
    /// Time to live of items that are copied to `l1`, in seconds.
    #[serde(rename = "upgradingL1Exptime")]
    exptime: i64,
    /// How long `l1` remembers that `l2` does not have a key, in seconds. 0 means without limit.
    #[serde(rename = "ncacheExptime", default)]
    negative_exptime: i64,
    /// Number of gets after which `l2` is asked again for a key that it did not have. 0 asks it every time.
    #[serde(rename = "ncacheUpdatePeriod", default)]
    negative_period: usize,
}

pub(crate) fn build(given: L1L2Cache, _: &mut Checker<'_>) -> Built {
    let settings = Settings {
        exptime: Exptime(given.exptime),
        negative_exptime: Exptime(given.negative_exptime),
        negative_period: given.negative_period,
    };
    let effect = Effect::split(&Effect::any([&given.l1, &given.l2]), &Effect::to(&given.l1))
        .instead(super::WARM_UP_BOTH);
    Ok(Blueprint::new(effect, move |builder| {
        let l1 = builder.once(&given.l1);
        let l2 = builder.once(&given.l2);
        let refresh = Rc::new(RefreshRoute {
            l1: Rc::clone(&l1),
            l2: Rc::clone(&l2),
            settings,
        });
        let replicas = Rc::new(FillRoute {
            from: Rc::clone(&l2),
            to: Rc::clone(&l1),
            exptime: Some(settings.exptime),
        });
        Rc::new(L1L2CacheRoute {
            writes: writes(&l1),
            l1,
            l2,
            settings,
            replicas,
            refresh,
            until_refresh: Cell::new(settings.negative_period),
        })
    }))
}

#[derive(Debug, Clone, Copy)]
struct Settings {
    /// Exptime of items copied from L2 to L1.
    exptime: Exptime,
    negative_exptime: Exptime,
    /// After this many hits on misses that are cached in L1, L2 is read again. 0 means that misses are not
    /// cached.
    negative_period: usize,
}

struct L1L2CacheRoute {
    l1: Handle,
    /// The route to L1 for commands that change items.
    writes: Handle,
    l2: Handle,
    settings: Settings,
    /// The route that copies missing items from L2 to L1.
    replicas: Handle,
    refresh: Handle,
    until_refresh: Cell<usize>,
}

impl Settings {
    /// Returns the value to store in L1 for what [`fetch`] found in L2, if any.
    fn to_keep(self, l2: &Result<Found, Reply>) -> Option<Value> {
        let remembered = match l2 {
            Ok(found) => return found.value(Some(self.exptime)),
            Err(reply) => reply.is_miss() && self.negative_period > 0,
        };
        remembered.then(|| {
            (
                NEGATIVE,
                self.negative_exptime,
                Bytes::from_static(NEGATIVE_VALUE),
            )
        })
    }
}

impl L1L2CacheRoute {
    /// Continues a get after L1 replied with a miss, an error, a placeholder or a negative item. `l1` is that
    /// reply.
    async fn read(self: Rc<Self>, l1: Option<Reply>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        if l1.is_some_and(|l1| l1.is_hit() && !l1.as_ref().may_be_placeholder()) {
            let left = self.until_refresh.get();
            if self.settings.negative_period > 0 {
                if left <= 1 {
                    self.until_refresh.set(self.settings.negative_period);
                    cx.detach(&self.refresh, &request);
                } else {
                    self.until_refresh.set(left - 1);
                }
            }
            return Reply::nothing(&request);
        }
        if places(&self.l1, &request).len() > 1 {
            // If L1 stores the key on several servers, one placeholder cannot guard the copy. Use the route
            // that copies items instead, and do not cache a miss.
            let l2 = cx.ask(&self.l2, &request).await;
            if l2.is_hit() {
                cx.detach(&self.replicas, &request);
            }
            return l2;
        }
        let Some(placeholder) = Placeholder::of_missing(&self.l1, &request, &cx).await else {
            return cx.ask(&self.l2, &request).await;
        };
        // A classic reply does not show whether the item is marked stale, so the copy to L1 reads the item from
        // L2 separately.
        let asked = (request.op != Op::Get).then(|| cx.ask(&self.l2, &request));
        let l2 = fetch(&self.l2, &request, &cx).await;
        if let Some(end) = placeholder.end(&request, self.settings.to_keep(&l2).as_ref(), &cx) {
            cx.detach(&self.l1, &Rc::new(end));
        }
        match (asked, l2) {
            (Some(asked), _) => asked.await,
            (None, Ok(found)) => Reply::hit(&request, &found.item),
            (None, Err(reply)) if reply.failed() => reply,
            (None, Err(_)) => Reply::nothing(&request),
        }
    }

    /// Handles `mg`. The reply must come from a server, so after a miss this fills L1 and reads L1 again.
    async fn read_meta(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        if self.settings.negative_period > 0
            && let Ok(found) = fetch(&self.l1, &request, &cx).await
            && found.item.flags & NEGATIVE != 0
        {
            return Reply::nothing(&request);
        }
        let l1 = cx.ask(&self.l1, &request).await;
        let l1 = without_placeholder(l1, &self.l1, &request, &cx).await;
        if !l1.is_miss() && !l1.failed() {
            return l1;
        }
        cx.ask(&self.replicas, &request).await;
        let l1 = cx.ask(&self.l1, &request).await;
        without_placeholder(l1, &self.l1, &request, &cx).await
    }
}

impl Route for L1L2CacheRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match (cx.request.expect, cx.last) {
            (ReplyFormat::Retrieval, None) => Step::Try(&self.l1),
            (ReplyFormat::Retrieval, Some(l1))
                if l1.client_flags().is_some_and(|flags| flags & NEGATIVE == 0)
                    && !l1.may_be_placeholder() =>
            {
                Step::Accept
            }
            (ReplyFormat::Retrieval, Some(_)) | (ReplyFormat::MetaGet, _) => Step::Task,
            _ => Step::Forward(&self.writes),
        }
    }

    fn task(self: Rc<Self>, tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        if request.expect == ReplyFormat::MetaGet {
            Box::pin(self.read_meta(request, cx))
        } else {
            Box::pin(self.read(tried.last, request, cx))
        }
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("L1L2CacheRoute: L1. Gets that miss there go to L2".into())
    }

    fn possible_children(&self, request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        let mut asked = vec![&self.l1];
        asked.extend(request.op.is_get().then_some(&self.l2));
        Some(asked)
    }

    fn holders(&self, _key: &[u8]) -> Option<Vec<&Handle>> {
        Some(vec![&self.l2, &self.l1])
    }
}

/// A route that reads L2 again for a key whose miss is cached in L1, and updates L1.
struct RefreshRoute {
    l1: Handle,
    l2: Handle,
    settings: Settings,
}

impl Route for RefreshRoute {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let Some(look) = request.read_metadata() else {
                return Reply::nothing(&request);
            };
            // The item that caches the miss needs no extra placeholder to guard the update, because any write
            // to L1 changes its cas unique.
            let ended = cx.connections_ended();
            let known = cx.ask(&self.l1, &Rc::new(look)).await;
            let is_negative = known
                .meta_flag(b'f')
                .is_some_and(|flags| flags & u64::from(NEGATIVE) != 0);
            if !is_negative {
                return known;
            }
            let Some(cas) = known.meta_flag(b'c') else {
                return known;
            };
            let l2 = fetch(&self.l2, &request, &cx).await;
            let Some(value) = self.settings.to_keep(&l2) else {
                return known;
            };
            match Placeholder::new(cas, ended).end(&request, Some(&value), &cx) {
                Some(end) => cx.ask(&self.l1, &Rc::new(end)).await,
                None => known,
            }
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    fn route(settings: &str) -> String {
        format!(
            r#"{{"type": "L1L2CacheRoute", "l1": "PoolRoute|A", "l2": "PoolRoute|B", "upgradingL1Exptime": 60{settings}}}"#
        )
    }

    /// What L1 replies when the router stores a placeholder for a missing key, and the requests that this
    /// adds to the test's transcript.
    const TAKES: [&str; 2] = ["EN~", "HD c92~"];
    const PLACEHOLDER: &str = "a: mg k f~\na: ms k 0 ME F1213355080 T5 c~~\n";

    #[test]
    fn what_l1_lacks_comes_from_l2_and_stays_for_a_while() {
        let play =
            |line: &str, l1: &[&str], l2: &[&str]| tree(&route("")).play(line, &[("a", l1), ("b", l2)]);
        assert_eq!(
            play("get k~", &["END~", TAKES[0], TAKES[1], "HD~"], &["VA 1 t9 f7~x~"]),
            format!("a: get k~\n{PLACEHOLDER}b: mg k t f v~\n=> VALUE k 7 1~x~END~\na: ms k 1 C92 F7 T60~x~")
        );
        assert_eq!(
            play("get k~", &["END~", TAKES[0], TAKES[1], "HD~"], &["EN~"]),
            format!("a: get k~\n{PLACEHOLDER}b: mg k t f v~\n=> END~\na: md k C92~")
        );
        assert_eq!(
            play(
                "get k~",
                &["VALUE k 1213355080 0~~END~", "HD f1213355080~"],
                &["VALUE k 7 1~x~END~"]
            ),
            "a: get k~\na: mg k f~\nb: get k~\n=> VALUE k 7 1~x~END~",
            "somebody else is at it"
        );
        assert_eq!(
            play(
                "mg k c v~",
                &["EN~", TAKES[0], TAKES[1], "HD~", "VA 1 c5~x~"],
                &["VA 1 t9 f7~x~"]
            ),
            format!(
                "a: mg k c v~\n{PLACEHOLDER}b: mg k t f v~\na: ms k 1 C92 F7 T60~x~\na: mg k c v~\n=> VA 1 c5~x~"
            )
        );
        assert_eq!(tree(&route("")).goes("set k 0 0 1~x~"), "a");
        assert_eq!(tree(&route("")).goes("delete k~"), "a");
    }

    #[test]
    fn nothing_is_appended_to_a_placeholder() {
        let play = |l1: &[&str]| tree(&route("")).play("append k 0 0 1~x~", &[("a", l1)]);
        assert_eq!(play(&["EN~"]), "a: mg k c f s~\n=> NOT_STORED~");
        // No item has the largest cas unique, so that append only waits for the writes before it.
        let placeholder = "HD c6 f1213355080 s0~";
        let twice = "a: mg k c f s~\na: ms k 1 MA C18446744073709551615~x~\na: mg k c f s~\n";
        assert_eq!(
            play(&["HD c5 f0 s1~", "EX~", placeholder, "EX~", placeholder]),
            format!("a: mg k c f s~\na: ms k 1 MA C5~x~\n{twice}=> NOT_STORED~")
        );
        assert_eq!(
            play(&[placeholder, "EX~", "HD c7 f0 s1~", "HD~"]),
            format!("{twice}a: ms k 1 MA C7~x~\n=> STORED~")
        );
        assert_eq!(
            play(&["HD c5 f0 s1~", "HD~"]),
            "a: mg k c f s~\na: ms k 1 MA C5~x~\n=> STORED~"
        );
    }

    #[test]
    fn a_miss_is_cached_and_refreshed_periodically() {
        let tree = tree(&route(r#", "ncacheExptime": 5, "ncacheUpdatePeriod": 2"#));
        let negative = "VALUE k 65536 6~ncache~END~";
        let looked_at = "HD c5 f65536 s6~";
        assert_eq!(
            tree.play(
                "get k~",
                &[("a", &["END~", TAKES[0], TAKES[1], "HD~"]), ("b", &["EN~"])]
            ),
            format!("a: get k~\n{PLACEHOLDER}b: mg k t f v~\n=> END~\na: ms k 6 C92 F65536 T5~ncache~")
        );
        assert_eq!(tree.play("get k~", &[("a", &[negative])]), "a: get k~\n=> END~");
        assert_eq!(
            tree.play(
                "get k~",
                &[("a", &[negative, looked_at, "HD~"]), ("b", &["VA 1 t9 f7~x~"])]
            ),
            "a: get k~\n=> END~\na: mg k c f s~\nb: mg k t f v~\na: ms k 1 C5 F7 T60~x~"
        );
        assert_eq!(
            tree.play("gat 9 k~", &[("a", &[negative])]),
            "a: gat 9 k~\n=> END~"
        );
        assert_eq!(
            tree.play("gat 9 k~", &[("a", &[negative, "HD c5 f7 s1~"])]),
            "a: gat 9 k~\n=> END~\na: mg k c f s~",
            "somebody has written it since"
        );
    }
}
