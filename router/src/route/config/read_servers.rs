//! The servers of a pool: how each is reached, and the names that stand for one or several.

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

/// What is the same for all servers of a pool.
pub(super) struct PoolDefaults {
    /// How they are spoken to over TLS, if they are.
    pub tls: Option<ServerTls>,
    /// The same for a server that says so itself.
    pub tls_if_written: ServerTls,
    pub server_timeout: Duration,
    pub connect_timeout: Duration,
    pub get_errors: FailureReply,
    pub set_errors: SetErrors,
    pub connections: usize,
    /// Instead of their own ports.
    pub port: Option<u16>,
}

/// What stands in a pool's list of servers: one of them, or what stands for one.
pub(super) enum Listing {
    Server(Arc<Server>),
    Route(Blueprint),
}

/// A pool's servers.
#[derive(Default)]
pub(super) struct Servers {
    pub all: Vec<Listing>,
    /// Whether there are names among them that stand for now more, now fewer.
    pub vary: bool,
    by_name: AHashMap<String, Arc<Server>>,
    /// As DNS announces them.
    weights: Vec<Option<u16>>,
}

impl Servers {
    /// What DNS says of their weights.
    pub(super) fn announced(&self) -> Option<SrvWeights> {
        SrvWeights::of(self.weights.iter().copied())
    }
}

/// One server, before what it shares with the others of its pool.
struct ServerEntry {
    name: String,
    address: Address,
    tls: Option<bool>,
    /// The name that its certificate has to bear, if that is not its address.
    certified: Option<String>,
    /// As DNS announces it.
    weight: Option<u16>,
}

/// A server as it is written, with another port, or with one at all.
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
    /// Reads a list of servers.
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
        for found in self.stands_for(listed) {
            let known = servers.by_name.get(&found.name).cloned();
            if known.is_some() && !one {
                // The name of a server that stands there by itself too.
                continue;
            }
            servers.weights.push(found.weight);
            let server = self.server(found, alike)?;
            let server = match known {
                // mcrouter takes a server twice: where keys go by position it has two shares.
                Some(known) if *known == server => known,
                Some(_) => {
                    let why = format!("server name {:?} is given twice in this pool", server.name);
                    return Err(ConfigError::here(why));
                }
                None => Arc::new(server),
            };
            servers.by_name.insert(server.name.clone(), Arc::clone(&server));
            servers.all.push(Listing::Server(server));
        }
        Ok(())
    }

    /// The servers that an entry stands for, as far as that is known.
    fn stands_for(&mut self, listed: Listed) -> Vec<ServerEntry> {
        match listed {
            Listed::One(server) => vec![ServerEntry {
                name: server.name,
                address: server.address,
                tls: server.tls,
                certified: None,
                weight: None,
            }],
            Listed::Several { source, tls } => {
                let certified = match &source {
                    Source::Addresses { host, .. } => Some(host.clone()),
                    _ => None,
                };
                let members = self.defaults.live.names.members(&source).iter();
                let members = members.filter(|member| !member.is_leaving);
                let found = members.map(|member| ServerEntry {
                    name: member.name.clone(),
                    address: Address::Tcp(member.address.clone()),
                    tls,
                    certified: certified.clone(),
                    weight: member.weight,
                });
                let found = found.collect();
                self.queries.insert(Query::Members(source));
                found
            }
        }
    }

    /// Has `host` asked for, unless it is an address.
    fn want_address(&mut self, host: &str) {
        if literal(host).is_none() {
            self.queries.insert(Query::Host(host.to_owned()));
        }
    }

    fn server(&mut self, found: ServerEntry, alike: &PoolDefaults) -> Result<Server, ConfigError> {
        servers::server::check_name(&found.name).map_err(ConfigError::here)?;
        servers::server::check_name(&found.address.to_string()).map_err(ConfigError::here)?;
        let at = match &found.address {
            Address::Tcp(address) => match address.rsplit_once(':') {
                Some((host, port)) => {
                    self.want_address(host);
                    // Ports have been read before.
                    self.defaults
                        .live
                        .names
                        .addresses(host, port.parse().unwrap_or_default())
                }
                None => Vec::new(),
            },
            Address::Unix(_) => Vec::new(),
        };
        let wanted = found.tls.unwrap_or(alike.tls.is_some()) && matches!(found.address, Address::Tcp(_));
        let tls = wanted.then(|| {
            let tls = alike.tls.as_ref().unwrap_or(&alike.tls_if_written);
            ServerTls {
                name: tls.name.clone().or(found.certified),
                ..tls.clone()
            }
        });
        if let Some(tls) = &tls {
            if tls.verify == Verification::Identity && tls.files.ca.is_none() {
                let why = "TLS to servers needs CA certificates that verify them: add --tls-ca FILE, or \"tls_ca\" in the pool";
                return Err(ConfigError::here(why));
            }
            let prepared = self.defaults.live.secure.prepare(&tls.files);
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

    /// How a pool wants its servers spoken to over TLS, if it does; and how it would.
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
            // What is wrong with the files is told where they are named.
            let prepared = self.defaults.live.secure.prepare(&tls.files);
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
