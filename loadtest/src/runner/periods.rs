//! Lengthens scenarios whose items expire, so that advice does not depend on where a run ends.
//!
//! Items that were stored together expire together, again and again. A run that ends just before such a wave looks
//! far better than one that ends just after it.

use std::time::Duration;

use service::number::seconds;

use crate::measure::caveat::{Caveat, Remark};
use crate::measure::outcome::Figures;
use crate::scenario::{Action, Length, Loop, Offset, PhaseKind, Scenario};

/// A lengthened phase lasts this many times to live. The half puts its end between two waves.
const PERIODS: f64 = 4.5;
/// The most requests of a lengthened scenario. Its simulation takes about a second for each million.
const REQUESTS_MAX: f64 = 2e6;
/// A wave is taken to be over this many times to live after the items were stored.
const WAVE_END: f64 = 1.15;

/// The longest time to live of a scenario whose requests are drawn at a fixed rate, and whose items expire in waves.
pub(super) fn period(scenario: &Scenario) -> Option<Duration> {
    let is_paced = scenario.load.mode == Loop::Open && !scenario.replays();
    // The items of a warm start expire evenly.
    let has_waves = scenario.warm_start().is_none() || expires_all(scenario);
    if !is_paced || !has_waves {
        return None;
    }
    let ttl = scenario.workload.ttl.as_ref()?;
    let mix = ttl.mix.iter().map(|one| one.ttl);
    ttl.base.map(|base| base.0).into_iter().chain(mix).max()
}

/// The scenario with a last measured phase that lasts several periods. `None` if that takes too long to simulate.
pub(super) fn lengthened(scenario: &Scenario, period: Duration) -> Option<Scenario> {
    let mut long = scenario.clone();
    let last = long
        .phases
        .iter()
        .rposition(|phase| phase.kind == PhaseKind::Measure)?;
    let mut rate = scenario.load.rate;
    let mut last_event = 0.0_f64;
    for event in &scenario.events {
        if let Action::Load { rate: other, .. } = event.action {
            rate = rate.max(other);
        }
        last_event = last_event.max(match event.offset {
            _ if event.phase != Some(last) => 0.0,
            Offset::Time(after) => after.as_secs_f64(),
            Offset::Requests(count) => count as f64 / scenario.load.rate,
        });
    }
    let own = match long.phases[last].length {
        Length::Time(length) | Length::Steady(length) => length.as_secs_f64(),
        Length::Requests(count) => count as f64 / scenario.load.rate,
        Length::TraceEnd => return None,
    };
    let length = own.max(last_event + PERIODS * period.as_secs_f64());
    long.phases[last].length = Length::Time(Duration::try_from_secs_f64(length).ok()?);
    (long.planned_time()?.as_secs_f64() * rate <= REQUESTS_MAX).then_some(long)
}

pub(super) fn expires_all(scenario: &Scenario) -> bool {
    let mut actions = scenario.events.iter().map(|event| &event.action);
    actions.any(|action| matches!(action, Action::Expire { rank: None }))
}

/// Says so if the run ended before the first wave of expiry was over.
pub(super) fn cut_short(scenario: &Scenario, run: &Figures) -> Option<Remark> {
    let ttl = scenario.workload.ttl.as_ref()?.base?.0;
    period(scenario)?;
    let began = match run.events.iter().rfind(|event| event.action == "expire") {
        Some(event) if expires_all(scenario) => event.at_seconds,
        _ if run.run.totals.misses_by_reason.expired > 0 => 0.0,
        _ => return None,
    };
    let lacking = (began + WAVE_END * ttl.as_secs_f64() - run.run.end_seconds).ceil();
    (lacking > 0.0).then(|| {
        let rest = format!(
            ", so it may have missed the worst second. Make it {} longer.",
            seconds(lacking)
        );
        Caveat::CutShort.with(&rest)
    })
}
