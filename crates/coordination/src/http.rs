//! An HTTP(S) client with failover. It tries the server that answered last, then the others.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use servers::stream::Stream;
use servers::tls::{ServerFiles, ServerTls, Tls};
pub use service::http::Answer;
use service::http::Request;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::store::StoreError;

/// Timeout for connecting to the coordination store, and for its reply.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_millis(1500);

#[derive(Debug)]
pub struct Servers {
    /// The `HOST:PORT` of each server of the coordination store.
    addresses: Vec<String>,
    /// Index of the server that answered last.
    preferred: AtomicUsize,
    secured: Option<Secured>,
}

/// The TLS settings and certificate files for these servers.
#[derive(Debug, Clone)]
pub struct Secured {
    pub tls: Tls,
    pub files: ServerFiles,
}

/// An HTTP request, and how much of the response to wait for.
#[derive(Debug, Clone, Copy)]
pub struct Question<'q> {
    pub method: &'q str,
    pub path: &'q str,
    /// The value of the `Authorization` header, if any.
    pub authorization: Option<&'q str>,
    /// The JSON body of the request, if any.
    pub body: Option<&'q str>,
    /// Whether the body received so far is enough. A streaming response may never end.
    pub enough: fn(&[u8]) -> bool,
    pub patience: Duration,
    /// Whether this response means that the next server should be tried.
    pub is_elsewhere: fn(&Answer) -> bool,
}

impl<'q> Question<'q> {
    /// A GET, or a POST of `body`, that expects a prompt, complete response.
    pub fn new(path: &'q str, body: Option<&'q str>) -> Self {
        Self {
            method: if body.is_some() { "POST" } else { "GET" },
            path,
            authorization: None,
            body,
            enough: |_| false,
            patience: REPLY_TIMEOUT,
            is_elsewhere: |_| false,
        }
    }
}

impl Servers {
    pub fn new(addresses: Vec<String>, secured: Option<Secured>) -> Self {
        Self {
            addresses,
            preferred: AtomicUsize::new(0),
            secured,
        }
    }

    /// Returns the first usable response. Tries the next server after a connection error or status 502 to
    /// 504.
    pub async fn ask(&self, question: Question<'_>) -> Result<Answer, StoreError> {
        let first = self.preferred.load(Ordering::Relaxed);
        let mut failures = Vec::new();
        for index in (0..self.addresses.len()).map(|turn| (first + turn) % self.addresses.len()) {
            let address = &self.addresses[index];
            let patience = question.patience;
            let exchange = timeout(patience, self.exchange(address, question));
            match exchange
                .await
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            {
                Ok(answer)
                    if !(502..=504).contains(&answer.status.as_u16())
                        && !(question.is_elsewhere)(&answer) =>
                {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(answer);
                }
                Ok(answer) => failures.push(format!("{address}: {}", answer.text())),
                Err(error) => failures.push(format!("{address}: {error}")),
            }
        }
        Err(StoreError::Unreachable(failures.join(", ")))
    }

    async fn exchange(&self, address: &str, question: Question<'_>) -> io::Result<Answer> {
        let stream = timeout(REPLY_TIMEOUT, TcpStream::connect(address)).await??;
        stream.set_nodelay(true)?;
        let peer = stream.peer_addr()?;
        let stream: Box<dyn Stream> = match &self.secured {
            None => Box::new(stream),
            Some(Secured { tls, files }) => {
                tls.prepare(files).map_err(io::Error::other)?;
                let how = ServerTls {
                    files: files.clone(),
                    ..ServerTls::default()
                };
                let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
                Box::new(tls.stream(&how, host, stream).await?)
            }
        };
        let request = Request {
            method: question.method,
            path: question.path,
            authorization: question.authorization,
            body: question.body.unwrap_or_default(),
            enough: question.enough,
        };
        request.send(stream, peer).await
    }
}
