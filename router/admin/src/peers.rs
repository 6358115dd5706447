//! Asks the other routers of the cluster at their admin addresses.

use std::net::SocketAddr;
use std::time::Duration;

use coordination::records::Router;
use futures_util::future::join_all;
use serde_json::Value;
use service::admin::{Token, client};

use super::Admin;
use control::shared::Shared;

/// The most other routers that are asked for their figures.
pub(crate) const ASKED_MAX: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(2);

/// Another router of the cluster.
pub(crate) struct Other {
    pub process: String,
    pub record: Router,
    pub has_session: bool,
    token: Option<Token>,
    /// Whether `process` is from an outdated view, so that the router may have restarted since.
    is_outdated: bool,
}

pub(crate) fn others(admin: &Admin) -> Vec<Other> {
    let Some(cluster) = &admin.shared.proxy.cluster else {
        return Vec::new();
    };
    let view = cluster.asked_view();
    let own = &admin.shared.control_settings.router;
    let others = view
        .routers
        .iter()
        .filter(|(process, _)| !process.starts_with(own));
    let mut others = Vec::from_iter(others.map(|(process, seen)| Other {
        process: process.clone(),
        record: seen.record.clone(),
        has_session: view.is_alive(&seen.record),
        token: admin.token.clone(),
        is_outdated: admin.shared.lacks_coordinator(),
    }));
    others.sort_by(|one, other| one.record.name.cmp(&other.record.name));
    others
}

/// Whether the routers with these names run on the same machine.
pub(crate) fn share_machine(one: &str, other: &str) -> bool {
    let host = |name: &str| name.rsplit_once(':').map(|(host, _)| host.to_owned());
    host(one) == host(other)
}

/// How many routers have lately used the same servers, unless a coordinator lists the routers.
pub(crate) fn unlisted(shared: &Shared) -> usize {
    match shared.proxy.cluster {
        Some(_) => 0,
        None => shared.proxy.server_lists.other_routers(),
    }
}

/// Why another router's answer is missing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unanswered {
    #[error("only {ASKED_MAX} routers are asked")]
    TooMany,
    #[error("it has no --admin address")]
    NoAddress,
    #[error(transparent)]
    Silent(#[from] client::RequestError),
    #[error("its admin address {0} leads to another process")]
    OtherProcess(SocketAddr),
}

impl Other {
    fn address(&self, place: usize) -> Result<SocketAddr, Unanswered> {
        if place >= ASKED_MAX {
            return Err(Unanswered::TooMany);
        }
        self.record.addresses.admin.ok_or(Unanswered::NoAddress)
    }

    /// Returns the router's answer to `GET path`.
    async fn ask(&self, place: usize, path: &str) -> Result<Value, Unanswered> {
        let address = self.address(place)?;
        let body = client::send(
            TIMEOUT,
            "GET",
            &address.to_string(),
            path,
            "",
            self.token.as_ref(),
        )
        .await?;
        let answer: Value = serde_json::from_str(&body).unwrap_or_default();
        let process = answer["process"].as_str().unwrap_or_default();
        let id = self.process.split('-').next();
        match process == self.process || self.is_outdated && process.split('-').next() == id {
            true => Ok(answer),
            false => Err(Unanswered::OtherProcess(address)),
        }
    }
}

pub(crate) async fn ask_all(others: &[Other], path: &str) -> Vec<Result<Value, Unanswered>> {
    join_all(
        others
            .iter()
            .enumerate()
            .map(|(place, other)| other.ask(place, path)),
    )
    .await
}

/// Sends `POST path` to each router, whether or not it accepts that.
pub(crate) async fn post_to_all(others: &[Other], path: &str, body: &str) {
    let posts = others.iter().enumerate().map(|(place, other)| async move {
        let address = other.address(place).ok()?.to_string();
        (client::send(TIMEOUT, "POST", &address, path, body, other.token.as_ref()).await).ok()
    });
    join_all(posts).await;
}

/// Asks the router that leads changes. `None` if that is this router, or if it does not answer.
pub(crate) async fn ask_leader(admin: &Admin, path: &str) -> Option<Value> {
    let leader = admin
        .shared
        .proxy
        .cluster
        .as_ref()?
        .view
        .lock()
        .leader()?
        .to_owned();
    let leader = others(admin).into_iter().find(|other| other.process == leader)?;
    leader.ask(0, path).await.ok()
}
