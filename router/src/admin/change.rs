//! Admin endpoints that change a pool's servers and report the progress.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use cluster::transition::Phase;
use serde::Deserialize;
use serde_json::{Value, json};
use tracing::warn;

use super::body::Posted;
use super::{Admin, Answer, Refusal, ServerQuery, answer, bad, blocking, describe};
use crate::control::{ChangeError, KeyMigration, Order};
use crate::old_values::Safety;
use crate::route::config::definition::ServerList;

/// How long a request to change servers blocks. A change that waits longer for another one gets 202 and is
/// applied later.
const CHANGE_PATIENCE: Duration = Duration::from_secs(8);

impl From<ChangeError> for Refusal {
    fn from(error: ChangeError) -> Self {
        match error.is_temporary() {
            true => Self(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
            false => bad(error),
        }
    }
}

/// Returns the progress of the current change of servers, what it waits for, and the old values that the last
/// change left on servers.
pub(super) async fn progress(State(admin): State<Admin>) -> Response {
    answer(StatusCode::OK, &to_json(&admin))
}

/// Describes the change without blocking. Details are missing while a phase is starting.
pub(super) fn to_json(admin: &Admin) -> Value {
    let old_values = &admin.shared.old_values;
    let cleaning = old_values.cleaning();
    let warm_for = admin.shared.settings.warm_for;
    let change = admin.control.change(|change| {
        let done = change.copied();
        let pools = change.pools.iter().map(|(name, pool)| (name, &pool.ring));
        let left = done.mul_add(-1.0, 1.0) / done.max(0.001) * change.lasted().as_secs_f64();
        let pull = change.phase() == Phase::Pull;
        json!({
            "phase": change.phase().name(),
            "pools": pools.collect::<BTreeMap<_, _>>(),
            "copied": done,
            "left_s": pull.then(|| left.min(warm_for.saturating_sub(change.lasted()).as_secs_f64()).round()),
            "waiting_for": if pull { "copies" } else { "requests under way" },
        })
    });
    let mut last = change.unwrap_or_else(|| {
        let phase = admin.shared.change.phase.lock().name();
        json!({"phase": if cleaning.is_empty() { phase } else { "cleaning" }})
    });
    let cluster = admin.shared.cluster.as_ref().map(|cluster| cluster.to_json());
    let more = json!({
        "epoch": admin.shared.config.load().epoch,
        "delays": admin.shared.delays(),
        "cluster": cluster,
        "cleaning": cleaning,
        "withheld": admin.control.withheld(),
        "unclean": old_values.unclean(),
        "notes": old_values.notes(),
        "differing_lists": admin.shared.server_lists.differing(&admin.shared.config.load()),
    });
    if let (Some(last), Value::Object(more)) = (last.as_object_mut(), more) {
        last.extend(more);
    }
    last
}

/// Aborts the change of servers that is in progress, and returns to the previous server list.
pub(super) async fn abort(State(admin): State<Admin>) -> Answer {
    let control = Arc::clone(&admin.control);
    let aborted = blocking(move || control.abort()).await?;
    aborted.map_err(|why| Refusal(StatusCode::CONFLICT, why.to_owned()))?;
    Ok(answer(StatusCode::ACCEPTED, &to_json(&admin)))
}

/// The body of an admin request that changes one pool's servers.
#[derive(Debug, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = r#"a JSON object such as {"servers": ["n1=10.0.0.1:11211", "n2=10.0.0.2:11211"]}"#
)]
pub(super) struct TopologyChange {
    /// Defaults to the only pool, or to `main` if there are several.
    pool: Option<String>,
    hash: Option<String>,
    /// An empty list with `force` forces the waiting change.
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
        }) => match name {
            Some(name) => (format!("{name}={address}"), weight),
            None => (address, weight),
        },
    };
    let (servers, weights): (Vec<String>, Vec<Option<f64>>) = servers.into_iter().map(written).unzip();
    let has_weights = weights.iter().any(Option::is_some);
    let weights = has_weights.then(|| weights.into_iter().map(|weight| weight.unwrap_or(1.0)).collect());
    ServerList { servers, weights }
}

/// Poll interval while waiting for a server to leave.
const LEAVE_POLL: Duration = Duration::from_millis(100);

/// Removes a server from its pools, and replies once its items have moved. Call it before stopping the
/// server.
pub(super) async fn leave(State(admin): State<Admin>, body: Posted) -> Answer {
    let ServerQuery { server } = body.read()?;
    let is_used = || {
        let config = admin.shared.config.load();
        let mut servers = config.pools.iter().flat_map(|view| &view.pool.servers);
        servers.any(|used| used.name == server)
    };
    if is_used() {
        let (control, server) = (Arc::clone(&admin.control), server.clone());
        blocking(move || control.leave(&server)).await??;
    }
    while is_used() || *admin.shared.change.phase.lock() != Phase::Steady {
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
    /// The reach of a change. `agreed` is whether the cluster manages the pool, or `None` without a cluster.
    const fn of(agreed: Option<bool>, is_replicated: bool) -> Self {
        match agreed {
            Some(true) => Self::Cluster,
            Some(false) => Self::OnlyThisOfSeveral,
            // We cannot detect other routers here, and one that writes to fewer replicas leaves stale values
            // on the rest.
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
                "only this router has changed the servers of pool {pool}: send the same request to every other router that uses the \
                 pool. Until then they write to other servers, and clients may read old values"
            )
        })
    }
}

/// Returns which routers would apply a change to the servers of `pool`.
fn reach(admin: &Admin, pool: &str) -> Reach {
    let config = admin.shared.config.load();
    let view = config.pools.iter().find(|view| view.pool.name == pool);
    let cluster = admin.shared.cluster.as_ref();
    let agreed = cluster.map(|cluster| cluster.rings.lock().contains_key(pool));
    Reach::of(agreed, view.is_some_and(|view| view.topology.is_none()))
}

pub(super) async fn change(State(admin): State<Admin>, body: Posted) -> Answer {
    let change: TopologyChange = body.read()?;
    let accepted = || Ok(answer(StatusCode::ACCEPTED, &to_json(&admin)));
    if change.servers.is_empty() && change.force {
        let control = Arc::clone(&admin.control);
        blocking(move || control.force_waiting_change()).await??;
        return accepted();
    }
    if change.servers.is_empty() {
        return Err(bad("servers: a pool needs at least one server"));
    }
    let config = admin.shared.config.load_full();
    let pool = match (&change.pool, config.pools.as_slice()) {
        (Some(pool), _) => pool.clone(),
        (None, [only]) => only.pool.name.clone(),
        (None, _) => "main".to_owned(),
    };
    let mut definition = config.with_servers(&pool, list(change.servers)).map_err(bad)?;
    if let Some(hash) = change.hash {
        definition = definition.with_hash(&pool, hash);
    }
    let control = Arc::clone(&admin.control);
    let order = Order {
        safety: if change.force {
            Safety::Forced
        } else {
            Safety::Checked
        },
        how: change.how,
        cause: "POST /topology",
        is_for_now: false,
    };
    // The latest request wins, so cancel any earlier one that is still waiting.
    control.withdraw(Some(&pool));
    // `apply` waits for server cleanup, all workers and any earlier change. Reply 202 if that takes too long.
    let applied = blocking(move || control.apply(definition, order));
    let Ok(applied) = tokio::time::timeout(CHANGE_PATIENCE, applied).await else {
        return accepted();
    };
    let Some(epoch) = applied?? else {
        return accepted();
    };
    let reach = reach(&admin, &pool);
    let mut notes = admin.shared.old_values.notes();
    if let Some(note) = reach.note(&pool) {
        warn!(note, "change of servers");
        notes.insert(note);
    }
    let mut document = describe(&admin.shared);
    document["epoch"] = json!(epoch);
    document["changed"] = json!(reach.name());
    document["notes"] = json!(notes);
    Ok(answer(StatusCode::OK, &document))
}

#[cfg(test)]
mod tests {
    use super::Reach;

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
