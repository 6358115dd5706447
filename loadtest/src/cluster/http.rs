//! Sends HTTP requests on a blocking thread, so that they do not stall the load generator.

use service::admin::Token;
use service::admin::client::{self, RequestError};

/// Sends a request with a body (none for GET) to `HOST:PORT` and returns the body of a 2xx answer.
pub async fn request(
    method: &str,
    address: &str,
    path: &str,
    body: &str,
    token: Option<&Token>,
) -> Result<String, RequestError> {
    let [method, address, path, body] = [method, address, path, body].map(str::to_owned);
    let token = token.cloned();
    let ask = move || client::request(&method, &address, &path, &body, token.as_ref());
    tokio::task::spawn_blocking(ask)
        .await
        .expect("asking does not panic")
}
