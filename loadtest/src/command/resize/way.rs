//! The ways in which `resize` changes the servers, and the scenario of each.

use std::path::Path;

use placement::HashKind;

use super::ResizeArgs;
use crate::record::replicas::Layout;
use crate::scenario::{self, Overrides, Scenario};

/// One way to change the servers.
#[derive(Debug, Clone)]
pub(super) struct Way {
    pub(super) name: String,
    pub(super) hash: HashKind,
    pub(super) is_warm: bool,
}

impl Way {
    /// The cold runs, and then the warm one. A hash that the user names is compared with consistent hashing.
    pub(super) fn all(args: &ResizeArgs, usual: HashKind) -> Vec<Self> {
        let mut hashes: Vec<HashKind> = Vec::new();
        let consistent = (args.hash.len() == 1).then_some(HashKind::Rendezvous);
        for hash in args.hash.iter().copied().chain(consistent) {
            if !hashes.contains(&hash) {
                hashes.push(hash);
            }
        }
        if hashes.is_empty() {
            hashes.push(usual);
        }
        let cold = hashes.iter().map(|&hash| Self {
            name: if hashes.len() == 1 {
                "cold".to_owned()
            } else {
                format!("cold, {hash}")
            },
            hash,
            is_warm: false,
        });
        cold.chain([Self::warm(hashes[0])]).collect()
    }

    pub(super) fn warm(hash: HashKind) -> Self {
        Self {
            name: "warm".to_owned(),
            hash,
            is_warm: true,
        }
    }

    /// The scenario of this way. `settings` has the phases, the load and the workload. The change begins the phase
    /// `after`.
    pub(super) fn scenario(
        &self,
        args: &ResizeArgs,
        settings: &str,
        (replicas, layout): (u64, Layout),
        memory_bytes: u64,
        program: Option<&Path>,
    ) -> Result<Scenario, String> {
        let Self { name, hash, is_warm } = self;
        let from = args.from;
        let to = args.to;
        let program =
            program.map(|path| format!(", program = {}", toml::Value::from(&*path.to_string_lossy())));
        let has_members = layout == Layout::Members && *hash == HashKind::Rendezvous && program.is_none();
        let action = if to > from { "add_node" } else { "remove_node" };
        let servers = from.abs_diff(to);
        let event =
            (servers > 0).then(|| format!(r#"{{ at = "after", do = "{action}", count = {servers} }}"#));
        let text = format!(
            r#"name = "{name}"
            description = "From {from} to {to} servers, {name}"
            event = [{event}]
            threshold = [{{ expr = "mismatches == 0" }}, {{ expr = "stale_reads == 0" }}]
            {settings}
            [cluster]
            nodes = {from}
            members = {has_members}
            copies = {replicas}
            router = {{ warm = {is_warm} }}
            hash = "{hash}"
            node = {{ memory = "{mebibytes}MiB"{program} }}"#,
            event = event.unwrap_or_default(),
            mebibytes = memory_bytes.div_ceil(1 << 20),
            program = program.unwrap_or_default(),
        );
        // The user has not written this text, so the message stands without it.
        let scenario = scenario::from_text("resize", &text, &Overrides::default());
        scenario.map_err(|mistake| format!("{}: {}", mistake.message, mistake.expected))
    }
}
