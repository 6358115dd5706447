//! The HTTP client of all programs. The caller opens the stream.

use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::time::Duration;
use std::{fmt, io};

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::{StatusCode, header};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::http_failure::failure;
use crate::token::Token;

/// Maximum size of a response's body, in bytes. It fits thousands of records of the coordination store.
const ANSWER_MAX_BYTES: usize = 16 << 20;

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

type Driver = Pin<Box<dyn Future<Output = hyper::Result<()>> + Send>>;

/// An HTTP connection that carries one request after another. It has no task: only a request drives it.
pub struct Connection {
    sender: http1::SendRequest<String>,
    /// Reads and writes the socket. `None` once the connection has ended.
    driver: Option<Driver>,
    peer: SocketAddr,
    bearer: Option<Token>,
}

/// An [`Answer`], with what a caller needs who asks again or reads on.
pub struct Response {
    pub answer: Answer,
    /// The pause that the header `Retry-After` asks for.
    pub retry_after: Option<Duration>,
    /// What follows the body of `answer`, if that was enough before its end.
    rest: Option<(Connection, Incoming)>,
}

/// The lines of a response that goes on, such as the events of a watch.
#[derive(Debug)]
pub struct Lines {
    buffer: Vec<u8>,
    rest: Option<(Connection, Incoming)>,
}

impl fmt::Debug for Connection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Connection({})", self.peer)
    }
}

impl Connection {
    /// Uses `stream`, which is connected to `peer`.
    pub async fn over(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        peer: SocketAddr,
    ) -> io::Result<Self> {
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await.map_err(failure)?;
        Ok(Self {
            sender,
            driver: Some(Box::pin(driver)),
            peer,
            bearer: None,
        })
    }

    /// Sends this token with each request.
    pub(crate) fn with_bearer(self, bearer: Option<Token>) -> Self {
        Self { bearer, ..self }
    }

    pub const fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Also returns the connection, if it can carry another request. The caller sets the timeout.
    ///
    /// # Errors
    /// Fails if the connection breaks, or if the response is not HTTP or is too long.
    pub async fn send(mut self, request: Request<'_>) -> io::Result<(Response, Option<Self>)> {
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
        let secret = self.bearer.as_ref().map(Token::secret).transpose();
        let bearer = secret
            .map_err(io::Error::other)?
            .map(|secret| format!("Bearer {secret}"));
        if let Some(authorization) = request.authorization.or(bearer.as_deref()) {
            head = head.header(header::AUTHORIZATION, authorization);
        }
        let message = head.body(request.body.to_owned()).map_err(io::Error::other)?;
        let Self { sender, driver, .. } = &mut self;
        let response = driven(driver, async {
            sender.ready().await?;
            sender.send_request(message).await
        });
        let (head, mut incoming) = response.await.map_err(failure)?.into_parts();
        let status = head.status;
        let mut body = Vec::new();
        let mut has_ended = false;
        while !(has_ended || status.is_success() && (request.enough)(&body)) {
            has_ended = !self.receive(&mut incoming, &mut body).await?;
        }
        let seconds = head.headers.get(header::RETRY_AFTER);
        let seconds = seconds.and_then(|seconds| seconds.to_str().ok()?.parse().ok());
        let (rest, free) = match has_ended {
            true => (None, self.driver.is_some().then_some(self)),
            false => (Some((self, incoming)), None),
        };
        let response = Response {
            answer: Answer { status, body },
            retry_after: seconds.map(Duration::from_secs),
            rest,
        };
        Ok((response, free))
    }

    /// Adds the next piece of a body to `buffer`. Returns false at its end.
    async fn receive(&mut self, incoming: &mut Incoming, buffer: &mut Vec<u8>) -> io::Result<bool> {
        let Some(frame) = driven(&mut self.driver, incoming.frame()).await else {
            return Ok(false);
        };
        buffer.extend(frame.map_err(failure)?.into_data().unwrap_or_default());
        if buffer.len() > ANSWER_MAX_BYTES {
            return Err(io::Error::other("the answer is too long"));
        }
        Ok(true)
    }
}

/// Awaits `work`, which needs the socket to be read and written.
async fn driven<T>(driver: &mut Option<Driver>, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    if let Some(running) = driver {
        tokio::select! {
            done = &mut work => return done,
            _ = running => {}
        }
    }
    // The server has closed the connection, but its response may still be buffered.
    *driver = None;
    work.await
}

impl Response {
    pub fn into_lines(self) -> Lines {
        Lines {
            buffer: self.answer.body,
            rest: self.rest,
        }
    }
}

impl Lines {
    /// The next whole line. `None` once the response has ended or failed. A call that is cancelled loses nothing.
    pub async fn next(&mut self) -> Option<Vec<u8>> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.buffer[searched..].iter().position(|byte| *byte == b'\n') {
                return Some(self.buffer.drain(..=searched + end).collect());
            }
            searched = self.buffer.len();
            let (connection, incoming) = self.rest.as_mut()?;
            if !connection
                .receive(incoming, &mut self.buffer)
                .await
                .unwrap_or(false)
            {
                self.rest = None;
            }
        }
    }
}
