//! The root of the tree. It selects a route by the key's routing prefix (`/region/cluster/key`), or else uses
//! the default route.
//!
//! A `*` in the prefix is a wildcard: `/*/*/key` goes to all routes, and `/b*/*/key` to those whose region
//! starts with b. The client gets the default route's reply if that route matches, otherwise that of the
//! first match in the router's own region, otherwise the first match's. A write also waits for the other routes
//! of the own region. The rest run in the background. A broadcast that matches none of a file's `routes` is an error. A
//! region may define a cluster `fallback` for clusters without a route. If the configuration defines no prefixes, keys are
//! not parsed for one by default.
//!
//! A request from [another region](super::other_region) has its prefix beside the key.

use std::borrow::Cow;
use std::rc::Rc;

use ahash::AHashSet;
use bytes::Bytes;
use invalidation::is_routers_item;

use crate::route::config::defaults::{Defaults, UnknownPrefix};
use crate::route::engine::own_deletes::least_done;
use crate::route::engine::task::join_all;
use crate::route::engine::{
    Answer, Blueprint, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::wire::reply::Reply;
use crate::wire::request::{OwnedRequest, RequestRef};

/// Where the routing prefixes of a configuration come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Prefixes {
    /// The file has `routes`.
    Listed,
    /// It has one `route`, which `--route-prefix` may name.
    OnlyOwn,
}

/// Builds the root from the default route and the prefixed routes. Each prefix includes its slashes, as in
/// `/a/b/`.
pub(crate) fn blueprint(
    default: Blueprint,
    prefixed: Vec<(Vec<u8>, Blueprint)>,
    source: Prefixes,
    defaults: &Defaults,
) -> Blueprint {
    let unknown = defaults.unknown_prefix;
    let own_prefix = defaults.route_prefix.clone();
    if prefixed.is_empty() && unknown == UnknownPrefix::PartOfTheKey {
        return default;
    }
    let mut names = vec!["no routing prefix".to_owned()];
    let mut routes = vec![default.clone()];
    let mut known = AHashSet::from([default.identity()]);
    for (prefix, route) in prefixed
        .iter()
        .filter(|(_, route)| known.insert(route.identity()))
    {
        names.push(format!("the routing prefix {}", prefix.escape_ascii()));
        routes.push(route.clone());
    }
    let effect = Effect::ByRoutingPrefix { names, routes };
    Blueprint::new(effect, move |builder| {
        let default = builder.once(&default);
        let prefixed = prefixed
            .iter()
            .map(|(prefix, route)| (prefix.clone(), builder.once(route)));
        let mut prefixed: Box<[_]> = prefixed.collect();
        let is_own = |(prefix, route): &&(Vec<u8>, Handle)| match &own_prefix {
            Some(own) => own.as_bytes() == prefix,
            None => Rc::ptr_eq(route, &default),
        };
        let own_regions = prefixed
            .iter()
            .filter(is_own)
            .map(|(prefix, _)| region_of(prefix).to_vec());
        let own_regions = Vec::from_iter(own_regions);
        prefixed.sort_by_key(|(prefix, _)| !own_regions.iter().any(|own| own == region_of(prefix)));
        let near = prefixed
            .iter()
            .filter(|(prefix, _)| own_regions.iter().any(|own| own == region_of(prefix)));
        Rc::new(RootRoute {
            near: near.map(|(_, route)| Rc::clone(route)).collect(),
            source,
            default,
            prefixed,
            unknown,
        })
    })
}

struct RootRoute {
    default: Handle,
    /// The routes of the router's own region come first.
    prefixed: Box<[(Vec<u8>, Handle)]>,
    /// The routes of the router's own region.
    near: Box<[Handle]>,
    source: Prefixes,
    unknown: UnknownPrefix,
}

/// mcrouter's name for the cluster whose route serves the clusters that have no route of their own.
const FALLBACK: &[u8] = b"fallback";

/// Returns the region, the cluster and the prefix length if the key starts with `/region/cluster/`.
fn prefix(key: &[u8]) -> Option<(&[u8], &[u8], usize)> {
    let rest = key.strip_prefix(b"/")?;
    let region = memchr::memchr(b'/', rest)?;
    let cluster = memchr::memchr(b'/', &rest[region + 1..])?;
    let length = region + cluster + 3;
    let named = region > 0 && cluster > 0 && key.len() > length;
    named.then(|| (&rest[..region], &rest[region + 1..region + 1 + cluster], length))
}

/// The key without its routing prefix, if it has one.
pub(crate) fn without_prefix(key: &[u8]) -> &[u8] {
    prefix(key).map_or(key, |(.., length)| &key[length..])
}

fn region_of(prefix: &[u8]) -> &[u8] {
    prefix.split(|byte| *byte == b'/').nth(1).unwrap_or_default()
}

/// Whether `name` matches `pattern`, in which `*` is a wildcard.
fn fits(pattern: &[u8], name: &[u8]) -> bool {
    let mut pieces = pattern.split(|byte| *byte == b'*');
    let Some(rest) = pieces.next().and_then(|first| name.strip_prefix(first)) else {
        return false;
    };
    let Some(last) = pieces.next_back() else {
        return rest.is_empty();
    };
    let Some(mut rest) = rest.strip_suffix(last) else {
        return false;
    };
    pieces.all(|piece| {
        let found = memchr::memmem::find(rest, piece);
        rest = &rest[found.map_or(0, |at| at + piece.len())..];
        found.is_some()
    })
}

impl RootRoute {
    fn is_near(&self, route: &Handle) -> bool {
        self.near.iter().any(|near| Rc::ptr_eq(near, route))
    }

    /// Whether a key that no route has taken is meant for several routes.
    #[inline]
    fn is_lost_broadcast(&self, key: &[u8]) -> bool {
        self.source == Prefixes::Listed
            && prefix(key).is_some_and(|(.., length)| key[..length].contains(&b'*'))
    }

    /// Returns the length of the key's routing prefix and the matching routes. The first route's reply goes
    /// to the client.
    fn prefixed<'r>(&'r self, key: &[u8]) -> Option<(usize, Vec<&'r Handle>)> {
        if key.first() != Some(&b'/') {
            return None;
        }
        let (region, cluster, length) = prefix(key)?;
        let matching = |region: &[u8], cluster: &[u8]| {
            let mut found: Vec<&'r Handle> = Vec::new();
            for (known, route) in &self.prefixed {
                let inside = known[1..known.len() - 1].split(|byte| *byte == b'/');
                let [known_region, known_cluster] = inside.collect::<Vec<_>>()[..] else {
                    continue;
                };
                let new = !found.iter().any(|found| Rc::ptr_eq(found, route));
                if new && fits(region, known_region) && fits(cluster, known_cluster) {
                    found.push(route);
                }
            }
            found
        };
        let mut found = matching(region, cluster);
        if found.is_empty() {
            found = matching(region, FALLBACK);
        }
        if found.is_empty() && self.unknown == UnknownPrefix::OfTheDefault {
            found.push(&self.default);
        }
        // Move the default route to the front. The sort is stable, so the others keep their configured order.
        found.sort_by_key(|route| !Rc::ptr_eq(route, &self.default));
        (!found.is_empty()).then_some((length, found))
    }
}

/// Takes the routing prefix of `length` bytes off the request's key.
fn strip(request: &OwnedRequest, length: usize) -> Option<Rc<OwnedRequest>> {
    let (prefix, key) = request.key.split_at(length);
    Some(Rc::new(OwnedRequest {
        routing_prefix: Bytes::copy_from_slice(prefix),
        ..request.with_key(key)?
    }))
}

impl Route for RootRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let apart = cx.request.routing_prefix();
        if !apart.is_empty() {
            let named = self.prefixed.iter().find(|(prefix, _)| prefix == apart);
            return Step::Forward(named.map_or(&self.default, |(_, route)| route));
        }
        let Some((length, routes)) = self.prefixed(cx.request.key) else {
            return match self.is_lost_broadcast(cx.request.key) && !cx.request.is_own_delete() {
                true => Step::Reply(Reply::server_error(
                    "no route matches the routing prefix of the key",
                )),
                false => Step::Forward(&self.default),
            };
        };
        let Some(stripped) = strip(&cx.request.owned(), length) else {
            return Step::Reply(
                cx.request
                    .impossible_key(b"CLIENT_ERROR what stands behind the routing prefix is no key\r\n"),
            );
        };
        if is_routers_item(&stripped.key) {
            return Step::Reply(cx.request.reserved_key());
        }
        let waits =
            !cx.request.op.is_get() && !cx.explains && routes[1..].iter().any(|route| self.is_near(route));
        if waits || routes.len() > 1 && cx.request.is_own_delete() {
            return Step::Task;
        }
        for other in &routes[1..] {
            cx.detach_request(other, Rc::clone(&stripped));
        }
        Step::Rewrite(stripped, routes[0])
    }

    /// Handles a write for several routes. A delete that the router issued itself waits for all of them.
    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        let is_own = RequestRef::from(&request).is_own_delete();
        let mut asked = Vec::new();
        let (length, routes) = self.prefixed(&request.key).unwrap_or_default();
        for (stripped, (place, route)) in strip(&request, length)
            .iter()
            .cycle()
            .zip(routes.into_iter().enumerate())
        {
            match is_own || place == 0 || self.is_near(route) {
                true => asked.push(cx.ask(route, stripped)),
                false => cx.detach(route, stripped),
            }
        }
        Box::pin(async move {
            let replies = join_all(asked).await;
            let reply = match is_own {
                true => least_done(replies),
                false => replies.into_iter().next().map(|first| first.naming(&request)),
            };
            reply.unwrap_or_else(|| Reply::nothing(&request))
        })
    }

    fn about(&self, request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(match self.prefixed(request.key) {
            Some((length, _)) => format!("routing prefix {}", request.key[..length].escape_ascii()).into(),
            None if self.is_lost_broadcast(request.key) => {
                "no route matches the routing prefix: an error".into()
            }
            None => "no routing prefix: the default route".into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::route::config::defaults::{Defaults, UnknownPrefix};
    use crate::route::tree::testing::{POOLS, Recording};

    #[test]
    fn a_prefix_that_no_route_has_is_taken_off_for_the_default_route_if_so_told() {
        let defaults = Defaults {
            unknown_prefix: UnknownPrefix::OfTheDefault,
            route_prefix: Some("/a/a/".to_owned()),
            ..Defaults::default()
        };
        let tree = Recording::with(&format!(r#"{{{POOLS}, "route": "PoolRoute|A"}}"#), &defaults);
        for key in ["/none/none/k", "/a/a/k", "k"] {
            assert_eq!(
                tree.play(&format!("delete {key}~"), &[("a", &["DELETED~"])]),
                "a: delete k~\n=> DELETED~",
                "{key}"
            );
        }
    }

    #[test]
    fn the_own_region_answers_a_broadcast_that_the_default_route_does_not_match() {
        let config = format!(
            r#"{{{POOLS}, "routes": {{"/a/app/": "NullRoute", "/b/app/": "NullRoute",
                                     "/a/wan/": "PoolRoute|A", "/b/wan/": "PoolRoute|B"}}}}"#
        );
        for (own, reply) in [
            (Some("/a/app/"), "DELETED"),
            (Some("/b/app/"), "NOT_FOUND"),
            (None, "DELETED"),
        ] {
            let defaults = Defaults {
                route_prefix: own.map(str::to_owned),
                ..Defaults::default()
            };
            let says: [(&str, &[&str]); 2] = [("a", &["DELETED~"]), ("b", &["NOT_FOUND~"])];
            let story = Recording::with(&config, &defaults).play("delete /*/wan/k~", &says);
            assert!(story.contains(&format!("=> {reply}~")), "{own:?}: {story}");
            assert_eq!(story.lines().count(), 3, "both regions get it: {story}");
        }
    }

    #[test]
    fn a_broadcast_that_matches_none_of_the_routes_is_an_error() {
        let defaults = Defaults {
            route_prefix: Some("/a/a/".to_owned()),
            ..Defaults::default()
        };
        let listed = Recording::with(
            &format!(r#"{{{POOLS}, "routes": {{"/a/a/": "PoolRoute|A"}}}}"#),
            &defaults,
        );
        for line in ["set /*/wan/k 0 0 1~x~", "delete /b*/a/k~", "get /b/*/k~"] {
            assert!(listed.goes(line).starts_with("SERVER_ERROR no route"), "{line}");
        }
        for key in ["/img/small/k", "/img/small/*", "/*/k", "*"] {
            assert_eq!(listed.goes(&format!("delete {key}~")), "a", "{key}");
        }
        let plain = Recording::with(&format!(r#"{{{POOLS}, "route": "PoolRoute|A"}}"#), &defaults);
        assert_eq!(plain.goes("delete /*/wan/k~"), "a");
    }

    #[test]
    fn a_broadcast_write_waits_only_for_the_own_region() {
        for (other, is_awaited) in [("/a/b/", true), ("/b/b/", false)] {
            let routes = format!(r#"{{"/a/a/": "PoolRoute|A", "{other}": "PoolRoute|B"}}"#);
            let tree = Recording::of(&format!(r#"{{{POOLS}, "routes": {routes}}}"#));
            let story = tree.play("md /*/*/k k~", &[("a", &["HD kk~"]), ("b", &["NF kk~"])]);
            assert!(story.contains("=> HD k/*/*/k~"), "{story}");
            assert_eq!(story.ends_with("=> HD k/*/*/k~"), is_awaited, "{story}");
        }
    }

    #[test]
    fn each_star_of_a_pattern_stands_for_anything() {
        for (pattern, name, expected) in [
            ("west", "west", true),
            ("west", "wes", false),
            ("*", "west", true),
            ("w*t", "west", true),
            ("w*t", "t", false),
            ("we*est", "west", false),
            ("*e*s*", "west", true),
            ("*s*e*", "west", false),
            ("**", "", true),
        ] {
            assert_eq!(
                super::fits(pattern.as_bytes(), name.as_bytes()),
                expected,
                "{pattern} {name}"
            );
        }
    }

    #[test]
    fn a_star_in_the_prefix_is_every_region_or_cluster() {
        let tree = Recording::of(&format!(
            r#"{{{POOLS}, "routes": [{{"aliases": ["/b/b/"], "route": "PoolRoute|B"}},
                                     {{"aliases": ["/././", "/a/a/"], "route": "PoolRoute|A"}},
                                     {{"aliases": ["/a/fallback/"], "route": "NullRoute"}}]}}"#
        ));
        let play = |line: &str| {
            let story = tree.play(line, &[("a", &["DELETED~"]), ("b", &["NOT_FOUND~"])]);
            let mut lines: Vec<String> = story.lines().map(str::to_owned).collect();
            lines.sort_unstable();
            lines
        };
        assert_eq!(
            play("delete /*/*/k~"),
            ["=> DELETED~", "a: delete k~", "b: delete k~"],
            "the default answers"
        );
        assert_eq!(play("delete /b/*/k~"), ["=> NOT_FOUND~", "b: delete k~"]);
        assert_eq!(play("delete /*b*/b*/k~"), ["=> NOT_FOUND~", "b: delete k~"]);
        assert_eq!(
            play("delete /a/none/k~"),
            ["=> NOT_FOUND~"],
            "the region's fallback"
        );
        assert_eq!(
            tree.goes("get /none/none/k~"),
            "a",
            "no prefix that anybody knows: part of the key"
        );
        assert_eq!(tree.goes("get /*/k~"), "a");
    }
}
