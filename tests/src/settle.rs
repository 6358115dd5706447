//! Waits until a router has finished the work that a start, a change or a failure has left it.

use std::time::Duration;

use serde_json::Value;

use crate::{eventually, process::Process, scrape};

/// The time limit, on a machine that is busy with other tests.
const DEADLINE: Duration = Duration::from_secs(90);

/// Waits until all of this holds:
///
/// - The router is ready, and has loaded the last edit of its file.
/// - No change of servers runs or waits, and no copy is being filled.
/// - No server is marked down, and no delete is pending.
///
/// A router notices a failed server only by a request or a probe. So after a failure, first wait until it shows.
#[track_caller]
pub fn settle(router: &Process) {
    eventually(DEADLINE, "the router settles", || {
        is_ready(router)?;
        has_no_change(router)?;
        uses_all_servers(router)?;
        has_no_pending_deletes(router)
    });
}

fn is_ready(router: &Process) -> Result<(), String> {
    match scrape::get(router.admin(), "/readyz") {
        (200, _) => Ok(()),
        (_, reason) => Err(reason),
    }
}

fn has_no_change(router: &Process) -> Result<(), String> {
    let change = json(router, "/change?edits")?;
    let cluster = &change["cluster"];
    let mut replicas = change["copies"].as_object().into_iter().flatten();
    let is_over = change["phase"] == "steady"
        && change["loading"] != true
        && [&change["delays"], &cluster["wanted"], &cluster["trouble"]]
            .into_iter()
            .all(is_empty)
        && replicas.all(|(_, pool)| is_empty(&pool["filling"]));
    is_over.then_some(()).ok_or_else(|| change.to_string())
}

fn uses_all_servers(router: &Process) -> Result<(), String> {
    let answer = json(router, "/servers")?;
    let mut servers = answer["servers"].as_array().expect("a list of servers").iter();
    // A router opens a closed connection only for its next request.
    let are_up = servers.all(|server| server["state"] == "up" || server["state"] == "closed");
    are_up.then_some(()).ok_or_else(|| answer.to_string())
}

fn has_no_pending_deletes(router: &Process) -> Result<(), String> {
    let metrics = scrape::metrics(router.admin());
    match scrape::sum(&metrics, "router_invalidations_pending", &[]) {
        0.0 => Ok(()),
        pending => Err(format!("{pending} deletes are pending")),
    }
}

fn json(router: &Process, path: &str) -> Result<Value, String> {
    match scrape::get(router.admin(), path) {
        (200, body) => Ok(serde_json::from_str(&body).expect("an answer in JSON")),
        (status, body) => Err(format!("{path}: {status} {body}")),
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
        other => other.is_null(),
    }
}
