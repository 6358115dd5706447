//! Finds servers whose address a configuration spells in another way than the one before it, such as `localhost` for
//! `127.0.0.1`. They are the same servers, and keep their items.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use discovery::table::Table;
use servers::server::unpinned;

use proxy::route::tree::Config;

/// Maps each server address that only `old` has to the address in `new` that resolves to the same IP addresses
/// and port.
pub(super) fn between(old: &Config, new: &Config) -> BTreeMap<String, String> {
    let before = places(old);
    let after = places(new);
    let gone = before
        .iter()
        .filter(|(from, place)| !after.contains_key(*from) && !place.is_empty());
    let renamed = gone.filter_map(|(from, place)| {
        let mut new = after.iter().filter(|(to, _)| !before.contains_key(*to));
        let (to, _) = new.find(|(_, other)| *other == place)?;
        Some((from.clone(), to.clone()))
    });
    renamed.collect()
}

/// Like [`between`], without the addresses of `old` that now resolve elsewhere. Their IP address may have gone to a new
/// server.
pub(super) fn still_resolving(old: &Config, new: &Config, names: &Table) -> BTreeMap<String, String> {
    let mut renames = between(old, new);
    let before = places(old);
    renames.retain(|from, _| {
        let host = from.rsplit_once(':').map_or(&from[..], |(host, _)| host);
        let now = names.addresses(host, before[from][0].port());
        unpinned(from).is_none() && now.iter().any(|at| before[from].contains(at))
    });
    renames
}

fn places(config: &Config) -> BTreeMap<String, &[SocketAddr]> {
    let servers = config.servers();
    servers
        .map(|(_, server)| (server.address.to_string(), server.at.as_slice()))
        .collect()
}
