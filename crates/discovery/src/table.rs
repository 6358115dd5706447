//! What is asked of DNS and other sources, and what is known of it. Sans-io: answers are told, never fetched.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use servers::server::Source;

/// Servers that one name may stand for; what is more is left out.
pub(crate) const MEMBERS_MAX: usize = 1024;

/// What is asked.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Query {
    /// Where a host is: A, else AAAA.
    Host(String),
    /// Which servers there are.
    Members(Source),
}

impl Query {
    /// What it asks for, as operators call it.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Host(_) | Self::Members(Source::Addresses { .. }) => "host",
            Self::Members(Source::Service(_)) => "srv",
            Self::Members(Source::Endpoints { .. }) => "k8s",
            Self::Members(Source::Key(_)) => "etcd",
            Self::Members(Source::Cluster(_)) => "gossip",
        }
    }

    /// Whether DNS answers it.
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

/// The answer to a question, in an order of its own: DNS shuffles, and a shuffled list is no change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Addresses(Vec<IpAddr>),
    Members(Vec<DiscoveredServer>),
}

/// A server that a source names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoveredServer {
    /// What placement goes by.
    pub name: String,
    /// `HOST:PORT`.
    pub address: String,
    /// Its part of the requests, in proportion to the others', if the source says anything of it.
    pub weight: Option<u16>,
    /// It is about to end: what it has is to be moved.
    pub is_leaving: bool,
}

impl DiscoveredServer {
    /// One that is called by its address.
    pub fn at(address: String) -> Self {
        Self {
            name: address.clone(),
            address,
            weight: None,
            is_leaving: false,
        }
    }
}

impl Answer {
    /// Addresses of a host.
    pub fn addresses(found: impl IntoIterator<Item = IpAddr>) -> Self {
        let found: BTreeSet<IpAddr> = found.into_iter().collect();
        Self::Addresses(found.into_iter().take(MEMBERS_MAX).collect())
    }

    /// Members of a service. `cache-2` stands before `cache-10`, so that a list that grows grows at its end.
    pub fn members(found: impl IntoIterator<Item = DiscoveredServer>) -> Self {
        let found: BTreeMap<_, _> = found
            .into_iter()
            .map(|member| ((member.name.len(), member.name.clone()), member))
            .collect();
        Self::Members(found.into_values().take(MEMBERS_MAX).collect())
    }

    pub fn is_empty(&self) -> bool {
        match self {
            Self::Addresses(addresses) => addresses.is_empty(),
            Self::Members(members) => members.is_empty(),
        }
    }

    /// As operators read it.
    pub fn describe(&self) -> Vec<String> {
        match self {
            Self::Addresses(addresses) => addresses.iter().map(IpAddr::to_string).collect(),
            Self::Members(members) => members.iter().map(|member| member.address.clone()).collect(),
        }
    }
}

/// Everything known at one time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table(BTreeMap<Query, Answer>);

impl Table {
    /// Takes note of an answer; whether it is news.
    pub fn learn(&mut self, query: Query, found: Answer) -> bool {
        if self.0.get(&query) == Some(&found) {
            return false;
        }
        self.0.insert(query, found);
        true
    }

    pub fn knows(&self, query: &Query) -> bool {
        self.0.contains_key(query)
    }

    pub fn get(&self, query: &Query) -> Option<&Answer> {
        self.0.get(query)
    }

    /// Forgets what nobody asks for any more.
    pub fn keep(&mut self, wanted: &BTreeSet<Query>) {
        self.0.retain(|query, _| wanted.contains(query));
    }

    /// The addresses of `host`, which may be one itself.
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

    /// The servers that a source names.
    pub fn members(&self, source: &Source) -> &[DiscoveredServer] {
        match self.0.get(&Query::Members(source.clone())) {
            Some(Answer::Members(members)) => members,
            Some(Answer::Addresses(_)) | None => &[],
        }
    }
}

/// The address that `host` is, if it is one: `10.0.0.1`, `[::1]`.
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
