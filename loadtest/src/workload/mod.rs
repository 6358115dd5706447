//! Workload generation: keys, popularity, sizes, operations and arrival times. Everything derives from one
//! seed, and nothing here uses sockets or clocks.

pub(crate) mod arrival;
pub(crate) mod fit;
pub(crate) mod keyspace;
pub(crate) mod long_run;
pub(crate) mod popularity;
pub(crate) mod seed;
pub(crate) mod sizes;
pub(crate) mod trace;
pub(crate) mod value;
