//! Writes files that a running program watches.

use std::{fs, path::Path};

/// Replaces a file by a rename, as editors do, so that a program never reads half of it.
#[track_caller]
pub fn replace(path: &Path, contents: impl AsRef<[u8]>) {
    let new = path.with_extension("new");
    fs::write(&new, contents).expect("the file is written");
    fs::rename(new, path).expect("the file is put in place");
}
