//! Decides at startup whether saved items may be served. They may if the directories show that no node has served
//! since they were saved.
//!
//! A node that starts serving replaces the stamp file in each of its directories and invalidates their saved
//! files. So every directory of the last clean shutdown must still have that shutdown's stamp and files, and no
//! other directory may show later use.

use std::path::PathBuf;

use super::stamp::{Directory, Saved, Stamp, Stop};

/// The state of a `--persist` or flash directory at startup, judged from its stamp file and its saved files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Found {
    /// No node has used the directory.
    Blank,
    /// A node has used the directory but left no saved items: it crashed, or its shutdown did not save this
    /// directory.
    Used(Option<(u64, u64)>),
    /// The directory has items that were saved without a stamp file. The value is the time of that
    /// shutdown.
    Unstamped(Option<u64>),
    Stamped {
        id: u64,
        generation: u64,
        saved: Saved,
    },
}

/// Whether a directory contains saved items, judged without loading them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Files {
    /// The directory contains no files written by a cache node.
    None,
    /// The directory contains a cache node's files, but they were not saved by a clean shutdown.
    Unsaved,
    /// A clean shutdown saved items in the directory. `fingerprint` identifies the files, and `saved_at` is the
    /// Unix time of the shutdown, if it is readable.
    Saved { fingerprint: u64, saved_at: Option<u64> },
    /// The directory has saved items in the current format, which are valid only together with a matching stamp
    /// file.
    NeedStamp { fingerprint: u64 },
}

impl Found {
    pub(super) fn new(stamp: Option<Stamp>, files: Files) -> Self {
        let known = stamp.as_ref().map(|stamp| (stamp.id, stamp.generation));
        let saved = stamp.and_then(|stamp| stamp.saved);
        match (files, known, saved) {
            (
                Files::Saved { fingerprint, .. } | Files::NeedStamp { fingerprint },
                Some((id, generation)),
                Some(saved),
            ) if saved.fingerprint == fingerprint => Self::Stamped {
                id,
                generation,
                saved,
            },
            (Files::Saved { saved_at, .. }, _, _) => Self::Unstamped(saved_at),
            (Files::None, None, _) => Self::Blank,
            (Files::None | Files::Unsaved | Files::NeedStamp { .. }, known, _) => Self::Used(known),
        }
    }

    fn member_of(&self, stop: &Stop) -> Option<usize> {
        match self {
            Self::Stamped { saved, .. } if saved.stop == *stop => Some(saved.member),
            _other => None,
        }
    }

    /// Whether the directory is unused, or was last used by an earlier generation of the cache contents with this
    /// `id`.
    fn is_before(&self, id: u64, generation: u64) -> bool {
        match *self {
            Self::Stamped {
                id: own,
                generation: last,
                ..
            }
            | Self::Used(Some((own, last))) => own == id && last < generation,
            Self::Blank => true,
            Self::Used(None) | Self::Unstamped(_) => false,
        }
    }
}

/// The decision at startup about which saved items are still current and may be restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Trust {
    /// No directory has saved items, so the node starts empty.
    Nothing,
    /// No saved items are restored, because a node may have changed or deleted items after they were saved.
    Doubt(Doubt),
    /// Restore the items that were saved without a stamp file.
    Unstamped,
    /// Restore the items that this clean shutdown saved.
    Stop { id: u64, generation: u64, stop: Stop },
}

/// Why saved items may be outdated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Doubt {
    #[error("the directories were not saved by the same stop")]
    Mixed,
    #[error("they were saved together with {}, which has changed or is missing", .0.path().display())]
    Missing(Directory),
    #[error("they were saved in the future by the clock of this machine; check the clock")]
    Clock,
    #[error(
        "with --flash-optional the node may have served without them, and only --persist would show that"
    )]
    Optional,
    #[error("{} shows that a node has served from another directory at the same path since", .0.display())]
    Substituted(PathBuf),
    #[error("{} is damaged, cannot be read, or is from a later release", .0.display())]
    Unreadable(PathBuf),
}

impl Trust {
    /// Decides which saved items may be restored, given the state of the node's directories in `found`.
    ///
    /// The last shutdown may have saved other directories too. `is_unused` gets the index of each, and returns
    /// whether no node has used it since.
    pub(super) fn decide(found: &[Found], is_unused: impl Fn(&Stop, usize) -> bool) -> Self {
        let stamped = found.iter().filter_map(|found| match found {
            Found::Stamped {
                id,
                generation,
                saved,
            } => Some((*id, *generation, &saved.stop)),
            _other => None,
        });
        let Some((id, generation, stop)) = stamped.max_by_key(|(_id, generation, _stop)| *generation) else {
            return Self::without_stamps(found);
        };
        let fits = |found: &Found| found.member_of(stop).is_some() || found.is_before(id, generation);
        if !found.iter().all(fits) {
            return Self::Doubt(Doubt::Mixed);
        }
        for (member, directory) in stop.folders.iter().enumerate() {
            let is_here = found.iter().any(|found| found.member_of(stop) == Some(member));
            if !is_here && !is_unused(stop, member) {
                return Self::Doubt(Doubt::Missing(directory.clone()));
            }
        }
        let stop = stop.clone();
        Self::Stop { id, generation, stop }
    }

    fn without_stamps(found: &[Found]) -> Self {
        let Some(first) = found.iter().find(|found| matches!(found, Found::Unstamped(_))) else {
            return Self::Nothing;
        };
        if found.iter().all(|found| found == first || *found == Found::Blank) {
            Self::Unstamped
        } else {
            Self::Doubt(Doubt::Mixed)
        }
    }

    pub(super) fn stop(&self) -> Option<&Stop> {
        match self {
            Self::Stop { stop, .. } => Some(stop),
            _other => None,
        }
    }

    /// Whether the saved items of this directory may be served.
    pub(super) fn covers(&self, found: &Found) -> bool {
        match self {
            Self::Nothing | Self::Doubt(_) => false,
            Self::Unstamped => matches!(found, Found::Unstamped(_)),
            Self::Stop { stop, .. } => found.member_of(stop).is_some(),
        }
    }
}

/// Whether `found` is directory number `member` of those that the shutdown `stop` saved, and is unchanged since
/// then.
pub(super) fn is_untouched(found: &Found, stop: &Stop, member: usize) -> bool {
    found.member_of(stop) == Some(member)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a test directory as a clean shutdown leaves it: number `member` of `directories` saved directories.
    fn stamped(id: u64, generation: u64, member: usize, directories: usize) -> Found {
        let stop = Stop {
            nonce: id * 100 + generation,
            folders: vec![Directory::Persist("folder".into()); directories],
            ..Stop::default()
        };
        let saved = Saved {
            fingerprint: 1,
            member,
            stop,
        };
        Found::Stamped {
            id,
            generation,
            saved,
        }
    }

    #[test]
    fn items_are_served_only_if_no_directory_shows_later_use() {
        let (first, second) = (stamped(7, 4, 0, 2), stamped(7, 4, 1, 2));
        let alone = stamped(7, 4, 0, 1);
        let old = Found::Unstamped(Some(50));
        for (what, found, served) in [
            ("one stop", [first.clone(), second], [true, true]),
            ("a new folder", [alone.clone(), Found::Blank], [true, false]),
            (
                "a folder that was away",
                [alone.clone(), stamped(7, 2, 1, 2)],
                [true, false],
            ),
            (
                "a folder that was not saved",
                [alone.clone(), Found::Used(Some((7, 3)))],
                [true, false],
            ),
            ("an earlier release", [old.clone(), old.clone()], [true, true]),
            (
                "an earlier release and a new folder",
                [old.clone(), Found::Blank],
                [true, false],
            ),
            ("a snapshot", [first.clone(), stamped(7, 2, 1, 2)], [false; 2]),
            ("an emptied folder", [first.clone(), Found::Blank], [false; 2]),
            ("one folder twice", [first.clone(), first.clone()], [false; 2]),
            ("other contents", [alone.clone(), stamped(8, 2, 0, 1)], [false; 2]),
            ("a later crash", [alone, Found::Used(Some((7, 5)))], [false; 2]),
            ("a rollback", [first.clone(), old.clone()], [false; 2]),
            (
                "a rollback and a crash",
                [first, Found::Used(Some((7, 4)))],
                [false; 2],
            ),
            (
                "two stops of an earlier release",
                [old.clone(), Found::Unstamped(Some(60))],
                [false; 2],
            ),
            (
                "a crash of an earlier release",
                [old, Found::Used(None)],
                [false; 2],
            ),
        ] {
            let trust = Trust::decide(&found, |_stop, _member| false);
            assert_eq!(
                found.each_ref().map(|found| trust.covers(found)),
                served,
                "{what}"
            );
        }
    }

    #[test]
    fn a_directory_that_is_no_longer_used_can_still_show_that_nothing_happened() {
        let found = [stamped(7, 4, 0, 2)];
        assert!(Trust::decide(&found, |_stop, member| member == 1).covers(&found[0]));
    }
}
