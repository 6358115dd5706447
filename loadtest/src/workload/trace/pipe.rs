//! Lets a trace from a pipe be read several times, as `resize` and `run --vary` do.
//!
//! The bytes that a pipe has given are kept in a temporary file. Each later reader gets those first, and then reads
//! on in the pipe. So a pipe is never read further than a reader asks.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use crate::text::why;

/// The most bytes of one pipe that are kept. A longer one can be read only once.
const KEPT_BYTES_MAX: u64 = 16 << 30;

/// The pipes that this process has opened: one for each that its command line names.
static OPENED: Mutex<Vec<(PathBuf, Arc<Mutex<Pipe>>)>> = Mutex::new(Vec::new());

struct Pipe {
    source: File,
    read_bytes: u64,
    /// A named pipe can get another writer after its end.
    has_ended: bool,
    /// The bytes that were read so far, or the reason why they are not kept.
    kept: io::Result<File>,
}

/// Reads a pipe from its first byte.
pub(super) struct Reader {
    pipe: Arc<Mutex<Pipe>>,
    position: u64,
}

/// Whether a file gives its bytes only once.
pub(super) fn is_pipe(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|file| !file.is_file() && !file.is_dir())
}

pub(super) fn open(path: &Path) -> io::Result<Reader> {
    let find = || {
        let opened = OPENED.lock().unwrap_or_else(PoisonError::into_inner);
        let found = opened.iter().find(|(known, _)| known == path);
        found.map(|(_, pipe)| Arc::clone(pipe))
    };
    if let Some(pipe) = find() {
        return Ok(Reader { pipe, position: 0 });
    }
    let pipe = Arc::new(Mutex::new(Pipe {
        source: File::open(path)?,
        read_bytes: 0,
        has_ended: false,
        kept: nameless_file(),
    }));
    let mut opened = OPENED.lock().unwrap_or_else(PoisonError::into_inner);
    opened.push((path.to_owned(), Arc::clone(&pipe)));
    Ok(Reader { pipe, position: 0 })
}

/// A temporary file that disappears with the process.
fn nameless_file() -> io::Result<File> {
    let path = std::env::temp_dir().join(format!("hearth-trace-{:016x}", rand::random::<u64>()));
    let mut options = OpenOptions::new();
    let file = atomic_file::private::open(&path, options.read(true).write(true).create_new(true))?;
    std::fs::remove_file(path).map(|()| file)
}

impl Pipe {
    fn read_at(&mut self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        if position < self.read_bytes {
            let kept = self.kept.as_ref().map_err(|error| {
                let why = why(error);
                let text = format!(
                    "the pipe must be read again, but $TMPDIR has no copy of it ({why}); save it in a file"
                );
                io::Error::new(io::ErrorKind::Unsupported, text)
            })?;
            return kept.read_at(buffer, position);
        }
        if self.has_ended || buffer.is_empty() {
            return Ok(0);
        }
        let len = self.source.read(buffer)?;
        self.has_ended = len == 0;
        self.read_bytes += len as u64;
        if self.read_bytes > KEPT_BYTES_MAX {
            self.kept = Err(io::Error::other(format!(
                "it has more than {} GiB",
                KEPT_BYTES_MAX >> 30
            )));
        } else if let Ok(kept) = &mut self.kept
            && let Err(error) = kept.write_all(&buffer[..len])
        {
            self.kept = Err(error);
        }
        Ok(len)
    }
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut pipe = self.pipe.lock().unwrap_or_else(PoisonError::into_inner);
        let len = pipe.read_at(buffer, self.position)?;
        self.position += len as u64;
        Ok(len)
    }
}
