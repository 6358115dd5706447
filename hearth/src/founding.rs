//! The paths that a member adds to its router's admin port: `GET /member`, and `POST /member/init` for `hearth init`.

use std::sync::Arc;
use std::time::Duration;

use admin_api::build;
use admin_api::coordinator::Role;
use admin_api::member::{Founded, Member, Problem, Stage};
use admin_api::refusal::{self, Code};
use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Extension, Json};
use host::clock;
use serde::Deserialize;
use serde_json::{Value, json};
use service::admin::internal::Sees;
use tokio::sync::{Mutex, watch};
use tracing::info;

use crate::ask::Asker;
use crate::survey::Refusal;

/// How long the other machines may take to start. A script runs `hearth init` right after it has started them.
const START_PATIENCE: Duration = Duration::from_secs(5);
/// The pause before the next attempt is random up to this, so that one of two rivals gets ahead.
const PAUSE_MAX: Duration = Duration::from_millis(500);

struct Founder {
    report: watch::Sender<Member>,
    asker: Asker,
    join: Vec<String>,
    turn: Mutex<()>,
}

pub(crate) fn routes(report: watch::Sender<Member>, asker: Asker, join: Vec<String>) -> axum::Router {
    let turn = Mutex::default();
    axum::Router::new()
        .route("/member", get(member))
        .route("/member/init", post(init))
        .with_state(Arc::new(Founder {
            report,
            asker,
            join,
            turn,
        }))
}

async fn member(State(founder): State<Arc<Founder>>, Extension(sees): Extension<Sees>) -> Json<Member> {
    let mut member = founder.report.borrow().clone();
    member.accepts_token = sees == Sees::WholeKeys;
    Json(member)
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Request {
    force: bool,
}

async fn init(State(founder): State<Arc<Founder>>, body: Bytes) -> Response {
    let request = match serde_json::from_slice(if body.is_empty() { b"{}" } else { &body }) {
        Ok(request) => request,
        Err(error) => return refuse(StatusCode::BAD_REQUEST, Code::Invalid, error.to_string()),
    };
    let (_turn, until) = (founder.turn.lock().await, clock::now() + START_PATIENCE);
    loop {
        let why = match founder.attempt(&request).await {
            Ok(Ok(founded)) => return Json(founded).into_response(),
            Err(why) => return refuse(StatusCode::SERVICE_UNAVAILABLE, Code::Unavailable, why),
            Ok(Err(Refusal::Final(why))) => why,
            Ok(Err(_)) if clock::now() < until => {
                tokio::time::sleep(PAUSE_MAX.mul_f64(host::random::unit())).await;
                continue;
            }
            Ok(Err(Refusal::Rival(name))) => {
                format!("`hearth init` also runs at {name}: run it on one machine only")
            }
            Ok(Err(Refusal::Problems(problems))) => {
                let text = |Problem { what, cure, .. }: &Problem| format!("{what}. {cure}");
                format!(
                    "no cluster was founded, because {} If no cluster exists anywhere, --force founds one without these machines",
                    Vec::from_iter(problems.iter().map(text)).join(" Also, ")
                )
            }
        };
        return refuse(StatusCode::CONFLICT, Code::Conflict, why);
    }
}

fn refuse(status: StatusCode, code: Code, error: String) -> Response {
    (status, Json(build!(refusal::Refusal { error, code }))).into_response()
}

/// Shows the other members that this one is about to found a cluster, until it is dropped.
struct Announcement<'f>(&'f watch::Sender<Member>);

impl Drop for Announcement<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|own| own.is_founding = false);
    }
}

impl Founder {
    /// Of two members that try at once, at least one sees the other's announcement or cluster, because each announces
    /// before it asks.
    async fn attempt(&self, request: &Request) -> Result<Result<Founded, Refusal>, String> {
        self.report.send_modify(|own| own.is_founding = true);
        let _announcement = Announcement(&self.report);
        let survey = self.asker.survey(&self.join).await;
        let mut own = self.report.borrow().clone();
        if own.stage != Stage::Alone
            && self
                .asker
                .get::<Role>("/coordinator")
                .await?
                .coordinator
                .is_some()
        {
            own.stage = Stage::Joined;
        }
        match survey.check_founding(&own) {
            Err(Refusal::Problems(_)) if request.force => {}
            Err(refusal) => return Ok(Err(refusal)),
            Ok(()) => {}
        }
        let body = json!({"force": true});
        (self
            .asker
            .post::<Value>(&self.asker.own, "/coordinator/promote", &body))
        .await?;
        self.report.send_modify(|own| own.stage = Stage::Joined);
        info!(
            event = "cluster_founded",
            "an operator's order: this machine has founded a cluster"
        );
        let servers = [&own].into_iter().chain(survey.partners());
        let mut servers =
            Vec::from_iter(servers.filter_map(|member| Some(member.server.as_ref()?.name.clone())));
        servers.sort();
        servers.dedup();
        Ok(Ok(build!(Founded { servers })))
    }
}
