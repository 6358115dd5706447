//! The one-line descriptions of a run's cluster and workload.

use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use service::number::{bytes, count};

/// Describes a workload that replays the trace with this name.
pub(crate) fn replay(name: &str, requests: u64, keys: u64) -> String {
    format!("trace {name}, {} requests, {} keys", count(requests), count(keys))
}

/// How requests reach the servers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Routing {
    /// Clients choose the server themselves.
    Direct,
    #[default]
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
    pub(crate) replicas: u64,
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
        if self.replicas != 1 {
            write!(f, " with {} copies", self.replicas)?;
        }
        if self.zones != 1 {
            write!(f, " in {} zones", self.zones)?;
        }
        let mode = if self.is_embedded { ", in this process" } else { "" };
        write!(f, ", {}, hash {}{mode}", self.routing.words(), self.hash)
    }
}

/// Describes machines that run `hearth serve`.
pub(crate) fn of_members(machines: usize, memory_bytes: u64, replicas: u64) -> String {
    format!(
        "{machines} members of {}: hearth serve --copies {replicas}",
        bytes(memory_bytes)
    )
}

/// Describes a cluster of which the run knows only the router.
pub(crate) fn behind_router(router: impl fmt::Display) -> String {
    format!("the running cluster behind {router}")
}

/// What reports need to know of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterFacts {
    pub(crate) routing: Routing,
    /// Whether the servers hold each key more than once.
    pub(crate) has_copies: bool,
    /// `None` if the run knows only the router.
    pub(crate) servers: Option<usize>,
    pub(crate) hash: Option<String>,
}
