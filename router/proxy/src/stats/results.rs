//! The requests and their results, under the names that mcrouter_exporter reads. Each has a count and a rate.

use crate::counters::recent::Rated;
use crate::counters::{Registry, WorkerCounters};
use crate::shared::Shared;
use crate::wire::failure::UpstreamError;
use crate::wire::reply::Kind;
use crate::wire::request::Op;

/// mcrouter's names for failed results. `error` is the sum of all, and a connection that times out is a `connect_error`.
const RESULTS: [&str; 7] = [
    "busy",
    "connect_error",
    "connect_timeout",
    "data_timeout",
    "error",
    "local_error",
    "tko",
];

const ERROR_REPLIES: [Kind; 3] = [Kind::UnknownCommand, Kind::ClientError, Kind::ServerError];

/// Figures by name.
pub(crate) type Named = Vec<(&'static str, Rated)>;

pub struct Figures {
    pub commands: Named,
    pub replies: Named,
    pub failed: Named,
    pub requests: Named,
    pub failovers: Named,
}

impl Figures {
    /// Reads the counters. Each reading is also a sample for later rates.
    pub fn read(shared: &Shared) -> Self {
        let registry = &shared.registry;
        let commands = Op::ALL.map(|op| (op.name(), registry.sum(|worker| worker.requests.get(op))));
        let replies = Kind::ALL.map(|kind| (kind.name(), registry.sum(|worker| worker.results(kind))));
        let failovers = [("all", registry.sum(|worker| worker.failovers.get()))];
        let lists: [&[_]; 5] = [
            &commands,
            &replies,
            &failed(registry),
            &requests(registry),
            &failovers,
        ];
        let counts = lists.into_iter().flatten().map(|(_, count)| *count);
        let rated = registry
            .rates
            .lock()
            .note(shared.settings.started.elapsed(), counts);
        let mut rated = rated.into_iter();
        let [commands, replies, failed, requests, failovers] =
            lists.map(|list| list.iter().map(|(name, _)| *name).zip(&mut rated).collect());
        Self {
            commands,
            replies,
            failed,
            requests,
            failovers,
        }
    }
}

fn result_of(error: UpstreamError) -> &'static str {
    use UpstreamError::{Busy, Closed, Connect, Drained, Enqueued, Late, Timeout, Tko};
    match error {
        Busy => "busy",
        Connect | Closed => "connect_error",
        Timeout | Late => "data_timeout",
        Tko | Drained | Enqueued => "tko",
        _ => "local_error",
    }
}

fn error_replies(worker: &WorkerCounters) -> u64 {
    ERROR_REPLIES.map(|kind| worker.replies.get(kind)).iter().sum()
}

/// The requests of clients that have failed, or have got an error from a server.
pub(super) fn client_visible_errors(worker: &WorkerCounters) -> u64 {
    worker.failures.total() + error_replies(worker)
}

/// The requests with each failed result. As in mcrouter, a failure at a server counts even if another one has answered.
fn failed(registry: &Registry) -> [(&'static str, u64); 7] {
    // Some requests fail before they have a server.
    let count = |error| {
        registry
            .failures_at_servers(|server| server.failed_keys(error))
            .max(registry.sum(|worker| worker.failures.get(error)))
    };
    let counts = UpstreamError::ALL.map(|error| (result_of(error), count(error)));
    RESULTS.map(|result| {
        let own = counts.iter().filter(|(of, _)| result == *of || result == "error");
        let replies = if result == "error" {
            registry.sum(error_replies)
        } else {
            0
        };
        (result, own.map(|(_, count)| count).sum::<u64>() + replies)
    })
}

/// The requests of clients that were sent on, and those that have ended with an error, with any reply, and well.
fn requests(registry: &Registry) -> [(&'static str, u64); 4] {
    let sent = registry.sum(|worker| Op::ALL.map(|op| worker.requests.get(op)).iter().sum());
    let errors = registry.sum(client_visible_errors);
    // Each key of a get counts as a request. A get that has failed may have been answered as a miss.
    let answered = |worker: &WorkerCounters| {
        let kinds = Kind::ALL
            .into_iter()
            .filter(|kind| !matches!(kind, Kind::Hit | Kind::Miss));
        let others = kinds
            .filter(|kind| !ERROR_REPLIES.contains(kind))
            .map(|kind| worker.replies.get(kind));
        let gets = worker.get_hits.get() + worker.get_misses.get();
        others.sum::<u64>() + gets.saturating_sub(worker.masked_get_errors.get())
    };
    let well = registry.sum(answered);
    [
        ("error", errors),
        ("replied", errors + well),
        ("sent", sent),
        ("success", well),
    ]
}
