//! Coordination between routers, through a few small records in a store: etcd, another router, or this
//! router. Client requests never touch the store.
//!
//! [`store`] defines the interface, and [`own`], [`peer`] and [`etcd`] implement it. [`records`] defines what
//! routers write there. How a router reacts is in `control`.

pub mod store;

pub mod records;

pub mod http;

pub mod own;

pub mod etcd;
pub mod peer;

pub mod marks;
pub mod reading;

pub mod link;

#[cfg(test)]
mod tests;
