//! A member records the charts of its whole cluster, so that their past does not depend on who answers later.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use parking_lot::Mutex;
use serde_json::{Value, json};
use servers::clock;
use service::admin::pages;
use service::history::{ClusterHistory, LastStep, Machines, Range, View, load_cluster, save_cluster};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::warn;

use super::Admin;
use super::held;
use super::peers::{Other, ask_all, others};
use super::recorder::{Recorder, STEP_SECONDS, state_directory};

/// Each member records its own step within a second of its end. The others ask for it after this time.
const ASK_AFTER: Duration = Duration::from_millis(1500);
/// After a crash, the other members have the steps since the last save.
const SAVE_STEPS: u64 = 60;

/// The cluster's history. A router that is no member has an empty one.
pub(super) struct Record {
    history: Mutex<ClusterHistory>,
    directory: Option<PathBuf>,
}

impl Record {
    /// Loads the history from the state directory, and records until the runtime stops.
    pub(super) fn start(admin: &Admin, recorder: &Arc<Recorder>) -> Arc<Self> {
        let directory = if admin.member.is_some() {
            state_directory(&admin.shared)
        } else {
            None
        };
        let loaded = directory.as_deref().map(load_cluster).transpose();
        let loaded = loaded.unwrap_or_else(|error| {
            warn!(%error, "cannot read the file `cluster-history` in the --state directory: the charts get their past from another member");
            None
        });
        let mut history = loaded.flatten().unwrap_or_default();
        history.advance(clock::unix().as_secs());
        let record = Arc::new(Self {
            history: Mutex::new(history),
            directory,
        });
        if admin.member.is_some() {
            let saved = SavedAtEnd(Arc::clone(&record));
            tokio::spawn(run(saved, admin.clone(), Arc::clone(recorder)));
        }
        record
    }

    pub(super) fn view(&self, range: Range) -> (View, Vec<Option<Machines>>) {
        self.history.lock().view(range)
    }

    fn save(&self) {
        let Some(directory) = &self.directory else { return };
        let history = self.history.lock().clone();
        if let Err(error) = save_cluster(directory, &history) {
            warn!(%error, "cannot write the file `cluster-history` in the --state directory");
        }
    }

    /// Takes from another member the steps that this one lacks. Returns whether that has answered.
    async fn fill_from(&self, other: &Other) -> bool {
        let answers = ask_all(std::slice::from_ref(other), "/history/recorded").await;
        let bytes = answers
            .iter()
            .flatten()
            .find_map(|answer| answer["base64"].as_str());
        let bytes = bytes.and_then(|text| BASE64_STANDARD.decode(text).ok());
        let theirs = bytes.and_then(|bytes| ClusterHistory::from_bytes(&bytes).ok());
        theirs
            .map(|theirs| self.history.lock().fill_from(theirs))
            .is_some()
    }
}

/// Saves the history when the runtime drops the recording task.
struct SavedAtEnd(Arc<Record>);

impl Drop for SavedAtEnd {
    fn drop(&mut self) {
        self.0.save();
    }
}

async fn run(record: SavedAtEnd, admin: Admin, recorder: Arc<Recorder>) {
    let SavedAtEnd(record) = &record;
    let shared = &admin.shared;
    // The first step with more machines than the one before ends a gap, which another member may not have had.
    let mut counted_before = 0;
    let mut wants_fill = true;
    for round in 1..=u64::MAX {
        let since = clock::unix().saturating_sub(ASK_AFTER);
        let next = Duration::from_secs((since.as_secs() / STEP_SECONDS + 1) * STEP_SECONDS);
        sleep(next - since).await;
        let now = clock::unix().as_secs();
        let others = others(&admin);
        let own = LastStep::of(&recorder.history());
        let lacks_step = own.is_none();
        let answers = ask_all(&others, "/history/step").await;
        let mut names = BTreeSet::from([shared.control_settings.name.as_str()]);
        let mut steps = Vec::new();
        let mut answering = Vec::new();
        for (other, answer) in others.iter().zip(answers) {
            let step = answer
                .ok()
                .and_then(|mut body| serde_json::from_value(body["step"].take()).ok());
            // The former process of a restarted member may still be listed, with the same address.
            if let Some(step) = step
                && names.insert(&other.record.name)
            {
                steps.push(step);
                answering.push(other);
            }
        }
        match own {
            Some(own) => {
                let machines = machines(&admin, &recorder, &others, names.len()).await;
                record.history.lock().record(now, &own, &steps, machines);
            }
            None => record.history.lock().advance(now),
        }
        wants_fill |= steps.len() > std::mem::replace(&mut counted_before, steps.len());
        // The choice is random, so that no member is asked by all.
        let source = usize::try_from(host::random::u64() % answering.len().max(1) as u64).unwrap_or(0);
        if let Some(other) = answering.get(source)
            && wants_fill
        {
            wants_fill = !record.fill_from(other).await;
        }
        // The others record this step at the same moment, so only the next round is sure to get it from them.
        wants_fill |= lacks_step;
        if round.is_multiple_of(SAVE_STEPS) {
            let record = Arc::clone(record);
            let _is_stopping = spawn_blocking(move || record.save()).await;
        }
    }
}

/// The state of the machines now, of which `counted` have given their figures.
#[expect(clippy::cast_precision_loss, reason = "figures for a chart")]
async fn machines(admin: &Admin, recorder: &Recorder, others: &[Other], counted: usize) -> Machines {
    let shared = &admin.shared;
    let config = shared.proxy.config.load_full();
    let progress = shared.change.progress.borrow().clone();
    let Some(view) = config.pools.first() else {
        return Machines::default();
    };
    let held_bytes = held::bytes(admin, recorder, view).await;
    let routers = others.iter().map(|other| &other.record.name);
    let routers = BTreeSet::from_iter(routers.chain([&shared.control_settings.name]));
    // A member that has stopped is no longer listed, but its server is. The zone has the name of a renamed machine.
    let is_listed = |name: &str| {
        let mut machines = routers.iter().filter_map(|router| router.rsplit_once(':'));
        machines.any(|(machine, _)| machine.eq_ignore_ascii_case(name))
    };
    let servers = &view.pool.servers;
    let stopped = servers.iter().enumerate().filter(|(place, server)| {
        let zone = view.pool.zones.get(*place).and_then(Option::as_deref);
        !is_listed(&server.name) && !zone.is_some_and(is_listed)
    });
    let filling = progress
        .replicas
        .get(&view.pool.name)
        .map(|copies| &copies.filling);
    let in_sync = servers
        .iter()
        .filter(|server| filling.is_none_or(|filling| !filling.contains(&server.name)))
        .filter_map(|server| recorder.memory(&server.name));
    Machines {
        counted: counted as f64,
        missing: (routers.len() + stopped.count()).saturating_sub(counted) as f64,
        servers: servers.len() as f64,
        in_sync: in_sync.count() as f64,
        memory_bytes: held_bytes.map_or(f64::NAN, |bytes| bytes as f64),
    }
}

fn answer(admin: &Admin, field: &str, value: &Value) -> Response {
    let process = &admin.shared.control_settings.id;
    pages::json(StatusCode::OK, &json!({"process": process, field: value}))
}

/// `GET /history/step`: this router's figures of the step that has just ended, for the other members.
pub(super) async fn last_step(State(admin): State<Admin>, recorder: Extension<Arc<Recorder>>) -> Response {
    answer(&admin, "step", &json!(LastStep::of(&recorder.history())))
}

/// `GET /history/recorded`: the cluster's history as it is stored, for a member that lacks some of it.
pub(super) async fn recorded(State(admin): State<Admin>, record: Extension<Arc<Record>>) -> Response {
    let bytes = record.history.lock().to_bytes();
    answer(&admin, "base64", &BASE64_STANDARD.encode(bytes).into())
}
