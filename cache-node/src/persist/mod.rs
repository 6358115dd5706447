//! Warm restarts (`--persist DIR`). A node that stops cleanly saves its store in a directory, and the next start loads it. A
//! start loads the whole store or nothing.
//!
//! ```text
//! the node is   superblock   serving     the next start
//! stopped       yes          -           loads everything, if all checksums are right
//! opening       yes          -           loads everything; after three such starts, it is empty
//! serving       -            yes         is empty, because the node did not stop cleanly
//! stopping      -            yes         is empty, because the shards are incomplete
//! stopped       written      removed     (the superblock is written last, in one step)
//! ```
//!
//! A node locks its directory. If the directory is on tmpfs, the store uses the files as its memory, and nothing is copied.
//!
//! Files of an earlier format are converted (`formats.rs`). If the node cannot read the files, it moves
//! them into a directory `kept-N` and starts empty (`kept.rs`).

mod dir;
mod formats;
mod kept;
mod key_sample;
mod shard_files;
mod superblock;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use protocol::UnixSeconds;
use rustix::fs::{Access, FlockOperation, access, flock, fstatvfs};
use rustix::process::geteuid;
use tracing::{info, warn};

use crate::clock::Stopwatch;
use crate::store::{ImageError, Malformed, Store, StoreConfig, in_parallel};
use dir::Dir;
use formats::FORMAT;
use kept::Kept;
use shard_files::ShardFiles;
use superblock::{BYTES_MAX, Superblock};

pub(crate) const SUPERBLOCK: &str = "superblock";
/// The name of the stamp file, which `directories` reads and writes.
pub(crate) const CONTENTS: &str = "contents";
const SUPERBLOCK_NEW: &str = "superblock.new";
/// The name of the marker file that exists while a node is serving. If startup finds it without a superblock,
/// the last stop was unclean.
const SERVING: &str = "serving";
/// The name of the marker file that exists while startup reads the saved store. It holds one byte per
/// attempt.
const OPENING: &str = "opening";
/// Maximum number of attempts to restore the same files. A start that was killed may retry, but files that
/// crash every start must not keep the node down.
const OPENINGS_MAX: usize = 3;
/// A store needs this share of its size again: for its tables in a save, and for the process in a container.
const MARGIN_SHARE: u64 = 8;
/// How far in the future a saved store's timestamp may be, to allow for small clock corrections. Later
/// timestamps prevent the restore.
const CLOCK_SLACK_SECONDS: u64 = 10;

/// Why the directory of `--persist` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PersistError {
    /// Another process has locked the `--persist` directory.
    #[error("--persist {path}: another node is using it; give each node a directory of its own")]
    InUse {
        /// The path of the `--persist` directory.
        path: PathBuf,
    },
    /// The `--persist` path is a file, perhaps a memcached memory file, and not a directory.
    #[error("--persist {path}: this is a file; name a directory")]
    NotAFolder {
        /// The path given to `--persist`.
        path: PathBuf,
    },
    /// The user that the node runs as (`-u`) lacks a permission.
    #[error(
        "--persist {path}: the node runs as user {uid} and has no permission to {what}; as root, run: install -d -m 700 -o {uid} {path}"
    )]
    Denied {
        /// The path of the `--persist` directory.
        path: PathBuf,
        /// The action for which permission was denied.
        what: &'static str,
        /// The numeric id of the user that the node runs as.
        uid: u32,
    },
    /// A file operation in the `--persist` directory failed.
    #[error("--persist {path}: cannot {what}: {source}")]
    System {
        /// The path of the `--persist` directory.
        path: PathBuf,
        /// The action that failed, such as "create the directory".
        what: &'static str,
        /// The error from the operating system.
        source: io::Error,
    },
}

/// Why the saved store is not restored, so that the node starts empty.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("the node did not stop cleanly, so its items were not saved")]
    Unclean,
    #[error("the directory is not from the node's last stop")]
    Outdated,
    #[error(
        "the files have format {found}, and this release reads formats up to {FORMAT}; \
         to use these items, start the release that saved them"
    )]
    Format { found: u32 },
    #[error("{OPENINGS_MAX} starts ended before they had loaded the files")]
    Unfinished,
    #[error("{0} is damaged or missing")]
    Damaged(&'static str),
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error(transparent)]
    ImageError(#[from] ImageError),
    #[error(
        "the files were saved {seconds} seconds in the future by the clock of this machine; check the clock"
    )]
    FromTheFuture { seconds: u64 },
    #[error("the files cannot be read: {0}")]
    Io(#[from] io::Error),
}

#[cfg(test)]
impl PartialEq for Refusal {
    fn eq(&self, other: &Self) -> bool {
        self.to_string() == other.to_string()
    }
}

impl PersistError {
    fn new(path: &Path, what: &'static str, source: io::Error) -> Self {
        let path = path.to_owned();
        if source.kind() == io::ErrorKind::PermissionDenied {
            let uid = geteuid().as_raw();
            return Self::Denied { path, what, uid };
        }
        Self::System { path, what, source }
    }
}

impl Refusal {
    /// Returns the one-word reason that metrics use as the restore outcome.
    fn word(&self) -> &'static str {
        match self {
            Self::Unclean => "unclean",
            Self::Outdated => "outdated",
            Self::Format { .. } | Self::ImageError(ImageError::Hashing) => "version",
            Self::ImageError(_) => "config",
            Self::FromTheFuture { .. } => "clock",
            Self::Unfinished | Self::Damaged(_) | Self::Malformed(_) | Self::Io(_) => "damaged",
        }
    }

    /// Whether the files are set aside because they may still be useful. Otherwise they are stale or
    /// unwanted, and are deleted.
    fn keeps_files(&self) -> bool {
        matches!(self.word(), "version" | "damaged")
    }
}

/// Whether the items saved in the `--persist` directory are still current and may be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Saved {
    /// The wall clock was set back by this much since the store was saved.
    Valid { set_back_seconds: u64 },
    /// The clocks do not tell how long ago the store was saved.
    FromTheFuture,
    /// A node may have served since the store was saved.
    Outdated,
    /// A stamp file cannot be read, so nothing shows whether the store is outdated.
    Unidentified,
}

/// Whether this is the first attempt to restore the saved files, or an earlier start was interrupted while
/// reading them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Attempt {
    First,
    /// An earlier restore was interrupted. It may have made the files on tmpfs longer, because mapping
    /// extends them.
    Retry,
}

/// The result of the restore at startup, for `stats` and `/metrics`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Restored {
    /// The restore result: `warm` (items loaded), `first` (nothing was saved), or why the node started empty:
    /// `unclean`, `outdated`, `version`, `config`, `clock` or `damaged`.
    pub(crate) outcome: &'static str,
    pub(crate) items: u64,
    pub(crate) bytes: u64,
    pub(crate) took: Duration,
    /// The time at which the restored store was saved, or `None` if nothing was restored.
    pub(crate) saved_at: Option<UnixSeconds>,
}

/// The `--persist` directory, locked until this is dropped.
#[derive(Debug)]
pub(crate) struct PersistDir {
    path: PathBuf,
    /// The open directory, which holds the lock.
    dir: Dir,
    /// Whether the directory is on tmpfs.
    in_memory: bool,
    pub(crate) restored: Restored,
}

/// Whether the directory is on tmpfs (`statfs(2)`).
#[cfg(target_os = "linux")]
fn is_in_memory(directory: &File) -> io::Result<bool> {
    const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;
    Ok(rustix::fs::fstatfs(directory)?.f_type == TMPFS_MAGIC)
}

#[cfg(not(target_os = "linux"))]
fn is_in_memory(_directory: &File) -> io::Result<bool> {
    Ok(false)
}

/// Checks that the current user could open or create the directory. Changes nothing.
pub(crate) fn probe(path: &Path) -> Result<(), PersistError> {
    if path.metadata().is_ok_and(|there| !there.is_dir()) {
        return Err(PersistError::NotAFolder {
            path: path.to_owned(),
        });
    }
    let mut there = path.ancestors().filter(|directory| directory.exists());
    let nearest = there.next().unwrap_or(Path::new("."));
    access(nearest, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK)
        .map_err(|error| PersistError::new(path, "write to the directory", error.into()))
}

/// The raw bytes of a saved store's superblock, and the time of the save if the bytes can be parsed.
type Peeked = (Vec<u8>, Option<UnixSeconds>);

/// Reads the superblock and save time of the store saved in a directory, without invalidating that store.
/// Returns `None` if no node has used the directory.
pub(crate) fn peek(path: &Path) -> Result<Option<Peeked>, Refusal> {
    Ok(superblock_bytes(&Dir::open(path)?)?.map(|bytes| {
        let saved_at = Superblock::from_bytes(&bytes).ok().map(|found| found.saved_at);
        (bytes, saved_at)
    }))
}

fn superblock_bytes(dir: &Dir) -> Result<Option<Vec<u8>>, Refusal> {
    let file = match dir.open_file(SUPERBLOCK) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return if dir.has(SERVING) {
                Err(Refusal::Unclean)
            } else if dir.names(&shard_files::PREFIXES)?.is_empty() {
                Ok(None)
            } else {
                Err(Refusal::Damaged("the superblock"))
            };
        }
        Err(error) => return Err(error.into()),
    };
    let mut bytes = Vec::new();
    file.take(BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

impl PersistDir {
    /// Creates the directory if it is missing, and locks it. The process must already have dropped root privileges.
    pub(crate) fn lock(path: &Path) -> Result<Self, PersistError> {
        let failed = |what| move |source| PersistError::new(path, what, source);
        if path.metadata().is_ok_and(|there| !there.is_dir()) {
            return Err(PersistError::NotAFolder {
                path: path.to_owned(),
            });
        }
        let was_missing = !path.exists();
        atomic_file::private::create_directory(path).map_err(failed("create the directory"))?;
        if was_missing {
            warn!(path = %path.display(), "created the missing directory of --persist: unless this is the first start, check that its drive is mounted");
        }
        let dir = Dir::open(path).map_err(failed("open the directory"))?;
        if flock(dir.handle(), FlockOperation::NonBlockingLockExclusive).is_err() {
            return Err(PersistError::InUse {
                path: path.to_owned(),
            });
        }
        let in_memory = is_in_memory(dir.handle()).map_err(failed("read the type of its file system"))?;
        // Check that the directory is writable first. Restoring invalidates the saved store, and a node that
        // cannot save again would lose it.
        dir.create(SUPERBLOCK_NEW)
            .map_err(failed("write to the directory"))?;
        let reopened = dir.check_new_file(SUPERBLOCK_NEW);
        dir.remove(SUPERBLOCK_NEW)
            .map_err(failed("write to the directory"))?;
        reopened.map_err(failed("keep items there"))?;
        Ok(Self {
            path: path.to_owned(),
            dir,
            in_memory,
            restored: Restored {
                outcome: "first",
                items: 0,
                bytes: 0,
                took: Duration::ZERO,
                saved_at: None,
            },
        })
    }

    /// Returns the saved store, or an empty one. The saved store cannot be loaded a second time.
    pub(crate) fn load(
        &mut self,
        saved: Saved,
        config: &StoreConfig,
        now: UnixSeconds,
    ) -> Result<Store, PersistError> {
        let restored = self.read_superblock().and_then(|found| {
            let Some(mut superblock) = found else {
                return Ok(None);
            };
            match saved {
                Saved::Outdated => return Err(Refusal::Outdated),
                Saved::Unidentified => return Err(Refusal::Damaged(CONTENTS)),
                Saved::FromTheFuture => {
                    let seconds = superblock.saved_at.0.saturating_sub(now.0);
                    return Err(Refusal::FromTheFuture { seconds });
                }
                Saved::Valid { set_back_seconds } => {
                    for time in [&mut superblock.saved_at, &mut superblock.head.epoch] {
                        time.0 = time.0.saturating_sub(set_back_seconds);
                    }
                }
            }
            let attempt = self.begin_opening()?;
            self.restore(&superblock, attempt, config, now)
        });
        let path = &self.path;
        let failed = |what| move |source| PersistError::new(path, what, source);
        if restored.as_ref().is_err_and(Refusal::keeps_files) {
            self.set_files_aside()
                .map_err(failed("move the old files aside"))?;
        }
        self.kept().delete_all_but_the_newest();
        // Invalidate the saved store, so that it cannot be restored twice, even after a crash.
        self.begin_serving().map_err(failed("write to the directory"))?;
        let used_up = if self.in_memory && matches!(restored, Ok(Some(_))) {
            &shard_files::PREFIXES[..1]
        } else {
            &shard_files::PREFIXES[..]
        };
        self.dir
            .remove_all(used_up)
            .map_err(failed("delete the old files"))?;
        let store = match restored {
            Ok(Some(store)) => store,
            Ok(None) => {
                info!(path = %path.display(), "the directory has no saved items: starting empty");
                self.empty_store(config, now)
            }
            Err(refusal) => {
                warn!(path = %path.display(), why = %refusal, "cannot restore the saved items: starting empty");
                self.restored.outcome = refusal.word();
                self.empty_store(config, now)
            }
        };
        if self.in_memory {
            self.make_room_in_memory(config, &store);
        }
        self.warn_if_small(config, &store);
        Ok(store)
    }

    /// Whether the directory is on tmpfs.
    pub(crate) fn is_in_memory(&self) -> bool {
        self.in_memory
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    fn shard_files(&self, number: usize) -> ShardFiles<'_> {
        ShardFiles::new(&self.dir, number, self.in_memory)
    }

    fn empty_store(&self, config: &StoreConfig, now: UnixSeconds) -> Store {
        Store::in_files(config, now, |number| self.shard_files(number).memory())
    }

    fn kept(&self) -> Kept<'_> {
        let [first, second] = shard_files::PREFIXES;
        Kept {
            dir: &self.dir,
            path: &self.path,
            files: [first, second, SUPERBLOCK],
        }
    }

    fn free_bytes(&self) -> u64 {
        fstatvfs(self.dir.handle()).map_or(u64::MAX, |space| space.f_bavail.saturating_mul(space.f_frsize))
    }

    /// Deletes the files that were moved aside on a tmpfs, if a full store does not fit beside them.
    fn make_room_in_memory(&self, config: &StoreConfig, store: &Store) {
        let room_bytes = self.free_bytes().saturating_add(store.counters().used_bytes);
        let container_bytes = service::cgroup::memory_limit_bytes().unwrap_or(u64::MAX);
        let wanted_bytes = config.memory_limit_bytes + config.memory_limit_bytes / MARGIN_SHARE;
        if room_bytes.min(container_bytes.saturating_sub(self.kept().bytes())) < wanted_bytes {
            self.kept().delete_all();
        }
    }

    /// Logs a warning if the file system has less free space than the memory limit.
    fn warn_if_small(&self, config: &StoreConfig, store: &Store) {
        let held = if self.in_memory {
            store.counters().used_bytes
        } else {
            self.kept().bytes()
        };
        let room_bytes = self.free_bytes().saturating_add(held);
        let wanted_bytes = config.memory_limit_bytes;
        if room_bytes < wanted_bytes {
            let path = self.path.display();
            warn!(%path, room_bytes, wanted_bytes, "the file system has less free space than the memory limit (-m): the node may hold fewer items, or fail to save them");
        }
    }

    /// Reads the superblock of the saved store. Returns `None` if no node has used the directory yet.
    fn read_superblock(&self) -> Result<Option<Superblock>, Refusal> {
        let bytes = superblock_bytes(&self.dir)?;
        bytes.map(|bytes| Superblock::from_bytes(&bytes)).transpose()
    }

    /// Records another restore attempt in the `opening` file, and fails if there have been too many.
    fn begin_opening(&self) -> Result<Attempt, Refusal> {
        let mut tries = Vec::new();
        match self.dir.open_file(OPENING) {
            Ok(file) => file.take(OPENINGS_MAX as u64).read_to_end(&mut tries)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            Err(error) => return Err(error.into()),
        };
        if tries.len() >= OPENINGS_MAX {
            return Err(Refusal::Unfinished);
        }
        let attempt = match tries.is_empty() {
            true => Attempt::First,
            false => Attempt::Retry,
        };
        tries.push(b'.');
        self.dir.create(OPENING)?.write_all(&tries)?;
        Ok(attempt)
    }

    /// Moves unreadable files into a `kept-N` directory.
    fn set_files_aside(&self) -> io::Result<()> {
        let mut names = self.dir.names(&shard_files::PREFIXES)?;
        if self.dir.has(SUPERBLOCK) {
            // Move the superblock last, so that the next start repeats an interrupted move.
            names.push(SUPERBLOCK.to_owned());
        }
        self.kept().add(&names)
    }

    fn begin_serving(&self) -> io::Result<()> {
        self.dir.remove(SUPERBLOCK)?;
        self.dir.remove(OPENING)?;
        self.dir.handle().sync_all()?;
        // Only warn if the marker file cannot be created, as on a full disk. It merely lets the next start
        // distinguish a crash from a first start.
        if let Err(error) = self.dir.create(SERVING) {
            warn!(path = %self.path.display(), %error, "cannot create the file `serving` in the directory");
        }
        Ok(())
    }

    fn restore(
        &mut self,
        superblock: &Superblock,
        attempt: Attempt,
        config: &StoreConfig,
        now: UnixSeconds,
    ) -> Result<Option<Store>, Refusal> {
        let ahead = superblock.saved_at.0.saturating_sub(now.0);
        if ahead > CLOCK_SLACK_SECONDS {
            return Err(Refusal::FromTheFuture { seconds: ahead });
        }
        let watch = Stopwatch::start();
        let store = Store::from_image(&superblock.head, config, |number, reader| {
            self.shard_files(number)
                .read(superblock.format, &superblock.shards[number], attempt, reader)
        })?;
        let bytes = superblock
            .shards
            .iter()
            .map(|shard| shard.tables_bytes + shard.frames_bytes);
        let restored = Restored {
            outcome: "warm",
            items: store.counters().items,
            bytes: bytes.sum(),
            took: watch.elapsed(),
            saved_at: Some(superblock.saved_at),
        };
        info!(
            path = %self.path.display(),
            items = restored.items,
            bytes = restored.bytes,
            seconds = restored.took.as_secs_f64(),
            mapped = self.in_memory,
            away_seconds = now.0.saturating_sub(superblock.saved_at.0),
            format = superblock.format,
            "restored"
        );
        self.restored = restored;
        Ok(Some(store))
    }

    /// Empties the store into the directory, for the next start. `now` is the node's clock, and `wall` is the
    /// system's wall clock.
    pub(crate) fn save(
        &self,
        store: &Store,
        now: UnixSeconds,
        wall: UnixSeconds,
    ) -> Result<(), PersistError> {
        let watch = Stopwatch::start();
        let used_bytes = store.counters().used_bytes;
        if !self.in_memory && self.free_bytes() < used_bytes + used_bytes / MARGIN_SHARE {
            self.kept().delete_all();
        }
        match self.write(store, now, wall) {
            Ok(bytes) => {
                let seconds = watch.elapsed().as_secs_f64();
                info!(path = %self.path.display(), bytes, seconds, "saved the items for the next start");
                Ok(())
            }
            Err(source) => {
                // Delete the incomplete files to free the space.
                for name in [SUPERBLOCK, SUPERBLOCK_NEW] {
                    let _left_behind = self.dir.remove(name);
                }
                let _left_behind = self.dir.remove_all(&shard_files::PREFIXES);
                let path = self.path.clone();
                let what = "save the items (the next start will be empty)";
                Err(PersistError::System { path, what, source })
            }
        }
    }

    fn write(&self, store: &Store, now: UnixSeconds, wall: UnixSeconds) -> io::Result<u64> {
        let drift = wall.0.cast_signed() - now.0.cast_signed();
        let head = store.head(drift);
        let shards = in_parallel(store.shards(), |number| self.shard_files(number).write(store))?;
        let bytes = shards
            .iter()
            .map(|shard| shard.tables_bytes + shard.frames_bytes)
            .sum();
        let superblock = Superblock {
            format: FORMAT,
            head,
            saved_at: wall,
            shards,
        };
        let mut file = self.dir.create(SUPERBLOCK_NEW)?;
        file.write_all(&superblock.to_bytes())?;
        file.sync_all()?;
        // Sync the shard files' directory entries before the superblock appears.
        self.dir.handle().sync_all()?;
        self.dir.rename(SUPERBLOCK_NEW, SUPERBLOCK)?;
        self.dir.handle().sync_all()?;
        let _only_a_mark = self.dir.remove(SERVING);
        Ok(bytes)
    }
}
