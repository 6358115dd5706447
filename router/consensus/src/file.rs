//! The file `raft` in the state directory. It has all that a node must remember, and is replaced atomically.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use host::disk::Files;
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::types::{Entry, GroupId, LogId, NodeId, Records, Vote, Voters};

/// The start of the first line. The CRC-32 of the rest of the file follows it.
const HEAD: &str = "hearth raft 1 ";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Saved {
    pub group: GroupId,
    pub id: NodeId,
    /// How often the file was written. A backup, a clone or a snapshot has a lower count than the others have seen.
    pub saves: u64,
    /// The highest such count of each other node.
    pub saves_of: BTreeMap<NodeId, u64>,
    pub vote: Option<Vote>,
    /// The entry before the first of `entries`.
    pub purged: Option<LogId>,
    pub entries: Vec<Entry>,
    /// The last applied entry, with the voters and the records after it.
    pub applied: Option<LogId>,
    pub voters: Voters,
    pub records: Records,
}

pub(crate) fn path(directory: &Path) -> PathBuf {
    directory.join("raft")
}

fn header(body: &str) -> String {
    format!("{HEAD}{:08x}", crc32fast::hash(body.as_bytes()))
}

impl Saved {
    /// `None` if the file is missing or damaged.
    pub(crate) fn read(files: &dyn Files, directory: &Path) -> Option<Self> {
        let path = path(directory);
        let saved = files.read(&path).and_then(|bytes| Self::parse(&bytes));
        let saved = saved.inspect_err(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                warn!(path = %path.display(), %error, "cannot read this voter's log: it gets the records from the others");
            }
        });
        saved.ok()
    }

    fn parse(bytes: &[u8]) -> io::Result<Self> {
        match String::from_utf8_lossy(bytes).split_once('\n') {
            Some((head, body)) if head == header(body) => Ok(serde_json::from_str(body)?),
            _ => Err(io::Error::other("the file is damaged, or of a later release")),
        }
    }

    pub(crate) fn to_text(&self) -> io::Result<String> {
        let body = serde_json::to_string(self)?;
        Ok(format!("{}\n{body}", header(&body)))
    }

    /// Raft goes by the newest voters in the log, also before they are committed.
    pub(crate) fn newest_voters(&self) -> Voters {
        let logged = self.entries.iter().rev().find_map(|entry| match &entry.payload {
            EntryPayload::Membership(voters) if Some(entry.log_id) > self.applied => {
                Some(Voters::new(Some(entry.log_id), voters.clone()))
            }
            _ => None,
        });
        logged.unwrap_or_else(|| self.voters.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::Saved;

    const STORED: &[u8] = include_bytes!("../../../tests/stored/raft-1/raft");

    #[test]
    fn the_stored_format_opens_whole_and_a_damaged_file_does_not() {
        let saved = Saved::parse(STORED).unwrap();
        let voters = saved.newest_voters();
        let mut names = Vec::from_iter(voters.nodes().map(|(_, voter)| &*voter.name));
        names.sort_unstable();
        assert_eq!(names, ["web2", "web3", "web4"]);
        assert!(saved.records.keys().any(|key| key.ends_with("/ring/main")));
        assert_eq!(saved.to_text().unwrap().as_bytes(), STORED);
        let changed = String::from_utf8_lossy(STORED).replacen("web3", "web5", 1);
        assert!(Saved::parse(changed.as_bytes()).is_err() && Saved::parse(&STORED[..999]).is_err());
    }
}
