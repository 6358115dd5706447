//! The state file, in which a router saves its pool records and recent configurations so that it can resume
//! after a restart.
//!
//! A stored file can have the field `configurations` alone, without `record`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use coordination::Term;
use coordination::records::{DesiredState, Shape, fingerprint};
use host::disk::{Disk, Files, Survives};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use servers::server::Listed;
use tracing::warn;

use super::clean_ups::PendingCleanUps;
use super::entries::Table;
use super::layout::Records;
use super::machines::Machines;
use super::regained::Bypassed;
use proxy::route::config::definition::WrittenLists;
use proxy::route::tree::Config;
use proxy::server_lists::PublishedList;

/// The state file's format version. It covers only the fields that all releases read.
const FORMAT: u32 = 1;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Saved {
    format: u32,
    /// The router's recent configurations, oldest first. The last one was in use when the file was written.
    pub configurations: Vec<Value>,
    /// The server list and version that `config get cluster` last returned to clients.
    #[serde(rename = "told_list", default, skip_serializing_if = "Option::is_none")]
    pub published: Option<PublishedList>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) record: Option<SavedRecord>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedRecord {
    /// The name of the cluster that the records are from. `None` for a router without a coordinator.
    pub cluster: Option<String>,
    /// A hash of the configuration file or command line, without changes made through the admin API.
    pub source: String,
    /// The router's own configuration, including the server lists set through the admin API.
    pub own: Value,
    /// The server lists of the configuration file or command line. A stored file can lack them.
    #[serde(default)]
    pub written_lists: WrittenLists,
    pub shape: Shape,
    /// The identities of the routes that the cluster's routers have left.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abandoned: Vec<String>,
    pub pools: Records,
    /// The line of these records, if the coordinator is one of the routers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub line: Option<Term>,
    /// The outstanding requests for new server lists, by pool. A router with a coordinator saves only those that
    /// the coordinator has not got yet.
    pub wants: BTreeMap<String, DesiredState>,
    #[serde(rename = "doubts")]
    pub clean_ups: PendingCleanUps,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub machines: Machines,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub left_machines: Machines,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub entries: Table,
    /// Whether a release that writes only the first copy of a key has served, and the other replicas are still there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_old_copies: bool,
    #[serde(default, skip_serializing_if = "Bypassed::is_empty")]
    pub bypassed: Bypassed,
    /// When the delay of a client's `flush_all` ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flush_unix: Option<u64>,
}

impl Saved {
    pub const FILE: &str = "configurations.json";

    /// Whether a router without a coordinator has saved this, which now starts with `config`. Its options or file had these
    /// server lists, or it had made them by resizes. If it had the same port, one common server is enough.
    pub fn is_continued_by(&self, config: &Config, has_same_port: bool) -> bool {
        let listed = |lists: &Value| {
            let mut found = BTreeSet::new();
            add_listed(lists, &mut found);
            found
        };
        let wanted = listed(config.definition.written());
        self.record.as_ref().is_some_and(|record| {
            let in_force = record.pools.values().flat_map(|pool| &pool.new);
            let is_same = record.source == fingerprint(config.definition.written())
                || listed(&serde_json::json!(record.written_lists)) == wanted
                || BTreeSet::from_iter(in_force.map(|server| server.address.clone())) == wanted
                || has_same_port && !self.has_only_other_servers(config);
            record.cluster.is_none() && !wanted.is_empty() && is_same
        })
    }

    /// Whether `config` shares no server with the saved lists, neither as they were written nor as they are in force.
    pub fn has_only_other_servers(&self, config: &Config) -> bool {
        let mut saved = BTreeSet::new();
        if let Some(last) = self.configurations.last() {
            add_listed(last, &mut saved);
        }
        if let Some(record) = &self.record {
            if record.source == fingerprint(config.definition.written()) {
                return false;
            }
            add_listed(&record.own, &mut saved);
            add_listed(&serde_json::json!(record.written_lists), &mut saved);
            let in_force = record
                .pools
                .values()
                .flat_map(|pool| pool.old.iter().chain(&pool.new));
            saved.extend(in_force.map(|server| server.address.clone()));
            // A server may have been listed by its host name, and now by its IP address.
            for (address, ips) in &record.machines {
                let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
                saved.extend(
                    ips.iter()
                        .filter_map(|ip| Some(SocketAddr::new(*ip, port?).to_string())),
                );
            }
        }
        let mut wanted = BTreeSet::new();
        add_listed(config.definition.written(), &mut wanted);
        for (_, server) in config.servers() {
            wanted.insert(server.address.to_string());
            wanted.extend(server.at.iter().map(SocketAddr::to_string));
        }
        !saved.is_empty() && !wanted.is_empty() && saved.is_disjoint(&wanted)
    }

    /// The addresses of the servers by which the router has last placed the keys of `pool`.
    pub(crate) fn servers_of(&self, pool: &str) -> Option<BTreeSet<String>> {
        Some(placement::transition::addresses(
            &self.record.as_ref()?.pools.get(pool)?.new,
        ))
    }

    pub(super) fn new(
        configurations: Vec<Value>,
        published: PublishedList,
        record: Option<SavedRecord>,
    ) -> Self {
        Self {
            format: FORMAT,
            configurations,
            published: Some(published),
            record,
        }
    }

    /// Reads the file in `directory`. The result is empty if there is none, or if it cannot be read.
    pub fn load(files: &dyn Files, directory: Option<&Path>) -> Self {
        let Some(path) = directory.map(|directory| directory.join(Self::FILE)) else {
            return Self::default();
        };
        let read = || -> io::Result<Self> {
            let saved: Self = serde_json::from_slice(&files.read(&path)?)?;
            match saved.format {
                FORMAT => Ok(saved),
                other => Err(io::Error::other(format!("format {other} is not known"))),
            }
        };
        read().unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                warn!(path = %path.display(), %error, "cannot read the list of servers that were in use: they may have stale values");
            }
            Self::default()
        })
    }

    pub(super) async fn write(&self, disk: &Disk, directory: &Path) -> io::Result<()> {
        let path = directory.join(Self::FILE);
        let bytes = serde_json::to_vec(self)?;
        disk.run(move |files| files.replace(&path, &bytes, Survives::PowerFailure))
            .await
    }
}

/// Adds the address or the source of discovery of each entry in the server lists of a configuration.
fn add_listed(value: &Value, found: &mut BTreeSet<String>) {
    let entries = value["servers"].as_array().into_iter().flatten();
    let entries = entries.filter_map(|entry| Listed::read(entry.as_str()?).ok());
    found.extend(entries.map(|entry| match entry {
        Listed::One(server) => server.address.to_string(),
        Listed::Several { source, .. } => source.to_string(),
    }));
    let fields = value.as_object().into_iter().flat_map(|fields| fields.values());
    for inner in fields.chain(value.as_array().into_iter().flatten()) {
        add_listed(inner, found);
    }
}
