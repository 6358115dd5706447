//! Parses a pool's server list and expands entries that stand for several servers.

use std::sync::Arc;
use std::time::Duration;

use ahash::AHashMap;
use config_file::error::ConfigError;
use discovery::table::{Query, literal};
use serde_json::Value;
use servers::server::{Address, FailureReply, Listed, Server, SetErrors, Source};
use servers::tls::{ServerTls, Verification};

use super::check::Checker;
use super::pool_settings::{SecurityMechanism, TlsSettings};
use crate::route::engine::Blueprint;
use crate::route::pool::announced::SrvWeights;

/// The settings that all servers of a pool share.
pub(super) struct PoolDefaults {
    /// The TLS settings, if the pool uses TLS.
    pub tls: Option<ServerTls>,
    /// The TLS settings for a server whose own entry enables TLS.
    pub tls_if_written: ServerTls,
    /// The name in the certificates of servers that `dns+NAME` has found, and that a record lists by IP address.
    pub certified: Option<String>,
    pub server_timeout: Duration,
    pub connect_timeout: Duration,
    pub get_errors: FailureReply,
    pub set_errors: SetErrors,
    pub connections: usize,
    /// A port that overrides every server's own port.
    pub port: Option<u16>,
}

/// An entry of a pool's server list: a server, or a route in its place.
pub(super) enum Listing {
    /// A server and its zone.
    Server(Arc<Server>, Option<String>),
    Route(Blueprint),
}

/// The entries of a pool's server list, collected while the configuration is read.
#[derive(Default)]
pub(super) struct Servers {
    pub all: Vec<Listing>,
    /// Whether the list has discovery entries, so that the number of servers can change.
    pub vary: bool,
    by_name: AHashMap<String, Arc<Server>>,
    /// Each server's weight from DNS SRV records.
    weights: Vec<Option<u16>>,
}

impl Servers {
    /// The servers' SRV weights, if all have one and they differ.
    pub(super) fn announced(&self) -> Option<SrvWeights> {
        SrvWeights::of(self.weights.iter().copied())
    }
}

/// One server's own settings, before the pool's shared settings are applied.
struct ServerEntry {
    name: String,
    address: Address,
    tls: Option<bool>,
    /// The name that the server's certificate must contain, if it differs from the address.
    certified: Option<String>,
    /// The weight from the server's SRV record.
    weight: Option<u16>,
    zone: Option<String>,
}

/// Replaces or adds the port in a server entry.
fn with_port(written: &str, port: u16) -> String {
    let host_from = written.find('=').map_or(0, |at| at + 1);
    let (name, address) = written.split_at(host_from);
    let names_ports = |prefix: &str| prefix != "dns+" && address.starts_with(prefix);
    if address.starts_with("unix:") || Source::PREFIXES.into_iter().any(names_ports) {
        return written.to_owned();
    }
    let host_end = address
        .find(']')
        .map_or_else(|| address.find(':').unwrap_or(address.len()), |at| at + 1);
    let (host, rest) = address.split_at(host_end);
    let rest = rest.strip_prefix(':').unwrap_or_default();
    let rest = rest.trim_start_matches(|c: char| c.is_ascii_digit());
    format!("{name}{host}:{port}{rest}")
}

impl<'v> Checker<'v> {
    /// Reads the `servers` list of a pool.
    pub(super) fn read_servers(
        &mut self,
        list: &[Value],
        alike: &PoolDefaults,
    ) -> Result<Servers, ConfigError> {
        let mut servers = Servers::default();
        for (place, written) in list.iter().enumerate() {
            self.within(&format!(".servers[{place}]"), |checker| {
                checker.read_server(written, alike, &mut servers)
            })?;
        }
        Ok(servers)
    }

    fn read_server(
        &mut self,
        written: &Value,
        alike: &PoolDefaults,
        servers: &mut Servers,
    ) -> Result<(), ConfigError> {
        let Some(written) = written.as_str().map(str::trim) else {
            if written.get("type").is_none() {
                return Err(ConfigError::here("expected a server, such as \"10.0.0.1:11211\""));
            }
            servers.weights.push(None);
            servers.all.push(Listing::Route(self.route(written)?));
            return Ok(());
        };
        let listed = match alike.port {
            Some(port) => Listed::read(&with_port(written, port)),
            None => Listed::read(written),
        };
        let listed = listed.map_err(ConfigError::here)?;
        let one = matches!(listed, Listed::One(_));
        servers.vary |= !one;
        for mut found in self.stands_for(listed) {
            let known = servers.by_name.get(&found.name).cloned();
            if known.is_some() && !one {
                // Skip a discovered server whose name is already in the list.
                continue;
            }
            servers.weights.push(found.weight);
            let zone = found.zone.take();
            let server = self.server(found, alike)?;
            let server = match known {
                // mcrouter allows a server to be listed twice. With a hash by index, it gets two shares of
                // the keys.
                Some(known) if *known == server => known,
                Some(_) => {
                    let why = format!("server name {:?} is given twice in this pool", server.name);
                    return Err(ConfigError::here(why));
                }
                None => Arc::new(server),
            };
            servers.by_name.insert(server.name.clone(), Arc::clone(&server));
            servers.all.push(Listing::Server(server, zone));
        }
        Ok(())
    }

    /// Expands an entry into the servers currently known for it.
    fn stands_for(&mut self, listed: Listed) -> Vec<ServerEntry> {
        match listed {
            Listed::One(server) => vec![ServerEntry {
                name: server.name,
                address: server.address,
                tls: server.tls,
                certified: None,
                weight: None,
                zone: server.zone,
            }],
            Listed::Several { source, tls, zone } => {
                let certified = match &source {
                    Source::Addresses { host, .. } => Some(host.clone()),
                    _ => None,
                };
                let members = self.live.names.members(&source).iter();
                let members = members.filter(|member| !member.is_leaving);
                let found = members.map(|member| ServerEntry {
                    name: member.name.clone(),
                    address: Address::Tcp(member.address.clone()),
                    tls,
                    certified: certified.clone(),
                    weight: member.weight,
                    zone: zone.clone().or_else(|| member.zone.clone()),
                });
                let found = found.collect();
                self.queries.insert(Query::Members(source));
                found
            }
        }
    }

    /// Adds a DNS query for `host`, unless it is an IP address.
    fn want_address(&mut self, host: &str) {
        if literal(host).is_none() {
            self.queries.insert(Query::Host(host.to_owned()));
        }
    }

    fn server(&mut self, found: ServerEntry, alike: &PoolDefaults) -> Result<Server, ConfigError> {
        servers::server::check_name(&found.name).map_err(ConfigError::here)?;
        servers::server::check_name(&found.address.to_string()).map_err(ConfigError::here)?;
        let at = match &found.address {
            Address::Tcp(address) => {
                self.want_address(found.address.host());
                self.live.resolve(address)
            }
            Address::Unix(_) => Vec::new(),
        };
        // A member's options decide how it connects. Its stored lists can still have `:ascii:tls`.
        let wanted = found.tls.unwrap_or(alike.tls.is_some())
            && matches!(found.address, Address::Tcp(_))
            && self.live.secure.member_token().is_none();
        let tls = wanted.then(|| {
            let tls = alike.tls.as_ref().unwrap_or(&alike.tls_if_written);
            let of_pool = || {
                if literal(found.address.host()).is_some() {
                    alike.certified.clone()
                } else {
                    None
                }
            };
            ServerTls {
                name: tls.name.clone().or(found.certified).or_else(of_pool),
                ..tls.clone()
            }
        });
        if let Some(tls) = &tls {
            if tls.verify == Verification::Identity && tls.files.ca.is_none() {
                let why = "TLS to servers needs CA certificates that verify them: add --tls-ca FILE, or \"tls_ca\" in the pool";
                return Err(ConfigError::here(why));
            }
            let prepared = self.live.secure.prepare(&tls.files);
            prepared.map_err(ConfigError::here)?;
        }
        Ok(Server {
            name: found.name,
            address: found.address,
            at,
            tls,
            server_timeout: alike.server_timeout,
            connect_timeout: alike.connect_timeout,
            get_errors: alike.get_errors,
            set_errors: alike.set_errors,
            connections: alike.connections,
        })
    }

    /// Returns the pool's TLS settings twice: first only if the pool enables TLS, then unconditionally for
    /// servers that enable it themselves.
    pub(super) fn tls_of(&self, given: TlsSettings) -> Result<(Option<ServerTls>, ServerTls), ConfigError> {
        let mechanism = given.security_mech;
        let wanted = mechanism.map_or(given.use_ssl, |mechanism| mechanism != SecurityMechanism::Plain);
        let mut tls = self.defaults.tls.clone();
        tls.name = given.tls_server_name.or(tls.name);
        tls.verify = match given.tls_insecure_skip_verify {
            Some(true) => Verification::Nothing,
            Some(false) => Verification::Identity,
            None => tls.verify,
        };
        let named = match (&given.tls_ca, &given.tls_cert, &given.tls_key) {
            (_, Some(_), None) | (_, None, Some(_)) => {
                return Err(self.error_in("tls_cert", "\"tls_cert\" and \"tls_key\" go together"));
            }
            (Some(_), ..) => Some("tls_ca"),
            (None, Some(_), _) => Some("tls_cert"),
            (None, None, _) => None,
        };
        tls.files.ca = given.tls_ca.or(tls.files.ca);
        tls.files.cert = given.tls_cert.or(tls.files.cert);
        tls.files.key = given.tls_key.or(tls.files.key);
        if let Some(key) = named {
            // Load the files now, so that an error points to the setting that names them.
            let prepared = self.live.secure.prepare(&tls.files);
            prepared.map_err(|why| self.error_in(key, why.to_string()))?;
        }
        Ok((wanted.then(|| tls.clone()), tls))
    }
}

#[cfg(test)]
mod tests {
    use super::with_port;

    #[test]
    fn a_pools_port_takes_the_place_of_its_servers_ports() {
        for (written, expected) in [
            ("cache1", "cache1:7"),
            ("cache1:11211", "cache1:7"),
            ("n1=cache1:11211:ascii:plain", "n1=cache1:7:ascii:plain"),
            ("[::1]:11211", "[::1]:7"),
            ("[::1]", "[::1]:7"),
            ("unix:/run/m.sock", "unix:/run/m.sock"),
        ] {
            assert_eq!(with_port(written, 7), expected);
        }
    }
}
