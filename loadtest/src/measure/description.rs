//! The one-line descriptions of a run's cluster and workload. `run.json` and
//! [`Outcome`](super::outcome::Outcome) hold their facts only in these lines. This file writes the lines and reads
//! them back.

use std::fmt;
use std::path::Path;

use crate::number::{bytes, count};

const REPLAY: &str = "trace";
const COPIES: &str = " copies";
const HASH: &str = "hash ";

/// Describes a workload that replays the trace with this name.
pub(crate) fn replay(name: &str, requests: u64, keys: u64) -> String {
    format!(
        "{REPLAY} {name}, {} requests, {} keys",
        count(requests),
        count(keys)
    )
}

pub(super) fn is_replay(workload: &str) -> bool {
    workload.starts_with(REPLAY)
}

/// How requests reach the servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Routing {
    /// Clients choose the server themselves.
    Direct,
    Sharded,
    Replicated,
}

impl Routing {
    const fn words(self) -> &'static str {
        match self {
            Self::Direct => "no router",
            Self::Sharded => "a router",
            Self::Replicated => "replicated by a router",
        }
    }
}

/// A cluster whose servers are known. It is displayed as its description.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClusterDescription<'a> {
    pub(crate) servers: usize,
    /// The memory of each server. `None` for servers that the run did not start.
    pub(crate) memory_bytes: Option<u64>,
    pub(crate) program: Option<&'a Path>,
    pub(crate) copies: u64,
    pub(crate) zones: u64,
    pub(crate) routing: Routing,
    pub(crate) hash: &'a str,
    pub(crate) is_embedded: bool,
}

impl fmt::Display for ClusterDescription<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.memory_bytes {
            Some(memory) => write!(f, "{} nodes of {}", self.servers, bytes(memory))?,
            None => write!(f, "{} running nodes", self.servers)?,
        }
        if let Some(program) = self.program {
            write!(f, " ({})", program.display())?;
        }
        if self.copies != 1 {
            write!(f, " with {}{COPIES}", self.copies)?;
        }
        if self.zones != 1 {
            write!(f, " in {} zones", self.zones)?;
        }
        let mode = if self.is_embedded { ", in this process" } else { "" };
        write!(f, ", {}, {HASH}{}{mode}", self.routing.words(), self.hash)
    }
}

/// Describes a cluster of which the run knows only the router.
pub(crate) fn behind_router(router: impl fmt::Display) -> String {
    format!("the running cluster behind {router}")
}

/// What reports need from the description of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClusterFacts {
    pub(crate) routing: Routing,
    /// Whether the servers hold each key more than once.
    pub(crate) has_copies: bool,
    /// Differs between clusters with another hash or another number of servers.
    pub(crate) placement: String,
}

impl ClusterFacts {
    /// Accepts any text, because a stored run may have other words around these facts.
    pub(crate) fn parse(text: &str) -> Self {
        let routing = match () {
            () if text.contains(Routing::Direct.words()) => Routing::Direct,
            () if text.contains("replicated") => Routing::Replicated,
            () => Routing::Sharded,
        };
        let servers = text.split(' ').next().unwrap_or_default();
        let hash = text.split(HASH).nth(1).unwrap_or_default();
        Self {
            routing,
            has_copies: text.contains(COPIES) || routing == Routing::Replicated,
            placement: format!("{servers} {hash}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterDescription, ClusterFacts, Routing, is_replay, replay};

    #[test]
    fn a_cluster_keeps_its_stored_text_and_is_read_back() {
        for (routing, copies, zones, text) in [
            (Routing::Direct, 1, 1, "4 running nodes, no router, hash jump"),
            (
                Routing::Sharded,
                1,
                2,
                "4 running nodes in 2 zones, a router, hash jump",
            ),
            (
                Routing::Sharded,
                2,
                3,
                "4 running nodes with 2 copies in 3 zones, a router, hash jump",
            ),
            (
                Routing::Replicated,
                1,
                1,
                "4 running nodes, replicated by a router, hash jump",
            ),
        ] {
            let cluster = ClusterDescription {
                servers: 4,
                memory_bytes: None,
                program: None,
                copies,
                zones,
                routing,
                hash: "jump",
                is_embedded: false,
            };
            let facts = ClusterFacts {
                routing,
                has_copies: copies > 1 || routing == Routing::Replicated,
                placement: "4 jump".to_owned(),
            };
            assert_eq!(cluster.to_string(), text);
            assert_eq!(ClusterFacts::parse(text), facts);
        }
    }

    #[test]
    fn a_replay_is_read_back() {
        assert!(is_replay(&replay("t.csv", 1_000, 10)));
        assert!(!is_replay("1,000 keys"));
    }
}
