//! Counts what clients have felt in the last seconds: failed requests, refusals and overloaded servers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use admin_api::overload::{AtServer, NOT_SERVING, Recent, SECONDS, SERVER_ERROR};
use parking_lot::Mutex;
use servers::clock;

use control::shared::Shared;
use proxy::counters::{Registry, ServerCounters, WorkerCounters};
use proxy::wire::failure::UpstreamError;
use proxy::wire::request::Op;

/// The router's counters at earlier times.
#[derive(Debug, Default)]
pub(crate) struct Readings {
    /// One for each of the last seconds, oldest first.
    latest: Mutex<VecDeque<Recent>>,
    /// The count of failed requests, and when it was first seen.
    failed: Mutex<Option<(u64, Instant)>>,
}

/// The failed requests of clients since the router's start, by the name of the error.
pub(crate) fn failures(registry: &Registry) -> impl Iterator<Item = (&'static str, u64)> {
    let unanswered = |error: UpstreamError| (error.name(), registry.sum(|worker| worker.failures.get(error)));
    let refused = (SERVER_ERROR, registry.sum(|worker| worker.server_errors.get()));
    let missed = (NOT_SERVING, registry.sum(|worker| worker.refused_gets.get()));
    UpstreamError::ALL
        .map(unanswered)
        .into_iter()
        .chain([refused, missed])
}

/// The counts since the router's start.
fn reading(registry: &Registry) -> Recent {
    let servers = registry.destinations().into_iter().map(|(name, connections)| {
        let sum = |of: fn(&ServerCounters) -> u64| connections.iter().map(|one| of(&one.counters)).sum();
        let server = AtServer {
            requests: sum(|counters| counters.requests.get()),
            replies: sum(ServerCounters::replied),
            failed: sum(|counters| counters.errors.total()),
            queued: sum(|counters| counters.queued.get()),
            late: sum(ServerCounters::delayed),
            while_down: sum(|counters| counters.errors.get(UpstreamError::Tko)),
            outages: connections
                .iter()
                .map(|one| one.counters.tkos.get())
                .max()
                .unwrap_or(0),
            bytes: sum(|counters| counters.bytes_read.get() + counters.bytes_written.get()),
        };
        (name, server)
    });
    let failed = failures(registry).map(|(error, count)| (error.to_owned(), count));
    Recent {
        requests: registry.sum(|worker| Op::ALL.map(|op| worker.requests.get(op)).iter().sum()),
        failed: failed.collect(),
        refused_clients: registry.sum(|worker| worker.connections_rejected.get()),
        closed_clients: registry.sum(|worker| worker.connections_over_memory.get()),
        servers: servers.collect(),
    }
}

impl Readings {
    /// Reads the counters until the runtime stops.
    pub(crate) fn start(shared: &Arc<Shared>) -> Arc<Self> {
        let readings = Arc::<Self>::default();
        let kept = Arc::clone(&readings);
        let shared = Arc::clone(shared);
        tokio::spawn(async move {
            loop {
                kept.add(reading(&shared.proxy.registry));
                kept.since_last_failure(&shared.proxy.registry);
                shared.next_beat(Duration::from_secs(1)).await;
            }
        });
        readings
    }

    fn add(&self, reading: Recent) {
        let mut readings = self.latest.lock();
        if readings.len() as u64 == SECONDS {
            readings.pop_front();
        }
        readings.push_back(reading);
    }

    /// Notes new failures, and returns the time since a request last failed. It is exact to a second.
    pub(crate) fn since_last_failure(&self, registry: &Registry) -> Option<Duration> {
        let count = registry.sum(WorkerCounters::failed_requests);
        let mut failed = self.failed.lock();
        if count > failed.map_or(0, |(known, _)| known) {
            *failed = Some((count, clock::now()));
        }
        failed.map(|(_, at)| clock::since(at))
    }

    pub(crate) fn recent(&self, registry: &Registry) -> Recent {
        let before = self.latest.lock().front().cloned().unwrap_or_default();
        let mut now = reading(registry);
        let subtract = |now: &mut u64, before: u64| *now = now.saturating_sub(before);
        subtract(&mut now.requests, before.requests);
        subtract(&mut now.refused_clients, before.refused_clients);
        subtract(&mut now.closed_clients, before.closed_clients);
        now.failed.retain(|error, count| {
            subtract(count, before.failed.get(error).copied().unwrap_or(0));
            *count > 0
        });
        now.servers.retain(|name, server| {
            let old = before.servers.get(name).copied().unwrap_or_default();
            subtract(&mut server.requests, old.requests);
            subtract(&mut server.replies, old.replies);
            subtract(&mut server.failed, old.failed);
            subtract(&mut server.queued, old.queued);
            subtract(&mut server.late, old.late);
            subtract(&mut server.while_down, old.while_down);
            subtract(&mut server.outages, old.outages);
            subtract(&mut server.bytes, old.bytes);
            server.failed > 0 || server.late > 0
        });
        now
    }
}
