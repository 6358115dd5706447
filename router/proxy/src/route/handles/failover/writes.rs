//! Keeps the children of a failover route from holding a stale value.
//!
//! | a write | then |
//! |---|---|
//! | goes to a later child, a gutter | its key is first recorded in [`GutterKeys`](invalidation::gutter_keys::GutterKeys) |
//! | is answered there | the children that failed, and other gutters that may hold the key, delete it |
//! | is answered by the first child | the gutters delete the key if it is recorded, or if another router has set its [mark](invalidation::FailoverMark) |
//! | may have reached a child | only a `set`, an `add`, a `touch` and a delete go on. They must not undo a later write, so with a coordinator the first two only delete the key |
//! | fails, or may not fail over | the gutters delete the key all the same, because a pending delete can stand for the write |
//!
//! An `mg` with `N` that misses at a gutter makes a placeholder there, so its key is recorded like that of a write.
//!
//! The client gets its reply after these deletes. A child that is down gets a pending delete. If a delete at a gutter
//! is neither done nor saved, the write fails.

use std::cell::OnceCell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use invalidation::AckOutcome;
use invalidation::gutter_keys::{Gutter, GutterWrite};
use servers::server::FailureReply;

use super::FailoverRoute;
use super::gutters::way_of;
use crate::route::engine::own_deletes::least_done;
use crate::route::engine::{TaskContext, Tried};
use crate::route::pool::held::is_done;
use crate::wire::failure::UpstreamError;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest, RequestRef};

/// How long a write to a failover child waits for its key to be recorded on disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

/// The reply to a write that may have left a stale value where a get can read it.
const NOT_CLEARED: Reply = Reply::Failed {
    error: UpstreamError::NotSpooled,
    gets: FailureReply::Error,
};

/// The reply to an `mg` with `N` that is not sent to a gutter, because a later write might leave its placeholder there.
const NO_PLACEHOLDER: Reply = Reply::Failed {
    error: UpstreamError::NotSpooled,
    gets: FailureReply::Miss,
};

/// Whether `request` is a get that creates no item.
pub(super) fn only_reads(request: &RequestRef<'_>) -> bool {
    request.op.is_get() && !request.asks_for_lease()
}

/// Whether the failure `reply` of a write has already queued a pending delete of the key for that child.
///
/// Only a `set` and a delete are sure to have. Another write may have failed in a read before it, as during a change of
/// servers, or other servers of the child may have refused it and kept their item.
pub(super) fn will_forget(op: Op, reply: &Reply) -> bool {
    op.ignores_item() && reply.is_pending()
        || host::without(host::Rule::FailoverTrustsOnlySets) && op.leaves_old()
}

/// Whether a child may have executed a write that must not take effect twice.
pub(super) fn is_in_doubt(op: Op, reply: &Reply) -> bool {
    !op.is_get()
        && !matches!(op, Op::Delete | Op::Touch)
        && matches!(reply, Reply::Failed { error, .. } if error.may_have_been_done())
}

/// What decides whether a write that may have reached a child goes on to the next one.
pub(super) struct Repeat {
    /// The key's version when the write began.
    version: u64,
    /// The first failure that leaves it unknown whether the write has taken effect.
    doubt: OnceCell<Reply>,
}

impl FailoverRoute {
    /// A router with a coordinator cannot know whether another router has taken a later write.
    fn is_overtaken(&self, repeat: &Repeat, key: &[u8], cx: &TaskContext) -> bool {
        self.gutters.mark.is_some() || self.versions.of(key, &cx.worker().flushes) != repeat.version
    }

    /// Whether a write goes on after this `failure` of a child that may have executed it.
    pub(super) fn may_repeat(
        &self,
        repeat: &Repeat,
        failure: &Reply,
        request: &OwnedRequest,
        cx: &TaskContext,
    ) -> bool {
        let goes_on = matches!(request.op, Op::Set | Op::Add) && !self.is_overtaken(repeat, &request.key, cx);
        // Any other write that ends here leaves the gutters their item, which may be a lock or a counter.
        if goes_on || request.op == Op::Set {
            repeat.doubt.get_or_init(|| failure.clone());
        }
        goes_on
    }

    const fn gutter(&self, child: usize) -> Gutter {
        Gutter {
            route: self.settings.id,
            child: self.settings.first_child + child,
        }
    }

    /// Runs a whole write as a task. `memo` is the key's version.
    pub(super) async fn write(
        self: Rc<Self>,
        memo: u64,
        request: Rc<OwnedRequest>,
        cx: TaskContext,
    ) -> Reply {
        let first = cx.ask(&self.children[0], &request).await;
        self.remember(0, first.as_ref());
        if !self
            .settings
            .errors
            .next_after(first.as_ref(), request.op.group())
        {
            self.versions.write(&request.key);
            if !self.gutters.may_hold(&request.key, cx.worker()) {
                return first;
            }
        }
        let last = Some(first);
        self.write_again(Tried { last, memo }, request, cx).await
    }

    /// Goes on with a write after the first child has replied, with the key's version from before that in the memo.
    ///
    /// After a timeout, that child may have executed the write, and clients may have seen and replaced its result. The
    /// write must not take effect a second time.
    pub(super) async fn write_again(
        self: Rc<Self>,
        tried: Tried,
        request: Rc<OwnedRequest>,
        cx: TaskContext,
    ) -> Reply {
        let first = tried.last.clone().filter(|first| is_in_doubt(request.op, first));
        let repeat = Repeat {
            version: tried.memo,
            doubt: first.clone().map(OnceCell::from).unwrap_or_default(),
        };
        let is_overtaken = || self.is_overtaken(&repeat, &request.key, &cx);
        let mut reply = match &first {
            Some(failure) if !self.may_repeat(&repeat, failure, &request, &cx) => failure.clone(),
            _ => {
                Rc::clone(&self)
                    .ask((tried.last, Some(&repeat)), Rc::clone(&request), cx.clone())
                    .await
                    .1
            }
        };
        let doubt = repeat.doubt.get().cloned();
        if let Some(failure) = doubt
            && (is_overtaken() || !matches!(request.op, Op::Set | Op::Add))
        {
            // The children lose the key, as if they had evicted it. A first child in doubt has its pending delete.
            let cleared = self
                .clear(
                    usize::from(first.is_some())..self.children.len(),
                    None,
                    &request,
                    &cx,
                )
                .await;
            reply = match cleared.is_some() && self.are_pending_deletes_kept(&cx).await {
                false => NOT_CLEARED,
                true if request.op == Op::Set && is_overtaken() => Reply::plain(Kind::Stored, &request),
                true if reply.failed() => reply,
                true => failure,
            };
        }
        self.versions.write(&request.key);
        reply
    }

    /// Sends `asked`, which is `request` or its `:failover=1` form, to a child. The key of a write to a
    /// failover child is recorded first, so that it can be deleted there later. If that record fails, the key
    /// is deleted there after the write.
    pub(super) async fn ask_child(
        &self,
        child: usize,
        (request, asked): (&OwnedRequest, &Rc<OwnedRequest>),
        cx: &TaskContext,
    ) -> Reply {
        // A delete with a cas unique waits too, or it would overtake the write that it compares with.
        if child == 0 || only_reads(&asked.into()) || request.op == Op::Delete && !request.has_condition() {
            return cx.ask(&self.children[child], asked).await;
        }
        let version = || self.versions.of(&request.key, &cx.worker().flushes);
        let version_before = version();
        // A hit creates nothing. Its key must not be recorded, because the child may be a replica that has to keep it.
        if request.op.is_get()
            && let Some(plain) = asked.without_meta_flags(b"N").map(Rc::new)
            && let found = cx.ask(&self.children[child], &plain).await
            && !found.is_miss()
        {
            return found;
        }
        let waker = cx.remote_waker();
        let mut write = cx
            .gutter_keys()
            .begin(&request.key, self.gutter(child), || waker.wake());
        let is_recorded = match &mut write {
            Some(write) => {
                write.set_way(way_of(request));
                is_saved(write, cx).await
            }
            None => false,
        };
        let is_marked = self.is_marked(cx).await;
        // A write that has begun during these waits may have cleared the gutter already.
        if request.op.is_get() && !(is_recorded && is_marked && version() == version_before) {
            return NO_PLACEHOLDER;
        }
        if !is_marked {
            return NOT_CLEARED;
        }
        let reply = cx.ask(&self.children[child], asked).await;
        match is_recorded || self.clear([child], None, request, cx).await.is_some() {
            true => reply,
            false => NOT_CLEARED,
        }
    }

    /// Ends a request that `child` has answered with `reply`, and returns the client's reply. It removes the stale values
    /// of a write from the other children. Of those that have failed, `forgetting` have a pending delete of the key, and
    /// `behind` have none.
    pub(super) async fn after_write(
        &self,
        (child, reply): (usize, Reply),
        (behind, forgetting): (&[usize], &[usize]),
        request: &OwnedRequest,
        cx: &TaskContext,
    ) -> Reply {
        // After "not found", too, the client must not see the item that the first child still has.
        let is_missing = reply.is_miss() || reply.kind() == Kind::NotStored && request.op != Op::Add;
        // Some servers of a child that has failed may have stored the value of an `add` or `cas` that is now refused.
        let may_remain = (request.op == Op::Add || reply.kind() == Kind::Exists)
            && !reply.failed()
            && behind.iter().any(|child| self.fans_out[*child]);
        let is_answered = is_missing || may_remain || is_done(&reply);
        // The router, or a route above this one, may acknowledge a failed write that has left a pending delete.
        let may_count = !forgetting.is_empty() || request.op == Op::Delete;
        let is_hidden = request.op != Op::Add
            && matches!(
                reply,
                Reply::Failed {
                    gets: FailureReply::NotStored,
                    ..
                }
            );
        let has_failed = reply.failed();
        if request.op.is_get() || !is_answered && !is_hidden && !may_count && (child > 0 || has_failed) {
            return reply;
        }
        let keys = cx.gutter_keys();
        let holder = if has_failed { None } else { Some(child) };
        let except = if !has_failed && child > 0 {
            Some(self.gutter(child))
        } else {
            None
        };
        let found = keys.find(&request.key, except);
        let may_be_held = found.is_some() || self.gutters.may_hold_any_key();
        let must_delete = |other: &usize| {
            let is_behind = behind.contains(other) && !host::without(host::Rule::FailoverDeletesAtFirstChild);
            let is_exempt = holder == Some(*other) || has_failed && forgetting.contains(other);
            !is_exempt && (is_behind && !has_failed || *other > 0 && may_be_held)
        };
        let others = Vec::from_iter((0..self.children.len()).filter(must_delete));
        if others.is_empty() && (child == 0 || has_failed) {
            return reply;
        }
        let Some(deleted) = self.clear(others, holder, request, cx).await else {
            return NOT_CLEARED;
        };
        if holder != Some(0) && !self.are_pending_deletes_kept(cx).await {
            return NOT_CLEARED;
        }
        let Some(found) = found else {
            return reply;
        };
        keys.deleted(&request.key, self.settings.id, except, found);
        // A server that has returned takes deletes before its pending ones. What it finds then was no longer readable.
        if child == 0
            && reply.kind() == Kind::Deleted
            && deleted.iter().all(Reply::is_miss)
            && let Some(peek) = request.peek().map(Rc::new)
            && cx.ask(&self.children[0], &peek).await.failed()
        {
            return Reply::plain(Kind::NotFound, request);
        }
        reply
    }

    /// Deletes the key at `children`, but not where the child `spared` has it. Returns their replies if each of these
    /// deletes is done or saved.
    async fn clear(
        &self,
        children: impl IntoIterator<Item = usize>,
        spared: Option<usize>,
        request: &OwnedRequest,
        cx: &TaskContext,
    ) -> Option<Vec<Reply>> {
        let deleted = self.gutters.delete_in(children, spared, request, cx).await;
        // The first child may be a router whose servers are down. It answers with an error, and keeps the delete itself.
        let is_left_to_it = |child: usize, reply: &Reply| {
            child == 0
                && matches!(
                    reply,
                    Reply::Encoded {
                        kind: Kind::ServerError,
                        ..
                    }
                )
        };
        let counted = deleted
            .into_iter()
            .filter(|(child, reply)| !is_left_to_it(*child, reply));
        let deleted = Vec::from_iter(counted.map(|(_, reply)| reply));
        let is_cleared = deleted.iter().all(Reply::settles_delete)
            && (!deleted.iter().any(Reply::is_pending) || self.are_pending_deletes_kept(cx).await);
        is_cleared.then_some(deleted)
    }

    /// Waits until the pending deletes are saved on disk and announced to other routers, as far as the settings
    /// provide for that. Returns false if that failed.
    async fn are_pending_deletes_kept(&self, cx: &TaskContext) -> bool {
        cx.outcome_of(|ack| self.ledger.when_kept(ack)).await != AckOutcome::Refused
            || !self.ledger.are_durable()
    }

    /// Sends a delete that the router issued itself to all children, because other routers may have written the
    /// key to a failover child.
    pub(super) async fn delete_everywhere(
        self: Rc<Self>,
        request: Rc<OwnedRequest>,
        cx: TaskContext,
    ) -> Reply {
        let replies = (self
            .gutters
            .delete_in(0..self.children.len(), None, &request, &cx))
        .await;
        least_done(Vec::from_iter(replies.into_iter().map(|(_, reply)| reply)))
            .unwrap_or_else(|| Reply::nothing(&request))
    }

    /// Waits until the other routers know that the gutters may hold stale values. Returns false if they may not.
    async fn is_marked(&self, cx: &TaskContext) -> bool {
        match &self.gutters.mark {
            Some(mark) if !host::without(host::Rule::FailoversAreMarked) => {
                cx.outcome_of(|ack| mark.set(ack)).await != AckOutcome::Refused
            }
            _ => true,
        }
    }
}

/// Waits until the key of `write` is recorded on disk, for at most [`DISK_TIMEOUT`]. Returns false if it is not.
async fn is_saved(write: &mut GutterWrite<'_>, cx: &TaskContext) -> bool {
    if write.waits() {
        let mut timeout = cx.sleep(DISK_TIMEOUT);
        // Yield once even if the key is already recorded on disk. Tasks are woken in request order, so this
        // keeps the writes in order.
        let mut has_waited = false;
        std::future::poll_fn(|context| match std::mem::replace(&mut has_waited, true) {
            false => Poll::Pending,
            true if write.is_answered() => Poll::Ready(()),
            true => Pin::new(&mut timeout).poll(context),
        })
        .await;
    }
    write.stop_waiting()
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    const SET: &str = "set k 0 0 1~x~";

    #[test]
    fn a_write_that_has_timed_out_takes_no_second_effect() {
        let tree = || tree(r#"{"type": "FailoverRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#);
        let says: [(&str, &[&str]); 2] = [("a", &["timeout"]), ("b", &["store or delete"])];
        for write in ["incr k 1~", "append k 0 0 1~x~", "cas k 0 0 1 7~x~"] {
            assert_eq!(
                tree().play(write, &says),
                format!("a: {write}\nb: delete k~\n=> timeout")
            );
        }
        for (write, reply) in [(SET, "=> STORED~"), ("add k 0 0 1~x~", "=> timeout")] {
            assert!(tree().play(write, &says).contains(&format!("b: {write}")));
            let overtaken = tree().play_both(write, "delete k~", &says);
            assert!(
                !overtaken.contains(&format!("b: {write}")) && overtaken.contains(reply),
                "{overtaken}"
            );
        }
    }

    #[test]
    fn a_write_that_may_have_reached_a_gutter_goes_on_only_if_it_can_be_repeated() {
        let says: [(&str, &[&str]); 3] = [("x", &["tko"]), ("y", &["timeout"]), ("z", &["store or delete"])];
        let overtaken = tree(r#""FailoverRoute|Pool|R""#).play_both(SET, "delete k~", &says);
        assert!(!overtaken.contains(&format!("z: {SET}")), "{overtaken}");
        for (write, goes_on) in [
            (SET, true),
            ("add k 0 0 1~x~", true),
            ("append k 0 0 1~x~", false),
            ("incr k 1~", false),
            ("touch k 9~", true),
            ("get k~", true),
        ] {
            let last = match write {
                "get k~" => "END~",
                "touch k 9~" => "NOT_FOUND~",
                _ => "store or delete",
            };
            let says: [(&str, &[&str]); 3] = [("x", &["tko"]), ("y", &["timeout"]), ("z", &[last])];
            let story = tree(r#""FailoverRoute|Pool|R""#).play(write, &says);
            assert!(story.contains(&format!("y: {write}")), "{story}");
            assert_eq!(story.contains(&format!("z: {write}")), goes_on, "{story}");
        }
    }

    #[test]
    fn an_add_that_a_gutter_refuses_stays_at_no_server_of_the_first_child() {
        let route = r#"{"type": "FailoverRoute", "children": ["AllSyncRoute|Pool|R", "PoolRoute|B"]}"#;
        for failure in ["timeout", "tko"] {
            let stores: &[&str] = &["STORED~", "DELETED~"];
            let says = [
                ("x", &[failure][..]),
                ("y", stores),
                ("z", stores),
                ("b", &["NOT_STORED~"]),
            ];
            let story = tree(route).play("add k 0 0 1~x~", &says);
            assert!(
                story.contains("y: delete k~") && story.contains("z: delete k~"),
                "{story}"
            );
        }
    }

    #[test]
    fn a_cas_that_a_gutter_refuses_stays_at_no_server_of_the_first_child() {
        let route = r#"{"type": "FailoverRoute", "children": ["AllSyncRoute|Pool|R", "PoolRoute|B"]}"#;
        let says: [(&str, &[&str]); 4] = [
            ("x", &["tko"]),
            ("y", &["STORED~", "DELETED~"]),
            ("z", &["tko"]),
            ("b", &["EXISTS~"]),
        ];
        let story = tree(route).play("cas k 0 0 1 7~x~", &says);
        assert!(story.contains("y: delete k~"), "{story}");
    }

    #[test]
    fn an_append_whose_read_misses_at_a_gutter_deletes_the_key_at_the_first_child() {
        let failover = r#"{"type": "FailoverRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#;
        for route in [
            format!(r#"{{"type": "WarmUpRoute", "cold": {failover}, "warm": "NullRoute"}}"#),
            format!(r#"{{"type": "BigValueRoute", "target": {failover}, "split_threshold": 64}}"#),
        ] {
            let says: [(&str, &[&str]); 2] = [("a", &["pending", "DELETED~"]), ("b", &["EN~", "NS~"])];
            let story = tree(&route).play("append k 0 0 1~x~", &says);
            assert!(story.contains("a: delete k~"), "{story}");
        }
    }

    #[test]
    fn a_write_that_a_gutter_takes_deletes_the_key_at_the_servers_that_refused_it() {
        let route = r#"{"type": "FailoverRoute", "children": ["AllSyncRoute|Pool|R", "PoolRoute|B"]}"#;
        for (write, failure) in [("add k 0 0 1~x~", "timeout"), ("replace k 0 0 1~x~", "tko")] {
            let refuses: &[&str] = &["NOT_STORED~", "DELETED~"];
            let says = [
                ("x", &[failure][..]),
                ("y", refuses),
                ("z", refuses),
                ("b", &["STORED~"]),
            ];
            let story = tree(route).play(write, &says);
            assert!(
                story.contains("y: delete k~") && story.contains("z: delete k~"),
                "{story}"
            );
        }
    }

    #[test]
    fn every_write_that_a_gutter_acknowledges_deletes_the_key_at_the_first_child() {
        for (write, reply, deletes) in [
            ("add k 0 0 1~x~", "STORED~", true),
            ("cas k 0 0 1 7~x~", "STORED~", true),
            ("incr k 1~", "2~", true),
            ("decr k 1~", "0~", true),
            ("touch k 1~", "TOUCHED~", true),
            ("ms k 1 ME~x~", "HD~", true),
            ("ma k N0~", "HD~", true),
            ("add k 0 0 1~x~", "NOT_STORED~", false),
            ("incr k 1~", "NOT_FOUND~", true),
            ("prepend k 0 0 1~x~", "NOT_STORED~", true),
            ("append k 0 0 1~x~", "STORED~", true),
            ("replace k 0 0 1~x~", "NOT_STORED~", true),
        ] {
            let tree = tree(r#"{"type": "FailoverRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#);
            let delete = if deletes { "a: down\n" } else { "" };
            assert_eq!(
                tree.play(write, &[("a", &["tko"]), ("b", &[reply])]),
                format!("a: down\nb: {write}\n{delete}=> {reply}")
            );
        }
        let tree = tree(r#"{"type": "FailoverRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#);
        assert_eq!(
            tree.play(
                SET,
                &[("a", &["SERVER_ERROR no~", "DELETED~"]), ("b", &["STORED~"])]
            ),
            format!("a: {SET}\nb: {SET}\na: delete k~\n=> STORED~")
        );
    }

    #[test]
    fn a_delete_that_may_not_fail_over_still_clears_the_gutter() {
        for limit in [
            r#""failover_limit": {"rate": 0, "burst": 1}"#,
            r#""failover_policy": {"type": "InOrderPolicy", "max_tries": 2}"#,
        ] {
            let tree = tree(&format!(
                r#"{{"type": "FailoverRoute", "children": "Pool|R", {limit}}}"#
            ));
            tree.play(SET, &[("x", &["timeout"]), ("y", &["STORED~"])]);
            let says: [(&str, &[&str]); 3] = [("x", &["timeout"]), ("y", &["timeout"]), ("z", &["DELETED~"])];
            let story = tree.play("delete k~", &says);
            assert_eq!(
                story, "x: delete k~\ny: delete k~\nz: delete k~\n=> timeout",
                "{limit}"
            );
        }
    }

    #[test]
    fn a_delete_does_not_find_what_only_waited_for_its_pending_delete() {
        for (peek, gutter, reply) in [
            ("timeout", "NOT_FOUND~", "NOT_FOUND~"),
            ("timeout", "DELETED~", "DELETED~"),
            ("EN~", "NOT_FOUND~", "DELETED~"),
        ] {
            let tree = tree(r#"{"type": "FailoverRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#);
            tree.play(SET, &[("a", &["tko"]), ("b", &["STORED~"])]);
            let story = tree.play("delete k~", &[("a", &["DELETED~", peek]), ("b", &[gutter])]);
            assert!(story.ends_with(&format!("=> {reply}")), "{story}");
        }
    }

    #[test]
    fn a_write_deletes_the_placeholder_that_a_get_has_made_in_a_gutter() {
        for settings in ["", r#", "failover_tag": true"#] {
            let children = r#""children": ["PoolRoute|A", "PoolRoute|B"]"#;
            let tree = tree(&format!(r#"{{"type": "FailoverRoute", {children}{settings}}}"#));
            tree.play("mg k N30~", &[("a", &["tko"]), ("b", &["HD~"])]);
            assert_eq!(
                tree.play(SET, &[("a", &["STORED~"])]),
                format!("a: {SET}\n=> STORED~")
            );
            let story = tree.play("mg k N30~", &[("a", &["tko"]), ("b", &["EN~", "HD W~"])]);
            assert!(story.ends_with("=> HD W~"), "{story}");
            let story = tree.play(SET, &[("a", &["STORED~"]), ("b", &["DELETED~"])]);
            assert_eq!(story, format!("a: {SET}\nb: delete k~\n=> STORED~"));
        }
    }

    #[test]
    fn a_write_fails_if_its_key_stays_in_a_gutter() {
        for (gutter, reply) in [("SERVER_ERROR no~", "not_spooled"), ("timeout", "STORED~")] {
            let tree = tree(
                r#"{"type": "FailoverRoute", "children": ["PoolRoute|A", "PoolRoute|B", "ErrorRoute"]}"#,
            );
            tree.play(SET, &[("a", &["tko"]), ("b", &["STORED~"])]);
            let story = tree.play(SET, &[("a", &["STORED~"]), ("b", &[gutter])]);
            assert_eq!(story, format!("a: {SET}\nb: delete k~\n=> {reply}"));
        }
    }

    #[test]
    fn a_write_to_one_gutter_deletes_the_key_in_another() {
        let tree = tree(r#"{"type": "FailoverRoute", "children": "Pool|R"}"#);
        tree.play(SET, &[("x", &["tko"]), ("y", &["tko"]), ("z", &["STORED~"])]);
        let says: [(&str, &[&str]); 3] = [("x", &["tko"]), ("y", &["STORED~"]), ("z", &["DELETED~"])];
        assert_eq!(
            tree.play(SET, &says),
            format!("x: down\ny: {SET}\nz: delete k~\n=> STORED~")
        );
        assert_eq!(tree.play(SET, &says), format!("x: down\ny: {SET}\n=> STORED~"));
    }

    #[test]
    fn a_gutter_forgets_a_key_under_a_tag_a_limit_or_an_inner_failover() {
        let set = "set k|#|t 0 0 1~x~";
        let inner = r#"{"type": "FailoverRoute", "children": ["PoolRoute|A", "ErrorRoute"]}"#;
        let limited = r#"{"type": "RateLimitRoute", "target": "PoolRoute|B", "rates": {"deletes_rate": 0}}"#;
        for (settings, key) in [
            (
                r#"["PoolRoute|A", "PoolRoute|B"], "failover_tag": true"#.to_owned(),
                "k|#|t:failover=1",
            ),
            (format!(r#"["PoolRoute|A", {limited}]"#), "k|#|t"),
            (format!(r#"[{inner}, "PoolRoute|B"]"#), "k|#|t"),
        ] {
            let tree = tree(&format!(r#"{{"type": "FailoverRoute", "children": {settings}}}"#));
            for _outage in 0..2 {
                tree.play(set, &[("a", &["tko"]), ("b", &["STORED~"])]);
                let story = tree.play(set, &[("a", &["STORED~"]), ("b", &["DELETED~"])]);
                assert_eq!(story, format!("a: {set}\nb: delete {key}~\n=> STORED~"));
            }
        }
    }
}
