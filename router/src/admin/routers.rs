//! Asks the other routers of the cluster, at the admin addresses that they have left with the coordinator.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use coordination::records::View;
use futures_util::{StreamExt as _, stream};
use serde::Serialize;
use serde_json::Value;
use service::admin::client;

use crate::shared::{Identity, Shared};

const PATIENCE: Duration = Duration::from_secs(2);
const ASKED_AT_ONCE: usize = 128;

/// A router of the cluster, and its answer.
#[derive(Debug, Serialize)]
pub(super) struct Asked {
    pub name: String,
    pub admin: Option<SocketAddr>,
    pub contact: Contact,
    pub error: Option<String>,
    pub report: Option<Value>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Contact {
    Answers,
    /// It is in touch with the coordinator, and has no admin address that this machine can reach.
    Private,
    /// It is in touch with the coordinator, and does not answer at its admin address.
    Silent,
    /// Its session at the coordinator has ended.
    Lost,
}

fn view(shared: &Shared) -> Option<Arc<View>> {
    Some(Arc::clone(&shared.cluster.as_ref()?.view.lock()))
}

/// The admin address of a router, unless it is on the loopback of another machine.
fn address(own: &Identity, name: &str, admin: Option<SocketAddr>) -> Option<SocketAddr> {
    let host = |name: &str| name.rsplit_once(':').map(|(host, _)| host.to_owned());
    admin.filter(|admin| !admin.ip().is_loopback() || host(name) == host(&own.name))
}

async fn get(admin: SocketAddr, path: &str) -> Result<Value, String> {
    let answer = client::send(PATIENCE, "GET", &admin.to_string(), path, "", None).await;
    serde_json::from_str(&answer.map_err(|why| why.to_string())?).map_err(|why| why.to_string())
}

/// Asks all routers for `path`, whose answer has the router's `id`. This router comes first, with the answer `own`.
pub(super) async fn ask_all(shared: &Shared, path: &'static str, own: Value) -> Vec<Asked> {
    let (identity, view) = (&shared.identity, view(shared).unwrap_or_default());
    let others = view.routers.iter().filter(|(id, _)| **id != identity.id);
    let asked = others.map(|(id, seen)| {
        let router = &seen.record;
        let (id, name, admin) = (id.clone(), router.name.clone(), router.admin);
        let (reachable, is_alive) = (address(identity, &name, admin), view.is_alive(router));
        async move {
            let answer = match reachable {
                Some(address) => get(address, path)
                    .await
                    .and_then(|report| match report["id"] == id {
                        true => Ok(report),
                        false => Err(format!("another router process answers at {address}")),
                    }),
                None => Err(
                    "it has no admin address that other machines reach, or it is of an earlier release"
                        .to_owned(),
                ),
            };
            let contact = match &answer {
                _ if !is_alive => Contact::Lost,
                Ok(_) => Contact::Answers,
                Err(_) if reachable.is_some() => Contact::Silent,
                Err(_) => Contact::Private,
            };
            let error = answer.as_ref().err().cloned();
            let report = answer.ok();
            Asked {
                name,
                admin,
                contact,
                error,
                report,
            }
        }
    });
    let mut all: Vec<Asked> = stream::iter(Vec::from_iter(asked))
        .buffer_unordered(ASKED_AT_ONCE)
        .collect()
        .await;
    all.sort_by(|one, other| one.name.cmp(&other.name));
    let own = Asked {
        name: identity.name.clone(),
        admin: shared.public_admin(),
        contact: Contact::Answers,
        error: None,
        report: Some(own),
    };
    all.insert(0, own);
    all
}

/// Asks the router that leads changes. `None` if that is this router, or if it does not answer.
pub(super) async fn ask_leader(shared: &Shared, path: &str) -> Option<Value> {
    let view = view(shared)?;
    let leader = view.leader().filter(|id| *id != shared.identity.id)?;
    let leader = &view.routers.get(leader)?.record;
    get(address(&shared.identity, &leader.name, leader.admin)?, path)
        .await
        .ok()
}
