//! Asks one of several HTTP servers, over TLS if they want that: the one that answered last, then the others.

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

/// How long a server may take to answer, or to open a connection.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_millis(1500);
/// Longest answer read, in bytes: thousands of records.
const ANSWER_LEN_MAX: usize = 16 << 20;

#[derive(Debug)]
pub struct Servers {
    /// `HOST:PORT` of each.
    addresses: Vec<String>,
    /// Which of them answered last.
    preferred: AtomicUsize,
    secured: Option<Secured>,
}

/// What servers over TLS have to prove, and by what.
#[derive(Debug, Clone)]
pub struct Secured {
    pub tls: Tls,
    pub files: ServerFiles,
}

/// A question, and how much of an answer is waited for.
#[derive(Debug, Clone, Copy)]
pub struct Question<'q> {
    pub path: &'q str,
    /// Who asks, if that is to be proved.
    pub authorization: Option<&'q str>,
    /// JSON to be posted.
    pub body: Option<&'q str>,
    /// Whether so much of an answer will do. The rest may take for ever.
    pub enough: fn(&[u8]) -> bool,
    pub patience: Duration,
    /// Whether this answer only means that another server has to be asked.
    pub is_elsewhere: fn(&Answer) -> bool,
}

impl<'q> Question<'q> {
    /// One whose answer comes at once, and is wanted whole.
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
    /// What it says, for people.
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

    /// The first answer that a server gives which is well: 502 to 504 mean that another one may know better.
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
            // By its address: an admin port answers to no name that it does not know to be its own.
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
            // It has nothing more to do: what it read is there.
            _ = connection => answer.await,
        }
    }
}
