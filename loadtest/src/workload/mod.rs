//! Workload generation: keys, popularity, sizes, operations and arrival times. Everything derives from one
//! seed, and nothing here uses sockets or clocks.

pub mod arrival;
pub(crate) mod fit;
pub mod keyspace;
pub(crate) mod long_run;
pub mod popularity;
pub mod seed;
pub mod sizes;
pub mod trace;
pub mod value;
