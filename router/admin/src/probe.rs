//! Asks a server now whether it answers and how full it is. A router without traffic would not know.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use admin_api::checks::Shortage;
use admin_api::preview::Lack;
use client::Version;
use coordination::contents::Run;
use invalidation::own_items::is_own_item;
use servers::key_list::{KeyList, listed_key, refuses_key_lists};
use servers::plain::connection;
use servers::server::{Address, Server};
use servers::{ServerStats, clock, proxy};
use service::look_up_in_thread;
use tokio::time::timeout;

use control::holds_placeholders;
use control::observer::{Line, Reading};
use control::shared::Shared;

const TIMEOUT: Duration = Duration::from_secs(2);
/// Among more items than this, the few of the routers do not show.
const LISTED_ITEMS_MAX: u64 = 100;
const ROUND_TRIPS: usize = 5;
const ROUND_TRIPS_WITHIN: Duration = Duration::from_millis(200);

pub(super) struct Contents {
    /// The bytes in use and their limit. A proxy reports none.
    pub memory: Option<(u64, u64)>,
    /// The memory that counts against the limit, as the page shows it.
    pub used_bytes: Option<u64>,
    /// The bytes in use and their limit, of the memory and the disk together.
    pub room: Option<(u64, u64)>,
    pub shortage: Option<Shortage>,
    pub items: u64,
    pub evictions: Option<u64>,
    pub idle_eviction_seconds: Option<u64>,
    /// The admin address of a `cache-node`, if other programs can reach it as they reach the server.
    pub dashboard: Option<SocketAddr>,
    pub run: Run,
    /// The program, and its version if the server reports that.
    pub release: Option<(String, Option<String>)>,
}

pub(super) async fn probe(shared: &Shared, server: &Server) -> io::Result<Contents> {
    let tls = &shared.proxy.settings.tls;
    let mut line = Line::open(server, tls, TIMEOUT).await?;
    let reading = match line.read().await {
        Err(error) if error.kind() == io::ErrorKind::TimedOut => return Err(error),
        // Some proxies refuse `stats`. So does a server that refuses all commands, and a get shows which one it is.
        Err(_) => timeout(TIMEOUT, proxy::kind(server, tls))
            .await?
            .map(|_| Reading::default())?,
        Ok(reading) => reading,
    };
    let stats = &reading.stats;
    let memory = match reading.item_bytes_in_memory {
        Some(bytes) if stats.limit_bytes > 0 => Some((bytes, stats.limit_bytes)),
        _ => None,
    };
    Ok(Contents {
        memory,
        room: memory.map(|(used, limit)| {
            (
                used + stats.disk_used_bytes.unwrap_or(0),
                limit + stats.disk_limit_bytes.unwrap_or(0),
            )
        }),
        used_bytes: reading.used_bytes(),
        shortage: stats
            .memory_shortage
            .as_deref()
            .and_then(|cause| serde_json::from_value(cause.into()).ok()),
        items: stats.items.unwrap_or(0),
        evictions: stats.evictions.total(),
        idle_eviction_seconds: stats.idle_eviction_seconds,
        dashboard: stats.admin_address.and_then(|admin| dashboard(admin, server)),
        run: Run::from(stats),
        release: memory.map(|_| release(stats)),
    })
}

/// How many of a nearly empty server's `items` are those of clients. `None` for other servers, and without an answer.
pub(super) async fn client_items(shared: &Shared, server: &Server, items: u64) -> Option<u64> {
    if !(1..=LISTED_ITEMS_MAX).contains(&items) {
        return None;
    }
    let count = async {
        let connection = connection(server, &shared.proxy.settings.tls, TIMEOUT)
            .await
            .ok()?;
        let mut list = KeyList::begin(connection).await.ok()?;
        let mut items = 0;
        while let Some(line) = list.next().await.ok()? {
            items += u64::from(listed_key(&line).is_some_and(|key| !is_own_item(&key)));
        }
        Some(items)
    };
    timeout(TIMEOUT, count).await.ok()?
}

/// Where `server` shows its dashboard, if it listens on `admin`.
fn dashboard(admin: SocketAddr, server: &Server) -> Option<SocketAddr> {
    let ip = server
        .at
        .first()
        .map_or(Ipv4Addr::LOCALHOST.into(), SocketAddr::ip);
    match admin.ip().is_unspecified() {
        true => Some((ip, admin.port()).into()),
        false => (ip.is_loopback() || !admin.ip().is_loopback()).then_some(admin),
    }
}

/// The program and its version, from the reply to `stats`. A `cache-node` gives memcached's number as its `version`.
fn release(stats: &ServerStats) -> (String, Option<String>) {
    let (program, version) = match stats.hearth_version.as_deref() {
        // A router reports the memory of its servers, and memcached's number too.
        _ if stats.counts_proxy_requests => ("proxy", None),
        Some(version) => ("cache-node", Some(version)),
        None => ("memcached", stats.version.as_deref()),
    };
    (program.to_owned(), version.map(str::to_owned))
}

/// The shortest of a few round trips. A single one may have waited for this router's processor.
pub(super) async fn round_trip(shared: &Shared, server: &Server) -> Option<Duration> {
    let mut connection = connection(server, &shared.proxy.settings.tls, TIMEOUT)
        .await
        .ok()?;
    let mut shortest = Duration::MAX;
    let until = clock::now() + ROUND_TRIPS_WITHIN;
    for _ in 0..ROUND_TRIPS {
        let asked = clock::now();
        connection.version().await.ok()?;
        shortest = shortest.min(clock::now() - asked);
        if clock::now() > until {
            break;
        }
    }
    Some(shortest)
}

/// What a server lacks to give its items to other servers. `None` also if it does not answer.
pub(super) async fn lacks_to_give(shared: &Shared, server: &Server) -> Option<Lack> {
    let mut connection = connection(server, &shared.proxy.settings.tls, TIMEOUT)
        .await
        .ok()?;
    if !connection
        .version()
        .await
        .ok()?
        .is_some_and(Version::has_meta_commands)
    {
        return Some(Lack::MetaCommands);
    }
    let refuses = timeout(TIMEOUT, refuses_key_lists(connection)).await;
    refuses.unwrap_or(false).then_some(Lack::KeyList)
}

/// What a server lacks to take the items of other servers. `None` also if it does not answer.
pub(super) async fn lacks_to_take(shared: &Shared, server: &Server) -> Option<Lack> {
    let mut connection = connection(server, &shared.proxy.settings.tls, TIMEOUT)
        .await
        .ok()?;
    (!holds_placeholders(&mut connection, server).await.ok()?).then_some(Lack::Claims)
}

/// Whether a server forwards requests to others. False if it does not answer.
pub(super) async fn is_proxy(shared: &Shared, server: &Server) -> bool {
    let asked = timeout(TIMEOUT, shared.proxy.invalidations.is_proxy(server)).await;
    matches!(asked, Ok(Ok(true)))
}

/// The addresses that a server's name stands for. Empty if they are unknown.
pub(super) async fn socket_addresses(server: &Server) -> BTreeSet<SocketAddr> {
    let Address::Tcp(address) = &server.address else {
        return BTreeSet::new();
    };
    let found = timeout(TIMEOUT, look_up_in_thread(address.as_str())).await;
    match found {
        Ok(found) => found.into_iter().flatten().collect(),
        Err(_slow) => server.at.iter().copied().collect(),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_cache_node_is_not_taken_for_memcached() {
        let all = [("version", "1.6.40"), ("hearth_version", "3.0.0+ab")];
        for (lines, expected) in [(1, "memcached 1.6.40"), (2, "cache-node 3.0.0+ab")] {
            let stats = super::ServerStats::of(all.into_iter().take(lines));
            let (program, version) = super::release(&stats);
            assert_eq!(format!("{program} {}", version.unwrap()), expected);
        }
    }
}
