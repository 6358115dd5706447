//! Read-after-write consistency for a router that follows a database log. This handle sits in front of all
//! routes and lets a client request data at least as new as a given transaction.
//!
//! The client appends the transaction's log position to the key, as in `get user:7|after=0/16B3748`, or sends
//! it in the meta flag `P`, which memcached ignores. The get misses until the router has deleted the keys of
//! all changes up to that position. Other commands may carry the same suffix. Servers never see it, but replies
//! repeat it, because clients match them to the keys that they sent.
//!
//! Such a get is always answered by a server. Values that this router keeps may be older, because another router
//! may have sent the deletes.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use database_log::positions::{After, Positions};
use database_log::sampler::Sample;

use crate::route::engine::{Blueprint, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::wire::request::{KeyRequest, RequestRef};

/// Separator between the key and the log position.
const MARK: &[u8] = b"|after=";

pub(crate) fn blueprint(route: Blueprint, positions: Arc<Positions>) -> Blueprint {
    Blueprint::new(Effect::to(&route), move |builder| {
        Rc::new(ReadAfterRoute {
            target: builder.once(&route),
            positions: Arc::clone(&positions),
        })
    })
}

/// Wraps a route, so that keys with a rule are misses while the router is too far behind the log. It stands inside
/// `--protect-database`, which limits these misses like any others.
pub(crate) fn max_delay(route: Blueprint, positions: Arc<Positions>) -> Blueprint {
    Blueprint::new(Effect::to(&route), move |builder| {
        Rc::new(MaxDelayRoute {
            target: builder.once(&route),
            positions: Arc::clone(&positions),
        })
    })
}

struct MaxDelayRoute {
    target: Handle,
    positions: Arc<Positions>,
}

impl Route for MaxDelayRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match cx.request.op.is_get() && self.positions.hides(cx.request.key) {
            true => Step::Nothing,
            false => Step::Forward(&self.target),
        }
    }

    fn about(&self, request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        let is_hidden = request.op.is_get() && self.positions.hides(request.key);
        Some(match is_hidden {
            true if self.positions.hides_keys() => {
                "a miss: the router is more than max_delay behind the database".into()
            }
            true => "a miss: the log of the database does not show the table of this key yet".into(),
            false => "max_delay: the request passes".into(),
        })
    }
}

struct ReadAfterRoute {
    target: Handle,
    positions: Arc<Positions>,
}

/// Splits a key into the real key and the log position after `|after=`.
fn split(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let at = memchr::memrchr(MARK[0], key)?;
    let position = key[at..].strip_prefix(MARK)?;
    (at > 0).then_some((&key[..at], position))
}

/// Returns the key without a valid log position at its end.
pub(crate) fn without_position(key: &[u8]) -> &[u8] {
    let valid = split(key).filter(|(_, position)| After::parse(position).is_some());
    valid.map_or(key, |(key, _)| key)
}

/// Returns the database log position from a meta get's `P` flag.
fn flag(request: &RequestRef<'_>) -> Option<After> {
    let read = |request: KeyRequest<'_>| match request {
        KeyRequest::MetaGet(get) => {
            let flag = get.flags.into_iter().find(|flag| flag.letter == b'P')?;
            After::parse(flag.arg)
        }
        _ => None,
    };
    request.read(read).flatten()
}

impl Route for ReadAfterRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let request = cx.request;
        let is_get = request.op.is_get();
        // A get that was sampled for the statistics of stale reads has its reply. Record it if it was a hit.
        if let Some(reply) = cx.last {
            if let Some(sample) = Sample::of(request.key)
                && reply.is_hit()
                && !cx.explains
            {
                self.positions.sampler.hit(sample, reply.value());
            }
            return Step::Accept;
        }
        let Some((key, position)) = split(request.key) else {
            return match is_get.then(|| flag(request)).flatten() {
                Some(position) if !self.positions.include(&position, request.key) => Step::Nothing,
                _ if is_get && Sample::of(request.key).is_some() => Step::Try(&self.target),
                _ => Step::Forward(&self.target),
            };
        };
        // A suffix that is not a valid log position is part of the key.
        let Some(position) = After::parse(position) else {
            return Step::Forward(&self.target);
        };
        if is_get && !self.positions.include(&position, key) {
            return Step::Nothing;
        }
        match request.owned().with_key(key) {
            Some(mut renamed) => {
                renamed.needs_server = true;
                Step::Rewrite(Rc::new(renamed), &self.target)
            }
            None => Step::Forward(&self.target),
        }
    }

    fn about(&self, request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(match split(request.key) {
            Some((key, _)) => {
                format!("read after a position of the database: as {}", key.escape_ascii()).into()
            }
            None => "the key names no position of the database".into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use database_log::positions::{Position, Positions};

    use crate::route::config::live_state::LiveState;
    use crate::route::tree::testing::{POOLS, Recording};

    #[test]
    fn a_get_is_a_miss_until_the_position_is_applied() {
        let positions = Arc::new(Positions::default());
        let live = LiveState {
            positions: Some(Arc::clone(&positions)),
            ..LiveState::default()
        };
        let tree = Recording::in_state(&format!(r#"{{{POOLS}, "route": "PoolRoute|A"}}"#), &live);
        positions.finish(Position::Offset(0x100));
        for (line, goes) in [
            ("get k~", "a"),
            ("get k|after=0/100~", "a?"),
            ("get k|after=0/101~", "nothing"),
            ("get k|after=me~", "a"),
            ("mg k v P0/101~", "nothing"),
            ("mg k v P0/100~", "a"),
            ("mg k v Pother~", "a"),
            ("delete k|after=0/101~", "a?"),
        ] {
            assert_eq!(tree.goes(line), goes, "{line}");
        }
        for line in ["get k~", "delete k~", "get k|after=0/100~"] {
            assert!(tree.plan(line).contains("a at "), "{}", tree.plan(line));
        }
        let story = tree.play("get k|after=0/100~", &[("a", &["VALUE k 0 1~x~END~"])]);
        assert_eq!(story, "a: get k~\n=> VALUE k|after=0/100 0 1~x~END~");
    }
}
