//! Replies to `stats`, with memcached's and mcrouter's names where they apply to a router.

pub mod results;
pub mod zones;

use std::time::Duration;

use config_file::md5_of;
use servers::clock;
use servers::health::ServerState;
use service::histogram::Totals;

use crate::counters::recent::Average;
use crate::counters::{ConnectionCounters, ServerCounters, WORKER_COUNTERS, WorkerCounters};
use crate::route::tree::Config;
use crate::shared::Shared;
use crate::wire::failure::UpstreamError;
use crate::wire::reply::Kind;
use crate::wire::request::{LatencyClass, Op};
use results::Figures;

/// The `stats` fields that are summed over all servers.
pub(crate) const OF_SERVERS: [&str; 8] = [
    "bytes",
    "limit_maxbytes",
    "curr_items",
    "total_items",
    "evictions",
    "reclaimed",
    "expired_unfetched",
    "evicted_unfetched",
];

pub(crate) type Stats = Vec<(String, String)>;

/// Appends `name = value` pairs to a list of statistics.
macro_rules! tell {
    ($stats:expr; $($name:literal = $value:expr;)+) => {
        $($stats.push(($name.to_owned(), $value.to_string()));)+
    };
}

/// Formats a duration as `SECONDS.MICROSECONDS`, as memcached does for CPU times.
fn seconds(time: Duration) -> String {
    format!("{}.{:06}", time.as_secs(), time.subsec_micros())
}

/// Builds the reply to the plain `stats` command. The fields [`OF_SERVERS`] are still 0.
pub(crate) fn general(shared: &Shared) -> Stats {
    let mut stats = Vec::new();
    let process = service::system::own_usage().unwrap_or_default();
    let settings = &shared.settings;
    tell! { stats;
        "pid" = std::process::id();
        // Tools divide by it, because it is never 0 in memcached.
        "uptime" = settings.started.elapsed().as_secs().max(1);
        "time" = clock::unix().as_secs();
        "version" = settings.version_string;
        "pointer_size" = usize::BITS;
        "rusage_user" = seconds(process.user);
        "rusage_system" = seconds(process.system);
        "ps_rss" = process.resident_bytes;
        "threads" = settings.threads;
        "conn_limit" = settings.conn_limit;
        "listen_disabled_num" = 0;
        "accepting_conns" = 1;
    }
    for counter in WORKER_COUNTERS {
        let of = |worker: &WorkerCounters| (counter.of)(worker).get();
        let sum = match counter.is_gauge() {
            true => shared.registry.sum(of),
            false => shared.registry.since_reset(of),
        };
        stats.extend(
            counter
                .stats
                .iter()
                .map(|name| ((*name).to_owned(), sum.to_string())),
        );
    }
    commands(&mut stats, shared);
    stats.extend(OF_SERVERS.map(|name| (name.to_owned(), "0".to_owned())));
    fleet(&mut stats, shared);
    for op in Op::ALL {
        let requests = shared.registry.since_reset(|worker| worker.requests.get(op));
        stats.push((format!("cmd_{}_count", op.name()), requests.to_string()));
    }
    let replies = |kind| shared.registry.since_reset(|worker| worker.results(kind));
    for kind in Kind::ALL {
        stats.push((format!("result_{}_count", kind.name()), replies(kind).to_string()));
    }
    tell! { stats; "result_error_count" = shared.registry.since_reset(results::client_visible_errors); }
    stats.extend(errors(shared));
    // These come last, because a reply that is too long is cut at the end.
    tell! { stats; "max_connections" = settings.conn_limit; }
    if let Some(error) = &shared.status.lock().last_error {
        tell! { stats; "config_last_error" = error.replace(['\r', '\n'], " "); }
    }
    stats
}

/// The same with all that mcrouter_exporter reads. As in mcrouter, `NAME` is a rate here, and `NAME_count` its counter.
/// That also holds for `cmd_get`, which is a counter in memcached's group.
pub(crate) fn for_mcrouter(shared: &Shared) -> Stats {
    let mut stats = general(shared);
    let process = service::system::own_usage().unwrap_or_default();
    tell! { stats;
        "start_time" = clock::unix().saturating_sub(shared.settings.started.elapsed()).as_secs();
        "ps_user_time_sec" = seconds(process.user);
        "ps_system_time_sec" = seconds(process.system);
        "ps_vsize" = process.virtual_bytes;
        "ps_num_minor_faults" = process.minor_faults;
        "ps_num_major_faults" = process.major_faults;
        "num_clients" = shared.registry.sum(|worker| worker.connections_open.get());
        "asynclog_requests" = shared.invalidations.enqueued();
    }
    let figures = Figures::read(shared);
    for (prefix, list, suffix) in [
        ("cmd", &figures.commands, ""),
        ("result", &figures.failed, ""),
        ("result", &figures.failed, "_all"),
        ("request", &figures.requests, ""),
        ("failover", &figures.failovers, ""),
    ] {
        for (name, rated) in list {
            let rate = format!("{prefix}_{name}{suffix}");
            let counter = format!("{prefix}_{name}{suffix}_count");
            stats.retain(|(known, _)| *known != rate);
            stats.push((rate, format!("{:.3}", rated.per_second)));
            if stats.iter().all(|(known, _)| *known != counter) {
                stats.push((counter, rated.count.to_string()));
            }
        }
    }
    stats
}

/// Builds the reply to `stats all`.
pub(crate) fn all(shared: &Shared) -> Stats {
    [
        for_mcrouter(shared),
        settings(shared),
        servers(shared, ServerFilter::All),
    ]
    .concat()
}

/// Builds the reply to `stats cmd-error`: the number of failed requests for each kind of error.
pub(crate) fn errors(shared: &Shared) -> Stats {
    let found = UpstreamError::ALL.map(|error| {
        let failures = shared.registry.since_reset(|worker| worker.failures.get(error));
        (
            format!("result_{}_error_count", error.name()),
            failures.to_string(),
        )
    });
    found.into()
}

/// Adds memcached's counters that sum several commands, such as `cmd_get` and `cmd_set`.
fn commands(stats: &mut Stats, shared: &Shared) {
    let ops = |ops: &[Op]| {
        let sum = |worker: &WorkerCounters| ops.iter().map(|op| worker.requests.get(*op)).sum::<u64>();
        shared.registry.since_reset(sum)
    };
    tell! { stats;
        "cmd_get" = ops(&[Op::Get, Op::Gets, Op::Gat, Op::Gats]);
        "cmd_set" = ops(&[Op::Set, Op::Add, Op::Replace, Op::Append, Op::Prepend, Op::Cas]);
        "cmd_touch" = ops(&[Op::Touch, Op::Gat, Op::Gats]);
        "auth_cmds" = shared.registry.since_reset(|worker| worker.logins.get() + worker.logins_refused.get());
    }
}

/// Adds statistics of the configuration and the servers, under the names that mcrouter and memcached's own
/// proxy use.
fn fleet(stats: &mut Stats, shared: &Shared) {
    let status = shared.status.lock().clone();
    let config = shared.config.load();
    let destinations = shared.registry.destinations();
    let states = destinations.iter().map(|(name, _)| shared.registry.state(name));
    let states: Vec<ServerState> = states.collect();
    let count = |wanted: &[ServerState]| states.iter().filter(|state| wanted.contains(state)).count();
    let down = count(&[ServerState::SoftTko, ServerState::HardTko]);
    let counted = destinations.iter().flat_map(|(_, counted)| counted);
    let inflight: u64 = counted.map(|counted| counted.counters.inflight()).sum();
    let ever = |of: fn(&ServerCounters) -> u64| shared.registry.failures_at_servers(of);
    let (leases_kept, leases_redirected) = shared.live.leases.counts();
    tell! { stats;
        "config_age" = clock::unix().as_secs().saturating_sub(status.last_success_unix);
        "config_last_attempt" = status.last_attempt_unix;
        "config_last_success" = status.last_success_unix;
        "config_failures" = status.failures;
        "config_epoch" = config.epoch;
        "config_checksum" = format!("{:016x}", config.checksum());
        "num_servers" = states.len();
        "num_servers_new" = count(&[ServerState::New]);
        "num_servers_up" = count(&[ServerState::Up]);
        "num_servers_closed" = count(&[ServerState::Closed]);
        "num_servers_down" = down;
        "num_suspect_servers" = down;
        "num_soft_tko_count" = count(&[ServerState::SoftTko]);
        "num_hard_tko_count" = count(&[ServerState::HardTko]);
        "destination_inflight_reqs" = inflight;
        "proxy_reqs_processing" = inflight;
        "lease_tokens_kept" = leases_kept;
        "redirected_lease_set_count" = leases_redirected;
        "duration_us" = shared.registry.recent_duration_us();
        "proxy_backend_total" = states.len();
        "proxy_conn_requests" = shared.registry.sum(|worker| Op::ALL.map(|op| worker.requests.get(op)).iter().sum());
        "proxy_conn_oom" = 0;
        "proxy_req_active" = inflight;
        "proxy_config_reloads" = config.epoch;
        "proxy_config_reload_fails" = status.failures;
        "proxy_config_cron_runs" = 0;
        "proxy_config_cron_fails" = 0;
        "proxy_backend_marked_bad" = ever(|server| server.tkos.get());
        "proxy_backend_failed" = ever(|server| server.failures.get());
        "proxy_request_failed_depth" = ever(|server| server.errors.get(UpstreamError::Busy));
        "round_robin_fallback" = 0;
        "unexpected_napi_ids" = 0;
    }
}

/// The reply time of one server in microseconds, over about the last 16 requests of each connection.
pub fn recent_duration_us(counted: &[&ConnectionCounters]) -> u64 {
    Average::mean(counted.iter().map(|counted| &counted.counters.latency.recent))
}

/// Merges the latency histograms of several server connections.
pub fn totals(counted: &[&ConnectionCounters]) -> Totals {
    let mut totals = Totals::default();
    for family in LatencyClass::ALL {
        for counted in counted {
            counted.counters.latency.get(family).add_to(&mut totals);
        }
    }
    totals
}

/// Which servers `stats servers` lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServerFilter {
    All,
    Suspect,
}

/// `stats servers` and `stats suspect_servers`: one line per server, starting with mcrouter's fields.
pub(crate) fn servers(shared: &Shared, which: ServerFilter) -> Stats {
    let mut stats = Vec::new();
    for (name, counted) in shared.registry.destinations() {
        let state = shared.registry.state(&name);
        if which == ServerFilter::Suspect && !matches!(state, ServerState::SoftTko | ServerState::HardTko) {
            continue;
        }
        let counted: Vec<&ConnectionCounters> = counted.iter().collect();
        let latencies = totals(&counted);
        let inflight: u64 = counted.iter().map(|counted| counted.counters.inflight()).sum();
        let mut text = format!(
            "{}avg_latency_us:{}.000 pending_reqs:0 inflight_reqs:{inflight} p99_latency_us:{} {}",
            if which == ServerFilter::Suspect {
                "status:tko "
            } else {
                ""
            },
            recent_duration_us(&counted),
            latencies.quantile(0.99),
            state.name(),
        );
        let sum = |of: &dyn Fn(&ServerCounters) -> u64| counted.iter().map(|c| of(&c.counters)).sum::<u64>();
        let replies = Kind::ALL.map(|kind| (result_of_reply(kind), sum(&|c| c.results(kind))));
        let errors = UpstreamError::ALL.map(|error| (result_of_error(error), sum(&|c| c.failed_keys(error))));
        text.push_str(&results(replies.into_iter().chain(errors)));
        stats.push((name, text));
    }
    stats
}

/// Returns mcrouter's result name for a reply in `stats servers`. mcrouter_exporter depends on these names.
const fn result_of_reply(kind: Kind) -> &'static str {
    match kind {
        Kind::Hit => "found",
        Kind::Miss | Kind::NotFound => "notfound",
        // mcrouter counts a successful `incr` or `decr` as stored.
        Kind::Stored | Kind::Number => "stored",
        Kind::NotStored => "notstored",
        Kind::Exists => "exists",
        Kind::Deleted => "deleted",
        Kind::Touched => "touched",
        Kind::Ok | Kind::Version => "ok",
        Kind::ClientError => "client_error",
        Kind::UnknownCommand | Kind::ServerError => "remote_error",
    }
}

/// mcrouter's name for an upstream error. Errors that mcrouter lacks keep their metric label.
const fn result_of_error(error: UpstreamError) -> &'static str {
    match error {
        UpstreamError::Connect => "connect_timeout",
        UpstreamError::Late | UpstreamError::Shed | UpstreamError::Skipped | UpstreamError::Overtaken => {
            "deadline_exceeded"
        }
        UpstreamError::Closed
        | UpstreamError::Protocol
        | UpstreamError::Refused
        | UpstreamError::Rejected => "remote_error",
        _ => error.name(),
    }
}

/// Formats result counts as `; found:3 notfound:1`. Counts with the same name are summed, in order of first
/// appearance. Zero counts are left out.
pub fn results(counted: impl Iterator<Item = (&'static str, u64)>) -> String {
    let mut sums: Vec<(&str, u64)> = Vec::new();
    for (result, count) in counted.filter(|(_, count)| *count > 0) {
        match sums.iter_mut().find(|(known, _)| *known == result) {
            Some((_, sum)) => *sum += count,
            None => sums.push((result, count)),
        }
    }
    let text: Vec<String> = sums
        .iter()
        .map(|(result, count)| format!("{result}:{count}"))
        .collect();
    match text.is_empty() {
        true => String::new(),
        false => format!("; {}", text.join(" ")),
    }
}

/// Number of hot keys reported.
pub const HOT_KEYS_SHOWN: usize = 20;

/// `stats hotkeys`: a line per key, with its share of the requests in percent.
pub(crate) fn hot_keys(shared: &Shared) -> Stats {
    let hottest = shared.registry.hot_keys(HOT_KEYS_SHOWN);
    hottest
        .into_iter()
        .map(|hot| {
            let share = format!("share_percent:{:.2}", hot.share * 100.0);
            (hot.key.escape_ascii().to_string(), share)
        })
        .collect()
}

/// Builds the reply to `stats settings`.
pub(crate) fn settings(shared: &Shared) -> Stats {
    let settings = &shared.settings;
    let mut stats = Vec::new();
    tell! { stats;
        "maxconns" = settings.conn_limit;
        "num_threads" = settings.threads;
        "item_size_max" = settings.limits.value_len_bytes;
        "verbosity" = 0;
        "binding_protocol" = "auto-negotiate";
        "lru_crawler" = "no";
        "flush_enabled" = if settings.flush_enabled { "yes" } else { "no" };
    }
    // Clients expect exactly three words in a STAT line, so an empty setting is shown as NULL, as memcached
    // does.
    stats.extend(settings.options.iter().map(|(name, value)| {
        let value = if value.is_empty() { "NULL" } else { value };
        (name.clone(), value.to_owned())
    }));
    stats
}

/// The MD5 of a configuration's JSON, in hexadecimal.
pub(crate) fn config_digest(config: &Config) -> String {
    md5_of(&config.definition.to_json().to_string())
}

#[cfg(test)]
mod tests {
    use super::{result_of_error, result_of_reply, results};
    use crate::wire::failure::UpstreamError;
    use crate::wire::reply::Kind;

    #[test]
    fn results_of_servers_have_the_words_that_mcrouters_exporter_reads() {
        let counted = Kind::ALL.map(|kind| (result_of_reply(kind), 1));
        let failed = UpstreamError::ALL.map(|error| (result_of_error(error), 1));
        let line = results(counted.into_iter().chain(failed));
        let found: Vec<&str> = line
            .trim_start_matches("; ")
            .split(' ')
            .map(|part| part.split_once(':').expect("a number").0)
            .collect();
        for word in
            "deleted touched found notfound notstored stored exists timeout connect_timeout tko remote_error"
                .split(' ')
        {
            assert_eq!(
                found.iter().filter(|result| **result == word).count(),
                1,
                "{word} in {line}"
            );
        }
        assert!(
            line.contains("notfound:2 "),
            "misses of gets and of deletes: {line}"
        );
        assert_eq!(results([("found", 0)].into_iter()), "");
    }
}
