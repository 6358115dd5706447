//! Reads the settings of NullRoute and DevNullRoute from the configuration.

use crate::route::config::check::Checker;
use crate::route::engine::Built;
pub(crate) use crate::route::pool::null::blueprint;

/// A handle without settings.
#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Nothing {}

pub(crate) fn build(Nothing {}: Nothing, _: &mut Checker<'_>) -> Built {
    Ok(blueprint())
}
