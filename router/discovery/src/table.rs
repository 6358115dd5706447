//! Discovery queries and their current answers. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use servers::server::Source;

/// Maximum number of servers per name. Additional ones are ignored.
pub(crate) const MEMBERS_MAX: usize = 1024;

/// A discovery query.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Query {
    /// A host's addresses: A records, or else AAAA.
    Host(String),
    /// The servers that a discovery source lists.
    Members(Source),
}

impl Query {
    /// The kind of query, for logs and the admin API.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Host(_) | Self::Members(Source::Addresses { .. }) => "host",
            Self::Members(Source::Service(_)) => "srv",
            Self::Members(Source::Endpoints { .. }) => "k8s",
            Self::Members(Source::Key(_)) => "etcd",
            Self::Members(Source::Cluster(_)) => "gossip",
        }
    }

    /// Whether this discovery query is resolved through DNS.
    pub(crate) const fn is_for_dns(&self) -> bool {
        matches!(
            self,
            Self::Host(_) | Self::Members(Source::Addresses { .. } | Source::Service(_))
        )
    }

    pub fn name(&self) -> String {
        match self {
            Self::Host(name) => name.clone(),
            Self::Members(source) => source.to_string(),
        }
    }
}

/// The answer to a query. It is sorted, so that DNS shuffling does not look like a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Addresses(Vec<IpAddr>),
    Members(Vec<DiscoveredServer>),
}

/// A server that a discovery source has reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoveredServer {
    /// The name that key placement uses.
    pub name: String,
    /// The server's address, as `HOST:PORT`.
    pub address: String,
    /// The server's relative weight, if the source provides one.
    pub weight: Option<u16>,
    /// The server's zone, if the source provides one.
    pub zone: Option<String>,
    /// The server will stop soon, so its items should be moved.
    pub is_leaving: bool,
}

impl DiscoveredServer {
    /// A server that is named after its address.
    pub fn at(address: String) -> Self {
        Self {
            name: address.clone(),
            address,
            weight: None,
            zone: None,
            is_leaving: false,
        }
    }
}

impl Answer {
    /// Builds the result of a host name lookup, with the addresses sorted and without duplicates.
    pub(crate) fn addresses(found: impl IntoIterator<Item = IpAddr>) -> Self {
        let found: BTreeSet<IpAddr> = found.into_iter().collect();
        Self::Addresses(found.into_iter().take(MEMBERS_MAX).collect())
    }

    /// Builds the sorted server list of a discovery source. `cache-2` sorts before `cache-10`, so new servers
    /// are added at the end.
    pub(crate) fn members(found: impl IntoIterator<Item = DiscoveredServer>) -> Self {
        let found: BTreeMap<_, _> = found
            .into_iter()
            .map(|member| ((member.name.len(), member.name.clone()), member))
            .collect();
        Self::Members(found.into_values().take(MEMBERS_MAX).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::Addresses(addresses) => addresses.is_empty(),
            Self::Members(members) => members.is_empty(),
        }
    }

    /// The addresses as text, for logs and the admin API.
    pub fn describe(&self) -> Vec<String> {
        match self {
            Self::Addresses(addresses) => addresses.iter().map(IpAddr::to_string).collect(),
            Self::Members(members) => members.iter().map(|member| member.address.clone()).collect(),
        }
    }
}

/// A snapshot of the answers to all queries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table(BTreeMap<Query, Answer>);

impl Table {
    /// Stores an answer, and returns whether it changed.
    pub(crate) fn learn(&mut self, query: Query, found: Answer) -> bool {
        if self.0.get(&query) == Some(&found) {
            return false;
        }
        self.0.insert(query, found);
        true
    }

    pub fn knows(&self, query: &Query) -> bool {
        self.0.contains_key(query)
    }

    pub(crate) fn get(&self, query: &Query) -> Option<&Answer> {
        self.0.get(query)
    }

    pub(crate) fn forget(&mut self, query: &Query) {
        self.0.remove(query);
    }

    /// Drops the answers to queries that are not in `wanted`.
    pub(crate) fn keep(&mut self, wanted: &BTreeSet<Query>) {
        self.0.retain(|query, _| wanted.contains(query));
    }

    /// The addresses of `host`, which may be an IP literal.
    pub fn addresses(&self, host: &str, port: u16) -> Vec<SocketAddr> {
        if let Some(address) = literal(host) {
            return vec![SocketAddr::new(address, port)];
        }
        match self.0.get(&Query::Host(host.to_owned())) {
            Some(Answer::Addresses(addresses)) => addresses
                .iter()
                .map(|address| SocketAddr::new(*address, port))
                .collect(),
            Some(Answer::Members(_)) | None => Vec::new(),
        }
    }

    /// Returns the servers that a discovery source has reported.
    pub fn members(&self, source: &Source) -> &[DiscoveredServer] {
        match self.0.get(&Query::Members(source.clone())) {
            Some(Answer::Members(members)) => members,
            Some(Answer::Addresses(_)) | None => &[],
        }
    }
}

/// Parses `host` as an IP literal such as `10.0.0.1` or `[::1]`.
pub fn literal(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[').trim_end_matches(']').parse().ok()
}

#[cfg(test)]
mod tests {
    use servers::server::Source;

    use super::{Answer, DiscoveredServer, Query, Table};

    #[test]
    fn a_shuffled_answer_is_no_news() {
        let mut table = Table::default();
        let members = |order: [usize; 3]| {
            Answer::members(
                order.map(|number| DiscoveredServer::at(format!("cache-{number}.cache.svc:11211"))),
            )
        };
        let service = Source::Service("_mc._tcp.cache.svc".to_owned());
        let query = Query::Members(service.clone());
        assert!(table.learn(query.clone(), members([10, 2, 9])));
        assert!(!table.learn(query.clone(), members([2, 9, 10])));
        assert!(table.learn(query, members([2, 9, 11])));
        let names = table.members(&service).iter();
        let names: Vec<&str> = names.filter_map(|member| member.name.split('.').next()).collect();
        assert_eq!(names, ["cache-2", "cache-9", "cache-11"]);
    }

    #[test]
    fn an_address_needs_no_answer() {
        let table = Table::default();
        assert_eq!(
            table.addresses("10.0.0.1", 1),
            ["10.0.0.1:1".parse().expect("one")]
        );
        assert_eq!(table.addresses("[::1]", 1), ["[::1]:1".parse().expect("one")]);
        assert!(table.addresses("cache", 1).is_empty());
    }
}
