//! Holds back a member with the state of 0.6.0 until the other members are upgraded too. Meanwhile it serves no client and
//! changes nothing on its disk. Its admin port only describes it, says why it waits, and takes `hearth promote`.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use admin_api::coordinator::{How, Promotion};
use admin_api::member::{Code, Member, Problem};
use admin_api::refusal::{self, Refusal};
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use decisions::membership::{Found, Upgrade, upgrade};
use futures_util::future::{join_all, try_join_all};
use serde::Deserialize;
use service::admin::{Access, client};
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use super::identity::{Identity, POOL, addresses_of, log_new};
use super::neighbours::CONNECT_MAX;

const POLL: Duration = Duration::from_millis(250);

struct Waiting {
    own: Member,
    awaited: watch::Sender<Upgrade>,
    /// Notified when an operator lets the member go on without the silent machines.
    excused: Notify,
}

type Refused = (StatusCode, Json<Refusal>);

impl Waiting {
    fn problem(&self) -> Problem {
        let Upgrade { earlier, silent } = self.awaited.borrow().clone();
        let cure = match earlier.is_empty() {
            true => {
                "Start that machine with this release and the same token. To go on without a dead one, run `hearth promote`."
            }
            false => "Install this release on all machines, and restart them.",
        };
        let earlier = earlier
            .iter()
            .map(|name| format!("{name}, which runs 0.6.0 or older"));
        let silent = (silent.iter())
            .map(|server| format!("the machine of {server}, which is off or has another token"));
        let machines = Vec::from_iter(earlier.chain(silent)).join(", and for ");
        Problem::new(
            Code::UpgradeWaits,
            format!(
                "the machine {} is upgraded, and serves nothing while it waits for {machines}",
                self.own.name
            ),
            cure,
        )
    }

    fn refuse(&self, status: StatusCode, code: refusal::Code) -> Refused {
        let Problem { what, cure, .. } = self.problem();
        let error = format!("{what}. {cure}");
        (status, Json(Refusal { error, code }))
    }
}

#[derive(Deserialize)]
struct Order {
    #[serde(default)]
    force: bool,
}

async fn promote(
    State(waiting): State<Arc<Waiting>>,
    Json(order): Json<Order>,
) -> Result<Json<Promotion>, Refused> {
    let Upgrade { earlier, silent } = waiting.awaited.borrow().clone();
    if !earlier.is_empty() {
        return Err(waiting.refuse(StatusCode::CONFLICT, refusal::Code::Conflict));
    }
    if order.force {
        waiting.excused.notify_one();
    }
    Ok(Json(Promotion {
        how: How::Upgrade,
        name: waiting.own.name.clone(),
        unreachable: silent.into_iter().collect(),
        ..Promotion::default()
    }))
}

fn routes(waiting: Arc<Waiting>) -> Router {
    let describe = async |State(waiting): State<Arc<Waiting>>| {
        Json(Member {
            problems: vec![waiting.problem()],
            ..waiting.own.clone()
        })
    };
    Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/member", get(describe))
        .route("/coordinator/promote", post(promote))
        .fallback(async |State(waiting): State<Arc<Waiting>>| {
            waiting.refuse(StatusCode::SERVICE_UNAVAILABLE, refusal::Code::Unavailable)
        })
        .with_state(waiting)
}

impl Identity {
    /// Returns when the member may start. If it has to wait, it first calls `before_waiting`, and listens at `admins`.
    pub async fn await_upgrade(
        &self,
        admins: &[SocketAddr],
        access: Access,
        before_waiting: impl FnOnce(),
    ) -> Result<(), String> {
        if !self.saved.predates_link() {
            return Ok(());
        }
        let saved = crate::Saved::load(self.disk.files(), Some(&self.router_state(false)));
        let servers = saved.servers_of(POOL).unwrap_or_default();
        let awaited = self.awaited(&servers).await;
        if awaited.is_complete() {
            return Ok(());
        }
        before_waiting();
        let waiting = Arc::new(Waiting {
            own: self.own(),
            awaited: watch::Sender::new(awaited),
            excused: Notify::new(),
        });
        let serve = async |address| {
            let routes = routes(Arc::clone(&waiting));
            service::admin::serve(TcpListener::bind(address)?, routes, access.clone()).await
        };
        let poll = async {
            let mut logged = Vec::new();
            while !waiting.awaited.borrow().is_complete() {
                let problems = vec![waiting.problem()];
                log_new(&problems, &logged);
                logged = problems;
                sleep(POLL).await;
                waiting.awaited.send_replace(self.awaited(&servers).await);
            }
        };
        let excuse = async {
            waiting.excused.notified().await;
            // The operator's request still needs its answer.
            sleep(POLL).await;
        };
        tokio::select! {
            () = poll => Ok(()),
            () = excuse => Ok(()),
            served = try_join_all(admins.iter().map(serve)) => {
                served.map(drop).map_err(|error| format!("cannot open the admin port: {error}"))
            }
        }
    }

    /// Asks the machines of `--join` and those of the `servers`.
    async fn awaited(&self, servers: &BTreeSet<String>) -> Upgrade {
        let of_servers = servers
            .iter()
            .filter_map(|server| server.parse::<SocketAddr>().ok());
        let of_servers = of_servers.map(|server| SocketAddr::new(server.ip(), self.admin.port()).to_string());
        let named = addresses_of(&self.surveyor.resolve(&self.wishes.join).await);
        let mut addresses = BTreeSet::from_iter(of_servers.chain(named));
        addresses.remove(&self.admin.to_string());
        let found = join_all(addresses.iter().map(|address| self.found_at(address))).await;
        upgrade(&self.own(), servers, &Vec::from_iter(found.into_iter().flatten()))
    }

    async fn found_at(&self, address: &str) -> Option<Found> {
        let neighbours = &self.surveyor.neighbours;
        match client::send(CONNECT_MAX, "GET", address, "/member", "", self.surveyor.token()).await {
            Ok(body) => serde_json::from_str(&body).ok().map(Found::Upgraded),
            Err(client::RequestError::Io { source, .. })
                if cluster_link::Refusal::of(&source) == Some(cluster_link::Refusal::NoLink) =>
            {
                neighbours.member_at(address).await.map(Found::Earlier)
            }
            Err(_silent) => None,
        }
    }
}
