//! Probes, watches and cleans servers. Each function makes one attempt, and the crate `decisions` decides about the next.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use coordination::contents::Run;
use decisions::Outcome;
use invalidation::{Origin, Pace, Rings, SweepOrder, Swept};
use servers::figures::stats_without_refused_flushes;
use servers::key_list::{InspectError, KeyList, listed_key, open};
use servers::plain::connection;
use servers::server::Server;
use servers::tls::Tls;
use servers::{ServerStats, clock};
use tokio::time::{sleep, timeout};
use tracing::info;

use super::clean_ups::StaleKeys;
use super::copy_keys::holds_placeholders;
use super::machines::{Candidate, Comparison, Past};
use super::same_server::{PROBE_MIN, expect_no_member, stats_of};
use crate::progress_log::progress;
use crate::shared::Shared;
use proxy::server_lists::other_routers;
use proxy::shared::Uncleaned;

/// How often the router checks whether a server that holds replicas has restarted or was flushed.
const WATCH_TICK: Duration = Duration::from_millis(500);
/// How long the router waits before it checks again on a server that did not answer.
const SILENT_TICK: Duration = Duration::from_secs(1);
const PROXY_TICK: Duration = Duration::from_secs(60);
/// An answer of DNS is used for at most this long.
const REUSED_WITHIN: Duration = Duration::from_secs(300);
/// How much too high a server's `uptime` can be. memcached begins to count at 2.
const UPTIME_ERROR: Duration = Duration::from_secs(3);
/// If a server reports at most this many items, they may all be the routers' own bookkeeping items instead of
/// client data.
const ROUTERS_ITEMS_MAX: u64 = 5;

pub(super) async fn probe(shared: &Shared, server: &Server) -> Outcome {
    let time_limit = server.connect_timeout + server.server_timeout.max(PROBE_MIN);
    let probed = timeout(time_limit, count_items(shared, server)).await;
    probed
        .map_err(io::Error::from)
        .flatten()
        .unwrap_or_else(|error| Outcome::Failed(error.to_string()))
}

async fn count_items(shared: &Shared, server: &Server) -> io::Result<Outcome> {
    let tls = &shared.proxy.settings.tls;
    if shared
        .proxy
        .invalidations
        .strangers()
        .contains(&server.address.to_string())
    {
        return Err(io::Error::other("it has items that this cluster does not know"));
    }
    if shared.proxy.invalidations.is_proxy(server).await? {
        return Ok(Outcome::Proxy);
    }
    let stats = ServerStats::ask(&mut open(server, tls).await?).await?;
    let are_saved = stats.process.is_restored;
    if are_saved && shared.proxy.invalidations.has_saved_items(&stats) {
        // These items are the cluster's own, so emptying the server needs no operator. It has missed writes.
        return Ok(Outcome::Items { count: 0, are_saved });
    }
    if let Err(why) = expect_new(shared, server, &stats).await {
        return Ok(Outcome::Refused(why));
    }
    let mut count = stats.items.unwrap_or(0);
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
    Ok(Outcome::Items { count, are_saved })
}

/// Fails if `server` is not in use, and its `stats` are those of a server in use that has another address.
async fn expect_new(shared: &Shared, server: &Server, stats: &ServerStats) -> Result<(), String> {
    let config = shared.proxy.config.load_full();
    let members = Vec::from_iter(config.servers().map(|(_, member)| Arc::clone(member)));
    let is_used = members.iter().any(|member| member.address == server.address);
    match is_used
        || !shared
            .proxy
            .invalidations
            .has_met_elsewhere(&server.address, stats)
    {
        true => Ok(()),
        false => expect_no_member(shared, server, &members).await,
    }
}

/// Probes the machine that a server's host name stood for, and the one with the addresses `answer`.
pub(super) async fn compare_machines(
    shared: &Shared,
    server: &Server,
    answer: &[IpAddr],
    past: Past,
) -> Comparison {
    let port = server.at.first().map_or(0, SocketAddr::port);
    let candidate = Server {
        at: answer.iter().map(|ip| SocketAddr::new(*ip, port)).collect(),
        ..server.clone()
    };
    let (old, new) = tokio::join!(biased; stats_of(shared, server), stats_of(shared, &candidate));
    let config = shared.proxy.config.load_full();
    let others = || {
        config
            .servers()
            .map(|(_, other)| other)
            .filter(|other| other.address != server.address)
    };
    let is_young = |stats: &ServerStats| stats.process.uptime_seconds.unwrap_or(0) < REUSED_WITHIN.as_secs();
    let old = old.filter(|stats| !(past.is_old_taken && is_young(stats)));
    let is_taken = others().any(|other| other.at == candidate.at);
    let was_another = |stats: &ServerStats| {
        shared
            .proxy
            .invalidations
            .has_met_elsewhere(&server.address, stats)
    };
    let was_left = past.was_left || is_taken || new.as_ref().is_some_and(was_another);
    let is_like_old = |stats: &ServerStats| {
        old.as_ref()
            .is_some_and(|old| Run::from(old).is_same(&Run::from(stats)))
    };
    // Two memcached in containers can have the same process id and start time.
    let has_id = |stats: &ServerStats| stats.process.contents_id.is_some();
    // If the new server already ran while the old one still answered, it is not the old one after a restart. Its items
    // may then belong to another application.
    let ran_beside_old = |stats: &ServerStats| {
        let uptime = Duration::from_secs(stats.process.uptime_seconds.unwrap_or(0));
        past.answered_within
            .is_some_and(|ago| uptime > ago + UPTIME_ERROR)
    };
    let new = match new {
        None => Candidate::Silent,
        Some(stats) if !stats.counts_items || has_id(&stats) && is_like_old(&stats) => Candidate::Alike,
        Some(_) if is_taken && old.is_some() => Candidate::Foreign,
        Some(stats) if !has_items(shared, &candidate, &stats).await => Candidate::Empty,
        Some(stats) => match shared.proxy.invalidations.origin(&server.address, &stats) {
            Origin::Met if was_left && !has_id(&stats) => Candidate::Left,
            Origin::New if was_left && !has_id(&stats) && old.is_none() => Candidate::Left,
            Origin::Met if !is_like_old(&stats) => Candidate::Own,
            Origin::New if !ran_beside_old(&stats) => Candidate::New,
            _ => Candidate::Foreign,
        },
    };
    Comparison {
        old_runs: old.is_some(),
        new,
    }
}

async fn has_items(shared: &Shared, server: &Server, stats: &ServerStats) -> bool {
    match stats.items.unwrap_or(0) {
        0 => false,
        // memcached counts flushed items until it has reclaimed them, but does not list them.
        count if count <= ROUTERS_ITEMS_MAX || stats.flushes > 0 => {
            has_items_of_clients(server, &shared.proxy.settings.tls)
                .await
                .unwrap_or(true)
        }
        _ => true,
    }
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
    let time_limit = server.server_timeout.max(PROBE_MIN);
    let poll = async {
        if timeout(
            server.connect_timeout + time_limit,
            shared.proxy.invalidations.is_proxy(server),
        )
        .await??
        {
            return Ok(Outcome::Proxy);
        }
        let mut connection = connection(server, &shared.proxy.settings.tls, time_limit).await?;
        if !holds_placeholders(&mut connection, server).await? {
            return Ok(Outcome::Refused(format!(
                "{} cannot accept migrated items",
                server.name
            )));
        }
        loop {
            let stats = stats_without_refused_flushes(&mut connection).await?;
            let run = Run::from(&stats);
            if !matches!(&last, Some(Outcome::Runs(known)) if known.is_same(&run)) {
                return io::Result::Ok(Outcome::Runs(run));
            }
            sleep(WATCH_TICK).await;
        }
    };
    poll.await
        .unwrap_or_else(|error| Outcome::Failed(error.to_string()))
}

/// Deletes the possibly stale keys that `stale` describes from the server.
pub(super) async fn clean(shared: &Shared, server: &Server, stale: StaleKeys, order: SweepOrder) -> Outcome {
    let name = &server.name;
    let emptied = stale.keeps_nothing();
    let is_awaited = order.pace == Pace::Hurry;
    let swept = shared
        .proxy
        .invalidations
        .sweep(server, Arc::new(stale), order)
        .await;
    if is_awaited && matches!(swept, Swept::Proxy | Swept::Refused(_)) {
        let unix = clock::unix().as_secs();
        let is_proxy = swept == Swept::Proxy;
        let config = shared.proxy.config.load();
        let mut uncleaned = shared.proxy.uncleaned.lock();
        uncleaned.retain(|name, _| config.servers().any(|(_, server)| server.name == *name));
        uncleaned.insert(name.clone(), Uncleaned { unix, is_proxy });
    }
    match swept {
        Swept::Deleted(deleted) => {
            progress!(shared.is_founding(); server = name, deleted, emptied, "server cleaned");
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
            "{name} has at least {others} items that this router did not store: another application seems to use it too. The router deletes its \
             stale values when {name} gets keys back. This may delete items of the other application. To prevent it, list the prefixes of your \
             own keys with --own-keys"
        )),
        Swept::Refused(why) => Outcome::Refused(format!(
            "cannot delete stale values from {name}, so clients may read them when it gets keys back: {why}"
        )),
        Swept::Unreached(why) => Outcome::Failed(format!("cannot delete stale values from {name}: {why}")),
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

/// Fails if more than 40 % of a server's items have keys that it does not own. Such a server may belong to another
/// cluster: even in a pool of two, it would own only about half of those keys. The outcome has the number of the items.
pub(super) async fn expect_its_own(
    shared: &Shared,
    server: &Server,
    stale: &StaleKeys,
) -> Result<(), Outcome> {
    let name = &server.name;
    match survey(shared, server, stale).await {
        Ok((foreign, all)) if foreign * 5 > all * 2 => Err(Outcome::Items {
            count: foreign,
            are_saved: false,
        }),
        Err(error) if error.is_retryable() => Err(Outcome::Failed(format!(
            "cannot delete stale values from {name}: {error}"
        ))),
        // A server that refuses to list its keys passes the check, because the cleanup deletes only listed
        // keys.
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Lists a server's keys. Returns how many of them a cleanup would delete, and the total.
async fn survey(shared: &Shared, server: &Server, stale: &StaleKeys) -> Result<(u64, u64), InspectError> {
    let tls = &shared.proxy.settings.tls;
    if shared.proxy.invalidations.is_proxy(server).await? {
        return Ok((0, 0));
    }
    let mut list = KeyList::begin(open(server, tls).await?).await?;
    let mut foreign = 0;
    let mut all = 0;
    while let Some(line) = list.next().await? {
        if let Some(key) = listed_key(&line).filter(|key| !invalidation::is_routers_item(key)) {
            all += 1;
            foreign += u64::from(stale.is_due(&key) && shared.proxy.settings.own_keys.have(&key));
        }
    }
    Ok((foreign, all))
}
