//! How routers agree: a few small records in a store that is somebody else's engine (etcd), another router's, or this one's.
//! Clients' requests never ask it.
//!
//! [`store`] says what is needed of a store, [`own`], [`peer`] and [`etcd`] are the three there are. [`records`] is what routers
//! write there. What each of them does about it is in `control`.

pub(crate) mod store;

pub(crate) mod records;

pub(crate) mod http;

pub(crate) mod own;

pub(crate) mod etcd;
pub(crate) mod peer;

pub(crate) mod marks;
pub(crate) mod reading;

pub(crate) mod link;

#[cfg(test)]
mod tests;
