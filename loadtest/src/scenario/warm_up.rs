//! Decides whether a scenario starts warm, and how long its phases then last.

use std::time::Duration;

use super::{Length, Loop, Mode, Offset, PhaseKind, Popularity, Scenario};

/// After a warm start, the warm-up sends ordinary requests for this long. A closed loop sends this many.
const SETTLE: Duration = Duration::from_secs(3);
const SETTLE_REQUESTS: u64 = 10_000;

impl Scenario {
    pub(crate) fn replays(&self) -> bool {
        matches!(self.workload.popularity, Popularity::Trace { .. })
    }

    /// Whether each set makes another key the most popular one.
    pub(crate) fn ranks_by_writes(&self) -> bool {
        matches!(self.workload.popularity, Popularity::Latest { .. }) && self.workload.mix.set > 0.0
    }

    /// The number of the first warm-up with `until = "steady"`.
    pub(crate) fn steady_warm_up(&self) -> Option<usize> {
        let mut phases = self.phases.iter();
        phases.position(|phase| phase.kind == PhaseKind::Warmup && matches!(phase.length, Length::Steady(_)))
    }

    /// The number of the phase before which the run stores the state of the long run. That is a steady warm-up
    /// before the first event, if that state is known and the run starts the servers.
    pub(crate) fn warm_start(&self) -> Option<usize> {
        let number = self.steady_warm_up()?;
        let lengths = self.phases[..number].iter().map(|phase| phase.length);
        let mut time = 0.0;
        let mut requests = 0.0;
        for length in lengths.chain([self.settling(number)]) {
            let seconds = match length {
                Length::Time(length) | Length::Steady(length) => length.as_secs_f64(),
                Length::Requests(count) => count as f64 / self.load.rate,
                Length::TraceEnd => return None,
            };
            time += seconds;
            requests += seconds * self.load.rate;
        }
        let is_first = self.events.iter().all(|event| match (event.phase, event.offset) {
            (Some(phase), _) => phase > number,
            (None, Offset::Time(after)) => after.as_secs_f64() >= time,
            (None, Offset::Requests(after)) => after as f64 >= requests,
        });
        let is_known = self.cluster.mode != Mode::Attach && !self.replays() && !self.ranks_by_writes();
        // The items of `[workload]` alone would take memory that they never get beside named workloads.
        (is_first && is_known && self.workloads.is_empty()).then_some(number)
    }

    /// The length of a steady warm-up after a warm start.
    pub(crate) fn settling(&self, number: usize) -> Length {
        match (self.phases[number].length, self.load.mode) {
            (Length::Steady(max), Loop::Open) => Length::Time(max.min(SETTLE)),
            (Length::Steady(_), Loop::Closed) => Length::Requests(SETTLE_REQUESTS),
            (other, _) => other,
        }
    }

    /// The length of a phase as it runs.
    pub(crate) fn length_of(&self, number: usize) -> Length {
        match self.warm_start() == Some(number) {
            true => self.settling(number),
            false => self.phases[number].length,
        }
    }
}
