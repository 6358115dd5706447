//! Keys and sets of keys, which the other directories keep, announce and save.

mod packed;

pub(crate) mod backlog;
pub mod own_items;
pub(crate) mod recent_patterns;
pub(crate) mod scope;
