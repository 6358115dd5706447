//! Notices a full or read-only disk before a pending delete needs it, which is when another machine stops.

use std::path::Path;

use admin_api::member::{Code, Problem};
use rustix::fs::{StatVfsMountFlags, statvfs};

/// With less than this, the pending deletes of a short outage would not fit.
const FREE_MIN_BYTES: u64 = 1 << 20;

/// The problem of the machine `name`. This blocks.
pub(super) fn problem(name: &str, state: &Path) -> Option<Problem> {
    let system = statvfs(state).ok()?;
    // Some file systems report no sizes.
    let is_full = system.f_blocks > 0 && system.f_bavail.saturating_mul(system.f_frsize) < FREE_MIN_BYTES;
    let how = match system.f_flag.contains(StatVfsMountFlags::RDONLY) {
        true => "read-only",
        false => is_full.then_some("full")?,
    };
    Some(Problem::new(
        Code::DiskFull,
        format!(
            "the disk of {name} is {how} at {}, so its writes fail as soon as another machine stops",
            state.display()
        ),
        "Free some space there, or repair the disk. Restart no other machine until then.",
    ))
}
