//! The kinds of route handle that a configuration may name. The checker gets the table as an argument.

use config_file::error::ConfigError;
use schemars::{Schema, SchemaGenerator};
use serde_json::Value;

use super::check::Checker;
use crate::route::engine::{Blueprint, Built};

/// A type of route handle: its name, description, constructor and JSON Schema.
pub(crate) struct HandleKind {
    pub name: &'static str,
    /// The description of the route handle, which is published in the documentation.
    pub about: &'static str,
    /// Parses the handle's settings and returns its blueprint.
    pub build: fn(&Value, &mut Checker<'_>) -> Built,
    pub schema: fn(&mut SchemaGenerator) -> Schema,
}

/// All that the checker needs to know about route handles.
pub(crate) struct HandleTable {
    pub kinds: &'static [HandleKind],
    /// Handles of mcrouter that are refused, each with the reason.
    pub unsupported: &'static [(&'static str, &'static str)],
    /// Reads a handle in a list of children, where it may stand for several.
    pub children_of: fn(&Value, &mut Checker<'_>) -> Result<Vec<Blueprint>, ConfigError>,
}
