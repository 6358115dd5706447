//! The stamp file in each `--persist` or flash directory. It identifies the cache contents in the directory, and
//! lists the other directories saved by the same shutdown.

use std::fs::OpenOptions;
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use atomic_file::Survives;
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::away::Moment;
use super::savers::Savers;
use crate::persist::CONTENTS;

const FORMAT: u32 = 1;
/// Maximum number of bytes read from a stamp file. It is enough for the paths of all flash drives.
const BYTES_MAX: u64 = 1 << 20;

/// A place where a node saves items.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Directory {
    /// The directory of `--persist`.
    Persist(PathBuf),
    /// The file of one flash drive.
    Flash(PathBuf),
}

impl Directory {
    pub(super) fn stamp_path(&self) -> PathBuf {
        match self {
            Self::Persist(directory) => directory.join(CONTENTS),
            Self::Flash(file) => file.with_added_extension(CONTENTS),
        }
    }
}

/// The stamp file, which identifies the cache contents in a `--persist` or flash directory. A node writes it at
/// startup and again at a clean shutdown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    pub(super) id: u64,
    pub(super) generation: u64,
    /// The record of the clean shutdown that saved the directory. It is `None` while the node runs, and therefore
    /// also after a crash.
    pub(super) saved: Option<Saved>,
    /// When the contents began empty, in Unix milliseconds. It is stored in [`Sealed::began`].
    #[serde(skip)]
    pub(super) began_unix_ms: Option<u64>,
    /// The processes before the one that wrote this stamp. They are stored in [`Sealed::savers`].
    #[serde(skip)]
    pub(super) savers: Savers,
}

/// The record that a clean shutdown leaves in the stamp file of each directory to which it saved items.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Saved {
    /// A fingerprint of the saved files. It detects that a build without stamps has replaced them without updating
    /// the stamp file.
    pub(super) fingerprint: u64,
    /// This directory's index in `stop.folders`, the list of directories that were saved together.
    pub(super) member: usize,
    pub(super) stop: Stop,
}

/// Identifies one clean shutdown and lists the directories that it saved. Each of these directories stores the same
/// record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stop {
    /// The run id of the process. It distinguishes two copies of a directory that were restarted equally often
    /// and so have the same generation.
    pub(super) nonce: u64,
    /// The flash files in their order, then the directory of `--persist`.
    pub(super) folders: Vec<Directory>,
    /// The sizes of the flash files in MiB.
    pub(super) layout: Vec<u64>,
    pub(super) moment: Moment,
    /// The time of the shutdown on the flash tier's own clock, by which its records expire.
    pub(super) flash_time: u32,
    /// The seconds that were left at shutdown until a delayed `flush_all` takes effect, if one was pending.
    pub(super) flush_in_seconds: Option<u32>,
    pub(super) cas_max: u64,
}

#[derive(Serialize, Deserialize)]
struct Sealed {
    format: u32,
    checksum: u64,
    /// The time and a checksum of its own, because the checksum of `stamp` does not cover it in format 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    began: Option<(u64, u64)>,
    /// Likewise with a checksum of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    savers: Option<(Savers, u64)>,
    #[serde(flatten)]
    stamp: Stamp,
}

/// The error for a stamp file that exists, but is damaged or was written in a newer format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Unreadable;

impl Stamp {
    pub(super) fn read(directory: &Directory) -> Result<Option<Self>, Unreadable> {
        // Without `O_NONBLOCK`, opening a FIFO could block.
        let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
        let file = OpenOptions::new()
            .read(true)
            .custom_flags(flags)
            .open(directory.stamp_path());
        let mut bytes = Vec::new();
        match file.and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes)) {
            Ok(_len) => Self::from_bytes(&bytes).map(Some).ok_or(Unreadable),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(_other) => Err(Unreadable),
        }
    }

    pub(super) fn write(&self, directory: &Directory) -> io::Result<()> {
        atomic_file::replace(&directory.stamp_path(), &self.to_bytes()?, Survives::PowerFailure)
    }

    fn checksum(&self) -> serde_json::Result<u64> {
        serde_json::to_vec(self).map(|bytes| xxh3_64(&bytes))
    }

    fn checksum_of(&self, time: u64) -> u64 {
        xxh3_64(&(self.id ^ time).to_le_bytes())
    }

    fn checksum_of_savers(&self, savers: Savers) -> u64 {
        savers.runs().fold(0, |sum, run| self.checksum_of(sum ^ run))
    }

    fn to_bytes(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(&Sealed {
            format: FORMAT,
            checksum: self.checksum()?,
            began: self.began_unix_ms.map(|time| (time, self.checksum_of(time))),
            savers: (self.savers.last()).map(|_| (self.savers, self.checksum_of_savers(self.savers))),
            stamp: self.clone(),
        })
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut sealed: Sealed = serde_json::from_slice(bytes).ok()?;
        let began = sealed
            .began
            .filter(|(time, checksum)| sealed.stamp.checksum_of(*time) == *checksum);
        sealed.stamp.began_unix_ms = began.map(|(time, _)| time);
        let savers = sealed
            .savers
            .filter(|(savers, checksum)| sealed.stamp.checksum_of_savers(*savers) == *checksum);
        sealed.stamp.savers = savers.map(|(savers, _)| savers).unwrap_or_default();
        (sealed.format == FORMAT && sealed.stamp.checksum().ok()? == sealed.checksum).then_some(sealed.stamp)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flipped_bit_never_gives_another_stamp() {
        let stamp = Stamp {
            id: u64::MAX,
            generation: 12,
            began_unix_ms: None,
            savers: Savers::default().after(7).after(8),
            saved: Some(Saved {
                fingerprint: 5,
                member: 0,
                stop: Stop {
                    folders: vec![Directory::Flash("/ssd/items".into())],
                    ..Stop::default()
                },
            }),
        };
        let bytes = stamp.to_bytes().unwrap();
        assert_eq!(Stamp::from_bytes(&bytes).as_ref(), Some(&stamp));
        let without_savers = Stamp {
            savers: Savers::default(),
            ..stamp.clone()
        };
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(
                Stamp::from_bytes(&flipped).is_none_or(|read| read == stamp || read == without_savers),
                "bit {bit}"
            );
        }
    }
}
