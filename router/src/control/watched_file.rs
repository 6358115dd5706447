//! The configuration file, and its text when it was last read.

use std::path::PathBuf;

use config_file::error::ConfigError;
use config_file::{self, BuildContext, Source};
use parking_lot::Mutex;
use servers::tls::ReloadMode;

/// Files and their texts.
type Files = Vec<(PathBuf, String)>;

pub(crate) struct ConfigFile {
    pub(super) path: PathBuf,
    /// All files that were read for it; none if it was gone.
    seen: Mutex<Option<Files>>,
    /// Held from reading the file until its contents are in use.
    pub(super) turn: tokio::sync::Mutex<()>,
}

impl ConfigFile {
    /// The configuration in use was read from the files `seen`.
    pub(crate) fn new(path: PathBuf, seen: Option<Files>) -> Self {
        let seen = Mutex::new(seen);
        let turn = tokio::sync::Mutex::default();
        Self { path, seen, turn }
    }

    /// Reads the file. Returns `None` if it is unchanged and `mode` allows that, so an error is returned once.
    pub(super) fn read(
        &self,
        mode: ReloadMode,
        outside: &BuildContext,
    ) -> Option<Result<Source, ConfigError>> {
        let mut seen = self.seen.lock();
        // The path is followed anew each time, so that a swapped symbolic link is seen.
        let text = match config_file::text(&self.path) {
            Ok(text) => text,
            // A file that is being replaced is gone for a moment.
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
