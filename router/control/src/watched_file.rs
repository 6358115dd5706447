//! The configuration file, which the router loads again when it changes.

use std::path::PathBuf;

use config_file::error::ConfigError;
use config_file::{BuildContext, Files, Source, Watcher};
use parking_lot::Mutex;
use servers::tls::ReloadMode;

pub struct ConfigFile {
    pub(super) path: PathBuf,
    watcher: Mutex<Watcher>,
    /// Serializes reloads. It is held from reading the configuration file until the router has loaded its
    /// contents.
    pub(super) exclusive: tokio::sync::Mutex<()>,
}

impl ConfigFile {
    /// Watches the configuration file at `path`. `seen` holds the files that the current configuration was read
    /// from.
    pub fn new(path: PathBuf, seen: Option<Files>) -> Self {
        let watcher = Mutex::new(Watcher::new(path.clone(), seen.unwrap_or_default()));
        let exclusive = tokio::sync::Mutex::default();
        Self {
            path,
            watcher,
            exclusive,
        }
    }

    /// Reads the configuration file. Returns `None` if it is unchanged and `mode` does not force a reload, so
    /// that each error is reported only once.
    pub(super) fn read(
        &self,
        mode: ReloadMode,
        outside: &BuildContext,
    ) -> Option<Result<Source, ConfigError>> {
        let mut watcher = self.watcher.lock();
        let loaded = match mode {
            ReloadMode::IfChanged => watcher.load_if_changed(outside)?,
            ReloadMode::Always => watcher.load(outside),
        };
        Some(loaded.map_err(ConfigError::from))
    }
}
