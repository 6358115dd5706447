//! An HTTP(S) client with failover. It tries the server that answered last, then the others. It keeps its
//! connections open, and sends nothing for a while to servers that keep failing or ask for a pause.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use hyper::StatusCode;
use parking_lot::Mutex;
use servers::tls::{ServerFiles, ServerTls, Tls};
use servers::{clock, host_name};
use service::admin::{Token, client};
pub use service::http::Answer;
use service::http::{Connection, Request, Response};
use tokio::runtime::{self, Handle};
use tokio::time::timeout;

use super::backoff::{AWAY_PAUSE_MAX, Backoff, OVERLOADED_PAUSE_MAX};
use super::store::StoreError;

/// Timeout for connecting to the coordination store, and for its reply.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_millis(1500);
/// A request with more timeout than this is a watch.
pub(crate) const PROMPT_MAX: Duration = Duration::from_secs(12);
/// The most connections that stay open between requests.
const IDLE_MAX: usize = 8;

#[derive(Debug)]
pub struct Servers {
    /// The `HOST:PORT` of each server of the coordination store.
    addresses: Vec<String>,
    /// Index of the server that answered last.
    preferred: AtomicUsize,
    secured: Option<Secured>,
    /// Set if the server is the admin port of a router.
    token: Option<Token>,
    /// Open connections, each with the index of its server and the runtime that owns its socket.
    idle: Mutex<Vec<((usize, runtime::Id), Connection)>>,
    backoff: Mutex<Backoff>,
    failures: AtomicU64,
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
            token: None,
            idle: Mutex::default(),
            backoff: Mutex::default(),
            failures: AtomicU64::new(0),
        }
    }

    /// A client of the router with this admin address.
    pub fn of_router(address: String, token: Option<Token>) -> Self {
        Self {
            token,
            ..Self::new(vec![address], None)
        }
    }

    /// Returns the first usable response. Tries the next server after a connection error or status 502 to
    /// 504. Fails at once during a pause.
    pub async fn ask(&self, question: Question<'_>) -> Result<Answer, StoreError> {
        Ok(self.respond(question).await?.answer)
    }

    /// How often a server has failed. A connection that was open then may be dead too.
    pub(crate) fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    /// Like [`Self::ask`], with the rest of a response that goes on.
    pub(crate) async fn respond(&self, question: Question<'_>) -> Result<Response, StoreError> {
        if let Some(why) = self.backoff.lock().refusal(clock::now()) {
            return Err(StoreError::Unreachable(why));
        }
        let mut asked_pause = None;
        let first = self.preferred.load(Ordering::Relaxed);
        let mut failures = Vec::new();
        for index in (0..self.addresses.len()).map(|offset| (first + offset) % self.addresses.len()) {
            let address = &self.addresses[index];
            let time_limit = question.patience;
            let mut peer = None;
            let exchange = timeout(time_limit, self.exchange(index, question, &mut peer));
            match exchange
                .await
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            {
                Ok(response)
                    if !(502..=504).contains(&response.answer.status.as_u16())
                        && !(question.is_elsewhere)(&response.answer) =>
                {
                    let answer = &response.answer;
                    let retry_after = response.retry_after;
                    self.preferred.store(index, Ordering::Relaxed);
                    match answer.status {
                        StatusCode::TOO_MANY_REQUESTS => {
                            self.back_off(answer.text(), OVERLOADED_PAUSE_MAX, retry_after)
                        }
                        status if status.is_server_error() && retry_after.is_some() => {
                            self.back_off(answer.text(), AWAY_PAUSE_MAX, retry_after)
                        }
                        _ => self.backoff.lock().succeeded(),
                    }
                    return Ok(response);
                }
                Ok(Response {
                    answer, retry_after, ..
                }) => {
                    asked_pause = asked_pause.max(retry_after);
                    failures.push(format!("{address}: {}", answer.text()));
                }
                Err(error) => {
                    // The other connections to this server are probably dead too.
                    self.idle.lock().retain(|((server, _), _)| *server != index);
                    failures.push(format!("{address}: {error}"));
                }
            }
            // The name may lead to other servers too.
            if let Some(peer) = peer.filter(|peer| host_name::avoid(address, *peer)) {
                self.idle.lock().retain(|(_, kept)| kept.peer() != peer);
            }
            self.failures.fetch_add(1, Ordering::Relaxed);
        }
        let why = failures.join(", ");
        self.back_off(why.clone(), AWAY_PAUSE_MAX, asked_pause);
        Err(StoreError::Unreachable(why))
    }

    fn back_off(&self, why: String, longest: Duration, retry_after: Option<Duration>) {
        let mut backoff = self.backoff.lock();
        let jitter = host::random::unit();
        let now = clock::now();
        backoff.failed(why, longest, jitter, now);
        if let Some(pause) = retry_after {
            backoff.retry_after(pause, jitter, now);
        }
    }

    /// Sets `peer` to the server that gets the request.
    async fn exchange(
        &self,
        index: usize,
        question: Question<'_>,
        peer: &mut Option<SocketAddr>,
    ) -> io::Result<Response> {
        let request = Request {
            method: question.method,
            path: question.path,
            authorization: question.authorization,
            body: question.body.unwrap_or_default(),
            enough: question.enough,
        };
        let owner = (index, Handle::current().id());
        // A watch does not give its connection back, so it takes none of the open ones.
        let is_prompt = question.patience <= PROMPT_MAX;
        let kept = self
            .idle
            .lock()
            .extract_if(.., |(of, _)| is_prompt && *of == owner)
            .next();
        *peer = kept.as_ref().map(|(_, connection)| connection.peer());
        // The server may have closed a kept connection. A second try is safe, because all writes are conditional.
        if let Some((_, connection)) = kept
            && let Ok((response, free)) = connection.send(request).await
        {
            self.keep(owner, free);
            return Ok(response);
        }
        let connection = self.connect(&self.addresses[index], peer).await?;
        let (response, free) = connection.send(request).await?;
        self.keep(owner, free);
        Ok(response)
    }

    fn keep(&self, owner: (usize, runtime::Id), free: Option<Connection>) {
        if let Some(connection) = free {
            let mut idle = self.idle.lock();
            idle.insert(0, (owner, connection));
            idle.truncate(IDLE_MAX);
        }
    }

    async fn connect(&self, address: &str, reached: &mut Option<SocketAddr>) -> io::Result<Connection> {
        let stream = timeout(REPLY_TIMEOUT, host_name::connect(address)).await??;
        stream.set_nodelay(true)?;
        let peer = *reached.insert(stream.peer_addr()?);
        let Some(Secured { tls, files }) = &self.secured else {
            return timeout(REPLY_TIMEOUT, client::open(stream, self.token.as_ref())).await?;
        };
        tls.prepare(files).map_err(io::Error::other)?;
        let how = ServerTls {
            files: files.clone(),
            ..ServerTls::default()
        };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        Connection::over(tls.stream(&how, host, stream).await?, peer).await
    }
}
