//! The admin endpoint `POST /keys/delete`, which deletes all keys with a prefix. It leaves a pending delete for
//! each server, so the keys are misses long before the servers have removed them.

use std::sync::Arc;
use std::time::Duration;

use admin_api::key_text;
use admin_api::keys::{Counted, Deletion};
use axum::extract::State;
use axum::http::StatusCode;
use futures_util::future::join_all;
use invalidation::own_items::is_own_item;
use invalidation::{MatchingError, Pattern};
use serde::Deserialize;
use servers::key_list::{self, InspectError, KeyList, listed_key};
use servers::server::Server;
use tokio::time::{sleep, timeout};
use tracing::{trace, warn};

use super::body::Posted;
use super::{Admin, Answer, Refusal, answer, bad, prefix};
use control::shared::Shared;

const KEY_MAX_BYTES: usize = 250;
/// How many keys of each server a dry run examines, and how long it may take for that.
const EXAMINED_MAX: u64 = 20_000;
const EXAMINE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the reply waits for the servers to take the delete. A `cache-node` needs a few round trips, and new values
/// with the prefix work from then on.
const APPLIED_TIMEOUT: Duration = Duration::from_millis(150);
const APPLIED_TICK: Duration = Duration::from_millis(2);
/// How long the router waits to learn whether a server is a proxy. It asks only servers that it has never met.
const PROXY_TIMEOUT: Duration = Duration::from_millis(250);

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
    let shared = &admin.shared;
    let Request { prefix, dry_run } = body.read()?;
    admin.expect_writable()?;
    let patterns = patterns(shared, &prefix)?;
    expect_ready(shared)?;
    let servers = shared.proxy.invalidations.servers();
    let shown =
        |pattern: &Pattern| Vec::from_iter(pattern.0.iter().map(|part| key_text::write(part))).join("*");
    let mut deletion = Deletion {
        prefix: key_text::write(&key_text::read(&prefix)),
        patterns: patterns.iter().map(shown).collect(),
        saved: shared.proxy.invalidations.survive(),
        at_all_routers: shared.proxy.cluster.is_some(),
        ..Default::default()
    };
    if dry_run {
        let counts = servers.iter().map(|server| count(shared, server, &patterns));
        deletion.servers = join_all(counts).await;
    } else {
        warn!("an operator deletes all keys with a prefix");
        trace!(?prefix, "the prefix of the deleted keys");
        delete(shared, &patterns).await?;
        let _still_pending = timeout(APPLIED_TIMEOUT, applied(shared)).await;
    }
    deletion.proxies = proxies(shared, &servers).await;
    let regions = shared.proxy.config.load().regions.clone();
    deletion.regions = regions.into_iter().map(|region| region.pool).collect();
    Ok(answer(StatusCode::OK, &deletion))
}

/// The patterns of the keys on the servers, which routes may have changed.
fn patterns(shared: &Shared, written: &str) -> Result<Vec<Pattern>, Refusal> {
    let prefix = key_text::read(written);
    if prefix.is_empty() || prefix.len() > KEY_MAX_BYTES {
        return Err(bad(format!(
            "prefix: expected 1 to {KEY_MAX_BYTES} bytes. To delete all keys, send flush_all"
        )));
    }
    let patterns = prefix::patterns(&shared.proxy.config.load(), &prefix).map_err(bad)?;
    // The servers would keep keys that are not the router's own, and clients would soon read them again.
    let is_own =
        |pattern: &Pattern| pattern.0[0].is_empty() || shared.proxy.settings.own_keys.have(&pattern.0[0]);
    match patterns.iter().any(is_own) {
        true => Ok(patterns),
        false => Err(bad(format!(
            "the router may not delete all keys that begin with {written:?}: use a prefix of its --own-keys"
        ))),
    }
}

/// Returns when the matching keys are misses.
async fn delete(shared: &Shared, patterns: &[Pattern]) -> Result<(), Refusal> {
    let recorded = shared.proxy.invalidations.record_matching_in_turn(patterns).await;
    recorded.map_err(|why| match why {
        MatchingError::TooLong => bad(why),
        MatchingError::NoRoom(_) => Refusal(
            StatusCode::CONFLICT,
            format!("{why}. Try again when that server has deleted them, or use one shorter prefix"),
        ),
        why @ MatchingError::NotSaved(_) => Refusal(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("{why}: send the request again"),
        ),
    })?;
    // The other routers may have changed the servers while this one waited for them.
    expect_ready(shared)
}

async fn applied(shared: &Shared) {
    while shared.proxy.invalidations.server_with_patterns().is_some() {
        sleep(APPLIED_TICK).await;
    }
}

fn expect_ready(shared: &Shared) -> Result<(), Refusal> {
    match shared.why_unready() {
        Some(why) => Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, why.to_owned())),
        None => Ok(()),
    }
}

/// Runs a request without HTTP, for the simulation. Returns whether the router confirms it.
pub async fn deletes_prefix(shared: &Shared, prefix: &str) -> bool {
    match patterns(shared, prefix) {
        Ok(patterns) => shared.why_unready().is_none() && delete(shared, &patterns).await.is_ok(),
        Err(_) => false,
    }
}

/// The names of the servers that are proxies. The router cannot list or delete the keys behind them.
async fn proxies(shared: &Shared, servers: &[Arc<Server>]) -> Vec<String> {
    let asked = servers
        .iter()
        .map(|server| timeout(PROXY_TIMEOUT, shared.proxy.invalidations.is_proxy(server)));
    let answers = servers.iter().zip(join_all(asked).await);
    let found = answers.filter(|(_, is_proxy)| matches!(is_proxy, Ok(Ok(true))));
    found.map(|(server, _)| server.name.clone()).collect()
}

/// Counts the matching keys among the first ones that a server lists.
async fn count(shared: &Shared, server: &Server, patterns: &[Pattern]) -> Counted {
    let mut examined = 0;
    let mut matching = 0_u64;
    let examine = async {
        let mut list = KeyList::begin(key_list::open(server, &shared.proxy.settings.tls).await?).await?;
        while examined < EXAMINED_MAX {
            let Some(line) = list.next().await? else {
                return Ok::<_, InspectError>(true);
            };
            if let Some(key) = listed_key(&line).filter(|key| !is_own_item(key)) {
                examined += 1;
                matching += u64::from(patterns.iter().any(|pattern| pattern.matches(&key)));
            }
        }
        Ok(false)
    };
    let outcome = timeout(EXAMINE_TIMEOUT, examine).await.unwrap_or(Ok(false));
    let lacks_lists = matches!(outcome, Err(InspectError::Refused(_)));
    let may_empty = shared.proxy.settings.own_keys.are_all();
    Counted {
        name: server.name.clone(),
        examined,
        matching,
        complete: matches!(outcome, Ok(true)),
        error: match &outcome {
            Err(InspectError::Unreachable(why)) => Some(format!("it is down at {}: {why}", server.address)),
            _ => None,
        },
        is_emptied: lacks_lists && may_empty,
        is_stuck: lacks_lists && !may_empty,
    }
}
