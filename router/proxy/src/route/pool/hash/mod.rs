//! HashRoute: chooses one child by the hash of the key. A pool is a HashRoute over its servers.

pub(crate) mod bucket;
pub mod placing;
pub mod ring;
pub mod settings;

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use crate::route::engine::{Blueprint, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::wire::ids::ServerId;
use crate::wire::request::RequestRef;
use placing::Placing;
use settings::HashSettings;

/// Builds a route that hashes each key to one of `children`, which must be in the order that `placing` uses.
/// The `beside` routes stay connected but get no requests.
pub(crate) fn blueprint(
    what: String,
    effect: Effect,
    placing: Arc<Placing>,
    children: Vec<Blueprint>,
    beside: Vec<Blueprint>,
) -> Blueprint {
    Blueprint::new(effect, move |builder| {
        let children = builder.all(&children);
        Rc::new(HashRoute {
            what: what.clone(),
            placing: Arc::clone(&placing),
            servers: children.iter().map(|child| child.server()).collect(),
            children,
            beside: builder.all(&beside),
        })
    })
}

struct HashRoute {
    /// The handle's name in explanations.
    what: String,
    placing: Arc<Placing>,
    children: Box<[Handle]>,
    /// The children's connections, if every child is a plain server. This is the fast path for most pools.
    servers: Option<Box<[ServerId]>>,
    /// Routes to ejected servers, which stay connected but get no requests.
    beside: Box<[Handle]>,
}

impl Route for HashRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let owner = self.placing.owner(cx.request.hashed);
        match &self.servers {
            // Meta requests go through the server's own route instead of straight to its connection, because
            // that route checks whether the server supports them.
            Some(servers) if !cx.explains && !cx.request.expect.is_meta() => Step::Send(servers[owner]),
            _ => Step::Forward(&self.children[owner]),
        }
    }

    fn chosen(&self, key: &[u8]) -> Option<usize> {
        // Report the chosen child's index only while no server is ejected. Otherwise it would not match the
        // pool's full server list.
        self.beside.is_empty().then(|| self.placing.owner(key))
    }

    fn about(&self, request: &RequestRef<'_>, into: &mut Explanation) -> Option<Cow<'static, str>> {
        let key = request.hashed;
        if let Some((bucket, keyspace)) = self.placing.bucket(key).zip(self.placing.keyspace()) {
            into.bucket(bucket, keyspace);
        }
        let what = &self.what;
        let hash = self.placing.hash();
        let number = self.placing.owner(key) + 1;
        let of = self.children.len();
        let part = match self.placing.bucket(key) {
            Some(bucket) => format!("bucket {bucket}"),
            None => format!("{:?}", self.placing.part(key).escape_ascii().to_string()),
        };
        Some(format!("{what}: {hash} of {part} is {number} of {of}").into())
    }
}
