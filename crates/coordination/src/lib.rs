//! How routers agree: a few small records in a store that is somebody else's engine (etcd), another router's, or this one's.
//! Clients' requests never ask it.
//!
//! [`store`] says what is needed of a store, [`own`], [`peer`] and [`etcd`] are the three there are. [`records`] is what routers
//! write there. What each of them does about it is in `control`.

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
