//! A file with the router's recent configurations. A router that restarts with different servers uses it to
//! find out which writes they may have missed.

use std::path::{Path, PathBuf};
use std::{fs, io};

use atomic_file::Survives;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tracing::warn;

/// Maximum configurations kept while servers may hold stale values. A server that left before the oldest one
/// counts as new when it returns.
const CONFIGURATIONS_MAX: usize = 32;
/// The version of the file format.
const FORMAT: u32 = 1;

/// The contents of the history file.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Stored {
    format: u32,
    /// Oldest first.
    configurations: Vec<Value>,
    /// The server list that was last published to clients, with its version.
    #[serde(rename = "told_list", default, skip_serializing_if = "Option::is_none")]
    published: Option<PublishedList>,
}

/// A server list as the router returns it for `config get cluster`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PublishedList {
    pub version: u64,
    pub servers: String,
}

#[derive(Debug)]
pub(crate) struct ConfigHistory {
    path: PathBuf,
    stored: Mutex<Stored>,
}

impl ConfigHistory {
    /// Loads the history from `folder`. It is empty if the file cannot be read.
    pub(crate) fn open(folder: &Path) -> Self {
        let path = folder.join("configurations.json");
        let read = || -> io::Result<Stored> {
            let stored: Stored = serde_json::from_slice(&fs::read(&path)?)?;
            if stored.format != FORMAT {
                return Err(io::Error::other(format!("format {} is not known", stored.format)));
            }
            Ok(stored)
        };
        let stored = read().unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                warn!(path = %path.display(), %error, "cannot read the list of servers that were in use: they may have old values");
            }
            Stored::default()
        });
        Self {
            path,
            stored: Mutex::new(stored),
        }
    }

    /// The stored configurations, oldest first.
    pub(crate) fn configurations(&self) -> Vec<Value> {
        self.stored.lock().configurations.clone()
    }

    /// Returns the server list that was last published to clients.
    pub(crate) fn published(&self) -> Option<PublishedList> {
        self.stored.lock().published.clone()
    }

    /// Saves the server list that clients get from now on.
    pub(crate) fn publish(&self, list: &PublishedList) {
        let mut stored = self.stored.lock();
        if stored.published.as_ref() != Some(list) {
            stored.published = Some(list.clone());
            self.keep(&mut stored);
        }
    }

    /// Saves the configuration in use. Earlier ones are kept only if `earlier_matter`.
    pub(crate) fn add(&self, source: &Value, earlier_matter: bool) {
        let mut stored = self.stored.lock();
        let known = &mut stored.configurations;
        if known.last() == Some(source) {
            return;
        }
        if !earlier_matter {
            known.clear();
        }
        known.push(source.clone());
        let excess = known.len().saturating_sub(CONFIGURATIONS_MAX);
        known.drain(..excess);
        self.keep(&mut stored);
    }

    fn keep(&self, stored: &mut Stored) {
        stored.format = FORMAT;
        if let Err(error) = self.write(stored) {
            warn!(path = %self.path.display(), %error, "cannot save the list of servers that are in use");
        }
    }

    fn write(&self, stored: &Stored) -> io::Result<()> {
        atomic_file::replace(&self.path, &serde_json::to_vec(stored)?, Survives::PowerFailure)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{CONFIGURATIONS_MAX, ConfigHistory, PublishedList};

    #[test]
    fn what_matters_is_there_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let reread = || ConfigHistory::open(folder.path()).configurations();
        let past = ConfigHistory::open(folder.path());
        past.add(&json!(1), true);
        past.add(&json!(2), true);
        past.add(&json!(2), true);
        assert_eq!(reread(), [json!(1), json!(2)]);
        past.add(&json!(3), false);
        assert_eq!(reread(), [json!(3)]);
        (0..100).for_each(|number| past.add(&json!(number), true));
        assert_eq!(reread().len(), CONFIGURATIONS_MAX);
        let list = PublishedList {
            version: 7,
            servers: "a||1".to_owned(),
        };
        past.publish(&list);
        assert_eq!(ConfigHistory::open(folder.path()).published(), Some(list));
        std::fs::write(folder.path().join("configurations.json"), "{").unwrap();
        assert!(reread().is_empty(), "what is damaged is nothing");
    }
}
