//! `GET /cluster`: the figures of all routers, which this router asks for at their admin addresses.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin_api::gets::Gets;
use admin_api::misses::Misses;
use admin_api::overload::Recent;
use axum::Extension;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use servers::health::ServerState;
use service::admin::Sees;
use service::admin::pages::{self, HistoryQuery};

use super::summed_history::{add_up, prefer_recorded};
use crate::Admin;
use crate::cluster_history::Record;
use crate::mask::Mask;
use crate::misses::report;
use crate::peers::{ask_all, others, unlisted};
use crate::recorder::Recorder;
use crate::recorder::traffic::Traffic;
use crate::typed::typed;

/// What a router says about itself.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The id of the process. It shows that an address has led to the router that was meant.
    pub process: String,
    pub version: String,
    pub uptime_seconds: u64,
    pub clients: u64,
    /// Why the router is not ready, if it is not.
    pub unready: Option<String>,
    #[serde(default)]
    pub recent: Recent,
    #[serde(default)]
    pub gets: Vec<Gets>,
    #[serde(flatten)]
    pub traffic: Traffic,
}

impl Report {
    pub(crate) fn of(admin: &Admin, recorder: &Recorder) -> Self {
        let shared = &admin.shared;
        Self {
            process: shared.control_settings.id.clone(),
            version: service::version().to_owned(),
            uptime_seconds: shared.proxy.settings.started.elapsed().as_secs(),
            clients: shared.proxy.registry.sum(|worker| worker.connections_open.get()),
            unready: admin.why_unready().map(str::to_owned),
            recent: recorder.overload.recent(&shared.proxy.registry),
            gets: recorder.gets(shared),
            traffic: recorder.traffic(shared),
        }
    }

    fn spans(&self) -> Vec<Gets> {
        Gets::or_rates(
            &self.gets,
            self.uptime_seconds,
            self.traffic.hits_per_second,
            self.traffic.misses_per_second,
        )
    }
}

/// `GET /traffic`: the figures of this router alone.
pub(crate) async fn own(
    State(admin): State<Admin>,
    recorder: Extension<Arc<Recorder>>,
    Extension(sees): Extension<Sees>,
) -> Response {
    let mut report = json!(Report::of(&admin, &recorder));
    Mask(sees, &admin.shared).keys(&mut report["keys"], "name");
    pages::json(StatusCode::OK, &report)
}

pub(crate) async fn cluster(
    State(admin): State<Admin>,
    recorder: Extension<Arc<Recorder>>,
    Extension(sees): Extension<Sees>,
) -> Response {
    let others = others(&admin);
    let shared = &admin.shared;
    let reports = ask_all(&others, "/traffic").await.into_iter();
    let reports = reports.map(|answer| {
        serde_json::from_value(answer.map_err(|why| why.to_string())?).map_err(|why| why.to_string())
    });
    let own = Ok(Report::of(&admin, &recorder));
    let reports: Vec<Result<Report, String>> = std::iter::once(own).chain(reports).collect();
    let trouble = shared
        .proxy
        .cluster
        .as_ref()
        .and_then(|cluster| cluster.trouble.lock().clone());
    let records = others
        .iter()
        .map(|other| (&other.record.name, &other.record.addresses, other.has_session));
    let records = std::iter::once((
        &shared.control_settings.name,
        &shared.control_settings.addresses,
        true,
    ))
    .chain(records);
    let routers = records
        .zip(&reports)
        .map(|((name, addresses, has_session), report)| {
            let mut router = json!({"name": name, "admin": addresses.admin, "has_session": has_session});
            match report {
                Ok(report) => describe(report, &mut router),
                Err(why) => router["missing"] = json!(why),
            }
            router
        });
    let known = Vec::from_iter(reports.iter().flatten().map(|report| &report.traffic));
    let traffic = Traffic::sum(&known);
    let gets = reports.iter().flatten().map(Report::spans);
    let gets = Gets::sum(&Vec::from_iter(gets));
    let recent = Recent::sum(reports.iter().flatten().map(|report| &report.recent));
    let is_down = |name: &str| {
        matches!(
            shared.proxy.registry.state(name),
            ServerState::SoftTko | ServerState::HardTko
        )
    };
    let overloaded = recent.servers.iter().filter(|(_, server)| server.is_overloaded());
    let unlisted = unlisted(shared);
    let coordinator = shared.proxy.cluster.as_ref();
    let coordinator = coordinator.map(
        |cluster| json!({"cluster": cluster.name, "at": shared.coordinator_place(), "trouble": trouble}),
    );
    let mut document = json!({
        "coordinator": coordinator,
        "routers": routers.collect::<Vec<_>>(),
        "unlisted_routers": unlisted,
        "is_complete": known.len() == reports.len() && unlisted == 0,
        "hit_rate": gets.hit_rate(),
        "miss_sentence": traffic.sentence(),
        "are_keys_masked": sees == Sees::MaskedKeys,
        "traffic": traffic,
        "overload": recent.findings(is_down),
        "overloaded_servers": Vec::from_iter(overloaded.map(|(name, _)| name)),
    });
    Mask(sees, shared).keys(&mut document["traffic"]["keys"], "name");
    pages::json(StatusCode::OK, &typed::<admin_api::keys::Cluster>(&document, &[]))
}

fn describe(report: &Report, router: &mut Value) {
    router["version"] = json!(report.version);
    router["uptime_seconds"] = json!(report.uptime_seconds);
    router["clients"] = json!(report.clients);
    router["unready"] = json!(report.unready);
    router["hit_rate"] = json!(Gets::sum(&[report.spans()]).hit_rate());
    router["gets_per_second"] = json!(report.traffic.hits_per_second + report.traffic.misses_per_second);
    router["requests_per_second"] = json!(report.traffic.requests_per_second);
    router["errors_per_second"] = json!(report.traffic.errors_per_second);
}

/// `GET /history`: the charts of this router alone.
pub(crate) async fn own_history(
    State(admin): State<Admin>,
    recorder: Extension<Arc<Recorder>>,
    Extension(sees): Extension<Sees>,
    wanted: HistoryQuery,
) -> Response {
    let Ok(range) = wanted.as_ref().map(|wanted| wanted.range) else {
        return pages::history(wanted, &recorder.history());
    };
    let mut view = json!(recorder.history().view(range));
    view["process"] = json!(admin.shared.control_settings.id);
    Mask(sees, &admin.shared).events(&mut view["marks"]);
    pages::json(StatusCode::OK, &view)
}

/// `GET /cluster/history`: the charts of all routers, added up.
pub(crate) async fn history(
    State(admin): State<Admin>,
    recorder: Extension<Arc<Recorder>>,
    record: Extension<Arc<Record>>,
    Extension(sees): Extension<Sees>,
    uri: Uri,
    wanted: HistoryQuery,
) -> Response {
    let Ok(range) = wanted.as_ref().map(|wanted| wanted.range) else {
        return pages::history(wanted, &recorder.history());
    };
    let path = format!("/history?{}", uri.query().unwrap_or_default());
    let others = others(&admin);
    // The former process of a restarted router may still be listed.
    let mut views = BTreeMap::<_, Option<Value>>::new();
    for (other, answer) in others.iter().zip(ask_all(&others, &path).await) {
        if answer.is_ok() || other.record.name != admin.shared.control_settings.name {
            let view = views.entry(&other.record.name).or_default();
            *view = view.take().or(answer.ok());
        }
    }
    let mut sum = json!(recorder.history().view(range));
    add_up(&mut sum, &Vec::from_iter(views.into_values()));
    if admin.member.is_some() {
        let (recorded, machines) = record.view(range);
        prefer_recorded(&mut sum, &json!(recorded), &machines);
    }
    Mask(sees, &admin.shared).events(&mut sum["marks"]);
    pages::json(StatusCode::OK, &sum)
}

/// `GET /misses`: the reasons and events of this router alone.
pub(crate) async fn own_misses(
    State(admin): State<Admin>,
    recorder: Extension<Arc<Recorder>>,
    Extension(sees): Extension<Sees>,
) -> Response {
    let mut misses = json!(recorder.misses(&admin.shared));
    misses["process"] = json!(admin.shared.control_settings.id);
    Mask(sees, &admin.shared).events(&mut misses["events"]);
    pages::json(StatusCode::OK, &misses)
}

/// `GET /cluster/misses`: the reasons and events of all routers that answer, added up. An orderly restart is one event,
/// unless the query is `events=all`.
pub(crate) async fn misses(
    State(admin): State<Admin>,
    uri: Uri,
    recorder: Extension<Arc<Recorder>>,
    Extension(sees): Extension<Sees>,
) -> Response {
    let answers = ask_all(&others(&admin), "/misses").await;
    let mut sum = recorder.misses(&admin.shared);
    sum.is_complete = unlisted(&admin.shared) == 0;
    for answer in answers {
        match answer
            .ok()
            .and_then(|answer| serde_json::from_value::<Misses>(answer).ok())
        {
            Some(other) => report::add(&mut sum, other),
            None => sum.is_complete = false,
        }
    }
    if uri.query() != Some("events=all") {
        report::fold_restarts(&mut sum);
    }
    let mut sum = json!(sum);
    Mask(sees, &admin.shared).events(&mut sum["events"]);
    pages::json(StatusCode::OK, &sum)
}
