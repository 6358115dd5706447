//! The admin port: HTTP for operators, health probes and Prometheus. Every program serves it through
//! [`serve`], which keeps web pages open in a browser on the same network from reading the configuration or
//! changing the cluster.

pub mod client;
mod guard;
pub mod pages;
mod token;

use std::net::TcpListener;

use axum::Router;
use axum::middleware::from_fn_with_state;

pub use guard::{Sees, private};
pub use token::{Token, TokenError};

/// The configurable access rules of an admin port.
#[derive(Debug, Clone, Default)]
pub struct Access {
    /// The token required for requests that change state or read whole keys. Without a token, only a loopback listener accepts
    /// such requests.
    pub token: Option<Token>,
    /// Host names accepted in the `Host` header, besides `localhost` and the machine's own name. IP addresses
    /// are always accepted.
    pub hosts: Vec<String>,
}

/// Serves `routes` until the future is dropped. Any method other than `GET` and `HEAD` counts as a change.
///
/// # Errors
/// Fails if the listener cannot be registered with tokio.
pub async fn serve(listener: TcpListener, routes: Router, access: Access) -> std::io::Result<()> {
    let address = listener.local_addr()?;
    let guard = guard::Guard::new(access, address.ip());
    listener.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let routes = routes.layer(from_fn_with_state(std::sync::Arc::new(guard), guard::admit));
    axum::serve(listener, routes).await
}
