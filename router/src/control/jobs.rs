//! Probes, watches and cleans servers. Each function makes one attempt, and the crate `control` decides about the next.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use control::Outcome;
use coordination::contents::Run;
use invalidation::{Pace, Rings, SweepOrder, Swept};
use servers::key_list::{InspectError, KeyList, listed_key, open};
use servers::plain::connection;
use servers::server::Server;
use servers::tls::Tls;
use tokio::time::{sleep, timeout};
use tracing::info;

use super::copy_keys::holds_claims;
use super::doubts::Doubt;
use crate::server_lists::other_routers;
use crate::shared::Shared;

/// Minimum timeout for probing a server, in addition to the connect timeout.
const PROBE_MIN: Duration = Duration::from_secs(1);
/// How often the router checks whether a server that holds replicas has restarted or was flushed.
const WATCH_TICK: Duration = Duration::from_millis(500);
/// How long the router waits before it checks again on a server that did not answer.
const SILENT_TICK: Duration = Duration::from_secs(1);
const PROXY_TICK: Duration = Duration::from_secs(60);
/// If a server reports at most this many items, they may all be the routers' own bookkeeping items instead of
/// client data.
const ROUTERS_ITEMS_MAX: u64 = 4;

pub(super) async fn probe(shared: &Shared, server: &Server) -> Outcome {
    let patience = server.connect_timeout + server.server_timeout.max(PROBE_MIN);
    let probed = timeout(patience, count_items(shared, server)).await;
    probed
        .map_err(io::Error::from)
        .flatten()
        .unwrap_or_else(|error| Outcome::Failed(error.to_string()))
}

async fn count_items(shared: &Shared, server: &Server) -> io::Result<Outcome> {
    let tls = &shared.settings.tls;
    if shared.invalidations.is_proxy(server).await? {
        return Ok(Outcome::Proxy);
    }
    let stats = open(server, tls).await?.stats().await?;
    let number = |name: &str| stats.get(name).and_then(|number| number.parse::<u64>().ok());
    let mut count = number("curr_items").unwrap_or(0);
    if (1..=ROUTERS_ITEMS_MAX).contains(&count) {
        match has_items_of_clients(server, tls).await {
            Ok(false) => count = 0,
            Err(InspectError::Unreachable(error)) => return Err(error),
            Ok(true) | Err(InspectError::Refused(_)) => {}
        }
    }
    if count > 0 {
        count -= u64::from(other_routers::has_record(server, tls).await?);
    }
    let are_saved = number("contents_restored") == Some(1);
    Ok(Outcome::Items { count, are_saved })
}

/// Whether the server has other items than those in which routers keep their own state.
async fn has_items_of_clients(server: &Server, tls: &Tls) -> Result<bool, InspectError> {
    let mut list = KeyList::begin(open(server, tls).await?).await?;
    while let Some(line) = list.next().await? {
        if listed_key(&line).is_some_and(|key| !invalidation::is_routers_item(&key)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Polls a server until its state differs from `last`, the result of the previous call, and returns the new
/// state.
pub(super) async fn watch(shared: &Shared, server: &Server, last: Option<Outcome>) -> Outcome {
    match &last {
        Some(Outcome::Proxy | Outcome::Refused(_)) => sleep(PROXY_TICK).await,
        Some(Outcome::Failed(_)) => sleep(SILENT_TICK).await,
        _ => {}
    }
    let patience = server.server_timeout.max(PROBE_MIN);
    let poll = async {
        if timeout(
            server.connect_timeout + patience,
            shared.invalidations.is_proxy(server),
        )
        .await??
        {
            return Ok(Outcome::Proxy);
        }
        let mut connection = connection(server, &shared.settings.tls, patience).await?;
        if !holds_claims(&mut connection, server).await? {
            return Ok(Outcome::Refused(format!("{} cannot take copies", server.name)));
        }
        loop {
            let stats = connection.stats().await?;
            let run = Run::of(|name| stats.get(name));
            if !matches!(&last, Some(Outcome::Runs(known)) if known.is_same(&run)) {
                return io::Result::Ok(Outcome::Runs(run));
            }
            sleep(WATCH_TICK).await;
        }
    };
    poll.await
        .unwrap_or_else(|error| Outcome::Failed(error.to_string()))
}

/// Deletes the possibly stale keys that `doubt` describes from the server.
pub(super) async fn clean(shared: &Shared, server: &Server, doubt: Doubt, order: SweepOrder) -> Outcome {
    let (name, emptied) = (&server.name, doubt.keeps_nothing());
    match shared.invalidations.sweep(server, Arc::new(doubt), order).await {
        Swept::Deleted(deleted) => {
            info!(server = name, deleted, emptied, "server cleaned");
            shared.change.cleaned.fetch_add(1, Relaxed);
            Outcome::Done
        }
        Swept::Proxy => {
            info!(
                server = name,
                "this server is a proxy: the servers behind it are not changed"
            );
            Outcome::Done
        }
        Swept::Shared(others) => Outcome::Refused(format!(
            "{name} has at least {others} items that this router did not store: another program seems to use it too. The router deletes its \
             old values when {name} gets keys back. This may delete items of the other program. To prevent it, list the prefixes of your \
             own keys with --own-keys"
        )),
        Swept::Refused(why) => Outcome::Refused(format!(
            "cannot delete old values from {name}, so clients may read them when it gets keys back: {why}"
        )),
        Swept::Unreached(why) => Outcome::Failed(format!("cannot delete old values from {name}: {why}")),
        Swept::Outdated => Outcome::Outdated,
    }
}

/// Builds the options for deleting a server's stale keys. If a change or a client is waiting, the cleanup runs
/// fast, and also on servers that other programs use.
pub(super) fn sweep_order(is_awaited: bool, epoch: Option<(String, u64)>) -> SweepOrder {
    SweepOrder {
        pace: if is_awaited { Pace::Hurry } else { Pace::Leisure },
        epoch,
        spares_shared: !is_awaited,
    }
}

/// Fails if most of a server's items have keys that it does not own. Such a server probably belongs to another
/// cluster.
pub(super) async fn expect_its_own(shared: &Shared, server: &Server, doubt: &Doubt) -> Result<(), String> {
    let name = &server.name;
    match survey(shared, server, doubt).await {
        Ok((foreign, all)) if foreign * 2 > all => Err(format!(
            "{foreign} of {all} items of {name} do not belong there: it may be the server of another cluster. To delete them, \
             send POST /topology with the same servers and \"force\": true"
        )),
        Err(error) if error.is_retryable() => Err(format!("cannot delete old values from {name}: {error}")),
        // A server that refuses to list its keys passes the check, because the cleanup deletes only listed
        // keys.
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Lists a server's keys. Returns how many of them a cleanup would delete, and the total.
async fn survey(shared: &Shared, server: &Server, doubt: &Doubt) -> Result<(u64, u64), InspectError> {
    let tls = &shared.settings.tls;
    if shared.invalidations.is_proxy(server).await? {
        return Ok((0, 0));
    }
    let mut list = KeyList::begin(open(server, tls).await?).await?;
    let (mut foreign, mut all) = (0, 0);
    while let Some(line) = list.next().await? {
        if let Some(key) = listed_key(&line).filter(|key| !invalidation::is_routers_item(key)) {
            all += 1;
            foreign += u64::from(doubt.is_due(&key) && shared.settings.own_keys.have(&key));
        }
    }
    Ok((foreign, all))
}
