//! The admin port: HTTP for operators, health probes and Prometheus. Every program serves it through
//! [`serve`], which limits its connections, and keeps web pages open in a browser on the same network from reading the
//! configuration or changing the cluster.

pub mod client;
mod connections;
mod guard;
pub mod pages;
mod server;
mod token;

pub use guard::{Access, Sees, private};
pub use server::serve;
pub use token::{Token, TokenError};
