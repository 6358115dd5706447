//! The requests that routers send to each other's admin ports about the role.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::http::StatusCode;
use consensus::Line;
use coordination::http::{Answer, Question, Servers};
use coordination::peer::Peer;
use coordination::store::{Store, StoreError};
use decisions::role::{Claim, Holdings};
use serde_json::json;
use service::admin::Token;

/// The timeout for asking another router for its coordinator and term.
pub(super) const ASK_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unanswered {
    /// The router has no such path: it uses etcd, Kubernetes or no coordinator.
    NoRole,
    Failed(String),
}

/// The simulation has its own network.
#[async_trait]
pub trait Network: Send + Sync {
    /// The store that the router at `address` serves in the term with this digest.
    fn store(&self, address: &str, term: Option<String>) -> Arc<dyn Store>;

    /// Returns the router's signed report. The request never has the token, because the address may be anybody's by now. A
    /// signed `hint` lets that router ask back.
    async fn ask(&self, address: &str, hint: Option<String>) -> Result<String, Unanswered>;

    /// Returns the router's records. With a `successor`, the router is the coordinator, and hands over.
    async fn holdings(&self, address: &str, successor: Option<Claim>) -> Result<Holdings, String>;

    /// A line to the node of the member at `address`.
    fn line(&self, address: &str) -> Box<dyn Line>;
}

pub struct Http(pub Option<Token>);

async fn send(address: &str, token: Option<Token>, question: Question<'_>) -> Result<Answer, String> {
    let answer = Servers::of_router(address.to_owned(), token).ask(question).await;
    answer.map_err(|error| match error {
        StoreError::Unreachable(why) => why,
        other => other.to_string(),
    })
}

#[async_trait]
impl Network for Http {
    fn store(&self, address: &str, term: Option<String>) -> Arc<dyn Store> {
        Arc::new(Peer::new(address.to_owned(), self.0.clone(), term))
    }

    async fn ask(&self, address: &str, hint: Option<String>) -> Result<String, Unanswered> {
        let path = hint.map_or_else(
            || "/coordinator".to_owned(),
            |hint| format!("/coordinator?hint={hint}"),
        );
        let question = Question {
            patience: ASK_MAX,
            ..Question::new(&path, None)
        };
        let token = self.0.as_ref().map(Token::for_strangers);
        let answer = send(address, token, question).await.map_err(Unanswered::Failed)?;
        match serde_json::from_slice::<admin_api::coordinator::Role>(&answer.body) {
            _ if answer.status == StatusCode::NOT_FOUND => Err(Unanswered::NoRole),
            Ok(role) if answer.status == StatusCode::OK => Ok(role.signed),
            _ => Err(Unanswered::Failed(format!(
                "{address} is not the admin address of a router"
            ))),
        }
    }

    async fn holdings(&self, address: &str, successor: Option<Claim>) -> Result<Holdings, String> {
        let body = json!({"successor": successor}).to_string();
        let usual = Question::new("/coordinator/records", Some(&body));
        let question = Question {
            // A hand-over waits for the coordinator's disk.
            patience: usual.patience * if successor.is_some() { 4 } else { 1 },
            ..usual
        };
        let answer = send(address, self.0.clone(), question).await?;
        if answer.status == StatusCode::OK {
            return serde_json::from_slice(&answer.body).map_err(|error| error.to_string());
        }
        let refusal = serde_json::from_slice::<admin_api::refusal::Refusal>(&answer.body);
        Err(refusal.map_or_else(|_| answer.text(), |refusal| refusal.error))
    }

    fn line(&self, address: &str) -> Box<dyn Line> {
        Box::new(HttpLine(Servers::of_router(address.to_owned(), self.0.clone())))
    }
}

struct HttpLine(Servers);

#[async_trait]
impl Line for HttpLine {
    async fn send(&self, request: String, timeout: Duration) -> Result<String, String> {
        let question = Question {
            patience: timeout,
            ..Question::new("/coordinator/raft", Some(&request))
        };
        let answer = self.0.ask(question).await.map_err(|error| error.to_string())?;
        match answer.status {
            StatusCode::OK => Ok(String::from_utf8_lossy(&answer.body).into_owned()),
            _ => Err(answer.text()),
        }
    }
}
