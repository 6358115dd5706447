//! An HTTP connection that carries one request after another. It has no task: only a request drives it.

use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::time::Duration;
use std::{fmt, io};

use http_body_util::BodyExt as _;
use hyper::client::conn::http1;
use hyper::header;
use hyper_util::rt::TokioIo;
use service::http::{Answer, Request};
use tokio::io::{AsyncRead, AsyncWrite};

/// Maximum size of a response's body. It fits thousands of records.
const ANSWER_MAX_BYTES: usize = 16 << 20;

pub(crate) struct Connection {
    sender: http1::SendRequest<String>,
    /// Reads and writes the socket. `None` once the connection cannot carry another request.
    driver: Option<Pin<Box<dyn Future<Output = hyper::Result<()>> + Send>>>,
    peer: SocketAddr,
}

/// A response, and the pause that its header `Retry-After` asks for.
pub(crate) struct Response {
    pub answer: Answer,
    pub retry_after: Option<Duration>,
}

impl fmt::Debug for Connection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Connection({})", self.peer)
    }
}

impl Connection {
    pub(crate) async fn over(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        peer: SocketAddr,
    ) -> io::Result<Self> {
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await.map_err(failure)?;
        Ok(Self {
            sender,
            driver: Some(Box::pin(driver)),
            peer,
        })
    }

    pub(crate) const fn is_open(&self) -> bool {
        self.driver.is_some()
    }

    pub(crate) async fn send(&mut self, request: Request<'_>) -> io::Result<Response> {
        let mut driver = self.driver.take().ok_or(io::ErrorKind::NotConnected)?;
        let kind = match request.method {
            "PATCH" => "application/json-patch+json",
            _ => "application/json",
        };
        let mut head = hyper::Request::builder()
            .method(request.method)
            .uri(request.path)
            // Send the IP address as `Host`, because an admin port rejects host names that it does not know.
            .header(header::HOST, self.peer.to_string())
            .header(header::CONTENT_TYPE, kind)
            .header(header::CONTENT_LENGTH, request.body.len());
        if let Some(authorization) = request.authorization {
            head = head.header(header::AUTHORIZATION, authorization);
        }
        let message = head.body(request.body.to_owned()).map_err(io::Error::other)?;
        let sender = &mut self.sender;
        let mut reply = pin!(async {
            sender.ready().await.map_err(failure)?;
            let mut response = sender.send_request(message).await.map_err(failure)?;
            let mut body = Vec::new();
            while !(request.enough)(&body)
                && let Some(frame) = response.frame().await
            {
                body.extend(frame.map_err(failure)?.into_data().unwrap_or_default());
                if body.len() > ANSWER_MAX_BYTES {
                    return Err(io::Error::other("the answer is too long"));
                }
            }
            let seconds = response.headers().get(header::RETRY_AFTER);
            let seconds = seconds.and_then(|seconds| seconds.to_str().ok()?.parse().ok());
            Ok(Response {
                answer: Answer {
                    status: response.status(),
                    body,
                },
                retry_after: seconds.map(Duration::from_secs),
            })
        });
        let ended = tokio::select! {
            response = &mut reply => Some(response?),
            _ = &mut driver => None,
        };
        let Some(response) = ended else {
            // The server has closed the connection, but its response may still be buffered.
            drop(driver);
            return reply.await;
        };
        // The rest of a streaming response would precede the next one.
        self.driver = (!(request.enough)(&response.answer.body)).then_some(driver);
        Ok(response)
    }
}

fn failure(error: hyper::Error) -> io::Error {
    match error.is_parse() {
        true => io::Error::new(io::ErrorKind::InvalidData, "the answer is no HTTP"),
        false => io::Error::other(error),
    }
}
