//! An HTTP connection that carries one request after another. It has no task: only a request drives it.

use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::time::Duration;
use std::{fmt, io};

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header;
use hyper_util::rt::TokioIo;
use service::http::{Answer, Request};
use tokio::io::{AsyncRead, AsyncWrite};

/// Maximum size of a response's body. It fits thousands of records.
const ANSWER_MAX_BYTES: usize = 16 << 20;

type Driver = Pin<Box<dyn Future<Output = hyper::Result<()>> + Send>>;

pub(crate) struct Connection {
    sender: http1::SendRequest<String>,
    /// Reads and writes the socket. `None` once the connection has ended.
    driver: Option<Driver>,
    peer: SocketAddr,
}

pub(crate) struct Response {
    pub answer: Answer,
    /// The pause that the header `Retry-After` asks for.
    pub retry_after: Option<Duration>,
    /// What follows the body of `answer`, if that was enough before its end.
    rest: Option<(Connection, Incoming)>,
}

/// The lines of a response that goes on, such as the events of a watch.
#[derive(Debug)]
pub(crate) struct Lines {
    buffer: Vec<u8>,
    rest: Option<(Connection, Incoming)>,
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

    pub(crate) const fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Also returns the connection, if it can carry another request.
    pub(crate) async fn send(mut self, request: Request<'_>) -> io::Result<(Response, Option<Self>)> {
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
    pub(crate) fn into_lines(self) -> Lines {
        Lines {
            buffer: self.answer.body,
            rest: self.rest,
        }
    }
}

impl Lines {
    /// The next whole line. `None` once the response has ended or failed. A call that is cancelled loses nothing.
    pub(crate) async fn next(&mut self) -> Option<Vec<u8>> {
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

fn failure(error: hyper::Error) -> io::Error {
    match error.is_parse() {
        true => io::Error::new(io::ErrorKind::InvalidData, "the answer is no HTTP"),
        false => io::Error::other(error),
    }
}
