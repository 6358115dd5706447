//! Keeps the lines of a key list that was read faster than it is used: the first in memory, and further ones in a
//! file without a name.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::BytesMut;
use service::cgroup::memory_limit_bytes;
use tokio::task::spawn_blocking;

/// The size of one write and read, and so about the memory that a spool takes.
const BLOCK_BYTES: usize = 1 << 20;
/// The size limit of a file. It also leaves this much of the disk free, for the router's state.
const FILE_BYTES_MAX: u64 = 8 << 30;
const SPARE_BYTES: u64 = 1 << 30;
/// A file on a tmpfs counts as the router's memory. Together, such files take at most this much, and at most one of this
/// many parts of the container's limit. They leave half of the tmpfs free.
const MEMORY_BYTES_MAX: u64 = 256 << 20;
const MEMORY_SHARE: u64 = 8;
#[cfg(target_os = "linux")]
const TMPFS: rustix::fs::FsWord = 0x0102_1994;

/// The size of all files of this process that are on a tmpfs.
static MEMORY_BYTES: AtomicU64 = AtomicU64::new(0);

/// A queue of lines. All are pushed before the first is taken.
#[derive(Debug, Default)]
pub(crate) struct Spool {
    /// Lines that were read from the file, and those that come after the file.
    front: BytesMut,
    back: BytesMut,
    file: Option<Arc<Scratch>>,
    /// The parts of the file that were read and written.
    read_bytes: u64,
    written_bytes: u64,
}

impl Spool {
    /// Adds a line. Returns false if no further line should be added, because neither `directory` nor a temporary directory has
    /// room.
    pub(crate) async fn push(&mut self, line: &[u8], directory: &Path) -> bool {
        self.back.extend_from_slice(line);
        self.back.extend_from_slice(b"\n");
        self.back.len() < BLOCK_BYTES
            || self.written_bytes < FILE_BYTES_MAX && self.write(directory).await.is_ok()
    }

    async fn write(&mut self, directory: &Path) -> io::Result<()> {
        let file = self.file.clone();
        let directory = directory.to_owned();
        let block = self.back.to_vec();
        let at = self.written_bytes;
        let written = spawn_blocking(move || {
            let directories = [directory, std::env::temp_dir(), PathBuf::from("/var/tmp")];
            let file = file.map_or_else(|| Scratch::create(&directories).map(Arc::new), Ok)?;
            file.write(&block, at).map(|()| file)
        });
        self.file = Some(written.await??);
        self.written_bytes += self.back.len() as u64;
        self.back.clear();
        Ok(())
    }

    pub(crate) async fn pop(&mut self) -> io::Result<Option<BytesMut>> {
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.front) {
                let mut line = self.front.split_to(end + 1);
                line.truncate(end);
                return Ok(Some(line));
            }
            let at = self.read_bytes;
            let left = self.written_bytes - self.read_bytes;
            match self.file.clone() {
                Some(scratch) if left > 0 => {
                    let mut block = vec![0; BLOCK_BYTES.min(usize::try_from(left).unwrap_or(BLOCK_BYTES))];
                    let block =
                        spawn_blocking(move || scratch.file.read_exact_at(&mut block, at).map(|()| block))
                            .await??;
                    self.read_bytes += block.len() as u64;
                    self.front.extend_from_slice(&block);
                }
                _ if self.back.is_empty() => return Ok(None),
                _ => self.front = std::mem::take(&mut self.back),
            }
        }
    }
}

/// A file without a name.
#[derive(Debug)]
struct Scratch {
    file: File,
    /// Its part of [`MEMORY_BYTES`], if it is on a tmpfs.
    memory_bytes: Option<AtomicU64>,
}

impl Scratch {
    /// Uses the first of `directories` that is on a disk with room, or else the first on a tmpfs.
    fn create(directories: &[PathBuf]) -> io::Result<Self> {
        let files = directories
            .iter()
            .filter_map(|directory| tempfile::tempfile_in(directory).ok());
        let usable = files.map(Self::of).filter(Self::has_room);
        let best = usable.min_by_key(|scratch| scratch.memory_bytes.is_some());
        best.ok_or_else(|| io::ErrorKind::StorageFull.into())
    }

    fn of(file: File) -> Self {
        #[cfg(target_os = "linux")]
        let is_memory = rustix::fs::fstatfs(&file).is_ok_and(|disk| disk.f_type == TMPFS);
        #[cfg(not(target_os = "linux"))]
        let is_memory = false;
        let memory_bytes = is_memory.then(AtomicU64::default);
        Self { file, memory_bytes }
    }

    fn has_room(&self) -> bool {
        let Ok(disk) = rustix::fs::fstatvfs(&self.file) else {
            return false;
        };
        match self.memory_bytes {
            None => disk.f_bavail.saturating_mul(disk.f_frsize) > SPARE_BYTES,
            Some(_) => {
                let share = memory_limit_bytes().map_or(u64::MAX, |limit| limit / MEMORY_SHARE);
                disk.f_bavail > disk.f_blocks / 2 && MEMORY_BYTES.load(Relaxed) < share.min(MEMORY_BYTES_MAX)
            }
        }
    }

    fn write(&self, block: &[u8], at: u64) -> io::Result<()> {
        if !self.has_room() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if let Some(own) = &self.memory_bytes {
            own.fetch_add(block.len() as u64, Relaxed);
            MEMORY_BYTES.fetch_add(block.len() as u64, Relaxed);
        }
        self.file.write_all_at(block, at)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Some(own) = &mut self.memory_bytes {
            MEMORY_BYTES.fetch_sub(*own.get_mut(), Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Spool;

    #[test]
    #[cfg(target_os = "linux")]
    fn a_tmpfs_is_used_only_if_no_disk_has_room() {
        use super::{MEMORY_BYTES, Relaxed, Scratch};
        let create =
            |directories: &[&str]| Scratch::create(&Vec::from_iter(directories.iter().map(Into::into)));
        assert!(create(&["/no/such/folder"]).is_err());
        let disk = env!("CARGO_MANIFEST_DIR");
        if create(&[disk]).is_ok_and(|spool| spool.memory_bytes.is_none()) {
            assert!(create(&["/dev/shm", disk]).unwrap().memory_bytes.is_none());
        }
        let in_memory = create(&["/no/such/folder", "/dev/shm"]).unwrap();
        in_memory.write(&[0; 100], 0).unwrap();
        assert!(MEMORY_BYTES.load(Relaxed) >= 100);
    }

    #[tokio::test]
    async fn all_lines_return_in_their_order_from_any_directory() {
        for directory in [env!("CARGO_MANIFEST_DIR"), "/dev/shm", "/no/such/folder"] {
            let mut spool = Spool::default();
            let mut pushed = 0;
            let line = |number: usize| format!("key={number:0width$}", width = number % 90);
            for number in 0..60_000 {
                pushed += 1;
                if !spool.push(line(number).as_bytes(), directory.as_ref()).await {
                    break;
                }
            }
            assert!(pushed > 10_000 && spool.back.len() < 2 << 20);
            if cfg!(target_os = "linux") && directory == "/dev/shm" {
                assert_eq!(pushed, 60_000);
            }
            for number in 0..pushed {
                assert_eq!(
                    spool.pop().await.unwrap().as_deref(),
                    Some(line(number).as_bytes())
                );
            }
            assert_eq!(spool.pop().await.unwrap(), None);
        }
    }
}
