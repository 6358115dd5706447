//! Admin endpoints that change a pool's servers and report the progress.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use admin_api::change::{self as api, Change};
use admin_api::more;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::response::Response;
use config_file::error::unknown;
use placement::transition::{self, Phase};
use serde::Deserialize;
use serde_json::{Value, json};
use servers::server::Server;
use tracing::warn;

use super::body::Posted;
use super::typed::typed;
use super::{Admin, Answer, Refusal, ServerQuery, answer, bad, describe, obstacles, peers};
use control::change_status::Progress;
use control::shared::Shared;
use control::{ChangeError, KeyMigration, ListChange, own_hits};
use proxy::route::config::definition::ServerList;
use proxy::route::pool::checked::PoolView;

/// How long an admin request to change servers blocks. If the change is still queued behind another one by
/// then, the reply is 202 and the change is applied later.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(8);

impl From<ChangeError> for Refusal {
    fn from(error: ChangeError) -> Self {
        match error.is_temporary() {
            true => Self(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
            false => bad(error),
        }
    }
}

/// Returns the progress of the current change of servers, what it waits for, and the old values that the last
/// change left on servers. Only the leader copies items, so `?leader` adds its estimate and its notes.
/// `?edits` first loads an edit of the file that the router has not noticed yet.
pub(super) async fn progress(State(admin): State<Admin>, RawQuery(query): RawQuery) -> Response {
    let document = match query.as_deref() {
        Some("edits") => {
            let loading = admin.control.check_files().await;
            let mut change = describe_change(&admin);
            change.loading = loading;
            change
        }
        Some("leader") => with_leaders(&admin).await,
        _ => describe_change(&admin),
    };
    answer(StatusCode::OK, &document)
}

/// Like [`describe_change`], with the progress and the notes of the leader if that answers.
pub(super) async fn with_leaders(admin: &Admin) -> Change {
    let leaders = peers::ask_leader(admin, "/change").await;
    let leaders = leaders.and_then(|answer| serde_json::from_value::<Change>(answer).ok());
    let mut change = describe_change(admin);
    if let Some(leaders) = leaders {
        for (pool, cut_short) in &mut change.cut_short {
            let known = leaders.cut_short.get(pool).and_then(|known| known.items_left);
            cut_short.items_left = known.or(cut_short.items_left);
        }
        if leaders.phase == change.phase {
            change.copied = leaders.copied;
            change.left_s = leaders.left_s;
            change.notes = leaders.notes;
            change.on_demand = leaders.on_demand;
        }
    }
    change
}

/// The servers that a running change takes out of a pool, which `view` no longer lists. Each has its settings if the
/// router still sends requests to it.
pub(super) fn leaving(shared: &Shared, view: &PoolView) -> Vec<(transition::Server, Option<Arc<Server>>)> {
    let progress = shared.change.progress.borrow().clone();
    let Some(record) = progress.pools.get(&view.pool.name) else {
        return Vec::new();
    };
    let has = |server: &Server, old: &transition::Server| server.address.to_string() == old.address;
    let old = record.old.iter();
    let gone = old.filter(|old| !view.pool.servers.iter().any(|server| has(server, old)));
    let used = shared.proxy.invalidations.servers();
    gone.map(|old| (old.clone(), used.iter().find(|server| has(server, old)).cloned()))
        .collect()
}

/// Whether the router may not know of a change, because it has just started or has lost its coordinator.
fn is_uninformed(shared: &Shared, progress: &Progress) -> bool {
    let has_no_records = shared
        .proxy
        .cluster
        .as_ref()
        .is_some_and(|cluster| cluster.view.lock().revision == 0);
    progress.since.is_none() || has_no_records || !shared.proxy.gate.is_ready()
}

pub(super) fn describe_change(admin: &Admin) -> Change {
    let shared = &admin.shared;
    let progress = shared.change.progress.borrow().clone();
    // Scripts treat the phase `steady` with no listed delays as "finished", so report `cleaning` while a change
    // is still being prepared.
    let is_preparing = !progress.cleaning.is_empty() || progress.is_waiting && progress.delays.is_empty();
    let (phase, copied) = match progress.phase {
        Phase::Steady if is_preparing => (api::Phase::Cleaning, None),
        Phase::Steady => (api::Phase::Steady, None),
        Phase::Fence => (api::Phase::Fence, Some(progress.copied)),
        Phase::Pull => (api::Phase::Pull, Some(progress.copied)),
        Phase::Settle => (api::Phase::Settle, Some(1.0)),
    };
    let on_demand = match &progress.unlisted {
        Some(unlisted) if progress.phase == Phase::Pull => Some(api::OnDemand {
            servers: unlisted.servers.clone(),
            hits: unlisted.hits,
            old_share: unlisted.old_share,
        }),
        _ => None,
    };
    let left_s = (progress.phase == Phase::Pull && on_demand.is_none()).then(|| {
        let done = progress.copied;
        let lasted = progress.lasted();
        let left = (1.0 - done) / done.max(0.001) * lasted.as_secs_f64();
        left.min(
            shared
                .proxy
                .settings
                .warm_for
                .saturating_sub(lasted)
                .as_secs_f64(),
        )
        .round()
    });
    let items_left = shared.change.items_left.lock().clone();
    let cut_short = progress.cut_short.iter().map(|pool| {
        let left = items_left.get(pool).copied().filter(|left| *left > 0);
        (pool.clone(), api::CutShort { items_left: left })
    });
    let replicas = progress.replicas.iter().map(|(pool, replicas)| {
        let replicas = api::Copies {
            wanted: replicas.wanted,
            full: replicas.full,
            filling: replicas.filling.clone(),
            unlisted: replicas.unlisted.clone(),
            refusing: replicas.refusing.clone(),
        };
        (pool.clone(), replicas)
    });
    let mut change = Change {
        phase,
        pools: typed(&json!(progress.pools), &["zone"]),
        uninformed: is_uninformed(shared, &progress),
        copied,
        left_s,
        on_demand,
        cut_short: cut_short.collect(),
        delays: obstacles::describe(&progress.delays, &progress.causes),
        cluster: describe_cluster(shared),
        withheld: progress.withheld.iter().cloned().collect(),
        notes: progress.notes.iter().cloned().collect(),
        copies: replicas.collect(),
        unlike_configuration: progress.unwritten.keys().cloned().collect(),
        unwritten: progress.unwritten.clone(),
        differing_lists: shared.proxy.server_lists.differing(&shared.proxy.config.load()),
        more: more! {
            "process": shared.control_settings.id,
            "epoch": shared.proxy.config.load().epoch,
            "cleaning": progress.cleaning,
            "unclean": progress.unclean,
            "moving_hits": own_hits(shared),
        },
        ..Default::default()
    };
    for (pool, resize) in &mut change.pools {
        resize
            .more
            .extend(more! {"old_copies": progress.old_replicas.get(pool)});
    }
    if progress.phase != Phase::Steady {
        let awaited = if change.on_demand.is_some() {
            "reads"
        } else if left_s.is_some() {
            "copies"
        } else {
            "requests under way"
        };
        change.more.extend(more! {"waiting_for": awaited});
    }
    change
}

pub(super) fn describe_cluster(shared: &Shared) -> Option<api::Cluster> {
    let known = shared.proxy.cluster.as_ref()?;
    let mut cluster: api::Cluster = typed(&known.to_json(), &["trouble_code", "unregistered_routers"]);
    if let Some(role) = &shared.role {
        cluster.coordinating_router = role.coordinating_router();
        cluster.coordinator = role.coordinator();
        cluster.rival = role.rival();
        let voters = more! {"has_voters": role.group().is_some(), "lacks_voters": shared.lacks_voters()};
        cluster.more.extend(voters);
    }
    cluster.rival = cluster.rival.or_else(|| shared.proxy.server_lists.rival());
    cluster.twin.clone_from(&shared.twin.lock());
    if cluster.trouble.is_none() {
        let view = known.asked_view();
        let peers = shared.proxy.invalidations.peers();
        // The servers still show the former process of a router for some seconds after its restart.
        let is_unregistered = |process: &&String| {
            let router = process.split('-').next();
            view.routers.keys().all(|known| known.split('-').next() != router)
        };
        cluster.unregistered_routers = peers.borrow().out_of_touch.iter().filter(is_unregistered).count();
    }
    let apply_error = shared.proxy.status.lock().apply_error.clone();
    cluster.trouble_code = cluster
        .trouble
        .as_ref()
        .map(|why| match apply_error.as_ref() == Some(why) {
            true => api::Trouble::Configuration,
            false => api::Trouble::Coordinator,
        });
    Some(cluster)
}

/// Aborts the change of servers that is in progress, and returns to the previous server list.
pub(super) async fn abort(State(admin): State<Admin>) -> Answer {
    admin.expect_writable()?;
    match admin.control.abort().await? {
        Some(why) => Err(Refusal(StatusCode::CONFLICT, why.to_owned())),
        None => Ok(answer(StatusCode::ACCEPTED, &describe_change(&admin))),
    }
}

/// The body of an admin request that changes one pool's servers.
#[derive(Debug, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = r#"a JSON object such as {"servers": ["n1=10.0.0.1:11211", "n2=10.0.0.2:11211"]}"#
)]
pub(super) struct TopologyChange {
    /// The pool whose servers change. The default is the only pool, or `main` if there are several.
    pool: Option<String>,
    hash: Option<String>,
    /// How many servers hold each key. Without `servers`, only this number changes.
    copies: Option<usize>,
    /// The pool's new server list. An empty list together with `force` forces the change that is already
    /// waiting. Together with `"how": "cold"`, it lets that change go on without its items.
    #[serde(default)]
    servers: Vec<ServerInput>,
    /// Skips the safety checks: servers new to this router are flushed, unreachable ones are accepted, and
    /// many may be removed at once.
    #[serde(default)]
    force: bool,
    #[serde(default)]
    how: KeyMigration,
}

/// A server in an admin request: `{"name": "n1", "address": "127.0.0.1:1", "weight": 1}`, or in short
/// `"n1=127.0.0.1:1"`.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Value")]
enum ServerInput {
    Short(String),
    Long(LongServerInput),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct LongServerInput {
    name: Option<String>,
    address: String,
    weight: Option<f64>,
    zone: Option<String>,
}

impl TryFrom<Value> for ServerInput {
    type Error = String;

    fn try_from(written: Value) -> Result<Self, String> {
        match written {
            Value::String(text) => Ok(Self::Short(text)),
            Value::Object(_) => serde_path_to_error::deserialize(written)
                .map(Self::Long)
                .map_err(|error| error.to_string()),
            _ => Err(
                r#"expected "NAME=HOST:PORT" or {"name": "NAME", "address": "HOST:PORT", "weight": 1}"#
                    .to_owned(),
            ),
        }
    }
}

/// Converts the servers of a request to a server list. If any server has a weight, those without a weight get
/// 1.
fn list(servers: Vec<ServerInput>) -> ServerList {
    let written = |server| match server {
        ServerInput::Short(text) => (text, None),
        ServerInput::Long(LongServerInput {
            name,
            address,
            weight,
            zone,
        }) => {
            let name = name.map(|name| format!("{name}=")).unwrap_or_default();
            let zone = zone.map(|zone| format!("@{zone}")).unwrap_or_default();
            (format!("{name}{address}{zone}"), weight)
        }
    };
    let (servers, weights): (Vec<String>, Vec<Option<f64>>) = servers.into_iter().map(written).unzip();
    let has_weights = weights.iter().any(Option::is_some);
    let weights = has_weights.then(|| weights.into_iter().map(|weight| weight.unwrap_or(1.0)).collect());
    ServerList { servers, weights }
}

/// Fails unless a server called `name` is in use, is leaving or is in one of the `other` pools.
pub(super) fn expect_server(admin: &Admin, other: &[PoolView], name: &str) -> Result<(), Refusal> {
    let config = admin.shared.proxy.config.load();
    let progress = admin.shared.change.progress.borrow().clone();
    let used = config
        .pools
        .iter()
        .chain(other)
        .flat_map(|view| &view.pool.servers);
    let used = used.map(|server| (server.name.as_str(), server.address.to_string()));
    let leaving = progress.pools.values().flat_map(|record| &record.old);
    let leaving = leaving.map(|server| (server.name.as_str(), server.address.clone()));
    let known: BTreeMap<&str, String> = leaving.chain(used).collect();
    if known.contains_key(name) {
        return Ok(());
    }
    if let Some(why) = admin.shared.why_unready() {
        return Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, why.to_owned()));
    }
    let why = match known.iter().find(|(_, address)| *address == name) {
        Some((known, _)) => {
            format!("unknown server {name:?}; the server at this address is called `{known}`")
        }
        None => unknown("server", name, &Vec::from_iter(known.into_keys())),
    };
    Err(Refusal(StatusCode::NOT_FOUND, why))
}

/// Poll interval while waiting for a server to leave.
const LEAVE_POLL: Duration = Duration::from_millis(250);

/// Removes a server from its pools, and replies once its items have moved. Call it before stopping the
/// server.
pub(super) async fn leave(State(admin): State<Admin>, body: Posted) -> Answer {
    admin.expect_writable()?;
    let ServerQuery { server } = body.read()?;
    if !admin.shared.change.left.lock().contains(&server) {
        expect_server(&admin, &[], &server)?;
    }
    let is_used = || {
        let config = admin.shared.proxy.config.load();
        let mut servers = config.pools.iter().flat_map(|view| &view.pool.servers);
        servers.any(|used| used.name == server)
    };
    // A router that is not ready may have an outdated list. The records and the configuration change before the
    // progress does.
    let is_unsettled = || {
        let progress = admin.shared.change.progress.borrow().clone();
        let mut cluster = admin.shared.proxy.cluster.iter();
        cluster.any(|cluster| {
            cluster
                .rings
                .lock()
                .values()
                .any(|ring| ring.phase != Phase::Steady)
        }) || progress.phase != Phase::Steady
            || progress.epoch != admin.shared.proxy.config.load().epoch
            || !admin.shared.proxy.gate.is_ready()
    };
    while is_used() || is_unsettled() {
        // Request the server's removal again, because a server list that an operator sent to another router
        // may have replaced the earlier request.
        if is_used() {
            admin.control.leave(server.clone()).await?;
        }
        tokio::time::sleep(LEAVE_POLL).await;
    }
    Ok(answer(StatusCode::OK, &json!({"left": server})))
}

/// Which routers apply a change to a pool's servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reach {
    /// All routers of the cluster agree on the pool's servers.
    Cluster,
    /// Only this router applies the change, although other routers use the pool too. Either its cluster does
    /// not coordinate this pool, or the pool is replicated.
    OnlyThisOfSeveral,
    /// No other routers are known.
    OnlyThis,
}

impl Reach {
    /// Decides which routers apply a change of servers. `agreed` is whether the cluster manages the pool, or
    /// `None` without a cluster.
    const fn of(agreed: Option<bool>, is_replicated: bool) -> Self {
        match agreed {
            Some(true) => Self::Cluster,
            Some(false) => Self::OnlyThisOfSeveral,
            // Without a cluster, other routers cannot be detected, so assume that they exist. A router that
            // writes to fewer replicas would leave stale values on the rest.
            None if is_replicated => Self::OnlyThisOfSeveral,
            None => Self::OnlyThis,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Cluster => "all routers of the cluster",
            Self::OnlyThisOfSeveral | Self::OnlyThis => "only this router",
        }
    }

    fn note(self, pool: &str) -> Option<String> {
        (self == Self::OnlyThisOfSeveral).then(|| {
            format!(
                "only this router has changed the servers of pool {pool}. If other routers use the pool, give them the same \
                 list. Until then they write to other servers, and clients may read stale values"
            )
        })
    }
}

/// Returns which routers would apply a change to the servers of `pool`.
fn reach(admin: &Admin, pool: &str) -> Reach {
    let config = admin.shared.proxy.config.load();
    let view = config.pools.iter().find(|view| view.pool.name == pool);
    let cluster = admin.shared.proxy.cluster.as_ref();
    let agreed = cluster.map(|cluster| cluster.rings.lock().contains_key(pool));
    Reach::of(
        agreed,
        view.is_some_and(|view| view.is_replicated() || view.replicas() > 1),
    )
}

/// Warns if a change of the servers of `pool` does not reach other routers.
pub(super) fn note_on_reach(admin: &Admin, pool: &str) -> Option<String> {
    reach(admin, pool).note(pool)
}

/// The pool of a request that names none.
pub(super) fn default_pool(admin: &Admin) -> String {
    match admin.shared.proxy.config.load().pools.as_slice() {
        [only] => only.pool.name.clone(),
        _ => "main".to_owned(),
    }
}

pub(super) async fn change(State(admin): State<Admin>, body: Posted) -> Answer {
    admin.expect_writable()?;
    let change: TopologyChange = body.read()?;
    let accepted = || Ok(answer(StatusCode::ACCEPTED, &describe_change(&admin)));
    let is_empty = change.servers.is_empty() && change.copies.is_none();
    if is_empty && change.force {
        admin.control.force().await?;
        return accepted();
    }
    if is_empty && change.how == KeyMigration::Copy {
        return Err(bad("servers: a pool needs at least one server"));
    }
    let pool = change.pool.unwrap_or_else(|| default_pool(&admin));
    let applied = admin.control.change(ListChange {
        pool: pool.clone(),
        list: list(change.servers),
        hash: change.hash,
        replicas: change.copies,
        force: change.force,
        how: change.how,
        is_members: false,
    });
    if !tokio::time::timeout(CHANGE_TIMEOUT, applied)
        .await
        .unwrap_or(Ok(false))?
    {
        return accepted();
    }
    let reach = reach(&admin, &pool);
    let mut notes = admin.shared.change.progress.borrow().notes.clone();
    if let Some(note) = reach.note(&pool) {
        warn!(note, "membership change");
        notes.insert(note);
    }
    let mut document = describe(&admin.shared);
    document.more.extend(more! {"changed": reach.name()});
    document.notes = notes.into_iter().collect();
    Ok(answer(StatusCode::OK, &document))
}

#[cfg(test)]
mod tests {
    use axum::body::Bytes;

    use super::{Reach, TopologyChange};
    use crate::ServerQuery;
    use crate::body::{NESTING_MAX, Posted};

    #[test]
    fn an_invalid_body_gets_a_plain_message() {
        let change = |body: &str| {
            let posted = Posted(Bytes::copy_from_slice(body.as_bytes()));
            posted
                .read::<TopologyChange>()
                .map(drop)
                .map_err(|refusal| refusal.1)
        };
        for good in [
            r#"{"servers": ["a:1", "n=b:1"]}"#,
            r#"{"servers": [{"name": "n", "address": "a:1", "weight": 2}], "how": "cold"}"#,
            "\u{feff}{\"force\": true}\n",
        ] {
            assert_eq!(change(good), Ok(()), "{good}");
        }
        let deep = "[".repeat(100_000);
        for (body, complaint) in [
            ("", "a JSON object such as"),
            ("[]", "a JSON object such as"),
            ("a:1,b:1", "no valid JSON"),
            (r#"{"servers": ["#, "no valid JSON"),
            (r#"{"servers": []} {}"#, "no valid JSON"),
            (r#"{"server": ["a:1"]}"#, "`servers`"),
            (r#"{"servers": "a:1"}"#, "servers: expected a list, found \"a:1\""),
            (
                r#"{"force": "yes"}"#,
                "force: expected true or false, found \"yes\"",
            ),
            (r#"{"servers": [1]}"#, "servers[0]: expected \"NAME=HOST:PORT\""),
            (
                r#"{"servers": [{"name": "a"}]}"#,
                "servers[0]: missing field `address`",
            ),
            (
                r#"{"servers": [{"address": "a:1", "port": 1}]}"#,
                "servers[0]: port: unknown field `port`",
            ),
            (r#"{"servers": ["a:1"], "how": "hot"}"#, "`cold`"),
            (&deep, &format!("{NESTING_MAX} levels")),
        ] {
            let why = change(body).unwrap_err();
            assert!(why.contains(complaint), "{why}");
            for word in ["struct", "enum", "variant of", "TopologyChange", "ServerInput"] {
                assert!(!why.contains(word), "{why}");
            }
        }
        let order = Posted(Bytes::from_static(b"\"a\"")).read::<ServerQuery>();
        assert!(order.map(drop).unwrap_err().1.contains("a JSON object such as"));
    }

    #[test]
    fn a_change_that_reaches_one_of_several_routers_says_so() {
        for (agreed, is_replicated, reach) in [
            (Some(true), false, Reach::Cluster),
            (Some(false), true, Reach::OnlyThisOfSeveral),
            (Some(false), false, Reach::OnlyThisOfSeveral),
            (None, true, Reach::OnlyThisOfSeveral),
            (None, false, Reach::OnlyThis),
        ] {
            let found = Reach::of(agreed, is_replicated);
            assert_eq!(found, reach, "{agreed:?}, {is_replicated}");
            let has_note = found.note("main").is_some_and(|note| note.contains("main"));
            assert_eq!(has_note, reach == Reach::OnlyThisOfSeveral, "{found:?}");
        }
    }
}
