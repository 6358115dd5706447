//! The directories `kept-N`, into which the node moves saved files that it cannot read. Only the newest one stays, and
//! only while the node's items do not need its space.

use std::io;
use std::path::Path;

use tracing::warn;

use super::dir::Dir;

const PREFIX: &str = "kept-";

/// The directories `kept-N` of one `--persist` directory.
pub(super) struct Kept<'d> {
    pub(super) dir: &'d Dir,
    pub(super) path: &'d Path,
    /// How the names of saved files begin. Other files are never deleted.
    pub(super) files: [&'static str; 3],
}

impl Kept<'_> {
    /// The numbers of the directories, in ascending order.
    fn numbers(&self) -> Vec<u32> {
        let names = self.dir.names(&[PREFIX]).unwrap_or_default();
        let mut numbers: Vec<u32> = names
            .iter()
            .filter_map(|name| name[PREFIX.len()..].parse().ok())
            .collect();
        numbers.sort_unstable();
        numbers
    }

    /// Moves the named files, in order, into a new directory.
    pub(super) fn add(&self, names: &[String]) -> io::Result<()> {
        let number = self.numbers().last().map_or(1, |last| last.saturating_add(1));
        let directory = format!("{PREFIX}{number}");
        self.dir.move_into_new(&directory, names)?;
        warn!(
            path = %self.path.join(directory).display(),
            "moved the old files here; copy them if you need them, because the node deletes them when it needs the space"
        );
        Ok(())
    }

    /// The space that the saved files in the directories take.
    pub(super) fn bytes(&self) -> u64 {
        let of_directory = |number: &u32| -> io::Result<u64> {
            let directory = self.dir.subfolder(&format!("{PREFIX}{number}"))?;
            let names = directory.names(&self.files)?;
            names.iter().map(|name| directory.allocated_bytes(name)).sum()
        };
        self.numbers().iter().flat_map(of_directory).sum()
    }

    pub(super) fn delete_all_but_the_newest(&self) {
        if let Some((_newest, older)) = self.numbers().split_last() {
            self.delete(older, "newer files were moved aside");
        }
    }

    pub(super) fn delete_all(&self) {
        self.delete(&self.numbers(), "the items need the space");
    }

    fn delete(&self, numbers: &[u32], why: &str) {
        for number in numbers {
            let name = format!("{PREFIX}{number}");
            let emptied = self
                .dir
                .subfolder(&name)
                .and_then(|directory| directory.remove_all(&self.files));
            let path = self.path.join(&name);
            match emptied.and_then(|()| self.dir.remove_subfolder(&name)) {
                Ok(()) => warn!(path = %path.display(), why, "deleted old files that could not be restored"),
                Err(error) => {
                    warn!(path = %path.display(), %error, "cannot delete this directory of old files")
                }
            }
        }
    }
}
