//! DNS lookups of hosts and SRV records through a stub resolver.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use hickory_resolver::TokioResolver;
use hickory_resolver::config::{
    ConnectionConfig, LookupIpStrategy, NameServerConfig, ProtocolConfig, ResolverConfig,
};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::RData;

use super::table::{Answer, DiscoveredServer};

/// The timeout for one attempt to query a DNS server, and the number of attempts.
const TRY_MAX: Duration = Duration::from_secs(2);
const TRIES: usize = 2;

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

/// A DNS client that sends its queries to the configured name servers.
#[derive(Clone)]
pub(super) struct StubResolver(TokioResolver);

impl StubResolver {
    /// Creates a resolver that uses `server`, or else the servers in `/etc/resolv.conf`. Must be called
    /// inside a runtime.
    pub(super) fn new(server: Option<SocketAddr>) -> Result<Self, String> {
        let mut builder = match server {
            Some(server) => {
                let connections = [ProtocolConfig::Udp, ProtocolConfig::Tcp]
                    .into_iter()
                    .map(|protocol| {
                        let mut connection = ConnectionConfig::new(protocol);
                        connection.port = server.port();
                        connection
                    })
                    .collect();
                let servers = vec![NameServerConfig::new(server.ip(), true, connections)];
                let config = ResolverConfig::from_parts(None, Vec::new(), servers);
                TokioResolver::builder_with_config(config, TokioRuntimeProvider::default())
            }
            None => TokioResolver::builder_tokio().map_err(|error| error.to_string())?,
        };
        let options = builder.options_mut();
        options.timeout = TRY_MAX;
        options.attempts = TRIES;
        // Disable the DNS library's cache, because this crate tracks the TTLs of records itself.
        options.cache_size = 0;
        // Prefer IPv4. Using both address families would count one server twice.
        options.ip_strategy = LookupIpStrategy::Ipv4thenIpv6;
        builder.build().map(Self).map_err(|error| error.to_string())
    }

    /// A host's addresses and their expiry time.
    pub(super) async fn addresses(&self, host: &str) -> Result<(Vec<IpAddr>, Instant), String> {
        let answer = self.0.lookup_ip(host).await;
        let answer = answer.map_err(|error| error.to_string())?;
        Ok((answer.iter().collect(), answer.valid_until()))
    }

    /// The servers in a service's SRV records, and their expiry time.
    pub(super) async fn members(&self, service: &str) -> Result<(Answer, Instant), String> {
        let (service, port) = service_and_port(service);
        let answer = self.0.srv_lookup(service).await;
        let answer = answer.map_err(|error| error.to_string())?;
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
        let folder = tempfile::tempdir().unwrap();
        let [hosts, resolv] = ["hosts", "resolv.conf"].map(|name| folder.path().join(name));
        let look = || SystemFiles::of([&hosts, &resolv]);
        fs::write(&hosts, "127.0.0.1 cache-1\n").unwrap();
        let first = look();
        assert_eq!(look(), first);
        fs::write(&resolv, "nameserver 127.0.0.1\n").unwrap();
        let second = look();
        assert_ne!(second, first, "one is new");
        let new = folder.path().join("new");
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
