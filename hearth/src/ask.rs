//! Requests to the admin ports of this member and of others.

use std::io;
use std::time::Duration;

use admin_api::member::Member;
use admin_api::refusal::Refusal;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde_json::Value;
use service::admin::Token;
use service::admin::client::{self, RequestError};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::survey::{Answer, Survey};

/// How long a machine of `--join` may take. It covers one lost SYN, which Linux repeats after 1 s.
const SURVEY_PATIENCE: Duration = Duration::from_secs(2);

#[derive(Debug, Clone)]
pub(crate) struct Asker {
    /// The admin address of this member.
    pub own: String,
    pub token: Option<Token>,
}

impl Asker {
    /// Asks this member's router.
    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        self.get_at(&self.own, path).await
    }

    pub(crate) async fn get_at<T: DeserializeOwned>(&self, address: &str, path: &str) -> Result<T, String> {
        self.send("GET", address, path, "").await
    }

    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        address: &str,
        path: &str,
        body: &Value,
    ) -> Result<T, String> {
        self.send("POST", address, path, &body.to_string()).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        method: &str,
        address: &str,
        path: &str,
        body: &str,
    ) -> Result<T, String> {
        let answer = client::send(client::PATIENCE, method, address, path, body, self.token.as_ref()).await;
        let answer = answer.map_err(|error| match &error {
            RequestError::Status { body, .. } if let Ok(refusal) = serde_json::from_str::<Refusal>(body) => {
                refusal.error
            }
            _ => error.to_string(),
        })?;
        serde_json::from_str(&answer).map_err(|error| format!("the answer to {path} cannot be read: {error}"))
    }

    /// Asks all `machines` at once, and leaves this one out.
    pub(crate) async fn survey(&self, machines: &[String]) -> Survey {
        let others = machines.iter().filter(|address| **address != self.own);
        let answers = join_all(others.map(async |address| (address.clone(), self.meet(address).await))).await;
        let is_own =
            |answer: &Answer| matches!(answer, Answer::Member { member, .. } if member.admin == self.own);
        Survey(
            answers
                .into_iter()
                .filter(|(_, answer)| !is_own(answer))
                .collect(),
        )
    }

    async fn meet(&self, address: &str) -> Answer {
        let answer = client::send(
            SURVEY_PATIENCE,
            "GET",
            address,
            "/member",
            "",
            self.token.as_ref(),
        )
        .await;
        let member = match answer {
            Ok(body) => serde_json::from_str::<Member>(&body).ok(),
            Err(RequestError::Status { .. }) => None,
            Err(RequestError::Io { source, .. }) if source.kind() == io::ErrorKind::ConnectionRefused => {
                return Answer::Refused;
            }
            Err(RequestError::Io { source, .. }) => return Answer::Silent(source.to_string()),
            Err(RequestError::Token(why)) => return Answer::Silent(format!("--admin-token: {why}")),
        };
        let Some(member) = member.filter(|member| !member.id.is_empty()) else {
            return Answer::Stranger;
        };
        let server_error = match &member.server {
            Some(server) if member.accepts_token => {
                let connected = timeout(SURVEY_PATIENCE, TcpStream::connect(&server.address)).await;
                let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
                connected.err().map(|error| error.to_string())
            }
            _ => None,
        };
        let member = Box::new(member);
        Answer::Member { member, server_error }
    }
}
