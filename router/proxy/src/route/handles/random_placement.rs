//! RandomPlacementRoute stores each item on a random server and finds it by querying all servers.
//!
//! No keys move when servers join or leave, and no server stays hot. The cost is that every get goes to every
//! server. A set picks a random server, or the next if that fails, and deletes the key on all others. If
//! fewer than `least_share` of the servers reply, the client gets an error with the number that did.

use std::borrow::Cow;
use std::rc::Rc;

use super::all::has_item;
use crate::route::config::check::{Checker, Pool};
use crate::route::engine::task::join_all;
use crate::route::engine::{
    Answer, Blueprint, Breaks, Built, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext,
    Tried,
};
use crate::route::pool::amounts::Share;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest, ReplyFormat, RequestRef};

/// Default share of the servers that must reply.
const LEAST_SHARE: f64 = 0.5;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct RandomPlacement {
    pool: Pool,
    /// Share of the servers that must reply. Default: 0.5.
    least_share: Option<Share>,
}

pub(crate) fn build(settings: RandomPlacement, checker: &mut Checker<'_>) -> Built {
    settings.pool.expect_no_stale_values()?;
    let servers = settings.pool.members();
    if servers.is_empty() {
        return Err(checker.error_in("pool", "needs at least one server"));
    }
    let effect = Effect::All(Effect::each(&servers)).breaks(
        Breaks::Fresh,
        "acknowledges a write that some servers have missed",
        "use a PoolRoute",
    );
    Ok(Blueprint::new(effect, move |builder| {
        Rc::new(RandomPlacementRoute {
            servers: builder.all(&servers),
            least_share: settings.least_share.map_or(LEAST_SHARE, |share| share.0),
        })
    }))
}

struct RandomPlacementRoute {
    servers: Box<[Handle]>,
    /// Share of the servers that must reply, from 0 to 1.
    least_share: f64,
}

impl RandomPlacementRoute {
    /// Returns an error reply with the count if too few servers replied.
    fn enough(&self, replied: usize) -> Result<(), Reply> {
        let of = self.servers.len();
        #[expect(clippy::cast_precision_loss, reason = "numbers of servers")]
        let share = replied as f64 / of as f64;
        if replied > 0 && share >= self.least_share {
            Ok(())
        } else {
            Err(Reply::server_error(&format!("{replied} of {of} servers replied")))
        }
    }

    /// Sends the request to all servers and returns the reply of the one that has the item. The request has
    /// no effect on the others.
    async fn of_the_holder(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        let replies = join_all(cx.ask_all(&self.servers, request)).await;
        let replied = replies.iter().filter(|reply| !reply.failed()).count();
        let lacks = |reply: &Reply| {
            let is_placeholder = reply.is_hit() && !has_item(reply.as_ref());
            reply.failed() || reply.is_miss() || is_placeholder || matches!(reply.kind(), Kind::NotStored)
        };
        let mut replies = replies;
        if let Some(holder) = replies.iter().position(|reply| !lacks(reply)) {
            return replies.swap_remove(holder);
        }
        match self.enough(replied) {
            Ok(()) => {
                let found = replies.into_iter().find(|reply| !reply.failed());
                found.unwrap_or_else(|| Reply::nothing(request))
            }
            Err(too_few) => too_few,
        }
    }

    /// Stores the item on one random server and deletes the key on all others.
    async fn place(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        let count = self.servers.len();
        let start = host::random::below(count);
        let mut last = None;
        for offset in 0..count {
            let chosen = (start + offset) % count;
            if last.is_some() {
                cx.count_failover();
            }
            let stored = cx.ask(&self.servers[chosen], request).await;
            if stored.failed() {
                last = Some(stored);
                continue;
            }
            let Some(delete) = request.delete() else {
                return stored;
            };
            let others = self
                .servers
                .iter()
                .enumerate()
                .filter(|(index, _)| *index != chosen);
            let others = others.map(|(_, server)| server);
            let replies = join_all(cx.ask_all(others, &Rc::new(delete))).await;
            let replied = 1 + replies.iter().filter(|reply| !reply.failed()).count();
            return match self.enough(replied) {
                Ok(()) => stored,
                Err(too_few) => too_few,
            };
        }
        last.unwrap_or_else(|| Reply::nothing(request))
    }

    /// Handles `add`: stores the item only if no server has the key.
    async fn add(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        let Some(peek) = request.get() else {
            return Reply::server_error("this key cannot be added to servers at random");
        };
        let found = self.of_the_holder(&Rc::new(peek), cx).await;
        if found.failed() {
            return found;
        }
        if found.is_hit() {
            return Reply::nothing(request);
        }
        self.place(request, cx).await
    }
}

impl Route for RandomPlacementRoute {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        match &*self.servers {
            [only] => Step::Forward(only),
            _ => Step::Task,
        }
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            match request.op {
                Op::Set => self.place(&request, &cx).await,
                Op::Add => self.add(&request, &cx).await,
                // A meta arithmetic request (`ma`) with the `N` flag would create the item on every server.
                Op::Incr | Op::Decr if request.expect == ReplyFormat::MetaArith && makes_item(&request) => {
                    Reply::server_error("an item cannot be made by ma on servers at random")
                }
                _ => self.of_the_holder(&request, &cx).await,
            }
        })
    }

    fn about(&self, request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(
            if matches!(request.op, Op::Set | Op::Add) {
                "RandomPlacementRoute: any one of these"
            } else {
                "RandomPlacementRoute: all, the first that has the key"
            }
            .into(),
        )
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(self.servers.iter().collect())
    }

    fn holders(&self, _key: &[u8]) -> Option<Vec<&Handle>> {
        Some(self.servers.iter().collect())
    }
}

fn makes_item(request: &OwnedRequest) -> bool {
    request
        .read(
            |single| matches!(single, crate::wire::request::KeyRequest::MetaArith(arith) if arith.vivify.is_some()),
        )
        .unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    fn play(line: &str, says: [&[&str]; 3]) -> String {
        tree(r#""RandomPlacementRoute|R""#).play(line, &[("x", says[0]), ("y", says[1]), ("z", says[2])])
    }

    #[test]
    fn a_get_goes_to_all_servers_and_returns_the_hit() {
        let story = play("get k~", [&["END~"], &["timeout"], &["VALUE k 0 1~x~END~"]]);
        assert!(story.ends_with("=> VALUE k 0 1~x~END~"), "{story}");
        assert!(play("get k~", [&["END~"], &["timeout"], &["END~"]]).ends_with("=> END~"));
        assert!(
            play("get k~", [&["END~"], &["timeout"], &["timeout"]])
                .ends_with("=> SERVER_ERROR 1 of 3 servers replied~"),
            "a miss of a third of the servers is not worth being believed"
        );
        assert!(play("incr k 1~", [&["NOT_FOUND~"], &["6~"], &["timeout"]]).ends_with("=> 6~"));
        assert!(
            play("delete k~", [&["NOT_FOUND~"], &["NOT_FOUND~"], &["DELETED~"]]).ends_with("=> DELETED~")
        );
    }

    #[test]
    fn a_set_leaves_one_copy_on_any_server() {
        let mut places = std::collections::HashSet::new();
        for _ in 0..60 {
            let story = play("set k 0 0 1~x~", [&["store or delete"]; 3]);
            let asked: Vec<&str> = story.lines().filter(|line| !line.starts_with("=>")).collect();
            assert!(asked[0].ends_with(": set k 0 0 1~x~"), "{story}");
            assert_eq!(
                asked.iter().filter(|line| line.ends_with(": delete k~")).count(),
                2,
                "{story}"
            );
            assert!(story.ends_with("=> STORED~"), "{story}");
            places.insert(asked[0].chars().next());
        }
        assert_eq!(places.len(), 3, "over time every server gets some");
    }
}
