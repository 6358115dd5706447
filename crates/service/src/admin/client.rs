//! A minimal HTTP client for another program's admin port.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use super::{Token, TokenError};

/// The default read and write timeout.
const PATIENCE: Duration = Duration::from_secs(10);
/// The maximum size of a response, in bytes.
const ANSWER_LEN_MAX: u64 = 1 << 20;

/// Why a request to an admin port failed.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// No HTTP response was received.
    #[error("http://{address}{path}: {source}")]
    Io {
        /// The address of the admin port.
        address: String,
        /// The request path.
        path: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The response status is not 2xx.
    #[error("http://{address}{path} answered {status}: {body}")]
    Status {
        /// The address of the admin port.
        address: String,
        /// The request path.
        path: String,
        /// The HTTP status code.
        status: u16,
        /// The response body.
        body: String,
    },
    /// The local token file is unreadable or invalid.
    #[error(transparent)]
    Token(#[from] TokenError),
}

/// Sends a blocking request with an optional JSON `body` to `HOST:PORT`. Returns the body of a 2xx response.
///
/// # Errors
/// There is no response, or its status is not 2xx.
pub fn request(
    method: &str,
    address: &str,
    path: &str,
    body: &str,
    token: Option<&Token>,
) -> Result<String, RequestError> {
    request_within(PATIENCE, method, address, path, body, token)
}

/// Like `request`, with a custom read timeout for operations that take long.
///
/// # Errors
/// There is no response, or its status is not 2xx.
pub fn request_within(
    patience: Duration,
    method: &str,
    address: &str,
    path: &str,
    body: &str,
    token: Option<&Token>,
) -> Result<String, RequestError> {
    let fail = |source| RequestError::Io {
        address: address.to_owned(),
        path: path.to_owned(),
        source,
    };
    let authorization = match token {
        Some(token) => format!("Authorization: Bearer {}\r\n", token.secret()?),
        None => String::new(),
    };
    let exchange = || {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(patience))?;
        stream.set_write_timeout(Some(PATIENCE))?;
        // Send the IP address as `Host`, because the server may not accept the host name.
        let host = stream.peer_addr()?;
        let length = body.len();
        let head =
            format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{authorization}");
        let kind = "Content-Type: application/json\r\n";
        stream.write_all(format!("{head}{kind}Content-Length: {length}\r\n\r\n{body}").as_bytes())?;
        let mut answer = Vec::new();
        stream.take(ANSWER_LEN_MAX).read_to_end(&mut answer)?;
        Ok(answer)
    };
    let answer = exchange().map_err(fail)?;
    let text = String::from_utf8_lossy(&answer);
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok());
    match status {
        Some(200..=299) => Ok(body.to_owned()),
        Some(status) => Err(RequestError::Status {
            address: address.to_owned(),
            path: path.to_owned(),
            status,
            body: body.trim().to_owned(),
        }),
        None => Err(fail(io::Error::new(
            io::ErrorKind::InvalidData,
            "the answer is no HTTP",
        ))),
    }
}
