//! Keeps room for pending deletes, and notices a full or read-only disk before they need it, which is when another machine
//! stops.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;

use admin_api::member::{Code, Problem};
use host::disk::RESERVE;
use rustix::fs::{StatVfsMountFlags, statvfs};

/// With less than this, the pending deletes of a short outage would not fit.
const FREE_MIN_BYTES: u64 = 1 << 20;

/// Enough for some 50,000 pending deletes.
const RESERVE_BYTES: u64 = 4 << 20;

/// Fills the reserve up, with at most a quarter of the room. Its bytes are random, so that no file system compresses them.
fn reserve(state: &Path, free_bytes: u64) -> io::Result<()> {
    let path = state.join(RESERVE);
    let length = fs::metadata(&path).map_or(0, |metadata| metadata.len());
    let lacking = RESERVE_BYTES
        .min(free_bytes.saturating_add(length) / 4)
        .saturating_sub(length);
    if lacking < FREE_MIN_BYTES / 4 {
        return Ok(());
    }
    let bytes = Vec::from_iter((0..lacking / 8).flat_map(|_| host::random::u64().to_le_bytes()));
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)?
        .write_all(&bytes)
}

/// Renews the reserve, and returns the problem of the machine `name`. This blocks.
pub(super) fn check(name: &str, state: &Path) -> Option<Problem> {
    let system = statvfs(state).ok()?;
    // Some file systems report no sizes.
    let free_bytes = system.f_bavail.saturating_mul(system.f_frsize);
    let is_full = system.f_blocks > 0 && free_bytes < FREE_MIN_BYTES;
    let _next_check_tries_again = reserve(state, free_bytes);
    let how = match system.f_flag.contains(StatVfsMountFlags::RDONLY) {
        true => "read-only",
        false => is_full.then_some("full")?,
    };
    Some(Problem::new(
        Code::DiskFull,
        format!(
            "the disk of {name} is {how} at {}, so its writes can fail when another machine stops",
            state.display()
        ),
        "Free some space there, or repair the disk. Restart no other machine until then.",
    ))
}
