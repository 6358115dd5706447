//! Writes a program's output to stdout.

use std::io::{self, Write as _};

/// Writes `text` to stdout. A broken pipe, as in `--help | head`, is not an error.
///
/// # Errors
/// Fails if writing fails for another reason, such as a full disk.
pub fn print(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
        _ => Ok(()),
    }
}
