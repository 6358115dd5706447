//! NearCacheRoute caches hot keys in the router for a short time.
//!
//! All workers share one LRU cache (moka). Only plain gets use a cached value, for at most `ttl_ms`. A write
//! or delete through this route invalidates the value as soon as it starts. Writes through other routers
//! become visible when the TTL expires. By default, only hot keys are cached.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use moka::policy::EvictionPolicy;
use moka::sync::Cache;
use servers::clock;

use crate::counters::hot_keys;
use crate::route::config::check::Checker;
use crate::route::engine::{
    Blueprint, Breaks, Built, Effect, Explanation, Handle, Route, RouteContext, Step, WorkerContext,
};
use crate::route::pool::amounts::{Share, Timeout};
use crate::route::state::near_caches::{CachedReply, Store};
use crate::route::state::write_versions::{WriteVersion, WriteVersions};
use crate::wire::reply::{Kind, Reply, ReplyRef};
use crate::wire::request::{Op, ReplyFormat, RequestRef};

/// Defaults for `ttl_ms` and `max_bytes`.
const TTL: Duration = Duration::from_secs(1);
const MAX_BYTES: u64 = 16 * 1024 * 1024;
/// Larger replies are not cached, because copying them costs more than fetching them.
const REPLY_MAX_BYTES: usize = 64 * 1024;
/// Estimated memory per entry in addition to key and reply.
const OVERHEAD_BYTES: usize = 200;
/// How many bits of a get's per-request state (`memo`) hold its start time in milliseconds. The time wraps
/// around after 49 days.
const MILLIS_BITS: u32 = 32;
const MILLIS_MASK: u64 = (1 << MILLIS_BITS) - 1;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct NearCache {
    target: Blueprint,
    /// How long a value stays in the router. Milliseconds, or a text with a unit. Default: 1 s. Example: `"500ms"`
    ttl_ms: Option<Timeout>,
    /// Memory limit for all values, in bytes. Default: 16 MiB.
    max_bytes: Option<u64>,
    #[serde(default)]
    admit: Admit,
    /// Share of a thread's requests from which a key is hot. Default: 0.03, divided by the number of servers in the
    /// largest pool.
    hot_share: Option<Share>,
}

/// Which keys are kept: `hot` or `all`. Default: `hot`.
#[derive(PartialEq, Eq, Default, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Admit {
    #[default]
    Hot,
    All,
}

pub(crate) fn build(settings: NearCache, checker: &mut Checker<'_>) -> Built {
    let max_bytes = settings.max_bytes.unwrap_or(MAX_BYTES);
    let cache = Cache::builder()
        .max_capacity(max_bytes)
        .weigher(|key: &Arc<[u8]>, kept: &CachedReply| {
            u32::try_from(key.len() + kept.reply.len() + OVERHEAD_BYTES).unwrap_or(u32::MAX)
        })
        // Use plain LRU eviction. This route already admits only hot keys, and the cache library's own
        // admission policy would reject keys that have just become hot.
        .eviction_policy(EvictionPolicy::lru())
        .build();
    let store = Arc::new(Store {
        cache,
        stamps: WriteVersions::new(),
        ttl: settings.ttl_ms.map_or(TTL, |ttl| ttl.0),
        least_share: match settings.admit {
            Admit::Hot => match settings.hot_share {
                Some(share) => share.0,
                None => hot_keys::share_of_load(checker.servers_max()),
            },
            Admit::All => 0.0,
        },
        max_bytes,
    });
    let in_use = Arc::clone(&checker.live.near_caches);
    let effect = Effect::to(&settings.target).remembers(checker.path()).breaks(
        Breaks::FreshAmongRouters,
        "does not see the writes through other routers",
        "use it only for keys that may be old for \"ttl_ms\"",
    );
    Ok(Blueprint::new(effect, move |builder| {
        in_use.add(&store);
        Rc::new(NearCacheRoute {
            target: builder.once(&settings.target),
            store: Arc::clone(&store),
            flushes: Arc::clone(&builder.worker.flushes),
            worker: Rc::clone(&builder.worker),
        })
    }))
}

/// Packs the state that a get keeps until its reply arrives: its key's write version in the high bits, and
/// its start time in milliseconds in the low bits.
fn get_memo(stamp: WriteVersion) -> u64 {
    (stamp << MILLIS_BITS) | ((clock::micros() / 1000) & MILLIS_MASK)
}

struct NearCacheRoute {
    target: Handle,
    store: Arc<Store>,
    flushes: Arc<AtomicU64>,
    worker: Rc<WorkerContext>,
}

impl NearCacheRoute {
    /// Returns the key's cached reply if it is still valid.
    fn kept(&self, key: &[u8]) -> Option<Bytes> {
        let kept = self.store.cache.get(key)?;
        let current = kept.stamp == self.store.stamps.of(key, &self.flushes) && clock::now() < kept.until;
        current.then_some(kept.reply)
    }

    fn admits(&self, key: &[u8]) -> bool {
        self.store.least_share == 0.0 || self.worker.hot_keys.share(key) >= self.store.least_share
    }

    /// Stores a get's reply in the near cache, unless it is too large or the key was written meanwhile. The
    /// TTL counts from the get's start, because the reply may have been delayed.
    fn keep(&self, key: &[u8], bytes: &[u8], memo: u64) {
        let stamp = self.store.stamps.of(key, &self.flushes);
        let waited_ms = get_memo(stamp).wrapping_sub(memo) & MILLIS_MASK;
        if bytes.len() > REPLY_MAX_BYTES || memo & !MILLIS_MASK != stamp << MILLIS_BITS {
            return;
        }
        let kept = CachedReply {
            reply: Bytes::copy_from_slice(bytes),
            stamp,
            until: clock::now() + self.store.ttl.saturating_sub(Duration::from_millis(waited_ms)),
        };
        self.store.cache.insert(key.into(), kept);
    }
}

impl Route for NearCacheRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let key = cx.request.key;
        // `gat` counts as a write, because it can expire the item.
        if !matches!(cx.request.op, Op::Get | Op::Gets) {
            // Bump the key's write version both when a write starts and when it ends.
            if !cx.explains {
                self.store.stamps.write(key);
            }
            if cx.last.is_some() {
                return Step::Accept;
            }
            if !cx.explains {
                self.store.cache.invalidate(key);
            }
            return Step::Try(&self.target);
        }
        if cx.request.op != Op::Get || cx.request.expect != ReplyFormat::Retrieval {
            return Step::Forward(&self.target);
        }
        if let Some(reply) = cx.last {
            if let ReplyRef::Encoded {
                kind: Kind::Hit,
                bytes,
                ..
            } = reply
                && !cx.explains
            {
                self.keep(key, bytes, cx.memo);
            }
            return Step::Accept;
        }
        if self.worker.reloads.is_under_way() && !host::without(host::Rule::ReloadRemembersWrites) {
            return Step::Forward(&self.target);
        }
        if let Some(bytes) = self.kept(key)
            && !cx.request.needs_server()
        {
            cx.worker.counters.near_hits.add(u64::from(!cx.explains));
            return Step::Reply(Reply::encoded(Kind::Hit, bytes));
        }
        if !self.admits(key) {
            return Step::Forward(&self.target);
        }
        cx.memo = get_memo(self.store.stamps.of(key, &self.flushes));
        Step::Try(&self.target)
    }

    fn about(&self, request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        let kept = request.op == Op::Get && self.kept(request.key).is_some();
        Some(
            if kept {
                "NearCacheRoute: answered by the router"
            } else {
                "NearCacheRoute: not in the router"
            }
            .into(),
        )
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(vec![&self.target])
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::{Recording, tree};

    fn near() -> Recording {
        tree(r#"{"type": "NearCacheRoute", "target": "PoolRoute|A", "admit": "all", "ttl_ms": 60000}"#)
    }

    const ONE: &str = "VALUE k 0 1~1~END~";

    #[test]
    fn what_was_read_is_answered_here_until_it_is_written() {
        for write in [
            "set k 0 0 1~2~",
            "delete k~",
            "incr k 1~",
            "ms k 1~2~",
            "touch k 5~",
        ] {
            let tree = near();
            assert_eq!(tree.goes("get k~"), "a?");
            tree.play("get k~", &[("a", &[ONE])]);
            assert_eq!(tree.goes("get k~"), ONE);
            assert_eq!(tree.goes("gets k~"), "a", "a cas unique has to be the server's");
            assert_eq!(tree.goes(write), "a?");
            let reply = match write.split(' ').next() {
                Some("set") => "STORED~",
                Some("ms") => "HD~",
                Some("incr") => "2~",
                Some("touch") => "TOUCHED~",
                _ => "DELETED~",
            };
            tree.play(write, &[("a", &[reply])]);
            assert_eq!(tree.goes("get k~"), "a?", "{write}");
        }
        let tree = near();
        tree.play("get k~", &[("a", &["END~"])]);
        assert_eq!(tree.goes("get k~"), "a?", "a miss is not kept");
    }

    #[test]
    fn a_reading_that_a_write_overtook_is_not_kept() {
        // The test delays replies, so that the get is sent before the set, but its reply arrives after the
        // set was sent.
        let route = r#"{"type": "OperationSelectorRoute", "default_policy": {"type": "NearCacheRoute", "name": "near",
            "target": {"type": "LatencyInjectionRoute", "child": "PoolRoute|A", "after_latency_ms": 5}, "admit": "all"},
            "operation_policies": {"touch": "NullRoute"}}"#;
        let tree = tree(route);
        let story = tree.play_both("get k~", "set k 0 0 1~2~", &[("a", &[ONE, "STORED~"])]);
        assert!(story.contains("a: get k~\na: set k 0 0 1~2~"), "{story}");
        assert_eq!(tree.goes("get k~"), "task");
    }

    #[test]
    fn only_hot_keys_are_kept_by_default() {
        let tree = tree(r#"{"type": "NearCacheRoute", "target": "PoolRoute|A"}"#);
        assert_eq!(
            tree.goes("get k~"),
            "a",
            "nobody waits for the replies to cold keys"
        );
        for request in 0..200_000 {
            tree.seen(
                if request % 10 == 0 {
                    "hot".to_owned()
                } else {
                    format!("k{request}")
                }
                .as_bytes(),
            );
        }
        assert_eq!(tree.goes("get hot~"), "a?");
        assert_eq!(tree.goes("get k~"), "a");
        tree.play("get hot~", &[("a", &["VALUE hot 0 1~1~END~"])]);
        assert_eq!(tree.goes("get hot~"), "VALUE hot 0 1~1~END~");
    }
}
