//! Compatibility with earlier releases. Translates their scenario files, built-in scenarios, metrics, flags
//! and saved runs, so that other modules handle only the current forms. Old names remain supported.

pub mod bench;
pub mod builtins;
pub mod flags;
pub mod metrics;
pub mod prometheus;
pub mod scenario;
