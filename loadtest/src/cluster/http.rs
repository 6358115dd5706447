//! Sends requests to a router's admin port.

use service::admin::Token;
use service::admin::client::{self, RequestError};

/// Sends a request with a body (none for GET) to `HOST:PORT` and returns the body of a 2xx answer.
pub(crate) async fn request(
    method: &str,
    address: &str,
    path: &str,
    body: &str,
    token: Option<&Token>,
) -> Result<String, RequestError> {
    client::send(client::PATIENCE, method, address, path, body, token).await
}
