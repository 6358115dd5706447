//! A pool's `keep_routing_prefix` setting: keys reach the servers with their routing prefix. This is useful
//! when the servers are routers.

use std::borrow::Cow;
use std::rc::Rc;

use crate::route::engine::{Blueprint, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::wire::request::RequestRef;

/// Wraps `server` so that each key gets its routing prefix back.
pub(crate) fn blueprint(server: Blueprint) -> Blueprint {
    Blueprint::new(Effect::to(&server), move |builder| {
        Rc::new(KeepPrefix {
            server: builder.once(&server),
        })
    })
}

struct KeepPrefix {
    server: Handle,
}

impl Route for KeepPrefix {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let prefix = cx.request.routing_prefix();
        if prefix.is_empty() {
            return Step::Forward(&self.server);
        }
        match cx.request.owned().with_key(&[prefix, cx.request.key].concat()) {
            Some(whole) => Step::Rewrite(Rc::new(whole), &self.server),
            None => Step::Reply(
                cx.request
                    .impossible_key(b"CLIENT_ERROR the key is too long with its prefix\r\n"),
            ),
        }
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("with the routing prefix that it came with".into())
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::Recording;

    #[test]
    fn servers_of_such_a_pool_see_the_prefix_and_clients_their_own_key() {
        let route = |route: &str| {
            Recording::of(&format!(
                r#"{{"pools": {{"A": {{"servers": ["a=h:1"], "keep_routing_prefix": true}}}}, "routes": {{"/r/c/": {route}}}}}"#
            ))
        };
        let pool = route(r#""PoolRoute|A""#);
        let says: [(&str, &[&str]); 1] = [("a", &["VALUE /r/*/k 0 1~x~END~"])];
        assert_eq!(
            pool.play("get /r/*/k~", &says),
            "a: get /r/*/k~\n=> VALUE /r/*/k 0 1~x~END~"
        );
        assert_eq!(
            pool.play("delete k~", &[("a", &["DELETED~"])]),
            "a: delete k~\n=> DELETED~"
        );
        for (prefix, sent) in [("", "k"), ("/x/y/", "/x/y/k")] {
            let changed = route(&format!(
                r#"{{"type": "ModifyKeyRoute", "target": "PoolRoute|A", "set_routing_prefix": "{prefix}"}}"#
            ));
            let told = changed.play("delete /r/c/k~", &[("a", &["DELETED~"])]);
            assert_eq!(told, format!("a: delete {sent}~\n=> DELETED~"));
        }
    }
}
