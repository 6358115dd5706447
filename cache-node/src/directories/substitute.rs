//! Detects that a node has served from another directory at the same path.
//!
//! While a drive is not mounted, its directory is missing or empty, which looks like a first start. The node then
//! serves from a substitute, and the real directory shows nothing of that when it returns. So a node that finds an
//! unused directory leaves a marker outside it. From then on, the marker names the contents id that was last served
//! at this path.

use std::cmp::Ordering;
use std::fs::{self, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use atomic_file::Survives;
use rustix::fs::OFlags;
use xxhash_rust::xxh3::xxh3_64;

use super::stamp::Directory;
use crate::persist;

/// The mode bit of directories such as `/tmp`. They get no markers, because every user can create files there.
const STICKY: u32 = 0o1000;
/// The most bytes that are read from a marker.
const BYTES_MAX: u64 = 64;

/// The directory that holds the saved files.
fn home(directory: &Directory) -> &Path {
    match directory {
        Directory::Persist(path) => path,
        Directory::Flash(file) => file.parent().unwrap_or(file),
    }
}

/// The directories above the saved files that may have a marker, the nearest first.
fn above(directory: &Directory) -> impl Iterator<Item = &Path> {
    let is_shared = |path: &Path| path.metadata().is_ok_and(|found| found.mode() & STICKY != 0);
    let paths = home(directory).ancestors().skip(1);
    paths.take_while(move |path| !is_shared(path))
}

fn marker_in(place: &Path, directory: &Directory) -> PathBuf {
    let (Directory::Persist(path) | Directory::Flash(path)) = directory;
    // Collecting the components removes a trailing slash.
    let path: PathBuf = path.components().collect();
    place.join(format!(
        ".hearth-contents-{:016x}",
        xxh3_64(path.as_os_str().as_bytes())
    ))
}

fn markers(directory: &Directory) -> impl Iterator<Item = PathBuf> {
    let markers = above(directory).map(|place| marker_in(place, directory));
    markers.filter(|marker| marker.symlink_metadata().is_ok())
}

fn is_mounted(path: &Path) -> bool {
    let device = |path: &Path| path.metadata().map(|found| found.dev()).ok();
    path.parent().is_none_or(|parent| device(parent) != device(path))
}

/// Returns the nearest directory that no drive will hide. A directory that holds nothing but the way to the saved files
/// may be a mount point without its drive.
fn lasting_place(directory: &Directory) -> Option<&Path> {
    let mut place = home(directory);
    for parent in above(directory) {
        if is_mounted(place) {
            break;
        }
        place = parent;
        if fs::read_dir(parent).is_ok_and(|entries| entries.take(2).count() > 1) {
            break;
        }
    }
    Some(place).filter(|place| *place != home(directory))
}

fn read_id(marker: &Path) -> Option<u64> {
    // Without `O_NONBLOCK`, opening a FIFO could block.
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let file = OpenOptions::new().read(true).custom_flags(flags).open(marker);
    let mut text = String::new();
    file.ok()?.take(BYTES_MAX).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

fn write_id(marker: &Path, id: u64) -> io::Result<()> {
    atomic_file::replace(marker, format!("{id}\n").as_bytes(), Survives::PowerFailure)
}

/// Returns a marker which shows that other contents than `id` were last served at the directory's path.
pub(super) fn find(directory: &Directory, id: Option<u64>) -> Option<PathBuf> {
    markers(directory).find(|marker| id.is_none() || read_id(marker) != id)
}

/// Returns a marker that was written after `saved_unix`. A build without stamps saves no id, but after a rollback its
/// items are newer than the marker.
pub(super) fn find_later(directory: &Directory, saved_unix: u64) -> Option<PathBuf> {
    let saved_file = match directory {
        Directory::Persist(path) => path.join(persist::SUPERBLOCK),
        Directory::Flash(file) => flash::index_path(file),
    };
    // Within one second, the time of the saved file decides. It cannot decide alone, because a copy changes it.
    let file_time = saved_file
        .metadata()
        .map(|file| (file.mtime(), file.mtime_nsec()));
    let is_earlier = |marker: fs::Metadata| {
        let time = (marker.mtime(), marker.mtime_nsec());
        match marker.mtime().cmp(&saved_unix.cast_signed()) {
            Ordering::Equal => file_time.as_ref().is_ok_and(|saved| time < *saved),
            order => order.is_lt(),
        }
    };
    markers(directory).find(|marker| !marker.metadata().is_ok_and(is_earlier))
}

/// Writes `id` into the directory's markers, if it has any. A marker that already has this id is written too, because
/// [`find_later`] needs the time of the last start.
pub(super) fn update(directory: &Directory, id: u64) -> io::Result<()> {
    let write = |marker: PathBuf| match write_id(&marker, id) {
        Err(_unchanged) if read_id(&marker) == Some(id) => Ok(()),
        written => written,
    };
    // Write all markers, even if one of them fails.
    let results: Vec<_> = markers(directory).map(write).collect();
    results.into_iter().collect()
}

/// Leaves a marker for a directory that no node has used before.
pub(super) fn note_unused(directory: &Directory, id: u64) -> io::Result<()> {
    lasting_place(directory).map_or(Ok(()), |place| write_id(&marker_in(place, directory), id))
}
