//! Metrics of the process, its configuration, changes of servers, DNS and TLS.

use std::sync::atomic::Ordering::Relaxed;

use service::exposition::Exposition;
use service::metrics;

use control::shared::Shared;

pub(super) fn process(page: &mut Exposition, shared: &Shared) {
    let process = service::system::own_usage().unwrap_or_default();
    metrics! { page;
        gauge "router_build_info" by "version" = [(service::version(), 1)], "Always 1. The label has the version of Hearth";
        gauge "router_uptime_seconds" = shared.proxy.settings.started.elapsed().as_secs(), "Time since the start";
        gauge "process_resident_memory_bytes" = process.resident_bytes, "Resident memory";
        counter "process_cpu_seconds_total" = (process.user + process.system).as_secs_f64(), "CPU time, user and system";
    }
}

pub(super) fn configuration(page: &mut Exposition, shared: &Shared) {
    let status = shared.proxy.status.lock().clone();
    let config = shared.proxy.config.load();
    let progress = shared.change.progress.borrow().clone();
    let moving = &shared.change.moving;
    let tls = shared.proxy.settings.tls.last_reload();
    let (lookups, failures) = shared.names.counts();
    let standings = shared.names.standings();
    metrics! { page;
        gauge "router_config_epoch" = config.epoch, "Number of the current configuration. It grows with each change";
        counter "router_config_failures_total" = status.failures, "Configurations that were refused because of an error";
        gauge "router_config_last_success_timestamp_seconds" = status.last_success_unix,
            "Unix time at which the current configuration was read";
        gauge "router_config_rejected" = u8::from(status.last_error.is_some()),
            "1 if the newest configuration has an error and the router uses an older one";
        counter "router_ejections_total" = shared.ejections.load(Relaxed),
            "Times a server was removed from the key placement because it kept failing (auto_eject_hosts)";
        counter "router_servers_cleaned_total" = shared.change.cleaned.load(Relaxed),
            "Times the router deleted stale values of moved keys from a server";
        gauge "router_servers_unclean" = progress.unclean,
            "Servers that may still hold stale values of moved keys. Clients do not read these values";
        gauge "router_ready" = u8::from(shared.why_unready().is_none()),
            "1 if the router serves, 0 while its list of servers is unknown or may be outdated";
        gauge "router_differing_routers" = shared.proxy.server_lists.differing_routers(),
            "Routers that use the same servers with another server list, for longer than --rollout-time";
        gauge "router_resize_phase" = progress.phase as u64,
            "Phase of the current resize: 0 none, 1 fence, 2 pull, 3 settle";
        gauge "router_change_needs_force" = u8::from(shared.delays().iter().any(|delay| delay.needs_force)),
            "1 while a resize waits for an operator to confirm it with \"force\": true";
        counter "router_resize_requests_total" by "answer" =
            [("new", &moving.new), ("old", &moving.old), ("miss", &moving.nobody)].map(|(by, count)| (by, count.load(Relaxed))),
            "Gets of keys that are moving: answered by the new server, by the old server, or missed";
        counter "router_copies_total" by "outcome" =
            [("stored", &moving.stored), ("refused", &moving.refused), ("failed", &moving.failed), ("cold", &moving.cold)]
                .map(|(outcome, count)| (outcome, count.load(Relaxed))),
            "Items migrated to their new server. refused: a client has written the key. cold: the server is full of items that were used more recently";
        counter "router_copied_bytes_total" = moving.copied_bytes.load(Relaxed), "Size of the items migrated to new servers";
        counter "router_dns_lookups_total" = lookups, "DNS lookups of server names";
        counter "router_dns_failures_total" = failures,
            "DNS lookups that failed. The router keeps using the last known addresses";
        gauge "router_dns_names_unresolved" = standings.iter().filter(|(.., found)| found.is_none()).count(),
            "Server names that DNS has never resolved";
        counter "router_tls_reloads_total" = tls.reloads.load(Relaxed),
            "Times changed certificates were loaded";
        counter "router_tls_reload_failures_total" = tls.failures.load(Relaxed),
            "Times changed certificates had an error. The router keeps using the old ones";
        gauge "router_tls_certificates_bad" = u8::from(tls.last_error.lock().is_some()),
            "1 if the certificate or key files have an error and the router uses older ones";
    }
    let help =
        "1 while a server is removed from the key placement because it kept failing (auto_eject_hosts)";
    page.metric("router_server_ejected", "gauge", help);
    let out = shared.ejected.load();
    for view in config.pools.iter().filter(|view| view.pool.eject.is_some()) {
        let pool = &view.pool.name;
        let out = out.get(&view.pool.name);
        for server in &view.pool.servers {
            let is_out = out.is_some_and(|out| out.contains(&server.name));
            let labels = [("pool", pool.as_str()), ("server", &server.name)];
            page.record(&labels, u8::from(is_out));
        }
    }
    let expiry = "router_tls_certificate_expiry_timestamp_seconds";
    page.metric(
        expiry,
        "gauge",
        "Unix time at which the router's certificate expires",
    );
    for (to, file, end) in shared.proxy.settings.tls.ends() {
        page.record(&[("to", to), ("file", &file.display().to_string())], end);
    }
    let handshakes = shared.proxy.settings.tls.handshakes();
    let help = "TLS handshakes with clients and servers, by result";
    page.metric("router_tls_handshakes_total", "counter", help);
    for (with, count) in [("clients", &handshakes.clients), ("servers", &handshakes.servers)] {
        for (result, counter) in [("made", &count.made), ("failed", &count.failed)] {
            let labels = [("with", with), ("result", result)];
            page.record(&labels, counter.load(Relaxed));
        }
    }
}
