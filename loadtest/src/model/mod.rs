//! What can be calculated of a scenario's site without running it, and the sample that stands for a large one.

pub(crate) mod item;
pub(crate) mod jitter;
pub(crate) mod limits;
pub(crate) mod movement;
pub(crate) mod scale;
pub(crate) mod site;
