//! Keeps the servers' last answers for `/metrics`, for as long as they count as current.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use servers::server::Address;
use service::exposition::Exposition;

use crate::metrics::{self, Reported};
use crate::misses::servers::Visit;
use control::observer::period_seconds;
use proxy::route::tree::Config;

/// Answers are current for this long, which covers the pause of an idle router, and for some rounds more.
const CURRENT_SECONDS: u64 = 15;
const CURRENT_ROUNDS: u64 = 5;

/// The answers of one round of visits.
#[derive(Debug)]
pub(super) struct Reports {
    asked_at: Instant,
    current_for: Duration,
    servers: Vec<Reported>,
}

impl Reports {
    /// A server of several pools counts for the first. Different servers with one name are called `POOL/NAME`.
    pub(super) fn of(config: &Config, visits: &HashMap<Address, Visit>, asked_at: Instant) -> Self {
        let mut seen = HashSet::new();
        let mut namesakes = HashMap::<&str, usize>::new();
        let distinct = Vec::from_iter(
            config
                .servers()
                .filter(|&(_, server)| seen.insert(&server.address)),
        );
        for (_, server) in &distinct {
            *namesakes.entry(&server.name).or_default() += 1;
        }
        let servers = distinct.iter().filter_map(|&(pool, server)| {
            let figures = &visits.get(&server.address)?.figures;
            Some(Reported {
                pool: pool.to_owned(),
                server: match namesakes[server.name.as_str()] {
                    1 => server.name.clone(),
                    _ => format!("{pool}/{}", server.name),
                },
                address: server.address.to_string(),
                used_bytes: figures.used_bytes,
                limit_bytes: figures.limit_bytes,
                items: figures.items,
                evictions: figures.evictions,
                idle_eviction_seconds: figures.idle_eviction_seconds,
                flushes: figures.flushes,
                uptime_seconds: figures.uptime_seconds(),
            })
        });
        Self {
            asked_at,
            current_for: Duration::from_secs(CURRENT_SECONDS + CURRENT_ROUNDS * period_seconds(config)),
            servers: servers.collect(),
        }
    }

    /// Adds the figures to `page`, unless they are outdated.
    pub(super) fn write(&self, page: &mut Exposition, now: Instant) {
        let age = now.saturating_duration_since(self.asked_at);
        if age <= self.current_for {
            metrics::reported(page, &self.servers, age);
        }
    }
}
