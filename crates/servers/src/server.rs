//! A configured server: its address, its timeouts, and how its failures are reported to clients.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
#[cfg(any(test, feature = "testing"))]
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::tls::ServerTls;

// The router also uses this type for failed sets. The comment below is the text of the schema.
/// What a get returns if no server answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "GetErrors")]
pub enum FailureReply {
    /// A miss. The application reads its database, as after any other miss.
    Miss,
    /// SERVER_ERROR with the reason.
    Error,
    /// Only for a failed write. See [`Server::set_failure`].
    #[serde(skip)]
    NotStored,
}

/// The address of a cache server: a TCP host and port, or a Unix socket.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Address {
    /// `host:port`. The resolved addresses are in [`Server::at`].
    Tcp(String),
    Unix(PathBuf),
}

impl Address {
    /// Parses an [`Address`] from the text that its `Display` implementation writes.
    pub fn written(text: &str) -> Self {
        match text.strip_prefix("unix:") {
            Some(path) => Self::Unix(path.into()),
            None => Self::Tcp(text.to_owned()),
        }
    }

    /// The host name that the server's TLS certificate must contain.
    pub fn host(&self) -> &str {
        match self {
            Self::Tcp(address) => {
                let host = address
                    .rsplit_once(':')
                    .map_or(address.as_str(), |(host, _)| host);
                pinned_host(host).map_or(host, |(name, _)| name)
            }
            Self::Unix(_) => "",
        }
    }
}

/// Writes `HOST:PORT` as `HOST/IP:PORT`, which stands for one machine that has the name. A server has such an address
/// while it takes the place of another machine with the same name. In an IPv6 address, `-` stands for `:`.
pub fn pinned(address: &str, ip: IpAddr) -> String {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    format!("{host}/{}:{port}", ip.to_string().replace(':', "-"))
}

/// Undoes [`pinned`].
pub fn unpinned(address: &str) -> Option<(String, IpAddr)> {
    let (host, port) = address.rsplit_once(':')?;
    pinned_host(host).map(|(name, ip)| (format!("{name}:{port}"), ip))
}

fn pinned_host(host: &str) -> Option<(&str, IpAddr)> {
    let (name, ip) = host.split_once('/')?;
    Some((name, ip.replace('-', ":").parse().ok()?))
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => f.write_str(address),
            Self::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

/// A server with the settings of its pool. Equal servers share a connection, which stays open as long as the
/// configuration contains an equal server.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Server {
    /// The name that key placement uses.
    pub name: String,
    pub address: Address,
    /// The resolved addresses. Empty if the host name does not resolve.
    pub at: Vec<SocketAddr>,
    /// TLS settings, if connections to the server use TLS.
    pub tls: Option<ServerTls>,
    pub server_timeout: Duration,
    pub connect_timeout: Duration,
    pub get_errors: FailureReply,
    pub set_errors: SetErrors,
    /// Connections per worker to this server, at least one.
    pub connections: usize,
}

impl Server {
    /// How a failed set or delete is reported. The caller must have added the pending delete of its key.
    pub const fn set_failure(&self) -> FailureReply {
        match self.set_errors {
            SetErrors::Error => FailureReply::Error,
            SetErrors::NotStored | SetErrors::Miss => FailureReply::NotStored,
        }
    }

    /// How a failed write is reported that is neither a set nor a delete.
    pub const fn change_failure(&self) -> FailureReply {
        match self.set_errors {
            SetErrors::Error | SetErrors::NotStored => FailureReply::Error,
            SetErrors::Miss => FailureReply::NotStored,
        }
    }
}

#[cfg(any(test, feature = "testing"))]
impl Server {
    /// A server from `[NAME=]HOST:PORT`, with default settings.
    pub fn for_tests(written: &str) -> Arc<Self> {
        let NamedAddress { name, address, .. } = NamedAddress::read(written).expect("a server");
        Arc::new(Self {
            name,
            address,
            at: Vec::new(),
            tls: None,
            server_timeout: Duration::from_secs(1),
            connect_timeout: Duration::from_secs(1),
            get_errors: FailureReply::Miss,
            set_errors: SetErrors::Error,
            connections: 1,
        })
    }
}

/// A server as written in the configuration: `[NAME=]HOST:PORT[@ZONE]` or `[NAME=]unix:/PATH`. mcrouter's
/// `:ascii:plain` may follow the port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedAddress {
    pub name: String,
    pub address: Address,
    /// Whether to use TLS, if the entry specifies it.
    pub tls: Option<bool>,
    pub zone: Option<String>,
}

impl NamedAddress {
    /// Parses one server of a configuration, such as `n1=cache.local:11211`.
    ///
    /// # Errors
    /// Returns a message for the user if the text is not a valid server.
    pub fn read(text: &str) -> Result<Self, String> {
        // Trim whitespace, because the name decides which keys a server gets.
        let text = text.trim();
        let (name, written) = match text.split_once('=') {
            Some((name, address)) => (Some(name.trim_end()), address.trim_start()),
            None => (None, text),
        };
        if name == Some("") {
            return Err(format!("{text:?} has an empty name before its '='"));
        }
        check_name(text)?;
        let (written, zone) = split_zone(written);
        let (address, tls) = read_address(written).map_err(|why| format!("{text:?}: {why}"))?;
        Ok(Self {
            name: name.map_or_else(|| address.to_string(), str::to_owned),
            address,
            tls,
            zone,
        })
    }
}

/// The longest name of a zone, as for a label in Kubernetes.
const ZONE_MAX_BYTES: usize = 63;

/// Reads the name of a zone. Letter case does not matter.
///
/// # Errors
/// A message for the user.
pub fn read_zone(text: &str) -> Result<String, String> {
    let zone = text.trim();
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    match (1..=ZONE_MAX_BYTES).contains(&zone.len()) && zone.bytes().all(is_allowed) {
        true => Ok(zone.to_ascii_lowercase()),
        false => Err(format!(
            "a zone has 1 to {ZONE_MAX_BYTES} letters, digits, dots, dashes or underscores, such as eu-west-1a"
        )),
    }
}

/// Splits `@ZONE` off an address. In a path or a key of etcd, `@` is an ordinary character.
fn split_zone(text: &str) -> (&str, Option<String>) {
    let may_have_zone = !text.starts_with("unix:") && !text.starts_with("etcd+");
    let parts = if may_have_zone {
        text.rsplit_once('@')
    } else {
        None
    };
    let parts = parts.and_then(|(address, zone)| Some((address.trim_end(), read_zone(zone).ok()?)));
    parts.map_or((text, None), |(address, zone)| (address, Some(zone)))
}

/// An entry in a pool's server list: one server, or a discovery source for several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Listed {
    /// `[NAME=]HOST:PORT`, `[NAME=]unix:/PATH`: one server.
    One(NamedAddress),
    /// All servers that a discovery source currently lists. `zone` overrides the zones that the source reports.
    Several {
        source: Source,
        tls: Option<bool>,
        zone: Option<String>,
    },
}

/// A source for server discovery.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// `dns+HOST:PORT`: a server for each address of the host.
    Addresses { host: String, port: u16 },
    /// `srv+NAME[:PORT]`: a server for each DNS SRV record of the name.
    Service(String),
    /// `k8s+NAMESPACE/SERVICE:PORT`: a server for each endpoint of a Kubernetes service. The port is a number, or a name that
    /// the service gives it.
    Endpoints {
        namespace: String,
        service: String,
        port: String,
    },
    /// `etcd+KEY`: a server list stored under that etcd key.
    Key(String),
    /// `gossip+NAME`: the servers that announce themselves in a cluster of that name.
    Cluster(String),
}

impl Source {
    /// Prefixes of the list entries that name a discovery source.
    pub const PREFIXES: [&str; 7] = [
        "dns+",
        "srv+",
        // Thanos and related tools use these two prefixes for SRV names. The second leaves targets
        // unresolved, as we do anyway.
        "dnssrv+",
        "dnssrvnoa+",
        "k8s+",
        "etcd+",
        "gossip+",
    ];

    /// Parses a discovery source and its TLS setting. `None` if `text` names a single server.
    fn read(text: &str) -> Option<Result<(Self, Option<bool>), String>> {
        let prefix = Self::PREFIXES
            .into_iter()
            .find(|prefix| text.starts_with(prefix))?;
        Some(Self::read_rest(prefix, &text[prefix.len()..]))
    }

    fn read_rest(prefix: &str, rest: &str) -> Result<(Self, Option<bool>), String> {
        let is_named = |name: &str| !name.is_empty();
        match prefix {
            "dns+" => {
                let (address, tls) = read_address(rest)?;
                let Address::Tcp(address) = address else {
                    return Err("expected dns+HOST:PORT".to_owned());
                };
                let parts = address.rsplit_once(':');
                let parts = parts.and_then(|(host, port)| Some((host.to_owned(), port.parse().ok()?)));
                let (host, port) = parts.ok_or("expected dns+HOST:PORT")?;
                Ok((Self::Addresses { host, port }, tls))
            }
            "k8s+" => {
                let expected = "expected k8s+NAMESPACE/SERVICE:PORT";
                let (namespace, rest) = rest.split_once('/').ok_or(expected)?;
                let mut parts = rest.split(':');
                let (service, port) = parts.next().zip(parts.next()).ok_or(expected)?;
                if ![namespace, service, port].into_iter().all(is_named) {
                    return Err(expected.to_owned());
                }
                let [namespace, service, port] = [namespace, service, port].map(str::to_owned);
                let endpoints = Self::Endpoints {
                    namespace,
                    service,
                    port,
                };
                Ok((endpoints, read_security(parts)?))
            }
            "etcd+" if is_named(rest) => Ok((Self::Key(rest.to_owned()), None)),
            "etcd+" => Err("expected etcd+KEY".to_owned()),
            "gossip+" => {
                let mut parts = rest.split(':');
                let cluster = parts.next().filter(|name| is_named(name));
                let cluster = cluster.ok_or("expected gossip+NAME")?;
                Ok((
                    Self::Cluster(gossip::cluster_name(cluster)?),
                    read_security(parts)?,
                ))
            }
            _ => {
                let mut parts = rest.split(':').peekable();
                let service = parts.next().filter(|name| is_named(name));
                let service = service.ok_or("expected srv+NAME")?;
                // An explicit port overrides the ports in the SRV records.
                let port = parts.next_if(|part| part.parse::<u16>().is_ok_and(|port| port > 0));
                let service = match port {
                    Some(port) => format!("{service}:{port}"),
                    None => service.to_owned(),
                };
                Ok((Self::Service(service), read_security(parts)?))
            }
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Addresses { host, port } => write!(f, "{host}:{port}"),
            Self::Service(name) | Self::Key(name) | Self::Cluster(name) => f.write_str(name),
            Self::Endpoints {
                namespace,
                service,
                port,
            } => write!(f, "{namespace}/{service}:{port}"),
        }
    }
}

impl Listed {
    /// Parses one entry of a server list.
    ///
    /// # Errors
    /// Returns a message for the user if the text is not a valid entry.
    pub fn read(text: &str) -> Result<Self, String> {
        let text = text.trim();
        check_name(text)?;
        if let Some((name, rest)) = text.split_once('=')
            && Source::read(rest.trim_start()).is_some()
        {
            return Err(format!("{text:?}: several servers cannot all be called {name:?}"));
        }
        let (source, zone) = split_zone(text);
        match Source::read(source) {
            Some(Ok((source, tls))) => Ok(Self::Several { source, tls, zone }),
            Some(Err(why)) => Err(format!("{text:?}: {why}")),
            None => NamedAddress::read(text).map(Self::One),
        }
    }
}

/// Rejects a server name that would break a line of `stats` or of the log, or would reveal a user name and
/// password there.
pub fn check_name(name: &str) -> Result<(), String> {
    if name.contains("://") && name.contains('@') {
        return Err("expected a name or HOST:PORT, found a URL with credentials".to_owned());
    }
    if name.contains(|letter: char| letter.is_control() || matches!(letter, '\u{2028}' | '\u{2029}')) {
        return Err(format!(
            "{name:?} contains a line end or another control character"
        ));
    }
    Ok(())
}

/// Parses mcrouter's optional `[:ascii[:plain]]` suffix of a server address. Returns whether to use TLS, if
/// the suffix says so.
fn read_security<'t>(mut parts: impl Iterator<Item = &'t str>) -> Result<Option<bool>, String> {
    match (parts.next().unwrap_or("ascii"), parts.next().unwrap_or("")) {
        ("ascii", "") => Ok(None),
        ("ascii", "plain") => Ok(Some(false)),
        ("ascii", "ssl" | "tls" | "fizz" | "ktls12") => Ok(Some(true)),
        ("ascii", security) => Err(format!(
            "connections of kind {security:?} are not supported, only plain and tls"
        )),
        (weight, _) if weight.parse::<f64>().is_ok() => Err(format!(
            "a weight ({weight}) cannot follow the port; write HOST:PORT, and set \"weights\" in the pool's \"hash\""
        )),
        (protocol, _) => Err(format!("protocol {protocol:?} is not supported, only ascii")),
    }
}

fn read_address(text: &str) -> Result<(Address, Option<bool>), String> {
    if let Some(path) = text.strip_prefix("unix:") {
        let path = path.split(':').next().unwrap_or_default();
        if !path.starts_with('/') {
            return Err("a unix socket needs an absolute path: unix:/PATH".to_owned());
        }
        return Ok((Address::Unix(path.into()), Some(false)));
    }
    if text.contains(|c: char| c.is_whitespace() || c == ';') {
        return Err(
            "a server cannot contain a blank or a semicolon; separate servers with commas".to_owned(),
        );
    }
    if let Some((scheme, rest)) = text.split_once("://") {
        return Err(format!("write {rest:?}, without {scheme}://"));
    }
    if !text.starts_with('[') && text.contains("::") {
        return Err("an IPv6 address needs brackets and a port, such as [::1]:11211".to_owned());
    }
    let (host, rest) = match text.strip_prefix('[') {
        Some(inside) => {
            let (host, rest) = inside
                .split_once(']')
                .ok_or_else(|| "an IPv6 address needs its closing ']'".to_owned())?;
            let rest = rest.strip_prefix(':').unwrap_or_default();
            // mcrouter also allows host names in brackets.
            let name = !host.contains(':');
            (
                if name {
                    host.to_owned()
                } else {
                    format!("[{host}]")
                },
                rest,
            )
        }
        None => {
            let (host, rest) = text.split_once(':').unwrap_or((text, ""));
            (host.to_owned(), rest)
        }
    };
    let mut parts = rest.split(':');
    let port = parts.next().unwrap_or_default();
    if host.is_empty() {
        return Err("no host before the ':'".to_owned());
    }
    match port.parse::<u16>() {
        Ok(port) if port > 0 => {}
        _ if port.is_empty() => return Err(format!("expected HOST:PORT, such as {host}:11211")),
        _ if let Some((_, zone)) = port.split_once('@') => {
            return Err(read_zone(zone)
                .err()
                .unwrap_or_else(|| "a server has only one zone".to_owned()));
        }
        _ => return Err(format!("port {port:?} is not a number from 1 to 65535")),
    }
    let tls = read_security(parts)?;
    Ok((Address::Tcp(format!("{host}:{port}")), tls))
}

/// What a write returns if its server has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum SetErrors {
    /// SERVER_ERROR with the reason.
    Error,
    /// NOT_STORED, after the router has saved a pending delete of the key.
    #[serde(alias = "not_stored")]
    NotStored,
    /// The same, and every other write gets NOT_STORED or NOT_FOUND.
    Miss,
}

#[cfg(test)]
mod tests {
    use super::NamedAddress;

    fn read(text: &str) -> Result<String, String> {
        NamedAddress::read(text).map(|server| format!("{} at {}", server.name, server.address))
    }

    #[test]
    fn servers_are_written_with_or_without_a_name() {
        for (text, expected) in [
            ("127.0.0.1:11211", "127.0.0.1:11211 at 127.0.0.1:11211"),
            ("n1=cache.local:1", "n1 at cache.local:1"),
            ("[::1]:11211", "[::1]:11211 at [::1]:11211"),
            ("[cache.local]:1", "cache.local:1 at cache.local:1"),
            ("host:1:ascii:plain", "host:1 at host:1"),
            ("a=unix:/run/m.sock", "a at unix:/run/m.sock"),
            (" n1 = h:1\r\n", "n1 at h:1"),
            ("\th:1 ", "h:1 at h:1"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(expected));
        }
        for (text, complaint) in [
            ("", "no host"),
            ("::1", "[::1]:11211"),
            ("fd00::1:11211", "brackets"),
            ("::1:11211", "brackets"),
            ("tcp://h:1", "without tcp://"),
            ("h:1;h:2", "commas"),
            ("[]:1", "no host"),
            ("host", "expected HOST:PORT"),
            ("host:0", "port \"0\""),
            ("h:1 h:2", "cannot contain a blank"),
            ("host:99999", "port \"99999\""),
            ("=h:1", "empty name"),
            ("h:1:caret", "\"caret\" is not supported"),
            ("h:1:ascii:tls_to_plain", "\"tls_to_plain\" are not supported"),
            ("unix:rel", "absolute path"),
            ("[::1:1", "closing"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(complaint), "{text:?}: {error}");
        }
    }

    #[test]
    fn a_pinned_address_keeps_its_name() {
        for ip in ["10.0.0.1", "fd00::1"].map(|ip| ip.parse().unwrap()) {
            let written = super::pinned("cache-1.local:7", ip);
            assert_eq!(
                super::unpinned(&written),
                Some(("cache-1.local:7".to_owned(), ip))
            );
            assert_eq!(
                NamedAddress::read(&written).unwrap().address.host(),
                "cache-1.local"
            );
        }
        assert_eq!(super::unpinned("unix:/10.0.0.1"), None);
    }

    #[test]
    fn a_zone_may_follow_an_address() {
        for (text, address, zone) in [
            ("a1=h:1@eu-west-1a", "h:1", Some("eu-west-1a")),
            (" h:1 @ EU ", "h:1", Some("eu")),
            ("[::1]:1@b", "[::1]:1", Some("b")),
            ("unix:/run/m@1.sock", "unix:/run/m@1.sock", None),
        ] {
            let server = NamedAddress::read(text).unwrap();
            let found = (server.address.to_string(), server.zone.as_deref());
            assert_eq!(found, (address.to_owned(), zone));
        }
        for text in ["h:1@", "h:1@a/b", "h@a:1@"] {
            assert!(read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_name_may_stand_for_several_servers() {
        use super::{Listed, Source};
        for (text, source, tls) in [
            (
                "dns+cache.svc:11211",
                Source::Addresses {
                    host: "cache.svc".to_owned(),
                    port: 11211,
                },
                None,
            ),
            (
                "dnssrv+_mc._tcp.cache.svc:ascii:tls",
                Source::Service("_mc._tcp.cache.svc".to_owned()),
                Some(true),
            ),
            (
                "dnssrvnoa+_mc._tcp.cache.svc",
                Source::Service("_mc._tcp.cache.svc".to_owned()),
                None,
            ),
            (
                "dnssrv+_mc._tcp.cache.svc:11211:ascii:plain",
                Source::Service("_mc._tcp.cache.svc:11211".to_owned()),
                Some(false),
            ),
            (
                "k8s+shop/cache:memcached",
                Source::Endpoints {
                    namespace: "shop".to_owned(),
                    service: "cache".to_owned(),
                    port: "memcached".to_owned(),
                },
                None,
            ),
            (" etcd+/shop/cache ", Source::Key("/shop/cache".to_owned()), None),
            ("gossip+shop", Source::Cluster("shop".to_owned()), None),
            (
                "gossip+shop:ascii:tls",
                Source::Cluster("shop".to_owned()),
                Some(true),
            ),
        ] {
            assert_eq!(
                Listed::read(text),
                Ok(Listed::Several {
                    source,
                    tls,
                    zone: None
                })
            );
        }
        for (text, complaint) in [
            ("n=srv+x", "cannot all be called"),
            ("dns+host", "HOST:PORT"),
            ("dns+unix:/x", "dns+HOST:PORT"),
            ("srv+", "srv+NAME"),
            ("srv+x:binary", "not supported"),
            ("k8s+cache:11211", "NAMESPACE/SERVICE:PORT"),
            ("etcd+", "etcd+KEY"),
            ("gossip+", "gossip+NAME"),
            ("gossip+größe", "a name has letters"),
        ] {
            let error = Listed::read(text).unwrap_err();
            assert!(error.contains(complaint), "{text:?}: {error}");
        }
    }
}
