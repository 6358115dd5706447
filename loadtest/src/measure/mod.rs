//! A run's measurements: windows, miss reasons, the cost of events, and the outcome that all reports are
//! built from. The module does no I/O and reads no clock. Callers pass in what happened and when.

pub(crate) mod causes;
pub(crate) mod caveat;
mod chance;
pub(crate) mod description;
pub(crate) mod effect;
pub(crate) mod event;
pub(crate) mod histogram;
pub(crate) mod label;
pub(crate) mod metrics;
pub(crate) mod miss_reason;
pub(crate) mod outcome;
pub(crate) mod recorder;
pub(crate) mod recovery;
pub(crate) mod remedy;
pub(crate) mod result;
pub(crate) mod tally;
pub(crate) mod workloads;
