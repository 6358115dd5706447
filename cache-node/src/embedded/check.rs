//! `--check-config`: opens the files and ports that startup would open, in the same order, without changing
//! anything.

use std::io::{self, ErrorKind};
use std::path::Path;

use rustix::fs::{Access, access};
use tracing::error;

use super::privileges;
use crate::clock::Clock;
use crate::config::Config;
use crate::net::{self, StartError};
use crate::node::{NodeError, Secrets};
use crate::persist;

/// Checks whether a node could start with this configuration. A port in use is not an error, because the
/// running node may hold it.
pub(super) fn check(config: &Config) -> Result<(), StartError> {
    net::probe(config)?;
    if let Some(unix) = &config.unix {
        may_write_in(&unix.path)?;
    }
    Secrets::read(config, Clock::system().now())?;
    if let Some(path) = &config.pid_file {
        may_write_in(path)?;
    }
    if let Some(user) = &config.user {
        privileges::become_user(user)?;
    }
    if let Some(path) = &config.persist {
        persist::probe(path).map_err(NodeError::Persist)?;
    }
    for file in config.flash_files() {
        match may_write_in(&file.path) {
            Err(error) if config.flash_optional => {
                error!(%error, "no flash tier: the node would keep items in memory only")
            }
            checked => checked?,
        }
    }
    Ok(())
}

/// Checks that this process has permission to create a file at `path`.
fn may_write_in(path: &Path) -> Result<(), StartError> {
    let directory = match path.parent() {
        Some(directory) if directory.as_os_str().is_empty() => Path::new("."),
        Some(directory) => directory,
        None => {
            return Err(StartError::system(
                format!("create a file at {}", path.display()),
                ErrorKind::IsADirectory.into(),
            ));
        }
    };
    access(directory, Access::WRITE_OK | Access::EXEC_OK).map_err(|error| {
        StartError::system(
            format!("create a file at {}", path.display()),
            io::Error::from(error),
        )
    })
}
