//! What a visit has found at a server.

use std::io;
use std::time::Duration;

use servers::Process;
use servers::health::ServerState;
use servers::server::Server;

use super::visit::{Line, Reading};
use crate::shared::Shared;

/// The timeout of a visit.
pub const TIMEOUT: Duration = Duration::from_secs(2);
const DOWN_TIMEOUT: Duration = Duration::from_millis(250);
/// Seconds before a server that does not support `stats` is asked again.
pub const ASK_AGAIN_SECONDS: u32 = 600;

/// A server that is marked down gets less time, because the round waits for it.
pub fn time_limit(server: &Server, shared: &Shared) -> Duration {
    match shared.proxy.registry.state(&server.name) {
        ServerState::SoftTko | ServerState::HardTko => DOWN_TIMEOUT,
        _ => TIMEOUT,
    }
}

/// The part of a server's `stats` that the observer and the dashboard use.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Figures {
    pub process: Process,
    /// The level of the sample of keys, if the server has one.
    pub sample_level: Option<u32>,
    /// Whether that sample has outlasted the server's restart.
    pub is_sample_restored: bool,
    pub gets: u64,
    pub misses: u64,
    pub stores: u64,
    pub deletes: u64,
    /// The `flush_all` commands that it has accepted.
    pub flushes: u64,
    pub evictions: u64,
    /// After how long without use a `cache-node` evicts items that were in use, if it does.
    pub idle_eviction_seconds: Option<u64>,
    /// Whether the server answers `stats first_hits`.
    pub lists_first_hits: bool,
    /// Whether it has stages that no router has ended in time.
    pub has_overdue_stages: bool,
    /// Grows whenever the server comes across an expired item.
    pub expirations: u64,
    pub items: u64,
    pub item_bytes: u64,
    pub used_bytes: u64,
    /// 0 for a proxy.
    pub limit_bytes: u64,
}

impl Figures {
    /// Reads the statistics, on the `kept` connection of the last visit if that still works. Fails with `Unsupported` if the
    /// server refuses `stats` or has no memory limit, so that it is probably another router.
    pub async fn read(kept: Option<Line>, server: &Server, shared: &Shared) -> io::Result<(Line, Self)> {
        let read = async |mut line: Line| {
            let figures = Self::of(&line.read().await?);
            match figures.limit_bytes {
                0 => Err(io::ErrorKind::Unsupported.into()),
                _ => Ok((line, figures)),
            }
        };
        if let Some(line) = kept
            && let Ok(answer) = read(line).await
        {
            return Ok(answer);
        }
        read(Line::open(server, &shared.proxy.settings.tls, TIMEOUT).await?).await
    }

    pub fn of(reading: &Reading) -> Self {
        let stats = &reading.stats;
        let mut expirations = stats.expired_gets.saturating_add(stats.reclaimed);
        // With extstore, the crawler's counters include evicted items.
        if !stats.is_memcached_with_disk() {
            expirations = expirations
                .saturating_add(stats.expired_unfetched)
                .saturating_add(stats.crawler_reclaimed);
        }
        Self {
            process: stats.process.clone(),
            sample_level: stats.sample_level,
            is_sample_restored: stats.is_sample_restored,
            gets: stats.gets,
            misses: stats.misses,
            stores: stats.stores,
            deletes: stats.delete_hits,
            flushes: stats.flushes,
            evictions: stats.evictions.total().unwrap_or(0),
            idle_eviction_seconds: stats.idle_eviction_seconds,
            lists_first_hits: stats.lists_first_hits,
            has_overdue_stages: stats.overdue_stages > 0,
            expirations,
            items: stats.items.unwrap_or(0),
            item_bytes: stats.item_bytes.unwrap_or(0),
            used_bytes: reading.used_bytes().unwrap_or(0),
            limit_bytes: stats.limit_bytes,
        }
    }

    pub fn uptime_seconds(&self) -> u64 {
        self.process.uptime_seconds.unwrap_or(0)
    }
}
