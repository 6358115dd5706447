//! The paths that only a member has: `GET /member`, `POST /member/init` for `hearth init`, and `POST /member/ticket` for
//! `hearth dashboard`.

use std::sync::Arc;

use admin_api::member::{Member, Stage, Ticket};
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Extension, Json};
use serde::Deserialize;
use servers::clock;
use service::admin::{OWN_TOKEN, Sees, ticket};

use super::body::Posted;
use super::coordinator::to_its_end;
use super::{Answer, answer};
use control::member::Membership;
use control::role::Force;

pub fn routes(membership: Arc<Membership>) -> axum::Router {
    axum::Router::new()
        .route("/member", get(member))
        .route("/member/init", post(init))
        .route("/member/ticket", post(ticket))
        .with_state(membership)
}

async fn member(State(membership): State<Arc<Membership>>, Extension(sees): Extension<Sees>) -> Json<Member> {
    let mut member = membership.own();
    member.accepts_token = sees == Sees::WholeKeys;
    let file = membership.token().map(|token| token.file());
    let own = file.filter(|file| member.stage == Stage::Alone && file.ends_with(OWN_TOKEN));
    member.token_file = own.and_then(|file| Some(std::path::absolute(file).ok()?.to_str()?.to_owned()));
    Json(member)
}

async fn ticket(State(membership): State<Arc<Membership>>) -> Json<Ticket> {
    let ticket = (membership.token()).map(|token| ticket::issue(token.keyring(), clock::unix()));
    Json(Ticket {
        url: format!(
            "http://{}/?ticket={}",
            membership.own().admin,
            ticket.unwrap_or_default()
        ),
        valid_seconds: ticket::LIFETIME.as_secs(),
    })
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
