//! Marker files which record that the node has served without a flash file (`--flash-optional`), so the items
//! in that file are outdated.
//!
//! A marker is written both in the flash directory and beside it, because either place may be hidden or missing
//! when the drive is mounted again.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use atomic_file::Survives;
use xxhash_rust::xxh3::xxh3_64;

/// Returns the possible paths of the marker that declares this flash file outdated: one in each ancestor
/// directory, the nearest first.
fn places(file: &Path) -> impl Iterator<Item = PathBuf> {
    let name = format!(".hearth-outdated-{:016x}", xxh3_64(file.as_os_str().as_bytes()));
    file.ancestors()
        .skip(1)
        .map(move |directory| directory.join(&name))
}

/// Marks the flash file as outdated by writing a marker into its two nearest existing ancestor directories.
/// Returns whether at least one write succeeded.
pub(super) fn note(file: &Path) -> bool {
    let text = format!("The items in {} are outdated.\n", file.display());
    let places = places(file).filter(|note| note.parent().is_some_and(Path::is_dir));
    let write = |note: &PathBuf| atomic_file::replace(note, text.as_bytes(), Survives::PowerFailure).is_ok();
    places.take(2).filter(write).count() > 0
}

pub(super) fn is_noted(file: &Path) -> bool {
    places(file).any(|note| note.symlink_metadata().is_ok())
}

/// Removes the markers that declare this flash file outdated. Call it once the file's old items are gone.
pub(super) fn forget(file: &Path) {
    for note in places(file) {
        let _most_do_not_exist = fs::remove_file(note);
    }
}
