//! An HTTP(S) client with failover. It tries the server that answered last, then the others.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::client::conn::http1;
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use servers::stream::Stream;
use servers::tls::{ServerFiles, ServerTls, Tls};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::store::StoreError;

/// Timeout for connecting to the coordination store, and for its reply.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_millis(1500);
/// Maximum size of an HTTP response from the store, in bytes. It fits thousands of records.
const ANSWER_LEN_MAX: usize = 16 << 20;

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
    pub path: &'q str,
    /// The value of the `Authorization` header, if any.
    pub authorization: Option<&'q str>,
    /// The JSON body of a POST request, if any.
    pub body: Option<&'q str>,
    /// Whether the body received so far is enough. A streaming response may never end.
    pub enough: fn(&[u8]) -> bool,
    pub patience: Duration,
    /// Whether this response means that the next server should be tried.
    pub is_elsewhere: fn(&Answer) -> bool,
}

impl<'q> Question<'q> {
    /// A request that expects a prompt, complete response.
    pub fn new(path: &'q str, body: Option<&'q str>) -> Self {
        Self {
            path,
            authorization: None,
            body,
            enough: |_| false,
            patience: REPLY_TIMEOUT,
            is_elsewhere: |_| false,
        }
    }
}

#[derive(Debug)]
pub struct Answer {
    pub status: StatusCode,
    pub body: Vec<u8>,
}

impl Answer {
    /// The status and body, for error messages.
    pub fn text(&self) -> String {
        format!(
            "{} {}",
            self.status.as_u16(),
            String::from_utf8_lossy(&self.body).trim()
        )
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
        let host = stream.peer_addr()?.to_string();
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
        let (method, body) = match question.body {
            Some(body) => ("POST", body),
            None => ("GET", ""),
        };
        let mut request = Request::builder()
            .method(method)
            .uri(question.path)
            // Send the IP address as `Host`, because an admin port rejects host names that it does not know.
            .header(header::HOST, host)
            .header(header::CONTENT_TYPE, "application/json");
        if let Some(authorization) = question.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request.body(body.to_owned()).map_err(io::Error::other)?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(io::Error::other)?;
        let mut answer = pin!(async {
            let mut response = sender.send_request(request).await.map_err(io::Error::other)?;
            let mut body = Vec::new();
            while !(question.enough)(&body)
                && let Some(frame) = response.frame().await
            {
                body.extend(frame.map_err(io::Error::other)?.into_data().unwrap_or_default());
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
            // The connection has closed, but the response that it read is still buffered.
            _ = connection => answer.await,
        }
    }
}
