//! The files of a simulated disk, and what a power failure does to them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use atomic_file::Survives;

use super::dice::Dice;

/// The condition of a simulated disk: healthy, slow or full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskState {
    Fine,
    /// The disk is slow: each disk job takes this long.
    Slow(Duration),
    /// Nothing can be written. Files can be removed.
    Full,
}

/// The files and directories of a machine.
#[derive(Debug, Clone, Default)]
pub struct DiskImage {
    pub(super) files: BTreeMap<PathBuf, File>,
    pub(super) directories: BTreeSet<PathBuf>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct File {
    pub(super) bytes: Vec<u8>,
    /// What the file held at its last sync, if it was written since.
    pub(super) synced: Option<Vec<u8>>,
}

impl File {
    pub(super) fn write(&mut self, survives: Survives, change: impl FnOnce(&mut Vec<u8>)) {
        match survives {
            Survives::PowerFailure => self.synced = None,
            Survives::ProcessCrash => drop(self.synced.get_or_insert_with(|| self.bytes.clone())),
        }
        change(&mut self.bytes);
    }
}

impl DiskImage {
    /// Simulates a power loss. An unsynced append is cut at a random byte. An unsynced replacement leaves the
    /// file old, new or empty.
    pub(super) fn lose_power(&mut self, dice: &mut Dice) {
        for file in self.files.values_mut() {
            match file.synced.take() {
                Some(old) if file.bytes.starts_with(&old) => {
                    let kept = dice.below(file.bytes.len() - old.len() + 1);
                    file.bytes.truncate(old.len() + kept);
                }
                Some(old) => file.bytes = dice.pick(&[old, file.bytes.clone(), Vec::new()]),
                None => {}
            }
        }
    }

    pub(super) fn create(&mut self, path: &Path) -> io::Result<&mut File> {
        if !path
            .parent()
            .is_some_and(|directory| self.directories.contains(directory))
        {
            return Err(ErrorKind::NotFound.into());
        }
        Ok(self.files.entry(path.to_owned()).or_default())
    }
}
