//! A run's measurements: windows, miss reasons, the cost of events, and the outcome that all reports are
//! built from. The module does no I/O and reads no clock. Callers pass in what happened and when.

pub(crate) mod causes;
pub(crate) mod caveat;
mod chance;
pub(crate) mod description;
pub mod effect;
pub mod event;
pub mod histogram;
pub(crate) mod label;
pub mod metrics;
pub mod miss_reason;
pub mod outcome;
pub mod recorder;
pub mod recovery;
pub(crate) mod remedy;
pub(crate) mod result;
