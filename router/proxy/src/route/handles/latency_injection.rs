//! LatencyInjectionRoute delays requests and replies to simulate a slow network.

use std::borrow::Cow;
use std::rc::Rc;
use std::time::Duration;

use crate::route::config::check::Checker;
use crate::route::engine::{
    Answer, Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::route::pool::amounts::Number;
use crate::wire::request::{OwnedRequest, RequestRef};

/// The configured delays and minimum latencies.
#[derive(Debug, Clone, Default, PartialEq)]
struct Latencies {
    before: Duration,
    after: Duration,
    /// The minimum time from request to reply. Faster replies are delayed.
    total: Duration,
    /// Pairs of percentile and minimum total latency. Each request draws one at random.
    percentiles: Vec<(f64, Duration)>,
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct LatencyInjection {
    child: Blueprint,
    /// Delay before the request is sent, in milliseconds.
    #[serde(default)]
    before_latency_ms: Milliseconds,
    /// Delay after the reply has arrived, in milliseconds.
    #[serde(default)]
    after_latency_ms: Milliseconds,
    /// Shortest time from the request to the reply, in milliseconds.
    #[serde(default)]
    total_latency_ms: Milliseconds,
    /// Shortest time for each percentile of the requests, in milliseconds. Example: `[[50, 1], [99, 20]]`
    #[serde(default)]
    total_latency_percentile_ms: Vec<(Number<100>, Milliseconds)>,
}

/// A delay in milliseconds, at most one hour.
type Milliseconds = Number<3_600_000>;

pub(crate) fn build(settings: LatencyInjection, checker: &mut Checker<'_>) -> Built {
    let span = |given: Milliseconds| Duration::from_secs_f64(given.0 / 1e3);
    let percentiles = settings.total_latency_percentile_ms;
    if !percentiles.is_sorted_by(|(before, _), (after, _)| before.0 < after.0) {
        return Err(checker.error_in(
            "total_latency_percentile_ms",
            "each percentile must be larger than the one before",
        ));
    }
    let latencies = Latencies {
        before: span(settings.before_latency_ms),
        after: span(settings.after_latency_ms),
        total: span(settings.total_latency_ms),
        percentiles: percentiles
            .into_iter()
            .map(|(upto, latency)| (upto.0, span(latency)))
            .collect(),
    };
    if latencies == Latencies::default() {
        return Ok(settings.child);
    }
    let drawn = latencies.percentiles.iter().map(|(_, latency)| *latency).max();
    let longest = latencies.before + latencies.after + latencies.total + drawn.unwrap_or_default();
    Ok(Blueprint::new(Effect::to(&settings.child), move |builder| {
        builder.worker.allow_wait(longest);
        Rc::new(LatencyInjectionRoute {
            child: builder.once(&settings.child),
            latencies: latencies.clone(),
        })
    }))
}

struct LatencyInjectionRoute {
    child: Handle,
    latencies: Latencies,
}

impl LatencyInjectionRoute {
    fn total(&self) -> Duration {
        let Latencies {
            total, percentiles, ..
        } = &self.latencies;
        if !total.is_zero() || percentiles.is_empty() {
            return *total;
        }
        let drawn = host::random::unit() * 100.0;
        let found = percentiles.iter().find(|(upto, _)| drawn < *upto);
        found
            .or(percentiles.last())
            .map_or(Duration::ZERO, |(_, least)| *least)
    }
}

impl Route for LatencyInjectionRoute {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        let Latencies { before, after, .. } = self.latencies;
        Box::pin(async move {
            let least = self.total();
            let since = cx.now();
            if !before.is_zero() {
                cx.sleep(before).await;
            }
            let reply = cx.ask(&self.child, &request).await;
            if !after.is_zero() {
                cx.sleep(after).await;
            }
            let passed = Duration::from_micros(cx.now().0.saturating_sub(since.0));
            if let Some(rest) = least.checked_sub(passed).filter(|rest| !rest.is_zero()) {
                cx.sleep(rest).await;
            }
            reply
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("LatencyInjectionRoute".into())
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(vec![&self.child])
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    #[test]
    fn requests_and_replies_are_delayed() {
        let play = |settings: &str| {
            let route = format!(r#"{{"type": "LatencyInjectionRoute", "child": "PoolRoute|A", {settings}}}"#);
            tree(&route).play("get k~", &[("a", &["END~"])])
        };
        assert_eq!(
            play(r#""before_latency_ms": 5"#),
            "(time passes)\na: get k~\n=> END~"
        );
        assert_eq!(
            play(r#""after_latency_ms": 5"#),
            "a: get k~\n(time passes)\n=> END~"
        );
        assert_eq!(
            play(r#""total_latency_ms": 5"#),
            "a: get k~\n(time passes)\n=> END~"
        );
        assert_eq!(
            play(r#""total_latency_percentile_ms": [[50, 5], [100, 9]]"#),
            "a: get k~\n(time passes)\n=> END~"
        );
        assert_eq!(
            play(r#""before_latency_ms": 5, "total_latency_ms": 4"#),
            "(time passes)\na: get k~\n=> END~"
        );
        let none = r#"{"type": "LatencyInjectionRoute", "child": "PoolRoute|A", "total_latency_ms": 0}"#;
        assert_eq!(tree(none).goes("get k~"), "a");
    }
}
