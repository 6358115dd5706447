//! Metrics with the names of mcrouter_exporter, so that its dashboards keep working.

use servers::health::ServerState;
use service::exposition::Exposition;
use service::metrics;

use super::by::By;
use control::shared::Shared;
use proxy::counters::ConnectionCounters;
use proxy::counters::recent::Rated;
use proxy::stats;
use proxy::stats::results::Figures;
use proxy::wire::failure::UpstreamError;
use proxy::wire::reply::Kind;

pub(super) fn mcrouter(page: &mut Exposition, shared: &Shared, servers: &By<'_>) {
    let Figures {
        commands,
        replies: results,
        failed,
        requests,
        failovers,
    } = Figures::read(&shared.proxy);
    let results = [&results[..], &failed].concat();
    let total = |&(name, rated): &(&'static str, Rated)| (name, rated.count);
    let rate = |&(name, rated): &(&'static str, Rated)| (name, rated.per_second);
    let is = |wanted: &[ServerState], name: &str| wanted.contains(&shared.proxy.registry.state(name));
    let count = |wanted: &[ServerState]| servers.groups.iter().filter(|(name, _)| is(wanted, name)).count();
    let only = |wanted: ServerState| {
        servers
            .groups
            .iter()
            .map(move |(name, _)| (*name, u8::from(is(&[wanted], name))))
    };
    let all: Vec<&ConnectionCounters> = servers
        .groups
        .iter()
        .flat_map(|(_, counted)| counted.clone())
        .collect();
    let replies = |kind| servers.sum(|c| c.counters.results(kind));
    let status = shared.proxy.status.lock().clone();
    metrics! { page;
        gauge "mcrouter_up" = 1, "Always 1 while the router runs";
        gauge "mcrouter_clients" = shared.proxy.registry.sum(|worker| worker.connections_open.get()), "Open client connections";
        counter "mcrouter_command_count" by "cmd" = commands.iter().map(total), "Requests of clients, by command";
        gauge "mcrouter_commands" by "cmd" = commands.iter().map(rate),
            "Requests of clients per second, by command. Average of the last 4 minutes";
        counter "mcrouter_result_count" by "reply" = results.iter().map(total),
            "Replies to clients by result, and requests that have failed at a server. A get counts once for each key. The result `error` is the sum of all errors";
        gauge "mcrouter_results" by "reply" = results.iter().map(rate),
            "Replies and failed requests per second, by result. Average of the last 4 minutes";
        counter "mcrouter_result_all_count" by "reply" = failed.iter().map(total), "Requests that have failed at a server, by result";
        gauge "mcrouter_result_all" by "reply" = failed.iter().map(rate),
            "Requests per second that have failed at a server, by result. Average of the last 4 minutes";
        counter "mcrouter_request_count" by "type" = requests.iter().map(total),
            "Requests of clients that were sent on, that were answered, and that have ended in success or in an error";
        gauge "mcrouter_request" by "type" = requests.iter().map(rate),
            "Requests of clients per second that were sent on, answered, successful or failed. Average of the last 4 minutes";
        counter "mcrouter_asynclog_requests" = shared.proxy.invalidations.enqueued(),
            "Deletes that a server missed. The router sends them when the server is back";
        counter "mcrouter_result_failover" by "reply" = failovers.iter().map(total),
            "Requests that were sent to another server after an error";
        gauge "mcrouter_servers" by "state" = [
            ("new", count(&[ServerState::New])),
            ("up", count(&[ServerState::Up])),
            ("closed", count(&[ServerState::Closed])),
            ("down", count(&[ServerState::SoftTko, ServerState::HardTko])),
        ], "Servers, by state";
        gauge "mcrouter_duration_us" = shared.proxy.registry.recent_duration_us(),
            "Reply time of all servers. Moving average of about 64 requests of each thread";
        gauge "mcrouter_proxy_reqs_processing" = all.iter().map(|c| c.counters.inflight()).sum::<u64>(),
            "Requests that wait for a server's reply";
        gauge "mcrouter_proxy_reqs_waiting" = shared.proxy.registry.sum(|worker| worker.suspended_requests.get()),
            "Requests in progress that need more than one server";
        counter "mcrouter_dev_null_requests" = shared.proxy.registry.sum(|worker| worker.dev_null.get()),
            "Requests that a NullRoute answered";
        gauge "mcrouter_config_last_success" = status.last_success_unix, "Unix time at which the current configuration was read";
        counter "mcrouter_config_failures" = status.failures, "Configurations that were refused because of an error";

        gauge "mcrouter_server_proxy_reqs_processing" by "server" = servers.sum(|c| c.counters.inflight()),
            "Requests that wait for a reply of this server";
        gauge "mcrouter_server_memcached_found_count" by "server" = servers.sum(|c| c.counters.results(Kind::Hit)),
            "Keys that this server has returned when it was asked first";
        gauge "mcrouter_server_memcached_not_found_count" by "server" =
            servers.sum(|c| c.counters.results(Kind::Miss) + c.counters.results(Kind::NotFound)),
            "Keys that this server has lacked, in gets and other commands";
        gauge "mcrouter_server_memcached_stored_count" by "server" =
            servers.sum(|c| c.counters.results(Kind::Stored)), "Values stored on this server";
        gauge "mcrouter_server_memcached_not_stored_count" by "server" = replies(Kind::NotStored),
            "Values that this server did not store because of their condition";
        gauge "mcrouter_server_memcached_exists_count" by "server" = replies(Kind::Exists),
            "Stores that this server refused because the item had another cas unique";
        gauge "mcrouter_server_memcached_deleted_count" by "server" = replies(Kind::Deleted), "Items deleted on this server";
        gauge "mcrouter_server_memcached_touched_count" by "server" = replies(Kind::Touched), "Items touched on this server";
        gauge "mcrouter_server_memcached_timeout_count" by "server" =
            servers.sum(|c| c.counters.failed_keys(UpstreamError::Timeout)), "Requests that this server did not answer in time";
        gauge "mcrouter_server_memcached_connect_timeout_count" by "server" =
            servers.sum(|c| c.counters.failed_keys(UpstreamError::Connect)), "Requests that failed because the connection could not be opened";
        gauge "mcrouter_server_memcached_remote_error_count" by "server" =
            servers.sum(|c| c.counters.results(Kind::ServerError)), "Errors returned by this server";
        gauge "mcrouter_server_duration_us" by "server" =
            servers.groups.iter().map(|(name, counted)| (*name, stats::recent_duration_us(counted))),
            "Reply time of this server. Moving average of about 16 requests of each connection";
        gauge "mcrouter_server_memcached_soft_tko" by "server" = only(ServerState::SoftTko), "1 while the server is marked down after timeouts";
        gauge "mcrouter_server_memcached_hard_tko" by "server" = only(ServerState::HardTko),
            "1 while the server is marked down because it refuses connections";
    }
}
