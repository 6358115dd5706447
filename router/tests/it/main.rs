//! Integration tests over real sockets: embedded routers in front of embedded nodes, stock memcached, and
//! deliberately faulty servers.

mod changes;
mod config;
mod faults;
mod load;
mod multigets;
mod one_memcached;
mod page;
mod program;
mod reloads;
mod several_routers;
mod sharding;
mod support;
mod tools;
