//! Types for a run's fired events and for their scheduled follow-up steps.

use crate::cluster::Memory;
use crate::measure::label::Label;
use crate::measure::outcome::{After, Effect, EventSummary, Recovery};
use crate::scenario::{Action, Fill, OnError};
use crate::workload::arrival::Nanos;

/// The record of one fired event.
pub(super) struct Fired {
    pub summary: EventSummary,
    /// The summary gets this label as text once the event has been carried out.
    pub label: Label,
    /// The number of the measurement period (epoch) that this event started, if it started one.
    pub epoch: Option<usize>,
    /// Seconds until the event has its full effect, for example until the TTLs that it set run out.
    pub felt_after_seconds: f64,
    /// Whether the event overlaps an earlier one, and so starts no measurement period.
    pub overlaps: bool,
    /// The nodes that the event has stopped or cut off.
    pub away: Vec<usize>,
    /// When the run began to carry out the event. The summary has the time at which it took effect.
    pub began_seconds: f64,
    /// `None` unless the run has counted the price on a cluster that it did not start.
    pub price: Option<Price>,
}

impl Fired {
    /// An event that the run has only seen.
    pub(super) fn of_others(summary: EventSummary, label: Label, epoch: Option<usize>) -> Self {
        Self {
            began_seconds: summary.at_seconds,
            summary,
            label,
            epoch,
            felt_after_seconds: 0.0,
            overlaps: epoch.is_none(),
            away: Vec::new(),
            price: None,
        }
    }
}

/// The servers of the pool, from one get until the next change of them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pool {
    pub from_get: u64,
    /// The first get that the change may have touched. Routers answer gets while they carry it out.
    pub began_get: u64,
    pub servers: usize,
    /// Whether all of them answer.
    pub is_whole: bool,
}

/// The hits that an event has cost.
#[derive(Debug, Clone, Copy)]
pub(super) struct Price {
    /// The misses, and when most of the hits had been lost. `None` if they must be estimated from the hit rate.
    pub misses: Option<(f64, Recovery)>,
    /// The gets that failed, and would have hit.
    pub failed: f64,
    pub fill: Fill,
    pub on_error: OnError,
}

impl Price {
    pub(super) fn apply(self, after: &mut After) {
        let estimate = match after.excess_misses {
            Some(misses) if after.fell => misses,
            _ => 0.0,
        };
        // The fall of the hit rate includes the failed gets.
        let estimate = (estimate - self.failed).max(0.0);
        let (misses, within) = self.misses.unwrap_or((estimate.round(), after.recovery));
        let lost = misses + self.failed;
        let spared = match (self.fill, self.on_error) {
            (Fill::None, _) => lost,
            (_, OnError::Fail) => self.failed,
            (_, OnError::Backend) => 0.0,
        };
        after.extra_reads = Some(lost - spared);
        after.extra_reads_within = if lost > 0.0 { within } else { Recovery::Unknown };
        after.effect = Some(Effect {
            lost,
            spared,
            passing: lost,
            lasting: None,
        });
    }
}

/// A follow-up step of an event, scheduled for a later time.
pub(super) struct Later {
    pub at: Nanos,
    pub step: Step,
}

pub(super) enum Step {
    /// Fires a scenario event with its own summary in the report, such as one server's stop in a rolling
    /// restart.
    Event(Action),
    /// Restarts a stopped node and returns it to the pool.
    Return(usize, Memory),
    /// Shuts down these nodes, which have left the pool, and those that were replaced. It waits until the routers
    /// have copied their items.
    End(Vec<usize>),
    /// Removes the node's network partition or delay.
    Open(usize),
    Rate(f64),
}
