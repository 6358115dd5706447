//! Requests to another program's admin port.

use std::io;
use std::time::Duration;

use cluster_link::{Port, Refusal};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::http::{Connection, Request};
use crate::system_names::look_up_in_thread;
use crate::token::{Holder, Token};

/// The default timeout of a request.
pub const PATIENCE: Duration = Duration::from_secs(10);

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
}

impl RequestError {
    fn io(address: &str, path: &str, source: io::Error) -> Self {
        Self::Io {
            address: address.to_owned(),
            path: path.to_owned(),
            source,
        }
    }
}

/// Sends a blocking request with an optional JSON `body` to `HOST:PORT`. Returns the body of a 2xx response.
///
/// # Errors
/// Fails if there is no response, or if its status is not 2xx.
pub fn request(
    method: &str,
    address: &str,
    path: &str,
    body: &str,
    token: Option<&Token>,
) -> Result<String, RequestError> {
    request_within(PATIENCE, method, address, path, body, token)
}

/// Sends a blocking request to an admin port, with a custom timeout for operations that take long.
///
/// # Errors
/// Fails if there is no response, or if its status is not 2xx.
pub fn request_within(
    timeout: Duration,
    method: &str,
    address: &str,
    path: &str,
    body: &str,
    token: Option<&Token>,
) -> Result<String, RequestError> {
    let blocking = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|source| RequestError::io(address, path, source))?;
        let answer = runtime.block_on(send(timeout, method, address, path, body, token));
        // Do not wait for a name lookup that has timed out.
        runtime.shutdown_background();
        answer
    };
    // Use a new thread, because the caller may be inside a runtime, where blocking on another runtime panics.
    std::thread::scope(|threads| threads.spawn(blocking).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Sends a request to an admin port from async code, with a custom timeout.
///
/// # Errors
/// Fails if there is no response, or if its status is not 2xx.
pub async fn send(
    time_limit: Duration,
    method: &str,
    address: &str,
    path: &str,
    body: &str,
    token: Option<&Token>,
) -> Result<String, RequestError> {
    let request = Request {
        method,
        path,
        authorization: None,
        body,
        enough: |_| false,
    };
    let exchange = async {
        let stream = TcpStream::connect(&*look_up_in_thread(address).await?).await?;
        let (response, _) = open(stream, token).await?.send(request).await?;
        Ok(response.answer)
    };
    let answer = timeout(time_limit, exchange).await;
    let answer = answer
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        .map_err(|source| RequestError::io(address, path, source))?;
    let body = String::from_utf8_lossy(&answer.body);
    match answer.status.is_success() {
        true => Ok(body.into_owned()),
        false => Err(RequestError::Status {
            address: address.to_owned(),
            path: path.to_owned(),
            status: answer.status.as_u16(),
            body: body.trim().to_owned(),
        }),
    }
}

/// Begins HTTP with an admin port: over the link if there is a token, and otherwise as its [`Holder`] allows.
///
/// # Errors
/// The connection has failed, or the port has answered with a [`Refusal`].
pub async fn open(socket: TcpStream, token: Option<&Token>) -> io::Result<Connection> {
    let peer = socket.peer_addr()?;
    let Some(token) = token else {
        return Connection::over(socket, peer).await;
    };
    let error = match cluster_link::connect(token.keyring(), Port::Admin, socket, None).await {
        Ok(stream) => return Connection::over(stream, peer).await,
        Err(error) => error,
    };
    let bearer = match (token.holder(), Refusal::of(&error)) {
        (Holder::Command, _) => None,
        (Holder::Router, Some(Refusal::NoLink)) => Some(token.clone()),
        (Holder::Router | Holder::Member, _) => return Err(error),
    };
    let plain = Connection::over(TcpStream::connect(peer).await?, peer).await?;
    Ok(plain.with_bearer(bearer))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::{Duration, RequestError, request, request_within};
    use crate::http_failure::HttpFailure;

    /// Sends a request to a server that answers with `response`. Returns the body or the error.
    fn outcome(response: &'static str) -> Result<String, RequestError> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a client");
            let head = BufReader::new(&stream).lines().map_while(Result::ok);
            head.take_while(|line| !line.is_empty()).for_each(drop);
            stream.write_all(response.as_bytes()).expect("sent");
        });
        let answer = request("GET", &address, "/readyz", "", None);
        server.join().expect("no panic");
        answer
    }

    /// The test runs inside a runtime, as some callers do.
    #[tokio::test]
    async fn each_kind_of_response_gives_its_body_or_a_reason() {
        for (response, end) in [
            ("HTTP/1.1 200 OK\r\n\r\nready", "ready"),
            (
                "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nre\r\n3\r\nady\r\n0\r\n\r\n",
                "ready",
            ),
            (
                "HTTP/1.1 503 No\r\nContent-Length: 5\r\n\r\nbusy\n",
                "answered 503: busy",
            ),
            ("ERROR\r\nERROR\r\n", "the answer is no HTTP"),
        ] {
            let outcome = outcome(response).unwrap_or_else(|error| error.to_string());
            assert!(outcome.ends_with(end), "{response:?}: {outcome}");
        }
    }

    #[test]
    fn another_protocol_differs_from_a_closed_connection() {
        for (response, expected) in [("ERROR\r\n", HttpFailure::NoHttp), ("", HttpFailure::ClosedEarly)] {
            let Err(RequestError::Io { source, .. }) = outcome(response) else {
                panic!("{response:?} counts as an answer");
            };
            assert_eq!(HttpFailure::of(&source), Some(expected), "{source}");
        }
    }

    #[test]
    fn a_silent_server_is_a_timeout() {
        let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = silent.local_addr().expect("bound").to_string();
        let answer = request_within(Duration::from_millis(20), "GET", &address, "/", "", None);
        assert!(answer.expect_err("no answer").to_string().ends_with("timed out"));
    }
}
