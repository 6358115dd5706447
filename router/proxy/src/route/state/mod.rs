//! State of route handles that all workers share. Most of it outlives a reload of the configuration.

pub(crate) mod failovers;
pub mod gate;
pub(crate) mod last_values;
pub(crate) mod lease_pairing;
pub(crate) mod lease_settings;
pub mod miss_guard;
pub(crate) mod near_caches;
pub(crate) mod recovery;
pub(crate) mod write_versions;
