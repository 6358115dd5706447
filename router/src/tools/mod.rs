//! Commands that print an answer and end, without serving clients.

pub(crate) mod check_config;
pub(crate) mod config_diff;
pub(crate) mod schema;
pub(crate) mod verify_placement;
