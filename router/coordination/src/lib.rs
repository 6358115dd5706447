//! Coordination between routers, through a few small records in a store: etcd, the Kubernetes API, another
//! router, or this router. Client requests never touch the store.
//!
//! [`store`] defines the interface, and [`own`], [`peer`], [`etcd`] and [`kubernetes`] implement it. [`records`]
//! defines what routers write there. How a router reacts is in the router's module `control`.
//!
//! Example: a router creates a record, unless another router was faster.
//!
//! ```
//! use coordination::store::{Store, StoreError, Swap, Swapped};
//!
//! async fn create(store: &dyn Store, key: &str, json: &str) -> Result<bool, StoreError> {
//!     let swap = Swap { key: key.into(), expected: 0, value: Some(json.into()), session: None };
//!     Ok(matches!(store.swap(swap).await?, Swapped::Done(_)))
//! }
//! ```

mod backoff;
pub mod contents;
pub mod store;

mod peer_watches;
pub mod records;
mod term;

pub mod http;

pub mod own;

pub mod etcd;
pub mod kubernetes;
pub mod peer;

pub mod reading;

pub mod link;
pub mod status;

pub use term::{LINE, Origin, Term, line_of};

#[cfg(test)]
mod tests;
