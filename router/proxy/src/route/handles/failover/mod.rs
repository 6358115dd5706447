//! FailoverRoute tries its children in turn until one does not fail, and otherwise returns the last reply.
//! `errors` defines which failures count, `policy` the order and number of children, and `limit` the share of
//! requests.
//!
//! [`writes`] keeps a write from leaving a stale value on another child.

mod errors;
mod exptime;
mod gutters;
mod limit;
mod policy;
mod writes;

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ahash::AHashMap;
use invalidation::{FailoverMark, Ledger};

use super::all::badness;
use super::null;
use crate::route::config::check::{Checker, Children, Pool};
use crate::route::engine::{
    Answer, Blueprint, Built, Effect, Explanation, FailureDomain, Handle, Route, RouteContext, Step,
    TaskContext, Tried,
};
use crate::route::state::lease_pairing::{LeasePairing, LeaseUse, Leases};
use crate::route::state::write_versions::WriteVersions;
use crate::wire::failure::UpstreamError;
use crate::wire::reply::{Reply, ReplyRef};
use crate::wire::request::{Op, OwnedRequest, RequestRef};
use errors::FailoverErrors;
pub(crate) use exptime::build as build_with_exptime;
use gutters::{Gutters, tagged};
use limit::{Bucket, FailoverLimit};
use policy::{OrderSettings, Policy, PolicySettings};
use writes::{Repeat, only_reads};

/// How many children the failover routes of this process have had.
static CHILDREN_SO_FAR: AtomicUsize = AtomicUsize::new(0);

/// Settings that all failover handles have.
#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Failover {
    #[serde(default)]
    failover_errors: FailoverErrors,
    failover_policy: Option<PolicySettings>,
    failover_limit: Option<FailoverLimit>,
    /// Adds `:failover=1` to keys that contain `|#|` when a request fails over.
    #[serde(default)]
    failover_tag: bool,
    /// Sends the value of a client that holds a lease to the child that granted the lease.
    #[serde(default)]
    enable_lease_pairing: bool,
    name: Option<String>,
    #[serde(rename = "...")]
    #[schemars(flatten)]
    order: OrderSettings,
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct FailoverChildren {
    children: Children,
    #[serde(rename = "...")]
    #[schemars(flatten)]
    failover: Failover,
}

pub(crate) fn build(
    FailoverChildren { children, failover }: FailoverChildren,
    checker: &mut Checker<'_>,
) -> Built {
    over(children.0, failover, checker)
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct SaltedFailover {
    pool: Pool,
    #[serde(rename = "...")]
    #[schemars(flatten)]
    failover: Failover,
}

/// Builds a SaltedFailoverRoute. It tries the key's server in the pool first, then fails over to the pool's
/// servers.
pub(crate) fn build_salted(
    SaltedFailover { pool, failover }: SaltedFailover,
    checker: &mut Checker<'_>,
) -> Built {
    pool.expect_no_stale_values()?;
    let placed = checker.place(&pool, failover.order.hash.clone(), None)?;
    let children = [placed].into_iter().chain(pool.members()).collect();
    over(children, failover, checker)
}

/// Builds a FailoverRoute that tries `children` in turn.
pub(crate) fn over(children: Vec<Blueprint>, given: Failover, checker: &mut Checker<'_>) -> Built {
    with_lifetime(children, given, None, checker)
}

/// No value stays on the later children for longer than `lifetime`.
fn with_lifetime(
    children: Vec<Blueprint>,
    given: Failover,
    lifetime: Option<Duration>,
    checker: &mut Checker<'_>,
) -> Built {
    checker.key_changes.adds_suffix |= given.failover_tag;
    let leases = &checker.live.leases;
    let pairing = match given.name {
        _ if !given.enable_lease_pairing => None,
        Some(name) => Some(LeasePairing::new(&name, children.len(), leases)),
        None => {
            let why = "\"enable_lease_pairing\" also needs a \"name\" of this handle";
            return Err(checker.error_in("enable_lease_pairing", why));
        }
    };
    let settings = Settings {
        id: placement::spooky64(checker.path().as_bytes()),
        first_child: CHILDREN_SO_FAR.fetch_add(children.len(), Ordering::Relaxed),
        errors: given.failover_errors,
        policy: match given.failover_policy {
            Some(policy) => Policy::new(policy, given.order, children.len())?,
            None => Policy::in_order(),
        },
        limit: given.failover_limit,
        timeouts_until_tko: checker.defaults().timeouts_until_tko,
        tag: given.failover_tag,
        pairing,
    };
    if children.len() < 2 {
        return Ok(children.into_iter().next().unwrap_or_else(null::blueprint));
    }
    checker.failovers.add_route(lifetime);
    let all_routes = Arc::clone(&checker.failovers);
    let overlap = do_overlap(&children, checker);
    let fans_out: Arc<[bool]> = children.iter().map(fans_out).collect();
    let versions = Arc::clone(&checker.live.failover_writes);
    let bucket = format!("failover limit at {}", checker.path());
    Ok(Blueprint::new(
        Effect::Failover(children.clone()),
        move |builder| {
            let children = builder.all(&children);
            Rc::new(FailoverRoute {
                failures: children.iter().map(|_| Cell::new(0)).collect(),
                gutters: Rc::new(Gutters {
                    route: settings.id,
                    children: children.clone(),
                    is_tagged: settings.tag,
                    overlap,
                    mark: FailoverMark::of(&builder.invalidations),
                    all_routes: Arc::clone(&all_routes),
                    due: Cell::default(),
                    last_key: Default::default(),
                }),
                children,
                fans_out: Arc::clone(&fans_out),
                ledger: Arc::clone(&builder.invalidations),
                settings: settings.clone(),
                bucket: builder.worker.inherit(&bucket),
                versions: Arc::clone(&versions),
            })
        },
    ))
}

/// Whether `child` can send one write to several routes.
fn fans_out(child: &Blueprint) -> bool {
    let mut is_found = false;
    child.visit(&mut |_, effect| {
        is_found |= matches!(effect, Effect::All(_) | Effect::InStep(_) | Effect::Failover(_))
    });
    is_found
}

/// Whether two of the `children` can lead to the same server.
fn do_overlap(children: &[Blueprint], checker: &Checker<'_>) -> bool {
    let mut first_child = AHashMap::new();
    children.iter().enumerate().any(|(child, route)| {
        let mut has_met = false;
        route.visit(&mut |_, effect| {
            let servers = match effect {
                Effect::Pool { name, .. } => checker.pools.get(name).map(|pool| &pool.servers[..]),
                Effect::OneServer { pool, place, .. } => checker
                    .pools
                    .get(pool)
                    .and_then(|pool| pool.servers.get(*place..=*place)),
                _ => None,
            };
            for server in servers.unwrap_or_default() {
                has_met |= *first_child.entry(&server.address).or_insert(child) != child;
            }
        });
        has_met
    })
}

/// The validated settings of a FailoverRoute.
#[derive(Debug, Clone)]
struct Settings {
    /// An identifier that distinguishes this failover route from others that write the same key.
    id: u64,
    /// The number under which the first child is recorded. After a reload or a change of servers, a place in the list can
    /// lead to another server, so no two configurations share a number.
    first_child: usize,
    errors: FailoverErrors,
    policy: Policy,
    limit: Option<FailoverLimit>,
    /// Consecutive timeouts after which a server is marked TKO.
    timeouts_until_tko: u32,
    /// Whether to append `:failover=1` to keys with a hash stop when a request fails over.
    tag: bool,
    /// If set, a lease holder's store goes to the child that granted the lease.
    pairing: Option<LeasePairing>,
}

struct FailoverRoute {
    bucket: Rc<Bucket>,
    children: Box<[Handle]>,
    /// For each child, whether it can send one write to several routes.
    fans_out: Arc<[bool]>,
    gutters: Rc<Gutters>,
    /// The number of consecutive failures of each child.
    failures: Box<[Cell<u32>]>,
    settings: Settings,
    ledger: Arc<Ledger>,
    versions: Arc<WriteVersions>,
}

impl FailoverRoute {
    fn remember(&self, child: usize, reply: ReplyRef<'_>) {
        let failures = &self.failures[child];
        failures.set(if policy::is_error(reply) {
            failures.get().saturating_add(1)
        } else {
            0
        });
    }

    /// Whether the failover limit allows another try after `child` returned `reply`. A request that was never
    /// sent uses no token. The exception is a server skipped for its pending deletes: it uses tokens as
    /// timeouts would, until it would be TKO.
    fn within_limit(&self, child: usize, reply: ReplyRef<'_>) -> bool {
        let is_free = match reply {
            ReplyRef::Failed {
                error: UpstreamError::Enqueued,
                ..
            } => self.failures[child].get() > self.settings.timeouts_until_tko,
            _ => unsent(reply),
        };
        is_free
            || self
                .settings
                .limit
                .as_ref()
                .is_none_or(|limit| limit.allows(&self.bucket))
    }

    /// Whether the fast path applies: try the children in list order and return the last reply.
    fn is_simple(&self, request: &RequestRef<'_>) -> bool {
        let settings = &self.settings;
        settings.policy.is_in_order() && !settings.tag && settings.limit.is_none() && only_reads(request)
    }

    /// The failure domain of the server to which a child would send the request.
    fn domain_of(&self, child: usize, request: &Rc<OwnedRequest>) -> Option<FailureDomain> {
        Explanation::of(&self.children[child], &request.into())
            .domain()
            .cloned()
    }

    /// Handles a request that acquires or uses a lease. The store returns to the child that granted the
    /// lease.
    async fn paired(
        self: Rc<Self>,
        pairing: LeasePairing,
        (used, last): (LeaseUse, Option<Reply>),
        request: Rc<OwnedRequest>,
        cx: TaskContext,
    ) -> Reply {
        if let LeaseUse::Spends(token) = used {
            let (child, request) = match pairing.redeem(token) {
                Some((child, token)) => (child, request.with_cas_compared(token).map_or(request, Rc::new)),
                // The lease came from the first child, or the router has forgotten its token. Send the
                // request to the first child, because no other child knows that lease.
                None => (0, request),
            };
            let reply = self.ask_child(child, (&request, &request), &cx).await;
            return self.after_write((child, reply), (&[0], &[]), &request, &cx).await;
        }
        let (child, reply) = self.ask((last, None), request, cx).await;
        match reply.lease_won() {
            Some(token) if child > 0 || Leases::looks_like_ours(token) => {
                reply.with_cas(pairing.keep(child, token))
            }
            _ => reply,
        }
    }

    /// Runs the failover loop and returns the index of the replying child with its reply. `first` is the
    /// first child's reply, if it was already tried. A write that may have reached a child goes on only if `repeat` allows it.
    async fn ask(
        self: Rc<Self>,
        (mut first, repeat): (Option<Reply>, Option<&Repeat>),
        request: Rc<OwnedRequest>,
        cx: TaskContext,
    ) -> (usize, Reply) {
        let group = request.op.group();
        let policy = &self.settings.policy;
        let chosen = self.children[0].chosen(&request.hashed);
        let mut candidates = policy.candidates(&request.hashed, &self.failures, chosen);
        let mut asked = Rc::clone(&request);
        let mut errors = 0;
        let mut failed_domains: Vec<FailureDomain> = Vec::new();
        let mut last: Option<(usize, Reply)> = None;
        // A failure to return to the client in place of the last child's reply, if that child was never sent
        // the request or its reply would hide a worse failure.
        let mut preferred: Option<(usize, Reply)> = None;
        // The children that have failed without a pending delete of the key.
        let mut behind = Vec::new();
        // The children that have failed with one.
        let mut forgetting = Vec::new();
        let answer = loop {
            if let Some((child, failed)) = &last {
                // Each further child would wait just as long for the other routers.
                let is_unannounced = matches!(
                    failed,
                    Reply::Failed {
                        error: UpstreamError::NotSpooled,
                        ..
                    }
                );
                let is_in_doubt = writes::is_in_doubt(request.op, failed)
                    && repeat.is_none_or(|repeat| !self.may_repeat(repeat, failed, &request, &cx));
                if errors >= policy.max_error_tries() || *child > 0 && (is_unannounced || is_in_doubt) {
                    break None;
                }
                if !self.within_limit(*child, failed.as_ref()) {
                    break preferred.take();
                }
            }
            let shunned = |child: usize| {
                let domain = || self.domain_of(child, &request);
                !failed_domains.is_empty() && domain().is_some_and(|domain| failed_domains.contains(&domain))
            };
            let Some(child) = candidates.next(shunned) else {
                break None;
            };
            if last.is_some() {
                cx.count_failover();
                cx.worker().gutter_requests.update(|count| count + 1);
                if self.settings.tag {
                    asked = tagged(&request).unwrap_or(asked);
                }
            }
            let reply = match first.take() {
                Some(reply) => reply,
                None => {
                    let reply = self.ask_child(child, (&request, &asked), &cx).await;
                    self.remember(child, reply.as_ref());
                    reply
                }
            };
            if !self.settings.errors.next_after(reply.as_ref(), group) {
                let renamed = !Rc::ptr_eq(&asked, &request);
                break Some((child, if renamed { reply.naming(&request) } else { reply }));
            }
            match writes::will_forget(request.op, &reply) {
                true => forgetting.push(child),
                false => behind.push(child),
            }
            if policy.failure_domains && unsent(reply.as_ref()) {
                failed_domains.extend(self.domain_of(child, &request));
            }
            errors += usize::from(policy.counts(reply.as_ref()));
            let hides_more = match &preferred {
                Some((_, earlier)) if request.op == Op::Delete => badness(&reply) <= badness(earlier),
                Some(_) => unsent(reply.as_ref()),
                None => false,
            };
            if !hides_more {
                preferred = Some((child, reply.clone()));
            }
            last = Some((child, reply));
        };
        let answer = answer.or(if request.op == Op::Delete { preferred } else { last });
        let (child, reply) = answer.unwrap_or_else(|| (0, Reply::nothing(&request)));
        let failed = (&behind[..], &forgetting[..]);
        (
            child,
            self.after_write((child, reply), failed, &request, &cx).await,
        )
    }
}

/// Whether the request was never sent, because the server is TKO, unreachable, drained or has pending
/// deletes.
const fn unsent(reply: ReplyRef<'_>) -> bool {
    matches!(
        reply,
        ReplyRef::Failed {
            error: UpstreamError::Tko
                | UpstreamError::Connect
                | UpstreamError::Drained
                | UpstreamError::Enqueued,
            ..
        }
    )
}

impl Route for FailoverRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let Some(reply) = cx.last else {
            if cx.request.is_own_delete() {
                return Step::Task;
            }
            self.gutters.tidy_if_due(cx);
            if let Some(limit) = &self.settings.limit
                && !cx.explains
            {
                limit.request(&self.bucket);
            }
            if !cx.request.op.is_get() && !cx.explains {
                self.versions.write(cx.request.key);
                cx.memo = self.versions.of(cx.request.key, &cx.worker.flushes);
                // The first child may refuse the client's next request at once. That one must wait for this write,
                // and not overtake it at a gutter.
                if self.failures[0].get() > 0 || self.gutters.may_hold(cx.request.key, cx.worker) {
                    return Step::Task;
                }
            }
            return match self
                .settings
                .pairing
                .as_ref()
                .and_then(|_| LeaseUse::of(cx.request))
            {
                Some(_) => Step::Task,
                None => Step::Try(&self.children[0]),
            };
        };
        if !cx.explains {
            self.remember(cx.tried - 1, reply);
        }
        if !self.settings.errors.next_after(reply, cx.request.op.group()) {
            // A write continues as a task if a failover child may hold a stale value of its key, which must be
            // deleted. Only gets fail over without a task.
            let is_write = !cx.request.op.is_get() && !cx.explains;
            if is_write {
                self.versions.write(cx.request.key);
            }
            return match is_write && self.gutters.may_hold(cx.request.key, cx.worker) {
                true => Step::Task,
                false => Step::Accept,
            };
        }
        if !self.is_simple(cx.request) {
            return Step::Task;
        }
        match self.children.get(cx.tried) {
            Some(next) => {
                cx.count_failover();
                cx.worker.gutter_requests.update(|count| count + 1);
                Step::Try(next)
            }
            None => Step::Accept,
        }
    }

    fn task(self: Rc<Self>, tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        if RequestRef::from(&request).is_own_delete() {
            return Box::pin(self.delete_everywhere(request, cx));
        }
        let pairing = self.settings.pairing.clone();
        match pairing.and_then(|pairing| Some((pairing, LeaseUse::of(&RequestRef::from(&request))?))) {
            Some((pairing, used)) => Box::pin(self.paired(pairing, (used, tried.last), request, cx)),
            None if request.op.is_get() => {
                Box::pin(async move { self.ask((tried.last, None), request, cx).await.1 })
            }
            None if tried.last.is_none() => Box::pin(self.write(tried.memo, request, cx)),
            None => Box::pin(self.write_again(tried, request, cx)),
        }
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("FailoverRoute: the next one after an error".into())
    }

    fn possible_children(&self, request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        let chosen = self.children[0].chosen(request.hashed);
        let mut candidates = self
            .settings
            .policy
            .candidates(request.hashed, &self.failures, chosen);
        let children = std::iter::from_fn(|| candidates.next(|_| false));
        Some(children.map(|child| &self.children[child]).collect())
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::{Recording, tree};

    fn replicas(settings: &str) -> String {
        format!(r#"{{"type": "FailoverRoute", "children": "Pool|R"{settings}}}"#)
    }

    const DOWN: [(&str, &[&str]); 3] = [("x", &["timeout"]), ("y", &["timeout"]), ("z", &["timeout"])];

    fn asked(story: &str) -> String {
        let names = story.lines().filter_map(|line| line.split_once(": "));
        names.map(|(name, _)| name).collect()
    }

    #[test]
    fn the_policy_limits_how_many_children_are_tried() {
        for (policy, tries) in [
            (r#"{"type": "InOrderPolicy"}"#, 3),
            (r#"{"type": "InOrderPolicy", "max_tries": 2}"#, 2),
            (r#"{"type": "LeastFailuresPolicy", "max_tries": 2}"#, 2),
            (
                r#"{"type": "DeterministicOrderPolicy", "max_tries": 3, "max_error_tries": 2}"#,
                2,
            ),
            (
                r#"{"type": "DeterministicOrderPolicy", "max_tries": 3, "max_error_tries": 1, "exclude_errors": ["timeout"]}"#,
                3,
            ),
        ] {
            let story = tree(&replicas(&format!(r#", "failover_policy": {policy}"#))).play("get k~", &DOWN);
            assert_eq!(asked(&story).len(), tries, "{policy}: {story}");
        }
    }

    #[test]
    fn least_failures_asks_those_that_did_not_fail_lately() {
        let tree = tree(&replicas(
            r#", "failover_policy": {"type": "LeastFailuresPolicy", "max_tries": 2}"#,
        ));
        let down = |healthy: &'static str| {
            ["x", "y", "z"].map(|name| {
                (
                    name,
                    if name == healthy {
                        &["END~"][..]
                    } else {
                        &["timeout"]
                    },
                )
            })
        };
        assert_eq!(asked(&tree.play("get k~", &down("z"))), "xy");
        assert_eq!(asked(&tree.play("get k~", &down("z"))), "xz", "y has just failed");
    }

    #[test]
    fn the_deterministic_order_is_the_keys_own() {
        let policy = r#", "failover_policy": {"type": "DeterministicOrderPolicy", "max_tries": 3, "max_error_tries": 3}"#;
        let orders: std::collections::HashSet<String> = (0..20)
            .map(|key| asked(&tree(&replicas(policy)).play(&format!("get k{key}~"), &DOWN)))
            .collect();
        assert!(orders.iter().all(|order| order.starts_with('x')), "{orders:?}");
        assert_eq!(orders.len(), 2, "both orders of the other two: {orders:?}");
    }

    #[test]
    fn only_a_share_of_the_requests_may_fail_over() {
        let tree = tree(&replicas(r#", "failover_limit": {"rate": 0.25, "burst": 2}"#));
        let says: [(&str, &[&str]); 2] = [("x", &["timeout"]), ("y", &["END~"])];
        let went_on = (0..22)
            .filter(|_| asked(&tree.play("get k~", &says)).contains('y'))
            .count();
        assert!(
            (6..=8).contains(&went_on),
            "2 at once, then a quarter: {went_on} of 22"
        );
    }

    #[test]
    fn servers_that_are_out_of_use_spend_none_of_the_limit() {
        // With a failover limit of one, three requests fail over from a server that has pending deletes.
        // Three timeouts would have made that server TKO.
        for (first, may_go_on) in [("tko", 5), ("pending", 3), ("timeout", 1)] {
            let tree = tree(&replicas(r#", "failover_limit": {"rate": 0.0, "burst": 1}"#));
            let went_on = (0..5)
                .filter(|_| asked(&tree.play("get k~", &[("x", &[first]), ("y", &["END~"])])).contains('y'));
            assert_eq!(went_on.count(), may_go_on, "{first}");
        }
    }

    #[test]
    fn what_the_limit_refuses_is_answered_with_the_error_before_it() {
        let route = r#"{"type": "FailoverRoute", "children": ["ErrorRoute|307 busy", "PoolRoute|A", "PoolRoute|B"],
                        "failover_limit": {"rate": 0.0, "burst": 1}}"#;
        let story = tree(route).play("get k~", &[("a", &["pending"]), ("b", &["END~"])]);
        assert!(story.ends_with("=> SERVER_ERROR 307 busy~"), "{story}");
    }

    #[test]
    fn a_delete_that_one_child_has_pending_is_not_done_if_another_failed() {
        let tree = tree(r#"{"type": "FailoverRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#);
        for (a, b, answer) in [
            ("SERVER_ERROR no~", "timeout", "SERVER_ERROR no~"),
            ("timeout", "SERVER_ERROR no~", "SERVER_ERROR no~"),
            ("timeout", "timeout", "timeout"),
            ("timeout", "DELETED~", "DELETED~"),
        ] {
            let story = tree.play("delete k~", &[("a", &[a]), ("b", &[b])]);
            assert!(story.ends_with(&format!("=> {answer}")), "{story}");
        }
    }

    #[test]
    fn a_tagged_failover_says_so_behind_the_hash_stop_and_not_to_the_client() {
        let tree = tree(&replicas(r#", "failover_tag": true"#));
        let says: [(&str, &[&str]); 2] = [("x", &["timeout"]), ("y", &["VALUE a|#|b:failover=1 0 1~x~END~"])];
        assert_eq!(
            tree.play("get a|#|b~", &says),
            "x: get a|#|b~\ny: get a|#|b:failover=1~\n=> VALUE a|#|b 0 1~x~END~"
        );
    }

    #[test]
    fn what_was_written_elsewhere_is_deleted_there_when_the_first_child_is_written_again() {
        let tree = tree(r#"{"type": "FailoverRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#);
        let set = "set k 0 0 1~x~";
        let stray = format!("a: {set}\nb: {set}\n=> STORED~");
        assert_eq!(tree.play(set, &[("a", &["timeout"]), ("b", &["STORED~"])]), stray);
        let up: [(&str, &[&str]); 2] = [("a", &["STORED~"]), ("b", &["DELETED~"])];
        assert_eq!(
            tree.play("set other 0 0 1~x~", &up),
            "a: set other 0 0 1~x~\n=> STORED~"
        );
        assert_eq!(tree.play(set, &up), format!("a: {set}\nb: delete k~\n=> STORED~"));
        assert_eq!(
            tree.play(set, &up),
            format!("a: {set}\n=> STORED~"),
            "once is enough"
        );
    }

    #[test]
    fn servers_in_a_failed_domain_are_tried_last() {
        let policy = r#"{"type": "DeterministicOrderPolicy", "max_tries": 4, "max_error_tries": 4,
                         "enable_failure_domains": true}"#;
        let tree = Recording::of(&format!(
            r#"{{"pools": {{"D": {{"servers": ["x=h:1", "y=h:2", "z=h:3", "v=h:4"],
                                   "failure_domains": [1, 1, "rack", 0]}}}},
                 "route": {{"type": "FailoverRoute", "children": "Pool|D", "failover_policy": {policy}}}}}"#
        ));
        let down: [(&str, &[&str]); 4] = ["x", "y", "z", "v"].map(|name| (name, &["tko"][..]));
        let slow: [(&str, &[&str]); 4] = ["x", "y", "z", "v"].map(|name| (name, &["timeout"][..]));
        let orders = |says: &[(&str, &[&str])]| -> std::collections::HashSet<String> {
            (0..60)
                .map(|key| asked(&tree.play(&format!("get k{key}~"), says)))
                .collect()
        };
        assert_eq!(
            orders(&down),
            ["xzvy", "xvzy"].map(str::to_owned).into(),
            "y shares its domain with x"
        );
        assert_eq!(orders(&slow).len(), 6, "a timeout says nothing of others");
    }

    #[test]
    fn what_the_first_childs_hash_chose_is_not_asked_again() {
        let policy = |more: &str| {
            format!(
                r#"{{"type": "SaltedFailoverRoute", "pool": "R", "failover_policy":
                     {{"type": "DeterministicOrderPolicy", "max_tries": 4, "max_error_tries": 4{more}}}}}"#
            )
        };
        for key in 0..20 {
            let mut order = asked(&tree(&policy("")).play(&format!("get k{key}~"), &DOWN));
            assert_eq!(order.len(), 3, "{order}");
            assert!(
                ["x", "y", "z"].iter().all(|server| order.contains(server)),
                "{order}"
            );
            order = asked(
                &tree(&policy(r#", "ignore_normal_reply_index": true"#)).play(&format!("get k{key}~"), &DOWN),
            );
            assert_eq!(order.len(), 4, "{order}");
        }
    }

    #[test]
    fn a_salted_failover_goes_from_the_pools_hash_to_its_servers() {
        let route = r#"{"type": "SaltedFailoverRoute", "pool": "R", "failover_policy":
                        {"type": "DeterministicOrderPolicy", "max_tries": 2, "max_error_tries": 2}}"#;
        for key in 0..10 {
            let line = format!("get k{key}~");
            assert_eq!(asked(&tree(route).play(&line, &DOWN)).len(), 2);
        }
    }
}
