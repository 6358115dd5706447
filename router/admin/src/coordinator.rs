//! `GET /coordinator`, and the `POST` requests below it.

use std::sync::Arc;

use admin_api::checks::Unready;
use admin_api::refusal::Code;
use axum::Json;
use axum::body::{Body, to_bytes};
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use decisions::role::Claim;
use serde::Deserialize;

use super::body::Posted;
use super::{Admin, Answer, Refusal, answer, bad, refusal};
use control::role::{Force, Role};

fn role(admin: &Admin) -> Result<Arc<Role>, String> {
    admin
        .shared
        .role
        .clone()
        .ok_or_else(|| match &admin.shared.proxy.cluster {
            Some(cluster) => format!("the coordinator is {}, and not a role of a router", cluster.place),
            None => "this router has no --coordinator".to_owned(),
        })
}

pub(super) async fn describe(State(admin): State<Admin>, RawQuery(query): RawQuery) -> Response {
    match role(&admin) {
        Ok(role) => {
            let hint = query.as_deref().and_then(|query| query.strip_prefix("hint="));
            answer(StatusCode::OK, &role.answer(hint))
        }
        Err(why) => refusal(StatusCode::NOT_FOUND, Code::Invalid, why),
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = r#"expected a JSON object such as {"force": true}"#
)]
struct Promote {
    force: bool,
    dry_run: bool,
    /// The coordinator itself asks, because it is stopping.
    relieve: bool,
}

pub(super) async fn promote(State(admin): State<Admin>, body: Posted) -> Answer {
    let role = role(&admin).map_err(bad)?;
    let Promote {
        force,
        dry_run,
        relieve,
    } = body.read()?;
    if admin.unready() == Some(Unready::Draining) {
        return Err(Refusal(
            StatusCode::CONFLICT,
            "this router is stopping".to_owned(),
        ));
    }
    if relieve {
        return Ok(answer(
            StatusCode::OK,
            &to_its_end(async move { role.relieve().await }).await?,
        ));
    }
    let force = match (dry_run, force) {
        (true, _) => Force::DryRun,
        (false, true) => Force::Yes,
        (false, false) => Force::No,
    };
    let promotion = to_its_end(async move {
        let mut promotion = role.promote(force).await?;
        if let Some(member) = admin.member {
            promotion.in_minority = member.excuse_minority(force).await;
        }
        Ok::<_, control::role::PromoteError>(promotion)
    })
    .await?;
    Ok(answer(StatusCode::OK, &promotion))
}

#[derive(Debug, Deserialize)]
struct Records {
    successor: Option<Claim>,
}

pub(super) async fn records(State(admin): State<Admin>, body: Posted) -> Answer {
    let role = role(&admin).map_err(bad)?;
    let Records { successor } = body.read()?;
    Ok(Json(to_its_end(async move { role.holdings(successor).await }).await?).into_response())
}

pub(super) async fn raft(State(admin): State<Admin>, body: Body) -> Answer {
    let role = role(&admin).map_err(bad)?;
    let bytes = to_bytes(body, consensus::REQUEST_BYTES_MAX).await;
    let request = consensus::Request::parse(&bytes.map_err(|error| bad(error.to_string()))?).map_err(bad)?;
    let reply = to_its_end(async move { Ok::<_, String>(role.answer_voter(request).await) }).await?;
    Ok(reply.into_response())
}

/// Runs a move of the role in a task, so that a client that hangs up does not stop it halfway.
pub(super) async fn to_its_end<T: Send + 'static, E: ToString + Send + 'static>(
    work: impl Future<Output = Result<T, E>> + Send + 'static,
) -> Result<T, Refusal> {
    let ended = tokio::spawn(work).await;
    let outcome = ended.map_err(|error| Refusal(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    outcome.map_err(|why| Refusal(StatusCode::CONFLICT, why.to_string()))
}
