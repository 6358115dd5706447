//! Types for a run's fired events and for their scheduled follow-up steps.

use crate::cluster::Memory;
use crate::measure::outcome::EventSummary;
use crate::scenario::Action;
use crate::workload::arrival::Nanos;

/// The record of one fired event.
pub(super) struct Fired {
    pub summary: EventSummary,
    /// The number of the measurement period (epoch) that this event started, if it started one.
    pub epoch: Option<usize>,
    /// Seconds until the event has its full effect, for example until the TTLs that it set run out.
    pub felt_after_seconds: f64,
    /// Whether the event overlaps an earlier one, and so starts no measurement period.
    pub overlaps: bool,
    /// The nodes that the event has stopped or cut off.
    pub away: Vec<usize>,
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
