//! File access within the `--persist` directory. Symbolic links are not followed and created files are always
//! new, so another user cannot redirect writes by planting links.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{AtFlags, Dir as Names, Mode, OFlags, mkdirat, openat, renameat, statat, unlinkat};
use rustix::process::{getegid, geteuid, getgroups};

/// The unit of `st_blocks` (stat(2)).
const BLOCK_BYTES: u64 = 512;

/// An open handle to the `--persist` directory. Files are accessed relative to it.
#[derive(Debug)]
pub(super) struct Dir(File);

impl Dir {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    /// The directory's handle, for `flock`, `statfs` and `fsync`.
    pub(super) fn handle(&self) -> &File {
        &self.0
    }

    /// Creates a file that only this user can access, replacing any file of that name.
    pub(super) fn create(&self, name: &str) -> io::Result<File> {
        self.remove(name)?;
        self.file(name, OFlags::CREATE | OFlags::EXCL)
    }

    /// Opens an existing regular file that this user owns and no other user can write.
    ///
    /// A kubelet lets the pod's `fsGroup` write all files of a volume at each mount. So a group of this process may
    /// have that permission, and loses it here.
    pub(super) fn open_file(&self, name: &str) -> io::Result<File> {
        // Without `O_NONBLOCK`, opening a FIFO could block.
        let file = self.file(name, OFlags::NONBLOCK)?;
        let found = file.metadata()?;
        let group_may_write = found.mode() & 0o020 != 0;
        let others_may_write = found.mode() & 0o002 != 0 || group_may_write && !is_own_group(found.gid())?;
        if !found.is_file() || found.uid() != geteuid().as_raw() || others_may_write {
            return Err(io::Error::other(format!("{name} is not a file of ours alone")));
        }
        match atomic_file::private::tighten(&file) {
            Err(error) if group_may_write => Err(error),
            _ => Ok(file),
        }
    }

    /// Checks that a later start would accept a file that this process has just created. Some file systems give all
    /// files one owner or one mode.
    pub(super) fn check_new_file(&self, name: &str) -> io::Result<()> {
        let found = self.file(name, OFlags::empty())?.metadata()?;
        let owner = found.uid();
        let own = geteuid().as_raw();
        let mode = found.mode() & 0o777;
        if owner != own {
            return Err(io::Error::other(format!(
                "its file system gives new files to user {owner}, and the node runs as user {own}; run the node as user {owner}, or use another volume"
            )));
        }
        self.open_file(name).map(drop).map_err(|error| {
            io::Error::other(format!(
                "its file system gives new files the mode {mode:o} ({error}); mount it so that only their owner can write to them"
            ))
        })
    }

    fn file(&self, name: &str, flags: OFlags) -> io::Result<File> {
        let flags = flags | OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(openat(&self.0, name, flags, Mode::RUSR | Mode::WUSR)?.into())
    }

    pub(super) fn has(&self, name: &str) -> bool {
        statat(&self.0, name, AtFlags::SYMLINK_NOFOLLOW).is_ok()
    }

    /// Removes a file. A missing file is not an error.
    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        match unlinkat(&self.0, name, AtFlags::empty()) {
            Err(rustix::io::Errno::NOENT) | Ok(()) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Lists the files whose names begin with one of `prefixes`.
    pub(super) fn names(&self, prefixes: &[&str]) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in Names::read_from(&self.0)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy();
            if prefixes.iter().any(|prefix| name.starts_with(prefix)) {
                names.push(name.into_owned());
            }
        }
        Ok(names)
    }

    /// Removes all files whose names begin with one of `prefixes`. Continues after an error, and returns the first one.
    pub(super) fn remove_all(&self, prefixes: &[&str]) -> io::Result<()> {
        let mut result = Ok(());
        for name in self.names(prefixes)? {
            result = result.and(self.remove(&name));
        }
        result
    }

    /// The space that a file takes on its file system.
    pub(super) fn allocated_bytes(&self, name: &str) -> io::Result<u64> {
        let blocks = statat(&self.0, name, AtFlags::SYMLINK_NOFOLLOW)?.st_blocks;
        Ok(u64::try_from(blocks).unwrap_or(0) * BLOCK_BYTES)
    }

    /// Moves the named files, in order, into a new subfolder.
    pub(super) fn move_into_new(&self, directory: &str, names: &[String]) -> io::Result<()> {
        mkdirat(&self.0, directory, Mode::RWXU)?;
        let aside = self.subfolder(directory)?;
        for name in names {
            renameat(&self.0, name, &aside.0, name)?;
        }
        self.0.sync_all()
    }

    pub(super) fn subfolder(&self, name: &str) -> io::Result<Self> {
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(Self(openat(&self.0, name, flags, Mode::empty())?.into()))
    }

    /// Removes an empty subfolder.
    pub(super) fn remove_subfolder(&self, name: &str) -> io::Result<()> {
        Ok(unlinkat(&self.0, name, AtFlags::REMOVEDIR)?)
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        Ok(renameat(&self.0, from, &self.0, to)?)
    }
}

fn is_own_group(group: u32) -> io::Result<bool> {
    Ok(getegid().as_raw() == group || getgroups()?.iter().any(|own| own.as_raw() == group))
}
