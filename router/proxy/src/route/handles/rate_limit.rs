//! RateLimitRoute limits gets, sets and deletes per second for the whole process. Requests over the limit go
//! to a fallback route or are dropped. mcrouter counts per thread, so its limits change with the number of
//! threads.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use servers::clock;

use super::null;
use crate::route::config::check::Checker;
use crate::route::engine::{Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::route::pool::amounts::Number;
use crate::wire::request::{Op, OpGroup, RequestRef};

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct RateLimit {
    target: Blueprint,
    rates: Rates,
    /// Route of the requests above the limit. By default a NullRoute answers them.
    fallback: Option<Blueprint>,
}

/// Requests per second (`rate`), and how many may arrive at once (`burst`). The default of `burst` is the rate.
/// Example: `{"sets_rate": 1000}`
#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Rates {
    gets_rate: Option<Rate>,
    gets_burst: Option<Rate>,
    sets_rate: Option<Rate>,
    sets_burst: Option<Rate>,
    deletes_rate: Option<Rate>,
    deletes_burst: Option<Rate>,
}

type Rate = Number<1_000_000_000>;

pub(crate) fn build(settings: RateLimit, _: &mut Checker<'_>) -> Built {
    let fallback = settings.fallback.unwrap_or_else(null::blueprint);
    Ok(blueprint(settings.target, fallback, &settings.rates))
}

/// Sends requests within `rates` to `target`, and the rest to `fallback`.
pub(crate) fn blueprint(target: Blueprint, fallback: Blueprint, rates: &Rates) -> Blueprint {
    let limit = |rate: Option<Rate>, burst: Option<Rate>| {
        rate.map(|rate| Bucket::new(rate.0.max(RATE_MIN), burst.unwrap_or(rate).0))
    };
    // All workers share these token buckets through the blueprint.
    let limits = Arc::new(RateConfig {
        started: clock::now(),
        gets: limit(rates.gets_rate, rates.gets_burst),
        sets: limit(rates.sets_rate, rates.sets_burst),
        deletes: limit(rates.deletes_rate, rates.deletes_burst),
    });
    let limited =
        Effect::any([&target, &fallback]).instead("limit only the gets and sets, without a \"fallback\"");
    let effect = Effect::by_op(|op| match limits.of(op) {
        Some(_) => limited.clone(),
        None => Effect::to(&target),
    });
    Blueprint::new(effect, move |builder| {
        Rc::new(RateLimitRoute {
            target: builder.once(&target),
            fallback: builder.once(&fallback),
            limits: Arc::clone(&limits),
        })
    })
}

/// The lowest rate, about one token in 12 days. It keeps the bucket's nanosecond counts from overflowing.
const RATE_MIN: f64 = 1e-6;

/// A lock-free token bucket. Its only state is the time at which it will be full again.
#[derive(Debug)]
struct Bucket {
    /// The time that the token bucket takes to gain one token, in nanoseconds.
    interval: u64,
    /// The time that an empty token bucket takes to refill, in nanoseconds.
    full_after: u64,
    /// When the bucket will be full, in nanoseconds since the start.
    full_at: AtomicU64,
}

impl Bucket {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "rates are from a millionth to a thousand million"
    )]
    fn new(rate: f64, burst: f64) -> Self {
        let interval = 1e9 / rate;
        Self {
            interval: interval as u64,
            full_after: (interval * burst.max(1.0)) as u64,
            full_at: AtomicU64::new(0),
        }
    }

    /// Takes a token from the bucket if one is available. `now` is in nanoseconds since the start.
    fn take(&self, now: u64) -> bool {
        let taken = |full_at: u64| {
            let after = full_at.max(now) + self.interval;
            (after - now <= self.full_after).then_some(after)
        };
        self.full_at
            .try_update(Ordering::Relaxed, Ordering::Relaxed, taken)
            .is_ok()
    }
}

#[derive(Debug)]
struct RateConfig {
    started: Instant,
    gets: Option<Bucket>,
    sets: Option<Bucket>,
    deletes: Option<Bucket>,
}

impl RateConfig {
    /// Returns the token bucket that limits an operation. As in mcrouter, `incr`, `decr` and `touch` are not
    /// limited.
    const fn of(&self, op: Op) -> Option<&Bucket> {
        match op.group() {
            OpGroup::Gets => self.gets.as_ref(),
            OpGroup::Updates => self.sets.as_ref(),
            OpGroup::Deletes => self.deletes.as_ref(),
            OpGroup::Others => None,
        }
    }
}

struct RateLimitRoute {
    target: Handle,
    fallback: Handle,
    limits: Arc<RateConfig>,
}

impl RateLimitRoute {
    /// Takes a token and returns the target, or returns the fallback if no token is left.
    fn choose(&self, op: Op) -> &Handle {
        let Some(bucket) = self.limits.of(op) else {
            return &self.target;
        };
        let now = u64::try_from(clock::since(self.limits.started).as_nanos()).unwrap_or(u64::MAX);
        if bucket.take(now) {
            &self.target
        } else {
            &self.fallback
        }
    }
}

impl Route for RateLimitRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Forward(if cx.explains {
            &self.target
        } else {
            self.choose(cx.request.op)
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("RateLimitRoute: within the limit".into())
    }

    fn holders(&self, _key: &[u8]) -> Option<Vec<&Handle>> {
        Some(vec![&self.fallback, &self.target])
    }
}

#[cfg(test)]
mod tests {
    use super::Bucket;
    use crate::route::tree::testing::tree;

    #[test]
    fn a_bucket_lets_a_burst_through_and_then_its_rate() {
        const SECOND: u64 = 1_000_000_000;
        let bucket = Bucket::new(10.0, 5.0);
        let taken = |now: u64, tries: usize| (0..tries).filter(|_| bucket.take(now)).count();
        assert_eq!(taken(0, 20), 5);
        assert_eq!(taken(SECOND / 10, 20), 1);
        assert_eq!(taken(3 * SECOND, 20), 5, "it does not overflow");
        let steady = (1..=100)
            .filter(|tenth| bucket.take(4 * SECOND + tenth * SECOND / 20))
            .count();
        assert!((50..=55).contains(&steady), "5 s at 10 a second: {steady}");
    }

    #[test]
    fn what_is_over_the_limit_goes_to_the_fallback_or_nowhere() {
        let route = |fallback: &str| {
            format!(
                r#"{{"type": "RateLimitRoute", "target": "PoolRoute|A", {fallback}
                    "rates": {{"gets_rate": 0.001, "gets_burst": 2, "sets_rate": 0.001, "sets_burst": 1}}}}"#
            )
        };
        let plain = tree(&route(""));
        let goes: Vec<String> = (0..4).map(|_| plain.goes("get k~")).collect();
        assert_eq!(goes, ["a", "a", "nothing", "nothing"]);
        assert_eq!(
            (plain.goes("set k 0 0 1~x~"), plain.goes("set k 0 0 1~x~")),
            ("a".into(), "nothing".into())
        );
        assert!((0..9).all(|_| plain.goes("delete k~") == "a" && plain.goes("incr k 1~") == "a"));
        let with_fallback = tree(&route(r#""fallback": "PoolRoute|B","#));
        let goes: Vec<String> = (0..3).map(|_| with_fallback.goes("get k~")).collect();
        assert_eq!(goes, ["a", "a", "b"]);
    }

    #[test]
    fn a_target_of_several_servers_is_counted_once() {
        let route = r#"{"type": "RateLimitRoute", "target": "AllSyncRoute|Pool|AB", "rates": {"gets_rate": 0.001, "gets_burst": 2}}"#;
        let tree = tree(route);
        let says: [(&str, &[&str]); 2] = [("a", &["VALUE k 0 1~x~END~"]), ("b", &["VALUE k 0 1~x~END~"])];
        let mut passed = 0;
        for _ in 0..4 {
            passed += usize::from(tree.play("get k~", &says).contains("VALUE"));
        }
        assert_eq!(passed, 2);
    }
}
