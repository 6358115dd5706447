//! Reads and checks the pools and route handles of a configuration.

pub(crate) mod big_values;
pub(crate) mod check;
pub(crate) mod defaults;
pub(crate) mod definition;
pub(crate) mod live_state;
mod place;
pub(crate) mod pool_settings;
pub(crate) mod read;
mod read_pools;
mod read_servers;
pub(crate) mod regions;
pub(crate) mod routing_prefix;
pub(crate) mod timeouts;
pub(crate) mod zone;
