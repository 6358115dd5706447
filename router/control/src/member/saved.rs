//! The file `member.json` in a member's state directory. Beside it, `router/` has the router's state in a cluster, and
//! `alone/` the same without `--join`.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use decisions::membership::Place;
use decisions::role::Security;
use host::disk::{Files, Survives};
use serde::{Deserialize, Serialize};
use service::admin::Token;

const FILE: &str = "member.json";
/// Members that have written format 1 talk without the link.
const FORMAT: u32 = 2;

/// What a member knows of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Saved {
    format: u32,
    pub id: String,
    /// The admin address and the host name with which it has last served. A stored file can lack the name.
    pub admin: SocketAddr,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The `--join` of its last start. It is empty for a machine that is alone.
    pub join: Vec<String>,
    /// The id of its cluster, once it has one.
    pub cluster: Option<String>,
    /// `None` if its server has never been in the pool.
    pub place: Option<Place>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security: Option<Security>,
    /// The servers that answered when an operator let it serve in a minority.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alone_with: Option<std::collections::BTreeSet<String>>,
    /// The keys of its link, so that a rotation outlasts a restart, or begins with one.
    #[serde(default)]
    pub keys: Vec<String>,
}

pub(super) fn new_id() -> String {
    format!("{:016x}", host::random::u64())
}

impl Saved {
    pub(super) fn new(admin: SocketAddr) -> Self {
        Self {
            format: FORMAT,
            id: new_id(),
            admin,
            name: None,
            join: Vec::new(),
            cluster: None,
            place: None,
            security: None,
            alone_with: None,
            keys: Vec::new(),
        }
    }

    /// Whether its cluster may still have members without the link.
    pub(super) const fn predates_link(&self) -> bool {
        self.format < FORMAT && self.cluster.is_some()
    }

    /// Notes the keys with which the member uses the link.
    pub(super) fn note_keys(&mut self, token: Option<&Token>) {
        self.format = FORMAT;
        let keys = token.iter().flat_map(|token| token.keyring().keys());
        self.keys = keys.map(|key| key.to_saved()).collect();
    }

    /// `None` at the first start.
    pub(super) fn read(files: &dyn Files, directory: &Path) -> Result<Option<Self>, String> {
        let path = directory.join(FILE);
        let read = match files.read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| error.to_string()),
        };
        let saved = read.and_then(|bytes| Self::parse(&bytes));
        saved
            .map(Some)
            .map_err(|why| format!("{}: {why}", path.display()))
    }

    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let damaged = |error| {
            format!("the file is damaged ({error}); delete it, and this machine counts as reinstalled")
        };
        let document: serde_json::Value = serde_json::from_slice(bytes).map_err(damaged)?;
        match document["format"]
            .as_u64()
            .filter(|format| *format > FORMAT.into())
        {
            Some(format) => Err(format!(
                "a later release has written format {format}; start that release, or empty the directory"
            )),
            None => serde_json::from_value(document).map_err(damaged),
        }
    }

    pub(super) fn write(&self, files: &dyn Files, directory: &Path) -> io::Result<()> {
        files.replace(
            &directory.join(FILE),
            &serde_json::to_vec_pretty(self)?,
            Survives::PowerFailure,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::Saved;

    const STORED: &[u8] = include_bytes!("../../../../tests/stored/member-1/member.json");

    #[test]
    fn the_stored_format_opens_and_other_files_are_refused_with_a_fix() {
        let saved = Saved::parse(STORED).unwrap();
        assert_eq!(saved.place.as_ref().unwrap().name, "web2");
        assert!(saved.cluster.is_some() && saved.join.len() == 3);
        assert!(saved.predates_link());
        let linked = Saved::parse(include_bytes!("../../../../tests/stored/member-2/member.json")).unwrap();
        assert!(!linked.predates_link() && cluster_link::Key::of_saved(&linked.keys[0]).is_some());
        assert!(Saved::parse(&STORED[..20]).unwrap_err().contains("delete it"));
        assert!(
            Saved::parse(br#"{"format": 3}"#)
                .unwrap_err()
                .contains("later release")
        );
        assert_eq!(Saved::parse(&serde_json::to_vec(&saved).unwrap()), Ok(saved));
    }
}
