//! A client for the coordination store that another router serves on its admin port.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hyper::StatusCode;
use serde::Serialize;
use serde::de::DeserializeOwned;
use service::admin::Token;

use super::http::{Answer, Question, REPLY_TIMEOUT, Servers};
use super::own::served::{OpenSession, SessionOrder, Written};
use super::peer_watches::{Subject, Watches};
use super::store::{Revision, SessionId, Snapshot, Store, StoreError, Swap, Swapped, WATCH_MAX};

#[derive(Debug)]
pub struct Peer {
    client: Arc<Client>,
    watches: Watches,
}

#[derive(Debug)]
struct Client {
    servers: Servers,
    /// The digest of the term that this router follows. A coordinator of another term refuses the requests.
    term: Option<String>,
}

impl Peer {
    /// A client for the store of the router with the admin address `address`. `token` authorises changes. `term`
    /// is the digest of the term that the caller follows.
    pub fn new(address: String, token: Option<Token>, term: Option<String>) -> Self {
        let servers = Servers::of_router(address, token);
        Self {
            client: Arc::new(Client { servers, term }),
            watches: Watches::default(),
        }
    }
}

impl Client {
    async fn ask(&self, question: Question<'_>) -> Result<Answer, StoreError> {
        let separator = if question.path.contains('?') { '&' } else { '?' };
        let path = (self.term.as_ref()).map(|term| format!("{}{separator}term={term}", question.path));
        self.servers
            .ask(Question {
                path: path.as_deref().unwrap_or(question.path),
                ..question
            })
            .await
    }

    async fn post(&self, path: &str, body: &impl Serialize) -> Result<Answer, StoreError> {
        let body = serde_json::to_string(body).map_err(|error| StoreError::Refused(error.to_string()))?;
        self.ask(Question::new(path, Some(&body))).await
    }
}

fn good<T: DeserializeOwned>(answer: &Answer) -> Result<T, StoreError> {
    match answer.status {
        StatusCode::OK => {
            serde_json::from_slice(&answer.body).map_err(|error| StoreError::Refused(error.to_string()))
        }
        StatusCode::GONE => Err(StoreError::SessionEnded),
        StatusCode::NOT_FOUND => Err(StoreError::Refused(
            "that router keeps nothing for others: it needs `--coordinator own`, and to be of this version or newer".to_owned(),
        )),
        _ => Err(StoreError::Refused(answer.text())),
    }
}

#[async_trait]
impl Store for Peer {
    /// The prefix is put into the URL as it is, because cluster names need no escaping.
    async fn read(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        let path = format!("/store?prefix={prefix}");
        good(&self.client.ask(Question::new(&path, None)).await?)
    }

    async fn swap(&self, swap: Swap) -> Result<Swapped, StoreError> {
        let answer = self.client.post("/store/swap", &swap).await?;
        if answer.status == StatusCode::CONFLICT {
            return Ok(Swapped::Refused);
        }
        good::<Written>(&answer).map(|written| Swapped::Done(written.revision))
    }

    async fn watch(&self, prefix: &str, since: Revision) -> Result<(), StoreError> {
        let subject = Subject {
            prefix: prefix.to_owned(),
            since,
            failures: self.client.servers.failures(),
        };
        let client = Arc::clone(&self.client);
        let path = format!("/store/watch?prefix={prefix}&after={since}");
        let request = async move {
            let question = Question {
                patience: WATCH_MAX + REPLY_TIMEOUT,
                ..Question::new(&path, None)
            };
            good(&client.ask(question).await?)
        };
        self.watches.wait(subject, || Box::pin(request)).await
    }

    async fn open_session(&self, ttl: Duration) -> Result<SessionId, StoreError> {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        let answer = self
            .client
            .post("/store/session", &SessionOrder { ttl_ms })
            .await?;
        good::<OpenSession>(&answer).map(|session| session.id)
    }

    async fn renew(&self, session: SessionId) -> Result<(), StoreError> {
        good(
            &self
                .client
                .post("/store/session/renew", &OpenSession { id: session })
                .await?,
        )
    }
}
