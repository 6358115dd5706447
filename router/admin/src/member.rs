//! The paths that only a member has: `GET /member`, and `POST /member/init` for `hearth init`.

use std::sync::Arc;

use admin_api::member::Member;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Extension, Json};
use serde::Deserialize;
use service::admin::Sees;

use super::body::Posted;
use super::coordinator::to_its_end;
use super::{Answer, answer};
use control::member::Membership;
use control::role::Force;

pub fn routes(membership: Arc<Membership>) -> axum::Router {
    axum::Router::new()
        .route("/member", get(member))
        .route("/member/init", post(init))
        .with_state(membership)
}

async fn member(State(membership): State<Arc<Membership>>, Extension(sees): Extension<Sees>) -> Json<Member> {
    let mut member = membership.own();
    member.accepts_token = sees == Sees::WholeKeys;
    Json(member)
}

#[derive(Debug, Default, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = r#"expected a JSON object such as {"force": true}"#
)]
struct Init {
    force: bool,
}

async fn init(State(membership): State<Arc<Membership>>, body: Posted) -> Answer {
    let Init { force } = if body.is_empty() {
        Init::default()
    } else {
        body.read()?
    };
    let force = if force { Force::Yes } else { Force::No };
    Ok(answer(
        StatusCode::OK,
        &to_its_end(async move { membership.found(force).await }).await?,
    ))
}
