//! SlowWarmUpRoute sends a cold server only a share of its gets, which grows with its hit rate. The other
//! gets go to a failover target. Writes always reach the server.

use std::borrow::Cow;
use std::cell::Cell;
use std::num::NonZeroU32;
use std::rc::Rc;

use crate::route::config::check::Checker;
use crate::route::engine::{Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::route::pool::amounts::{Number, Share};
use crate::wire::request::RequestRef;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct SlowWarmUpRoute {
    target: Blueprint,
    #[serde(rename = "...")]
    #[schemars(flatten)]
    warm_up: SlowWarmUp,
}

/// Settings that this has as a handle, and as `slow_warmup` of a pool.
#[derive(Clone, serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct SlowWarmUp {
    /// Route of the other gets.
    #[serde(rename = "failoverTarget")]
    failover: Blueprint,
    #[serde(default)]
    settings: Settings,
}

/// Thresholds and shares, from 0 to 1. Example: `{"enable_threshold": 0.5}`
#[derive(Debug, Clone, Copy, serde::Deserialize, schemars::JsonSchema)]
#[serde(default)]
struct Settings {
    /// Hit rate below which a server is cold. Default: 0.7.
    enable_threshold: Share,
    /// Hit rate from which a server is warm. Default: 0.9.
    disable_threshold: Share,
    /// Share of the gets at a hit rate of 0. Default: 0.1.
    start: Share,
    /// Factor: the hit rate times this number is added to the share. Default: 1.
    step: Number<1_000_000>,
    /// Number of gets before the hit rate is used. Default: 100.
    min_requests: NonZeroU32,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            enable_threshold: Number(0.7),
            disable_threshold: Number(0.9),
            start: Number(0.1),
            step: Number(1.0),
            min_requests: NonZeroU32::new(100).expect("not 0"),
        }
    }
}

pub(crate) fn build(SlowWarmUpRoute { target, warm_up }: SlowWarmUpRoute, _: &mut Checker<'_>) -> Built {
    Ok(blueprint(target, warm_up))
}

/// Wraps `target` so that it receives fewer gets while it is cold.
pub(crate) fn blueprint(target: Blueprint, SlowWarmUp { failover, settings }: SlowWarmUp) -> Blueprint {
    let effect = Effect::split(&Effect::any([&target, &failover]), &Effect::to(&target))
        .instead("add servers with `hearth add`, which fills them before they are read");
    Blueprint::new(effect, move |builder| {
        Rc::new(Spared {
            target: builder.once(&target),
            failover: builder.once(&failover),
            settings,
            gets: Cell::new((0, 0)),
            warming: Cell::new(false),
        })
    })
}

/// The hit rate covers about this many times `min_requests` gets. Older counts decay, so that a server that
/// was warm for a week is detected as cold after a restart. mcrouter's counts never decay.
const WINDOW: u32 = 10;

struct Spared {
    target: Handle,
    failover: Handle,
    settings: Settings,
    /// The numbers of recent hits and recent gets at the target, from which its hit rate is computed.
    gets: Cell<(u32, u32)>,
    warming: Cell<bool>,
}

impl Spared {
    fn count(&self, hit: bool) {
        let (mut hits, mut gets) = self.gets.get();
        if gets >= self.settings.min_requests.get().saturating_mul(WINDOW) {
            hits /= 2;
            gets /= 2;
        }
        self.gets.set((hits + u32::from(hit), gets + 1));
    }

    fn hit_rate(&self) -> f64 {
        let (hits, gets) = self.gets.get();
        if gets < self.settings.min_requests.get() {
            1.0
        } else {
            f64::from(hits) / f64::from(gets)
        }
    }

    /// The share of gets to send to the target now.
    fn share(&self) -> f64 {
        let rate = self.hit_rate();
        let threshold = if self.warming.get() {
            self.settings.disable_threshold.0
        } else {
            self.settings.enable_threshold.0
        };
        self.warming.set(rate < threshold);
        if self.warming.get() {
            (self.settings.start.0 + self.settings.step.0 * rate).min(1.0)
        } else {
            1.0
        }
    }
}

impl Route for Spared {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        if !cx.request.op.is_get() {
            return Step::Forward(&self.target);
        }
        if let Some(reply) = cx.last {
            if !cx.explains && (reply.is_hit() || reply.is_miss()) {
                self.count(reply.is_hit());
            }
            return Step::Accept;
        }
        let share = self.share();
        if share < 1.0 && host::random::unit() >= share {
            cx.count_failover();
            return Step::Forward(&self.failover);
        }
        Step::Try(&self.target)
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("SlowWarmUpRoute: the first while it is warm, otherwise the second".into())
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(vec![&self.target, &self.failover])
    }

    fn holders(&self, _key: &[u8]) -> Option<Vec<&Handle>> {
        Some(vec![&self.failover, &self.target])
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::{Recording, tree};

    fn asked_of_target(tree: &Recording, reply: &'static str, gets: usize) -> usize {
        let says: [(&str, &[&str]); 2] = [("a", &[reply]), ("b", &["END~"])];
        (0..gets)
            .filter(|_| tree.play("get k~", &says).starts_with("a: "))
            .count()
    }

    #[test]
    fn a_cold_server_is_spared_until_it_is_warm_and_again_after_a_restart() {
        let tree = tree(
            r#"{"type": "SlowWarmUpRoute", "target": "PoolRoute|A", "failoverTarget": "PoolRoute|B",
                "settings": {"min_requests": 20, "start": 0.1, "step": 1}}"#,
        );
        assert_eq!(tree.goes("set k 0 0 1~x~"), "a");
        assert_eq!(
            asked_of_target(&tree, "END~", 20),
            20,
            "nothing is known of it yet"
        );
        let cold = asked_of_target(&tree, "END~", 200);
        assert!((4..60).contains(&cold), "about a tenth: {cold} of 200");
        // The server starts to hit, and its share of the gets grows with its hit rate.
        asked_of_target(&tree, "VALUE k 0 1~x~END~", 3000);
        assert_eq!(asked_of_target(&tree, "VALUE k 0 1~x~END~", 100), 100, "warm");
        // The server restarts and misses again.
        asked_of_target(&tree, "END~", 400);
        let cold = asked_of_target(&tree, "END~", 200);
        assert!(cold < 100, "spared again: {cold} of 200");
    }
}
