//! What a run measured: windows, miss reasons, what an event cost, and the outcome that every report is drawn from.
//! Sans-io: told what happened and when, it names no socket and no clock.

pub mod event;
pub mod histogram;
pub mod metrics;
pub mod miss_reason;
pub mod outcome;
pub mod recorder;
pub mod recovery;
