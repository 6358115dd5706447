//! Counts the figures of a named workload while it runs.

use super::histogram::Micros;
use super::outcome::{Span, Totals, WorkloadFigures};
use super::workloads::{Checks, Kind};

/// A span that is being counted.
#[derive(Debug, Default)]
struct OpenSpan {
    span: Span,
    latency: Micros,
}

impl OpenSpan {
    fn so_far(&self) -> Span {
        Span {
            latency: self.latency.percentiles(),
            ..self.span.clone()
        }
    }
}

/// Counts for one workload. Everything counts for the phase in which it is seen.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    run: OpenSpan,
    phase: OpenSpan,
    earlier_phases: Vec<Span>,
}

impl Tally {
    pub(crate) fn begin_phase(&mut self, name: &str, kind: &str) {
        // The load starts a moment before its first phase.
        if !self.phase.span.name.is_empty() {
            self.earlier_phases.push(std::mem::take(&mut self.phase).so_far());
        }
        name.clone_into(&mut self.phase.span.name);
        kind.clone_into(&mut self.phase.span.kind);
    }

    pub(crate) fn count(&mut self, change: impl Fn(&mut Totals)) {
        change(&mut self.run.span.totals);
        change(&mut self.phase.span.totals);
    }

    pub(crate) fn check(&mut self, change: impl Fn(&mut Checks)) {
        change(&mut self.run.span.checks);
        change(&mut self.phase.span.checks);
    }

    pub(crate) fn record_latency(&mut self, nanos: u64) {
        self.run.latency.record(nanos);
        self.phase.latency.record(nanos);
    }

    pub(crate) fn figures(&self, name: &str, kind: Kind) -> WorkloadFigures {
        let mut phases = self.earlier_phases.clone();
        phases.push(self.phase.so_far());
        WorkloadFigures {
            name: name.to_owned(),
            kind,
            run: self.run.so_far(),
            measured_phases: None,
            phases,
        }
    }
}
