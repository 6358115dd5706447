//! Lookups of hosts and SRV records. The system resolves the name of one server, as for any other program. Lists of
//! servers need whole answers and SRV records, so a stub resolver asks for them.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use hickory_resolver::TokioResolver;
use hickory_resolver::config::{
    ConnectionConfig, LookupIpStrategy, NameServerConfig, ProtocolConfig, ResolverConfig, ResolverOpts,
};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::{Name, RData};
use hickory_resolver::system_conf::read_system_conf;
use servers::{clock, host_name};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::table::{Answer, DiscoveredServer, literal};

/// The timeout for one attempt to query a DNS server, and the number of attempts.
const TRY_MAX: Duration = Duration::from_secs(2);
const TRIES: usize = 2;
/// An answer with so many records may be a part of a longer one. Consul sends three by default.
const MAY_BE_CUT_RECORDS: usize = 3;
/// The longest wait for the same answer over TCP, which a firewall may drop.
const TCP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an answer of the system counts. The system does not pass on the TTL.
const SYSTEM_TTL: Duration = Duration::from_secs(10);
/// The name server of a machine whose `/etc/resolv.conf` lists none, as in resolv.conf(5).
const DEFAULT_SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 53);

/// The system files that the DNS resolver reads when it is created.
const SYSTEM_FILES: [&str; 2] = ["/etc/hosts", "/etc/resolv.conf"];

/// The current versions of the system's resolver files. Equal values mean that neither has changed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SystemFiles([Option<FileVersion>; 2]);

/// Identifies a version of a file by its inode, size, and change time in seconds and nanoseconds.
type FileVersion = (u64, u64, i64, i64);

impl SystemFiles {
    pub(super) fn now() -> Self {
        Self::of(SYSTEM_FILES.map(Path::new))
    }

    fn of(files: [&Path; 2]) -> Self {
        // A missing file gives `None`, so creating or deleting a file also counts as a change.
        Self(files.map(|file| {
            let file = fs::metadata(file).ok()?;
            Some((file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
        }))
    }
}

/// Splits `NAME` or `NAME:PORT`. An explicit port, as some clients write it, overrides the ports in the SRV
/// records.
fn service_and_port(written: &str) -> (&str, Option<u16>) {
    let parts = written.rsplit_once(':');
    match parts.and_then(|(name, port)| Some((name, port.parse().ok()?))) {
        Some((name, port)) => (name, Some(port)),
        None => (written, None),
    }
}

/// Parses a name. Unlike the library's default, this allows underscores anywhere, as in `shop_cache`.
fn name(text: &str) -> Result<Name, String> {
    Name::from_str_relaxed(text).map_err(|error| error.to_string())
}

/// The addresses that the system finds for a host, and when to ask again.
async fn ask_system(host: &str) -> Result<(Vec<IpAddr>, Instant), String> {
    let host = host.to_owned();
    let found = spawn_blocking(move || host_name::ask_system(&host)).await;
    let found = found.map_err(|error| error.to_string())?;
    let found = found.map_err(|error| error.to_string())?;
    // Prefer IPv4. Using both address families would count one server twice.
    let has_ipv4 = found.iter().any(SocketAddr::is_ipv4);
    let ips = found
        .iter()
        .map(SocketAddr::ip)
        .filter(|ip| ip.is_ipv4() == has_ipv4);
    Ok((ips.collect(), clock::now() + SYSTEM_TTL))
}

/// Resolves host names and the names of server lists.
#[derive(Clone)]
pub(super) struct Dns {
    stub: Result<StubResolver, String>,
    /// False with `--resolver`, because the system cannot be told to use that server.
    uses_system: bool,
}

impl Dns {
    /// Uses `server`, or else the system's settings. Must be called inside a runtime.
    pub(super) fn new(server: Option<SocketAddr>) -> Self {
        Self {
            stub: StubResolver::new(server),
            uses_system: server.is_none(),
        }
    }

    /// Reads the system's files again. If they cannot be used, the settings stay as they were.
    pub(super) fn reread(&mut self, server: Option<SocketAddr>) -> Result<(), String> {
        self.stub = Ok(StubResolver::new(server)?);
        Ok(())
    }

    /// The addresses of one server, and their expiry time.
    pub(super) async fn host(self, host: &str) -> Result<(Vec<IpAddr>, Instant), String> {
        match self.uses_system {
            true => ask_system(host).await,
            false => self.stub?.addresses(host).await,
        }
    }

    /// All addresses of a name that stands for many servers. The system may get only some of them, so it is asked only
    /// for names that DNS does not give.
    pub(super) async fn all_addresses(self, host: &str) -> Result<(Vec<IpAddr>, Instant), String> {
        match async { self.stub?.addresses(host).await }.await {
            Err(_) if self.uses_system => ask_system(host).await,
            found => found,
        }
    }

    /// The servers in a service's SRV records, and their expiry time.
    pub(super) async fn members(self, service: &str) -> Result<(Answer, Instant), String> {
        self.stub?.members(service).await
    }
}

/// The settings for `server`, or else those in `/etc/resolv.conf`.
fn settings(server: Option<SocketAddr>) -> (ResolverConfig, ResolverOpts) {
    if let (None, Ok(settings)) = (server, read_system_conf()) {
        return settings;
    }
    let server = server.unwrap_or(DEFAULT_SERVER);
    let mut only = NameServerConfig::udp_and_tcp(server.ip());
    for connection in &mut only.connections {
        connection.port = server.port();
    }
    let config = ResolverConfig::from_parts(None, Vec::new(), vec![only]);
    (config, ResolverOpts::default())
}

/// A DNS client that gets whole answers. Consul cuts an answer to fit a UDP packet, and does not mark it as cut.
#[derive(Clone)]
struct StubResolver {
    udp: TokioResolver,
    tcp: TokioResolver,
}

impl StubResolver {
    fn new(server: Option<SocketAddr>) -> Result<Self, String> {
        let (config, mut options) = settings(server);
        options.timeout = TRY_MAX;
        options.attempts = TRIES;
        options.edns0 = true;
        // Disable the DNS library's cache, because this crate tracks the TTLs of records itself.
        options.cache_size = 0;
        // Prefer IPv4. Using both address families would count one server twice.
        options.ip_strategy = LookupIpStrategy::Ipv4thenIpv6;
        let build = |keeps: fn(&ConnectionConfig) -> bool| {
            let mut servers = config.name_servers().to_vec();
            for server in &mut servers {
                server.connections.retain(keeps);
                // Servers are asked side by side. A public one may be the first to answer for a private name.
                server.trust_negative_responses = false;
            }
            let config =
                ResolverConfig::from_parts(config.domain().cloned(), config.search().to_vec(), servers);
            let mut builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
            *builder.options_mut() = options.clone();
            builder.build().map_err(|error| error.to_string())
        };
        Ok(Self {
            udp: build(|_| true)?,
            tcp: build(|connection| matches!(connection.protocol, ProtocolConfig::Tcp))?,
        })
    }

    /// Repeats the query over TCP if `answer` may be cut. If that fails, `answer` stands.
    async fn whole(&self, answer: Lookup) -> Lookup {
        if answer.answers().len() < MAY_BE_CUT_RECORDS {
            return answer;
        }
        let query = answer.query();
        let again = self.tcp.lookup(query.name().clone(), query.query_type());
        match timeout(TCP_TIMEOUT, again).await {
            Ok(Ok(again)) if again.answers().len() > answer.answers().len() => again,
            _ => answer,
        }
    }

    async fn addresses(&self, host: &str) -> Result<(Vec<IpAddr>, Instant), String> {
        if let Some(ip) = literal(host) {
            return Ok((vec![ip], clock::now() + SYSTEM_TTL));
        }
        let answer = self.udp.lookup_ip(name(host)?).await;
        let answer = answer.map_err(|error| error.to_string())?;
        let answer = self.whole(answer.into()).await;
        let ips = answer.answers().iter().filter_map(|record| record.data.ip_addr());
        Ok((ips.collect(), answer.valid_until()))
    }

    async fn members(&self, service: &str) -> Result<(Answer, Instant), String> {
        let (service, port) = service_and_port(service);
        let answer = self.udp.srv_lookup(name(service)?).await;
        let answer = self.whole(answer.map_err(|error| error.to_string())?).await;
        let records = answer.answers().iter().filter_map(|record| match &record.data {
            RData::SRV(srv) if !srv.target.is_root() => Some(srv),
            _ => None,
        });
        let records: Vec<_> = records.collect();
        // Use only the records with the best priority. The others are backups, which failover routes handle
        // here.
        let first = records.iter().map(|srv| srv.priority).min();
        let members = records.iter().filter(|srv| Some(srv.priority) == first);
        let members = members.map(|srv| {
            let host = srv.target.to_ascii();
            DiscoveredServer {
                weight: Some(srv.weight),
                ..DiscoveredServer::at(format!(
                    "{}:{}",
                    host.trim_end_matches('.'),
                    port.unwrap_or(srv.port)
                ))
            }
        });
        Ok((Answer::members(members), answer.valid_until()))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{SystemFiles, service_and_port};

    #[test]
    fn a_changed_replaced_or_missing_file_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let [hosts, resolv] = ["hosts", "resolv.conf"].map(|name| directory.path().join(name));
        let look = || SystemFiles::of([&hosts, &resolv]);
        fs::write(&hosts, "127.0.0.1 cache-1\n").unwrap();
        let first = look();
        assert_eq!(look(), first);
        fs::write(&resolv, "nameserver 127.0.0.1\n").unwrap();
        let second = look();
        assert_ne!(second, first, "one is new");
        let new = directory.path().join("new");
        fs::write(&new, "127.0.0.2 cache-1\n").unwrap();
        fs::rename(&new, &hosts).unwrap();
        let third = look();
        assert_ne!(third, second, "another file of the same size has its place");
        fs::remove_file(&hosts).unwrap();
        assert_ne!(look(), third, "it is gone");
    }

    #[test]
    fn a_service_may_be_written_with_a_port() {
        assert_eq!(service_and_port("_mc._tcp.cache"), ("_mc._tcp.cache", None));
        assert_eq!(service_and_port("_mc._tcp.cache:7"), ("_mc._tcp.cache", Some(7)));
    }
}
