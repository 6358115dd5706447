//! The commands that the router answers itself: `version`, `stats` and admin commands.

use protocol::encode::response as lines;
use protocol::{AdminVerb, Request};
use rustix::process::{Signal, getpid, kill_process};
use servers::tls::ReloadMode;

use super::merged_stats;
use crate::server_lists::{VersionBy, advertised};
use crate::settings::Advertise;
use crate::stats;
use crate::wire::ids::ClientId;
use crate::worker::Core;

/// Returns the reply to a command that the router answers without asking a server.
pub(crate) fn answer(core: &Core, client: ClientId, request: &Request<'_>) -> Vec<u8> {
    match request {
        // Return a single word, because clients parse the whole line as a version number.
        // `get __mcrouter__.version` identifies the router.
        Request::Version => format!("VERSION {}\r\n", core.settings.version_string).into_bytes(),
        Request::Verbosity(_) => lines::OK.to_vec(),
        Request::Stats(group) => stats(core, group),
        Request::Admin(admin) if admin.verb == AdminVerb::Config => cluster(core, client, admin.args),
        Request::Admin(admin) if admin.verb == AdminVerb::RefreshCerts => refresh_certs(core),
        Request::Admin(admin) if admin.verb == AdminVerb::Shutdown => shutdown(core),
        _ => lines::ERROR.to_vec(),
    }
}

/// Handles `shutdown`. On success there is no reply, and the connection just closes.
fn shutdown(core: &Core) -> Vec<u8> {
    if !core.settings.shutdown_enabled {
        return b"ERROR: shutdown not enabled\r\n".to_vec();
    }
    match kill_process(getpid(), Signal::TERM) {
        Ok(()) => Vec::new(),
        Err(error) => format!("SERVER_ERROR {error}\r\n").into_bytes(),
    }
}

/// Reloads the TLS certificates now, without waiting for the automatic reload.
fn refresh_certs(core: &Core) -> Vec<u8> {
    match core.settings.tls.reread(ReloadMode::Always) {
        Ok(()) => lines::OK.to_vec(),
        Err(why) => format!("SERVER_ERROR {why}\r\n").into_bytes(),
    }
}

/// Handles `config get cluster`, ElastiCache's auto discovery. It returns a version, and what `--advertise` names.
fn cluster(core: &Core, client: ClientId, args: &[u8]) -> Vec<u8> {
    if args != b"get cluster" {
        return lines::ERROR.to_vec();
    }
    let shared = &core.shared;
    let addresses = match &core.settings.advertise {
        Advertise::Servers => None,
        Advertise::Addresses(addresses) => Some(addresses.clone()),
        Advertise::Routers => {
            let client = core.sessions.clients.get(client);
            let reached = client.and_then(|client| client.socket.tcp()?.local_addr().ok());
            let view = shared.cluster.as_ref().map(|cluster| cluster.asked_view());
            Some(advertised::routers(reached, &shared.addresses, view.as_deref()))
        }
    };
    let rings = shared.cluster.as_ref().map(|cluster| cluster.rings.lock());
    let by = match (&shared.cluster, &rings) {
        (_, Some(rings)) if !rings.is_empty() => VersionBy::Cluster(rings),
        (Some(cluster), _) if cluster.may_have_rings() => VersionBy::Unknown,
        _ => VersionBy::ThisRouter,
    };
    let (version, servers) = match addresses {
        Some(addresses) => shared.server_lists.advertised(addresses, &by),
        None => shared.server_lists.published(&core.config, &by),
    };
    let list = format!("{version}\n{servers}\n");
    format!("CONFIG cluster 0 {}\r\n{list}\r\nEND\r\n", list.len()).into_bytes()
}

pub(super) fn stats(core: &Core, group: &[u8]) -> Vec<u8> {
    let words: Vec<&[u8]> = group
        .split(|byte| *byte == b' ')
        .filter(|word| !word.is_empty())
        .collect();
    let list = match words.first().copied() {
        // `stats cmd-error` returns the error counts by kind. mcrouter leaves this group empty.
        Some(b"cmd-error") => stats::errors(&core.shared),
        // In mcrouter, `stats external` returns the statistics of an embedding program. This router has none.
        Some(b"external") => Vec::new(),
        Some(b"servers") => stats::servers(&core.shared, stats::ServerFilter::All),
        Some(b"suspect_servers") => stats::servers(&core.shared, stats::ServerFilter::Suspect),
        Some(b"hotkeys") => stats::hot_keys(&core.shared),
        Some(b"settings") => stats::settings(&core.shared),
        Some(b"version") => vec![("version".to_owned(), core.settings.version_string.clone())],
        Some(b"reset") => {
            core.shared.registry.reset();
            return lines::RESET.to_vec();
        }
        _ => return lines::ERROR.to_vec(),
    };
    merged_stats::listed(list)
}
