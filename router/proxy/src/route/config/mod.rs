//! Reads and checks the pools and route handles of a configuration.

pub mod big_values;
pub mod check;
pub mod defaults;
pub mod definition;
pub mod live_state;
mod place;
pub mod pool_settings;
pub(crate) mod read;
mod read_pools;
mod read_servers;
pub(crate) mod regions;
pub(crate) mod routing_prefix;
pub mod timeouts;
pub mod zone;
