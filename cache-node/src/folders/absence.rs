//! A note that the node has served without a flash file (`--flash-optional`). It lies beside the file's folder, and
//! in it, because either may be hidden or missing when the drive is back.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use atomic_file::Survives;
use xxhash_rust::xxh3::xxh3_64;

/// The places where a note about this file may be, the nearest first.
fn places(file: &Path) -> impl Iterator<Item = PathBuf> {
    let name = format!(".hearth-outdated-{:016x}", xxh3_64(file.as_os_str().as_bytes()));
    file.ancestors().skip(1).map(move |folder| folder.join(&name))
}

/// Writes the note into the two nearest folders that exist. Returns whether one of them took it.
pub(super) fn note(file: &Path) -> bool {
    let text = format!("The items in {} are outdated.\n", file.display());
    let places = places(file).filter(|note| note.parent().is_some_and(Path::is_dir));
    let write = |note: &PathBuf| atomic_file::replace(note, text.as_bytes(), Survives::PowerFailure).is_ok();
    places.take(2).filter(write).count() > 0
}

pub(super) fn is_noted(file: &Path) -> bool {
    places(file).any(|note| note.symlink_metadata().is_ok())
}

/// Removes the notes, once the file's old items are gone.
pub(super) fn forget(file: &Path) {
    for note in places(file) {
        let _most_do_not_exist = fs::remove_file(note);
    }
}
