//! What a handle does with requests, as plain data. Every [`Blueprint`](super::Blueprint) states it.
//!
//! From these statements the router finds where the keys of each pool lie, and which promises the routes keep. A
//! statement must not guarantee more than its handle does. The simulation holds route trees to the result.

use crate::wire::request::Op;

/// `R` is a route below the handle.
#[derive(Clone)]
pub enum Effect<R> {
    /// This route gets the request, and its reply is the client's.
    To(R),
    /// A server of the enclosing [`Self::Pool`] or [`Self::OneServer`] gets the request.
    Server,
    /// The key chooses among the `servers` of a pool. `ring` is the index among the pool's rings. There is none if the
    /// list has routes in the place of servers.
    Pool {
        name: String,
        ring: Option<usize>,
        servers: Vec<R>,
    },
    /// One server from `Pool|NAME`.
    OneServer { pool: String, place: usize, server: R },
    /// No server gets the request. Gets miss, stores are refused, and a delete is answered "not found".
    Nothing,
    /// The client gets an error.
    Error,
    /// One of these gets the request, and only the key decides which. Equal rules make equal choices.
    ByKey { rule: String, choices: Vec<Self> },
    /// The route of the longest prefix that the key has gets the request. The last route has no prefix.
    ByPrefix { prefixes: Vec<String>, routes: Vec<R> },
    /// The routing prefix chooses the route, and is taken off the key. So several routes can get the same key. The first
    /// is the default route.
    ByRoutingPrefix { names: Vec<String>, routes: Vec<R> },
    /// One effect for each of [`Op::ALL`].
    ByOp(Vec<Self>),
    /// Any of these may answer, and the client cannot rely on another one having got the request.
    Any(Vec<Self>),
    /// Any of these may answer. A write is acknowledged only when each has done it, or has deleted the key.
    All(Vec<Self>),
    /// Like [`Self::All`]. The children from `Pool|NAME` also stay in step while that pool's servers change.
    InStep(Vec<R>),
    /// A later child answers if the earlier ones fail. A write removes the key from the other children, as far as it
    /// has come there through a failover.
    Failover(Vec<R>),
    /// This gets the request too, but no client gets its reply or waits for it.
    Background(Box<Self>),
    /// The effect concerns another key.
    OtherKey(KeyChange, Box<Self>),
    /// Gets may also be answered from the router's memory with this name. Only writes that pass here change it.
    Remembers(String, Box<Self>),
    /// The effect also concerns keys that the handle makes for itself.
    WithOwnKeys(Box<Self>),
    /// Only the first parts of the key are hashed below.
    HashesParts(Parts, Box<Self>),
    /// What to use instead, if the effect lets gets read where writes do not reach.
    Instead(&'static str, Box<Self>),
    /// The effect breaks a promise in a way that the other variants cannot show.
    Breaks(Gap, Box<Self>),
}

#[derive(Debug, Clone)]
pub struct KeyChange {
    /// Equal texts stand for equal changes.
    pub text: String,
    /// What a key gets at its beginning unless it begins so already. `None` if its beginning changes in another way.
    pub ensures: Option<Vec<u8>>,
}

/// The first `count` parts of a key, each with the `delimiter` behind it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct Parts {
    pub delimiter: u8,
    pub count: std::num::NonZeroUsize,
}

impl Parts {
    /// The whole key if it has fewer parts.
    pub(crate) fn of(self, key: &[u8]) -> &[u8] {
        let end = memchr::memchr_iter(self.delimiter, key).nth(self.count.get() - 1);
        end.map_or(key, |end| &key[..=end])
    }
}

/// A way in which a handle breaks a promise. The texts complete "because …" and "Instead, …".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    pub breaks: Breaks,
    pub why: &'static str,
    pub instead: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Breaks {
    Fresh,
    /// Fresh holds while there is only one router.
    FreshAmongRouters,
    Warm,
}

impl<R: Clone> Effect<R> {
    pub fn to(route: &R) -> Self {
        Self::To(route.clone())
    }

    pub(crate) const fn only_chooses_by_key(&self) -> bool {
        use Effect::{ByKey, ByPrefix, ByRoutingPrefix, Pool, Server, To};
        matches!(
            self,
            To(_) | Server | Pool { .. } | ByKey { .. } | ByPrefix { .. } | ByRoutingPrefix { .. }
        )
    }

    /// Whether another route can answer if one below this effect fails.
    pub(crate) fn has_alternatives(&self) -> bool {
        match self {
            Self::Failover(_) | Self::InStep(_) => true,
            Self::Any(parts) | Self::All(parts) => {
                parts
                    .iter()
                    .filter(|part| !matches!(part, Self::Background(_)))
                    .count()
                    > 1
            }
            _ => false,
        }
    }

    pub(crate) fn each<'r>(routes: impl IntoIterator<Item = &'r R>) -> Vec<Self>
    where
        R: 'r,
    {
        routes.into_iter().map(Self::to).collect()
    }

    pub(crate) fn any<'r>(routes: impl IntoIterator<Item = &'r R>) -> Self
    where
        R: 'r,
    {
        Self::Any(Self::each(routes))
    }

    pub(crate) fn by_op(of: impl FnMut(Op) -> Self) -> Self {
        Self::ByOp(Op::ALL.map(of).into())
    }

    /// Gets have one effect, and all other commands another.
    pub(crate) fn split(gets: &Self, others: &Self) -> Self {
        Self::by_op(|op| if op.is_get() { gets } else { others }.clone())
    }

    /// Also sends the request to `others` in the background.
    pub(crate) fn beside(self, others: Vec<Self>) -> Self {
        Self::All(vec![self, Self::Background(Box::new(Self::Any(others)))])
    }

    pub(crate) fn with_own_keys(self) -> Self {
        Self::WithOwnKeys(Box::new(self))
    }

    pub(crate) fn remembers(self, name: &str) -> Self {
        Self::Remembers(name.to_owned(), Box::new(self))
    }

    pub(crate) fn instead(self, advice: &'static str) -> Self {
        Self::Instead(advice, Box::new(self))
    }

    pub(crate) fn breaks(self, breaks: Breaks, why: &'static str, instead: &'static str) -> Self {
        Self::Breaks(Gap { breaks, why, instead }, Box::new(self))
    }

    /// Calls `visit` with this effect and those that it contains, but not with those of the routes below.
    pub(crate) fn visit<'e>(&'e self, visit: &mut impl FnMut(&'e Self)) {
        visit(self);
        match self {
            Self::ByKey { choices: parts, .. } | Self::ByOp(parts) | Self::Any(parts) | Self::All(parts) => {
                parts.iter().for_each(|part| part.visit(visit));
            }
            Self::Background(part)
            | Self::OtherKey(_, part)
            | Self::Remembers(_, part)
            | Self::WithOwnKeys(part)
            | Self::HashesParts(_, part)
            | Self::Instead(_, part)
            | Self::Breaks(_, part) => part.visit(visit),
            Self::To(_)
            | Self::Server
            | Self::Pool { .. }
            | Self::OneServer { .. }
            | Self::ByPrefix { .. }
            | Self::ByRoutingPrefix { .. }
            | Self::Nothing
            | Self::Error
            | Self::InStep(_)
            | Self::Failover(_) => {}
        }
    }

    /// Whether no pool and no other route lies behind it.
    pub(crate) const fn is_end(&self) -> bool {
        matches!(self, Self::Server | Self::Nothing | Self::Error)
    }

    /// The routes that this effect names itself.
    pub(crate) fn routes(&self) -> &[R] {
        match self {
            Self::To(route) | Self::OneServer { server: route, .. } => std::slice::from_ref(route),
            Self::Pool { servers: routes, .. }
            | Self::ByPrefix { routes, .. }
            | Self::ByRoutingPrefix { routes, .. }
            | Self::InStep(routes)
            | Self::Failover(routes) => routes,
            _ => &[],
        }
    }
}
