//! Sends a write whose outcome depends on the item to several children. They may hold different items, so one rule
//! follows: a child that contradicts the client's reply forgets the key.
//!
//! | replies of the children | the client gets | then |
//! |---|---|---|
//! | one has taken the write, another has not or has failed | the first reply, or the failure | the other child deletes the key |
//! | one has refused an `add`, another has taken it | the refusal | the other child removes this value, and no other |
//! | different numbers | one of them | a child that [has fallen behind](super::counters) deletes the key |
//!
//! A child that is down gets a pending delete. If all children agree, the write costs one round trip.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use servers::server::FailureReply;

use super::counters;
use super::pick::{Pick, fastest, majority, worst};
use crate::route::engine::task::join_all;
use crate::route::engine::{
    Answer, Blueprint, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::route::pool::held::is_done;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest, ReplyFormat, RequestRef};

/// The pauses, in milliseconds, in which the loser of a race for a missing key can remove its value.
const RACE_PAUSES_MS: [u64; 3] = [1, 2, 4];

/// Whether the outcome of a write depends on the item, and changes its value.
pub(super) fn is_needed(request: &RequestRef<'_>) -> bool {
    !(request.op.is_get() || request.op.ignores_item() || request.op == Op::Touch) || request.has_condition()
}

/// Whether two of `children` choose a server of the same pool, for example under two salts.
pub(super) fn share_a_pool(children: &[Blueprint]) -> bool {
    let mut used = BTreeSet::new();
    children.iter().any(|child| {
        let mut own = BTreeSet::new();
        child.visit(&mut |_, effect| {
            if let Effect::Pool { name, .. } = effect {
                own.insert(name);
            }
        });
        own.into_iter().any(|pool| !used.insert(pool))
    })
}

/// Leaves out the children that lead to the same item as an earlier one. Its server would execute the write twice.
pub(super) fn one_for_each_item(children: &[Handle], request: &Rc<OwnedRequest>) -> Rc<[Handle]> {
    let mut known = Vec::new();
    let is_new = |child: &&Handle| {
        let explanation = Explanation::of(child, &request.into());
        let places = explanation.places().iter();
        let places = Vec::from_iter(places.map(|(server, key)| (server.address.clone(), key.clone())));
        let is_new = places.is_empty() || !known.contains(&places);
        known.push(places);
        is_new
    };
    children.iter().filter(is_new).cloned().collect()
}

/// Sends the write to all `children`. `pick` selects which child's reply the client gets.
pub(super) async fn send(
    children: &Rc<[Handle]>,
    pick: Pick,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Reply {
    if let Pick::First = pick
        && let [first, others @ ..] = &**children
        && request.has_condition()
    {
        let reply = cx.ask(first, request).await;
        if is_done(&reply) {
            for other in others.iter() {
                if other.is_other_region() {
                    cx.ask(other, request).await;
                } else {
                    cx.detach(&(Rc::new(TakeOrForget(Rc::clone(other))) as Handle), request);
                }
            }
        }
        return reply;
    }
    let is_silent = request.expect == ReplyFormat::MetaArith && !request.has_flag(b'v');
    let with_number = is_silent.then(|| request.with_meta_flag(b'v', "")).flatten();
    let whole = with_number.map_or_else(|| Rc::clone(request), Rc::new);
    // A child that has lost the item must not begin a new one beside the others.
    let plain = match whole.op == Op::Add {
        true => Rc::clone(&whole),
        false => whole.without_creating(),
    };
    let mut reply = send_once(children, pick, &plain, cx).await;
    if !Rc::ptr_eq(&plain, &whole) && lacks_item(&plain, &reply) {
        reply = send_once(children, pick, &whole, cx).await;
    }
    match is_silent {
        true => reply.without_number(),
        false => reply,
    }
}

async fn send_once(
    children: &Rc<[Handle]>,
    pick: Pick,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Reply {
    // A cas unique matches on only one server, so the first replies say nothing.
    if pick == Pick::Worst || request.has_condition() {
        return Write {
            children,
            request,
            cx,
        }
        .in_sync(pick)
        .await;
    }
    let late = Rc::new(Late {
        children: Rc::clone(children),
        pick,
        replies: RefCell::new(vec![None; children.len()]),
        reply: RefCell::default(),
    });
    let mut asked = Vec::new();
    for place in 0..children.len() {
        let watch: Handle = Rc::new(Watch(Rc::clone(&late), place));
        match pick == Pick::First && place > 0 {
            true => cx.detach(&watch, request),
            false => asked.push(cx.ask(&watch, request)),
        }
    }
    let reply = match pick {
        Pick::Fastest => fastest(asked, Rc::clone(request)).await,
        _ => majority(asked, Rc::clone(request)).await,
    };
    late.reply.replace(Some(reply.clone()));
    if late.is_complete() {
        cx.detach(&(late as Handle), request);
    }
    reply
}

/// Whether the reply says that the key has no item.
fn lacks_item(request: &OwnedRequest, reply: &Reply) -> bool {
    reply.is_miss() || reply.kind() == Kind::NotStored && request.op != Op::Add
}

fn may_be_done(reply: &Reply) -> bool {
    matches!(reply, Reply::Failed { error, .. } if error.may_have_been_done())
}

/// Whether the client gets this failure as "not found" or "not stored".
const fn is_hidden(reply: &Reply) -> bool {
    matches!(
        reply,
        Reply::Failed {
            gets: FailureReply::NotStored,
            ..
        }
    )
}

/// One write on its way to the children. Lists of replies have one for each child.
struct Write<'w> {
    children: &'w [Handle],
    request: &'w Rc<OwnedRequest>,
    cx: &'w TaskContext,
}

impl Write<'_> {
    /// Answers when all children agree with the reply.
    async fn in_sync(&self, pick: Pick) -> Reply {
        let request = self.request;
        let count = self.children.len();
        let mut replies = join_all(self.cx.ask_all(self.children, request)).await;
        if request.op == Op::Add {
            self.finish_race(&mut replies).await;
        }
        let behind = counters::behind(self.children, &replies, request, self.cx).await;
        let current = (0..count).filter(|place| !behind.contains(place));
        let answered = current
            .map(|place| &replies[place])
            .filter(|reply| !reply.failed());
        // An item at any child counts: it refuses an `add`, and other commands change it.
        let rank = |reply: &&Reply| match request.op {
            Op::Add => u8::from(is_done(reply)),
            _ => u8::from(!is_done(reply)) + u8::from(lacks_item(request, reply)),
        };
        let outcome = answered.min_by_key(rank);
        let is_enough = |failures: usize| match pick {
            Pick::Fastest => true,
            Pick::Majority => 2 * failures < count,
            _ => failures == 0,
        };
        let failures = Vec::from_iter(replies.iter().filter(|reply| reply.failed()).cloned());
        let outcome = if !failures.iter().any(is_hidden) || is_enough(failures.len()) {
            outcome
        } else {
            None
        };
        let reply = match outcome {
            Some(outcome) if is_enough(failures.len()) => outcome.clone(),
            _ => worst(failures).unwrap_or_else(|| Reply::nothing(request)),
        };
        let kept = (self.settle(outcome.unwrap_or(&reply), &replies, &behind, reply.failed())).await;
        match reply.failed() || is_enough(kept.len()) {
            true => reply,
            false => worst(kept).unwrap_or(reply),
        }
    }

    /// Two clients that add a key at once can each win at some children. The `add` that won at the first child
    /// repeats itself at the others, while the losing `add` removes its items. An item that remains there belongs to
    /// another client, and may be its lock.
    async fn finish_race(&self, replies: &mut [Reply]) {
        for pause_ms in RACE_PAUSES_MS {
            let has_first = replies.iter().find(|reply| !reply.failed()).is_some_and(is_done);
            let refusing = (0..replies.len()).filter(|place| replies[*place].kind() == Kind::NotStored);
            let refusing = Vec::from_iter(refusing);
            if !has_first || refusing.is_empty() {
                return;
            }
            self.cx.sleep(Duration::from_millis(pause_ms)).await;
            let children = refusing.iter().map(|place| &self.children[*place]);
            let again = join_all(self.cx.ask_all(children, self.request)).await;
            for (place, reply) in refusing.into_iter().zip(again) {
                replies[place] = reply;
            }
        }
    }

    /// Makes the children forget the key if they contradict `outcome` or are `behind`. Returns the failures of that.
    /// A client that `gets_failure` does not wait for a child that has failed.
    async fn settle(
        &self,
        outcome: &Reply,
        replies: &[Reply],
        behind: &[usize],
        gets_failure: bool,
    ) -> Vec<Reply> {
        let request = self.request;
        let cx = self.cx;
        let is_gone = lacks_item(request, outcome) || is_hidden(outcome) && request.op != Op::Add;
        // Children that have stored the value keep it, unless the client's reply says that nothing was stored.
        let stays =
            (is_done(outcome) || outcome.failed() && !is_hidden(outcome)) && replies.iter().any(is_done);
        let mut deleted = Vec::new();
        let mut withdrawn = Vec::new();
        for (place, (child, reply)) in self.children.iter().zip(replies).enumerate() {
            let forgets = match is_done(reply) {
                true if !stays && request.op == Op::Add => {
                    withdrawn.push(Box::pin(self.withdraw(child)));
                    false
                }
                true => !stays || behind.contains(&place),
                false => stays || may_be_done(reply) || is_gone && !lacks_item(request, reply),
            };
            match forgets.then(|| request.delete()).flatten().map(Rc::new) {
                Some(delete) if gets_failure && may_be_done(reply) => cx.detach(child, &delete),
                Some(delete) => deleted.push(cx.ask(child, &delete)),
                None => {}
            }
        }
        let mut kept = Vec::from_iter(join_all(withdrawn).await.into_iter().flatten());
        kept.extend(join_all(deleted).await);
        kept.retain(Reply::failed);
        kept
    }

    /// Removes the value of a refused `add` from a child, unless another client has replaced it.
    async fn withdraw(&self, child: &Handle) -> Option<Reply> {
        let request = self.request;
        let cx = self.cx;
        let (flags, _, data) = request.value()?;
        let read = |read: OwnedRequest| {
            let needs_server = true;
            cx.ask(child, &Rc::new(OwnedRequest { needs_server, ..read }))
        };
        let mut found = read(request.read_with_cas()?).await;
        let mut cas = found.meta_flag(b'c').filter(|cas| *cas != 0);
        if found.kind() == Kind::UnknownCommand {
            found = read(request.get()?).await;
            cas = None;
        }
        let is_own = found
            .item()
            .is_some_and(|item| (item.flags, &item.data) == (flags, &data));
        if !is_own && !found.failed() {
            return None;
        }
        if let Some(cas) = cas {
            let removed = cx.ask(child, &Rc::new(request.give_back(cas)?)).await;
            if removed.kind() != Kind::UnknownCommand {
                return Some(removed);
            }
        }
        Some(cx.ask(child, &Rc::new(request.delete()?)).await)
    }
}

/// Collects the replies for a handle that answers before all its children have. As a route, it then applies the rule.
struct Late {
    children: Rc<[Handle]>,
    pick: Pick,
    replies: RefCell<Vec<Option<Reply>>>,
    /// The client's reply.
    reply: RefCell<Option<Reply>>,
}

impl Late {
    fn is_complete(&self) -> bool {
        self.reply.borrow().is_some() && self.replies.borrow().iter().all(Option::is_some)
    }
}

impl Route for Late {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let children = &*self.children;
            let request = &request;
            let cx = &cx;
            let replies = Vec::from_iter(self.replies.take().into_iter().flatten());
            let reply = self.reply.take().unwrap_or_else(|| Reply::nothing(request));
            let mut behind = counters::behind(children, &replies, request, cx).await;
            // A first child that answers all writes has missed none. The others saw a `set` in another order.
            if self.pick == Pick::First && behind.contains(&0) {
                behind = Vec::from_iter((1..children.len()).filter(|place| !behind.contains(place)));
            }
            (Write {
                children,
                request,
                cx,
            }
            .settle(&reply, &replies, &behind, true))
            .await;
            reply
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

/// The route to the child in this place. It notes the reply, even if the client has got its own.
struct Watch(Rc<Late>, usize);

impl Route for Watch {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let Self(late, place) = self;
        let Some(reply) = cx.last else {
            return Step::Try(&late.children[*place]);
        };
        late.replies.borrow_mut()[*place] = Some(reply.to_reply());
        if late.is_complete() {
            cx.detach(&(Rc::clone(late) as Handle));
        }
        Step::Accept
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

/// A route that sends a request to a child, and deletes the key there if the child does not apply the
/// request.
struct TakeOrForget(Handle);

impl Route for TakeOrForget {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let reply = cx.ask(&self.0, &request).await;
            if let Some(delete) = request.delete()
                && !is_done(&reply)
            {
                cx.ask(&self.0, &Rc::new(delete)).await;
            }
            reply
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::nodes::{Nodes, Then};
    use crate::route::tree::testing::{Recording, tree};

    const KINDS: [&str; 4] = ["AllSync", "AllFastest", "AllMajority", "AllInitial"];

    fn in_sync() -> Recording {
        tree(r#""AllSyncRoute|Pool|AB""#)
    }

    /// The servers `a` and `b` with these values of the key `k`. `-` is none.
    fn holding(values: [&str; 2]) -> Nodes {
        let mut nodes = Nodes::default();
        for (server, value) in ["a", "b"]
            .into_iter()
            .zip(values)
            .filter(|(_, value)| *value != "-")
        {
            nodes.ask(server, &format!("set k 0 0 {}~{value}~", value.len()));
        }
        nodes
    }

    /// The client's reply, and what the servers hold afterwards.
    fn outcome(tree: &Recording, nodes: &mut Nodes, line: &str) -> String {
        let story = nodes.play(tree, &[line]);
        let reply = story
            .lines()
            .find_map(|line| line.strip_prefix("=> "))
            .expect("a reply");
        format!("{reply} {} {}", nodes.value("a"), nodes.value("b"))
    }

    #[test]
    fn a_child_that_refuses_what_another_has_taken_forgets_the_key() {
        for kind in KINDS {
            let tree = tree(&format!(r#""{kind}Route|Pool|AB""#));
            for (line, taken, refused) in [
                ("cas k 0 0 1 7~x~", "STORED~", "EXISTS~"),
                ("cas k 0 0 1 7~x~", "STORED~", "NOT_FOUND~"),
                ("ms k 1 C7~x~", "HD~", "EX~"),
                ("md k C7~", "HD~", "EX~"),
            ] {
                let story = tree.play(line, &[("a", &[taken]), ("b", &[refused, "DELETED~"])]);
                assert!(story.contains("b: delete k~"), "{kind}: {story}");
                assert!(
                    story.contains(&format!("=> {taken}")) && !story.contains("a: delete"),
                    "{kind}: {story}"
                );
                let story = tree.play(line, &[("a", &[refused]), ("b", &[refused])]);
                assert!(
                    story.contains(&format!("=> {refused}")) && !story.contains("delete"),
                    "{kind}: {story}"
                );
            }
        }
    }

    #[test]
    fn all_sync_reports_no_miss_for_an_item_that_stays_at_one_child() {
        for line in ["md k I~", "md k x~"] {
            let story = in_sync().play(line, &[("a", &["NF~", "NOT_FOUND~"]), ("b", &["HD~"])]);
            assert!(
                story.ends_with("=> HD~") && !story.contains("b: delete"),
                "{story}"
            );
        }
    }

    #[test]
    fn all_sync_reports_a_child_that_cannot_forget() {
        let says: [(&str, &[&str]); 2] = [("a", &["EXISTS~", "timeout"]), ("b", &["STORED~"])];
        let story = in_sync().play("cas k 0 0 1 7~x~", &says);
        assert!(story.ends_with("a: delete k~\n=> timeout"), "{story}");
    }

    #[test]
    fn children_that_agree_get_one_request_each() {
        for line in [
            "incr k 1~",
            "ma k N0~",
            "append k 0 0 1~x~",
            "add k 0 0 1~x~",
            "replace k 0 0 1~x~",
        ] {
            let story = holding(["4", "4"]).play(&in_sync(), &[line]);
            assert_eq!(story.lines().count(), 3, "{story}");
        }
    }

    #[test]
    fn a_server_behind_two_children_executes_a_write_once() {
        let salted = |salt| {
            format!(
                r#"{{"type": "PoolRoute", "pool": "A", "hash": {{"hash_func": "Ch3", "salt": "{salt}"}}}}"#
            )
        };
        let (one, other) = (salted("x"), salted("y"));
        let tree = tree(&format!(
            r#"{{"type": "AllSyncRoute", "children": [{one}, {other}]}}"#
        ));
        assert_eq!(outcome(&tree, &mut holding(["4", "-"]), "incr k 1~"), "5~ 5 -");
        assert_eq!(
            outcome(&tree, &mut holding(["-", "-"]), "add k 0 0 1~x~"),
            "STORED~ x -"
        );
    }

    #[test]
    fn no_child_keeps_what_contradicts_the_reply_of_all_sync() {
        for (before, line, after) in [
            (["11", "14"], "incr k 1~", "15~ - 15"),
            (["14", "11"], "incr k 1~", "15~ 15 -"),
            (["14", "11"], "decr k 1~", "10~ - 10"),
            (["11", "14"], "ma k O7~", "HD O7~ - 15"),
            (["-", "14"], "incr k 1~", "15~ - 15"),
            (["x", "14"], "incr k 1~", "15~ - 15"),
            (["-", "14"], "ma k N0 J1 v~", "VA 2~15~ - 15"),
            (["-", "-"], "ma k N0 J1 v~", "VA 1~1~ 1 1"),
            (["-", "v"], "append k 0 0 1~x~", "STORED~ - vx"),
            (["-", "v"], "ms k 1 MA N0~x~", "HD~ - vx"),
            (["-", "-"], "ms k 1 MA N0~x~", "HD~ x x"),
            (["v", "-"], "replace k 0 0 1~x~", "STORED~ x -"),
            (["-", "lock"], "add k 0 0 1~x~", "NOT_STORED~ - lock"),
            (["lock", "-"], "add k 0 0 1~x~", "NOT_STORED~ lock -"),
            (["lock", "-"], "ms k 1 ME~x~", "NS~ lock -"),
        ] {
            assert_eq!(
                outcome(&in_sync(), &mut holding(before), line),
                after,
                "{before:?} {line}"
            );
        }
    }

    #[test]
    fn a_handle_that_answers_early_applies_the_rule_afterwards() {
        for (kind, before, line, after) in [
            (
                "AllInitial",
                ["lock", "-"],
                "add k 0 0 1~x~",
                "NOT_STORED~ lock -",
            ),
            ("AllInitial", ["-", "old"], "add k 0 0 1~x~", "STORED~ x -"),
            ("AllInitial", ["-", "old"], "append k 0 0 1~x~", "NOT_STORED~ - -"),
            ("AllFastest", ["14", "11"], "incr k 1~", "15~ 15 -"),
            ("AllInitial", ["14", "11"], "incr k 1~", "15~ 15 -"),
            ("AllInitial", ["11", "14"], "incr k 1~", "12~ 12 -"),
            (
                "AllMajority",
                ["-", "lock"],
                "add k 0 0 1~x~",
                "NOT_STORED~ - lock",
            ),
        ] {
            let tree = tree(&format!(r#""{kind}Route|Pool|AB""#));
            assert_eq!(outcome(&tree, &mut holding(before), line), after, "{kind} {line}");
        }
    }

    #[test]
    fn a_child_that_misses_a_write_gets_a_delete() {
        for kind in KINDS {
            for (line, taken) in [("incr k 1~", "5~"), ("add k 0 0 1~x~", "STORED~")] {
                let tree = tree(&format!(r#""{kind}Route|Pool|AB""#));
                let story = tree.play(line, &[("a", &[taken]), ("b", &["timeout"])]);
                assert!(
                    story.contains("b: delete k~") && !story.contains("a: delete"),
                    "{kind}: {story}"
                );
            }
        }
    }

    #[test]
    fn overlapping_increments_delete_nothing() {
        // Another client's command has reached `b`, and is still on its way to `a`.
        for (at_b, other, after) in [("5", "incr k 1~", "5~ 6 6"), ("3", "decr k 1~", "5~ 4 4")] {
            let mut nodes = holding(["4", at_b]);
            nodes.when("a", "get k", Then::Another("a", other));
            assert_eq!(outcome(&in_sync(), &mut nodes, "incr k 1~"), after);
        }
    }

    #[test]
    fn of_two_overlapping_adds_the_one_with_the_first_child_wins() {
        let mut nodes = holding(["-", "rival"]);
        nodes.when("b", "add k", Then::Another("b", "version~"));
        nodes.when("b", "add k", Then::Another("b", "delete k~"));
        assert_eq!(outcome(&in_sync(), &mut nodes, "add k 0 0 1~x~"), "STORED~ x x");
    }

    #[test]
    fn a_refused_add_removes_no_lock_that_has_replaced_its_value() {
        for step in ["mg k", "md k"] {
            let mut nodes = holding(["lock", "-"]);
            nodes.when("b", step, Then::Another("b", "set k 0 0 4~next~"));
            assert_eq!(
                outcome(&in_sync(), &mut nodes, "add k 0 0 1~x~"),
                "NOT_STORED~ lock next"
            );
        }
    }
}
