//! `POST /routers/remove`: an operator says that a lost router is gone for good.

use std::time::Duration;

use admin_api::change::Trouble;
use axum::extract::State;
use axum::http::StatusCode;
use coordination::records::host_of;
use serde::Deserialize;
use serde_json::json;
use servers::clock;
use tokio::time::sleep;
use tracing::warn;

use super::body::Posted;
use super::{Admin, Answer, Refusal, answer, bad, change, peers};

/// How long the request waits for the router's session to end, and then for its record to go.
const TIMEOUT: Duration = Duration::from_secs(8);
const POLL: Duration = Duration::from_millis(100);

#[derive(Debug, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = r#"expected a JSON object such as {"router": "web7:9311"}"#
)]
struct Request {
    router: String,
    #[serde(default)]
    dry_run: bool,
}

pub(super) async fn remove(State(admin): State<Admin>, body: Posted) -> Answer {
    let Request { router, dry_run } = body.read()?;
    expect_coordinator(&admin)?;
    let named = || {
        let others = peers::others(&admin).into_iter();
        others.filter(|other| other.record.name == router || host_of(&other.record.name) == router)
    };
    let own = &admin.shared.control_settings.name;
    if named().next().is_none() {
        let why = match router == *own || router == host_of(own) {
            true => format!(
                "the router {router} still runs, and answers this request: stop it and ask another one"
            ),
            false => format!(
                "the cluster has no router {router}. It may be removed already: `hearth status` lists the routers"
            ),
        };
        return Err(bad(why));
    }
    let lost = || {
        let serving = admin
            .shared
            .proxy
            .invalidations
            .peers()
            .borrow()
            .out_of_touch
            .clone();
        let lost = named().filter(|other| !other.has_session && !serving.contains(&other.process));
        Vec::from_iter(lost.map(|other| other.process))
    };
    if !comes_true(|| !lost().is_empty() || named().next().is_none()).await {
        expect_coordinator(&admin)?;
        let why = format!("the router {router} still runs: stop it first");
        return Err(Refusal(StatusCode::CONFLICT, why));
    }
    let lost = lost();
    if !dry_run {
        warn!(router, "an operator's order: this router is gone for good");
        for process in &lost {
            admin.shared.proxy.invalidations.give_up(process.clone());
        }
        if !comes_true(|| named().all(|other| !lost.contains(&other.process))).await {
            let why = format!("the router {router} is not removed yet: check the coordinator");
            return Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, why));
        }
    }
    Ok(answer(
        StatusCode::OK,
        &json!({"router": router, "dry_run": dry_run}),
    ))
}

/// Only the coordinator knows whether a router still runs.
fn expect_coordinator(admin: &Admin) -> Result<(), Refusal> {
    let Some(cluster) = change::describe_cluster(&admin.shared) else {
        return Err(bad(
            "this router has no coordinator, so it waits for no other router",
        ));
    };
    if cluster.trouble_code != Some(Trouble::Coordinator) {
        return Ok(());
    }
    let way = cluster.way_without_coordinating_router();
    let way = way.as_deref().unwrap_or("Bring the coordinator back first.");
    let why = format!("this router does not reach its coordinator, so it cannot remove a router. {way}");
    Err(Refusal(
        StatusCode::CONFLICT,
        why.trim_end_matches('.').to_owned(),
    ))
}

async fn comes_true(condition: impl Fn() -> bool) -> bool {
    let until = clock::now() + TIMEOUT;
    while !condition() && clock::now() < until {
        sleep(POLL).await;
    }
    condition()
}
