//! The configuration file, and its text when it was last read.

use std::path::PathBuf;

use config_file::error::ConfigError;
use config_file::{self, BuildContext, Source};
use parking_lot::Mutex;
use servers::tls::ReloadMode;

/// The path and contents of each file that a configuration was read from.
type Files = Vec<(PathBuf, String)>;

pub(crate) struct ConfigFile {
    pub(super) path: PathBuf,
    /// The files that the configuration was last read from, with their contents. `None` if the main file could
    /// not be read.
    seen: Mutex<Option<Files>>,
    /// Serializes reloads. It is held from reading the configuration file until the router has loaded its
    /// contents.
    pub(super) turn: tokio::sync::Mutex<()>,
}

impl ConfigFile {
    /// Creates the watcher state for the configuration file at `path`. `seen` holds the files that the current
    /// configuration was read from.
    pub(crate) fn new(path: PathBuf, seen: Option<Files>) -> Self {
        let seen = Mutex::new(seen);
        let turn = tokio::sync::Mutex::default();
        Self { path, seen, turn }
    }

    /// Reads the configuration file. Returns `None` if it is unchanged and `mode` does not force a reload, so
    /// that each error is reported only once.
    pub(super) fn read(
        &self,
        mode: ReloadMode,
        outside: &BuildContext,
    ) -> Option<Result<Source, ConfigError>> {
        let mut seen = self.seen.lock();
        // The path is followed anew each time, so that a swapped symbolic link is seen.
        let text = match config_file::text(&self.path) {
            Ok(text) => text,
            // The file may be missing only briefly while it is replaced. Report the error once, and read the
            // file again next time.
            Err(message) => {
                let path = self.path.display().to_string();
                return seen.take().map(|_| Err(ConfigError { path, message }));
            }
        };
        let is_same = |files: &Files| {
            files.first().is_some_and(|(_, known)| *known == text) && Source::unchanged(files)
        };
        if mode == ReloadMode::IfChanged && seen.as_ref().is_some_and(is_same) {
            return None;
        }
        *seen = Some(vec![(self.path.clone(), text.clone())]);
        let read = config_file::read(&self.path, text, outside);
        if let Ok(source) = &read {
            *seen = Some(source.files.clone());
        }
        Some(read.map_err(|error| error.of_file(&self.path)))
    }
}
