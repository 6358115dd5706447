//! Announces a graceful shutdown, so that the other members report a planned stop and not a failed server.

use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use miss_reason::Tick;
use serde::{Deserialize, Serialize};
use serde_json::json;
use servers::clock;
use tokio::time::timeout;

use super::body::Posted;
use super::peers::{others, post_to_all};
use super::{Admin, Refusal, answer, bad};
use control::shared::Shared;

pub(super) const PATH: &str = "/servers/stopping";
/// How long the announcement can delay a stop. A member that misses it shows the outage as a failure.
const TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug, Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = r#"expected a JSON object such as {"server": "web2"}"#
)]
struct Stopping {
    server: String,
}

/// The name of a member's server in its pool.
pub(super) fn own_server(shared: &Shared) -> Option<String> {
    let own = shared
        .proxy
        .settings
        .member
        .as_ref()?
        .borrow()
        .member
        .server
        .clone()?;
    let config = shared.proxy.config.load();
    let mut servers = config.servers().map(|(_, server)| server);
    let server = servers.find(|server| server.address.to_string() == own.address)?;
    Some(server.name.clone())
}

/// Announces the stop of this member's server to the other members.
pub async fn announce(admin: &Admin) {
    let Some(server) = own_server(&admin.shared) else {
        return;
    };
    let body = json!(Stopping { server }).to_string();
    let _is_late = timeout(TIMEOUT, post_to_all(&others(admin), PATH, &body)).await;
}

/// `POST /servers/stopping`
pub(super) async fn note(State(admin): State<Admin>, body: Posted) -> Result<Response, Refusal> {
    let Stopping { server } = body.read()?;
    let config = admin.shared.proxy.config.load();
    let is_known = |name: &String| config.servers().any(|(_, known)| known.name == *name);
    if !is_known(&server) {
        return Err(bad(format!("there is no server {server}")));
    }
    let mut stops = admin.shared.proxy.registry.stops.lock();
    stops.retain(|name, _| is_known(name));
    stops.insert(server.clone(), Tick::from_micros(clock::micros()));
    Ok(answer(StatusCode::OK, &json!({"stopping": server})))
}
