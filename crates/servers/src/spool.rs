//! Keeps the lines of a key list that was read faster than it is used: the first in memory, and further ones in a
//! file without a name.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use bytes::BytesMut;
use tokio::task::spawn_blocking;

/// The size of one write and read, and so about the memory that a spool takes.
const BLOCK_BYTES: usize = 1 << 20;
/// The size limit of a file. It also leaves this much of the disk free, for the router's state.
const FILE_BYTES_MAX: u64 = 8 << 30;
const SPARE_BYTES: u64 = 1 << 30;
#[cfg(target_os = "linux")]
const TMPFS: rustix::fs::FsWord = 0x0102_1994;

/// A queue of lines. All are pushed before the first is taken.
#[derive(Debug, Default)]
pub(crate) struct Spool {
    /// Lines that were read from the file, and those that come after the file.
    front: BytesMut,
    back: BytesMut,
    file: Option<Arc<File>>,
    /// The parts of the file that were read and written.
    read_bytes: u64,
    written_bytes: u64,
}

impl Spool {
    /// Adds a line. Returns false if no further line should be added, because `folder` has no room.
    pub(crate) async fn push(&mut self, line: &[u8], folder: &Path) -> bool {
        self.back.extend_from_slice(line);
        self.back.extend_from_slice(b"\n");
        self.back.len() < BLOCK_BYTES
            || self.written_bytes < FILE_BYTES_MAX && self.write(folder).await.is_ok()
    }

    async fn write(&mut self, folder: &Path) -> io::Result<()> {
        let (file, folder) = (self.file.clone(), folder.to_owned());
        let (block, at) = (self.back.to_vec(), self.written_bytes);
        let written = spawn_blocking(move || {
            let file = file.map_or_else(|| tempfile::tempfile_in(folder).map(Arc::new), Ok)?;
            expect_room(&file)?;
            file.write_all_at(&block, at).map(|()| file)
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
            let (at, left) = (self.read_bytes, self.written_bytes - self.read_bytes);
            match self.file.clone().filter(|_| left > 0) {
                Some(file) => {
                    let mut block = vec![0; BLOCK_BYTES.min(usize::try_from(left).unwrap_or(BLOCK_BYTES))];
                    let block =
                        spawn_blocking(move || file.read_exact_at(&mut block, at).map(|()| block)).await??;
                    self.read_bytes += block.len() as u64;
                    self.front.extend_from_slice(&block);
                }
                None if self.back.is_empty() => return Ok(None),
                None => self.front = std::mem::take(&mut self.back),
            }
        }
    }
}

/// Fails if the file's disk is nearly full, or if the file would count as the router's memory.
fn expect_room(file: &File) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if rustix::fs::fstatfs(file)?.f_type == TMPFS {
        return Err(io::ErrorKind::OutOfMemory.into());
    }
    let disk = rustix::fs::fstatvfs(file)?;
    match disk.f_bavail.saturating_mul(disk.f_frsize) > SPARE_BYTES {
        true => Ok(()),
        false => Err(io::ErrorKind::StorageFull.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::Spool;

    #[tokio::test]
    async fn lines_return_in_their_order_with_and_without_a_file() {
        for folder in [env!("CARGO_MANIFEST_DIR"), "/no/such/folder"] {
            let (mut spool, mut pushed) = (Spool::default(), 0);
            let line = |number: usize| format!("key={number:0width$}", width = number % 90);
            for number in 0..60_000 {
                pushed += 1;
                if !spool.push(line(number).as_bytes(), folder.as_ref()).await {
                    break;
                }
            }
            assert!(pushed > 10_000 && spool.back.len() < 2 << 20);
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
