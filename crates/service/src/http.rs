//! The HTTP client of all programs: one request over a connection that the caller has opened.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;

use http_body_util::BodyExt as _;
use hyper::client::conn::http1;
use hyper::{StatusCode, header};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::http_failure::failure;

/// Maximum size of a response's body, in bytes. It fits thousands of records of the coordination store.
const ANSWER_LEN_MAX: usize = 16 << 20;

/// An HTTP request.
#[derive(Debug, Clone, Copy)]
pub struct Request<'r> {
    pub method: &'r str,
    pub path: &'r str,
    /// The value of the `Authorization` header, if any.
    pub authorization: Option<&'r str>,
    /// The request's JSON body. Empty if it has none. The body of a `PATCH` is a JSON patch.
    pub body: &'r str,
    /// Whether the body received so far is enough. A streaming response may never end.
    pub enough: fn(&[u8]) -> bool,
}

/// An HTTP response.
#[derive(Debug)]
pub struct Answer {
    pub status: StatusCode,
    pub body: Vec<u8>,
}

impl Answer {
    /// The status and body, for error messages.
    #[must_use]
    pub fn text(&self) -> String {
        format!(
            "{} {}",
            self.status.as_u16(),
            String::from_utf8_lossy(&self.body).trim()
        )
    }
}

impl Request<'_> {
    /// Sends the request over `stream`, which is connected to `peer`. The caller sets the timeout.
    ///
    /// # Errors
    /// Fails if the connection breaks, or if the response is not HTTP or is too long.
    pub async fn send(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        peer: SocketAddr,
    ) -> io::Result<Answer> {
        let kind = match self.method {
            "PATCH" => "application/json-patch+json",
            _ => "application/json",
        };
        let mut request = hyper::Request::builder()
            .method(self.method)
            .uri(self.path)
            // Send the IP address as `Host`, because an admin port rejects host names that it does not know.
            .header(header::HOST, peer.to_string())
            .header(header::CONTENT_TYPE, kind)
            .header(header::CONTENT_LENGTH, self.body.len());
        if let Some(authorization) = self.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request.body(self.body.to_owned()).map_err(io::Error::other)?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(failure)?;
        let mut answer = pin!(async {
            let mut response = sender.send_request(request).await.map_err(failure)?;
            let mut body = Vec::new();
            while !(self.enough)(&body)
                && let Some(frame) = response.frame().await
            {
                body.extend(frame.map_err(failure)?.into_data().unwrap_or_default());
                if body.len() > ANSWER_LEN_MAX {
                    return Err(io::Error::other("the answer is too long"));
                }
            }
            Ok(Answer {
                status: response.status(),
                body,
            })
        });
        tokio::select! {
            answer = &mut answer => answer,
            // The server has closed the connection, but its response may still be buffered, so go on reading
            // it.
            _ = connection => answer.await,
        }
    }
}
