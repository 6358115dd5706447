//! The admin endpoint `POST /keys/delete`, which deletes all keys with a prefix. It leaves a pending delete for
//! each server, so the keys are misses long before the servers have removed them.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use futures_util::future::join_all;
use invalidation::{Pattern, is_routers_item};
use serde::Deserialize;
use serde_json::{Value, json};
use servers::key_list::{self, InspectError, KeyList, listed_key};
use servers::server::Server;
use tokio::time::timeout;
use tracing::warn;

use super::body::Posted;
use super::{Admin, Answer, Refusal, answer, bad};
use crate::shared::Shared;

const KEY_MAX_BYTES: usize = 250;
/// How many keys of each server a dry run examines, and how long it may take for that.
const EXAMINED_MAX: u64 = 20_000;
const EXAMINE_PATIENCE: Duration = Duration::from_secs(3);
/// How long the router waits to learn whether a server is a proxy. It asks only servers that it has never met.
const PROXY_PATIENCE: Duration = Duration::from_millis(250);

#[derive(Debug, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = r#"a JSON object such as {"prefix": "shop:"}"#
)]
struct Request {
    prefix: String,
    #[serde(default)]
    dry_run: bool,
}

pub(super) async fn by_prefix(State(admin): State<Admin>, body: Posted) -> Answer {
    let (shared, Request { prefix, dry_run }) = (&admin.shared, body.read()?);
    let patterns = patterns(shared, &prefix)?;
    expect_ready(shared)?;
    let servers = shared.invalidations.servers();
    let shown = patterns.iter().map(|pattern| pattern.0.join(&b'*'));
    let shown = Vec::from_iter(shown.map(|pattern| String::from_utf8_lossy(&pattern).into_owned()));
    let mut document = json!({"prefix": prefix, "patterns": shown});
    if dry_run {
        let counts = servers.iter().map(|server| count(shared, server, &patterns));
        document["servers"] = json!(join_all(counts).await);
    } else {
        warn!(prefix = ?prefix, "an operator deletes all keys with a prefix");
        delete(shared, &patterns).await?;
        document["saved"] = json!(shared.invalidations.survive());
        document["at_all_routers"] = json!(shared.cluster.is_some());
    }
    document["proxies"] = json!(proxies(shared, &servers).await);
    Ok(answer(StatusCode::OK, &document))
}

/// The patterns of the keys on the servers, which routes may have changed.
fn patterns(shared: &Shared, prefix: &str) -> Result<Vec<Pattern>, Refusal> {
    if prefix.is_empty() || prefix.len() > KEY_MAX_BYTES {
        return Err(bad(format!(
            "prefix: expected 1 to {KEY_MAX_BYTES} bytes. To delete all keys, send flush_all"
        )));
    }
    if shared.settings.defaults.only_gets {
        return Err(bad(
            "this router deletes nothing, because it has --allow-only-gets",
        ));
    }
    let written = Pattern(vec![prefix.into(), Vec::new()]);
    let patterns = shared.config.load().key_changes.patterns(written);
    // The servers would keep keys that are not the router's own, and clients would soon read them again.
    let is_own = |pattern: &Pattern| pattern.0[0].is_empty() || shared.settings.own_keys.have(&pattern.0[0]);
    match patterns.iter().any(is_own) {
        true => Ok(patterns),
        false => Err(bad(format!(
            "the router may not delete all keys that begin with {prefix:?}: use a prefix of its --own-keys"
        ))),
    }
}

/// Returns when the matching keys are misses.
async fn delete(shared: &Shared, patterns: &[Pattern]) -> Result<(), Refusal> {
    shared
        .invalidations
        .record_matching(patterns)
        .await
        .map_err(|why| {
            let why = format!("the keys are misses at this router, but {why}: send the request again");
            Refusal(StatusCode::SERVICE_UNAVAILABLE, why)
        })?;
    // The other routers may have changed the servers while this one waited for them.
    expect_ready(shared)
}

fn expect_ready(shared: &Shared) -> Result<(), Refusal> {
    match shared.why_unready() {
        Some(why) => Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, why.to_owned())),
        None => Ok(()),
    }
}

/// Runs a request without HTTP, for the simulation. Returns whether the router confirms it.
#[cfg(test)]
pub(crate) async fn deletes_prefix(shared: &Shared, prefix: &str) -> bool {
    match patterns(shared, prefix) {
        Ok(patterns) => shared.why_unready().is_none() && delete(shared, &patterns).await.is_ok(),
        Err(_) => false,
    }
}

/// The names of the servers that are proxies. The router cannot list or delete the keys behind them.
async fn proxies(shared: &Shared, servers: &[Arc<Server>]) -> Vec<String> {
    let asked = servers
        .iter()
        .map(|server| timeout(PROXY_PATIENCE, shared.invalidations.is_proxy(server)));
    let answers = servers.iter().zip(join_all(asked).await);
    let found = answers.filter(|(_, is_proxy)| matches!(is_proxy, Ok(Ok(true))));
    found.map(|(server, _)| server.name.clone()).collect()
}

/// Counts the matching keys among the first ones that a server lists.
async fn count(shared: &Shared, server: &Server, patterns: &[Pattern]) -> Value {
    let (mut examined, mut matching) = (0, 0_u64);
    let examine = async {
        let mut list = KeyList::begin(key_list::open(server, &shared.settings.tls).await?).await?;
        while examined < EXAMINED_MAX {
            let Some(line) = list.next().await? else {
                return Ok::<_, InspectError>(true);
            };
            if let Some(key) = listed_key(&line).filter(|key| !is_routers_item(key)) {
                examined += 1;
                matching += u64::from(patterns.iter().any(|pattern| pattern.matches(&key)));
            }
        }
        Ok(false)
    };
    let outcome = timeout(EXAMINE_PATIENCE, examine).await.unwrap_or(Ok(false));
    json!({
        "name": server.name,
        "examined": examined,
        "matching": matching,
        "complete": matches!(outcome, Ok(true)),
        "error": match &outcome {
            Err(InspectError::Unreachable(why)) => Some(format!("it does not answer at {}: {why}", server.address)),
            _ => None,
        },
        "is_emptied": matches!(outcome, Err(InspectError::Refused(_))),
    })
}
