//! The admin port: HTTP for operators, health probes and Prometheus. Every program serves it through
//! [`serve`], which limits its connections, and keeps web pages open in a browser on the same network from reading the
//! configuration or changing the cluster.

pub mod client;
mod connections;
mod guard;
pub mod pages;
mod server;
pub mod ticket;

pub use crate::token::{Holder, OWN_TOKEN, Token, TokenError, USUAL_TOKEN};
pub use guard::{Access, Audience, Sees, private};
pub use server::serve;
