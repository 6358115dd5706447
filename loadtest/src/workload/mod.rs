//! Workload generation: keys, popularity, sizes, operations and arrival times. Everything derives from one
//! seed, and nothing here uses sockets or clocks.

pub mod arrival;
pub mod keyspace;
pub mod popularity;
pub mod seed;
pub mod sizes;
pub mod trace;
pub mod value;
